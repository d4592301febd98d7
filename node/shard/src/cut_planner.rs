//! Plans which steps to cut from a history, and what happens to their objects.
//!
//! **Problem.** Every step of every actor would stay on disk forever. But old steps cannot just be deleted: the kept
//! steps still refer to some of their objects, and new steps are made while the cut is planned.
//!
//! **Design.** A leader plans a cut on a snapshot of its disk, outside of all machines. The plan is a [`CutCommand`] that
//! names each row that changes.
//!
//! *Kept steps have all their objects.* A step's pack contains all objects that the step adds to the state. So
//! each object that a kept step needs is in a kept pack, or in the state after the oldest kept step. The objects
//! of that state become loose objects, which have rows of their own. A plan compares two states: the state after
//! the step that is oldest now, and the state after the step that will be oldest. So the cost of a plan depends
//! on their difference.
//!
//! *Objects in kept packs can be found.* A location row leads from an object to a pack. If that pack is
//! deleted, the row must lead to a kept pack with the same object, if there is one. The index of the history
//! shows which packs have it.
//!
//! *Steps that are made during the planning keep their objects.* The pack of such a step may repeat an object
//! of a deleted pack. Then the object's location row must name this step. So the leader updates the command
//! with each step that it has proposed, see [`CutCommand::add_newer`]. Steps that it proposes later
//! come after the command in the log, and write their location rows again. If another step was committed, for
//! example one of an earlier leader, the head has a higher number than the command expects, and the command
//! changes nothing.
//!
//! *Objects that no step needs are deleted.* If one command cannot name them all, further commands delete the rest, see
//! `loose_changes`.
//!
//! **Deliberately absent.** A garbage collector that marks everything that is reachable: it would have to
//! read all states.

mod loose_changes;

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_actor::KeptHistory;
use gritmesh_runtime::{Reads, limits};
use gritmesh_store::ObjectId;

use crate::command::{COMMANDS_BYTES_MAX, CutCommand};
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::horizon::CutReason;
use crate::keys::{self, ActorKey};
use crate::rows::HeadRow;
use crate::state::read_head;
use crate::step_index::{IndexedStep, indexed_steps, is_alone};

use loose_changes::{LooseChanges, LooseEntries};

limits! {
    /// Limits of the cuts of histories.
    pub struct CutLimits in "cut" {
        /// Maximum number of steps that one command deletes. It is above `look_after_steps`, so that one command
        /// usually suffices for a busy actor. If steps have many objects, `command_bytes` allows fewer.
        steps: usize = 4_000, small ["1", "3"];
        /// Size limit of a command that deletes more than one step. The command delays other steps of the shard, because
        /// the log sends it to all replicas.
        command_bytes: usize = 256 * 1024, small ["1", "2000"];
        /// Number of kept steps that the planner searches before it yields to other tasks. Each step's row in the
        /// history's index has about 100 bytes.
        searched_steps: usize = 1_000, small ["1", "7"];
        /// Maximum number of objects that one command deletes because no kept step needs them. Further commands delete
        /// the rest. Each object takes 44 bytes in the command, so the command fits into the log even if it deletes a
        /// large step.
        unneeded: usize = 16_000, small ["5", "50"];
        /// Number of unneeded objects that the planner reads before it yields to other tasks. These objects are blobs,
        /// or tree nodes of about 4 KiB.
        searched_objects: usize = 250, small ["1", "7"];
        /// Maximum number of long histories of one shard that are cut at the same time. For each of them, the leader
        /// keeps a list of the steps that the actor makes while the cut is planned.
        planned: usize = 16, small ["1"];
        /// Maximum number of short histories of one shard that are cut at the same time. The limit is high, because
        /// most deleted actors have a short history, and all histories that a node checks in a second may belong to one
        /// shard.
        planned_short: usize = 512, small ["1"];
        /// A history counts as short if it has at most this many steps. So the concurrent cuts of short histories
        /// (`planned_short`) delete no more steps than the concurrent cuts of long histories (`planned`).
        short_steps: u64 = 32, small ["0", "3"];
        /// Size limit of the command that cuts a short history. If the command is larger, the history counts as long.
        /// So the commands for all short histories together are no larger than those for the long histories.
        short_bytes: usize = 8 * 1024, small ["0", "600"];
        /// Maximum number of steps that an actor makes while a cut of its history is planned. The leader keeps the
        /// object ids of these steps in memory, so it discards the plan if the actor makes more steps.
        steps_meanwhile: usize = 10_000, small ["0", "3"];
        /// How often a node checks another batch of histories for cuts that are due.
        look_every: Duration = Duration::from_secs(1), small ["300ms"];
        /// A node checks an actor's history for a due cut each time the actor has made this many steps. So a busy actor
        /// does not wait until the periodic check has gone through all other histories.
        look_after_steps: u64 = 2_500, small ["7", "50"];
        /// The pause before a due cut is requested again, if its shard is planning too many other cuts.
        again: Duration = Duration::from_millis(10), small ["50ms"];
        /// Number of histories that a node checks every `look_every`. A check reads one or two small rows, so even a
        /// disk with slow random reads is busy only part of the time.
        looked_at: usize = 1_000, small ["5"];
        /// Number of histories that a node checks for due cuts before it yields to other tasks.
        looked_at_once: usize = 20, small ["1"];
        /// Maximum number of deleted actors that a node purges at the same time. Each purge may wait for the answer of
        /// another node. The other deleted actors wait until the next pass through all histories finds them again.
        purges: usize = 1_000, small ["1", "2"];
        /// Maximum number of steps that an actor keeps, whatever its type and the settings say. It is unlimited in
        /// production. The simulator lowers it, so that histories are cut even in a short run.
        steps_kept: u64 = u64::MAX, small ["2", "5", "20"];
    }
}

const MALFORMED: ShardStateError = ShardStateError::Malformed { what: "the index of a history" };
/// Number of packs that the planner samples to estimate the total size of the packs that a cut deletes.
const SAMPLED_PACKS: usize = 16;
/// The minimum ratio of the bytes that a cut deletes to the bytes that it writes, while the disk is full.
const WORTH: u64 = 8;

/// Size limit of the mailboxes (the last message to or from each other actor) in the command that cuts a deleted
/// actor's history. A pack has at most 1 MiB, so this limit leaves enough room for the other parts of the command.
const MAILBOXES_BYTES: usize = COMMANDS_BYTES_MAX / 4;

/// A cut that is being planned. All its reads must use the same snapshot of the disk.
#[derive(Debug)]
pub struct CutPlanner {
    command: CutCommand,
    /// The deleted steps' objects that have a location row. Each maps to a kept step whose pack also contains
    /// the object, or to `None` if the search has found no such step.
    located: BTreeMap<ObjectId, Option<ObjectId>>,
    /// The next kept step to search.
    next: u64,
    loose: LooseChanges,
    has_more: bool,
    limits: CutLimits,
}

/// The command for the next cut of a history, and whether more can be cut after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedCut {
    /// The command. It takes into account all steps that were in the disk snapshot on which the cut was planned.
    pub command: CutCommand,
    /// The approximate size of the deleted packs and objects. Of a deleted actor's loose objects, only a part counts.
    pub bytes: u64,
    /// Whether the next command can delete more.
    pub has_more: bool,
}

impl PlannedCut {
    /// Whether the cut may use the reserve of a full disk. Deleted steps take space until the database compacts its files,
    /// so the cut must write much less than it deletes.
    pub fn is_worth_the_reserve(&self) -> bool {
        self.bytes / WORTH >= self.command.size_hint() as u64
    }
}

impl CutPlanner {
    /// Chooses the steps that the next cut deletes, oldest first. `None` if no step may be cut, and earlier cuts have
    /// left no objects to delete.
    ///
    /// # Errors
    /// If the history cannot be read.
    pub fn begin(
        reads: &dyn Reads,
        actor: &ActorKey,
        kept: &KeptHistory,
        now_unix_ms: u64,
        limits: &CutLimits,
    ) -> Result<Option<Self>, ShardStateError> {
        let Some(head) = read_head(actor, reads)? else { return Ok(None) };
        if !is_alone(reads, actor.token())? {
            return Ok(None);
        }
        let limit = limits.steps.max(1);
        let mut steps = steps_from(reads, actor, head.oldest(), limit + 1)?;
        if (steps.len() as u64) < head.steps().min(limit as u64 + 1) {
            return Err(MALFORMED);
        }
        let excess = steps.iter().take_while(|step| may_go(step, &head, kept, now_unix_ms)).count();
        if excess == 0 && head.remainder.is_none() {
            return Ok(None);
        }
        let mut count = if excess == 0 { 0 } else { fitting(&steps, excess.min(limit), &head, limits) };
        let (loose, reason) = loop {
            match loose_before(reads, actor, &head, &steps[..=count], limits)? {
                Some(found) => break found,
                None => count /= 2,
            }
        };
        let oldest = steps[count].id;
        steps.truncate(count);
        let command = CutCommand {
            actor: actor.clone(),
            from: head.oldest(),
            steps: steps.iter().map(|step| step.id).collect(),
            oldest,
            newest: head.number,
            time_unix_ms: now_unix_ms,
            reason,
            located: Vec::new(),
            loose: Vec::new(),
            remainders: (head.remainder, None),
        };
        let located: BTreeMap<_, _> =
            steps.into_iter().flat_map(|step| step.located).map(|id| (id, None)).collect();
        // If the deleted packs have no objects, the kept steps need not be searched for copies of them.
        let next = if located.is_empty() { head.number + 1 } else { command.oldest_number() };
        Ok(Some(Self { command, located, next, loose, has_more: excess > count, limits: *limits }))
    }

    /// Does one slice of the search. The search first looks in the kept steps for objects of the deleted steps, and
    /// then looks for objects that no step needs. Returns whether there is more to search.
    ///
    /// # Errors
    /// If the history cannot be read.
    pub fn search(&mut self, reads: &dyn Reads) -> Result<bool, ShardStateError> {
        if self.next > self.command.newest {
            return self.loose.search(reads, &self.limits);
        }
        let steps = steps_from(reads, &self.command.actor, self.next, self.limits.searched_steps.max(1))?;
        for step in &steps {
            for id in &step.located {
                if let Some(place) = self.located.get_mut(id) {
                    *place = Some(step.id);
                }
            }
        }
        self.next += steps.len() as u64;
        if steps.is_empty() { Err(MALFORMED) } else { Ok(true) }
    }

    /// The plan, after [`Self::search`] has searched everything.
    ///
    /// # Errors
    /// If [`Self::search`] has not searched all kept steps, the disk cannot be read, or the command would not fit into
    /// the log.
    pub fn finish(self, reads: &dyn Reads) -> Result<PlannedCut, ShardStateError> {
        if self.next <= self.command.newest {
            return Err(MALFORMED);
        }
        let LooseEntries { entries, remainder, bytes } = self.loose.finish(reads)?;
        let command = CutCommand {
            located: self.located.into_iter().collect(),
            loose: entries,
            remainders: (self.command.remainders.0, remainder),
            ..self.command
        };
        // A larger command must not enter the log, because no replica could read it.
        if command.size_hint() > COMMANDS_BYTES_MAX {
            let (what, bytes) = ("a command that cuts a history", command.size_hint());
            return Err(ShardStateError::TooLarge { what, bytes, limit: COMMANDS_BYTES_MAX });
        }
        let bytes = bytes + size_of(reads, &command.actor, &command.steps)? + dropped_bytes(reads, &command)?;
        Ok(PlannedCut { command, bytes, has_more: self.has_more || remainder.is_some() })
    }
}

/// The time at which the next cut of an actor's history becomes due, in milliseconds since 1970. It is 0 if a cut is
/// due regardless of the time, and `None` if no cut becomes due without further steps.
///
/// A cut waits until the history exceeds its limits by some margin, so that it deletes many steps at once. The history
/// of a deleted actor is always cut. A cut is also always due if earlier cuts have left objects to delete.
///
/// # Errors
/// If the disk cannot be read.
pub fn cut_due_unix_ms(
    reads: &dyn Reads,
    actor: &ActorKey,
    head: &HeadRow,
    kept: &KeptHistory,
) -> Result<Option<u64>, ShardStateError> {
    if head.has_deleted_steps() || head.remainder.is_some() {
        return Ok(Some(0));
    }
    let late = KeptHistory {
        steps: kept.steps.map(|steps| steps.saturating_add(steps / 4)),
        age: kept.age.map(|age| age.saturating_add(age / 8)),
    };
    // Without an age limit, only the number of steps matters, and the head alone shows that number.
    if late.age.is_none() && late.steps.is_none_or(|steps| head.steps() <= steps) {
        return Ok(None);
    }
    let oldest = steps_from(reads, actor, head.oldest(), 1)?;
    Ok(oldest.first().and_then(|step| expiry_unix_ms(step, head, &late)))
}

/// The number of steps that may be cut, and their approximate size in bytes.
///
/// # Errors
/// If the disk cannot be read.
pub fn excess_history(
    reads: &dyn Reads,
    actor: &ActorKey,
    head: &HeadRow,
    kept: &KeptHistory,
    now_unix_ms: u64,
) -> Result<(u64, u64), ShardStateError> {
    // The steps are in the order of time, so a binary search finds the first step that must stay.
    let (mut from, mut to) = (head.oldest(), head.number);
    while from < to {
        let middle = from + (to - from) / 2;
        let step = steps_from(reads, actor, middle, 1)?;
        let may_go = step.first().is_some_and(|step| may_go(step, head, kept, now_unix_ms));
        if may_go { from = middle + 1 } else { to = middle }
    }
    let excess = from - head.oldest();
    let sampled = steps_from(reads, actor, head.oldest(), SAMPLED_PACKS)?;
    let sampled: Vec<ObjectId> = sampled.iter().map(|step| step.id).collect();
    let bytes = size_of(reads, actor, &sampled)?;
    Ok((excess, bytes.saturating_mul(excess) / (sampled.len() as u64).max(1)))
}

/// Reads the index of a history. Returns an error if a step is missing.
fn steps_from(
    reads: &dyn Reads,
    actor: &ActorKey,
    from: u64,
    limit: usize,
) -> Result<Vec<IndexedStep>, ShardStateError> {
    let steps = indexed_steps(reads, actor.token(), from, limit)?;
    let has_gap = steps.iter().zip(from..).any(|(step, number)| step.number != number);
    if has_gap { Err(MALFORMED) } else { Ok(steps) }
}

fn may_go(step: &IndexedStep, head: &HeadRow, kept: &KeptHistory, now_unix_ms: u64) -> bool {
    expiry_unix_ms(step, head, kept).is_some_and(|expiry| expiry <= now_unix_ms)
}

/// The time from which a step may be cut. Returns 0 if it may be cut at any age, and `None` if it must stay at any age.
fn expiry_unix_ms(step: &IndexedStep, head: &HeadRow, kept: &KeptHistory) -> Option<u64> {
    let newer = head.number.checked_sub(step.number).filter(|newer| *newer > 0)?;
    if kept.steps.is_some_and(|steps| newer >= steps) || step.number < head.deleted {
        return Some(0);
    }
    let age_ms = u64::try_from(kept.age?.as_millis()).ok()?;
    step.time_unix_ms.checked_add(age_ms)?.checked_add(1)
}

/// The number of steps that one command can delete, at least one and at most `most`.
fn fitting(steps: &[IndexedStep], most: usize, head: &HeadRow, limits: &CutLimits) -> usize {
    let mut room = limits.command_bytes;
    let fits = |step: &&IndexedStep| {
        let left = room.checked_sub(step.bytes_in_cut());
        room = left.unwrap_or(0);
        left.is_some()
    };
    // A cut stops before the step that deleted the actor.
    let is_before = |step: &&IndexedStep| head.deleted == 0 || step.number < head.deleted;
    steps.iter().take(most).take_while(is_before).take_while(fits).count().max(1)
}

/// The loose objects that change if all `steps` except the last are cut, and the reason for the cut. `None` if
/// the command would be too large. A command that deletes a single step is never too large.
fn loose_before(
    reads: &dyn Reads,
    actor: &ActorKey,
    head: &HeadRow,
    steps: &[IndexedStep],
    limits: &CutLimits,
) -> Result<Option<(LooseChanges, CutReason)>, ShardStateError> {
    let is_single = steps.len() <= 2;
    if steps.last().is_some_and(|oldest| oldest.number == head.deleted) {
        // After the deletion of the actor, only its mailboxes are left. The state before the deletion is not
        // read, because it may be larger than the memory.
        let loose = LooseChanges::find(reads, actor, None, steps, (MAILBOXES_BYTES, limits))?;
        if loose.is_some() || !is_single {
            return Ok(loose.map(|loose| (loose, CutReason::Deletion)));
        }
    }
    // A step has at most 1 MiB of objects, so a command that deletes one step always fits into the log.
    let room = if is_single { usize::MAX } else { limits.command_bytes };
    let loose = LooseChanges::find(reads, actor, Some(head), steps, (room, limits))?;
    Ok(loose.map(|loose| (loose, CutReason::Retention)))
}

/// The approximate size of the packs of these steps.
fn size_of(reads: &dyn Reads, actor: &ActorKey, steps: &[ObjectId]) -> Result<u64, ShardStateError> {
    let (mut read, mut bytes) = (0, 0);
    for step in steps.iter().step_by(steps.len().div_ceil(SAMPLED_PACKS).max(1)) {
        let pack = reads.get(disk_tables::OBJECT, &keys::object(actor.token(), step))?;
        (read, bytes) = (read + 1, bytes + pack.map_or(0, |pack| pack.len() as u64));
    }
    Ok(bytes * steps.len() as u64 / read.max(1))
}

/// The size of the loose objects that the cut of a deleted actor drops without naming them. They may exceed the memory, so
/// the count ends as soon as the cut is worth the reserve.
fn dropped_bytes(reads: &dyn Reads, command: &CutCommand) -> Result<u64, ShardStateError> {
    if command.reason != CutReason::Deletion || command.from <= 1 {
        return Ok(0);
    }
    let ((from, to), enough) =
        (keys::loose_objects(command.actor.token()), WORTH as usize * command.size_hint());
    let rows = reads.scan_bytes(
        disk_tables::OBJECT,
        &from..&to,
        enough / std::mem::size_of::<ObjectId>(),
        enough,
    )?;
    Ok(rows.iter().map(|(key, row)| (key.len() + row.len()) as u64).sum())
}

#[cfg(test)]
mod tests;
