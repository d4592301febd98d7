//! The reasons why a data directory cannot be used.

use std::io;
use std::path::{Path, PathBuf};

use gritmesh_runtime::DiskError;
use rocksdb::ErrorKind;

use crate::budget::RESERVE_BYTES;
use crate::failure;
use crate::layout::FORMAT;
use crate::space::{WriteKind, free_bytes};

const MIB: u64 = 1 << 20;

/// The reason why a data directory cannot be used. Every message says what to do. No intact record in the directory was
/// changed, except after [`OpenError::Journal`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The directory cannot be created or read.
    #[error("cannot use the data directory at {}: choose another one with `--data`", path.display())]
    Directory {
        /// The directory, or a file in it.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// This process has no permission to use the directory.
    #[error(
        "no permission to use the data directory at {}: make it writable for the node's user, or choose another one \
         with `--data`",
        path.display()
    )]
    Permission {
        /// The directory, or a file in it.
        path: PathBuf,
    },
    /// Other users can access the data, and this process cannot change that.
    #[error("other users may read or change {}: run `chmod -R go= {}` as its owner", path.display(), path.display())]
    Exposed {
        /// The file or folder whose permissions are too wide.
        path: PathBuf,
    },
    /// The directory contains files of another program.
    #[error(
        "{} is not a data directory, it contains `{found}`: choose an empty one with `--data`",
        directory.display()
    )]
    Foreign {
        /// The configured data directory.
        directory: PathBuf,
        /// The name of a file or table that the node did not write.
        found: String,
    },
    /// Another process uses the directory.
    #[error(
        "the data directory {} is in use by another node: stop that node, or choose another directory with \
         `--data`",
        directory.display()
    )]
    InUse {
        /// The configured data directory.
        directory: PathBuf,
    },
    /// A later version wrote the directory.
    #[error(
        "the data directory {} has format {format}, this version knows {FORMAT}: start the version that wrote it, or \
         a later one",
        directory.display()
    )]
    Newer {
        /// The configured data directory.
        directory: PathBuf,
        /// The format of the directory.
        format: u32,
    },
    /// The data does not match its checksums, or is incomplete.
    #[error(
        "the data directory {} is damaged ({detail}): start with an empty one and let the other replicas fill it; \
         restore a backup only if this is the only node, or together with all others",
        directory.display()
    )]
    Corrupt {
        /// The configured data directory.
        directory: PathBuf,
        /// The damaged part, as far as it is known.
        detail: String,
    },
    /// The write-ahead log ends before the last synced change. So it is damaged, not only torn by a crash. The
    /// attempt to open the directory has discarded all records behind the damage, including intact ones.
    #[error(
        "the journal of the data directory {} is damaged, and its newest changes are lost: start with an empty directory and \
         let the other replicas fill it; restore a backup only if this is the only node, or together with all others; if \
         this is the only node, you can also delete `{}` to continue without these changes",
        directory.display(),
        synced.display()
    )]
    Journal {
        /// The configured data directory.
        directory: PathBuf,
        /// The file with the number of the last synced change.
        synced: PathBuf,
    },
    /// The directory has files of two states of its database.
    #[error(
        "the data directory {} mixes the files of a backup with those of another time: move it away, and restore the \
         backup into an empty directory",
        directory.display()
    )]
    Mixed {
        /// The configured data directory.
        directory: PathBuf,
    },
    /// A file of the previous release is damaged.
    #[error(
        "{} is damaged: start with an empty directory; restore a backup only if this is the only node, or together with \
         all others",
        path.display()
    )]
    Damaged {
        /// The damaged file.
        path: PathBuf,
    },
    /// There is not enough free space to open the directory.
    #[error(
        "no space left for the data directory {}: its file system has {free_mib} MiB free, and {needed_mib} MiB are needed \
         to start: enlarge the file system, or delete other files on it, but none of the database",
        directory.display()
    )]
    Full {
        /// The configured data directory.
        directory: PathBuf,
        /// The free space of the file system, in MiB.
        free_mib: u64,
        /// The free space that the node needs to start, in MiB.
        needed_mib: u64,
    },
    /// The database returned another error.
    #[error("cannot open the data directory {}: {detail}", directory.display())]
    Database {
        /// The configured data directory.
        directory: PathBuf,
        /// The error message of the database.
        detail: String,
    },
}

impl OpenError {
    pub(crate) fn directory(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::PermissionDenied => Self::Permission { path },
            _ => Self::Directory { path, source },
        }
    }

    /// The error for a file system that has less than `needed` free bytes.
    pub(crate) fn full(directory: &Path, needed: u64) -> Self {
        let (free_mib, needed_mib) = (free_bytes(directory) / MIB, needed.div_ceil(MIB));
        Self::Full { directory: directory.to_owned(), free_mib, needed_mib }
    }

    pub(crate) fn of_database(directory: &Path, error: &rocksdb::Error) -> Self {
        let (is_no_space, needed) = (failure::is_no_space(error), WriteKind::Change.leaves(RESERVE_BYTES));
        if is_no_space && free_bytes(directory) < needed {
            return Self::full(directory, needed);
        }
        let directory = directory.to_owned();
        let text: &str = error.as_ref();
        let detail = text.lines().next().unwrap_or_default().to_owned();
        // The RocksDB binding provides no error code of the operating system, so this code searches the error's text.
        if is_no_space {
            let detail = format!("{detail}: its file system needs more free inodes or more free space");
            Self::Database { directory, detail }
        } else if text.contains("While lock file") || text.contains("lock hold by current process") {
            Self::InUse { directory }
        } else if text.contains("Permission denied") || text.contains("Read-only file system") {
            Self::Permission { path: directory }
        } else if error.kind() == ErrorKind::Corruption {
            Self::Corrupt { directory, detail }
        } else {
            Self::Database { directory, detail }
        }
    }

    pub(crate) fn of_disk(directory: &Path, error: DiskError) -> Self {
        let path = directory;
        let directory = directory.to_owned();
        match error {
            DiskError::Corrupt { detail } => Self::Corrupt { directory, detail },
            DiskError::Full => Self::full(path, WriteKind::Change.leaves(RESERVE_BYTES)),
            other => Self::Database { directory, detail: other.to_string() },
        }
    }
}
