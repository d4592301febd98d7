//! Tests of reads.

use super::subject::{Completions, END, Subject, all, get, put, scan, write};
use super::tables;
use crate::disk::{Batch, Change, Reads, Table};

pub(super) fn a_fresh_disk_is_empty(subject: &mut dyn Subject) {
    let disk = subject.disk();
    // A real disk stores a record about its own format in `Table::NODE`, so that table is not empty.
    for table in tables::ALL.into_iter().filter(|table| *table != Table::NODE) {
        assert_eq!(get(&*disk, table, b"key"), None);
        assert_eq!(all(&*disk, table), []);
    }
}

pub(super) fn completed_writes_are_readable(subject: &mut dyn Subject) {
    write(subject, Batch::synced(vec![put(tables::KEYED, b"a", b"1"), put(tables::KEYED, b"b", b"2")]));
    assert_eq!(get(&*subject.disk(), tables::KEYED, b"a"), Some(b"1".to_vec()));
    let changes = vec![put(tables::KEYED, b"a", b"3"), Change::delete(tables::KEYED, *b"b")];
    write(subject, Batch { changes, sync: false });
    let disk = subject.disk();
    assert_eq!(get(&*disk, tables::KEYED, b"a"), Some(b"3".to_vec()));
    assert_eq!(get(&*disk, tables::KEYED, b"b"), None);
    write(subject, Batch::synced(vec![Change::delete(tables::KEYED, *b"never there")]));
}

pub(super) fn tables_are_independent(subject: &mut dyn Subject) {
    let changes = tables::ALL.map(|table| put(table, b"same key", table.as_str().as_bytes()));
    write(subject, Batch::synced(changes.to_vec()));
    write(subject, Batch::synced(vec![Change::delete(tables::QUEUE, *b"same key")]));
    let disk = subject.disk();
    for table in tables::ALL {
        let expected = (table != tables::QUEUE).then(|| table.as_str().as_bytes().to_vec());
        assert_eq!(get(&*disk, table, b"same key"), expected, "{table:?}");
    }
}

pub(super) fn scans_respect_their_range_and_limit(subject: &mut dyn Subject) {
    // Keys that sort in the wrong order if a disk compares signed bytes or zero-terminated strings.
    let keys: [&[u8]; 8] = [b"", b"\0", b"\0\0", b"a", b"a\0", b"ab", &[0x7f, 0xff], &[0x80]];
    let changes = keys.iter().rev().map(|key| put(tables::QUEUE, key, key)).collect();
    write(subject, Batch::synced(changes));
    write(subject, Batch::synced(vec![put(tables::SMALL, b"a", b"of another table")]));
    let disk = subject.disk();
    let found = |from: &[u8], to: &[u8], limit| -> Vec<Vec<u8>> {
        let records = scan(&*disk, tables::QUEUE, from..to, limit);
        assert!(records.iter().all(|(key, value)| key == value));
        records.into_iter().map(|(key, _)| key).collect()
    };
    assert_eq!(found(b"", END, usize::MAX), keys);
    assert_eq!(found(b"", END, 3), keys[..3]);
    assert_eq!(found(b"", END, 0), Vec::<Vec<u8>>::new());
    assert_eq!(found(b"a", b"ab", 10), keys[3..5], "a range includes its start and excludes its end");
    assert_eq!(found(b"a\0", &[0x80], 10), keys[4..7]);
    assert_eq!(found(b"b", b"c", 10), Vec::<Vec<u8>>::new());
    assert_eq!(found(b"a", b"a", 10), Vec::<Vec<u8>>::new());
    assert_eq!(found(b"b", b"a", 10), Vec::<Vec<u8>>::new(), "a range that ends before it begins is empty");
}

pub(super) fn scans_end_at_their_bytes(subject: &mut dyn Subject) {
    write(subject, Batch::synced((0..5).map(|key| put(tables::BULK, &[key], &[7; 9])).collect()));
    let disk = subject.disk();
    let snapshot = disk.snapshot().expect("the disk is open");
    for reads in [&*disk as &dyn Reads, &*snapshot] {
        let found = |limit, bytes| {
            reads.scan_bytes(tables::BULK, &[1][..]..END, limit, bytes).expect("the disk is intact").len()
        };
        assert_eq!([0, 10, 11, 20, 21, usize::MAX].map(|bytes| found(9, bytes)), [1, 1, 2, 2, 3, 4]);
        assert_eq!([0, 2].map(|limit| found(limit, 30)), [0, 2]);
    }
}

pub(super) fn values_may_be_empty_or_big(subject: &mut dyn Subject) {
    let big = vec![7; 1 << 20];
    write(subject, Batch::synced(vec![put(tables::BULK, b"big", &big), put(tables::BULK, b"empty", b"")]));
    let disk = subject.disk();
    assert!(get(&*disk, tables::BULK, b"big") == Some(big), "a value of one MiB is unchanged");
    assert_eq!(get(&*disk, tables::BULK, b"empty"), Some(Vec::new()));
}

pub(super) fn snapshots_do_not_change(subject: &mut dyn Subject) {
    let disk = subject.disk();
    let number = |number: u64| put(tables::KEYED, b"key", &number.to_be_bytes());
    write(subject, Batch::synced(vec![number(1), put(tables::KEYED, b"other", b"x")]));
    let first = disk.snapshot().expect("the disk is open");
    let range = Change::DeleteRange { table: tables::KEYED, from: b"o".to_vec(), to: b"p".to_vec() };
    write(subject, Batch::synced(vec![number(2), range]));
    let second = disk.snapshot().expect("the disk is open");
    let completions = Completions::default();
    let changes = vec![Change::delete(tables::KEYED, *b"key"), put(tables::KEYED, b"new", b"")];
    completions.write(&*disk, 3, Batch::synced(changes));
    subject.wait_for_writes();
    assert_eq!(completions.numbers(), [3]);
    let other = (b"other".to_vec(), b"x".to_vec());
    assert_eq!(all(&*first, tables::KEYED), [(b"key".to_vec(), 1u64.to_be_bytes().to_vec()), other]);
    assert_eq!(get(&*first, tables::KEYED, b"other"), Some(b"x".to_vec()));
    assert_eq!(all(&*second, tables::KEYED), [(b"key".to_vec(), 2u64.to_be_bytes().to_vec())]);
    assert_eq!(get(&*second, tables::KEYED, b"new"), None);
    assert_eq!(all(&*disk, tables::KEYED), [(b"new".to_vec(), Vec::new())]);
}
