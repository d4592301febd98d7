//! Detects that this replica was removed from its shard.
//!
//! The leader notifies the removed replica only once, and that message may get lost. So a replica that has
//! had no leader for a long time asks the members that it knows. They may have been removed too, so it also
//! asks the nodes that hold the shard according to the shard table.

use gritmesh_runtime::{Epoch, Instant, NodeId};

use super::consensus::Consensus;
use super::member::ReplicaId;
use super::message::{Body, Message, MessageError, MessageHeader};
use super::outbox::Outbox;
use super::tombstone::Tombstone;

/// The replica's knowledge about its own removal.
#[derive(Debug)]
pub(super) struct Removal {
    removed: bool,
    /// Whether the removal must still be reported to the caller.
    unreported: bool,
    /// The committed entry that proves the removal, if another replica reported it.
    entry: Option<(u64, u64)>,
    /// When the replica last heard from a leader or asked whether it was removed.
    last_contact: Instant,
}

impl Removal {
    pub(super) const fn new(now: Instant) -> Self {
        Self { removed: false, unreported: false, entry: None, last_contact: now }
    }

    pub(super) const fn is_removed(&self) -> bool {
        self.removed
    }

    /// Records that the replica has applied the entry that removes it. The same `Progress` reports the
    /// removal to the caller.
    pub(super) const fn note_applied(&mut self) {
        self.removed = true;
    }

    /// Returns whether the removal must still be reported to the caller, and marks it as reported.
    pub(super) const fn take_unreported(&mut self) -> bool {
        std::mem::replace(&mut self.unreported, false)
    }

    /// Resets the timer for removal queries, because the replica has heard from a leader or was just woken.
    pub(super) const fn note_leader_contact(&mut self, now: Instant) {
        self.last_contact = now;
    }

    /// The tombstone for this replica. If the replica has no data, the tombstone contains no id, so that the same id
    /// can join again. The report of its removal may have been false: a member that has not learned of the addition yet
    /// sends such a report, and a replica without data cannot tell that the report is outdated.
    pub(super) fn tombstone(&self, consensus: &Consensus) -> Tombstone {
        let (replica, epoch) = match has_no_data(consensus) {
            true => (ReplicaId(0), Epoch(0)),
            false => (consensus.id(), consensus.members().epoch()),
        };
        Tombstone { replica, epoch, applied: self.entry.unwrap_or_else(|| consensus.applied()) }
    }

    /// Handles a message that is addressed to another replica id on this node. If a leader with a newer epoch
    /// sent it, the node was removed and added again, so this replica was removed.
    pub(super) fn handle_message_to_successor(
        &mut self,
        consensus: &Consensus,
        header: &MessageHeader,
    ) -> Result<(), MessageError> {
        if !header.is_from_leader() || header.epoch <= consensus.members().epoch() {
            return Err(MessageError::Misdirected);
        }
        self.set_removed();
        Ok(())
    }

    /// Handles a member's report that a committed entry removed this replica.
    pub(super) fn handle_removal_notice(
        &mut self,
        consensus: &Consensus,
        (from, epoch): (ReplicaId, Epoch),
        entry: (u64, u64),
    ) {
        let members = consensus.members();
        // The report counts only if its sender has a newer epoch than this replica. A sender with an older
        // epoch may not know yet that this replica was added.
        if epoch > members.epoch() && members.node_of(from).is_some() {
            // The tombstone gets this replica's own epoch, not the sender's. The node may have been added again
            // since the removal, and a tombstone with the newer epoch would keep the new replica from joining.
            self.entry = Some(entry).filter(|entry| entry.0 > consensus.applied().0);
            self.set_removed();
        }
    }

    /// Asks the other replicas whether this one was removed, if it has had no leader for a long time.
    pub(super) fn query_if_leaderless(&mut self, now: Instant, consensus: &Consensus, outbox: &mut Outbox) {
        let setup = consensus.setup();
        let patience = setup.options.election_timeout() * setup.limits.ask_after_elections;
        if consensus.leads() || now - self.last_contact < patience {
            return;
        }
        self.last_contact = now;
        if is_blank(consensus) {
            // This replica was added, but never heard from the leader again, and knows no member that it
            // could ask. It has no data, so it removes itself. A leader that still needs it creates it again.
            return self.set_removed();
        }
        // The shard table names only nodes, not the ids of their replicas. So the id in the message is a
        // guess. The receiver answers a removal query even if the id is wrong.
        let later = |node: NodeId| (ReplicaId::of(node, setup.shard, Epoch(0)), node);
        let members = consensus.members();
        let asked = members.all().chain(members.unknown_holders().map(later));
        for (replica, node) in asked.filter(|(_, node)| *node != setup.me) {
            let query = consensus.message(replica, consensus.raft().term, Body::RemovalQuery);
            outbox.send(node, query.encode());
        }
    }

    const fn set_removed(&mut self) {
        (self.removed, self.unreported) = (true, true);
    }
}

/// Answers a replica that does not know yet that it was removed.
pub(super) fn answer_former_member(
    consensus: &Consensus,
    outbox: &mut Outbox,
    from: NodeId,
    message: &Message,
) {
    let header = &message.header;
    let config = consensus.config();
    let asks = match message.body {
        Body::RemovalQuery | Body::Vote { .. } => true,
        // A quarantined replica may not know its own epoch. It trusts that of the answer, so this one must be applied.
        Body::Quarantined => consensus.members().epoch() == config.epoch,
        _ => false,
    };
    if asks && header.epoch < config.epoch && config.member(header.from).is_none() {
        let (commit, commit_term) = consensus.config_entry();
        let removed = Body::Removed { commit, commit_term };
        outbox.send(from, consensus.message(header.from, 0, removed).encode());
    }
}

/// Whether a replica has no log, has not voted, and has heard from no leader since it started. Such a replica can
/// be dropped without a loss. Messages from other replicas do not count, because their senders may be removed too.
fn is_blank(consensus: &Consensus) -> bool {
    consensus.members().epoch() == Epoch(0) && has_no_data(consensus)
}

/// Whether a replica has no log and has not voted.
fn has_no_data(consensus: &Consensus) -> bool {
    let raft = consensus.raft();
    raft.raft_log.last_index() == 0 && raft.vote == 0
}
