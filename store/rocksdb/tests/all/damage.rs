//! Flipped bits on disk are detected and reported.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::sync_channel;

use gritmesh_runtime::disk_conformance::tables;
use gritmesh_runtime::{Batch, Disk, DiskError, Reads, Table};
use gritmesh_store_rocksdb::{OpenError, Options, RocksDisk};

use crate::{SMALL, open, put, write};

/// A directory with enough records to be in sorted files, and the largest of these files.
fn filled() -> (tempfile::TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path());
    for round in 0u32..40 {
        let value = |key: u32| {
            [round ^ key, key.wrapping_mul(0x9e37_79b9), key, round].map(u32::to_be_bytes).concat()
        };
        let records = (0..100)
            .map(|key: u32| put(tables::KEYED, &(round * 100 + key).to_be_bytes(), &value(key).repeat(40)));
        write(&disk, Batch::synced(records.collect())).unwrap();
    }
    drop(disk);
    // Recovery flushes the records that are still in the log to sorted files.
    drop(open(folder.path()));
    let files = fs::read_dir(folder.path().join("database")).unwrap().map(|entry| entry.unwrap().path());
    let sorted = files.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    let biggest = sorted.max_by_key(|path| fs::metadata(path).unwrap().len()).expect("records are in a file");
    (folder, biggest)
}

fn flip(path: &PathBuf, at: impl FnOnce(usize) -> usize) {
    let mut bytes = fs::read(path).unwrap();
    let at = at(bytes.len());
    bytes[at] ^= 0x10;
    fs::write(path, bytes).unwrap();
}

#[test]
fn a_flipped_bit_of_a_record_is_reported_by_reads() {
    let (folder, file) = filled();
    flip(&file, |bytes| bytes / 3);
    let disk = open(folder.path());
    let results: Vec<_> = (0u32..4000).map(|key| disk.get(tables::KEYED, &key.to_be_bytes())).collect();
    let damaged = results.iter().filter(|result| matches!(result, Err(DiskError::Corrupt { .. }))).count();
    let sound = results.iter().filter(|result| matches!(result, Ok(Some(_)))).count();
    assert!(damaged > 0 && sound > 3000 && damaged + sound == 4000, "{damaged} damaged, {sound} intact");
    let all = disk.scan(tables::KEYED, &[]..&[0xff; 5], usize::MAX);
    assert!(matches!(&all, Err(DiskError::Corrupt { detail }) if detail.contains("database")), "{all:?}");
}

#[test]
fn damage_of_the_manifest_is_reported_when_opening() {
    let (folder, _) = filled();
    let files = fs::read_dir(folder.path().join("database")).unwrap().map(|entry| entry.unwrap().path());
    let manifest = files.into_iter().find(|path| path.to_string_lossy().contains("MANIFEST")).unwrap();
    flip(&manifest, |bytes| bytes / 2);
    let error = RocksDisk::open(folder.path(), &tables::ALL, SMALL).unwrap_err();
    assert!(matches!(error, OpenError::Corrupt { .. }), "{error:?}");
    assert_eq!(error.to_string().lines().count(), 1);
}

/// The value of every record that [`write_numbered`] writes.
const VALUE: [u8; 1000] = [7; 1000];

/// Writes numbered records, each in a batch of its own.
fn write_numbered(disk: &RocksDisk, numbers: std::ops::Range<u8>, sync: bool) {
    for number in numbers {
        write(disk, Batch { changes: vec![put(tables::KEYED, &[number], &VALUE)], sync }).unwrap();
    }
}

#[test]
fn a_backup_that_is_copied_over_a_later_state_is_refused() {
    let copy = |from: &Path, to: &Path| {
        fs::create_dir_all(to.join("database")).unwrap();
        let files = fs::read_dir(from.join("database")).unwrap().map(|entry| entry.unwrap());
        for file in files.filter(|file| file.path().is_file()) {
            fs::copy(file.path(), to.join("database").join(file.file_name())).unwrap();
        }
    };
    let (folder, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    write_numbered(&open(folder.path()), 0..1, true);
    copy(folder.path(), backup.path());
    write_numbered(&open(folder.path()), 1..2, true);
    write_numbered(&open(folder.path()), 2..3, true);
    copy(backup.path(), folder.path());
    let error = RocksDisk::open(folder.path(), &tables::ALL, SMALL).unwrap_err();
    assert!(matches!(error, OpenError::Mixed { .. }), "{error:?}");
    let restored = open(backup.path()).scan(tables::KEYED, &[]..&[0xff], usize::MAX).unwrap();
    assert_eq!(restored.len(), 1, "the backup alone is intact");
}

/// The files of the write-ahead log.
fn journals(data: &Path) -> impl Iterator<Item = PathBuf> {
    let files = fs::read_dir(data.join("database")).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|extension| extension == "log"))
}

/// The file with the most records.
fn largest_journal(data: &Path) -> PathBuf {
    journals(data).max_by_key(|path| fs::metadata(path).unwrap().len()).expect("there is a log")
}

/// The file that a crash can tear. File names are numbers of equal length, in the order of creation.
fn newest_journal(data: &Path) -> PathBuf {
    journals(data).max().expect("there is a log")
}

#[test]
fn a_flipped_bit_before_the_last_sync_is_reported_when_opening() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path());
    write_numbered(&disk, 0..20, true);
    drop(disk);
    flip(&largest_journal(folder.path()), |bytes| bytes / 2);
    let refused = |_| {
        let error = RocksDisk::open(folder.path(), &tables::ALL, SMALL).unwrap_err();
        assert!(matches!(error, OpenError::Journal { .. }), "{error:?}");
        assert_eq!(error.to_string().lines().count(), 1);
    };
    // The directory is opened twice, because the first attempt must not hide the damage from the second.
    (0..2).for_each(refused);
    fs::remove_file(folder.path().join("database/synced")).unwrap();
    let found = open(folder.path()).scan(tables::KEYED, &[]..&[0xff], usize::MAX).unwrap();
    assert!((1..20).contains(&found.len()), "{} records are before the damage", found.len());
}

#[test]
fn a_bulk_load_does_not_hide_a_flipped_bit_in_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path());
    write_numbered(&disk, 0..20, true);
    // With an open snapshot, the load gets its own sequence number.
    let (snapshot, (done, loaded)) = (disk.snapshot().unwrap(), sync_channel(1));
    let rows = [put(tables::KEYED, &[0xf0], b"loaded")];
    disk.load(rows.into(), Box::new(move |result| done.send(result).unwrap()));
    loaded.recv().unwrap().unwrap();
    drop((snapshot, disk));
    flip(&largest_journal(folder.path()), |bytes| bytes / 2);
    let error = RocksDisk::open(folder.path(), &tables::ALL, SMALL).unwrap_err();
    assert!(matches!(error, OpenError::Journal { .. }), "{error:?}");
}

#[test]
fn a_log_that_is_torn_behind_the_last_sync_is_accepted() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path());
    write_numbered(&disk, 0..10, true);
    write_numbered(&disk, 10..20, false);
    drop(disk);
    let journal = newest_journal(folder.path());
    let bytes = fs::metadata(&journal).unwrap().len();
    fs::OpenOptions::new().write(true).open(&journal).unwrap().set_len(bytes.saturating_sub(1500)).unwrap();
    let disk = open(folder.path());
    let found = disk.scan(tables::KEYED, &[]..&[0xff], usize::MAX).unwrap();
    // If the database began a new file shortly before, the cut damages fewer than two records.
    assert!((18..=20).contains(&found.len()), "{} records: only the torn ones are lost", found.len());
    let numbers: Vec<u8> = found.iter().map(|(key, _)| key[0]).collect();
    assert_eq!(numbers, (0..found.len() as u8).collect::<Vec<_>>(), "the first records are left");
    write_numbered(&disk, 20..30, true);
    drop(disk);
    let all = open(folder.path()).scan(tables::KEYED, &[]..&[0xff], usize::MAX).unwrap();
    assert_eq!(all.len(), found.len() + 10);
}

/// A directory with synced records in two files of the write-ahead log, and the older of these files.
fn with_two_journals() -> (tempfile::TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    // The second start flushes the record of the format.
    drop(open(folder.path()));
    let options = Options { memtable_bytes: 64 << 20, ..SMALL };
    let disk = RocksDisk::open(folder.path(), &tables::ALL, options).unwrap();
    let row = || put(tables::BULK, b"key", b"value");
    write(&disk, Batch::synced(vec![put(tables::OTHER, b"rare", b"kept"), row()])).unwrap();
    let older = newest_journal(folder.path());
    // Loading a key that is in the memtable flushes its table, and begins a new file. The other table keeps the old one.
    let (done, wait) = sync_channel(1);
    disk.load(vec![row()].into(), Box::new(move |result| done.send(result).expect("the test waits")));
    wait.recv().unwrap().unwrap();
    write_numbered(&disk, 0..1, true);
    drop(disk);
    assert_ne!(newest_journal(folder.path()), older);
    (folder, older)
}

#[test]
fn a_missing_older_file_of_the_log_is_reported_when_opening() {
    let (folder, older) = with_two_journals();
    let bytes = fs::read(&older).unwrap();
    fs::remove_file(&older).unwrap();
    let error = RocksDisk::open(folder.path(), &tables::ALL, SMALL).unwrap_err();
    assert!(
        matches!(&error, OpenError::Corrupt { detail, .. } if detail.contains("Missing WAL")),
        "{error:?}"
    );
    assert!(error.to_string().contains("restore a backup only if this is the only node"), "{error}");
    fs::write(&older, bytes).unwrap();
    let found = open(folder.path()).get(tables::OTHER, b"rare").unwrap();
    assert_eq!(found, Some(b"kept".to_vec()), "the refusal has changed nothing");
}

#[test]
fn a_version_with_fewer_tables_refuses_a_directory_with_an_older_file_of_the_log() {
    let (folder, _) = with_two_journals();
    let error = RocksDisk::open(folder.path(), &[Table::NODE], SMALL).unwrap_err();
    assert!(matches!(error, OpenError::Newer { .. }), "{error:?}");
}
