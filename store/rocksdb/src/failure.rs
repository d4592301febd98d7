//! Converts RocksDB's errors to [`DiskError`].

use std::io;
use std::path::Path;
use std::sync::Arc;

use gritmesh_runtime::DiskError;
use rocksdb::ErrorKind;

/// RocksDB's text for the error ENOSPC. The Rust binding does not provide the error codes.
///
/// An exceeded quota (EDQUOT) does not count. RocksDB resumes by itself only after ENOSPC, so a write that has hit a
/// quota would be retried forever.
const NO_SPACE: &str = "No space left on device";

pub(crate) fn is_no_space(error: &rocksdb::Error) -> bool {
    let text: &str = error.as_ref();
    text.contains(NO_SPACE)
}

/// Whether RocksDB found no space, usually no inode, to create a file of the write-ahead log. It never resumes after
/// this, and returns the same error for all later writes. So a retry cannot succeed, and the node must restart.
fn is_log_not_created(error: &rocksdb::Error) -> bool {
    let text: &str = error.as_ref();
    text.contains("While open a file for appending") && text.contains(&format!(".log: {NO_SPACE}"))
}

/// Converts the error of a write whose changes RocksDB had begun to add to the write-ahead log.
///
/// If the log itself had no space, it ends with a torn record, which no start reads. But space can also run out later:
/// in the sync, or when RocksDB then lists a finished file of the log in its manifest. The changes are then in the log,
/// and not in the memtables. A start would apply them, so `Full` would be untrue.
pub(crate) fn translate_begun(error: &rocksdb::Error, operation: &'static str, path: &Path) -> DiskError {
    let text: &str = error.as_ref();
    let is_torn = text.contains("While appending to file") && text.contains(&format!(".log: {NO_SPACE}"));
    if is_no_space(error) && !is_torn {
        io_error(error, operation, path)
    } else {
        translate(error, operation, path)
    }
}

/// Converts an error of an operation on an open database.
pub(crate) fn translate(error: &rocksdb::Error, operation: &'static str, path: &Path) -> DiskError {
    if is_no_space(error) && !is_log_not_created(error) {
        return DiskError::Full;
    }
    match error.kind() {
        ErrorKind::Corruption => {
            DiskError::Corrupt { detail: format!("{operation} `{}`: {error}", path.display()) }
        }
        ErrorKind::ShutdownInProgress => DiskError::Closed,
        _ => io_error(error, operation, path),
    }
}

fn io_error(error: &rocksdb::Error, operation: &'static str, path: &Path) -> DiskError {
    let source = Arc::new(io::Error::other(error.clone()));
    DiskError::Io { operation, path: path.display().to_string(), source }
}
