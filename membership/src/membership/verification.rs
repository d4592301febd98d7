//! Verifies reports of peers about other members and about this node. The module `swim::evidence` decides
//! which reports must be verified.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use foca::Identity as _;
use gritmesh_runtime::{Incarnation, Instant, NodeId};

use super::alarm::Alarm;
use super::context::Context;
use super::suspicion::await_refutation;
use crate::event::{Effect, Fatal};
use crate::health::growth;
use crate::identity::Identity;
use crate::message::{Member as SwimMember, is_active};
use crate::swim::RENEWALS_JUMP_MAX;

/// How long a connected member has to answer if a peer reports that the member is gone.
const CLAIM_ANSWER_TIME: Duration = Duration::from_millis(300);

/// How long a member that is known only from reports has to connect after a dial. This is longer than a dial
/// and an admission take.
const CONNECT_TIME: Duration = Duration::from_secs(3);

/// How many unverified members are dialled at the same time, and the pause before the next ones.
const DIAL_BATCH: (usize, Duration) = (64, Duration::from_millis(100));

/// Minimum time between two dials that search for another process with this node's identity.
const SEARCH_PAUSE: Duration = Duration::from_secs(1);

/// How long a search for another process with this node's identity is valid. If the dialled address answers with this
/// node's identity within this time, the other process exists.
const SEARCH_VALIDITY: Duration = Duration::from_secs(10);

/// How long a peer's report of a later incarnation of this node counts. If the report is true, the peer
/// repeats it whenever this node contacts the peer. Without this limit, false reports of different peers
/// would add up over time.
const STALE_REPORT_VALIDITY: Duration = Duration::from_secs(5);

/// The verifications that are in progress.
#[derive(Debug, Default)]
pub(super) struct Verifications {
    /// Members that must be dialled because they are known only from reports.
    to_dial: Vec<NodeId>,
    /// Whether the next dials are scheduled.
    dialling: bool,
    /// Unanswered reports that connected members are gone, and when each member was asked.
    claims: BTreeMap<NodeId, (SwimMember, Instant)>,
    /// The reported address of another process with this node's identity, and when this node searched for it.
    copy: Option<(SocketAddr, Instant)>,
    /// When this node first searched for such a process.
    first_search: Option<Instant>,
    /// The later incarnations of this node that peers have reported, with the time of
    /// each peer's last report.
    stale: BTreeMap<NodeId, (Incarnation, Instant)>,
}

impl Verifications {
    /// Handles members that are known only from reports. This node dials them.
    pub(super) fn handle_unverified(&mut self, members: Vec<NodeId>, context: &mut Context) {
        if !members.is_empty() {
            // A peer can report a member again faster than this node dials. One place each bounds the queue.
            let mut queued: BTreeSet<NodeId> = self.to_dial.iter().copied().collect();
            self.to_dial.extend(members.into_iter().filter(|member| queued.insert(*member)));
            if !self.dialling {
                self.dial_unverified(context);
            }
        }
    }

    /// Dials the next members that are known only from reports.
    pub(super) fn dial_unverified(&mut self, context: &mut Context) {
        let (at_once, pause) = DIAL_BATCH;
        let count = at_once.min(self.to_dial.len());
        for node in self.to_dial.drain(..count) {
            let Some(member) = context.known(node).filter(|member| is_active(member.state())) else {
                continue;
            };
            let incarnation = member.id().info().incarnation;
            if context.is_unverified(node, incarnation) {
                context.out.push(Effect::Dial { address: member.id().info().peer_address.to_string() });
                context.set_alarm(CONNECT_TIME, Alarm::Unverified { node, incarnation });
            }
        }
        self.dialling = !self.to_dial.is_empty();
        if self.dialling {
            context.set_alarm(pause, Alarm::DialUnverified);
        }
    }

    /// Handles a report that a connected member is gone. This node asks the member to answer.
    pub(super) fn handle_claim(&mut self, claim: SwimMember, context: &mut Context) {
        let node = claim.id().node_id();
        if let Some((noted, _)) = self.claims.get_mut(&node) {
            *noted = claim;
            return;
        }
        self.claims.insert(node, (claim, context.now));
        context.introduce(node, true);
        context.set_alarm(CLAIM_ANSWER_TIME, Alarm::Claim { node, began: context.now });
    }

    /// Handles any message of a member. It disproves the reports that the member is gone.
    pub(super) fn handle_message(&mut self, node: NodeId) {
        self.claims.remove(&node);
    }

    /// Applies the report that a connected member is gone, if the member has not answered since `began`.
    pub(super) fn decide_claim(&mut self, node: NodeId, began: Instant, context: &mut Context) {
        if self.claims.get(&node).is_some_and(|(_, asked)| *asked == began) {
            self.handle_lost(node, context);
        }
    }

    /// Handles the end of a member's connection. If the member was reported gone, the report is applied.
    pub(super) fn handle_lost(&mut self, node: NodeId, context: &mut Context) {
        if let Some((claim, _)) = self.claims.remove(&node) {
            context.swim.apply([claim], true);
        }
    }

    /// Handles a report that a later incarnation of this node exists. If that incarnation has another address, this
    /// node dials the address, and stops if the other process really exists. If the address is the same or no such process
    /// answers, this process may run on an old copy of the data directory. Then this process stops if it has just started
    /// and most peers report a later incarnation. `peers` counts the connected peers of this node's cluster.
    pub(super) fn handle_later_incarnation(
        &mut self,
        from: NodeId,
        later: &Identity,
        peers: impl FnOnce() -> usize,
        is_connected: impl Fn(&NodeId) -> bool,
        context: &mut Context,
    ) {
        let now = context.now;
        let (ours, theirs) = (context.swim.own().info().clone(), later.info());
        if theirs.peer_address != ours.peer_address {
            if self.copy.is_none_or(|(_, at)| now - at >= SEARCH_PAUSE) {
                self.copy = Some((theirs.peer_address, now));
                context.out.push(Effect::Dial { address: theirs.peer_address.to_string() });
            }
            if now - *self.first_search.get_or_insert(now) < CONNECT_TIME {
                return;
            }
        }
        if now - context.started > context.options.limits.young || !is_connected(&from) {
            return;
        }
        self.stale.insert(from, (theirs.incarnation, now));
        self.stale.retain(|peer, (_, reported_at)| {
            now - *reported_at <= STALE_REPORT_VALIDITY && is_connected(peer)
        });
        let (reporters, peers) = (self.stale.len(), peers());
        // One report is enough only if no other member could confirm it. A member may be disconnected, and the
        // reporter may not be a member yet. So this checks the members as well as the connected peers.
        let is_only_member = peers == 1
            && context
                .swim
                .members()
                .all(|member| member.id().node_id() == from || !is_active(member.state()));
        if reporters * 2 > peers && (reporters > 1 || is_only_member) {
            let seen = self.stale.values().map(|(seen, _)| *seen).min().unwrap_or(theirs.incarnation);
            context.out.push(Effect::Fatal(Fatal::StaleIncarnation { ours: ours.incarnation, seen }));
        }
    }

    /// Whether no report about another member is being verified.
    #[cfg(any(test, feature = "worlds"))]
    pub(super) fn is_idle(&self) -> bool {
        !self.dialling && self.to_dial.is_empty() && self.claims.is_empty()
    }

    /// The address as a `SocketAddr`, if this node dialled it to search for a later incarnation of itself.
    /// `None` otherwise.
    pub(super) fn searched_at(&self, now: Instant, address: &str) -> Option<SocketAddr> {
        let (at, dialled_at) = self.copy?;
        (at.to_string() == address && now - dialled_at <= SEARCH_VALIDITY).then_some(at)
    }
}

/// Suspects a member that was dialled but did not connect. If the member is alive, other members notify it,
/// and it refutes the suspicion. `connected` is the number of connected peers.
pub(super) fn suspect_unverified(
    node: NodeId,
    incarnation: Incarnation,
    connected: usize,
    context: &mut Context,
) {
    let stays =
        |member: &SwimMember| is_active(member.state()) && member.id().info().incarnation == incarnation;
    let is_unverified = context.is_unverified(node, incarnation);
    let Some(member) = context.known(node).filter(|member| is_unverified && stays(member)) else { return };
    // The time to refute grows with the number of connected peers, not of all members. Otherwise a faulty peer that
    // invents many members would also delay the moment when they are declared down.
    let wait = context.options.suspicion.mul_f64(growth(connected + 1));
    context
        .swim
        .apply([SwimMember::new(member.id().clone(), member.incarnation(), foca::State::Suspect)], true);
    await_refutation(&member, wait, context);
}

/// Handles a member's report about itself.
pub(super) fn handle_self_report(member: SwimMember, context: &mut Context) {
    let identity = member.id().clone();
    let known = context.known(identity.node_id());
    if known.as_ref().is_some_and(|known| *known.id() == identity && !is_active(known.state())) {
        // This node has declared the member down, but the member is running and does not know that. `announce` contacts
        // the member, so that it learns that it was declared down.
        context.swim.announce(identity);
    } else if known.is_some_and(|known| known.id().win_addr_conflict(&identity)) {
        // This node knows a newer identity of the member, perhaps only from reports. If that identity is
        // real, the reporting process is outdated and must learn of it.
        if let Some(newer) = resolve_self_report(&identity, context) {
            context.notify_member(newer);
        }
    } else if context.swim.shared().lock().note(&member).is_ok() {
        context.swim.apply([SwimMember::alive(identity)], true);
    }
}

/// Resolves a conflict: a peer reports one identity for itself, but this node has recorded a newer one. If only reports
/// of others support the newer identity, the peer's own identity replaces it. Otherwise the record stays, and this
/// function returns it. The caller must then send it to the peer.
pub(super) fn resolve_self_report(speaker: &Identity, context: &mut Context) -> Option<SwimMember> {
    let node = speaker.node_id();
    let known = context.known(node).filter(|known| known.id().win_addr_conflict(speaker))?;
    let known_start = known.id().info().incarnation;
    let is_only_reported = match known_start == speaker.info().incarnation {
        // If the known identity has far more renewals than the peer's own, it must come from a false report. With a
        // smaller gap, this node keeps the known identity. The peer learns of it, and takes an even newer one.
        true => known.id().renewals() > speaker.renewals().saturating_add(RENEWALS_JUMP_MAX),
        false => context.is_unverified(node, known_start),
    };
    if !is_only_reported {
        return Some(known);
    }
    context.swim.shared().lock().evidence.unverified.remove(&node);
    context.swim.replace(&known, speaker.clone());
    None
}
