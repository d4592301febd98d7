//! Decides which reports of peers about members this node believes. It compares them with what the node knows
//! from its own connections.
//!
//! **Problem.** In SWIM, every node believes all gossip, and a newer identity always replaces an older one.
//! So a single faulty peer could invent members, replace the data of real ones, and declare any member down.
//!
//! **Design.** A connection proves the identity of the peer. So if a report is about a connected member:
//!
//! * a later incarnation is rejected, because a restart would have ended the connection;
//! * a death or a leave is only a claim. This node asks the member, and believes the claim if there is no
//!   answer. It asks even if the member has long been silent: healthy members exchange probes only now and then.
//!   It does not ask a member that it already suspects.
//!
//! Reports about other members are believed, but these members are *unverified*: this node dials them, and
//! suspects those that do not answer. The number of unverified members is limited, and they are forgotten
//! soon after their death. A report that suspects an unknown member does not add that member.
//!
//! A node never believes reports about itself. If a report contains a newer identity than its own, the node takes an
//! even newer one. Each new identity of a process is a *renewal*, and an identity contains the number of renewals so
//! far. The node can always exceed the reported number, because all nodes reject reports with very many renewals.

use std::collections::BTreeMap;

use foca::{Identity as _, State};
use gritmesh_runtime::{Incarnation, NodeId};

use super::codec::{MEMBERS_MAX, SharedState};
use crate::identity::Identity;
use crate::message::{Member, is_active};

/// Maximum amount by which one report of a peer can raise a member's number of renewals (new identities of one
/// process). The first report about an unknown member may exceed it. The member's own report corrects that later.
pub(crate) const RENEWALS_JUMP_MAX: u64 = 1 << 12;

/// Maximum number of reports that wait here until the membership machine handles them. One packet contains far fewer.
const NOTED_MAX: usize = 2048;

#[derive(Debug, Default)]
pub(crate) struct Evidence {
    /// Connected peers, with the incarnations of their processes.
    pub(crate) contacts: BTreeMap<NodeId, Incarnation>,
    /// Members whose current incarnation is known only from reports.
    pub(crate) unverified: BTreeMap<NodeId, Incarnation>,
    /// Members that became unverified since the last check.
    pub(crate) newly_unverified: Vec<NodeId>,
    /// Gossip that a member is gone, although this node is still connected to that member.
    pub(crate) claims: Vec<Member>,
    /// Identities that members have sent as their own, although this node knows newer identities of these members.
    pub(crate) contradicted: Vec<Identity>,
    /// The newer identity of a packet's sender, if foca missed it. Foca ignores packets that are not addressed to this
    /// node's current identity.
    pub(crate) renewed: Option<Identity>,
    /// Reports of later incarnations of this node, with the reporting peer.
    pub(crate) later_incarnations: Vec<(NodeId, Identity)>,
    /// The greatest number of renewals that a peer reported for this process.
    pub(crate) claimed_renewals: Option<u64>,
}

impl Evidence {
    /// Makes the mark of a member follow foca's record. `believed` is the incarnation in that record, and `before`
    /// the one in the previous record. Foca does not apply every accepted report, and a failed probe may restore a
    /// false identity.
    pub(crate) fn handle_record(&mut self, node: NodeId, believed: Incarnation, before: Option<Incarnation>) {
        let is_new = before != Some(believed);
        // A verified incarnation stays verified, even if another process with the member's key connects.
        let was_unverified = is_new || self.is_unverified(node, believed);
        if was_unverified && self.contacts.get(&node) != Some(&believed) {
            self.unverified.insert(node, believed);
            self.newly_unverified.extend(is_new.then_some(node));
        } else {
            self.unverified.remove(&node);
        }
    }

    /// Whether an incarnation of a member is known only from reports.
    pub(crate) fn is_unverified(&self, node: NodeId, start: Incarnation) -> bool {
        self.unverified.get(&node) == Some(&start)
    }

    /// Handles a new connection, which proves the incarnation of the peer.
    pub(crate) fn handle_connected(&mut self, node: NodeId, incarnation: Incarnation) {
        self.contacts.insert(node, incarnation);
        if self.is_unverified(node, incarnation) {
            self.unverified.remove(&node);
        }
    }
}

impl SharedState {
    /// Checks a peer's report about a member. Returns the member if this node believes the report, and `None`
    /// otherwise.
    pub(crate) fn screen(&mut self, member: Member) -> Option<Member> {
        let node = member.id().node_id();
        if node == self.own.node_id() {
            self.handle_report_about_self(member.id());
            return (*member.id() == self.own).then_some(member);
        }
        if node == self.sender {
            return self.may_be_of_itself(member.id()).then_some(member);
        }
        let gone = !is_active(member.state()) || member.id().is_leaving();
        let Some(known) = self.known.get(&node) else {
            // Reject a suspicion of an unknown member that has no connection to this node. Otherwise an invented member
            // would pass from node to node while each waits for its refutation. A real member refutes the suspicion,
            // and this node learns of the member from the refutation.
            let is_doubtful = member.state() == State::Suspect && !self.evidence.contacts.contains_key(&node);
            return if gone || is_doubtful || !self.is_acceptable(&member) { None } else { Some(member) };
        };
        let (is, was) = (member.id(), known.id());
        let is_claim = gone && known.state() == State::Alive && self.evidence.contacts.contains_key(&node);
        if is == was || was.win_addr_conflict(is) {
            return if is_claim && is == was { self.claim(member) } else { Some(member) };
        }
        let (ours, theirs) = (was.info().incarnation, is.info().incarnation);
        if theirs > ours {
            let met = self.evidence.contacts.get(&node).is_some_and(|connected| *connected < theirs);
            return if met || !self.is_acceptable(&member) { None } else { Some(member) };
        }
        if is.renewals() > was.renewals().saturating_add(RENEWALS_JUMP_MAX) {
            return None;
        }
        if is_claim { self.claim(member) } else { Some(member) }
    }

    /// The record of a connected peer, if it has a verified incarnation that is later than the connected one.
    pub(crate) fn successor_of(&self, peer: NodeId) -> Option<Member> {
        let (known, connected) = (self.known.get(&peer)?, self.evidence.contacts.get(&peer)?);
        let start = known.id().info().incarnation;
        (start > *connected && !self.evidence.is_unverified(peer, start)).then(|| known.clone())
    }

    /// Whether a peer's report about itself is plausible. It must contain the incarnation that the connection
    /// has proven, and not raise the number of renewals by too much.
    pub(crate) fn may_be_of_itself(&self, claimed: &Identity) -> bool {
        let node = claimed.node_id();
        let start = claimed.info().incarnation;
        let known = self.known.get(&node).map(Member::id).filter(|known| known.info().incarnation == start);
        self.evidence.contacts.get(&node).is_none_or(|connected| *connected == start)
            && known
                .is_none_or(|known| claimed.renewals() <= known.renewals().saturating_add(RENEWALS_JUMP_MAX))
    }

    /// Whether this node accepts a new identity of a member. If no connection proves the identity's incarnation, the
    /// member is recorded as unverified. If there is no room for that record, the identity is rejected.
    fn is_acceptable(&mut self, member: &Member) -> bool {
        let (node, incarnation) = (member.id().node_id(), member.id().info().incarnation);
        if self.evidence.contacts.get(&node) == Some(&incarnation) {
            return true;
        }
        let is_new = !self.evidence.unverified.contains_key(&node);
        let full = is_new && self.evidence.unverified.len() >= self.limits.unmet;
        if full || self.known.len() >= MEMBERS_MAX && !self.known.contains_key(&node) {
            self.overflowed += 1;
            return false;
        }
        // This only reserves the room. The mark of the current incarnation stays until foca has applied the report.
        self.evidence.unverified.entry(node).or_insert(incarnation);
        true
    }

    fn claim(&mut self, member: Member) -> Option<Member> {
        if self.evidence.claims.len() < NOTED_MAX {
            self.evidence.claims.push(member);
        }
        None
    }

    /// Records a peer's identity if it differs from the identity that this node knows for the peer.
    ///
    /// Foca learns a newer identity by itself, but only from packets that are addressed to this node's current
    /// identity. Without this function, two nodes that take new identities at the same time would ignore each other.
    pub(super) fn compare_with_known(&mut self, speaker: &Identity, is_addressed_to_us: bool) {
        let Some(known) = self.known.get(&speaker.node_id()).map(Member::id) else { return };
        if known.win_addr_conflict(speaker) && self.evidence.contradicted.len() < NOTED_MAX {
            self.evidence.contradicted.push(speaker.clone());
        } else if !is_addressed_to_us && speaker.win_addr_conflict(known) && self.may_be_of_itself(speaker) {
            self.evidence.renewed = Some(speaker.clone());
        }
    }

    fn handle_report_about_self(&mut self, claimed: &Identity) {
        if !claimed.win_addr_conflict(&self.own) {
            return;
        }
        if claimed.info().incarnation > self.own.info().incarnation {
            if self.evidence.later_incarnations.len() < NOTED_MAX {
                self.evidence.later_incarnations.push((self.sender, claimed.clone()));
            }
        } else if claimed.renewals() <= self.own.renewals().saturating_add(2 * RENEWALS_JUMP_MAX) {
            // Only reports within this limit need a refutation, because other nodes reject reports with more
            // renewals.
            self.evidence.claimed_renewals = self.evidence.claimed_renewals.max(Some(claimed.renewals()));
        }
    }
}
