//! Refills a follower that has lost entries that it acknowledged.
//!
//! **Problem.** A node may start on an old copy of its data directory. A leader that still remembers the node's
//! acknowledgements never sends those entries again, so the shard has one copy too few. Its heartbeats even commit them.
//! If the copy has other entries at these indexes, it would apply the wrong ones.
//!
//! **Design.** A follower believes the commit index of a heartbeat only if its log ends with an entry of the leader's
//! term, and reaches that index. Otherwise it reports the end of its log, as a rejection of the index 0, which no append
//! causes. If the follower has acknowledged more than that, the leader forgets its acknowledgements, and probes it as
//! after an election. Forgetting is always safe. Leaders of earlier releases refill it only with their next entry.
//!
//! **Deliberately absent.** Abstention from elections. The follower may vote before any leader reaches it, so an old copy
//! can still lose acknowledged entries. A quarantine would not prevent that either, but could cost the shard its majority.

use gritmesh_runtime::NodeId;
use raft::ProgressState;

use super::consensus::Consensus;
use super::message::{Body, Message, MessageError};
use super::outbox::Outbox;

/// Reports the end of the log if a heartbeat commits entries that may differ from the leader's. The heartbeat then
/// commits nothing, and keeps the follower awake.
///
/// # Errors
/// If the heartbeat commits entries that the log lacks. The caller must still handle it: a leader of an earlier release
/// may need the answer for its lease.
pub(super) fn check_heartbeat(
    consensus: &Consensus,
    outbox: &mut Outbox,
    from: NodeId,
    message: &mut Message,
) -> Result<(), MessageError> {
    let Body::Heartbeat { commit, hibernate, .. } = &mut message.body else { return Ok(()) };
    let log = &consensus.raft().raft_log;
    if message.term < consensus.raft().term || *commit <= log.committed {
        return Ok(());
    }
    let (last, log_term) = (log.last_index(), log.last_term());
    if *commit <= last && log_term == message.term {
        return Ok(());
    }
    let report = Body::AppendAnswer { index: 0, commit: 0, reject: true, hint: last, log_term };
    outbox.send(from, consensus.message(message.header.from, message.term, report).encode());
    let acknowledged = std::mem::replace(commit, log.committed);
    *hibernate = false;
    if acknowledged > last { Err(MessageError::EntriesLost { acknowledged, last }) } else { Ok(()) }
}

/// Handles a follower's answer to an append, or its report of the end of its log.
pub(super) fn handle_append_answer(consensus: &mut Consensus, answer: Message) {
    let Body::AppendAnswer { index: 0, reject: true, hint: last, log_term, .. } = answer.body else {
        return consensus.step(answer, false);
    };
    let (raft, from) = (consensus.raft(), answer.header.from.0);
    let Some(progress) = raft.prs().get(from) else { return };
    // A snapshot replaces the whole log anyway. The target of a transfer would prolong it each time that it catches up.
    let can_wait = progress.state == ProgressState::Snapshot || raft.lead_transferee == Some(from);
    if !consensus.leads() || answer.term != raft.term || can_wait {
        return;
    }
    // A follower that catches up reports too, but it has all that it has acknowledged. If that entry is truncated, its
    // term is unknown, and the follower gets a snapshot in any case.
    if last >= progress.matched && log_term >= raft.raft_log.term(progress.matched).unwrap_or(0) {
        return;
    }
    let next = last.min(raft.raft_log.last_index()) + 1;
    consensus.call(|raw| {
        if let Some(progress) = raw.raft.mut_prs().get_mut(from) {
            progress.become_probe();
            (progress.matched, progress.next_idx) = (0, next);
        }
    });
}
