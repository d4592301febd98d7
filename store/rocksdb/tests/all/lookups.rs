//! The cost of a lookup in a table that is much larger than the cache.

#![cfg(target_os = "linux")]

use std::sync::mpsc::sync_channel;

use gritmesh_runtime::disk_conformance::tables;
use gritmesh_runtime::{Change, Disk, Reads};

use crate::{open, put};

/// Number of keys. Their bloom filter takes 750 KB, more than the 512 KiB of one shard of the small block cache.
const KEYS: u32 = 600_000;
const LOOKUPS: u32 = 200;

/// The bytes that this thread has read from files.
fn bytes_read() -> u64 {
    let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap();
    counters.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
}

#[test]
fn a_lookup_reads_only_a_part_of_a_large_filter() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(&folder.path().join("data"));
    let rows: Vec<Change> =
        (0..KEYS).map(|key| put(tables::KEYED, &(2 * key).to_be_bytes(), b"head")).collect();
    let (done, wait) = sync_channel(1);
    disk.load(rows.into(), Box::new(move |result| done.send(result).expect("the test waits")));
    wait.recv().unwrap().unwrap();
    let before = bytes_read();
    for key in (0..LOOKUPS).map(|number| number * (2 * KEYS / LOOKUPS) + number % 2) {
        assert_eq!(disk.get(tables::KEYED, &key.to_be_bytes()).unwrap().is_some(), key % 2 == 0, "key {key}");
    }
    let each = (bytes_read() - before) / u64::from(LOOKUPS);
    assert!(each < 32 << 10, "a lookup reads {each} bytes");
}
