//! Implements the node's `Disk` on RocksDB.

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use gritmesh_runtime::{
    AccessPattern, Batch, Change, Disk, DiskError, DiskSpace, KeyValue, OnPersisted, Reads, Snapshot, Table,
};
use parking_lot::RwLock;
use rocksdb::DB;
use rocksdb::statistics::Ticker;

use crate::budget::Options;
use crate::failure::translate;
use crate::ingest::Ingester;
use crate::journal::Journal;
use crate::layout::{FORMAT, FORMAT_KEY};
use crate::open::{Opened, open};
use crate::open_error::OpenError;
use crate::reclaimer::Reclaimer;
use crate::snapshot::{self, OwnedSnapshot, SEPARATE_BYTES};
use crate::space::Space;
use crate::writer::Writer;

/// The tables of a node in one RocksDB database.
pub struct RocksDisk {
    /// Dropped before the writer, because a write follows each load.
    ingester: Ingester,
    writer: Writer,
    reclaimer: Reclaimer,
    /// The open database; `None` after the disk was closed.
    database: RwLock<Option<Arc<DB>>>,
    options: rocksdb::Options,
    space: Space,
    tables: &'static [Table],
}

/// Bytes that the database has written since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// Bytes in the write-ahead log, which contains every batch once.
    pub log: u64,
    /// Bytes of memtables that were flushed to sorted files.
    pub flush: u64,
    /// Bytes of sorted files that were written by compactions.
    pub compaction: u64,
}

impl Written {
    /// The total of all written bytes.
    pub const fn total(&self) -> u64 {
        self.log + self.flush + self.compaction
    }
}

/// A sorted file of the database. It never changes, so its size is also the number of bytes that were written for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SortedFile {
    /// The name of the file. The database never reuses a name.
    pub name: String,
    /// The table whose rows the file has.
    pub table: Table,
    /// The size of the file in bytes.
    pub bytes: u64,
}

impl RocksDisk {
    /// Opens the database of a data directory. Both are created if they are missing. The disk's own threads
    /// call the completions of batches. If this function is called on a tokio runtime, the completions run in
    /// the context of that runtime.
    ///
    /// # Errors
    /// If the directory cannot be used. The message is one line that says what to do.
    ///
    /// # Panics
    /// If `tables` does not begin with [`Table::NODE`], or if a table's index in `tables` differs from its number.
    pub fn open(directory: &Path, tables: &'static [Table], options: Options) -> Result<Self, OpenError> {
        let is_numbered = tables.iter().enumerate().all(|(index, table)| table.index() == index);
        assert!(
            is_numbered && tables.first() == Some(&Table::NODE),
            "the tables are not in order: {tables:?}"
        );
        let Opened { database, options: database_options, path, synced } = open(directory, tables, &options)?;
        let space = Space::new(&path, options.reserve_bytes);
        let writer = Writer::start(&database, &database_options, tables, &space, &synced)
            .map_err(|source| OpenError::directory(directory, source))?;
        let ingester = Ingester::start(Arc::clone(&database), space.clone(), &path)
            .map_err(|source| OpenError::directory(directory, source))?;
        let journal = Journal::new(database_options.clone(), tables, space.clone());
        let reclaimer = Reclaimer::start(Arc::clone(&database), tables, space.clone(), journal)
            .map_err(|source| OpenError::directory(directory, source))?;
        let (database, options) = (RwLock::new(Some(database)), database_options);
        Ok(Self { ingester, writer, reclaimer, database, options, space, tables })
    }

    /// Writes all queued batches, calls their completions, and releases the directory as soon as the last snapshot
    /// is dropped. Later operations fail with [`DiskError::Closed`].
    pub fn close(&self) {
        self.ingester.close();
        self.reclaimer.close();
        self.writer.close();
        drop(self.database.write().take());
    }

    /// Bytes that the database has written since it was opened.
    pub fn written_bytes(&self) -> Written {
        let counted = |ticker| self.options.get_ticker_count(ticker);
        Written {
            log: counted(Ticker::WalFileBytes),
            flush: counted(Ticker::FlushWriteBytes),
            compaction: counted(Ticker::CompactWriteBytes),
        }
    }

    /// The sorted files (SST files) of all tables. RocksDB's blob files, which hold large values, are not included.
    ///
    /// # Errors
    /// If the disk is closed, or the database cannot list its files.
    pub fn sorted_files(&self) -> Result<Vec<SortedFile>, DiskError> {
        let database = self.database()?;
        let files = database.live_files().map_err(|error| translate(&error, "listing", database.path()))?;
        let known = |file: rocksdb::LiveFile| {
            let table = *self.tables.iter().find(|table| table.as_str() == file.column_family_name)?;
            Some(SortedFile { name: file.name, table, bytes: file.size as u64 })
        };
        Ok(files.into_iter().filter_map(known).collect())
    }

    fn database(&self) -> Result<Arc<DB>, DiskError> {
        self.database.read().clone().ok_or(DiskError::Closed)
    }
}

impl Reads for RocksDisk {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        let database = self.database()?;
        snapshot::get(&database, &*database, table, key)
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
        let database = self.database()?;
        let open = |options| database.raw_iterator_cf_opt(snapshot::family(&database, table), options);
        snapshot::scan(database.path(), &range, (limit, bytes), open)
    }
}

impl Disk for RocksDisk {
    fn write(&self, batch: Arc<Batch>, done: OnPersisted) {
        // The writer finds a table by its number, so it would mistake an unknown table for a known one.
        debug_assert!(batch.changes.iter().all(|change| self.tables.contains(&change.table())));
        self.writer.write(batch, done);
    }

    fn load(&self, rows: Arc<[Change]>, done: OnPersisted) {
        // A synced change that changes nothing follows the load. The module `synced` says why.
        let format = Change::put(Table::NODE, FORMAT_KEY, FORMAT.to_le_bytes());
        let write_format = self.writer.write_later(Batch::synced(vec![format]));
        let loaded = move |result: Result<(), DiskError>| {
            if !matches!(result, Err(DiskError::Overloaded)) {
                write_format();
            }
            done(result);
        };
        self.ingester.load(rows, Box::new(loaded));
    }

    fn has_room(&self) -> bool {
        self.space.has_room()
    }

    fn space(&self) -> Option<DiskSpace> {
        Some(self.space.now())
    }

    /// Adds up the blocks of all sorted files that have keys of the range. Rows in memtables do not count. Large values
    /// are in RocksDB's blob files. For a table with such values, the result includes a share of the blob files, equal
    /// to the range's share of the sorted files.
    fn range_bytes(&self, table: Table, range: Range<&[u8]>) -> Result<u64, DiskError> {
        let database = self.database()?;
        if range.start >= range.end {
            return Ok(0);
        }
        let family = snapshot::family(&database, table);
        let size = |from, to| -> u64 {
            database.get_approximate_sizes_cf(family, &[rocksdb::Range::new(from, to)]).iter().sum()
        };
        let bytes = size(range.start, range.end);
        if table.access() != AccessPattern::LargeValues || bytes == 0 {
            return Ok(bytes);
        }
        let separate = database.property_int_value_cf(family, SEPARATE_BYTES).ok().flatten().unwrap_or(0);
        let all = size(&[], &[u8::MAX]).max(bytes);
        Ok(bytes + (u128::from(separate) * u128::from(bytes) / u128::from(all)) as u64)
    }

    fn journal_bytes(&self) -> u64 {
        self.space.journal_bytes()
    }

    fn snapshot(&self) -> Result<Snapshot, DiskError> {
        Ok(Arc::new(OwnedSnapshot::take(self.database()?)))
    }
}

impl fmt::Debug for RocksDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RocksDisk").finish_non_exhaustive()
    }
}
