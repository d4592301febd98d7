//! An actor whose packs are arriving.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use gritmesh_runtime::{Change, DiskError, Reads, Token};
use gritmesh_store::ObjectId;

use super::chunk_builder::key_after;
use super::limits::TransferLimits;
use super::request::{KnownHistory, NextPack};
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::horizon::Horizon;
use crate::keys::{self, ActorKey};
use crate::loose_object;
use crate::objects::{check_pack, object_rows};
use crate::rows::HeadRow;
use crate::step_index::{IndexedStep, STEPS_PER_READ, indexed_steps, is_alone};

/// The error for a pack or a loose object that the replica does not need.
pub(super) const UNREQUESTED: ShardStateError =
    ShardStateError::Malformed { what: "a pack that was not requested" };

/// An actor whose head was received.
#[derive(Debug)]
pub(super) struct IncomingActor {
    pub(super) actor: ActorKey,
    head: HeadRow,
    expected: ExpectedPacks,
    /// Whether the replica gets the whole history, because it has no history or one with a different horizon.
    is_whole: bool,
    /// The keys of the actor's rows on this replica. A key leaves the set when the leader sends that row. The
    /// rows that are left at the end are stale, and are deleted.
    stale: BTreeSet<Vec<u8>>,
    /// The steps in this replica's step index, by step number, if the replica gets the whole history.
    local_steps: BTreeMap<u64, ObjectId>,
    /// Further changes for the end of the transfer, such as the occurrence counts of loose objects, which change
    /// with each cut.
    last_changes: Vec<Change>,
}

/// The packs that the leader still has to send for an actor.
#[derive(Debug)]
enum ExpectedPacks {
    /// No packs, because the replica already has this head.
    Nothing,
    /// The packs from the head backwards, until `end`: a step that the replica has, or one that was cut.
    /// `next` and `number` identify the step that must arrive next.
    Chain { end: Option<ObjectId>, next: Option<ObjectId>, number: u64 },
    /// All packs of the actor, in any order. `steps` has the steps received so far, each with its predecessor.
    All { steps: BTreeMap<ObjectId, (Option<ObjectId>, IndexedStep)> },
}

impl IncomingActor {
    /// Starts to receive the actor whose head has arrived. `usable` is the part of the history that this
    /// replica already has and can keep. If it is `None`, the leader sends the whole history. `may_have_stale`
    /// then says whether to look for local rows that the leader lacks, in order to delete them.
    pub(super) fn new(
        actor: ActorKey,
        head: HeadRow,
        (usable, may_have_stale): (Option<KnownHistory>, bool),
        reads: &dyn Reads,
        limits: &TransferLimits,
    ) -> Result<Self, ShardStateError> {
        let end = usable.map(|known| known.head).or_else(|| head.horizon.map(|horizon| horizon.previous));
        let expected = match usable {
            Some(known) if known.head == head.id => ExpectedPacks::Nothing,
            None if head.steps() <= limits.scanned_steps => ExpectedPacks::All { steps: BTreeMap::new() },
            _ => ExpectedPacks::Chain { end, next: Some(head.id), number: head.number },
        };
        let is_whole = usable.is_none();
        let has_stale = is_whole && may_have_stale;
        let LocalRows { keys: stale, steps: local_steps } =
            if has_stale { local_rows(reads, actor.token(), limits)? } else { LocalRows::default() };
        let mut last_changes = Vec::new();
        if is_full(&stale, limits) {
            // The list of stale rows has reached its limit. It may miss step index rows of a purged actor
            // that had this address. A row with a number above the new head would look like a newer step, so
            // delete the whole index above the head.
            let [from, to] =
                [head.number.saturating_add(1), u64::MAX].map(|it| keys::indexed_step(actor.token(), it));
            last_changes.push(Change::DeleteRange { table: disk_tables::OBJECT, from, to });
        }
        Ok(Self { actor, head, expected, is_whole, stale, local_steps, last_changes })
    }

    /// Checks a pack and adds its rows.
    pub(super) fn pack(
        &mut self,
        bytes: &[u8],
        limits: &TransferLimits,
        written: &mut Vec<Change>,
    ) -> Result<(), ShardStateError> {
        let token = self.actor.token();
        let (id, pack, located) = check_pack(token, bytes)?;
        let step = pack.step().expect("the pack was checked");
        if !self.actor.has_address(step.actor_key()) {
            return Err(UNREQUESTED);
        }
        let rows = object_rows(token, &id, &pack, &located);
        let (number, time_unix_ms) = (step.number(), step.time().0);
        let indexed = IndexedStep { number, time_unix_ms, id, located };
        match &mut self.expected {
            ExpectedPacks::Nothing => return Err(UNREQUESTED),
            ExpectedPacks::Chain { end, next, number } => {
                if *next != Some(id) || *next == *end || step.number() != *number {
                    return Err(ShardStateError::Broken { id, what: "it is not the expected step" });
                }
                // The chain ends at step 1, which has no predecessor. So the subtraction cannot underflow.
                (*next, *number) = (step.previous(), *number - 1);
                self.index(&indexed, written);
            }
            // The leader may also have packs of steps that were never committed. So the replica accepts more
            // packs than the history has steps, up to a limit.
            ExpectedPacks::All { steps } if steps.len() as u64 > 2 * limits.scanned_steps => {
                return Err(UNREQUESTED);
            }
            ExpectedPacks::All { steps } => drop(steps.insert(id, (step.previous(), indexed))),
        }
        rows.into_iter().for_each(|row| self.write(row, written));
        Ok(())
    }

    /// Checks a loose object and adds its row.
    pub(super) fn loose(
        &mut self,
        id: &ObjectId,
        occurrences: u64,
        row: &Bytes,
        written: &mut Vec<Change>,
    ) -> Result<(), ShardStateError> {
        let token = self.actor.token();
        if !self.is_whole || self.head.horizon.is_none() {
            return Err(UNREQUESTED);
        }
        if loose_object::decode(token, id, row).is_none() {
            return Err(ShardStateError::Malformed { what: "a loose object" });
        }
        self.write(Change::put(disk_tables::OBJECT, keys::loose_object(token, id), row.as_ref()), written);
        if occurrences > 1 {
            self.stale.remove(&keys::occurrences(token, id));
            self.last_changes.push(loose_object::put_occurrences(token, id, occurrences));
        }
        Ok(())
    }

    /// Whether the transfer can continue with this pack of this actor.
    pub(super) fn expects(&self, actor: &ActorKey, head: &ObjectId, next: &NextPack) -> bool {
        let is_expected = match (&self.expected, next) {
            (ExpectedPacks::Chain { next, .. }, NextPack::Step(step)) => *next == Some(*step),
            (ExpectedPacks::All { .. }, NextPack::Object(_)) => true,
            (_, NextPack::Loose(_)) => self.is_whole && self.head.horizon.is_some(),
            _ => false,
        };
        self.actor == *actor && self.head.id == *head && is_expected
    }

    /// Checks that all packs have been received, and adds the step index rows that had to wait for them.
    /// Returns the changes that belong to the end of the transfer. Among them is the deletion of local rows
    /// that the leader does not have.
    pub(super) fn end(mut self, written: &mut Vec<Change>) -> Result<Vec<Change>, ShardStateError> {
        let is_complete = match std::mem::replace(&mut self.expected, ExpectedPacks::Nothing) {
            ExpectedPacks::Nothing => true,
            ExpectedPacks::Chain { end, next, .. } => next.is_none() || next == end,
            ExpectedPacks::All { steps } => self.index_chain(&steps, written),
        };
        if !is_complete {
            return Err(ShardStateError::Broken { id: self.head.id, what: "steps before it are missing" });
        }
        let stale = self.stale.into_iter().map(|key| Change::delete(disk_tables::OBJECT, key));
        Ok(stale.chain(self.last_changes).collect())
    }

    /// Adds all steps to the step index, walking from the head back to the oldest step. Returns false if a
    /// step is missing. The walk ends, because hashes cannot form a cycle.
    fn index_chain(
        &mut self,
        steps: &BTreeMap<ObjectId, (Option<ObjectId>, IndexedStep)>,
        written: &mut Vec<Change>,
    ) -> bool {
        let end = self.head.horizon.map(|Horizon { previous, .. }| previous);
        let mut next = Some(self.head.id);
        while let Some(step) = next.filter(|step| Some(*step) != end) {
            let Some((previous, indexed)) = steps.get(&step) else { return false };
            self.index(indexed, written);
            next = *previous;
        }
        true
    }

    /// Adds a step to the step index. The index may still have a purged actor's step under the same number.
    /// That old row is the only pointer to the old pack, which must be deleted. So the new row is held back
    /// until the end of the transfer, and a retry after an interruption can still find the pack.
    fn index(&mut self, step: &IndexedStep, written: &mut Vec<Change>) {
        let token = self.actor.token();
        if self.local_steps.get(&step.number).is_some_and(|local| *local != step.id) {
            self.stale.remove(&keys::indexed_step(token, step.number));
            return self.last_changes.push(step.row(token));
        }
        self.write(step.row(token), written);
    }

    fn write(&mut self, row: Change, written: &mut Vec<Change>) {
        if let Change::Put { key, .. } = &row {
            self.stale.remove(key);
        }
        written.push(row);
    }
}

/// Reports a malformed row on the local disk as disk corruption, so that the replica is replaced.
/// Otherwise the error would look like an invalid chunk of the leader, and the transfer would be repeated
/// forever.
pub(super) fn on_this_disk(error: ShardStateError) -> ShardStateError {
    match error {
        ShardStateError::Malformed { what } => {
            DiskError::Corrupt { detail: format!("{what} is damaged") }.into()
        }
        other => other,
    }
}

/// The rows of one actor that are on this replica's disk.
#[derive(Default)]
struct LocalRows {
    /// The keys of the actor's object rows and of the rows of its step index.
    keys: BTreeSet<Vec<u8>>,
    steps: BTreeMap<u64, ObjectId>,
}

fn local_rows(
    reads: &dyn Reads,
    token: Token,
    limits: &TransferLimits,
) -> Result<LocalRows, ShardStateError> {
    let mut rows = LocalRows::default();
    // If two actors have the same token, their rows are indistinguishable. Then no row is listed or deleted.
    if !is_alone(reads, token)? {
        return Ok(rows);
    }
    let mut next = 1;
    while !is_full(&rows.keys, limits) {
        let steps = indexed_steps(reads, token, next, STEPS_PER_READ).map_err(on_this_disk)?;
        let Some(last) = steps.last() else { break };
        next = last.number + 1;
        for step in &steps {
            rows.steps.insert(step.number, step.id);
            rows.keys.insert(keys::indexed_step(token, step.number));
            rows.keys.extend(step.located.iter().chain([&step.id]).map(|id| keys::object(token, id)));
        }
    }
    let (mut from, end) = keys::loose_objects(token);
    loop {
        let loose = reads.scan(disk_tables::OBJECT, &from..&end, limits.scan_rows)?;
        let Some((last, _)) = loose.last() else { return Ok(rows) };
        from = key_after(last);
        rows.keys.extend(loose.into_iter().map(|(key, _)| key));
    }
}

/// Whether the list of local rows has reached its limit, which bounds its memory. If a history has more rows, some
/// of its old packs stay on the disk.
fn is_full(rows: &BTreeSet<Vec<u8>>, limits: &TransferLimits) -> bool {
    rows.len() as u64 >= 4 * limits.scanned_steps
}
