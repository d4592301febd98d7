//! The queue of the disk, and its shutdown.

use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex};

use gritmesh_runtime::disk_conformance::tables;
use gritmesh_runtime::{Batch, Disk, DiskError, Reads, Table};

use gritmesh_store_rocksdb::RocksDisk;

use crate::{SMALL, open, put, write};

#[test]
fn excess_batches_are_refused_in_order_and_change_nothing() {
    const MORE: usize = 3_000;
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path());
    let (entered, is_inside) = sync_channel(1);
    let (go_on, wait) = sync_channel::<()>(1);
    // A completion blocks the writer, so the following batches have to wait.
    let hold = move |_| {
        entered.send(()).unwrap();
        wait.recv().unwrap();
    };
    disk.write(Arc::default(), Box::new(hold));
    is_inside.recv().unwrap();
    let results = Arc::new(Mutex::new(Vec::new()));
    for number in 0..MORE {
        let results = Arc::clone(&results);
        let batch = Batch::synced(vec![put(tables::QUEUE, &(number as u64).to_be_bytes(), b"")]);
        disk.write(batch.into(), Box::new(move |result| results.lock().unwrap().push((number, result))));
    }
    assert!(results.lock().unwrap().is_empty());
    go_on.send(()).unwrap();
    write(&disk, Batch::default()).ok();
    let results = results.lock().unwrap();
    assert!(results.iter().map(|(number, _)| *number).eq(0..MORE), "in the order of the batches");
    let refused: Vec<_> = results.iter().filter(|(_, result)| result.is_err()).collect();
    // The queue holds 1,024 batches. A thread may take a full queue to write it, and then another 1,024
    // batches are accepted.
    assert!((MORE - 2048..=MORE - 1024).contains(&refused.len()), "{} were refused", refused.len());
    assert!(
        refused
            .iter()
            .all(|(number, result)| *number >= 1024 && matches!(result, Err(DiskError::Overloaded)))
    );
    let written = disk.scan(tables::QUEUE, &[]..&[0xff; 9], usize::MAX).unwrap().len();
    assert_eq!(written, MORE - refused.len());
}

#[test]
fn a_closed_disk_has_written_everything_and_refuses_operations() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path());
    let results = Arc::new(Mutex::new(Vec::new()));
    for number in 0u64..100 {
        let results = Arc::clone(&results);
        let batch = Batch { changes: vec![put(tables::QUEUE, &number.to_be_bytes(), b"")], sync: false };
        disk.write(batch.into(), Box::new(move |result| results.lock().unwrap().push(result)));
    }
    let snapshot = disk.snapshot().unwrap();
    disk.close();
    disk.close();
    assert_eq!(results.lock().unwrap().iter().filter(|result| result.is_ok()).count(), 100);
    assert!(matches!(write(&disk, Batch::default()), Err(DiskError::Closed)));
    assert!(matches!(disk.get(tables::QUEUE, b""), Err(DiskError::Closed)));
    assert!(matches!(disk.scan(tables::QUEUE, &[]..&[1], 1), Err(DiskError::Closed)));
    assert!(matches!(disk.snapshot(), Err(DiskError::Closed)));
    snapshot.get(Table::NODE, b"format").unwrap().expect("a snapshot outlives the disk");
    drop(snapshot);
    assert_eq!(open(folder.path()).scan(tables::QUEUE, &[]..&[0xff; 9], usize::MAX).unwrap().len(), 100);
}

#[test]
fn the_last_owner_can_be_a_completion() {
    let folder = tempfile::tempdir().unwrap();
    let disk = Arc::new(open(folder.path()));
    let (done, wait) = sync_channel(1);
    let held = Arc::clone(&disk);
    disk.write(
        Arc::default(),
        Box::new(move |_| {
            // The test may already have dropped its own reference. In this case, this drop closes the disk.
            drop(held);
            done.send(()).unwrap();
        }),
    );
    drop(disk);
    wait.recv().unwrap();
    // The writer's thread closes the database after the completion. The test waits, so that the process does not
    // end during the close.
    while RocksDisk::open(folder.path(), &tables::ALL, SMALL).is_err() {
        std::thread::yield_now();
    }
}

#[tokio::test]
async fn completions_run_on_the_runtime() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path());
    let (done, wait) = tokio::sync::oneshot::channel();
    let results = Box::new(move |_| done.send(tokio::runtime::Handle::try_current().is_ok()).unwrap());
    disk.write(Arc::default(), results);
    assert!(wait.await.unwrap());
}

#[test]
fn written_bytes_are_counted() {
    let folder = tempfile::tempdir().unwrap();
    let disk = open(folder.path());
    let before = disk.written_bytes();
    for number in 0u32..64 {
        write(&disk, Batch::synced(vec![put(tables::BULK, &number.to_be_bytes(), &[1; 32 << 10])])).unwrap();
    }
    let after = disk.written_bytes();
    assert!(after.log - before.log >= 64 * (32 << 10), "{after:?}");
    assert!(after.total() >= after.log);
}
