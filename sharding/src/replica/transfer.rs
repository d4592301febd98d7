//! Gives the target of a leadership transfer enough time to win its election, and avoids repeating a failed transfer.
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
use raft::prelude::MessageType;

use super::consensus::Consensus;
use super::member::ReplicaId;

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
