//! Space runs out when a synced write lists a finished file of the write-ahead log in RocksDB's manifest.

use std::fs;
use std::mem::ManuallyDrop;
use std::path::PathBuf;

use gritmesh_runtime::disk_conformance::tables;
use gritmesh_runtime::{Batch, Disk, DiskError, Reads};
use gritmesh_store_rocksdb::RocksDisk;

use super::{Mount, Pending, large_rows, object, open_unclosed, repeat_while_full};
use crate::{open, put, write};

#[test]
fn a_write_that_is_in_the_log_is_not_refused_as_full() {
    let Some(mount) = Mount::new() else { return };
    let disk = open_with_finished_log(&mount);
    let (manifest, records) = empty_manifest(&mount);
    // The write is admitted, and its record in the log takes the last page.
    fill_except(&mount, &disk, page_bytes(&mount));
    let value = vec![1; page_bytes(&mount) as usize * 7 / 8];
    let error = write(&disk, Batch::synced(vec![put(tables::KEYED, b"key", &value)])).unwrap_err();
    assert!(matches!(error, DiskError::Io { .. }) && error.to_string().contains("MANIFEST"), "{error:?}");
    let later = write(&disk, Batch::synced(vec![put(tables::KEYED, b"later", b"value")]));
    assert_eq!(later, Err(error), "every caller learns of the failure");
    drop(ManuallyDrop::into_inner(disk));
    mount.unload();
    fs::write(manifest, records).unwrap();
    let disk = open(&mount.data());
    assert!(disk.get(tables::KEYED, b"key").unwrap() == Some(value), "a start applies the failed write");
    assert_eq!(disk.get(tables::KEYED, b"later").unwrap(), None);
}

#[test]
fn a_full_manifest_that_leaves_no_change_in_the_log_only_delays_writes() {
    let Some(mount) = Mount::new() else { return };
    let disk = open_with_finished_log(&mount);
    // RocksDB begins a new manifest when it resumes, so the old records are not needed.
    empty_manifest(&mount);
    fill_except(&mount, &disk, 0);
    assert_eq!(write(&disk, Batch::synced(Vec::new())), Err(DiskError::Full));
    mount.unload();
    repeat_while_full(|| Pending::write(&disk, vec![put(tables::KEYED, b"key", b"value")]));
    drop(ManuallyDrop::into_inner(disk));
    let disk = open(&mount.data());
    assert_eq!(disk.get(tables::KEYED, b"key").unwrap(), Some(b"value".to_vec()));
    assert!(disk.get(tables::QUEUE, &[0]).unwrap() == Some(object(0)));
}

/// Opens a disk whose log has a finished file that the manifest does not list yet. The newest file ends in the middle
/// half of a page.
fn open_with_finished_log(mount: &Mount) -> ManuallyDrop<RocksDisk> {
    let disk = open_unclosed(mount);
    // With 48 MiB of data, a log of 10 MiB causes no early flush.
    Pending::load(&disk, large_rows(0..192)).result().unwrap();
    let append =
        |key: u8, value: &[u8]| Pending::write(&disk, vec![put(tables::QUEUE, &[key], value)]).result();
    // The first full memtable of this table finishes a file of the log, but is not flushed.
    let value = object(0);
    (0..40).try_for_each(|key| append(key, &value)).unwrap();
    let files = fs::read_dir(mount.data().join("database")).unwrap().map(|file| file.unwrap().path());
    let newest = files.filter(|path| path.extension().is_some_and(|end| end == "log")).max().unwrap();
    let page = page_bytes(mount);
    while !(page / 4..page * 3 / 4).contains(&(fs::metadata(&newest).unwrap().len() % page)) {
        append(u8::MAX, &[0; 256]).unwrap();
    }
    disk
}

/// Frees the pages of the manifest, so that its next record needs a new page. Returns its path and its former contents.
fn empty_manifest(mount: &Mount) -> (PathBuf, Vec<u8>) {
    let database = mount.data().join("database");
    let path = database.join(fs::read_to_string(database.join("CURRENT")).unwrap().trim());
    let records = fs::read(&path).unwrap();
    fs::write(&path, "").unwrap();
    (path, records)
}

fn fill_except(mount: &Mount, disk: &RocksDisk, free_bytes: u64) {
    let ballast_bytes = disk.space().unwrap().free_bytes - free_bytes;
    fs::write(mount.ballast(), vec![1; ballast_bytes as usize]).unwrap();
}

fn page_bytes(mount: &Mount) -> u64 {
    rustix::fs::statvfs(mount.folder.path()).unwrap().f_frsize
}
