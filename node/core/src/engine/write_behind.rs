//! Delays the table changes of committed entries before they are written.
//!
//! **Problem.** Every step changes the head of an actor, and every log entry changes the record of the last
//! applied entry. Written one by one, these changes cost as much as the entries themselves. But a crash does
//! not lose them: the log is applied again.
//!
//! **Design.** Changes wait in memory until they are old (half a second by default), too many, or needed on
//! the disk. Only the newest value of each key is written. One batch contains the rows of all shards and
//! their records of the last applied entry, so each shard's state on the disk always matches its record.
//!
//! **Deliberately absent.** Single delayed rows cannot be read. Code that needs one keeps it in memory, or
//! requests an early write. Only lists for operators combine the delayed rows with those on the disk.

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::{Change, Instant, ShardId, Table};
use gritmesh_sharding::AppliedRecord;

type Rows = BTreeMap<RowKey, (ShardId, Option<Arc<[u8]>>)>;

/// The table, a prefix of the key as a number, and the key of a row. With the prefix, most comparisons need not read
/// the key from the heap. The prefix does not change the sort order.
type RowKey = (Table, u64, Vec<u8>);

/// Delayed changes.
#[derive(Default)]
pub(super) struct WriteBehind {
    /// How long changes stay in memory. After a crash, the log of this period is applied again.
    pause: Duration,
    /// The maximum number of keys in memory.
    keys_max: usize,
    /// The shard and the newest value of each key; `None` if the key is deleted.
    rows: Rows,
    /// Deleted ranges with their shards, in order. They are written before the rows.
    ranges: Vec<(ShardId, Change)>,
    /// For each shard, the record of its last applied log entry.
    records: BTreeMap<ShardId, AppliedRecord>,
    /// For each shard, the last log entry whose changes are in memory.
    applied: BTreeMap<ShardId, u64>,
    /// When the oldest change must be written.
    due: Option<Instant>,
    /// Whether to write the changes early, because a part of the engine cannot continue until they are on the
    /// disk.
    flush_requested: bool,
}

impl WriteBehind {
    pub(super) fn new(pause: Duration, keys_max: usize) -> Self {
        Self { pause, keys_max, ..Self::default() }
    }

    pub(super) fn add(&mut self, shard: ShardId, changes: Vec<Change>) {
        for change in changes {
            match change {
                Change::Put { table, key, value } => {
                    self.rows.insert(row_key(table, key), (shard, Some(value)));
                }
                Change::Delete { table, key } => drop(self.rows.insert(row_key(table, key), (shard, None))),
                Change::DeleteRange { table, from, to } => {
                    self.forget_rows(table, &from, &to);
                    self.ranges.push((shard, Change::DeleteRange { table, from, to }));
                }
            }
        }
    }

    /// Records that the delayed changes now cover the shard's log entries up to `index`.
    pub(super) fn note_applied(&mut self, shard: ShardId, index: u64) {
        self.applied.insert(shard, index);
    }

    /// Replaces the record of the last applied entry of a shard's log.
    pub(super) fn record(&mut self, now: Instant, record: AppliedRecord) {
        self.records.insert(record.shard, record);
        self.start_delay(now);
    }

    /// Starts the delay unless it is already running.
    pub(super) fn start_delay(&mut self, now: Instant) {
        self.due.get_or_insert(now + self.pause);
    }

    /// Drops all changes of a shard that is replaced or removed. Its token range may not be known yet.
    pub(super) fn forget(&mut self, shard: ShardId) {
        self.records.remove(&shard);
        self.applied.remove(&shard);
        self.rows.retain(|_, (of, _)| *of != shard);
        // A deletion that stayed would hit the old state on the disk, or the rows of a later snapshot.
        self.ranges.retain(|(of, _)| *of != shard);
    }

    fn forget_rows(&mut self, table: Table, from: &[u8], to: &[u8]) {
        if from < to {
            let range = row_key(table, from.to_vec())..row_key(table, to.to_vec());
            let keys: Vec<_> = self.rows.range(range).map(|(key, _)| key.clone()).collect();
            keys.iter().for_each(|key| drop(self.rows.remove(key)));
        }
    }

    /// Requests an early write.
    pub(super) const fn flush_soon(&mut self) {
        self.flush_requested = true;
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        let due = self.due.is_some_and(|due| self.flush_requested || now >= due);
        due || self.rows.len() > self.keys_max
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.due
    }

    /// The delayed changes of one table, in the order in which they are written.
    pub(super) fn of_table(&self, table: Table) -> impl Iterator<Item = Change> + '_ {
        let ranges =
            self.ranges.iter().map(|(_, range)| range).filter(move |range| range.table() == table).cloned();
        let rows =
            self.rows.range(row_key(table, Vec::new())..).take_while(move |((of, ..), _)| *of == table);
        ranges.chain(rows.map(|(key, (_, value))| change(key.clone(), value.clone())))
    }

    /// Takes all changes. Returns the last entry of each log whose changes are included.
    pub(super) fn take(&mut self, changes: &mut Vec<Change>) -> BTreeMap<ShardId, u64> {
        let Self { rows, ranges, records, applied, .. } =
            std::mem::replace(self, Self::new(self.pause, self.keys_max));
        changes.extend(ranges.into_iter().map(|(_, range)| range));
        changes.extend(rows.into_iter().map(|(key, (_, value))| change(key, value)));
        changes.extend(records.into_values().map(AppliedRecord::change));
        applied
    }
}

fn row_key(table: Table, key: Vec<u8>) -> RowKey {
    let (mut first, length) = ([0; 8], key.len().min(8));
    first[..length].copy_from_slice(&key[..length]);
    (table, u64::from_be_bytes(first), key)
}

/// The change that gives a row its newest value.
fn change((table, _, key): RowKey, value: Option<Arc<[u8]>>) -> Change {
    match value {
        Some(value) => Change::Put { table, key, value },
        None => Change::Delete { table, key },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk_tables;

    #[test]
    fn rows_have_the_order_of_their_keys() {
        let keys: [&[u8]; 7] = [b"", b"\0", b"\0\0", b"\0\x01", b"abcdefgh", b"abcdefgh\0", b"b"];
        assert!(keys.map(|key| row_key(disk_tables::HEAD, key.to_vec())).is_sorted_by(|a, b| a < b));
    }

    const NOW: Instant = Instant::ZERO;
    const PAUSE: Duration = Duration::from_millis(500);

    fn put(key: u8, value: u8) -> Change {
        Change::put(disk_tables::HEAD, [key], [value].as_slice())
    }

    fn record(shard: u32, index: u64) -> AppliedRecord {
        AppliedRecord { shard: ShardId(shard), index, term: 1 }
    }

    #[test]
    fn only_the_newest_value_of_each_key_is_written() {
        let mut behind = WriteBehind::new(PAUSE, 100);
        behind.add(ShardId(3), vec![put(1, 1), put(2, 1), put(1, 2), Change::delete(disk_tables::HEAD, [2])]);
        for index in [7, 8] {
            behind.record(NOW, record(3, index));
            behind.note_applied(ShardId(3), index);
        }
        let mut changes = Vec::new();
        assert_eq!(behind.take(&mut changes), BTreeMap::from([(ShardId(3), 8)]));
        assert_eq!(changes, [put(1, 2), Change::delete(disk_tables::HEAD, [2]), record(3, 8).change()]);
        assert!(behind.take(&mut changes).is_empty() && !behind.is_due(NOW + PAUSE));
    }

    #[test]
    fn a_range_deletes_earlier_changes_and_no_later_ones() {
        let mut behind = WriteBehind::new(PAUSE, 100);
        let range = Change::DeleteRange { table: disk_tables::HEAD, from: vec![2], to: vec![4] };
        behind.add(ShardId(3), vec![put(1, 1), put(2, 1), put(3, 1), range.clone(), put(3, 2)]);
        let mut changes = Vec::new();
        behind.take(&mut changes);
        assert_eq!(changes, [range, put(1, 1), put(3, 2)]);
    }

    #[test]
    fn the_changes_of_one_table_are_listed_and_stay() {
        let mut behind = WriteBehind::new(PAUSE, 100);
        let range = Change::DeleteRange { table: disk_tables::HEAD, from: vec![7], to: vec![9] };
        let other =
            [disk_tables::LOG, disk_tables::OBJECT].map(|table| Change::put(table, [1], [1].as_slice()));
        behind.add(
            ShardId(3),
            [&other[..], &[put(1, 1), range.clone(), Change::delete(disk_tables::HEAD, [2])]].concat(),
        );
        for _ in 0..2 {
            let listed: Vec<Change> = behind.of_table(disk_tables::HEAD).collect();
            assert_eq!(listed, [range.clone(), put(1, 1), Change::delete(disk_tables::HEAD, [2])]);
        }
        assert_eq!(behind.of_table(disk_tables::PAUSED).count(), 0);
    }

    #[test]
    fn changes_of_a_replaced_shard_are_dropped() {
        let mut behind = WriteBehind::new(PAUSE, 100);
        let range =
            |key| Change::DeleteRange { table: disk_tables::HEAD, from: vec![key, 0], to: vec![key, 9] };
        behind.add(ShardId(1), vec![put(1, 1), range(1)]);
        behind.add(ShardId(2), vec![put(2, 1), range(2)]);
        for shard in [1, 2] {
            behind.record(NOW, record(shard, 6));
            behind.note_applied(ShardId(shard), 6);
        }
        behind.forget(ShardId(1));
        let mut changes = Vec::new();
        assert_eq!(behind.take(&mut changes), BTreeMap::from([(ShardId(2), 6)]));
        assert_eq!(changes, [range(2), put(2, 1), record(2, 6).change()]);
    }

    #[test]
    fn a_write_is_due_when_it_is_old_or_requested() {
        let mut behind = WriteBehind::new(PAUSE, 100);
        behind.flush_soon();
        assert!(!behind.is_due(NOW + PAUSE), "there is nothing");
        let mut behind = WriteBehind::new(PAUSE, 100);
        behind.start_delay(NOW);
        assert!(!behind.is_due(NOW) && behind.is_due(NOW + PAUSE));
        behind.flush_soon();
        assert!(behind.is_due(NOW));
    }
}
