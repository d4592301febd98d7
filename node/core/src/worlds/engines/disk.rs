//! A slow disk with only the guarantees of [`Disk`].
//!
//! A batch is visible some time before its result is reported, and is durable only after a sync. Loads overtake
//! batches, and batches overtake loads.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::{Batch, Change, Disk, DiskError, Instant, Rng, ShardId, Token};
use gritmesh_sharding::SnapshotMeta;
use gritmesh_store::ObjectId;
use gritmesh_testkit::MemoryDisk;

use super::scene::{Local, ProcessId, Scene, WorldEvent};
use crate::disk_tables;
use crate::engine::{Event, Persist};

pub(super) struct SlowDisk {
    /// The rows that reads return.
    pub(super) tables: MemoryDisk,
    durable: MemoryDisk,
    /// The batches that are visible, but not durable.
    unsynced: Vec<Arc<Batch>>,
    waiting: VecDeque<(u64, Arc<Batch>)>,
    /// The batches whose results are not reported yet, and whether each must be synced.
    ending: VecDeque<(u64, Result<bool, DiskError>)>,
    /// The unfinished loads, each with the last applied entry of its shard at its start.
    loads: BTreeMap<u64, (Arc<[Change]>, u64)>,
    /// When the next batch can begin.
    pub(super) free_at: Instant,
    /// For each shard, the newest snapshot that was requested. Rows of this snapshot may be on the disk already.
    pub(super) fetched: BTreeMap<ShardId, u64>,
    /// The steps whose entries have arrived with the [mark of a cut](gritmesh_shard::attach_packs) instead of a pack.
    pub(super) marked: BTreeSet<ObjectId>,
}

impl SlowDisk {
    pub(super) fn new(durable: MemoryDisk) -> Self {
        Self {
            tables: durable.copy(),
            durable,
            unsynced: Vec::new(),
            waiting: VecDeque::new(),
            ending: VecDeque::new(),
            loads: BTreeMap::new(),
            free_at: Instant::ZERO,
            fetched: BTreeMap::new(),
            marked: BTreeSet::new(),
        }
    }

    pub(super) fn begin(&mut self, process: ProcessId, persist: Persist, scene: &mut Scene) {
        let usual_ms = scene.conditions.disk_ms;
        match persist {
            Persist::Write { number, batch, .. } => {
                self.marked.extend(batch.changes.iter().flat_map(marked_steps));
                self.waiting.push_back((number, batch));
                for phase in [Local::Write, Local::EndWrite] {
                    self.free_at = self.free_at.max(scene.now()) + scene.delay(usual_ms) / 2;
                    scene.timeline.at(self.free_at, WorldEvent::Local(process, phase));
                }
            }
            Persist::Load { number, rows, .. } => {
                let applied = self.applied(&rows, scene).unwrap_or(0);
                self.loads.insert(number, (rows, applied));
                // Some loads wait so long that their transfers end, and the shard gets newer rows in another way.
                let late_ms =
                    if !scene.is_calm && scene.rng.chance(0.1) { scene.rng.below(1_500) } else { 0 };
                let delay = scene.delay(3 * usual_ms) + Duration::from_millis(late_ms);
                scene.timeline.after(delay, WorldEvent::Local(process, Local::Load(number)));
            }
        }
    }

    /// The last entry whose changes are visible, in the shard to which the rows belong.
    fn applied(&self, rows: &[Change], scene: &Scene) -> Option<u64> {
        let Change::Put { key, .. } = rows.first()? else { return None };
        let shard = scene.conditions.table.shard_of(Token(u64::from_be_bytes(*key.first_chunk()?))).id;
        Some(SnapshotMeta::read(&self.tables, shard).ok()??.index)
    }

    /// Whether the disk has got a newer state of a load's shard since the load began.
    pub(super) fn is_overtaken(&self, number: u64, scene: &Scene) -> bool {
        self.loads.get(&number).is_some_and(|(rows, applied)| self.applied(rows, scene) > Some(*applied))
    }

    /// Makes the next batch visible and returns it, unless the disk refuses it.
    pub(super) fn write(&mut self, scene: &mut Scene) -> Option<Arc<Batch>> {
        let (number, batch) = self.waiting.pop_front()?;
        let result = self.accept(scene).map(|()| batch.sync);
        self.ending.push_back((number, result.clone()));
        result.ok()?;
        self.tables.apply(&batch.changes);
        self.unsynced.push(Arc::clone(&batch));
        Some(batch)
    }

    pub(super) fn end_write(&mut self) -> Option<Event> {
        let (number, result) = self.ending.pop_front()?;
        if result == Ok(true) {
            self.sync();
        }
        Some(Event::Persisted { number, result: result.map(drop) })
    }

    pub(super) fn load(&mut self, number: u64, scene: &mut Scene) -> Option<Event> {
        let ((rows, _), result) = (self.loads.remove(&number)?, self.accept(scene));
        if result.is_ok() {
            self.sync();
            self.tables.apply(&rows);
            self.durable.apply(&rows);
        }
        Some(Event::Persisted { number, result })
    }

    /// A disk without room still has a reserve, so it refuses only some writes.
    fn accept(&self, scene: &mut Scene) -> Result<(), DiskError> {
        if !self.tables.has_room() && scene.rng.chance(0.7) {
            return Err(DiskError::Full);
        }
        if scene.has_mishap() { Err(DiskError::Overloaded) } else { Ok(()) }
    }

    fn sync(&mut self) {
        self.unsynced.drain(..).for_each(|batch| self.durable.apply(&batch.changes));
    }

    /// Keeps a prefix of the batches that are not durable, and some rows of the unfinished loads.
    pub(super) fn lose_power(&mut self, rng: &mut Rng) {
        self.unsynced.extend(self.waiting.drain(..).map(|(_, batch)| batch));
        self.unsynced.truncate(rng.below(self.unsynced.len() as u64 + 1) as usize);
        self.sync();
        let loaded = self.loads.values().flat_map(|(rows, _)| rows.iter()).filter(|_| rng.chance(0.5));
        self.durable.apply(&loaded.cloned().collect::<Vec<_>>());
        let (fetched, marked) = (std::mem::take(&mut self.fetched), std::mem::take(&mut self.marked));
        *self = Self { fetched, marked, ..Self::new(self.durable.clone()) };
    }
}

/// The marked steps of a log entry. The mark is the highest length of a pack, and the step's id follows it.
fn marked_steps(change: &Change) -> impl Iterator<Item = ObjectId> {
    let entry: &[u8] = match change {
        Change::Put { table: disk_tables::LOG, value, .. } => value,
        _ => &[],
    };
    let after_marks = (0..entry.len()).filter_map(move |at| entry[at..].strip_prefix(&[u8::MAX; 4]));
    after_marks.filter_map(|rest| rest.first_chunk().copied().map(ObjectId::from_bytes))
}
