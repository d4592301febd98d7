//! The objects of one history: a layer in memory for objects that are not on disk yet, and the disk below it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use gritmesh_runtime::{DiskError, Failure, FailureCode, Reads, Token};
use gritmesh_store::{Changes, Edited, GritError, Object, ObjectId, Objects, ReadError, SortedMap};
use parking_lot::Mutex;

use super::limits::HistoryLimits;
use super::proposer::Proposer;
use crate::error::ShardStateError;
use crate::keys::ActorKey;
use crate::objects::DiskObjects;
use crate::purge_record::PurgeRecord;
use crate::rows::HeadRow;
use crate::state::read_head;

/// The objects that a history and its collections can read.
pub(super) struct ObjectPool {
    pub(super) limits: HistoryLimits,
    pub(super) reads: Arc<dyn Reads>,
    pub(super) proposer: Arc<dyn Proposer>,
    pub(super) token: Token,
    pub(super) actor: ActorKey,
    memory: Arc<Mutex<InMemory>>,
    /// The step that this pool reads, if the pool is a read-only snapshot for queries. `None` in the pool of the
    /// history itself.
    snapshot_of: Option<ObjectId>,
}

#[derive(Default)]
struct InMemory {
    /// The objects that may not be on disk yet. Each has a reference count: how many entries of `steps` contain it.
    unpersisted: BTreeMap<ObjectId, (usize, Arc<[u8]>)>,
    /// The id and the objects of each step that may not be on disk yet, oldest first. A step without objects is added
    /// only if the queue is not empty.
    steps: VecDeque<(ObjectId, Vec<ObjectId>)>,
    /// Objects that belong to no step yet, by the number of the collection that flushed them.
    flushed: BTreeMap<u64, BTreeMap<ObjectId, Object>>,
    /// How many collections have got a number.
    collections: u64,
    /// The cache of objects that were read from disk.
    recent: BTreeMap<ObjectId, Arc<[u8]>>,
    recent_bytes: usize,
}

impl InMemory {
    fn flushed(&self, id: &ObjectId) -> Option<&Object> {
        self.flushed.values().find_map(|objects| objects.get(id))
    }
}

impl ObjectPool {
    pub(super) fn new(
        reads: Arc<dyn Reads>,
        proposer: Arc<dyn Proposer>,
        actor: ActorKey,
        limits: HistoryLimits,
    ) -> Self {
        let (token, memory) = (actor.token(), Arc::default());
        Self { limits, reads, proposer, token, actor, memory, snapshot_of: None }
    }

    /// A pool that reads the data of a step while the history makes later steps.
    pub(super) fn snapshot(&self, step: ObjectId) -> Self {
        Self {
            limits: self.limits,
            reads: Arc::clone(&self.reads),
            proposer: Arc::clone(&self.proposer),
            token: self.token,
            actor: self.actor.clone(),
            memory: Arc::clone(&self.memory),
            snapshot_of: Some(step),
        }
    }

    pub(super) fn disk(&self) -> DiskObjects<'_> {
        DiskObjects::new(&*self.reads, self.token)
    }

    /// Returns a number that no other collection of this history has.
    pub(super) fn number_collection(&self) -> u64 {
        let mut memory = self.memory.lock();
        memory.collections += 1;
        memory.collections
    }

    /// Adds objects that a collection flushed. The next step may include them.
    pub(super) fn add_flushed(&self, collection: u64, objects: &[Object]) {
        let objects = objects.iter().map(|object| (object.id(), object.clone()));
        self.memory.lock().flushed.entry(collection).or_default().extend(objects);
    }

    /// Drops the objects that a collection has flushed since the last step.
    pub(super) fn drop_flushed(&self, collection: u64) {
        self.memory.lock().flushed.remove(&collection);
    }

    /// An object that a collection flushed.
    pub(super) fn flushed(&self, id: &ObjectId) -> Option<Object> {
        self.memory.lock().flushed(id).cloned()
    }

    /// Adds a step and those of its objects that later steps may refer to.
    pub(super) fn add_step(&self, step: ObjectId, objects: impl Iterator<Item = (ObjectId, Arc<[u8]>)>) {
        let mut memory = self.memory.lock();
        memory.flushed.clear();
        let mut ids = Vec::new();
        for (id, bytes) in objects {
            memory.unpersisted.entry(id).or_insert((0, bytes)).0 += 1;
            ids.push(id);
        }
        if !ids.is_empty() || !memory.steps.is_empty() {
            memory.steps.push_back((step, ids));
        }
        if memory.steps.len() > self.limits.steps_before_look {
            self.drop_persisted(&mut memory);
        }
    }

    /// Drops the objects of steps that are on disk: the step whose id is in the stored head, and all earlier
    /// steps. The head is written in the same batch as the location rows, by which readers find the objects.
    /// A stored pack does not prove that its step is on disk, because packs are written before the location
    /// rows. Nor does the head's number, because a step of another activation may have the same number.
    fn drop_persisted(&self, memory: &mut InMemory) {
        let head = read_head(&self.actor, &*self.reads);
        let place = |head: HeadRow| memory.steps.iter().position(|(step, _)| *step == head.id);
        let written = head.ok().flatten().and_then(place).map_or(0, |at| at + 1);
        let written: Vec<_> = memory.steps.drain(..written).collect();
        for (_, ids) in written {
            for id in ids {
                let (count, _) =
                    memory.unpersisted.get_mut(&id).expect("an object stays in memory as long as its steps");
                *count -= 1;
                if *count == 0 {
                    memory.unpersisted.remove(&id);
                }
            }
        }
    }

    /// Changes a mailbox. The nodes that the edit reads leave the cache, because it replaces them. Otherwise the cache of
    /// each actor that exchanges messages would fill with nodes that nothing reads again.
    pub(super) fn edit_mailbox(&self, root: Option<ObjectId>, changes: Changes) -> Result<Edited, Failure> {
        SortedMap::mailbox(&Evicting(self), root).edit(changes).map_err(|error| self.read_failed(error))
    }

    /// The record of the shard's purged actors. An earlier actor with this address may be one of them.
    pub(super) fn purges(&self) -> Result<Option<PurgeRecord>, Failure> {
        PurgeRecord::read(&*self.reads, self.token).map_err(|error| {
            if error.is_damage() {
                self.proposer.found_damage(self.token, &error.to_string());
            }
            error.into_failure()
        })
    }

    /// The sequence number of the actor's first message to a receiver. It is above all numbers that purged actors used.
    pub(super) fn first_sequence(&self) -> Result<u64, Failure> {
        Ok(self.purges()?.map_or(0, |purges| purges.sequence()) + 1)
    }

    /// Whether this pool is a snapshot for queries, and its step is not the head on disk. If so, a cut may have deleted
    /// the snapshot's objects.
    fn is_outdated(&self) -> bool {
        self.snapshot_of.is_some_and(|step| {
            let head = read_head(&self.actor, &*self.reads).ok().flatten();
            head.is_none_or(|head| head.id != step)
        })
    }

    /// Reports a damaged object or record, and converts the error for callers.
    pub(super) fn failed(&self, error: ShardStateError) -> Failure {
        if self.is_outdated() {
            let detail = "the state of the actor has changed while the query was reading it";
            return Failure::new(FailureCode::NotDelivered, detail);
        }
        if let Some(damage) = error.damage() {
            // If the head is gone too, nothing is damaged: the actor was purged just after the history was opened.
            if matches!(read_head(&self.actor, &*self.reads), Ok(None)) {
                let detail = "the deleted actor was removed from the disk while it was being loaded";
                return Failure::new(FailureCode::NotDelivered, detail);
            }
            self.proposer.damaged(damage);
        } else if let ShardStateError::Disk(DiskError::Corrupt { detail }) = &error {
            self.proposer.found_damage(self.token, detail);
        }
        error.into_failure()
    }

    /// Reports damage that an operation on these objects has found, and converts the error for callers.
    pub(super) fn read_failed(&self, error: GritError) -> Failure {
        self.failed(self.disk().explain(error))
    }
}

impl Objects for ObjectPool {
    fn read(&self, id: &ObjectId) -> Result<Arc<[u8]>, ReadError> {
        let memory = self.memory.lock();
        let unpersisted = || memory.unpersisted.get(id).map(|(_, bytes)| bytes);
        let flushed = || memory.flushed(id).map(Object::bytes);
        if let Some(bytes) = unpersisted().or_else(flushed).or_else(|| memory.recent.get(id)) {
            return Ok(Arc::clone(bytes));
        }
        drop(memory);
        let bytes = self.disk().read(id)?;
        let mut memory = self.memory.lock();
        if memory.recent_bytes + bytes.len() > self.limits.recent_bytes {
            memory.recent.clear();
            memory.recent_bytes = 0;
        }
        memory.recent_bytes += bytes.len();
        memory.recent.insert(*id, Arc::clone(&bytes));
        Ok(bytes)
    }
}

/// Reads objects of a pool, and removes them from its cache.
struct Evicting<'a>(&'a ObjectPool);

impl Objects for Evicting<'_> {
    fn read(&self, id: &ObjectId) -> Result<Arc<[u8]>, ReadError> {
        let bytes = self.0.read(id)?;
        let mut memory = self.0.memory.lock();
        if let Some(cached) = memory.recent.remove(id) {
            memory.recent_bytes -= cached.len();
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Shard;

    /// Adds three steps to a pool, with the objects 1 to 4. Returns which of them are still in memory. `is_written`
    /// says whether the second step is the head on the disk. Otherwise, another activation has made that head.
    fn in_memory(is_written: bool) -> [bool; 4] {
        let mut shard = Shard::new();
        (1..=2).for_each(|state| shard.step("account/alice", &[state]));
        let actor = ActorKey::of(&"account/alice".parse().unwrap());
        let head = read_head(&actor, &*shard.replica.tables).unwrap().unwrap().id;
        let limits = HistoryLimits { steps_before_look: 2, ..HistoryLimits::PRODUCTION };
        let pool = ObjectPool::new(shard.replica.tables, shard.node, actor, limits);
        // The disk has none of these objects, so only those in memory can be read.
        let id = |number: u8| ObjectId::from_bytes([number; 32]);
        let second = if is_written { head } else { id(12) };
        for (step, objects) in [(id(11), [1, 2]), (second, [2, 3]), (id(13), [3, 4])] {
            pool.add_step(step, objects.into_iter().map(|number| (id(number), Arc::from([number]))));
        }
        [1, 2, 3, 4].map(|number| pool.read(&id(number)).is_ok())
    }

    #[test]
    fn objects_stay_in_memory_only_until_all_their_steps_are_on_disk() {
        assert_eq!(in_memory(true), [false, false, true, true]);
        assert_eq!(in_memory(false), [true; 4]);
    }

    #[test]
    fn a_replaced_node_of_a_mailbox_leaves_the_cache() {
        let mut shard = Shard::new();
        // This step sends a message.
        shard.varied_step(0, 0);
        let actor = ActorKey::of(&"tenant0:account/0".parse().unwrap());
        let head = read_head(&actor, &*shard.replica.tables).unwrap().unwrap().id;
        let pool = ObjectPool::new(shard.replica.tables, shard.node, actor, HistoryLimits::PRODUCTION);
        let outbox = pool.disk().pack(&head).unwrap().step().unwrap().outbox();
        let cached = || {
            let memory = pool.memory.lock();
            (memory.recent.len(), memory.recent_bytes)
        };
        let node = pool.read(&outbox.unwrap()).unwrap();
        assert_eq!(cached(), (1, node.len()));
        let sent = gritmesh_store::Value::Message { sequence: 1, id: head };
        let edited = pool.edit_mailbox(outbox, Changes::from([(b"peer".to_vec(), Some(sent))])).unwrap();
        assert_ne!(edited.root, outbox);
        assert_eq!(cached(), (0, 0));
    }
}
