//! A disk under test, and helper functions for the tests.

use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use crate::disk::{Batch, Change, Disk, DiskError, KeyValue, Reads, Table};

/// A disk under test.
pub trait Subject {
    /// The disk as the current process sees it.
    fn disk(&self) -> Arc<dyn Disk>;

    /// Waits until every batch written so far has completed.
    fn wait_for_writes(&mut self);

    /// Crashes the process at its current point, and restarts it with the data that survived.
    fn crash(&mut self);
}

/// Greater than every key in these tests.
pub(super) const END: &[u8] = &[0xff; 16];

/// The number of a batch and its result.
type Outcome = (u64, Result<(), DiskError>);

/// The results of several batches, in the order of their completions.
#[derive(Clone, Default)]
pub(super) struct Completions(Arc<Mutex<Vec<Outcome>>>);

impl Completions {
    fn list(&self) -> Vec<Outcome> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The numbers of the completed batches. Panics if one has failed.
    #[track_caller]
    pub(super) fn numbers(&self) -> Vec<u64> {
        let number = |(number, result): Outcome| {
            result.expect("a healthy disk writes everything");
            number
        };
        self.list().into_iter().map(number).collect()
    }

    pub(super) fn write(&self, disk: &dyn Disk, number: u64, batch: Batch) {
        let completions = self.clone();
        let done = move |result| {
            completions.0.lock().unwrap_or_else(PoisonError::into_inner).push((number, result));
        };
        disk.write(batch.into(), Box::new(done));
    }
}

/// Writes one batch and waits for its completion.
#[track_caller]
pub(super) fn write(subject: &mut dyn Subject, batch: Batch) {
    let completions = Completions::default();
    completions.write(&*subject.disk(), 0, batch);
    subject.wait_for_writes();
    assert_eq!(completions.numbers(), [0], "the batch completes once");
}

pub(super) fn put(table: Table, key: &[u8], value: &[u8]) -> Change {
    Change::put(table, key, value)
}

#[track_caller]
pub(super) fn get(reads: &dyn Reads, table: Table, key: &[u8]) -> Option<Vec<u8>> {
    reads.get(table, key).expect("a healthy disk can be read")
}

#[track_caller]
pub(super) fn scan(reads: &dyn Reads, table: Table, range: Range<&[u8]>, limit: usize) -> Vec<KeyValue> {
    reads.scan(table, range, limit).expect("a healthy disk can be read")
}

/// All records of a table in order.
#[track_caller]
pub(super) fn all(reads: &dyn Reads, table: Table) -> Vec<KeyValue> {
    scan(reads, table, &[]..END, usize::MAX)
}
