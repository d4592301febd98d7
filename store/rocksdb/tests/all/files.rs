//! The list of the database's files.

use std::collections::BTreeMap;
use std::sync::mpsc::sync_channel;

use gritmesh_runtime::disk_conformance::tables;
use gritmesh_runtime::{Disk, DiskError, Table};

use crate::full::object;
use crate::{open, put};

/// The size of each object.
const OBJECT_BYTES: u64 = 256 << 10;

#[test]
fn each_file_has_its_table_and_its_size() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(&folder.path().join("data"));
    let rows = vec![
        put(tables::BULK, b"1", &object(1)),
        put(tables::BULK, b"2", &object(2)),
        put(tables::KEYED, b"1", &object(3)),
    ];
    let (done, wait) = sync_channel(1);
    disk.load(rows.into(), Box::new(move |result| done.send(result).expect("the test waits")));
    wait.recv().unwrap().unwrap();
    let files = disk.sorted_files().unwrap();
    let mut sizes: BTreeMap<Table, Vec<u64>> = BTreeMap::new();
    files.iter().for_each(|file| sizes.entry(file.table).or_default().push(file.bytes));
    for (table, objects) in [(tables::BULK, 2), (tables::KEYED, 1)] {
        assert_eq!(sizes[&table].len(), 1, "{files:?}");
        assert!(sizes[&table][0].abs_diff(objects * OBJECT_BYTES) < OBJECT_BYTES / 4, "{files:?}");
    }
    disk.close();
    assert_eq!(disk.sorted_files(), Err(DiskError::Closed));
}

#[test]
fn the_log_of_files_is_replaced_when_it_has_grown() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path());
    let manifest = || std::fs::read_to_string(folder.path().join("database/CURRENT")).unwrap();
    let first = manifest();
    // The manifest has the first and the last key of each new file, so these loads add 3 MB.
    for number in 0..50 {
        let (done, wait) = sync_channel(1);
        let rows = vec![put(tables::BULK, &vec![7; 32 << 10], &[number])];
        disk.load(rows.into(), Box::new(move |result| done.send(result).expect("the test waits")));
        wait.recv().unwrap().unwrap();
    }
    assert_ne!(manifest(), first);
}
