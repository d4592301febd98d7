//! A leader sends no entries to followers with full disks, as long as it can commit without them.
//!
//! **Problem.** A shard keeps accepting commands while a majority of its voters has room. Their entries would use up
//! the last free space of the other voters, which these nodes need to vote, to free space and to restart.
//!
//! **Design.** The leader pauses the replication to a full voter. The voter still gets heartbeats, so it starts no
//! election, and its answers count for the lease. It catches up like any lagging follower once it has room, or once
//! the leader needs it: if it should lead, or if the voters with room are no majority or do not acknowledge an entry
//! within an election timeout. To Raft, a pause is only a delay of messages.
//!
//! **Deliberately absent.** Pauses for learners. They start with a snapshot, which waits for room by itself.

use std::collections::BTreeSet;

use gritmesh_runtime::{Instant, NodeId};
use raft::ProgressState;
use raft::prelude::MessageType;

use super::consensus::Consensus;
use super::member::{MemberRole, ReplicaId};
use super::message::Message;

/// The members that report a full disk, and those of them that get no entries.
#[derive(Debug, Default)]
pub(super) struct FullFollowers {
    full: BTreeSet<ReplicaId>,
    paused: BTreeSet<ReplicaId>,
    /// An entry that a majority of voters with room has yet to acknowledge, and since when.
    awaited: Option<(u64, Instant)>,
    /// Whether that entry is overdue.
    is_overdue: bool,
    /// The full voter that should take over the leadership, and when the caller last asked for that.
    successor: Option<(ReplicaId, Instant)>,
}

impl FullFollowers {
    pub(super) fn set_full(&mut self, node: NodeId, is_full: bool, consensus: &Consensus) {
        if is_full {
            self.full.extend(consensus.config().on(node).map(|member| member.replica));
        } else {
            self.full.retain(|it| consensus.config().member(*it).is_some_and(|member| member.node != node));
        }
    }

    /// Lets a full voter catch up for an election timeout, because it should take over the leadership.
    pub(super) fn prepare_transfer(&mut self, now: Instant, to: ReplicaId) {
        if self.full.contains(&to) {
            self.successor = Some((to, now));
        }
    }

    /// Whether the voters with room would be a majority, but too few of them acknowledge entries.
    pub(super) const fn is_majority_overdue(&self) -> bool {
        self.is_overdue
    }

    /// Passes a heartbeat answer to the `raft` library. The answer of a paused follower only counts as a sign of life,
    /// because the library would copy entries or ask for a snapshot each time.
    pub(super) fn handle_heartbeat_answer(&self, answer: Message, consensus: &mut Consensus) {
        let from = answer.header.from;
        if !self.paused.contains(&from) || answer.term != consensus.raft().term {
            return consensus.step(answer, false);
        }
        consensus.call(|raw| raw.raft.mut_prs().get_mut(from.0).map(|it| it.recent_active = true));
    }

    /// Pauses and resumes followers. Must be called before the `raft` library's messages are sent.
    pub(super) fn update(&mut self, now: Instant, consensus: &mut Consensus) {
        let paused = self.choose(now, consensus);
        if paused.is_empty() && self.paused.is_empty() {
            return;
        }
        if consensus.leads() {
            paused.iter().for_each(|replica| pause(*replica, consensus));
            self.paused.difference(&paused).for_each(|replica| resume(*replica, consensus));
        }
        self.paused = paused;
    }

    /// The full voters that the leader does not need now.
    fn choose(&mut self, now: Instant, consensus: &Consensus) -> BTreeSet<ReplicaId> {
        let (raft, config) = (consensus.raft(), consensus.config());
        let votes = |it: &ReplicaId| config.member(*it).is_some_and(|it| it.role != MemberRole::Learner);
        let last = raft.raft_log.last_index();
        // The leader's own slow disk is no reason to use a reserve, because nothing is acknowledged without that disk.
        let matched = |it: ReplicaId| match it == consensus.id() {
            true => Some(last),
            false => raft.prs().get(it.0).filter(|_| !self.full.contains(&it)).map(|it| it.matched),
        };
        let applies = consensus.leads() && self.full.iter().any(votes);
        let majority = applies.then(|| config.majority(consensus.members().quarantined(), matched));
        let Some(acknowledged) = majority.flatten() else {
            (self.awaited, self.is_overdue) = (None, false);
            return BTreeSet::new();
        };
        let awaited = self.awaited.filter(|(index, _)| acknowledged < last.min(*index));
        self.awaited = awaited.or_else(|| (acknowledged < last).then_some((last, now)));
        let patience = consensus.setup().options.election_timeout();
        self.is_overdue = self.awaited.is_some_and(|(_, since)| now - since >= patience);
        let successor = self.successor.filter(|(_, since)| now - *since < patience).map(|(it, _)| it);
        let is_needed =
            |it: &ReplicaId| self.is_overdue || raft.lead_transferee == Some(it.0) || successor == Some(*it);
        self.full.iter().copied().filter(|it| votes(it) && !is_needed(it)).collect()
    }
}

/// Stops the replication. An acknowledgement that was under way may have restarted it.
fn pause(replica: ReplicaId, consensus: &mut Consensus) {
    consensus.call(|raw| {
        raw.raft.msgs.retain(|it| it.to != replica.0 || it.get_msg_type() != MessageType::MsgAppend);
        let Some(progress) = raw.raft.mut_prs().get_mut(replica.0) else { return };
        if progress.state == ProgressState::Replicate {
            progress.become_probe();
        }
        progress.pause();
    });
}

fn resume(replica: ReplicaId, consensus: &mut Consensus) {
    consensus.call(|raw| {
        let Some(progress) = raw.raft.mut_prs().get_mut(replica.0) else { return };
        progress.resume();
        raw.raft.send_append(replica.0);
    });
}
