//! A simulated world from one seed: the delayed changes of some shards, next to a disk that gets each change at once.
//!
//! After every write, both disks must be equal. A shard that is forgotten falls back to its rows on the real disk, and
//! may then get other rows from a snapshot. No change may wait longer than the pause, or after a request to write.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{Change, Instant, Rng, Seed, ShardId, Table};
use gritmesh_sharding::AppliedRecord;
use gritmesh_testkit::MemoryDisk;

use super::WriteBehind;
use crate::disk_tables;

/// The number of events in one run.
const EVENTS: usize = 300;
const TABLES: [Table; 2] = [disk_tables::HEAD, disk_tables::OBJECT];

/// Simulates changes that wait in memory before they are written.
///
/// # Errors
/// If the disk differs from one that gets each change at once, or a write is late or needless.
pub fn play(seed: u64) -> Result<(), String> {
    let mut world = World::new(seed);
    (0..EVENTS).try_for_each(|number| world.step().map_err(|wrong| format!("event {number}: {wrong}")))
}

struct World {
    rng: Rng,
    now: Instant,
    behind: WriteBehind,
    disk: MemoryDisk,
    /// The rows that the disk must have after the next write.
    newest: MemoryDisk,
    /// The last entry of each shard whose changes wait.
    applied: BTreeMap<ShardId, u64>,
    index: u64,
    /// When the next write must be due.
    due: Option<Instant>,
}

impl World {
    fn new(seed: u64) -> Self {
        Self {
            rng: Seed::from_number(seed).rng(),
            now: Instant::ZERO,
            behind: WriteBehind::new(Duration::from_millis(10 + seed % 50), 1_000),
            disk: MemoryDisk::default(),
            newest: MemoryDisk::default(),
            applied: BTreeMap::new(),
            index: 0,
            due: None,
        }
    }

    fn step(&mut self) -> Result<(), &'static str> {
        self.now += Duration::from_millis(self.rng.below(3));
        let shard = self.rng.below(3) as u8;
        match self.rng.below(30) {
            0 | 1 => self.forget(shard),
            2 if self.due.is_some() => {
                self.behind.flush_soon();
                self.due = Some(self.now);
            }
            3 => {
                let listed = self.disk.copy();
                TABLES
                    .iter()
                    .for_each(|table| listed.apply(&self.behind.of_table(*table).collect::<Vec<_>>()));
                if listed.rows() != self.newest.rows() {
                    return Err("the listed changes do not lead to the newest rows");
                }
            }
            _ => self.apply_entry(shard),
        }
        let is_due = self.due.is_some_and(|due| due <= self.now);
        if self.behind.is_due(self.now) != is_due || (!is_due && self.behind.next_deadline() != self.due) {
            return Err("the write is due at the wrong time");
        }
        if is_due { self.write() } else { Ok(()) }
    }

    fn apply_entry(&mut self, shard: u8) {
        let changes: Vec<Change> = (0..self.rng.below(4)).map(|_| self.change(shard)).collect();
        let shard = ShardId(shard.into());
        self.index += 1;
        self.newest.apply(&changes);
        self.applied.insert(shard, self.index);
        self.due.get_or_insert(self.now + self.behind.pause);
        self.behind.record(self.now, record(shard, self.index));
        self.behind.add(shard, changes);
        self.behind.note_applied(shard, self.index);
    }

    fn forget(&mut self, shard: u8) {
        let ranges =
            TABLES.map(|table| Change::DeleteRange { table, from: vec![shard], to: vec![shard + 1] });
        self.behind.forget(ShardId(shard.into()));
        self.applied.remove(&ShardId(shard.into()));
        let snapshot: Vec<Change> = (0..self.rng.below(2) * 10).map(|_| self.change(shard)).collect();
        self.disk.apply(&snapshot);
        self.newest.apply(&ranges);
        let stored = self.disk.rows().into_iter().filter(|((_, key), _)| key[0] == shard);
        self.newest.alter(|rows| rows.extend(stored));
    }

    fn write(&mut self) -> Result<(), &'static str> {
        let mut changes = Vec::new();
        let (applied, expected) = (self.behind.take(&mut changes), std::mem::take(&mut self.applied));
        let (rows, records): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(|it| TABLES.contains(&it.table()));
        let expected_records = expected.iter().map(|(shard, index)| record(*shard, *index).change());
        if applied != expected || !expected_records.eq(records) {
            return Err("the write names the wrong entries as applied");
        }
        self.due = None;
        self.disk.apply(&rows);
        if self.disk.rows() == self.newest.rows() { Ok(()) } else { Err("the disk has the wrong rows") }
    }

    fn change(&mut self, shard: u8) -> Change {
        let (table, key, other) = (TABLES[self.rng.below(2) as usize], self.key(shard), self.key(shard));
        match self.rng.below(10) {
            0 => Change::DeleteRange { table, from: key, to: vec![shard + 1] },
            1 if key < other => Change::DeleteRange { table, from: key, to: other },
            1..=3 => Change::Delete { table, key },
            _ => Change::put(table, key, self.rng.next_u64().to_be_bytes().as_slice()),
        }
    }

    /// One of a few keys. They are shorter or longer than the prefix by which delayed rows are sorted.
    fn key(&mut self, shard: u8) -> Vec<u8> {
        let length = [0, 1, 7, 8][self.rng.below(4) as usize];
        let mut key = [vec![shard], vec![0; length]].concat();
        key.extend(self.rng.chance(0.6).then(|| 1 + self.rng.below(2) as u8));
        key
    }
}

const fn record(shard: ShardId, index: u64) -> AppliedRecord {
    AppliedRecord { shard, index, term: 1 }
}

#[cfg(test)]
mod tests {
    #[test]
    fn delayed_changes_equal_immediate_ones() {
        for seed in 0..25 {
            assert_eq!(super::play(seed), Ok(()), "seed {seed}");
        }
    }
}
