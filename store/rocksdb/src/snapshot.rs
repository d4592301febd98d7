//! Reads the database, either its current state or a snapshot.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use gritmesh_runtime::{DiskError, KeyValue, Reads, Table};
use rocksdb::{ColumnFamily, DB, DBAccess, DBRawIteratorWithThreadMode, ReadOptions};

use crate::failure::translate;

/// The RocksDB property with the size of a table's blob files, which hold its large values.
pub(crate) const SEPARATE_BYTES: &str = "rocksdb.live-blob-file-size";

const OPENED: &str = "every table was opened with the database";

pub(crate) fn family(database: &DB, table: Table) -> &ColumnFamily {
    database.cf_handle(table.as_str()).expect(OPENED)
}

/// The column families of all tables, in the same order.
pub(crate) fn families<'a>(database: &'a DB, tables: &[Table]) -> Vec<&'a ColumnFamily> {
    tables.iter().map(|table| family(database, *table)).collect()
}

pub(crate) fn get(
    database: &DB,
    from: &impl DBAccess,
    table: Table,
    key: &[u8],
) -> Result<Option<Vec<u8>>, DiskError> {
    let found = from.get_cf_opt(family(database, table), key, &ReadOptions::default());
    found.map_err(|error| translate(&error, "reading", database.path()))
}

/// Reads a range with an iterator that the caller opens. The limits are those of [`Reads::scan_bytes`].
pub(crate) fn scan<'a, D: DBAccess + 'a>(
    path: &Path,
    range: &Range<&[u8]>,
    (limit, bytes): (usize, usize),
    open: impl FnOnce(ReadOptions) -> DBRawIteratorWithThreadMode<'a, D>,
) -> Result<Vec<KeyValue>, DiskError> {
    let mut found = Vec::new();
    if range.start >= range.end || limit == 0 {
        return Ok(found);
    }
    let mut options = ReadOptions::default();
    options.set_iterate_range(range.start..range.end);
    // Scanned records are read once, so they must not evict frequently used blocks from the cache. But a scan of one
    // record is a lookup. A binary search makes many in the same block, and would decompress it each time.
    options.fill_cache(limit == 1);
    let mut records = open(options);
    records.seek_to_first();
    let mut sum = 0;
    while let Some((key, value)) = records.item() {
        found.push((key.to_vec(), value.to_vec()));
        sum += key.len() + value.len();
        // A step beyond the last record would read another block, or skip any number of deleted records.
        if found.len() >= limit || sum >= bytes {
            break;
        }
        records.next();
    }
    // An iterator also ends when an error occurs, so its status must be checked.
    records.status().map_err(|error| translate(&error, "reading", path))?;
    Ok(found)
}

type BorrowedSnapshot<'a> = rocksdb::Snapshot<'a>;

self_cell::self_cell!(
    /// A snapshot together with its database.
    pub(crate) struct OwnedSnapshot {
        owner: Arc<DB>,

        #[covariant]
        dependent: BorrowedSnapshot,
    }
);

impl OwnedSnapshot {
    pub(crate) fn take(database: Arc<DB>) -> Self {
        Self::new(database, |database| database.snapshot())
    }
}

impl Reads for OwnedSnapshot {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        let database = self.borrow_owner();
        let found = self.borrow_dependent().get_cf(family(database, table), key);
        found.map_err(|error| translate(&error, "reading", database.path()))
    }

    fn scan(&self, table: Table, range: Range<&[u8]>, limit: usize) -> Result<Vec<KeyValue>, DiskError> {
        self.scan_bytes(table, range, limit, usize::MAX)
    }

    fn scan_bytes(
        &self,
        table: Table,
        range: Range<&[u8]>,
        limit: usize,
        bytes: usize,
    ) -> Result<Vec<KeyValue>, DiskError> {
        let database = self.borrow_owner();
        let open = |options| self.borrow_dependent().raw_iterator_cf_opt(family(database, table), options);
        scan(database.path(), &range, (limit, bytes), open)
    }
}
