//! The durable storage of a node: key-value tables, ordered by key.
//!
//! **Problem.** All durable data of a node, from its cluster's id to the logs of all its shards, should reach
//! the disk through one writer and one sync. The simulator must be able to replace the whole disk.
//!
//! **Design.** A [`Batch`] of [`Change`]s is atomic. Batches become durable in the order of their writes. So
//! a prefix of all batches survives a crash, including every completed batch with `sync`. The changes of a
//! batch are visible to readers once its completion callback has been called. Before that, they may or may
//! not be visible, so a caller that needs them must keep them in memory.
//!
//! **Deliberately absent.** Read transactions and long-lived iterators: a [`Snapshot`] replaces both, and
//! does not change while the caller holds it.

pub mod conformance;
mod table;

use std::mem::discriminant;
use std::ops::Range;
use std::sync::Arc;

pub use table::{AccessPattern, Table, TableDefinition};

/// One change in one table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Sets the value of a key.
    Put {
        /// The table that gets the row.
        table: Table,
        /// The key of the row. An existing row with this key is replaced.
        key: Vec<u8>,
        /// The value. Shared, because the caller often still uses it.
        value: Arc<[u8]>,
    },
    /// Deletes a key, if it exists.
    Delete {
        /// The table from which the row is deleted.
        table: Table,
        /// The key of the row to delete.
        key: Vec<u8>,
    },
    /// Deletes all keys in the range `from..to`, which includes `from` and excludes `to`.
    DeleteRange {
        /// The table from which the rows are deleted.
        table: Table,
        /// The first key of the range.
        from: Vec<u8>,
        /// The first key after the range.
        to: Vec<u8>,
    },
}

impl Change {
    /// A [`Change::Put`].
    pub fn put(table: Table, key: impl Into<Vec<u8>>, value: impl Into<Arc<[u8]>>) -> Self {
        Self::Put { table, key: key.into(), value: value.into() }
    }

    /// A [`Change::Delete`].
    pub fn delete(table: Table, key: impl Into<Vec<u8>>) -> Self {
        Self::Delete { table, key: key.into() }
    }

    /// The table that the change affects.
    pub const fn table(&self) -> Table {
        match self {
            Self::Put { table, .. } | Self::Delete { table, .. } | Self::DeleteRange { table, .. } => *table,
        }
    }
}

/// An atomic group of changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// The changes, in the order in which they apply.
    pub changes: Vec<Change>,
    /// Whether the batch completes only when it and all batches before it are durable.
    pub sync: bool,
}

impl Batch {
    /// A batch that completes when it is durable.
    pub const fn synced(changes: Vec<Change>) -> Self {
        Self { changes, sync: true }
    }
}

/// Called once when a batch has been written or has failed.
pub type OnPersisted = Box<dyn FnOnce(Result<(), DiskError>) + Send>;

/// A key and its value.
pub type KeyValue = (Vec<u8>, Vec<u8>);

/// Read access to the tables. A read blocks the calling thread until the disk answers, so protocol machines
/// read only small records.
pub trait Reads: Send + Sync {
    /// The value of a key.
    ///
    /// # Errors
    /// If the disk cannot be read, or detects a damaged record.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError>;

    /// The records of a key range in order, at most `limit` of them.
    ///
    /// # Errors
    /// If the disk cannot be read, or detects a damaged record.
    fn scan(&self, table: Table, range: Range<&[u8]>, limit: usize) -> Result<Vec<KeyValue>, DiskError>;

    /// Like [`Self::scan`], but also ends after the record with which the keys and values reach `bytes`. So a caller
    /// needs no estimate of the records' size. The default reads `limit` records and drops the excess, which suits only
    /// a disk in memory.
    ///
    /// # Errors
    /// If the disk cannot be read, or detects a damaged record.
    fn scan_bytes(
        &self,
        table: Table,
        range: Range<&[u8]>,
        limit: usize,
        bytes: usize,
    ) -> Result<Vec<KeyValue>, DiskError> {
        let (mut records, mut sum) = (self.scan(table, range, limit)?, 0);
        let last = records.iter().position(|(key, value)| {
            sum += key.len() + value.len();
            sum >= bytes
        });
        records.truncate(last.map_or(limit, |last| last + 1));
        Ok(records)
    }
}

/// A read-only view of the disk as it was after one completed batch.
pub type Snapshot = Arc<dyn Reads>;

/// The free space of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The free bytes of the file system, including the reserve.
    pub free_bytes: u64,
    /// The space that is reserved for work in progress. If less space is free, no new work starts.
    pub reserve_bytes: u64,
}

impl DiskSpace {
    /// Whether the free space is below the reserve.
    pub const fn is_full(self) -> bool {
        self.free_bytes < self.reserve_bytes
    }
}

/// The durable tables of one node.
pub trait Disk: Reads {
    /// Writes a batch, then calls `done`, possibly on another thread. Never blocks. The callbacks run in the
    /// order of the batches. A failed batch may still exist after a restart, for example after a failed sync.
    /// Only [`DiskError::Full`] and [`DiskError::Overloaded`] guarantee that nothing changed.
    ///
    /// The batch is shared, so that the caller can keep it for a retry.
    fn write(&self, batch: Arc<Batch>, done: OnPersisted);

    /// Bulk-loads rows, such as those of a snapshot transfer. The load is not ordered relative to written
    /// batches. Calls `done` when the rows are durable and readable. If the process crashes before that, any
    /// subset of the rows may be on the disk. The same holds if the load fails, even with [`DiskError::Full`].
    /// Accepts only [`Change::Put`]. By default, the rows are written as one batch.
    fn load(&self, rows: Arc<[Change]>, done: OnPersisted) {
        self.write(Batch::synced(rows.to_vec()).into(), done);
    }

    /// Whether callers may start new work. The disk returns false before it is full, so that work in progress
    /// can finish.
    fn has_room(&self) -> bool {
        true
    }

    /// The current free space, if the disk knows it.
    fn space(&self) -> Option<DiskSpace> {
        None
    }

    /// The bytes that the rows of a key range take. A disk may return an estimate without the newest rows.
    /// The default implementation reads all rows.
    ///
    /// # Errors
    /// If the disk cannot be read.
    fn range_bytes(&self, table: Table, range: Range<&[u8]>) -> Result<u64, DiskError> {
        let rows = self.scan(table, range, usize::MAX)?;
        Ok(rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum())
    }

    /// The size of the disk's write-ahead log, which holds the newest changes until they are flushed to the
    /// tables' own files. 0 if the disk has no such log.
    fn journal_bytes(&self) -> u64 {
        0
    }

    /// A snapshot of the current state.
    ///
    /// # Errors
    /// If the disk is closed.
    fn snapshot(&self) -> Result<Snapshot, DiskError>;
}

/// Why a disk operation failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DiskError {
    /// An I/O error of the operating system or the database.
    #[error("{operation} `{path}` failed: {source}")]
    Io {
        /// The operation that failed. This text begins the error message.
        operation: &'static str,
        /// The file or directory that the operation concerned.
        path: String,
        /// The error of the operating system or the database.
        #[source]
        source: Arc<std::io::Error>,
    },
    /// No space is left. A batch has changed nothing, but a bulk load may have stored some of its rows.
    #[error("the disk is full")]
    Full,
    /// Too many batches are pending. Nothing was changed.
    #[error("too many writes wait for the disk")]
    Overloaded,
    /// A record does not match its checksum.
    #[error("{detail}")]
    Corrupt {
        /// The damaged record, as far as it is known.
        detail: String,
    },
    /// The disk was closed, because the process is stopping.
    #[error("the disk is closed")]
    Closed,
}

/// An I/O error equals only itself and its clones, because the operating system's errors cannot be compared.
impl PartialEq for DiskError {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Io { source, .. }, Self::Io { source: other, .. }) => Arc::ptr_eq(source, other),
            (Self::Corrupt { detail }, Self::Corrupt { detail: other }) => detail == other,
            _ => discriminant(self) == discriminant(other),
        }
    }
}

impl Eq for DiskError {}

impl DiskError {
    /// Whether the cause is a damaged record, so that a retry would fail, too.
    pub const fn is_damage(&self) -> bool {
        matches!(self, Self::Corrupt { .. })
    }
}
