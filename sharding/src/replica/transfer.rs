//! Gives the target of a leadership transfer enough time to win its election.
//!
//! The `raft` library gives up a transfer one election timeout after its start. If the target catches up late, the
//! leader sends `TimeoutNow` just before that deadline. The leader would then accept commands again, and lose them
//! when the target is elected. So this module extends the transfer to a whole election timeout after `TimeoutNow`.
//!
//! The extension cannot repeat forever: the log does not grow during a transfer, so the target catches up only once.

use gritmesh_runtime::Instant;
use raft::prelude::MessageType;

use super::consensus::Consensus;

/// The earliest time at which this leader gives up its leadership transfer.
#[derive(Debug, Default)]
pub(super) struct TransferDeadline(Instant);

impl TransferDeadline {
    /// Restarts the deadline, because the leader is sending `TimeoutNow` to the target of the leadership transfer.
    pub(super) fn start(&mut self, now: Instant, consensus: &Consensus) {
        self.0 = now + consensus.setup().options.election_timeout();
    }

    /// Keeps the `raft` library from giving up the transfer in its next tick, if the target has time left.
    pub(super) fn handle_tick(&self, now: Instant, consensus: &mut Consensus) {
        let is_queued =
            consensus.raft().msgs.iter().any(|it| it.get_msg_type() == MessageType::MsgTimeoutNow);
        if consensus.is_transferring() && (is_queued || now < self.0) {
            let most = (consensus.setup().options.election_ticks as usize).saturating_sub(2);
            consensus.call(|raw| raw.raft.election_elapsed = raw.raft.election_elapsed.min(most));
        }
    }
}
