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
        _ => DiskError::Io {
            operation,
            path: path.display().to_string(),
            source: Arc::new(io::Error::other(error.clone())),
        },
    }
}
