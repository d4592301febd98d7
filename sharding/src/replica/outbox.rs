//! The outgoing changes and messages of a replica. Some messages must wait until certain writes are durable.
//!
//! The `raft` library numbers its results. If a result must be synced, the caller confirms its number with
//! [`Replica::handle_persisted`](super::Replica::handle_persisted). Other results count as durable as soon
//! as all earlier syncs are complete.
//!
//! A leader's messages wait until its term is durable, but not for its log. If they did not wait for the
//! term, a sole voter that crashes could start the same term twice, because it needs no other vote. A
//! follower's messages wait until the state that they acknowledge is durable. Heartbeat answers wait
//! only for the term, and all other messages also wait for the log.

use std::collections::VecDeque;

use gritmesh_runtime::{Change, NodeId, ShardId};
use raft::prelude::{EntryType, HardState, MessageType, Ready};

use super::consensus::Consensus;
use super::progress::Progress;
use super::record::{self, Field};

/// Outgoing changes and messages.
#[derive(Debug)]
pub(super) struct Outbox {
    /// Changes that the next `Progress` will contain.
    changes: Vec<Change>,
    /// Messages that the next `Progress` will contain.
    messages: Vec<(NodeId, Vec<u8>)>,
    /// Messages that wait for the disk. Each has the number of the batch that must be durable first.
    parked: VecDeque<(u64, NodeId, Vec<u8>)>,
    parked_max: usize,
    /// All batches up to this number are durable.
    persisted: u64,
    /// The number of the newest batch that must be synced.
    to_sync: u64,
    /// The number of the newest batch that contains a new term or vote.
    hard: u64,
    /// The newest term and vote that were passed to the disk.
    voted: (u64, u64),
}

impl Outbox {
    /// Creates the outbox of a replica whose disk has this term and vote.
    pub(super) fn new(voted: (u64, u64), parked_max: usize) -> Self {
        let (changes, messages, parked) = (Vec::new(), Vec::new(), VecDeque::new());
        Self { changes, messages, parked, parked_max, persisted: 0, to_sync: 0, hard: 0, voted }
    }

    /// Adds a change to the next batch.
    pub(super) fn write(&mut self, change: Change) {
        self.changes.push(change);
    }

    /// Sends a message that need not wait for the disk.
    pub(super) fn send(&mut self, to: NodeId, bytes: Vec<u8>) {
        self.messages.push((to, bytes));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.messages.is_empty()
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    pub(super) fn drain(&mut self, progress: &mut Progress) {
        progress.changes = std::mem::take(&mut self.changes);
        progress.messages = std::mem::take(&mut self.messages);
    }

    /// Writes the term and the vote, if they have changed.
    pub(super) fn write_hard(&mut self, shard: ShardId, ready: &Ready, progress: &mut Progress) {
        let Some(hard) = ready.hs() else { return };
        if (hard.term, hard.vote) == self.voted {
            // Only the commit index has changed. It needs no write, because a restarted replica uses its applied index
            // as the commit index. That is not enough for configuration changes, see `commit_with_change`.
            return;
        }
        self.voted = (hard.term, hard.vote);
        progress.voted = true;
        self.hard = ready.number();
        progress.changes.push(put_hard(shard, hard));
    }

    /// Requests a sync of the batch with this number.
    pub(super) fn sync(&mut self, number: u64, progress: &mut Progress) {
        progress.sync = true;
        progress.number = Some(number);
        self.to_sync = number;
    }

    /// Whether all batches that must be synced are durable.
    pub(super) fn is_synced(&self) -> bool {
        self.to_sync <= self.persisted
    }

    /// Records that the batch with this number and all earlier ones are durable, and releases the messages
    /// that waited for them.
    pub(super) fn handle_persisted(&mut self, number: u64) {
        self.persisted = self.persisted.max(number);
        // The queue keeps its buffer, because a follower parks an answer for every write.
        for _ in 0..self.parked.len() {
            let (needs, to, bytes) = self.parked.pop_front().expect("the queue has a front");
            if needs <= self.persisted {
                self.messages.push((to, bytes));
            } else {
                self.parked.push_back((needs, to, bytes));
            }
        }
    }

    /// The number of the batch that must be durable before a message may leave.
    pub(super) fn needs(&self, leads: bool, kind: MessageType) -> u64 {
        match kind {
            _ if leads => self.hard,
            MessageType::MsgHeartbeatResponse => self.hard,
            _ => self.to_sync,
        }
    }

    /// Sends a message as soon as the batch with the number `needs` is durable.
    pub(super) fn dispatch(&mut self, needs: u64, to: NodeId, bytes: Vec<u8>, progress: &mut Progress) {
        if needs <= self.persisted {
            progress.messages.push((to, bytes));
        } else if self.parked.len() < self.parked_max {
            self.parked.push_back((needs, to, bytes));
        }
    }
}

/// Returns a write that stores the commit index, if the new entries contain a configuration change.
///
/// A replica that catches up may get several configuration changes at once, and crash before it has applied them.
/// Without the commit index, it would start an election among voters that are several configurations old. Their
/// majority need not overlap with a majority of the current voters. With the commit index, the replica first
/// applies all configuration changes but the last one.
pub(super) fn commit_with_change(consensus: &Consensus, ready: &Ready) -> Option<Change> {
    let raft = consensus.raft();
    // If all committed entries are applied, the commit index need not be written: the stored applied index equals it.
    let is_ahead = raft.raft_log.committed > consensus.applied().0;
    let has_change = ready.entries().iter().any(|it| it.get_entry_type() == EntryType::EntryConfChangeV2);
    (is_ahead && has_change).then(|| put_hard(consensus.setup().shard, &raft.hard_state()))
}

/// The change that writes the term, the vote and the commit index.
pub(super) fn put_hard(shard: ShardId, hard: &HardState) -> Change {
    record::put_field(shard, Field::Hard, |writer| writer.u64(hard.term).u64(hard.vote).u64(hard.commit))
}
