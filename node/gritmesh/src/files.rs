//! The limit on open files, and its division among the parts of a node.
//!
//! **Problem.** The operating system limits the open files of a process, connections included. Beyond the limit,
//! opening fails. A request can be refused, but a database that cannot open a file stops the node. So idle
//! connections must not use up the files that the database needs.
//!
//! **Design.** Each part of the node has its own maximum number of open files, and the sum of these numbers
//! is within the limit. The command line first raises the soft limit to the hard one, with [`raise_limit`].

use rustix::process::{Resource, getrlimit, setrlimit};

/// The lowest limit on open files with which a node starts. With a lower limit, the node would run out of files.
pub(crate) const OPEN_FILES_MIN: u64 = 256;

/// The number of files for standard streams, listeners, pollers and DNS lookups, and for files in `/proc`.
const PROCESS_FILES: u64 = 32;

/// Maximum number of SST files that RocksDB keeps open. More have no benefit.
const TABLE_FILES_MAX: u64 = 256;

/// The number of files for RocksDB's logs, and for files that RocksDB is writing.
const DATABASE_FILES: u64 = 48;

/// Maximum number of peer connections: enough for all members of a large cluster and for unauthenticated peers.
const PEER_FILES_MAX: u64 = 16_384;

/// Maximum number of HTTP connections. Each one also takes some memory.
const HTTP_FILES_MAX: u64 = 8192;

/// The number of files that each part of a node may keep open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Files {
    pub(crate) tables: u64,
    pub(crate) peers: u64,
    pub(crate) http: u64,
}

impl Files {
    /// Divides a limit among the parts of a node. Returns `None` if the limit is too low.
    pub(crate) fn of(limit: u64) -> Option<Self> {
        let tables = (limit / 4).min(TABLE_FILES_MAX);
        let peers = (limit / 4).min(PEER_FILES_MAX);
        let rest = limit.checked_sub(PROCESS_FILES + DATABASE_FILES + tables + peers)?;
        (limit >= OPEN_FILES_MIN).then_some(Self { tables, peers, http: rest.min(HTTP_FILES_MAX) })
    }
}

/// The limit on open files of this process.
pub(crate) fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Raises the soft limit on open files to the hard limit. This affects the whole process, so only the program
/// itself may call it, never a library.
pub(crate) fn raise_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        limit.current = limit.maximum;
        // If this fails, the old limit stays, and each part of the node may open fewer files.
        let _ = setrlimit(Resource::Nofile, limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_fit_into_the_limit_and_none_is_empty() {
        for limit in [OPEN_FILES_MIN, 300, 1024, 4096, 20_000, 1 << 20, u64::MAX] {
            let Files { tables, peers, http } = Files::of(limit).unwrap();
            assert!(tables >= 64 && peers >= 64 && http >= 48, "{limit}");
            assert!(PROCESS_FILES + DATABASE_FILES + tables + peers + http <= limit, "{limit}");
        }
        assert_eq!(Files::of(1024), Some(Files { tables: 256, peers: 256, http: 432 }));
        assert_eq!(Files::of(1 << 20).map(|files| files.http), Some(HTTP_FILES_MAX));
    }

    #[test]
    fn a_limit_that_is_too_low_cannot_be_divided() {
        assert_eq!([0, 100, OPEN_FILES_MIN - 1].map(Files::of), [None; 3]);
    }
}
