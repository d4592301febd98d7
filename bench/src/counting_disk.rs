//! A disk that counts what a node writes, by kind of row.
//!
//! The database counts only the total of the written bytes. This disk breaks the total down.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use gritmesh_core::disk_tables;
use gritmesh_runtime::{
    Batch, Change, Disk, DiskError, DiskSpace, KeyValue, OnPersisted, Reads, Snapshot, Table,
};
use gritmesh_store_rocksdb::RocksDisk;

/// Key lengths that distinguish the kinds of rows in the table of objects. An object key consists of the actor's
/// token and an object id. A step key adds the number of a step. All other keys are longer.
const OBJECT_KEY_BYTES: usize = 40;
const STEP_KEY_BYTES: usize = 48;
/// The length of a pack's id. If a row's value has this length, the row only says which pack contains an object.
const PLACE_BYTES: usize = 32;

/// The size of all written rows, by kind.
#[derive(Debug, Default)]
pub(crate) struct RowBytes(Mutex<BTreeMap<&'static str, u64>>);

impl RowBytes {
    /// Returns the sizes since the last call of this function.
    pub(crate) fn take(&self) -> BTreeMap<&'static str, u64> {
        std::mem::take(&mut *self.0.lock().expect("no holder panics"))
    }

    fn add(&self, changes: &[Change]) {
        let mut bytes = self.0.lock().expect("no holder panics");
        for change in changes {
            *bytes.entry(kind_of(change)).or_default() += size_of_row(change);
        }
    }
}

/// Passes all work to the database, and counts the written rows.
pub(crate) struct CountingDisk {
    disk: Arc<RocksDisk>,
    written: Arc<RowBytes>,
}

impl CountingDisk {
    pub(crate) const fn new(disk: Arc<RocksDisk>, written: Arc<RowBytes>) -> Self {
        Self { disk, written }
    }
}

impl Reads for CountingDisk {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.disk.get(table, key)
    }

    fn scan(&self, table: Table, range: Range<&[u8]>, limit: usize) -> Result<Vec<KeyValue>, DiskError> {
        self.disk.scan(table, range, limit)
    }

    fn scan_bytes(
        &self,
        table: Table,
        range: Range<&[u8]>,
        limit: usize,
        bytes: usize,
    ) -> Result<Vec<KeyValue>, DiskError> {
        self.disk.scan_bytes(table, range, limit, bytes)
    }
}

impl Disk for CountingDisk {
    fn write(&self, batch: Arc<Batch>, done: OnPersisted) {
        self.written.add(&batch.changes);
        self.disk.write(batch, done);
    }

    fn load(&self, rows: Arc<[Change]>, done: OnPersisted) {
        self.disk.load(rows, done);
    }

    fn has_room(&self) -> bool {
        self.disk.has_room()
    }

    fn space(&self) -> Option<DiskSpace> {
        self.disk.space()
    }

    fn range_bytes(&self, table: Table, range: Range<&[u8]>) -> Result<u64, DiskError> {
        self.disk.range_bytes(table, range)
    }

    fn journal_bytes(&self) -> u64 {
        self.disk.journal_bytes()
    }

    fn snapshot(&self) -> Result<Snapshot, DiskError> {
        self.disk.snapshot()
    }
}

/// The kind of row that a change writes.
fn kind_of(change: &Change) -> &'static str {
    match change {
        Change::Put { table: disk_tables::OBJECT, key, value } => match key.len() {
            OBJECT_KEY_BYTES if value.len() == PLACE_BYTES => "places_of_objects",
            OBJECT_KEY_BYTES => "packs",
            STEP_KEY_BYTES => "index_of_steps",
            _ => "objects_of_cut_steps",
        },
        Change::Put { table, .. } => name_of(*table),
        Change::Delete { .. } | Change::DeleteRange { .. } => "deletions",
    }
}

/// The name of a table's rows in the figures.
pub(crate) fn name_of(table: Table) -> &'static str {
    match table {
        disk_tables::REPLICA => "replicas",
        disk_tables::LOG => "shard_logs",
        disk_tables::HEAD => "heads",
        disk_tables::OBJECT => "objects",
        disk_tables::OUTBOX => "outboxes",
        disk_tables::REMINDER => "reminders",
        disk_tables::IDEMPOTENCY_RECORD => "answers",
        disk_tables::DEAD_LETTER => "dead_letters",
        disk_tables::PIECE => "pieces",
        other => other.as_str(),
    }
}

fn size_of_row(change: &Change) -> u64 {
    let bytes = match change {
        Change::Put { key, value, .. } => key.len() + value.len(),
        Change::Delete { key, .. } => key.len(),
        Change::DeleteRange { from, to, .. } => from.len() + to.len(),
    };
    bytes as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_counted_by_kind() {
        let written = RowBytes::default();
        written.add(&[
            Change::put(disk_tables::OBJECT, [0_u8; OBJECT_KEY_BYTES], [0_u8; PLACE_BYTES]),
            Change::put(disk_tables::OBJECT, [0_u8; OBJECT_KEY_BYTES], [0_u8; 500]),
            Change::put(disk_tables::OBJECT, [0_u8; STEP_KEY_BYTES], [0_u8; 2]),
            Change::put(disk_tables::HEAD, [0_u8; 10], [0_u8; 20]),
            Change::put(disk_tables::HEAD, [0_u8; 10], [0_u8; 30]),
            Change::delete(disk_tables::OUTBOX, [0_u8; 7]),
        ]);
        let expected = [
            ("deletions", 7),
            ("heads", 70),
            ("index_of_steps", 50),
            ("packs", 540),
            ("places_of_objects", 72),
        ];
        assert_eq!(written.take(), BTreeMap::from(expected));
        assert!(written.take().is_empty());
    }
}
