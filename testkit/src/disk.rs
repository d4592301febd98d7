//! A disk in memory, whose faults the test chooses.

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use gritmesh_runtime::{Batch, Change, Disk, DiskError, KeyValue, OnPersisted, Reads, Snapshot, Table};
use parking_lot::Mutex;

/// The rows of all tables, by table and key.
pub type TableRows = BTreeMap<(Table, Vec<u8>), Vec<u8>>;

/// A disk in memory. Clones share their rows. Every write completes at once.
#[derive(Clone, Debug, Default)]
pub struct MemoryDisk(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    rows: Mutex<TableRows>,
    /// Rows that the disk reports as damaged.
    damaged: Mutex<BTreeSet<(Table, Vec<u8>)>>,
    is_unreadable: AtomicBool,
    is_full: AtomicBool,
    is_read_only: bool,
    rows_read: AtomicUsize,
}

impl MemoryDisk {
    /// A disk on which [`Disk::write`] panics. It suits machines that write only through effects. The test
    /// applies the effects with [`Self::apply`].
    pub fn read_only() -> Self {
        Self(Arc::new(Shared { is_read_only: true, ..Shared::default() }))
    }

    /// Changes the rows. A row that is written again is no longer damaged.
    pub fn apply(&self, changes: &[Change]) {
        let (mut rows, mut damaged) = (self.0.rows.lock(), self.0.damaged.lock());
        for change in changes {
            damaged.retain(|(of, at)| !match change {
                Change::Put { table, key, .. } | Change::Delete { table, key } => of == table && at == key,
                Change::DeleteRange { table, from, to } => of == table && (from..to).contains(&at),
            });
            match change {
                Change::Put { table, key, value } => {
                    rows.insert((*table, key.clone()), value.to_vec());
                }
                Change::Delete { table, key } => {
                    rows.remove(&(*table, key.clone()));
                }
                Change::DeleteRange { table, from, to } => {
                    let deleted: Vec<_> =
                        in_range(&rows, *table, from..to).map(|(place, _)| place.clone()).collect();
                    deleted.iter().for_each(|place| drop(rows.remove(place)));
                }
            }
        }
    }

    /// Lets a test change rows directly.
    pub fn alter<T>(&self, alter: impl FnOnce(&mut TableRows) -> T) -> T {
        alter(&mut self.0.rows.lock())
    }

    /// An independent disk with the same rows and the same damaged rows.
    pub fn copy(&self) -> Self {
        let (rows, damaged) = (Mutex::new(self.rows()), Mutex::new(self.0.damaged.lock().clone()));
        let is_read_only = self.0.is_read_only;
        Self(Arc::new(Shared { rows, damaged, is_read_only, ..Shared::default() }))
    }

    /// A copy of all rows.
    pub fn rows(&self) -> TableRows {
        self.0.rows.lock().clone()
    }

    /// The number of rows in a table.
    pub fn rows_of(&self, table: Table) -> usize {
        self.0.rows.lock().keys().filter(|(of, _)| *of == table).count()
    }

    /// The number of rows read since the last call. A read that finds nothing counts as one row.
    pub fn rows_read(&self) -> usize {
        self.0.rows_read.swap(0, Ordering::Relaxed)
    }

    /// Damages rows in a way that the disk detects, until they are written again.
    pub fn damage(&self, which: impl Fn(Table, &[u8]) -> bool) {
        let rows = self.0.rows.lock();
        let hit = rows.keys().filter(|(table, key)| which(*table, key)).cloned();
        self.0.damaged.lock().extend(hit);
    }

    /// Flips a bit of a row. The disk does not detect this damage.
    ///
    /// # Panics
    /// If the row does not exist or is empty.
    pub fn flip(&self, table: Table, key: &[u8]) {
        let mut rows = self.0.rows.lock();
        let value = rows.get_mut(&(table, key.to_vec())).expect("the row exists");
        *value.last_mut().expect("the row is not empty") ^= 1;
    }

    /// Makes all later reads fail.
    pub fn break_reading(&self) {
        self.0.is_unreadable.store(true, Ordering::Relaxed);
    }

    /// Sets whether the disk reports that it is full.
    pub fn set_full(&self, is_full: bool) {
        self.0.is_full.store(is_full, Ordering::Relaxed);
    }

    fn check_readable(&self) -> Result<(), DiskError> {
        let source = || Arc::new(ErrorKind::Other.into());
        match self.0.is_unreadable.load(Ordering::Relaxed) {
            true => Err(DiskError::Io { operation: "reading", path: "memory".into(), source: source() }),
            false => Ok(()),
        }
    }

    fn check_intact(&self, table: Table, key: &[u8]) -> Result<(), DiskError> {
        match self.0.damaged.lock().contains(&(table, key.to_vec())) {
            true => Err(DiskError::Corrupt { detail: format!("a row of {}", table.as_str()) }),
            false => Ok(()),
        }
    }
}

/// The rows of a key range. A range that ends before it begins is empty.
fn in_range<'a>(
    rows: &'a TableRows,
    table: Table,
    range: Range<&[u8]>,
) -> btree_map::Range<'a, (Table, Vec<u8>), Vec<u8>> {
    let (from, to) = ((table, range.start.to_vec()), (table, range.end.to_vec()));
    rows.range(from.min(to.clone())..to)
}

impl Reads for MemoryDisk {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.check_readable()?;
        self.check_intact(table, key)?;
        self.0.rows_read.fetch_add(1, Ordering::Relaxed);
        Ok(self.0.rows.lock().get(&(table, key.to_vec())).cloned())
    }

    fn scan(&self, table: Table, range: Range<&[u8]>, limit: usize) -> Result<Vec<KeyValue>, DiskError> {
        self.check_readable()?;
        let rows = self.0.rows.lock();
        let mut found = Vec::new();
        for ((_, key), value) in in_range(&rows, table, range).take(limit) {
            self.check_intact(table, key)?;
            found.push((key.clone(), value.clone()));
        }
        self.0.rows_read.fetch_add(found.len().max(1), Ordering::Relaxed);
        Ok(found)
    }
}

impl Disk for MemoryDisk {
    fn write(&self, batch: Arc<Batch>, done: OnPersisted) {
        assert!(!self.0.is_read_only, "the machine under test writes only through effects");
        self.apply(&batch.changes);
        done(Ok(()));
    }

    fn has_room(&self) -> bool {
        !self.0.is_full.load(Ordering::Relaxed)
    }

    fn range_bytes(&self, table: Table, range: Range<&[u8]>) -> Result<u64, DiskError> {
        let rows = self.0.rows.lock();
        Ok(in_range(&rows, table, range).map(|((_, key), value)| (key.len() + value.len()) as u64).sum())
    }

    fn snapshot(&self) -> Result<Snapshot, DiskError> {
        Ok(Arc::new(self.copy()))
    }
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::disk_conformance::{CASES, Subject};

    use super::*;

    struct InMemory(MemoryDisk);

    impl Subject for InMemory {
        fn disk(&self) -> Arc<dyn Disk> {
            Arc::new(self.0.clone())
        }

        fn wait_for_writes(&mut self) {}

        fn crash(&mut self) {}
    }

    #[test]
    fn the_promises_of_every_disk_hold() {
        CASES.iter().for_each(|(_, case)| case(&mut InMemory(MemoryDisk::default())));
    }

    #[test]
    fn a_damaged_row_is_an_error_until_it_is_written_again() {
        let disk = MemoryDisk::default();
        let put = |key: u8| Change::put(Table::NODE, [key], [key]);
        disk.apply(&[put(1), put(2)]);
        disk.damage(|_, key| key == [2]);
        let read = |limit| disk.scan(Table::NODE, &[0][..]..&[9][..], limit).map(|rows| rows.len());
        assert_eq!(read(1), Ok(1), "the first row is intact");
        assert!(read(2).is_err_and(|error| error.is_damage()));
        assert!(disk.copy().get(Table::NODE, &[2]).is_err_and(|error| error.is_damage()));
        disk.apply(&[put(2)]);
        assert_eq!(read(2), Ok(2));
    }
}
