//! The disk on a full file system. The tests mount a small file system, which requires root.

mod manifest;

use std::fs;
use std::mem::ManuallyDrop;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use gritmesh_runtime::disk_conformance::tables;
use gritmesh_runtime::{Batch, Change, Disk, DiskError, OnPersisted, Reads};
use gritmesh_store_rocksdb::{OpenError, Options, RocksDisk};

use crate::{SMALL, open, put, write};

/// Size of the file system, and of a file on it that is removed to free space.
const SYSTEM_MIB: usize = 160;
const BALLAST_MIB: usize = 64;

/// How long RocksDB may take to detect free space: it checks every 5 s.
const RECOVERY: Duration = Duration::from_secs(30);

/// A small in-memory file system.
struct Mount {
    folder: tempfile::TempDir,
}

impl Mount {
    fn new() -> Option<Self> {
        Self::of_size(SYSTEM_MIB)
    }

    fn of_size(size_mib: usize) -> Option<Self> {
        Self::with_options(&format!("size={size_mib}m"))
    }

    fn with_options(options: &str) -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(folder.path()).output();
        match mounted {
            Ok(output) if output.status.success() => Some(Self { folder }),
            other => {
                eprintln!("SKIPPED: a small file system cannot be mounted here: {other:?}");
                None
            }
        }
    }

    fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    fn ballast(&self) -> PathBuf {
        self.folder.path().join("ballast")
    }

    fn load(&self) {
        fs::write(self.ballast(), vec![1; BALLAST_MIB << 20]).unwrap();
    }

    fn unload(&self) {
        fs::remove_file(self.ballast()).unwrap();
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // A lazy unmount, so that open files do not keep it mounted.
        drop(Command::new("umount").arg("-l").arg(self.folder.path()).output());
    }
}

/// Bytes that do not compress.
pub(crate) fn object(number: u32) -> Vec<u8> {
    let mut word = u64::from(number) + 1;
    let step = |_| {
        word ^= word << 13;
        word ^= word >> 7;
        word ^= word << 17;
        word.to_be_bytes()
    };
    (0..1 << 15).flat_map(step).collect()
}

fn write_object(disk: &RocksDisk, number: u32) -> Result<(), DiskError> {
    let changes = vec![
        put(tables::BULK, &number.to_be_bytes(), &object(number)),
        put(tables::KEYED, b"last", &number.to_be_bytes()),
    ];
    write(disk, Batch::synced(changes))
}

/// Writes numbered objects until the disk refuses one, and returns the number of the refused object.
fn fill(disk: &RocksDisk, from: u32) -> u32 {
    for number in from..from + 2 * (SYSTEM_MIB as u32) * 4 {
        match write_object(disk, number) {
            Ok(()) => {}
            Err(DiskError::Full) => return number,
            Err(error) => panic!("number {number}: {error:?}"),
        }
    }
    panic!("the disk accepts more than its file system can hold");
}

fn assert_holds_up_to(disk: &dyn Reads, refused: u32) {
    for number in 0..refused {
        let found = disk.get(tables::BULK, &number.to_be_bytes()).unwrap();
        assert!(found == Some(object(number)), "object {number} is intact");
    }
    assert_eq!(
        disk.get(tables::BULK, &refused.to_be_bytes()).unwrap(),
        None,
        "a refused batch changes nothing"
    );
    assert_eq!(disk.get(tables::KEYED, b"last").unwrap(), Some((refused - 1).to_be_bytes().to_vec()));
}

fn open_with_reserve(directory: &Path, reserve_bytes: u64) -> RocksDisk {
    RocksDisk::open(directory, &tables::ALL, Options { reserve_bytes, memtable_bytes: 8 << 20, ..SMALL })
        .unwrap()
}

#[test]
fn a_full_disk_refuses_writes_until_space_is_free() {
    let Some(mount) = Mount::new() else { return };
    mount.load();
    let disk = open_with_reserve(&mount.data(), 32 << 20);
    let refused = fill(&disk, 0);
    assert!(refused > 40, "{refused} objects of 256 KiB fit");
    assert_holds_up_to(&disk, refused);
    write(&disk, Batch::synced(vec![Change::delete(tables::BULK, 0u32.to_be_bytes())])).unwrap();
    assert_eq!(disk.get(tables::BULK, &0u32.to_be_bytes()).unwrap(), None, "removals are still possible");
    write(&disk, Batch::synced(Vec::new())).unwrap();
    mount.unload();
    write_object(&disk, refused).expect("writes succeed at once when there is space");
    drop(disk);
    let disk = open_with_reserve(&mount.data(), 32 << 20);
    assert_eq!(disk.get(tables::KEYED, b"last").unwrap(), Some(refused.to_be_bytes().to_vec()));
}

#[test]
fn deleted_large_values_free_a_full_disk_without_further_writes() {
    const VALUES: u32 = 300;
    let Some(mount) = Mount::new() else { return };
    let disk = open_with_reserve(&mount.data(), 32 << 20);
    for number in 0..VALUES {
        write(&disk, Batch::synced(vec![put(tables::LARGE, &number.to_be_bytes(), &object(number))]))
            .unwrap();
    }
    // After a restart, all values are in blob files, so nothing else can free space.
    drop(disk);
    let disk = open_with_reserve(&mount.data(), 96 << 20);
    let deletions = (0..VALUES).map(|number| Change::delete(tables::LARGE, number.to_be_bytes()));
    write(&disk, Batch::synced(deletions.collect())).unwrap();
    wait_for_room(&disk);
}

/// A tenth of the files is much more than the free space, and each file has only a few deleted values.
#[test]
fn scattered_deletions_free_a_large_full_disk() {
    const VALUES: u32 = 2400;
    const FREE_BYTES: u64 = 32 << 20;
    let Some(mount) = Mount::of_size(800) else { return };
    // Like hashes, these keys have another order than the writes.
    let key = |number: u32| number.reverse_bits().to_be_bytes();
    let (disk, value) = (open_with_reserve(&mount.data(), FREE_BYTES), object(0));
    for number in 0..VALUES {
        write(&disk, Batch::synced(vec![put(tables::LARGE, &key(number), &value)])).unwrap();
    }
    drop(disk);
    let disk = open_with_reserve(&mount.data(), FREE_BYTES + (8 << 20));
    let ballast_bytes = disk.space().unwrap().free_bytes - FREE_BYTES;
    fs::write(mount.ballast(), vec![1; ballast_bytes as usize]).unwrap();
    let (deleted, kept): (Vec<u32>, Vec<u32>) = (0..VALUES).partition(|number| number % 4 == 0);
    let deletions = deleted.into_iter().map(|number| Change::delete(tables::LARGE, key(number)));
    write(&disk, Batch::synced(deletions.collect())).unwrap();
    wait_for_room(&disk);
    for number in kept {
        assert!(disk.get(tables::LARGE, &key(number)).unwrap().as_ref() == Some(&value), "value {number}");
    }
}

/// Waits until a full disk has room again.
fn wait_for_room(disk: &RocksDisk) {
    assert!(!disk.has_room());
    let since = Instant::now();
    while !disk.has_room() {
        assert!(since.elapsed() < 2 * RECOVERY, "the disk is still full: {:?}", disk.space());
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Other files use up the reserve, and the database itself runs out of space.
#[test]
fn a_disk_that_other_files_fill_recovers_by_itself() {
    let Some(mount) = Mount::new() else { return };
    mount.load();
    let disk = open_with_reserve(&mount.data(), 0);
    let refused = fill(&disk, 0);
    assert_holds_up_to(&disk, refused);
    mount.unload();
    let since = Instant::now();
    while let Err(error) = write_object(&disk, refused) {
        assert!(matches!(error, DiskError::Full), "{error:?}");
        assert!(since.elapsed() < RECOVERY, "the disk is still full, although there is space");
        std::thread::sleep(Duration::from_millis(100));
    }
    println!("recovered after {:?}", since.elapsed());
    assert_holds_up_to(&disk, refused + 1);
    drop(disk);
    assert_holds_up_to(&open(&mount.data()), refused + 1);
}

/// The result of a write or a load that may never complete.
struct Pending(Receiver<Result<(), DiskError>>);

impl Pending {
    fn start(start: impl FnOnce(OnPersisted)) -> Self {
        let (done, wait) = sync_channel(1);
        start(Box::new(move |result| drop(done.send(result))));
        Self(wait)
    }

    fn write(disk: &RocksDisk, changes: Vec<Change>) -> Self {
        Self::start(|done| disk.write(Batch { changes, sync: false }.into(), done))
    }

    fn load(disk: &RocksDisk, rows: Vec<Change>) -> Self {
        Self::start(|done| disk.load(rows.into(), done))
    }

    fn result(self) -> Result<(), DiskError> {
        self.0.recv_timeout(RECOVERY).expect("the disk answers")
    }
}

/// Opens a disk without a reserve. A failed test does not close it, because that would wait for a write that hangs.
fn open_unclosed(mount: &Mount) -> ManuallyDrop<RocksDisk> {
    let options = Options { memtable_bytes: 256 << 20, ..SMALL };
    ManuallyDrop::new(RocksDisk::open(&mount.data(), &tables::ALL, options).unwrap())
}

/// Rows of 256 KiB each, for a table whose memtable has 4 MiB.
fn large_rows(numbers: Range<u32>) -> Vec<Change> {
    let value = object(0);
    numbers.map(|number| put(tables::OTHER, &number.to_be_bytes(), &value)).collect()
}

/// RocksDB signals neither its recovery nor the end of a stall, so the tests must ask.
fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let since = Instant::now();
    while !holds() {
        assert!(since.elapsed() < RECOVERY, "there is space, but the test still waits until {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn repeat_while_full(start: impl Fn() -> Pending) {
    let is_accepted = || start().result().inspect_err(|error| assert_eq!(*error, DiskError::Full)).is_ok();
    wait_until("the disk is no longer full", is_accepted);
}

/// Opens a disk on which no compaction fits, and adds this number of small files to level 0.
fn open_with_uncompacted_files(mount: &Mount, files: usize) -> ManuallyDrop<RocksDisk> {
    mount.load();
    let disk = open_unclosed(mount);
    // A compaction needs 48 MiB, and 40 are free. The second file is too large for a compaction within level 0.
    for numbers in [0..192, 0..32] {
        Pending::load(&disk, large_rows(numbers)).result().unwrap();
    }
    for _ in 0..files {
        repeat_while_full(|| Pending::load(&disk, vec![put(tables::OTHER, &0_u32.to_be_bytes(), b"")]));
    }
    disk
}

#[test]
fn a_write_that_waits_for_a_failing_flush_is_refused_and_the_disk_recovers() {
    let Some(mount) = Mount::new() else { return };
    mount.load();
    let disk = open_unclosed(&mount);
    // Each batch fills a memtable, so the third waits for the flush of the first. That needs 48 MiB, and 43 are free.
    let batches = [0..192, 192..212, 212..232].map(large_rows);
    let [first, second, third] = batches.map(|rows| Pending::write(&disk, rows));
    assert_eq!(first.result(), Ok(()));
    for result in [second.result(), third.result()] {
        assert!(matches!(result, Ok(()) | Err(DiskError::Full)), "{result:?}");
    }
    mount.unload();
    repeat_while_full(|| Pending::write(&disk, large_rows(232..233)));
    drop(ManuallyDrop::into_inner(disk));
    let disk = open(&mount.data());
    for number in [0_u32, 191, 232] {
        assert!(disk.get(tables::OTHER, &number.to_be_bytes()).unwrap() == Some(object(0)), "row {number}");
    }
}

#[test]
fn writes_that_wait_for_a_compaction_without_room_are_refused_until_it_fits() {
    let Some(mount) = Mount::new() else { return };
    // RocksDB stops writes at 36 files in level 0.
    let disk = open_with_uncompacted_files(&mount, 40);
    let change = || Pending::write(&disk, vec![put(tables::KEYED, b"key", b"value")]);
    assert_eq!(change().result(), Err(DiskError::Full));
    assert_eq!(disk.get(tables::KEYED, b"key").unwrap(), None, "a refused batch changes nothing");
    assert!(!disk.has_room() && disk.space().unwrap().is_full(), "the disk says that it is full");
    mount.unload();
    // A node starts no work on a full disk, so the disk must notice the end of the stall without a write.
    wait_until("the reserve is as usual", || disk.space().unwrap().reserve_bytes == SMALL.reserve_bytes);
    assert!(disk.has_room());
    repeat_while_full(change);
    drop(ManuallyDrop::into_inner(disk));
}

/// With 20 files in level 0, RocksDB limits the rate of writes. It counts refused tries, too.
#[test]
fn delayed_writes_get_their_turn() {
    let Some(mount) = Mount::new() else { return };
    let disk = open_with_uncompacted_files(&mount, 20);
    for number in 0..8 {
        repeat_while_full(|| Pending::write(&disk, large_rows(number..number + 1)));
    }
    drop(ManuallyDrop::into_inner(disk));
}

#[test]
fn an_empty_synced_batch_finds_the_disk_full_after_the_log_has_run_out_of_space() {
    let Some(mount) = Mount::of_size(30) else { return };
    let disk = open_with_reserve(&mount.data(), 0);
    // The value fits into the free space, but not together with the headers of the log's blocks.
    let value = vec![1; disk.space().unwrap().free_bytes as usize - 64];
    assert_eq!(write(&disk, Batch::synced(vec![put(tables::BULK, b"k", &value)])), Err(DiskError::Full));
    assert_eq!(write(&disk, Batch::synced(Vec::new())), Err(DiskError::Full));
}

/// An existing database needs half of this reserve to start: 128 MiB.
const LARGE_RESERVE: Options = Options { reserve_bytes: 256 << 20, ..SMALL };

#[test]
fn the_unfinished_files_of_a_crash_do_not_prevent_a_start() {
    let Some(mount) = Mount::new() else { return };
    write_object(&open(&mount.data()), 0).unwrap();
    for file in ["database/000999.sst", "database/incoming/bulk"] {
        fs::write(mount.data().join(file), vec![1; 48 << 20]).unwrap();
    }
    assert_holds_up_to(&RocksDisk::open(&mount.data(), &tables::ALL, LARGE_RESERVE).unwrap(), 1);
}

#[test]
fn a_start_without_room_is_refused_and_loses_nothing() {
    let Some(mount) = Mount::new() else { return };
    write_object(&open(&mount.data()), 0).unwrap();
    let assert_refused = || {
        let error = RocksDisk::open(&mount.data(), &tables::ALL, LARGE_RESERVE).unwrap_err();
        assert!(matches!(error, OpenError::Full { needed_mib: 128, .. }), "{error:?}");
    };
    // At first RocksDB cannot write at all. Then it can, but too little is free.
    assert!(fs::write(mount.ballast(), vec![1; SYSTEM_MIB << 20]).is_err());
    assert_refused();
    mount.load();
    assert_refused();
    mount.unload();
    assert_holds_up_to(&RocksDisk::open(&mount.data(), &tables::ALL, LARGE_RESERVE).unwrap(), 1);
}

/// RocksDB never resumes after it has failed to create a file of its log, so `Full` would be retried forever.
#[test]
fn a_disk_without_inodes_fails_and_the_next_start_says_why() {
    let Some(mount) = Mount::with_options("size=160m,nr_inodes=100") else { return };
    let disk = open_with_reserve(&mount.data(), 0);
    let create = |number: u32| fs::write(mount.folder.path().join(number.to_string()), "");
    assert!((0..100).try_for_each(create).is_err(), "the inodes are used up");
    let failed = (0..100).find_map(|number| write_object(&disk, number).err());
    assert!(matches!(failed, Some(DiskError::Io { .. })), "{failed:?}");
    drop(disk);
    let error = RocksDisk::open(&mount.data(), &tables::ALL, SMALL).unwrap_err();
    assert!(matches!(&error, OpenError::Database { detail, .. } if detail.contains("inodes")), "{error:?}");
    (0..50).for_each(|number| fs::remove_file(mount.folder.path().join(number.to_string())).unwrap());
    assert!(open(&mount.data()).get(tables::BULK, &0u32.to_be_bytes()).unwrap() == Some(object(0)));
}
