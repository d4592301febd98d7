//! The configuration of RocksDB.

use gritmesh_runtime::{AccessPattern, Table};
use rocksdb::statistics::StatsLevel;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, LogLevel,
    MemtableFactory,
};

use crate::budget::Options;

/// The number of background threads: one for flushes, and one for compactions. More threads would take cores
/// from the engines.
const BACKGROUND_JOBS: i32 = 2;

/// Size of the write-ahead log at which even rarely changed tables are flushed. It limits the replay after a
/// crash.
const WAL_BYTES_MAX: u64 = 128 << 20;

/// While RocksDB writes a sorted file, it sends the data to the disk each time this many bytes have accumulated. So a
/// sync of the write-ahead log does not wait for a whole file.
const BYTES_PER_SYNC: u64 = 1 << 20;

/// Size at which RocksDB may replace its manifest, the log of its files, with a short one. Each flush and compaction adds
/// to it, about 13 MB a day under a light load. The default is 1 GiB. RocksDB raises the limit for a large database.
const MANIFEST_BYTES: usize = 1 << 20;

/// Limits of RocksDB's own log files, which are kept for diagnosis.
const INFO_LOG_FILES: usize = 2;
const INFO_LOG_BYTES: usize = 1 << 20;

/// Bits of the bloom filter per key. With 10 bits, only one in a hundred lookups of missing keys reads a
/// block unnecessarily.
const FILTER_BITS_PER_KEY: f64 = 10.0;

/// The newest format of sorted files that RocksDB 9 and all later versions can read.
const BLOCK_FORMAT: i32 = 6;

/// The memory of a table's memtable.
///
/// The memtables of a busy node must fit into [`Options::memtable_bytes`] together, and a block counts in full from its
/// first byte on. Above that limit, RocksDB flushes one table after the other, however little they contain.
struct Memtable {
    /// The size at which the memtable is flushed.
    bytes: usize,
    /// The size of the blocks that the memtable allocates.
    block_bytes: usize,
}

impl Memtable {
    /// For tables with a high write volume. Each compaction rewrites a whole level, so larger flushes mean fewer
    /// rewrites. An insert accesses a dozen places in the memtable, and blocks of several huge pages make this faster.
    const BULK: Self = Self { bytes: 32 << 20, block_bytes: 4 << 20 };
    /// For the Raft log. A node has two such memtables.
    const QUEUE: Self = Self { bytes: 8 << 20, block_bytes: 2 << 20 };
    /// For tables with large values. During an upload, a node has two such memtables.
    const LARGE_VALUES: Self = Self { bytes: 8 << 20, block_bytes: 256 << 10 };
    /// For tables with small records.
    const SMALL: Self = Self { bytes: 4 << 20, block_bytes: 256 << 10 };
}

/// Block size of tables with a high write volume. Each block is compressed alone, and the neighbouring steps of an actor
/// repeat most of their bytes. LZ4 finds repetitions within 64 KiB. Decision 0042 has the figures.
const BULK_BLOCK_BYTES: usize = 64 << 10;

/// Size of the first level below the flushed files, in tables with a high write volume. Flushed files have keys of all
/// actors, so each compaction of them rewrites this level. Decision 0046 has the figures.
const BULK_BASE_LEVEL_BYTES: u64 = 128 << 20;

/// Minimum size of the values that are kept in RocksDB's blob files. Smaller values stay next to their keys, where
/// a scan reads them faster.
const BLOB_BYTES_MIN: u64 = 1024;

/// The size at which a blob file ends. To free a part of a file, RocksDB must first copy the rest, so a few files must
/// fit into the reserve of a full disk.
pub(crate) const BLOB_FILE_BYTES: u64 = 8 << 20;

/// The threshold `(window, deletes)` for compacting deleted pieces. RocksDB compacts a file if `window` consecutive
/// keys contain `deletes` deletions, or if half of all its keys are deletions. Only a compaction finds out which values
/// in the blob files are no longer needed.
const PIECE_DELETES: (usize, usize) = (1024, 512);

/// Removes the blocks of a deleted file from the block cache, for as long as one in twenty is found there. The keys of
/// pieces are hashes, so each compaction rewrites nearly all of them, and puts a new index and a new filter into the
/// cache. Without this option the old ones stay, and an upload of 10 GB fills the cache with them. It is set as a
/// string, because the Rust binding has no function for it.
const UNCACHE_DELETED_FILES: &str = "uncache_aggressiveness=300";

/// Flushes a memtable when it has this many range deletions. Each deleted actor adds one to the table of objects. After
/// each, the next read sorts all range deletions of the memtable again. It is set as a string, because the Rust binding
/// has no function for it.
const FLUSH_RANGE_DELETIONS: &str = "memtable_max_range_deletions=1000";

/// The age at which a file is compacted even if nothing else triggers a compaction, so that deleted records
/// do not take space forever. The time is long, because these compactions write most of a table again.
const RECLAIMED_AFTER_SECONDS: u64 = 30 * 24 * 60 * 60;

/// The threshold `(window, deletes)` for compacting deleted Raft log entries. RocksDB compacts a file if `window`
/// consecutive keys contain `deletes` deletions. Without a compaction, each read would skip the same deleted entries
/// again.
const LOG_DELETES: (usize, usize) = (4096, 2048);

/// Makes RocksDB record each finished file of the write-ahead log in its manifest, and refuse a database that lacks one.
/// The module `synced` cannot detect that, because the newer files still reach the last change. Without the second
/// option, each synced write would record the file again and sync the manifest, until the next flush.
const TRACK_WAL_FILES: &str = "track_and_verify_wals_in_manifest=true;background_close_inactive_wals=true";

pub(crate) fn database(options: &Options) -> rocksdb::Options {
    // Turns off `fallocate`. With it, each new file of the write-ahead log reserves up to 18 MB, and a compaction
    // reserves the size of its input. That can double a small database for a moment. The option is set as a string,
    // because the Rust binding has no function for it.
    let mut database = rocksdb::Options::default()
        .get_options_from_string(format!("allow_fallocate=false;{TRACK_WAL_FILES}"))
        .expect("RocksDB has these options");
    database.create_if_missing(true);
    database.create_missing_column_families(true);
    database.set_paranoid_checks(true);
    // A sync covers all earlier records. So no synced record follows a torn record, and recovery can stop at the first
    // torn record. The module `synced` detects a write-ahead log that is damaged before the last sync.
    database.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    database.set_db_write_buffer_size(options.memtable_bytes);
    database.set_max_total_wal_size(WAL_BYTES_MAX);
    database.set_bytes_per_sync(BYTES_PER_SYNC);
    database.set_max_background_jobs(BACKGROUND_JOBS);
    // Only one thread writes at a time, so memtables need no atomic inserts.
    database.set_allow_concurrent_memtable_write(false);
    database.set_max_open_files(options.open_files);
    database.set_max_manifest_file_size(MANIFEST_BYTES);
    database.set_keep_log_file_num(INFO_LOG_FILES);
    database.set_max_log_file_size(INFO_LOG_BYTES);
    database.set_log_level(LogLevel::Warn);
    // Only counters are enabled, because times and histograms would read the clock for each operation.
    database.enable_statistics();
    database.set_statistics_level(StatsLevel::ExceptHistogramOrTimers);
    database.set_stats_dump_period_sec(0);
    database.set_stats_persist_period_sec(0);
    database
}

/// The options for opening a database without changing it.
pub(crate) fn read_only() -> rocksdb::Options {
    let mut options = rocksdb::Options::default();
    // Otherwise RocksDB tries to remove the recorded files from its manifest. If it may only read, it then crashes.
    options.set_track_and_verify_wals_in_manifest(true);
    options
}

pub(crate) fn table(table: Table, cache: &Cache) -> rocksdb::Options {
    let mut options = rocksdb::Options::default();
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_ttl(RECLAIMED_AFTER_SECONDS);
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    // The index and the filter of a large file take about a megabyte. A shard of the block cache holds less, so each
    // lookup would read them again. Therefore both are partitioned, and a lookup reads one small partition of each.
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    blocks.set_partition_filters(true);
    blocks.set_pin_top_level_index_and_filter(true);
    blocks.set_format_version(BLOCK_FORMAT);
    let mut memtable = Memtable::SMALL;
    match table.access() {
        // The bloom filter avoids most reads of missing keys.
        AccessPattern::Lookups => blocks.set_bloom_filter(FILTER_BITS_PER_KEY, false),
        AccessPattern::BulkLookups => {
            options =
                options.get_options_from_string(FLUSH_RANGE_DELETIONS).expect("RocksDB has this option");
            blocks.set_bloom_filter(FILTER_BITS_PER_KEY, false);
            blocks.set_block_size(BULK_BLOCK_BYTES);
            options.set_max_bytes_for_level_base(BULK_BASE_LEVEL_BYTES);
            memtable = Memtable::BULK;
        }
        AccessPattern::Queue => {
            // Raft log entries are deleted soon after they were written. Two memtables are merged into one file, so
            // entries that were deleted before the merge are never written to it.
            memtable = Memtable::QUEUE;
            // Only a restart reads this table, so its memtable need not be sorted.
            options.set_memtable_factory(MemtableFactory::Vector);
            options.set_max_write_buffer_number(4);
            options.set_min_write_buffer_number_to_merge(2);
            let (window, deletes) = LOG_DELETES;
            options.add_compact_on_deletion_collector_factory(window, deletes, 0.5);
        }
        AccessPattern::LargeValues => {
            options =
                options.get_options_from_string(UNCACHE_DELETED_FILES).expect("RocksDB has this option");
            // The values never change, and are much larger than their keys. So they are kept in RocksDB's blob files,
            // and compactions of the keys do not copy them.
            blocks.set_bloom_filter(FILTER_BITS_PER_KEY, false);
            memtable = Memtable::LARGE_VALUES;
            options.set_enable_blob_files(true);
            options.set_min_blob_size(BLOB_BYTES_MIN);
            options.set_blob_file_size(BLOB_FILE_BYTES);
            let (window, deletes) = PIECE_DELETES;
            options.add_compact_on_deletion_collector_factory(window, deletes, 0.5);
            // The module `reclaimer` enables the garbage collection of blob files when it is worth its cost. The
            // threshold of 0 then makes it start immediately, even if the oldest files contain little garbage.
            options.set_enable_blob_gc(false);
            options.set_blob_gc_force_threshold(0.0);
        }
        AccessPattern::Scans => {}
    }
    options.set_write_buffer_size(memtable.bytes);
    options.set_arena_block_size(memtable.block_bytes);
    options.set_block_based_table_factory(&blocks);
    options
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::disk_conformance::tables;
    use rocksdb::DB;

    use super::*;
    use crate::snapshot::{family, scan};

    #[test]
    fn a_heavy_load_does_not_flush_the_tables_that_contain_little() {
        let (folder, budget) = (tempfile::tempdir().unwrap(), Options::default());
        let cache = Cache::new_lru_cache(budget.cache_bytes);
        let small = ["one", "two", "three", "four", "five"];
        let large = [tables::QUEUE, tables::BULK].map(|it| (it.as_str(), table(it, &cache)));
        let families = small.map(|name| (name, table(tables::OTHER, &cache))).into_iter().chain(large);
        let opened = DB::open_cf_with_opts(&database(&budget), folder.path(), families).unwrap();
        let (small, value) = (small.map(|name| opened.cf_handle(name).unwrap()), vec![1; 16 << 10]);
        small.iter().for_each(|table| opened.put_cf(table, b"key", &value).unwrap());
        // The log has one full memtable and most of the next, and the objects nearly fill theirs.
        for (table, bytes) in [(tables::QUEUE, Memtable::QUEUE.bytes * 3 / 2), (tables::BULK, 29 << 20)] {
            for key in 0..bytes / value.len() {
                opened.put_cf(family(&opened, table), key.to_be_bytes(), &value).unwrap();
            }
        }
        let rows =
            |table| opened.property_int_value_cf(table, "rocksdb.num-entries-active-mem-table").unwrap();
        assert_eq!(small.map(rows), [Some(1); 5]);
        assert_eq!(rows(family(&opened, tables::BULK)), Some(29 * 64));
    }

    #[test]
    fn range_deletions_do_not_pile_up_in_a_memtable() {
        let (folder, budget) = (tempfile::tempdir().unwrap(), Options::default());
        let cache = Cache::new_lru_cache(budget.cache_bytes);
        let families = [(tables::BULK.as_str(), table(tables::BULK, &cache))];
        let opened = DB::open_cf_with_opts(&database(&budget), folder.path(), families).unwrap();
        let objects = family(&opened, tables::BULK);
        for key in 0..1_010_u32 {
            opened.delete_range_cf(objects, key.to_be_bytes(), (key + 1).to_be_bytes()).unwrap();
        }
        // The write after the last one that fits begins a new memtable, without waiting for the flush.
        let entries = opened.property_int_value_cf(objects, "rocksdb.num-entries-active-mem-table");
        assert_eq!(entries.unwrap(), Some(10));
    }

    #[test]
    fn neighbouring_values_store_their_common_bytes_once() {
        let (folder, budget) = (tempfile::tempdir().unwrap(), Options::default());
        let cache = Cache::new_lru_cache(budget.cache_bytes);
        let families = [(tables::BULK.as_str(), table(tables::BULK, &cache))];
        let opened = DB::open_cf_with_opts(&database(&budget), folder.path(), families).unwrap();
        let objects = family(&opened, tables::BULK);
        let mut rng = gritmesh_runtime::Seed::from_number(1).rng();
        let mut value: Vec<u8> = (0..512).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
        for key in 0..=u8::MAX {
            value[usize::from(key)] ^= 1;
            opened.put_cf(objects, [key], &value).unwrap();
        }
        opened.flush_cf(objects).unwrap();
        let bytes = opened.property_int_value_cf(objects, "rocksdb.live-sst-files-size").unwrap().unwrap();
        assert!(bytes < 256 << 10, "values of 1 MiB take {bytes} bytes");
    }

    #[test]
    fn only_a_scan_of_one_record_fills_the_cache() {
        let (folder, budget) = (tempfile::tempdir().unwrap(), Options::default());
        let cache = Cache::new_lru_cache(budget.cache_bytes);
        let families = [(tables::BULK.as_str(), table(tables::BULK, &cache))];
        let opened = DB::open_cf_with_opts(&database(&budget), folder.path(), families).unwrap();
        let objects = family(&opened, tables::BULK);
        opened.put_cf(objects, b"key", vec![1; BULK_BLOCK_BYTES]).unwrap();
        opened.flush_cf(objects).unwrap();
        for (limit, is_cached) in [(100, false), (1, true)] {
            let open = |options| opened.raw_iterator_cf_opt(objects, options);
            scan(folder.path(), &(&b"a"[..]..&b"z"[..]), (limit, usize::MAX), open).unwrap();
            assert_eq!(cache.get_usage() >= BULK_BLOCK_BYTES, is_cached, "a limit of {limit}");
        }
    }

    #[test]
    fn a_finished_file_of_the_log_is_recorded_only_once() {
        let (folder, budget) = (tempfile::tempdir().unwrap(), Options::default());
        let cache = Cache::new_lru_cache(budget.cache_bytes);
        let families = [(tables::QUEUE.as_str(), table(tables::QUEUE, &cache))];
        let opened = DB::open_cf_with_opts(&database(&budget), folder.path(), families).unwrap();
        let queue = family(&opened, tables::QUEUE);
        // The first full memtable of this table finishes a file of the log, but is not flushed.
        (0..11).for_each(|key| opened.put_cf(queue, [key], vec![key; 1 << 20]).unwrap());
        let current = std::fs::read_to_string(folder.path().join("CURRENT")).unwrap();
        let manifest_bytes = || std::fs::metadata(folder.path().join(current.trim())).unwrap().len();
        let mut synced = rocksdb::WriteOptions::default();
        synced.set_sync(true);
        let before = manifest_bytes();
        let [first, second] = [b"1", b"2"].map(|key| {
            opened.put_cf_opt(queue, key, b"entry", &synced).unwrap();
            manifest_bytes()
        });
        assert!(before < first && first == second, "{before}, {first}, {second}");
    }

    #[test]
    fn compactions_of_pieces_leave_nothing_in_the_cache() {
        let (folder, budget) = (tempfile::tempdir().unwrap(), Options::default());
        let cache = Cache::new_lru_cache(budget.cache_bytes);
        let families = [(tables::LARGE.as_str(), table(tables::LARGE, &cache))];
        let opened = DB::open_cf_with_opts(&database(&budget), folder.path(), families).unwrap();
        let pieces = family(&opened, tables::LARGE);
        let mut cached_bytes = [0; 10];
        for bytes in &mut cached_bytes {
            for key in 0..10_000_u32 {
                opened.put_cf(pieces, key.to_be_bytes(), b"claim").unwrap();
            }
            opened.flush_cf(pieces).unwrap();
            opened.compact_range_cf(pieces, None::<&[u8]>, None::<&[u8]>);
            *bytes = cache.get_usage();
        }
        // Of the 19 files, one is left. The inputs of the last compaction may not be deleted yet.
        assert!(cached_bytes[9] < 6 * cached_bytes[0], "{cached_bytes:?}");
    }
}
