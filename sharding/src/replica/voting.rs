//! Connects elections with a follower's promise. The `raft` library only counts ticks, but a promise ends at a time.

use gritmesh_runtime::Instant;
use raft::Raft;

use super::consensus::Consensus;
use super::lease::Lease;
use super::log::Log;
use super::message::{HeartbeatRound, Message};

/// Passes a request for a vote or a pre-vote to the `raft` library, if this replica may vote.
pub(super) fn handle_vote_request(
    now: Instant,
    message: Message,
    transfer: Option<HeartbeatRound>,
    lease: &Lease,
    consensus: &mut Consensus,
) {
    if consensus.log().base().0 == 0 {
        // Every voter had the whole log when it was promoted. So a replica without a log is not a voter,
        // or has lost its records, and must not vote.
        return;
    }
    if consensus.setup().options.sabotage.promises_nothing() {
        return consensus.step(message, true);
    }
    if lease.may_vote(now, transfer) {
        consensus.step(message, lease.accepts(transfer));
    }
}

/// Skips the fixed part of the election timeout, which lets the leader's lease end. The random part remains.
pub(super) fn skip_fixed_timeout(raft: &mut Raft<Log>) {
    raft.election_elapsed = raft.election_elapsed.max(raft.election_timeout());
}
