//! Frees the space of deleted pieces. The same thread keeps the [write-ahead log](crate::journal) small.
//!
//! **Problem.** Pieces are in RocksDB's blob files. RocksDB removes such a file when all its pieces are deleted. To
//! remove it earlier, RocksDB must copy the remaining pieces. It can copy during compactions, but then copies the
//! pieces of old files whether any were deleted or not. The keys of pieces are hashes, so each compaction covers
//! nearly all keys: an upload of 64 MiB would copy a fixed fraction of everything that is stored.
//!
//! **Design.** A thread measures the share of deleted pieces in the blob files. It lets the database copy pieces only
//! while this share is large, or while the disk is full. The database then compacts even without new writes. It copies
//! the oldest files first, and only as many at a time as fit into the free space.
//!
//! The database notices deleted pieces only after their deletions were flushed. Deletions are too small to fill a
//! memtable, and a full disk gets no other writes. So the thread flushes them.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use gritmesh_runtime::{AccessPattern, DiskSpace, Table};
use parking_lot::{Condvar, Mutex};
use rocksdb::{DB, FlushOptions};

use crate::journal::{Journal, LAGGING_FILES};
use crate::options::BLOB_FILE_BYTES;
use crate::snapshot::{SEPARATE_BYTES, family};
use crate::space::{Space, WriteKind};

/// How often the thread measures the blob files and the write-ahead log. Under a light load, the write-ahead log holds
/// the changes of about one such interval.
const MEASURED_EVERY: Duration = Duration::from_secs(10);

/// Two limits for the percentage of deleted pieces in the blob files: garbage collection begins at the first, and ends
/// at the second. To free one byte, the database copies about four bytes.
const GARBAGE_PERCENT: (u64, u64) = (20, 10);

/// The same limit while the disk is full. Copying fifty bytes to free one is still better than refusing all changes.
const GARBAGE_PERCENT_FULL: u64 = 2;

/// The database copies at most one of this many blob files at a time. It must finish them before it can stop.
const COPIED_PART: u64 = 10;

/// A table is flushed when it has one unflushed deletion for this many keys. With fewer deletions, it is flushed only
/// if the disk is full, because a flush may cause a compaction of all keys.
const FLUSHED_PART: u64 = 20;

/// The RocksDB property with the size of the deleted values in a table's blob files.
const GARBAGE_BYTES: &str = "rocksdb.live-blob-file-garbage-size";

/// The RocksDB property with the number of a table's blob files.
const BLOB_FILES: &str = "rocksdb.num-blob-files";

/// The thread that lets the database free the space of deleted pieces, when they take a large part of the
/// files. It runs until the disk is closed.
pub(crate) struct Reclaimer {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct Shared {
    is_closed: Mutex<bool>,
    closed: Condvar,
}

impl Reclaimer {
    pub(crate) fn start(
        database: Arc<DB>,
        tables: &[Table],
        space: Space,
        mut journal: Journal,
    ) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let waits = Arc::clone(&shared);
        let large = tables.iter().filter(|table| table.access() == AccessPattern::LargeValues);
        // The garbage collection of blob files is disabled when the database is opened, so each flag starts as false.
        let mut copying: Vec<(Table, bool)> = large.map(|table| (*table, false)).collect();
        let thread = std::thread::Builder::new().name("disk-reclaim".into()).spawn(move || {
            while waits.pause() {
                journal.shorten(&database);
                for (table, is_copying) in &mut copying {
                    flush_deletions(&database, *table, &space);
                    let share = BlobFiles::of(&database, *table)
                        .share_to_copy(*is_copying, space.with_usual_reserve());
                    if (share.is_some() || *is_copying) && copy(&database, *table, share).is_ok() {
                        *is_copying = share.is_some();
                    }
                }
            }
        })?;
        Ok(Self { shared, thread: Mutex::new(Some(thread)) })
    }

    /// Stops the thread, which releases the database.
    pub(crate) fn close(&self) {
        *self.shared.is_closed.lock() = true;
        self.shared.closed.notify_one();
        if let Some(thread) = self.thread.lock().take() {
            // If the thread has panicked, the panic was already reported.
            drop(thread.join());
        }
    }
}

impl Drop for Reclaimer {
    fn drop(&mut self) {
        self.close();
    }
}

impl Shared {
    /// Waits until it is time to measure again. Returns false if the disk is closed.
    fn pause(&self) -> bool {
        let mut is_closed = self.is_closed.lock();
        if !*is_closed {
            self.closed.wait_for(&mut is_closed, MEASURED_EVERY);
        }
        !*is_closed
    }
}

/// Begins to flush a table if it has many deletions, or if it has any and the disk is full. Does nothing if the flush
/// needs more free space than removals may use, or if the table's compactions lag behind.
fn flush_deletions(database: &DB, table: Table, space: &Space) {
    // Before a flush that would slow down writes, RocksDB waits for a compaction. If that does not fit on the disk, the
    // wait has no end, and the disk cannot be closed.
    if property(database, table, "rocksdb.num-files-at-level0") >= LAGGING_FILES {
        return;
    }
    let deletions = property(database, table, "rocksdb.num-deletes-active-mem-table");
    let are_many = deletions * FLUSHED_PART >= property(database, table, "rocksdb.estimate-num-keys");
    let is_due = deletions > 0 && (are_many || space.with_usual_reserve().is_full());
    let bytes = property(database, table, "rocksdb.cur-size-all-mem-tables");
    if is_due && space.measure().grant(bytes, WriteKind::Removal) {
        let mut options = FlushOptions::default();
        options.set_wait(false);
        // If the disk fails, the next write reports it.
        let _ = database.flush_cf_opt(family(database, table), &options);
    }
}

fn property(database: &DB, table: Table, name: &str) -> u64 {
    database.property_int_value_cf(family(database, table), name).ok().flatten().unwrap_or(0)
}

/// Lets the database copy this share of a table's blob files at a time, or none.
fn copy(database: &DB, table: Table, share: Option<f64>) -> Result<(), rocksdb::Error> {
    let (is_enabled, share) = (share.is_some().to_string(), format!("{:.12}", share.unwrap_or(0.0)));
    let options =
        [("enable_blob_garbage_collection", &*is_enabled), ("blob_garbage_collection_age_cutoff", &*share)];
    database.set_options_cf(family(database, table), &options)
}

/// The blob files of one table.
#[derive(Clone, Copy)]
struct BlobFiles {
    count: u64,
    bytes: u64,
    /// The size of the deleted values in them.
    garbage_bytes: u64,
}

impl BlobFiles {
    fn of(database: &DB, table: Table) -> Self {
        let [count, bytes, garbage_bytes] =
            [BLOB_FILES, SEPARATE_BYTES, GARBAGE_BYTES].map(|name| property(database, table, name));
        Self { count, bytes, garbage_bytes }
    }

    /// The share of the files that the database should copy at a time. `None` if copying is not worth its cost, or if
    /// no file fits.
    fn share_to_copy(self, is_copying: bool, space: DiskSpace) -> Option<f64> {
        let (begin, end) = GARBAGE_PERCENT;
        let percent = match (space.is_full(), is_copying) {
            (true, _) => GARBAGE_PERCENT_FULL,
            (false, true) => end,
            (false, false) => begin,
        };
        let is_worth_it = u128::from(self.garbage_bytes) * 100 > u128::from(self.bytes) * u128::from(percent);
        // Other writes get the other half.
        let room_bytes = space.free_bytes.saturating_sub(WriteKind::Removal.leaves(space.reserve_bytes)) / 2;
        let copied = (room_bytes / BLOB_FILE_BYTES).min(self.count / COPIED_PART);
        // RocksDB multiplies the share by the number of files, and rounds down.
        (is_worth_it && copied > 0).then(|| (copied as f64 + 0.5) / self.count as f64)
    }
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::disk_conformance::tables;

    use super::*;
    use crate::budget::Options;
    use crate::open::open;

    /// How many of 1,000 files are copied at a time, with a reserve of 128 MiB.
    fn copied(garbage_percent: u64, is_copying: bool, free_mib: u64) -> u64 {
        let bytes = 1_000 * BLOB_FILE_BYTES;
        let files = BlobFiles { count: 1_000, bytes, garbage_bytes: bytes / 100 * garbage_percent };
        let space = DiskSpace { free_bytes: free_mib << 20, reserve_bytes: 128 << 20 };
        files.share_to_copy(is_copying, space).map_or(0, |share| (share * 1_000.0) as u64)
    }

    #[test]
    fn deletions_are_not_flushed_while_compactions_lag_behind() {
        let folder = tempfile::tempdir().unwrap();
        let opened = open(&folder.path().join("data"), &tables::ALL, &Options::default()).unwrap();
        let (database, space) = (&*opened.database, Space::new(&opened.path, 0));
        let rows = family(database, tables::OTHER);
        database.set_options_cf(rows, &[("disable_auto_compactions", "true")]).unwrap();
        for files in 0..=LAGGING_FILES {
            database.put_cf(rows, b"kept", b"value").unwrap();
            database.delete_cf(rows, b"deleted").unwrap();
            flush_deletions(database, tables::OTHER, &space);
            let left = property(database, tables::OTHER, "rocksdb.num-deletes-active-mem-table");
            assert_eq!(left, u64::from(files == LAGGING_FILES), "with {files} files in level 0");
            database.flush_cf(rows).unwrap();
        }
    }

    #[test]
    fn pieces_are_copied_from_a_fifth_of_garbage_down_to_a_tenth() {
        assert_eq!([20, 21].map(|percent| copied(percent, false, 10_000)), [0, 100]);
        assert_eq!([11, 10].map(|percent| copied(percent, true, 10_000)), [100, 0]);
    }

    #[test]
    fn an_empty_table_is_not_copied_and_no_size_overflows() {
        let space = DiskSpace { free_bytes: u64::MAX, reserve_bytes: 0 };
        let empty = BlobFiles { count: 0, bytes: 0, garbage_bytes: 0 };
        assert_eq!([false, true].map(|is_copying| empty.share_to_copy(is_copying, space)), [None, None]);
        let huge = BlobFiles { count: 1_000, bytes: u64::MAX, garbage_bytes: u64::MAX / 2 };
        assert!(huge.share_to_copy(false, space).is_some());
    }

    #[test]
    fn a_full_disk_copies_for_little_garbage_and_only_what_fits() {
        assert_eq!([2, 3].map(|percent| copied(percent, false, 112)), [0, 5]);
        assert_eq!([0, 47, 48, 192].map(|free_mib| copied(50, true, free_mib)), [0, 0, 1, 10]);
    }
}
