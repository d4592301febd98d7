//! Detects a backup that was copied over a later state of the same database.
//!
//! **Problem.** Such a copy replaces the manifest, but the later files of the write-ahead log stay. RocksDB applies them
//! to the backup without an error, although the changes in between are missing.
//!
//! **Design.** An empty file has the number of the last start in its name. Each start renames it, which is atomic. So
//! only a copy can leave two such files.
//!
//! **Deliberately absent.** A file for databases that only earlier releases have opened. Their backups stay undetected.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::open_error::OpenError;

const PREFIX: &str = "start-";

/// The number of the last start of the database in `folder`, if one was counted.
///
/// # Errors
/// [`OpenError::Mixed`] if the folder has files of two starts.
pub(crate) fn last(directory: &Path, folder: &Path) -> Result<Option<u64>, OpenError> {
    let failed = |source| OpenError::directory(folder, source);
    let mut last = None;
    for entry in fs::read_dir(folder).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.parse::<u64>().ok());
        if number.is_some_and(|number| last.replace(number).is_some()) {
            return Err(OpenError::Mixed { directory: directory.to_owned() });
        }
    }
    Ok(last)
}

/// Counts a start. A failure must not prevent a start on a full disk, and only leaves a later mix undetected.
pub(crate) fn count(folder: &Path, last: Option<u64>) {
    let counted = match last {
        Some(last) => fs::rename(path(folder, last), path(folder, last.wrapping_add(1))),
        None => OpenOptions::new().write(true).create_new(true).mode(0o600).open(path(folder, 1)).map(drop),
    };
    if let Err(error) = counted {
        tracing::warn!(%error, "this start is not counted, so a backup that is copied over the data may go undetected");
    }
}

fn path(folder: &Path, number: u64) -> PathBuf {
    folder.join(format!("{PREFIX}{number}"))
}
