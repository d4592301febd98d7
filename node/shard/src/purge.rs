//! Purges a deleted actor: removes the last step and the head, so that nothing of the actor stays on the disk.
//!
//! **Problem.** After the history of a deleted actor is cut, the step that deleted it remains as a *tombstone*.
//! It is needed for exactly-once delivery: it records the last message from each sender (the inbox), to detect
//! duplicates, and the last message to each receiver (the outbox), to number the next one. An application that
//! keeps creating and deleting actors would fill its disks with tombstones.
//!
//! **Design.** The leader of the shard purges a tombstone when nothing needs it any more. No condition depends on a
//! time.
//!
//! * *The actor has no other rows:* no unacknowledged message, reminder, stored answer or dead letter, and no pause.
//! * *No sender holds a message that the actor has processed.* The leader asks the shard of each sender in the
//!   inbox to confirm this. The inbox's *cursor* for that sender, the number of its last processed message, is
//!   then unnecessary: each later delivery names the sender's first unacknowledged message.
//! * *Duplicates that are still in flight do not run.* Each delivery names the last log entry that the sender's shard
//!   had applied, and so does that shard's answer to the leader. The answers become *fences* in the purging shard's
//!   [`PurgeRecord`](crate::PurgeRecord). An actor without a cursor for a sender refuses deliveries from before the
//!   fence. The sender resends the messages that it still holds.
//! * *Sequence numbers never repeat.* The record has the highest number that a purged actor has used. Each new pair
//!   of the shard begins above that number. So if a new actor has the address of a purged one, the sequence numbers
//!   of its messages lie above the cursors that its receivers still have.
//!
//! The command is a compare-and-set on the head. If the actor has made another step, it changes nothing.
//!
//! **Deliberately absent.** The removal of the cursors that other actors keep for a purged actor: `forgetting` does
//! that with steps of their own. The removal of packs of uncommitted steps: `pack_removal` does that. The purge of
//! an actor whose inbox and outbox are too large for one cut: its last step does not count as a tombstone.

use gritmesh_runtime::{ActorAddress, Reads, Table, Token};
use gritmesh_store::{ObjectId, SortedMap, Value};

use crate::command::PurgeCommand;
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::history::STATE;
use crate::keys::{self, ActorKey};
use crate::objects::StepObjects;
use crate::rows::HeadRow;
use crate::state::read_head;
use crate::step_index::{indexed_steps, is_alone};

/// An actor cannot be purged while it has a row in one of these tables. Stored answers are checked first,
/// because they stay longest.
const OTHER_ROWS: [Table; 5] = [
    disk_tables::IDEMPOTENCY_RECORD,
    disk_tables::OUTBOX,
    disk_tables::REMINDER,
    disk_tables::DEAD_LETTER,
    disk_tables::PAUSED,
];

/// The planned purge of a tombstone, before the leader has asked the shards of the senders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedPurge {
    /// The command, without fences.
    pub command: PurgeCommand,
    /// The actors whose messages the deleted actor has processed.
    pub senders: Vec<ActorAddress>,
    /// The actors to which the deleted actor has sent messages.
    pub receivers: Vec<ActorAddress>,
}

/// Whether an actor has only its tombstone left.
///
/// # Errors
/// If the disk cannot be read.
pub fn is_purgeable(reads: &dyn Reads, actor: &ActorKey, head: &HeadRow) -> Result<bool, ShardStateError> {
    if !head.is_tombstone() {
        return Ok(false);
    }
    let (from, to) = actor.rows();
    for table in OTHER_ROWS {
        if !reads.scan(table, &from..&to, 1)?.is_empty() {
            return Ok(false);
        }
    }
    is_alone(reads, actor.token())
}

/// Plans the purge of an actor. `tokens` is the range of its shard. Returns `None` if the actor still has data
/// besides its tombstone. All reads must use the same snapshot. The work is bounded, because a tombstone's
/// inbox and outbox are small enough to fit into one log entry.
///
/// # Errors
/// If the tombstone cannot be read.
pub fn plan_purge(
    reads: &dyn Reads,
    actor: &ActorKey,
    tokens: (Token, Token),
) -> Result<Option<PlannedPurge>, ShardStateError> {
    let Some(head) = read_head(actor, reads)? else { return Ok(None) };
    if !is_purgeable(reads, actor, &head)? {
        return Ok(None);
    }
    let objects = StepObjects::of_head(reads, actor, &head)?;
    let step = objects.step();
    let core: Result<Vec<_>, _> = SortedMap::tree(&objects, Some(step.core())).iter().collect();
    // The head says that the actor was deleted. A purge cannot be undone, so also check that the state is empty.
    if core.map_err(|error| objects.explain(error))? != [(STATE.to_vec(), Value::Bytes(Vec::new()))] {
        return Ok(None);
    }
    let (inbox, outbox) = (peers(&objects, step.inbox())?, peers(&objects, step.outbox())?);
    let token = actor.token();
    let indexed = indexed_steps(reads, token, head.number, 1)?.pop().filter(|step| step.id == head.id);
    let loose = keys::loose_objects(token);
    let command = PurgeCommand {
        actor: actor.clone(),
        head: head.id,
        located: indexed.ok_or(ShardStateError::Malformed { what: "the index of a history" })?.located,
        has_loose: !reads.scan(disk_tables::OBJECT, &loose.0..&loose.1, 1)?.is_empty(),
        tokens,
        sequence: outbox.iter().map(|(_, sequence)| *sequence).max().unwrap_or(0),
        fences: Vec::new(),
    };
    let addresses = |peers: Vec<(ActorAddress, u64)>| peers.into_iter().map(|(peer, _)| peer).collect();
    Ok(Some(PlannedPurge { command, senders: addresses(inbox), receivers: addresses(outbox) }))
}

/// The actors in a mailbox, each with the sequence number of its last message.
fn peers(
    objects: &StepObjects<'_>,
    root: Option<ObjectId>,
) -> Result<Vec<(ActorAddress, u64)>, ShardStateError> {
    let mailbox = SortedMap::mailbox(objects, root);
    let peer = |(key, value): (Vec<u8>, Value)| {
        let Value::Message { sequence, .. } = value else { return None };
        Some((ActorAddress::from_key(std::str::from_utf8(&key).ok()?).ok()?, sequence))
    };
    let entries = mailbox.iter().map(|entry| entry.map_err(|error| objects.explain(error)));
    entries.map(|entry| peer(entry?).ok_or(ShardStateError::Malformed { what: "a mailbox" })).collect()
}

#[cfg(test)]
mod tests;
