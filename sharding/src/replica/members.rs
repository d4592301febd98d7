//! The members of a shard, as far as one replica knows them.

use std::collections::{BTreeSet, VecDeque};

use gritmesh_runtime::{Epoch, NodeId};

use super::member::{Config, ReplicaId};
use super::message::{MessageError, MessageHeader};

/// The members, and what other replicas have reported about them.
#[derive(Debug)]
pub(super) struct Members {
    /// The configuration as of the last applied entry.
    config: Config,
    /// The newest epoch that a leader has reported.
    reported_epoch: Epoch,
    /// The nodes of replicas outside the configuration that have sent messages. They may become members with
    /// a change that this replica has not applied yet.
    learned: VecDeque<(ReplicaId, NodeId)>,
    learned_max: usize,
    /// Nodes that hold the shard according to the shard table.
    holders: Vec<NodeId>,
    /// Members that are in quarantine because their records are damaged. They never vote or acknowledge
    /// again.
    quarantined: BTreeSet<ReplicaId>,
}

impl Members {
    pub(super) fn new(config: Config, learned_max: usize) -> Self {
        let reported_epoch = config.epoch;
        let (learned, holders, quarantined) = (VecDeque::new(), Vec::new(), BTreeSet::new());
        Self { config, reported_epoch, learned, learned_max, holders, quarantined }
    }

    pub(super) fn config(&self) -> &Config {
        &self.config
    }

    /// The newest epoch that this replica knows of.
    pub(super) fn epoch(&self) -> Epoch {
        self.config.epoch.max(self.reported_epoch)
    }

    /// The epoch for the header of a message. A leader sends the epoch that it has applied, never a newer one
    /// that it has only heard of. A follower takes its leader's epoch as proof that it is a member in that
    /// epoch, and then ignores older reports of its removal.
    pub(super) fn epoch_to_send(&self, leads: bool) -> Epoch {
        if leads { self.config.epoch } else { self.epoch() }
    }

    /// Handles an epoch that a leader has reported.
    pub(super) fn note_epoch(&mut self, epoch: Epoch) {
        self.reported_epoch = self.reported_epoch.max(epoch);
    }

    /// Applies a change of the members.
    pub(super) fn apply(&mut self, config: Config) {
        self.learned.retain(|(replica, _)| config.member(*replica).is_none());
        self.quarantined.retain(|replica| config.member(*replica).is_some());
        self.config = config;
    }

    /// Whether the sender of a message is a member, or may be one. A sender with a newer epoch may have been
    /// added by a change that this replica has not applied yet.
    pub(super) fn is_known(&mut self, from: NodeId, header: &MessageHeader) -> Result<bool, MessageError> {
        let known = match self.config.member(header.from) {
            Some(member) => Some(member.node),
            None if header.epoch <= self.config.epoch => return Ok(false),
            None => self.learned_node(header.from),
        };
        match known {
            Some(node) if node != from => return Err(MessageError::WrongSender { node: from }),
            Some(_) => {}
            None => {
                if self.learned.len() >= self.learned_max {
                    self.learned.pop_front();
                }
                self.learned.push_back((header.from, from));
            }
        }
        Ok(true)
    }

    fn learned_node(&self, replica: ReplicaId) -> Option<NodeId> {
        self.learned.iter().find(|(id, _)| *id == replica).map(|(_, node)| *node)
    }

    /// The node of a replica.
    pub(super) fn node_of(&self, replica: ReplicaId) -> Option<NodeId> {
        self.config.member(replica).map(|member| member.node).or_else(|| self.learned_node(replica))
    }

    /// All members, and other replicas that may be members.
    pub(super) fn all(&self) -> impl Iterator<Item = (ReplicaId, NodeId)> {
        let members = self.config.members.iter().map(|member| (member.replica, member.node));
        members.chain(self.learned.iter().copied())
    }

    pub(super) fn set_holders(&mut self, holders: &[NodeId]) {
        if self.holders != holders {
            self.holders = holders.to_vec();
        }
    }

    /// Nodes that hold the shard according to the shard table, but are not in the configuration. Empty
    /// while this replica knows no configuration: it may just have been added. If it asked a member that
    /// has not learned of the addition, that member would wrongly answer that the replica was removed.
    pub(super) fn unknown_holders(&self) -> impl Iterator<Item = NodeId> {
        let is_unknown = |node: &NodeId| self.epoch() > Epoch(0) && self.config.on(*node).is_none();
        self.holders.iter().copied().filter(is_unknown)
    }

    /// Records that a replica is in quarantine. Returns whether the replica is a member and its quarantine
    /// was not known yet.
    pub(super) fn note_quarantined(&mut self, replica: ReplicaId) -> bool {
        self.config.member(replica).is_some() && self.quarantined.insert(replica)
    }

    pub(super) fn quarantined(&self) -> &BTreeSet<ReplicaId> {
        &self.quarantined
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_does_not_pass_on_an_epoch_that_it_has_not_applied() {
        let mut members = Members::new(Config { epoch: Epoch(9), ..Config::default() }, 1);
        members.note_epoch(Epoch(10));
        assert_eq!([true, false].map(|leads| members.epoch_to_send(leads)), [Epoch(9), Epoch(10)]);
    }
}
