//! Compares the disk of a replica with the model, and with the disk of the other replica.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use gritmesh_runtime::Reads;
use gritmesh_store::{ObjectId, SortedMap, Value};
use gritmesh_testkit::TableRows;

use super::model::{ACTORS, COLLECTIONS, Fill, Model, ModelStep, address, key};
use super::object_rows::{check_object_rows, step_of};
use crate::disk_tables;
use crate::fixtures::{ALL, Replica};
use crate::history::FIELD;
use crate::keys::{self, ID_BYTES};
use crate::objects::StepObjects;
use crate::worlds::violation::{Checked, demand, same};
use crate::{ShardStateMachine, StateLimits, queries};

/// A replica, with what the world knows about its disk.
pub(super) struct StoredShard {
    pub(super) replica: Replica,
    pub(super) limits: StateLimits,
    /// The packs that may stay although no history names them. Their steps were refused, or a transfer replaced
    /// the history before the steps were in the index.
    pub(super) strays: BTreeSet<ObjectId>,
}

impl StoredShard {
    pub(super) fn new(limits: StateLimits) -> Self {
        let replica = Replica { state: ShardStateMachine::at(0, limits), ..Replica::new() };
        Self { replica, limits, strays: BTreeSet::new() }
    }

    pub(super) fn reads(&self) -> &dyn Reads {
        &*self.replica.tables
    }

    /// The rows that all replicas have in common. A location row may name any pack with its object, so
    /// location rows are left out.
    fn common_rows(&self, strays: &BTreeSet<&ObjectId>) -> TableRows {
        let mut rows = self.replica.tables.rows();
        rows.retain(|(table, key), row| {
            let step = step_of(key, row).filter(|_| *table == disk_tables::OBJECT);
            step.is_none_or(|step| row.len() != ID_BYTES && !strays.contains(&step))
        });
        rows
    }
}

pub(super) fn check_equal(one: &StoredShard, other: &StoredShard) -> Checked {
    let strays = one.strays.union(&other.strays).collect();
    let (one, other) = (one.common_rows(&strays), other.common_rows(&strays));
    let different = one.keys().chain(other.keys()).find(|place| one.get(place) != other.get(place));
    same("a row in which the replicas differ", different, None)
}

/// Checks all rows of a disk.
pub(super) fn check_disk(store: &StoredShard, model: &Model) -> Checked {
    (0..ACTORS).try_for_each(|actor| check_actor(store.reads(), &store.strays, model, actor))
}

/// Checks the history of one actor, and the small rows of all actors.
pub(super) fn check_actor(
    reads: &dyn Reads,
    strays: &BTreeSet<ObjectId>,
    model: &Model,
    actor: usize,
) -> Checked {
    let (address, history) = (address(actor), &model.histories[actor]);
    check_rows(reads, model, actor)?;
    let head = queries::head(reads, &address)?;
    let found = head.map(|head| (head.id, head.number as usize, head.oldest() as usize, head.remainder));
    let expected = |step: &ModelStep| (step.id, history.steps.len(), history.cut + 1, history.remainder);
    same("the head", found, history.steps.last().map(|step| expected(step)))?;
    check_object_rows(reads, &key(actor), strays)?;
    if head.is_none() {
        return Ok(());
    }
    let proof = queries::verify_actor(reads, &address, u64::MAX)?;
    same("the verified steps", (proof.steps as usize, proof.is_whole), (history.kept().len(), true))?;
    let log = queries::log(reads, &address, None, usize::MAX)?;
    let log: Vec<_> = log.iter().rev().map(|step| (step.id, step.time_unix_ms)).collect();
    same("the log", log, history.kept().iter().map(|step| (step.id, step.time_unix_ms)).collect())?;
    // The rows of all kept steps were checked. Reading a step's data is slow, so only one arbitrary step is read.
    let kept = history.kept();
    check_step(reads, actor, &kept[model.rows.len() % kept.len()])
}

/// Reads all data of a step.
fn check_step(reads: &dyn Reads, actor: usize, step: &ModelStep) -> Checked {
    let (data, shown) = (&step.data, queries::show(reads, &address(actor), Some(step.id))?);
    same("the state of a kept step", shown.state, data.state.map(Fill::bytes))?;
    let objects = StepObjects::read(reads, &key(actor), &step.id)?;
    let core = SortedMap::tree(&objects, Some(objects.step().core()));
    for (field, (name, _)) in COLLECTIONS.iter().enumerate() {
        let root = match core.get(&[FIELD, name.as_bytes()].concat())? {
            Some(Value::Tree(root)) => Some(root),
            _ => None,
        };
        let tree = SortedMap::tree(&objects, root);
        same("the length of a kept collection", tree.len()?, data.collections[field].len() as u64)?;
        for (entry, (key, value)) in tree.iter().zip(data.entries(field, 0)) {
            let found = match entry? {
                (key, Value::Bytes(bytes)) => (Some(bytes), key),
                (key, _) => (tree.get_bytes(&key)?, key),
            };
            same("an entry of a kept collection", found, (Some(value), key))?;
        }
    }
    for (root, sequences) in [(objects.step().inbox(), data.received), (objects.step().outbox(), data.sent)] {
        for (peer, expected) in sequences.into_iter().enumerate() {
            let found = match SortedMap::mailbox(&objects, root).get(address(peer).as_key().as_bytes())? {
                Some(Value::Message { sequence, .. }) => sequence,
                _ => 0,
            };
            same("the last message in a mailbox", found, expected)?;
        }
    }
    Ok(())
}

/// Checks the tables that no command reads. Of the outbox, it checks the messages of one actor.
fn check_rows(reads: &dyn Reads, model: &Model, actor: usize) -> Checked {
    let range = keys::token_range(ALL.0, ALL.1);
    for table in [
        disk_tables::REMINDER,
        disk_tables::IDEMPOTENCY_RECORD,
        disk_tables::DEAD_LETTER,
        disk_tables::PAUSED,
    ] {
        let found = reads.scan(table, &range.start..&range.end, usize::MAX)?;
        let expected: Vec<_> = model.rows_of(table).map(|(key, row)| (key.clone(), row.to_vec())).collect();
        demand(found == expected, || format!("the table {} differs from the model", table.as_str()))?;
    }
    let (sender, mut found) = (key(actor), BTreeMap::new());
    for message in queries::outbox(reads, &address(actor))? {
        let key = keys::outbox(&sender, &keys::ActorKey::of(&message.receiver), message.sequence);
        found.insert(key, Bytes::from_owner(message.arguments));
    }
    let expected = model.rows_of(disk_tables::OUTBOX).filter(|(key, _)| key.starts_with(sender.as_bytes()));
    demand(found.iter().eq(expected), || "the outbox differs from the model".into())
}
