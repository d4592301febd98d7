//! Frees the space of deleted pieces. The same thread keeps the [write-ahead log](crate::journal) small.
//!
//! **Problem.** Pieces are in RocksDB's blob files. RocksDB removes such a file when all its pieces are deleted. To
//! remove it earlier, RocksDB must copy the remaining pieces. It can copy during compactions, but then copies the
//! pieces of old files whether any were deleted or not. The keys of pieces are hashes, so each compaction covers
//! nearly all keys: an upload of 64 MiB would copy a fixed fraction of everything that is stored.
//!
//! **Design.** A thread measures the share of deleted pieces in the blob files. It lets the database copy pieces only
//! while this share is large. The database then compacts even without new writes. It copies only a small fraction
//! of the files at a time, oldest first, so the copies need little free space.
//!
//! The database notices deleted pieces only after their deletions were flushed. Deletions are too small to fill a
//! memtable, and a full disk gets no other writes. So the thread flushes them.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use gritmesh_runtime::{AccessPattern, Table};
use parking_lot::{Condvar, Mutex};
use rocksdb::{DB, FlushOptions};

use crate::journal::Journal;
use crate::snapshot::{SEPARATE_BYTES, family};
use crate::space::{Space, WriteKind};

/// How often the thread measures the blob files and the write-ahead log. Under a light load, the write-ahead log holds
/// the changes of about one such interval.
const MEASURED_EVERY: Duration = Duration::from_secs(10);

/// Two limits for the percentage of deleted pieces in the blob files: garbage collection begins at the first, and ends
/// at the second. To free one byte, the database copies about four bytes.
const GARBAGE_PERCENT: (u64, u64) = (20, 10);

/// A table is flushed when it has one unflushed deletion for this many keys. With fewer deletions, it is flushed only
/// if the disk is full, because a flush may cause a compaction of all keys.
const FLUSHED_PART: u64 = 20;

/// The RocksDB property with the size of the deleted values in a table's blob files.
const GARBAGE_BYTES: &str = "rocksdb.live-blob-file-garbage-size";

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
                    let should_copy = should_copy(*is_copying, garbage(&database, *table));
                    if should_copy != *is_copying && copy(&database, *table, should_copy).is_ok() {
                        *is_copying = should_copy;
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
/// needs more free space than removals may use.
fn flush_deletions(database: &DB, table: Table, space: &Space) {
    let deletions = property(database, table, "rocksdb.num-deletes-active-mem-table");
    let are_many = deletions * FLUSHED_PART >= property(database, table, "rocksdb.estimate-num-keys");
    let is_due = deletions > 0 && (are_many || space.now().is_full());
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

/// The size of a table's deleted large values, and of all its blob files.
fn garbage(database: &DB, table: Table) -> (u64, u64) {
    (property(database, table, GARBAGE_BYTES), property(database, table, SEPARATE_BYTES))
}

fn should_copy(is_copying: bool, (garbage, all): (u64, u64)) -> bool {
    let (begin, end) = GARBAGE_PERCENT;
    let percent = if is_copying { end } else { begin };
    u128::from(garbage) * 100 > u128::from(all) * u128::from(percent)
}

fn copy(database: &DB, table: Table, is_copying: bool) -> Result<(), rocksdb::Error> {
    let value = if is_copying { "true" } else { "false" };
    database.set_options_cf(family(database, table), &[("enable_blob_garbage_collection", value)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_copied_from_a_fifth_of_garbage_down_to_a_tenth() {
        assert!(!should_copy(false, (0, 0)) && !should_copy(true, (0, 0)));
        assert!(!should_copy(false, (20, 100)) && should_copy(false, (21, 100)));
        assert!(should_copy(true, (11, 100)) && !should_copy(true, (10, 100)));
        assert!(should_copy(false, (u64::MAX / 2, u64::MAX)));
    }
}
