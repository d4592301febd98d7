//! The two ends of a leadership transfer. The leader gives the target enough time to win its election, and avoids
//! repeating a failed transfer.
//!
//! The `raft` library gives up a transfer one election timeout after its start. If the target catches up late, the
//! leader sends `TimeoutNow` just before that deadline. The leader would then accept commands again, and lose them
//! when the target is elected. So this module extends the transfer to a whole election timeout after `TimeoutNow`.
//!
//! The extension cannot repeat forever: the log does not grow during a transfer, so the target catches up only once.
//!
//! A voter whose disk is full or stalls still answers heartbeats, and may lack only one entry. A transfer to it fails,
//! and stops the shard for an election timeout. So the next target must have the entries that the last transfer needed.

use gritmesh_runtime::Instant;
use raft::StateRole;
use raft::prelude::MessageType;

use super::consensus::Consensus;
use super::lease::Lease;
use super::member::ReplicaId;
use super::message::{HeartbeatRound, Message};

/// The last leadership transfer that this replica has begun.
#[derive(Debug, Default)]
pub(super) struct LastTransfer {
    /// The earliest time at which this leader gives up the transfer.
    deadline: Instant,
    /// The last log entry that the target needed to take over.
    needed: u64,
}

impl LastTransfer {
    /// Records that a transfer begins. Its target needs the whole log.
    pub(super) fn begin(&mut self, consensus: &Consensus) {
        self.needed = consensus.raft().raft_log.last_index();
    }

    /// Whether a follower has all entries that the last transfer needed.
    pub(super) fn is_possible_for(&self, replica: ReplicaId, consensus: &Consensus) -> bool {
        let raft = consensus.raft();
        // Another leader may have shortened the log since the transfer.
        let needed = self.needed.min(raft.raft_log.last_index());
        raft.prs().get(replica.0).is_some_and(|progress| progress.matched >= needed)
    }

    /// Restarts the deadline, because the leader is sending `TimeoutNow` to the target of the leadership transfer.
    pub(super) fn restart_deadline(&mut self, now: Instant, consensus: &Consensus) {
        self.deadline = now + consensus.setup().options.election_timeout();
    }

    /// Keeps the `raft` library from giving up the transfer in its next tick, if the target has time left.
    pub(super) fn handle_tick(&self, now: Instant, consensus: &mut Consensus) {
        let is_queued =
            consensus.raft().msgs.iter().any(|it| it.get_msg_type() == MessageType::MsgTimeoutNow);
        if consensus.is_transferring() && (is_queued || now < self.deadline) {
            let most = (consensus.setup().options.election_ticks as usize).saturating_sub(2);
            consensus.call(|raw| raw.raft.election_elapsed = raw.raft.election_elapsed.min(most));
        }
    }
}

/// Leadership transfers to this replica.
#[derive(Default)]
pub(super) struct IncomingTransfer {
    /// The transfer that made this replica start its last election.
    accepted: Option<HeartbeatRound>,
    /// A `TimeoutNow` message and its heartbeat round. It waits until the whole log is durable and applied.
    pending: Option<(Message, u64)>,
}

impl IncomingTransfer {
    pub(super) const fn accepted(&self) -> Option<HeartbeatRound> {
        self.accepted
    }

    /// Handles `TimeoutNow`, the last message of a transfer: this replica starts an election. It ignores the message if
    /// it has seen a heartbeat round newer than `round`.
    pub(super) fn handle_timeout_now(
        &mut self,
        now: Instant,
        (message, round): (Message, u64),
        is_persisted: bool,
        lease: &Lease,
        consensus: &mut Consensus,
    ) {
        let raft = consensus.raft();
        let of_leader = message.term == raft.term && raft.leader_id == message.header.from.0;
        let transfer = HeartbeatRound { term: message.term, round };
        let accepted = lease.accepts(Some(transfer)) && lease.may_vote(now, Some(transfer));
        if !of_leader || raft.state != StateRole::Follower || !accepted {
            return;
        }
        if !is_persisted || raft.raft_log.committed > raft.raft_log.applied {
            // The transfer waits, because the last entries are not yet durable or not yet applied. The `raft`
            // library allows no election while a configuration change is unapplied.
            self.pending = Some((message, round));
            return;
        }
        self.accepted = Some(transfer);
        consensus.step(message, false);
    }

    /// Takes the message that waits, so that the caller can handle it again.
    pub(super) const fn take_pending(&mut self) -> Option<(Message, u64)> {
        self.pending.take()
    }
}
