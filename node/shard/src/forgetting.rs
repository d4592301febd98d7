//! Lets an actor with many peers forget the quiet ones: removes their entries from its two mailboxes.
//!
//! **Problem.** An actor has a cursor for each sender, and a counter for each receiver. If it talks to ever new actors,
//! its mailboxes grow forever.
//!
//! **Design.** The shard's [`PurgeRecord`](crate::PurgeRecord) takes the place of these entries, as it does for a
//! purged actor. The leader works in portions, and in this order:
//!
//! ```text
//!   quiet_peers ──► ask each sender's shard ──► ReleasedPeers ──► Command::Fence ──► disk ──► a step of the actor
//! ```
//!
//! The step removes only entries that have not changed since they were read, and only if the record on the disk
//! covers them. Fences and sequence numbers only grow, so any time may pass between two stages. Decision 0034 has the
//! whole argument.
//!
//! **Deliberately absent.** The question whether a peer still exists. A living peer can be forgotten as safely as a
//! purged one.

use std::time::Duration;

use gritmesh_runtime::{ActorAddress, Reads, Token, limits};
use gritmesh_store::{ObjectId, SortedMap, Value};

use crate::command::{Fence, FenceCommand};
use crate::error::ShardStateError;
use crate::keys::ActorKey;
use crate::objects::StepObjects;
use crate::rows::HeadRow;
use crate::state::read_head;
use crate::step_index::{indexed_steps, is_alone};

limits! {
    /// Limits of the forgetting of peers.
    pub struct ForgettingLimits in "forgetting" {
        /// An actor forgets its quiet peers if its two mailboxes together have more entries than this. That many take
        /// about 100 KB, and fit into a tombstone that can be purged.
        peers: u64 = 1_000, small ["0", "2", "8"];
        /// The peers of an actor that has made fewer steps are not counted. Counting reads a step, and most actors
        /// have short histories.
        steps: u64 = 100, small ["0", "5"];
        /// A peer is quiet if its entry has not changed for this long. A node also pauses this long after it has
        /// checked all its actors. So a pair in use is not forgotten again and again.
        quiet: Duration = Duration::from_secs(60), small ["100ms", "1s"];
        /// Number of entries of each mailbox that one step may remove. The step rewrites the nodes of these entries,
        /// and they must fit into a pack even if the addresses are long.
        portion: usize = 256, small ["1", "3"];
        /// Number of senders whose shards are asked at the same time. The questions compete with the calls of clients.
        asked_at_once: usize = 16, small ["1", "2"];
        /// If an actor can forget none of its quiet peers, the number of rounds until the next attempt doubles, up to
        /// this many. A higher limit would save little more, and a repaired actor would wait longer.
        retry_rounds: u64 = 16, small ["1", "2"];
    }
}

/// Another actor, with the sequence number of the last message to or from it.
pub type LastOfPeer = (ActorAddress, u64);

/// The quiet peers in one portion of an actor's mailboxes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuietPeers {
    /// The quiet entries of the inbox.
    pub senders: Vec<LastOfPeer>,
    /// The quiet entries of the outbox.
    pub receivers: Vec<LastOfPeer>,
    /// The key at which the next portion begins. `None` after the last portion.
    pub next: Option<Vec<u8>>,
}

/// The quiet peers of one actor whose pairs were [released](crate::Delivery::released_at) after their entries were read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReleasedPeers {
    senders: Vec<LastOfPeer>,
    receivers: Vec<LastOfPeer>,
    /// The highest fence of each shard of the senders.
    fences: Vec<Fence>,
}

impl ReleasedPeers {
    /// Adds a sender, with the fence that its shard has named.
    pub fn add_sender(&mut self, sender: LastOfPeer, fence: Fence) {
        self.senders.push(sender);
        match self.fences.iter_mut().find(|known| known.tokens == fence.tokens) {
            Some(known) => known.index = known.index.max(fence.index),
            None => self.fences.push(fence),
        }
    }

    /// Adds a receiver for which the actor's own shard holds no message.
    pub fn add_receiver(&mut self, receiver: LastOfPeer) {
        self.receivers.push(receiver);
    }

    /// The number of senders and receivers.
    pub const fn count(&self) -> usize {
        self.senders.len() + self.receivers.len()
    }

    /// The command that must be on the disk before the actor forgets these peers. `tokens` is the range of its shard.
    pub fn command(&self, tokens: (Token, Token)) -> FenceCommand {
        FenceCommand { tokens, sequence: self.sequence(), fences: self.fences.clone() }
    }

    /// The highest sequence number of the messages to the receivers.
    pub(crate) fn sequence(&self) -> u64 {
        self.receivers.iter().map(|(_, sequence)| *sequence).max().unwrap_or(0)
    }

    pub(crate) fn fences(&self) -> &[Fence] {
        &self.fences
    }

    pub(crate) fn senders(&self) -> &[LastOfPeer] {
        &self.senders
    }

    pub(crate) fn receivers(&self) -> &[LastOfPeer] {
        &self.receivers
    }
}

/// Reads the portion of an actor's mailboxes that begins at the key `from`, which is empty for the first portion.
/// Returns `None` if the actor is deleted, or has too few peers for a first portion. All reads must use the same
/// snapshot.
///
/// # Errors
/// If the history cannot be read.
pub fn quiet_peers(
    reads: &dyn Reads,
    actor: &ActorKey,
    from: &[u8],
    now_unix_ms: u64,
    limits: &ForgettingLimits,
) -> Result<Option<QuietPeers>, ShardStateError> {
    let Some(head) = read_head(actor, reads)? else { return Ok(None) };
    if is_deleted(&head) || head.number < limits.steps {
        return Ok(None);
    }
    let newest = StepObjects::of_head(reads, actor, &head)?;
    let (inbox, outbox) = (newest.step().inbox(), newest.step().outbox());
    let count = |root| SortedMap::mailbox(&newest, root).len().map_err(|error| newest.explain(error));
    let has_few = from.is_empty() && count(inbox)? + count(outbox)? <= limits.peers;
    // Actors with the same token share the index of their steps.
    if has_few || !is_alone(reads, actor.token())? {
        return Ok(None);
    }
    let portion = limits.portion.max(1);
    let read = |root| {
        let mailbox = SortedMap::mailbox(&newest, root);
        let entries: Result<Vec<(Vec<u8>, Value)>, _> =
            mailbox.entries_from(from).take(portion + 1).collect();
        entries.map_err(|error| newest.explain(error))
    };
    let (mut senders, mut receivers) = (read(inbox)?, read(outbox)?);
    // Both mailboxes stop at the same key, so one step removes both entries of a peer.
    let next =
        senders.get(portion).into_iter().chain(receivers.get(portion)).map(|(key, _)| key).min().cloned();
    for entries in [&mut senders, &mut receivers] {
        entries.retain(|(key, _)| next.as_ref().is_none_or(|next| key < next));
    }
    let quiet_since_ms = now_unix_ms.saturating_sub(limits.quiet.as_millis() as u64);
    let earlier = StepObjects::read(reads, actor, &step_at(reads, actor, &head, quiet_since_ms)?)?;
    let senders = unchanged(senders, &earlier, earlier.step().inbox())?;
    let receivers = unchanged(receivers, &earlier, earlier.step().outbox())?;
    Ok(Some(QuietPeers { senders, receivers, next }))
}

/// Whether a head shows that its step has deleted the actor.
pub fn is_deleted(head: &HeadRow) -> bool {
    head.deleted == head.number || HeadRow { remainder: None, ..*head }.is_tombstone()
}

/// The step that was the newest one at a time, or the oldest kept step if all are newer.
fn step_at(
    reads: &dyn Reads,
    actor: &ActorKey,
    head: &HeadRow,
    time_unix_ms: u64,
) -> Result<ObjectId, ShardStateError> {
    let step = |number: u64| {
        let step = indexed_steps(reads, actor.token(), number, 1)?.pop();
        step.ok_or(ShardStateError::Malformed { what: "the index of a history" })
    };
    let (mut from, mut to) = (head.oldest(), head.number);
    while from < to {
        let middle = to - (to - from) / 2;
        if step(middle)?.time_unix_ms <= time_unix_ms { from = middle } else { to = middle - 1 }
    }
    Ok(step(from)?.id)
}

/// The entries that the mailbox `root` of an earlier step has, too.
fn unchanged(
    entries: Vec<(Vec<u8>, Value)>,
    earlier: &StepObjects<'_>,
    root: Option<ObjectId>,
) -> Result<Vec<LastOfPeer>, ShardStateError> {
    let (mailbox, mut found) = (SortedMap::mailbox(earlier, root), Vec::new());
    for (key, value) in entries {
        let before = mailbox.get(&key).map_err(|error| earlier.explain(error))?;
        let peer = std::str::from_utf8(&key).ok().and_then(|key| ActorAddress::from_key(key).ok());
        let (Some(peer), Value::Message { sequence, .. }) = (peer, &value) else {
            return Err(ShardStateError::Malformed { what: "a mailbox" });
        };
        if before.as_ref() == Some(&value) {
            found.push((peer, *sequence));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests;
