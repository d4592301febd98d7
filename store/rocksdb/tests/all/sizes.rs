//! The space that tables and ranges of keys take.

use std::sync::mpsc::sync_channel;

use gritmesh_runtime::disk_conformance::tables;
use gritmesh_runtime::{Batch, Change, Disk};

use crate::full::object;
use crate::{open, put, write};

const KIB: u64 = 1 << 10;

/// Each object has 256 KiB. The sizes include some overhead.
#[test]
fn the_size_of_a_range_follows_from_its_files() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(&folder.path().join("data"));
    let rows: Vec<Change> =
        (0..8).map(|number: u32| put(tables::BULK, &number.to_be_bytes(), &object(number))).collect();
    let (done, wait) = sync_channel(1);
    disk.load(rows.into(), Box::new(move |result| done.send(result).expect("the test waits")));
    wait.recv().unwrap().unwrap();
    for (from, to, objects) in [(0_u32, 8_u32, 8), (0, 2, 2), (3, 6, 3), (7, 100, 1), (5, 5, 0), (8, 9, 0)] {
        let bytes = disk.range_bytes(tables::BULK, &from.to_be_bytes()..&to.to_be_bytes()).unwrap();
        assert!(bytes.abs_diff(objects * 256 * KIB) < 64 * KIB, "{from}..{to} has {bytes} bytes");
    }
    assert_eq!(disk.range_bytes(tables::KEYED, &[]..&[0xff]).unwrap(), 0);
}

#[test]
fn the_size_of_pieces_includes_their_separate_files() {
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path().join("data");
    let disk = open(&directory);
    let pieces = (0..8).map(|number: u32| put(tables::LARGE, &number.to_be_bytes(), &object(number)));
    write(&disk, Batch::synced(pieces.collect())).unwrap();
    disk.close();
    drop(disk);
    // At its start, the database writes the newest rows to files.
    let bytes = open(&directory).range_bytes(tables::LARGE, &[]..&[0xff]).unwrap();
    assert!((8 * 256 * KIB..9 * 256 * KIB).contains(&bytes), "{bytes}");
}

#[test]
fn new_rows_are_in_the_journal() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(&folder.path().join("data"));
    write(&disk, Batch::synced(vec![put(tables::BULK, b"new", &object(1))])).unwrap();
    let bytes = disk.journal_bytes();
    assert!((256 * KIB..320 * KIB).contains(&bytes), "{bytes}");
}
