//! The quarantine of a replica whose records are damaged, and its replacement.
//!
//! **Problem.** A replica with damaged records may have forgotten entries that it acknowledged. So it must
//! never vote or acknowledge again: its vote could elect a leader that lacks committed entries. But its node
//! is healthy, and should soon hold an intact replica again.
//!
//! **Design.** The damaged records stay as they are. The replica first records durably that it will never
//! vote or acknowledge again. After that it reports its quarantine, and sends nothing else. It reports to
//! every leader or candidate that contacts it, and regularly to all members. The other voters then need fewer
//! votes, see the module `consensus::reduced_quorum`. The leader removes the replica with a
//! configuration change, and may add the node again under a new replica id. When a message for the new
//! replica arrives, the old records are deleted, and the new replica starts empty. They are also deleted when a member
//! answers a report with the notice that the replica was removed, because the node may never get the shard again.
//!
//! The id of a replica is a hash that includes the epoch in which the replica was added. So the node can
//! compute which of two replicas was added later, without the damaged records. If even the id is unreadable,
//! the node learns it from the first message of a leader or a candidate. That id must be newer than the one
//! in the tombstone of the node's previous replica. If the tombstone or the quarantine record is damaged, the
//! node accepts the id only from a leader, because a candidate may have an old configuration. Without a readable
//! tombstone, the leader's epoch must also be at least the newest one that the node knows. This check can fail:
//! a deposed leader can still mislead a node whose routing table is as old as that leader's configuration.
//!
//! If a sole voter promised never to vote again, no other replica could continue the shard. So a sole voter gives
//! this promise only after a leader or a candidate has contacted it, which proves that there are other voters.
//!
//! **Deliberately absent.** Repair of the records.

use gritmesh_runtime::{Change, Epoch, NodeId, Reads, ShardId};

use super::member::{Config, ReplicaId};
use super::message::{Body, Message, MessageHeader};
use super::options::ReplicaSetup;
use super::record::{self, QuarantineRecord, ReadableRecords, RestoreError};
use super::tombstone::Tombstone;

/// To find the epoch in which a replica was added, the node searches this many epochs back. Older replicas
/// are not found. A shard has only a few configuration changes in a month, so the limit is never reached.
const EPOCHS_BACK_MAX: u64 = 65_536;

/// A replica whose records are damaged.
#[derive(Clone, Debug)]
pub struct QuarantinedReplica {
    shard: ShardId,
    me: NodeId,
    /// The id of the damaged replica. `None` while it is unknown.
    replica: Option<ReplicaId>,
    previous: Previous,
    /// The last configuration that the replica knew.
    config: Option<Config>,
    promise: Promise,
    /// Whether the node may learn the damaged replica's id from a candidate's message, and not only from a leader's.
    trusts_candidates: bool,
    /// The last replica that contacted this one, with its epoch. It gets the reports of the quarantine even
    /// if this replica does not know the shard's members.
    caller: Option<(NodeId, ReplicaId, Epoch)>,
}

/// What the tombstone says about the node's previous replica. Messages to that replica are outdated.
#[derive(Clone, Copy, Debug)]
enum Previous {
    None,
    Named(ReplicaId),
    Unreadable,
}

/// The promise never to vote or acknowledge again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Promise {
    NotGiven,
    /// The record of the promise is being written.
    Written,
    /// The record of the promise is durable.
    Given,
}

/// The action that a message requires from a node with a quarantined replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuarantineAction {
    /// No action.
    Ignore,
    /// The message is from a leader or a candidate to the quarantined replica. The caller sends this answer.
    Answer(Vec<u8>),
    /// The shard has replaced or removed the quarantined replica. The caller deletes its records and writes this
    /// tombstone. The leader's next message then lets the new replica [join](MessageHeader::may_join).
    Replace(Tombstone),
}

impl QuarantinedReplica {
    /// Reads the intact records of a replica after [`Stored::read`](super::Stored::read) has found damage. Returns
    /// `None` if a replica has run on this node, but neither its id nor the tombstone is readable. Then the node
    /// cannot tell which messages are for the damaged replica, and the shard needs a replica on another node.
    ///
    /// # Errors
    /// If the disk returned an error.
    pub fn read(disk: &dyn Reads, shard: ShardId, me: NodeId) -> Result<Option<Self>, RestoreError> {
        let ReadableRecords { identity, config, quarantine, never_started } =
            ReadableRecords::read(disk, shard)?;
        let member = || config.as_ref().and_then(|config| config.on(me)).map(|member| member.replica);
        let (replica, promise) = match quarantine {
            QuarantineRecord::Named(replica) => (Some(replica), Promise::Given),
            // If the quarantine record is unreadable, the promise counts as not given, so the record is written again.
            QuarantineRecord::Missing | QuarantineRecord::Unreadable => {
                (identity.or_else(member), Promise::NotGiven)
            }
        };
        let previous = match record::read_tombstone(disk, shard) {
            Ok(tombstone) => tombstone.map_or(Previous::None, |tombstone| Previous::Named(tombstone.replica)),
            Err(error) if error.is_damage() && (replica.is_some() || never_started) => Previous::Unreadable,
            Err(error) if error.is_damage() => return Ok(None),
            Err(error) => return Err(error),
        };
        let trusts_candidates = quarantine == QuarantineRecord::Missing;
        Ok(Some(Self { shard, me, replica, previous, config, promise, trusts_candidates, caller: None }))
    }

    /// Creates the quarantine for a node that has no replica of the shard, and whose tombstone is unreadable. The node
    /// cannot tell whether a leader's next message is for the destroyed replica, which must not be created again. So it
    /// treats the addressed replica as damaged, and accepts only a replica that is added later.
    pub fn unknown(shard: ShardId, me: NodeId) -> Self {
        Self {
            shard,
            me,
            replica: None,
            previous: Previous::Unreadable,
            config: None,
            promise: Promise::NotGiven,
            trusts_candidates: false,
            caller: None,
        }
    }

    /// Puts a running replica into quarantine.
    pub(super) fn of(setup: &ReplicaSetup, replica: ReplicaId, config: &Config) -> Self {
        let config = Some(config.clone()).filter(|config| !config.members.is_empty());
        Self { replica: Some(replica), config, ..Self::unknown(setup.shard, setup.me) }
    }

    /// The change that records the promise never to vote or acknowledge again. `None` if the change was already
    /// returned, if the replica's id is unknown, or if the replica is a sole voter that no leader or candidate has
    /// contacted. The replica answers no message before the write is durable, which the caller reports with
    /// [`Self::handle_promised`].
    pub fn promise(&mut self) -> Option<(ReplicaId, Change)> {
        let replica = self.replica?;
        let alone = self.config.as_ref().is_some_and(|config| config.is_sole_voter(replica));
        if self.promise != Promise::NotGiven || (alone && self.caller.is_none()) {
            return None;
        }
        self.promise = Promise::Written;
        Some((replica, record::put_quarantine(self.shard, replica)))
    }

    /// Reports that the replica's promise never to vote or acknowledge again is durable.
    pub fn handle_promised(&mut self, replica: ReplicaId) {
        if self.replica == Some(replica) && self.promise == Promise::Written {
            self.promise = Promise::Given;
        }
    }

    /// Handles a message to this node. `known` is the newest epoch of the shard that the node knows from other
    /// sources, such as its routing table.
    pub fn handle_message(
        &mut self,
        from: NodeId,
        (header, message): (&MessageHeader, &[u8]),
        known: Epoch,
    ) -> QuarantineAction {
        match self.removal(message) {
            Some(tombstone) => QuarantineAction::Replace(tombstone),
            None => self.handle_header(from, header, known),
        }
    }

    /// Handles any message but a notice of removal. The bodies of those messages do not matter.
    pub(super) fn handle_header(
        &mut self,
        from: NodeId,
        header: &MessageHeader,
        known: Epoch,
    ) -> QuarantineAction {
        let leads = header.is_from_leader();
        if header.shard != self.shard || !(leads || header.is_from_candidate()) {
            return QuarantineAction::Ignore;
        }
        let later = |than: ReplicaId| self.added_later(header.to, than, header.epoch);
        let Some(replica) = self.replica else {
            let is_current = match self.previous {
                Previous::None => true,
                Previous::Named(previous) => later(previous).is_some(),
                Previous::Unreadable => header.epoch >= known,
            };
            if is_current && (leads || self.trusts_candidates) {
                self.replica = Some(header.to);
                return self.handle_header(from, header, known);
            }
            return QuarantineAction::Ignore;
        };
        if header.to == replica {
            self.caller = Some((from, header.from, header.epoch));
            if self.promise != Promise::Given {
                return QuarantineAction::Ignore;
            }
            let report = Message::new(self.shard, header.epoch, replica, header.from, 0, Body::Quarantined);
            return QuarantineAction::Answer(report.encode());
        }
        match later(replica).filter(|_| leads) {
            // A replica may join only through a message whose epoch is greater than the tombstone's. So the
            // tombstone gets the epoch just before the one that added the new replica.
            Some(added) => {
                let epoch = Epoch(added.0.saturating_sub(1));
                QuarantineAction::Replace(Tombstone { replica, epoch, applied: (0, 0) })
            }
            None => QuarantineAction::Ignore,
        }
    }

    /// Returns the tombstone if a message is a member's notice that this replica was removed. The caller then deletes the
    /// records. The tombstone names the committed entry, because the member may forget it in a power failure, and then
    /// needs an [answer](Tombstone::answer) in place of the reports.
    pub(super) fn removal(&self, message: &[u8]) -> Option<Tombstone> {
        let Ok(Message { header, body: Body::Removed { commit, commit_term }, .. }) =
            Message::decode(message)
        else {
            return None;
        };
        let replica = self.replica.filter(|replica| header.shard == self.shard && *replica == header.to)?;
        // A sender that does not know the epoch that added this replica has never had it as a member.
        let epoch = self.added_later(replica, ReplicaId(0), header.epoch)?;
        Some(Tombstone { replica, epoch, applied: (commit, commit_term) })
    }

    /// Reports of the quarantine to the other members. The caller sends them regularly, because a hibernating
    /// leader sends no message that the replica could answer.
    pub fn reports(&self) -> Vec<(NodeId, Vec<u8>)> {
        let Some(replica) = self.replica.filter(|_| self.promise == Promise::Given) else {
            return Vec::new();
        };
        let report = |to, epoch| Message::new(self.shard, epoch, replica, to, 0, Body::Quarantined).encode();
        let mut receivers: Vec<(NodeId, ReplicaId, Epoch)> = Vec::new();
        if let Some(config) = &self.config {
            let others = config.members.iter().filter(|member| member.node != self.me);
            receivers.extend(others.map(|member| (member.node, member.replica, config.epoch)));
        }
        let caller = self.caller.filter(|(node, ..)| receivers.iter().all(|(of, ..)| of != node));
        receivers.extend(caller);
        receivers.into_iter().map(|(node, to, epoch)| (node, report(to, epoch))).collect()
    }

    /// Returns the epoch in which `replica` was added, if it was added after `other`. Ids are hashes of epochs, so the
    /// function tries each epoch, backwards from `newest`: the epoch of the message that names `replica`. If a deposed
    /// leader sent that message, `other` may be newer than `newest`. The search then misses it and returns `None`.
    fn added_later(&self, replica: ReplicaId, other: ReplicaId, newest: Epoch) -> Option<Epoch> {
        let oldest = newest.0.saturating_sub(EPOCHS_BACK_MAX);
        let mut added = (oldest..=newest.0).rev().map(|epoch| (Epoch(epoch), self.added_by(Epoch(epoch))));
        let (epoch, last) = added.find(|(_, id)| [replica, other].contains(id))?;
        let is_later =
            last == replica && (other == ReplicaId(0) || oldest > 0 || added.any(|(_, id)| id == other));
        is_later.then_some(epoch)
    }

    fn added_by(&self, epoch: Epoch) -> ReplicaId {
        ReplicaId::of(self.me, self.shard, epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: ShardId = ShardId(3);

    /// The action of a quarantined replica that was added in epoch `of`, after a leader's heartbeat to the
    /// replica that was added in epoch `to`.
    fn action_on(of: u64, to: u64, newest: u64) -> QuarantineAction {
        let mut quarantined = QuarantinedReplica::unknown(SHARD, NodeId([1; 32]));
        quarantined.replica = Some(quarantined.added_by(Epoch(of)));
        let heartbeat = Body::Heartbeat { commit: 0, round: 1, min_matched: 0, hibernate: false };
        let to = quarantined.added_by(Epoch(to));
        let message = Message::new(SHARD, Epoch(newest), ReplicaId(7), to, 1, heartbeat);
        quarantined.handle_header(NodeId([2; 32]), &message.header, Epoch(0))
    }

    #[test]
    fn the_quarantine_is_reported_only_after_the_promise_is_durable() {
        let mut quarantined = QuarantinedReplica::unknown(SHARD, NodeId([1; 32]));
        quarantined.replica = Some(quarantined.added_by(Epoch(6)));
        let heartbeat = Body::Heartbeat { commit: 0, round: 1, min_matched: 0, hibernate: false };
        let message =
            Message::new(SHARD, Epoch(6), ReplicaId(7), quarantined.added_by(Epoch(6)), 1, heartbeat);
        let receive = |quarantined: &mut QuarantinedReplica| {
            quarantined.handle_header(NodeId([2; 32]), &message.header, Epoch(0))
        };
        assert_eq!((receive(&mut quarantined), quarantined.reports()), (QuarantineAction::Ignore, vec![]));
        let (replica, _) = quarantined.promise().expect("the promise is due");
        assert_eq!(
            (receive(&mut quarantined), quarantined.reports()),
            (QuarantineAction::Ignore, vec![]),
            "the promise is not durable yet"
        );
        quarantined.handle_promised(replica);
        assert!(
            matches!(receive(&mut quarantined), QuarantineAction::Answer(_))
                && quarantined.reports().len() == 1
        );
    }

    #[test]
    fn only_a_later_replica_replaces_the_quarantined_one() {
        assert!(matches!(
            action_on(6, 12, 12),
            QuarantineAction::Replace(Tombstone { epoch: Epoch(11), .. })
        ));
        assert!(matches!(action_on(1, 2, 9), QuarantineAction::Replace(_)));
        assert_eq!(action_on(12, 6, 12), QuarantineAction::Ignore);
        assert_eq!(
            action_on(12, 6, 10),
            QuarantineAction::Ignore,
            "the leader was deposed before the quarantined replica was added"
        );
    }

    /// The node must not mistake the previous replica's id for the id of the damaged replica. Otherwise the
    /// damaged replica would count as a later one, and would join again without its records.
    #[test]
    fn a_late_message_to_the_previous_replica_does_not_reveal_an_unreadable_id() {
        let mut quarantined = QuarantinedReplica::unknown(SHARD, NodeId([1; 32]));
        let (previous, damaged) = (quarantined.added_by(Epoch(6)), quarantined.added_by(Epoch(12)));
        quarantined.previous = Previous::Named(previous);
        for to in [previous, damaged] {
            let heartbeat = Body::Heartbeat { commit: 0, round: 1, min_matched: 0, hibernate: false };
            let message = Message::new(SHARD, Epoch(12), ReplicaId(7), to, 1, heartbeat);
            let action = quarantined.handle_header(NodeId([2; 32]), &message.header, Epoch(0));
            assert_eq!(action, QuarantineAction::Ignore);
        }
        assert_eq!(quarantined.promise().map(|(replica, _)| replica), Some(damaged));
    }

    #[test]
    fn without_a_tombstone_the_id_is_taken_only_from_the_newest_known_epoch() {
        let mut quarantined = QuarantinedReplica::unknown(SHARD, NodeId([1; 32]));
        for epoch in [Epoch(6), Epoch(12)] {
            let heartbeat = Body::Heartbeat { commit: 0, round: 1, min_matched: 0, hibernate: false };
            let message = Message::new(SHARD, epoch, ReplicaId(7), quarantined.added_by(epoch), 1, heartbeat);
            quarantined.handle_header(NodeId([2; 32]), &message.header, Epoch(12));
        }
        assert_eq!(quarantined.replica, Some(quarantined.added_by(Epoch(12))));
    }
}
