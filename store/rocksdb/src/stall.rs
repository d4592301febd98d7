//! Waits outside of RocksDB while it delays or stops writes, because its flushes or compactions lag behind.
//!
//! **Problem.** A write that waits inside RocksDB blocks the queue of writes. If a flush runs out of space meanwhile,
//! the recovery waits for that queue, and the write waits for the recovery, forever. A write also waits without end
//! if a compaction does not fit on the disk.
//!
//! **Design.** With `no_slowdown`, RocksDB refuses such a write. The writer then tries empty batches until one
//! is accepted, and repeats its write. It does not wait by repeating the real batch: RocksDB adds each try to the
//! delay, even a refused one, so a large batch would never get its turn.

use std::time::Duration;

use gritmesh_runtime::DiskError;
use rocksdb::properties::BACKGROUND_ERRORS;
use rocksdb::statistics::Ticker;
use rocksdb::{DB, ErrorKind, WriteBatch, WriteOptions};

use crate::failure::{translate, translate_begun};
use crate::space::Space;

/// The pause between two tries. Even at RocksDB's lowest rate, an empty batch adds less than this to the delay.
const PAUSE: Duration = Duration::from_millis(2);

/// The disk counts as full if this many compactions fail while no write is accepted. RocksDB tries at most one a
/// second. It repeats them only if space is missing: after other errors, it fails the writes itself.
const FAILED_COMPACTIONS: u64 = 3;

/// How often an idle writer checks whether a stall that has made the disk full is over.
pub(crate) const PROBED_EVERY: Duration = Duration::from_secs(1);

/// RocksDB's text for a write that would have to wait.
const WRITE_STALL: &str = "Write stall";

/// What the writer knows about a stall. It outlasts a write, so that the queued writes of a full disk fail at once.
pub(crate) struct Stall {
    space: Space,
    /// The options of the database. RocksDB stores its statistics counters in them.
    options: rocksdb::Options,
    /// Whether the last write had to wait. Then the next begins with an empty batch, which adds little to the delay.
    is_likely: bool,
    /// RocksDB's count of background errors when the stall began.
    errors_before: Option<u64>,
}

impl Stall {
    pub(crate) const fn new(space: Space, options: rocksdb::Options) -> Self {
        Self { space, options, is_likely: false, errors_before: None }
    }

    /// Waits until RocksDB is likely to accept a write. Fails with `Full` if that needs more free space.
    #[expect(clippy::disallowed_methods, reason = "the disk's own thread waits for the database")]
    pub(crate) fn wait(&mut self, database: &DB) -> Result<(), DiskError> {
        if !std::mem::take(&mut self.is_likely) {
            return Ok(());
        }
        while !self.try_write(database, WriteBatch::default(), false)? {
            let errors = database.property_int_value(BACKGROUND_ERRORS).ok().flatten().unwrap_or(0);
            if errors >= *self.errors_before.get_or_insert(errors) + FAILED_COMPACTIONS {
                if !self.space.is_reserve_raised() {
                    tracing::warn!("the disk has no room for a compaction: enlarge the file system");
                }
                self.space.raise_reserve();
                return Err(DiskError::Full);
            }
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Lets the disk have room again if the stall that has made it full is over.
    pub(crate) fn probe(&mut self, database: &DB) {
        if self.space.is_reserve_raised() {
            // The next write gets the same error, and has a caller.
            let _ = self.try_write(database, WriteBatch::default(), false);
        }
    }

    /// Writes a batch. Returns `false`, and changes nothing, if the write would have to wait.
    pub(crate) fn try_write(
        &mut self,
        database: &DB,
        write: WriteBatch,
        sync: bool,
    ) -> Result<bool, DiskError> {
        let mut options = WriteOptions::default();
        options.set_sync(sync);
        options.set_no_slowdown(true);
        let begun_before = self.begun_changes();
        match database.write_opt(write, &options) {
            Ok(()) => {
                self.errors_before = None;
                if self.space.is_reserve_raised() {
                    self.space.restore_reserve();
                }
                Ok(true)
            }
            Err(error) if is_stall(&error) => {
                self.is_likely = true;
                Ok(false)
            }
            // The text is not enough: until RocksDB resumes, it refuses all writes with the text of the first error.
            Err(error) if self.begun_changes() > begun_before => {
                Err(translate_begun(&error, "writing to", database.path()))
            }
            Err(error) => Err(translate(&error, "writing to", database.path())),
        }
    }

    /// RocksDB counts the changes of a write after it has accepted the write, and before it adds them to its log.
    fn begun_changes(&self) -> u64 {
        self.options.get_ticker_count(Ticker::NumberKeysWritten)
    }
}

/// The kind is not enough: RocksDB also uses it for a stop after an error from which it does not recover.
fn is_stall(error: &rocksdb::Error) -> bool {
    let text: &str = error.as_ref();
    error.kind() == ErrorKind::Incomplete && text.contains(WRITE_STALL)
}
