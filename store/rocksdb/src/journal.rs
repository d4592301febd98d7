//! Keeps the write-ahead log small in comparison with the data.
//!
//! **Problem.** RocksDB deletes a file of this log only after all tables with changes in that file were flushed. Under
//! a light load, no memtable fills up for minutes. The log then reaches its limit, which may be several times the size
//! of all data. Deleted rows also keep their space for that time, because only flushes lead to compactions.
//!
//! **Design.** All tables are flushed when the log has reached a fixed fraction of the size of the data. Every few
//! flushes cause a compaction, which at worst rewrites all data. So the additional writes stay in proportion to the
//! bytes written to the log, however slowly the log grows. Under a heavy load the memtables fill up by themselves,
//! and nothing is flushed early.

use gritmesh_runtime::Table;
use rocksdb::statistics::Ticker;
use rocksdb::{DB, FlushOptions};

use crate::snapshot::{SEPARATE_BYTES, family};
use crate::space::Space;

/// While the write-ahead log is below this size, no table is flushed early.
const BYTES_MIN: u64 = 4 << 20;

/// The write-ahead log may grow to the size of the data divided by this number.
const PART_OF_DATA: u64 = 4;

/// The load is heavy if the write-ahead log grows by this much between two checks: the size of the largest memtable.
const HEAVY_BYTES: u64 = 32 << 20;

/// Tables are flushed early only if the load was light at this many checks in a row. An early flush at the start of a
/// heavy load, or in a short pause of it, leaves small files, and these make the next compaction come sooner.
const LIGHT_CHECKS: u32 = 3;

/// With this many files in level 0, a table's compactions lag behind. Early flushes then stop, because they would slow
/// down all writes.
pub(crate) const LAGGING_FILES: u64 = 8;

/// Checks the size of the write-ahead log from time to time, and flushes the tables if the log is too large.
pub(crate) struct Journal {
    space: Space,
    tables: &'static [Table],
    /// The options of the database. RocksDB stores its statistics counters in them.
    options: rocksdb::Options,
    load: Load,
}

impl Journal {
    pub(crate) fn new(options: rocksdb::Options, tables: &'static [Table], space: Space) -> Self {
        Self { space, tables, options, load: Load::default() }
    }

    /// Begins to flush all tables if the write-ahead log is too large. May wait for earlier flushes, but not for these.
    pub(crate) fn shorten(&mut self, database: &DB) {
        if !self.load.stays_light(self.options.get_ticker_count(Ticker::WalFileBytes)) {
            return;
        }
        let data_bytes = ["rocksdb.live-sst-files-size", SEPARATE_BYTES]
            .map(|size| of_tables(database, self.tables, size).sum::<u64>());
        let is_lagging = || {
            of_tables(database, self.tables, "rocksdb.num-files-at-level0")
                .any(|files| files >= LAGGING_FILES)
        };
        let is_due = is_too_large(self.space.journal_bytes(), data_bytes.iter().sum());
        // A flush needs space before it frees any. If a flush ran out of space, the database would refuse all writes.
        if !is_due || is_lagging() || !self.space.has_room() {
            return;
        }
        let mut options = FlushOptions::default();
        options.set_wait(false);
        for &table in self.tables {
            // If the disk fails, the next write reports it.
            let _ = database.flush_cf_opt(family(database, table), &options);
        }
    }
}

/// How fast the write-ahead log has grown between the last checks.
#[derive(Default)]
struct Load {
    /// The number of bytes that had been written to the log at the last check.
    written_bytes: u64,
    light_checks: u32,
}

impl Load {
    /// Records a check, and returns whether the load has been light for long enough.
    fn stays_light(&mut self, written_bytes: u64) -> bool {
        let is_light = written_bytes.saturating_sub(self.written_bytes) < HEAVY_BYTES;
        let light_checks = if is_light { self.light_checks.saturating_add(1) } else { 0 };
        *self = Self { written_bytes, light_checks };
        light_checks >= LIGHT_CHECKS
    }
}

/// The values that a numeric property has in all tables.
fn of_tables(database: &DB, tables: &[Table], property: &str) -> impl Iterator<Item = u64> {
    let value = move |table| database.property_int_value_cf(family(database, table), property).ok().flatten();
    tables.iter().copied().filter_map(value)
}

fn is_too_large(journal_bytes: u64, data_bytes: u64) -> bool {
    journal_bytes > BYTES_MIN.max(data_bytes / PART_OF_DATA)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;
    use std::time::{Duration, Instant};

    use gritmesh_runtime::disk_conformance::tables;

    use super::*;
    use crate::budget::Options;
    use crate::open::open;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_log_may_grow_with_the_data() {
        assert!(!is_too_large(4 * MIB, 0) && is_too_large(5 * MIB, 0));
        assert!(!is_too_large(25 * MIB, 100 * MIB) && is_too_large(26 * MIB, 100 * MIB));
    }

    #[test]
    fn the_start_and_the_pauses_of_a_heavy_load_do_not_count_as_light() {
        let mut load = Load::default();
        let light = [10, 50, 60, 70, 80, 90, 130].map(|mib| load.stays_light(mib * MIB));
        assert_eq!(light, [false, false, false, false, true, true, false]);
    }

    #[test]
    fn files_reserve_no_space_in_advance() {
        let folder = tempfile::tempdir().unwrap();
        let opened = open(&folder.path().join("data"), &tables::ALL, &Options::default()).unwrap();
        opened.database.put_cf(family(&opened.database, tables::OTHER), b"key", b"value").unwrap();
        let files = std::fs::read_dir(&opened.path).unwrap().filter_map(|file| file.ok()?.metadata().ok());
        let bytes: u64 = files.map(|file| file.blocks() * 512).sum();
        assert!(bytes < 2 * MIB, "{bytes}");
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the test waits for a thread of the database")]
    fn a_table_that_rarely_changes_does_not_keep_the_log() {
        let folder = tempfile::tempdir().unwrap();
        let opened = open(&folder.path().join("data"), &tables::ALL, &Options::default()).unwrap();
        let (database, space) = (&*opened.database, Space::new(&opened.path, 0));
        let mut journal = Journal::new(opened.options.clone(), &tables::ALL, space.clone());
        database.put_cf(family(database, tables::OTHER), b"rare", b"kept").unwrap();
        for key in 0..5 {
            database.put_cf(family(database, tables::QUEUE), [key], vec![key; MIB as usize]).unwrap();
        }
        assert!(space.journal_bytes() > 5 * MIB);
        (0..LIGHT_CHECKS).for_each(|_| journal.shorten(database));
        let begun = Instant::now();
        while space.journal_bytes() > MIB {
            assert!(begun.elapsed() < Duration::from_secs(60), "the log is still there");
            std::thread::sleep(Duration::from_millis(10));
        }
        assert!(journal.load.written_bytes > 5 * MIB, "a copy of the options has the same counters");
        assert_eq!(
            of_tables(database, &tables::ALL, "rocksdb.num-files-at-level0").sum::<u64>(),
            3,
            "and the format's record"
        );
        assert_eq!(database.get_cf(family(database, tables::OTHER), b"rare").unwrap().unwrap(), b"kept");
    }
}
