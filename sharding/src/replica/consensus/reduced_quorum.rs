//! Elections and commits while a voter is in quarantine.
//!
//! **Problem.** One of two voters finds its records damaged. A majority of two voters is both of them. So the
//! intact voter could neither be elected nor remove the damaged one, although its disk has everything that
//! the two agreed on.
//!
//! **Design.** A voter reports its quarantine only after it has durably recorded that it will never vote or
//! acknowledge again, see [`quarantine`](super::super::quarantine). From then on, *half of an even number of
//! voters is enough*, if that half consists of intact voters. Such a half shares a voter with every majority
//! that ever decided anything. Any two intact halves also share a voter: two disjoint halves would cover all
//! voters, including the damaged one. With an odd number of voters, the intact voters must still form a majority.
//!
//! This argument holds for decisions of one set of voters. A candidate with an old configuration could lack
//! decisions of newer voters. So if the log contains configuration changes that are not yet applied, the
//! voters of these configurations must agree too. That covers all newer voters: a majority of the old voters
//! committed the change, so at least one voter of the half has it in its log. The `raft` library asks only
//! the voters of the applied configuration for their votes, so this module asks the others.
//!
//! The library only counts majorities. So when half of the voters have granted a vote or acknowledged an
//! entry, this module passes the same answers to the library on behalf of the quarantined voters.
//!
//! **Deliberately absent.** Recovery if two of three voters are damaged, or a sole voter is: the damaged
//! disks may have had the only copy of an acknowledged entry. The same holds for the only old voter of a joint
//! configuration. It commits alone until it has applied that configuration, so it may have committed later entries too.

use std::collections::BTreeSet;

use raft::prelude::{EntryType, Message as RaftMessage, MessageType};
use raft::{GetEntriesContext, StateRole};

use super::Consensus;
use crate::replica::member::{Config, Reconfiguration, ReplicaId};
use crate::replica::message::{Body, Message};

/// The members that granted their vote to this replica in one election or pre-vote.
#[derive(Debug, Default)]
pub(super) struct Granted {
    /// The term of the election, and whether it is a pre-vote.
    of: (u64, bool),
    by: BTreeSet<ReplicaId>,
}

impl Consensus {
    /// Handles a voter's answer to a candidate.
    pub(crate) fn handle_vote_answer(&mut self, message: Message) {
        let from = message.header.from;
        if let Body::VoteAnswer { pre, reject: false, .. } = message.body
            && self.config().member(from).is_some()
        {
            let of = (message.term, pre);
            if self.granted.of != of {
                self.granted = Granted { of, by: BTreeSet::new() };
            }
            self.granted.by.insert(from);
        }
        self.step(message, false);
    }

    /// Votes and acknowledges on behalf of the quarantined voters, if enough intact voters have done so.
    pub(crate) fn act_for_quarantined(&mut self) {
        if self.members.quarantined().is_empty() {
            return;
        }
        while self.vote_for_quarantined() {}
        self.acknowledge_for_quarantined();
    }

    /// Grants the votes of the quarantined voters if enough intact voters have granted theirs. Returns
    /// whether the `raft` library then changed its role: from pre-candidate to candidate, or from candidate
    /// to leader.
    fn vote_for_quarantined(&mut self) -> bool {
        let raft = &self.raw.raft;
        let (state, term) = (raft.state, raft.term);
        let (term, kind) = match state {
            StateRole::PreCandidate => (term + 1, MessageType::MsgRequestPreVoteResponse),
            StateRole::Candidate => (term, MessageType::MsgRequestVoteResponse),
            StateRole::Follower | StateRole::Leader => return false,
        };
        let granted = Some(&self.granted).filter(|it| it.of == (term, state == StateRole::PreCandidate));
        let is_for = |voter| voter == self.id || granted.is_some_and(|granted| granted.by.contains(&voter));
        if self.agreed_by_intact(|voter| is_for(voter).then_some(())).is_none() {
            return false;
        }
        for replica in self.members.quarantined().clone() {
            self.step_on_behalf_of(replica, RaftMessage { term, ..Default::default() }, kind);
        }
        self.raw.raft.state != state
    }

    /// Adds vote requests for the voters of configurations that are not yet applied.
    pub(crate) fn ask_future_voters(&self, messages: &mut Vec<RaftMessage>) {
        let is_question = |message: &&RaftMessage| {
            matches!(message.get_msg_type(), MessageType::MsgRequestVote | MessageType::MsgRequestPreVote)
        };
        let Some(question) =
            messages.iter().find(is_question).filter(|_| !self.members.quarantined().is_empty()).cloned()
        else {
            return;
        };
        let mut asked: BTreeSet<u64> = messages.iter().map(|message| message.to).collect();
        asked.extend(self.members.quarantined().iter().map(|replica| replica.0).chain([self.id.0]));
        for config in self.unapplied_configs().unwrap_or_default() {
            let coming = config.voters().map(|member| member.replica.0);
            let coming: Vec<u64> = coming.filter(|to| asked.insert(*to)).collect();
            messages.extend(coming.into_iter().map(|to| RaftMessage { to, ..question.clone() }));
        }
    }

    fn acknowledge_for_quarantined(&mut self) {
        let raft = &self.raw.raft;
        if raft.state != StateRole::Leader {
            return;
        }
        let (term, progress) = (raft.term, raft.prs());
        let matched = |voter: ReplicaId| progress.get(voter.0).map(|it| it.matched);
        let Some(index) = self.agreed_by_intact(matched) else { return };
        let behind = self
            .members
            .quarantined()
            .iter()
            .filter(|replica| matched(**replica).is_some_and(|it| it < index));
        for replica in behind.copied().collect::<Vec<_>>() {
            let answer = RaftMessage { term, index, ..Default::default() };
            self.step_on_behalf_of(replica, answer, MessageType::MsgAppendResponse);
        }
    }

    /// Marks the quarantined voters as active if the leader hears from enough intact voters. Otherwise the
    /// `raft` library would make the leader step down.
    pub(crate) fn stay_leader_without_quarantined(&mut self) {
        let raft = &self.raw.raft;
        if self.members.quarantined().is_empty() || raft.state != StateRole::Leader {
            return;
        }
        let is_active = |voter: ReplicaId| {
            voter == self.id || raft.prs().get(voter.0).is_some_and(|progress| progress.recent_active)
        };
        if self.agreed_by_intact(|voter| is_active(voter).then_some(())).is_some() {
            for replica in self.members.quarantined() {
                if let Some(progress) = self.raw.raft.mut_prs().get_mut(replica.0) {
                    progress.recent_active = true;
                }
            }
        }
    }

    fn step_on_behalf_of(&mut self, replica: ReplicaId, mut message: RaftMessage, kind: MessageType) {
        (message.from, message.to) = (replica.0, self.id.0);
        message.set_msg_type(kind);
        // An error only means that the `raft` library ignores the message.
        let _ignored = self.call(|raw| raw.step(message));
    }

    /// The greatest value that a quorum of intact voters has reached, in the applied configuration and all later ones.
    fn agreed_by_intact<T: Ord + Copy>(&self, value: impl Fn(ReplicaId) -> Option<T>) -> Option<T> {
        let configs = self.unapplied_configs()?;
        let agreed = [self.config()].into_iter().chain(&configs);
        agreed.map(|config| config.majority(self.members.quarantined(), &value)).min().flatten()
    }

    /// The configuration after each change that is in the log but not yet applied. `None` if the log does not
    /// contain the entry after the applied one.
    fn unapplied_configs(&self) -> Option<Vec<Config>> {
        let log = &self.raw.raft.raft_log;
        let entries = log.entries(self.applied.0 + 1, None, GetEntriesContext::empty(false)).ok()?;
        let mut configs: Vec<Config> = Vec::new();
        for entry in entries.iter().filter(|it| it.get_entry_type() == EntryType::EntryConfChangeV2) {
            let change = Reconfiguration::decode(&entry.context);
            let change = change.expect("changes are checked before they are appended");
            let next = configs.last().unwrap_or_else(|| self.config()).after(&change);
            configs.extend(next);
        }
        Some(configs)
    }
}
