//! The contents of one disk: sorted maps, and an undo log of unsynced writes.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, Range};
use std::sync::Arc;

use gritmesh_core::disk_tables;
use gritmesh_runtime::{Change, DiskError, KeyValue, Reads, Table};

/// Maximum number of batches that wait for a sync. An operating system writes back old data by itself, so beyond
/// this number the oldest batch becomes durable.
const UNSYNCED_MAX: usize = 4096;

/// A stored value.
#[derive(Clone, Debug)]
pub(super) enum Value {
    Sound(Arc<[u8]>),
    /// The value no longer matches its checksum in the database.
    Damaged,
}

/// A record that a read found to be damaged.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Damaged {
    pub(super) table: Table,
    pub(super) key: Vec<u8>,
}

/// The contents of all tables at one moment. Snapshots are cheap: values are shared, and a table is copied only
/// if a write changes it while a snapshot exists.
#[derive(Clone, Debug, Default)]
pub(super) struct Records {
    tables: [Arc<BTreeMap<Vec<u8>, Value>>; disk_tables::ALL.len()],
}

impl Records {
    fn table(&mut self, table: Table) -> &mut BTreeMap<Vec<u8>, Value> {
        Arc::make_mut(&mut self.tables[table.index()])
    }

    pub(super) fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Damaged> {
        match self.tables[table.index()].get(key) {
            None => Ok(None),
            Some(Value::Sound(value)) => Ok(Some(value.to_vec())),
            Some(Value::Damaged) => Err(Damaged { table, key: key.to_vec() }),
        }
    }

    pub(super) fn scan(
        &self,
        table: Table,
        range: Range<&[u8]>,
        limit: usize,
    ) -> Result<Vec<KeyValue>, Damaged> {
        if range.start >= range.end {
            return Ok(Vec::new());
        }
        let bounds = (Bound::Included(range.start), Bound::Excluded(range.end));
        let found = self.tables[table.index()].range::<[u8], _>(bounds).take(limit);
        let record = |(key, value): (&Vec<u8>, &Value)| match value {
            Value::Sound(value) => Ok((key.clone(), value.to_vec())),
            Value::Damaged => Err(Damaged { table, key: key.clone() }),
        };
        found.map(record).collect()
    }

    /// The intact records of a table.
    pub(super) fn sound(&self, table: Table) -> impl Iterator<Item = (&Vec<u8>, &Arc<[u8]>)> {
        self.tables[table.index()].iter().filter_map(|(key, value)| match value {
            Value::Sound(value) => Some((key, value)),
            Value::Damaged => None,
        })
    }

    /// The total size of the keys and values in a range. A damaged value counts as empty.
    pub(super) fn range_bytes(&self, table: Table, range: Range<&[u8]>) -> u64 {
        if range.start >= range.end {
            return 0;
        }
        let bounds = (Bound::Included(range.start), Bound::Excluded(range.end));
        let bytes = |(key, value): (&Vec<u8>, &Value)| match value {
            Value::Sound(value) => (key.len() + value.len()) as u64,
            Value::Damaged => key.len() as u64,
        };
        self.tables[table.index()].range::<[u8], _>(bounds).map(bytes).sum()
    }
}

/// The contents of a disk at one moment, including all damage. No read fails because of an injected fault.
impl Reads for Records {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.get(table, key).map_err(corrupt)
    }

    fn scan(&self, table: Table, range: Range<&[u8]>, limit: usize) -> Result<Vec<KeyValue>, DiskError> {
        self.scan(table, range, limit).map_err(corrupt)
    }
}

pub(super) fn corrupt(damaged: Damaged) -> DiskError {
    let Damaged { table, key } = damaged;
    DiskError::Corrupt {
        detail: format!("a record of table {} does not match its checksum: {key:02x?}", table.as_str()),
    }
}

/// The previous value of a key; `None` if the key did not exist.
type Before = (Table, Vec<u8>, Option<Value>);

/// A bit that flips when a value is written: the index of the change in its batch, and the bit of its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Flip {
    pub(super) change: usize,
    pub(super) bit: u64,
}

/// The tables as a process sees them, and the undo log that a crash applies.
#[derive(Debug, Default)]
pub(super) struct Tables {
    now: Arc<Records>,
    /// The number of changes of each table so far.
    versions: [u64; disk_tables::ALL.len()],
    /// For each batch since the last sync, oldest first: the previous values, in the order of the batch's changes.
    unsynced: VecDeque<Vec<Before>>,
}

impl Tables {
    pub(super) fn now(&self) -> &Arc<Records> {
        &self.now
    }

    /// The number of changes of a table so far. If the number is unchanged, the table is unchanged.
    pub(super) fn version(&self, table: Table) -> u64 {
        self.versions[table.index()]
    }

    pub(super) fn unsynced(&self) -> usize {
        self.unsynced.len()
    }

    /// Writes a batch and applies the bit flips.
    pub(super) fn write(&mut self, changes: Vec<Change>, flips: &[Flip]) {
        let mut before = Vec::with_capacity(changes.len());
        let records = Arc::make_mut(&mut self.now);
        for (at, change) in changes.into_iter().enumerate() {
            self.versions[change.table().index()] += 1;
            match change {
                Change::Put { table, key, value } => {
                    let flip = flips.iter().find(|flip| flip.change == at);
                    let value = flip
                        .map_or_else(|| Value::Sound(Arc::clone(&value)), |f| flipped(table, &value, f.bit));
                    let old = records.table(table).insert(key.clone(), value);
                    before.push((table, key, old));
                }
                Change::Delete { table, key } => {
                    let old = records.table(table).remove(&key);
                    before.push((table, key, old));
                }
                Change::DeleteRange { table, from, to } if from < to => {
                    let removed = records.table(table).extract_if(from..to, |_, _| true);
                    before.extend(removed.map(|(key, old)| (table, key, Some(old))));
                }
                Change::DeleteRange { .. } => {}
            }
        }
        self.unsynced.push_back(before);
        if self.unsynced.len() > UNSYNCED_MAX {
            self.unsynced.pop_front();
        }
    }

    /// Flips one bit of a record that is on the disk.
    pub(super) fn rot(&mut self, table: Table, key: &[u8], bit: u64) {
        self.versions[table.index()] += 1;
        let record = Arc::make_mut(&mut self.now).table(table).get_mut(key);
        if let Some(record) = record
            && let Value::Sound(value) = &*record
        {
            *record = flipped(table, value, bit);
        }
    }

    /// Makes a record unreadable.
    pub(super) fn damage(&mut self, table: Table, key: &[u8]) {
        self.versions[table.index()] += 1;
        Arc::make_mut(&mut self.now).table(table).insert(key.to_vec(), Value::Damaged);
    }

    /// Replaces the contents of all tables, durably.
    pub(super) fn restore(&mut self, records: Arc<Records>) {
        self.versions.iter_mut().for_each(|version| *version += 1);
        self.now = records;
        self.sync();
    }

    /// Makes all written batches durable.
    pub(super) fn sync(&mut self) {
        self.unsynced.clear();
    }

    /// Undoes all batches that are not durable, except the first `kept`, which become durable.
    pub(super) fn crash(&mut self, kept: usize) {
        let lost = self.unsynced.split_off(kept.min(self.unsynced.len()));
        let records = Arc::make_mut(&mut self.now);
        for (table, key, old) in lost.into_iter().rev().flat_map(|batch| batch.into_iter().rev()) {
            self.versions[table.index()] += 1;
            match old {
                Some(value) => drop(records.table(table).insert(key, value)),
                None => drop(records.table(table).remove(&key)),
            }
        }
        self.sync();
    }
}

/// A value with one flipped bit. Objects and pieces keep the flipped bytes, because readers check their hash. The
/// database detects any other damaged record by its checksum.
fn flipped(table: Table, value: &Arc<[u8]>, bit: u64) -> Value {
    if !matches!(table, disk_tables::OBJECT | disk_tables::PIECE) {
        return Value::Damaged;
    }
    let mut bytes = value.to_vec();
    if let Some(byte) = bytes.get_mut((bit / 8) as usize) {
        *byte ^= 1 << (bit % 8);
    }
    Value::Sound(bytes.into())
}

#[cfg(test)]
mod tests;
