//! Handles new and lost connections, the messages of peers, and the reports about members in these messages.

use std::time::Duration;

use foca::{Identity as _, State};
use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{ClusterId, LossReason, NodeId};

use super::Membership;
use super::alarm::Alarm;
use super::sync;
use super::verification::{handle_self_report, resolve_self_report};
use crate::event::Effect;
use crate::message::{Member as SwimMember, Message, is_active};

/// How long the network keeps a lost peer that is no member. A connection may be lost because a new one replaces it.
pub(super) const STRANGER_KEPT: Duration = Duration::from_secs(2);

impl Membership {
    pub(super) fn handle_connected(&mut self, hello: &Hello) {
        let (node, context) = (hello.info.node_id, &mut self.context);
        if !self.cluster.handle_connected(hello, context) {
            return;
        }
        self.lost_connections.forget(node);
        self.suspicions.handle_message(node, self.members.is_suspected(&node), context);
        self.members.learn_types(&hello.types, context);
        context.introduce(node, false);
        self.cluster.ask_clusters_soon(context);
        self.cluster.handle_cluster(hello.cluster, context);
        if context.cluster.is_some() && hello.cluster.is_some() {
            self.lists.pull_soon(context);
        }
    }

    pub(super) fn handle_lost(&mut self, peer: NodeId, reason: LossReason) {
        let context = &mut self.context;
        // The network stores every peer that it admits. A member is removed when it is forgotten, any other peer soon.
        if self.cluster.is_connected(&peer) && !self.members.view().members.contains_key(&peer) {
            context.set_alarm(STRANGER_KEPT, Alarm::RemoveStranger(peer));
        }
        self.cluster.handle_lost(peer, context);
        self.verifications.handle_lost(peer, context);
        self.lost_connections.handle_lost(peer, reason, context);
    }

    pub(super) fn remove_stranger(&mut self, peer: NodeId) {
        if !self.cluster.is_connected(&peer) && !self.members.view().members.contains_key(&peer) {
            self.context.out.push(Effect::RemovePeer(peer));
        }
    }

    pub(super) fn handle_received(&mut self, from: NodeId, body: &[u8]) {
        let context = &mut self.context;
        let Ok(message) = Message::decode(body) else {
            context.counters.malformed += 1;
            return;
        };
        context.swim.shared().lock().sender = from;
        // No message of an outdated process is a sign of life of the later incarnation.
        let successor = context.swim.shared().lock().successor_of(from);
        if successor.is_none() {
            self.verifications.handle_message(from);
        }
        if let Message::Introduce { cluster, asks, member } = message {
            self.handle_introduce(from, cluster, member);
            if asks && self.cluster.is_connected(&from) {
                self.context.introduce(from, false);
            }
            return;
        }
        let is_peer = context.cluster.is_some_and(|own| self.cluster.has_peer_of(own, &from));
        if !is_peer {
            context.counters.unexpected += 1;
            return;
        }
        // Foca would tell an outdated process that it is down. The process would renew its identity and send the next
        // packet, without end.
        if let Some(successor) = successor {
            if matches!(message, Message::Swim(_)) && self.suspicions.may_notify(from, context.now) {
                context.notify_member(successor);
            }
            return;
        }
        self.suspicions.handle_message(from, self.members.is_suspected(&from), context);
        match message {
            Message::Swim(packet) => {
                if !context.swim.receive(packet) {
                    context.counters.malformed += 1;
                }
                // If foca ignored the packet, it missed any newer identity of the sender. So apply that identity as
                // alive here. Skip a leaving identity, because the sender is about to declare it down.
                let renewed = context.swim.shared().lock().evidence.renewed.take();
                if let Some(renewed) = renewed.filter(|renewed| !renewed.is_leaving()) {
                    context.swim.apply([SwimMember::alive(renewed)], true);
                }
            }
            Message::Introduce { .. } => {}
            Message::Pull => self.send_list(from),
            Message::Members { members, last } => self.lists.handle_members(from, members, last, context),
            Message::Observation { members } => sync::handle_observation(members, context),
            Message::Digest(hash) => {
                if self.lists.handle_digest(from, hash, context) {
                    context.send(from, &Message::Pull);
                    self.send_list(from);
                }
            }
            Message::TypesRequest => {
                let types = Message::Types(context.own_types.to_vec());
                context.send(from, &types);
            }
            Message::Types(names) => self.members.handle_types(from, &names, context),
            Message::Heard { node, age_ms } => self.suspicions.handle_heard(from, node, age_ms, context),
            Message::Forward { member } => self.handle_forward(from, member),
        }
    }

    fn handle_introduce(&mut self, from: NodeId, cluster: Option<ClusterId>, member: SwimMember) {
        let context = &mut self.context;
        if self.cluster.handle_introduce(from, cluster, &member, context) {
            self.suspicions.handle_message(from, self.members.is_suspected(&from), context);
            handle_self_report(member, context);
            self.lists.pull_soon(context);
        }
    }

    fn send_list(&mut self, to: NodeId) {
        if self.cluster.may_serve(to, &mut self.context) {
            sync::send_list(to, &mut self.context);
        }
    }

    /// Tells a member what the peer `from` believes about it, because the peer may not reach the member itself. This
    /// node does not apply the peer's record. If the record is a suspicion that the member has already refuted, this node
    /// sends the refutation to the peer instead. A newer identity is a refutation, too. The peer needs it, because the
    /// member ignores probes for its former identity.
    fn handle_forward(&mut self, from: NodeId, member: SwimMember) {
        let context = &mut self.context;
        let node = member.id().node_id();
        if node == context.own_id() {
            return context.handle_report_about_self(member);
        }
        let Some(known) = context.known(node) else { return };
        let is_same = known.id() == member.id();
        let is_later = match is_same {
            true => known.incarnation() > member.incarnation(),
            false => known.id().win_addr_conflict(member.id()),
        };
        if is_later && is_active(known.state()) && member.state() == State::Suspect {
            context.send(from, &Message::Observation { members: vec![known] });
        } else if is_same && self.cluster.is_connected(&node) && self.suspicions.may_notify(node, context.now)
        {
            context.notify_member(member);
        }
    }

    /// Starts the verifications that the last messages require. Returns whether there are any.
    pub(super) fn start_verifications(&mut self) -> bool {
        let context = &mut self.context;
        let (unverified, claims, contradicted, later_incarnations, claimed_renewals) = {
            let evidence = &mut context.swim.shared().lock().evidence;
            (
                std::mem::take(&mut evidence.newly_unverified),
                std::mem::take(&mut evidence.claims),
                std::mem::take(&mut evidence.contradicted),
                std::mem::take(&mut evidence.later_incarnations),
                evidence.claimed_renewals.take(),
            )
        };
        let any = !(unverified.is_empty()
            && claims.is_empty()
            && contradicted.is_empty()
            && later_incarnations.is_empty())
            || claimed_renewals.is_some();
        self.verifications.handle_unverified(unverified, context);
        for claim in claims {
            self.verifications.handle_claim(claim, context);
        }
        for speaker in contradicted {
            if let Some(known) = resolve_self_report(&speaker, context)
                && self.suspicions.may_notify(speaker.node_id(), context.now)
            {
                context.notify_member(known);
            }
        }
        for (from, later) in later_incarnations {
            let (cluster, own) = (&self.cluster, context.cluster);
            let peers = || own.map_or(0, |own| cluster.peers_of(own).count());
            let is_connected = |peer: &NodeId| cluster.is_connected(peer);
            self.verifications.handle_later_incarnation(from, &later, peers, is_connected, context);
        }
        if let Some(identity) = claimed_renewals.and_then(|claimed| context.swim.own().exceeding(claimed)) {
            context.swim.change(identity);
            context.out.push(Effect::SetHello(context.hello()));
        }
        any
    }

    /// Reports the broadcasts that the last packets contained.
    pub(super) fn report_arrivals(&mut self) {
        let context = &mut self.context;
        let arrived = std::mem::take(&mut context.swim.shared().lock().arrived);
        let effect = |(key, version, bytes)| Effect::Broadcast { key, version, bytes };
        context.out.extend(arrived.into_iter().map(effect));
    }

    /// Handles the answers to probes that the last packets contained. They prove that a member is alive,
    /// and show whether it reaches this node directly.
    pub(super) fn handle_answers(&mut self) {
        let (members, context) = (&self.members, &mut self.context);
        let answers = std::mem::take(&mut context.swim.shared().lock().answers);
        let mut changed = false;
        for (member, relay) in answers {
            if members.is_active(&member) {
                self.suspicions.handle_answer(member, context.now);
                // A member that counts as down may still forward an answer. It must not become a relay.
                if relay.is_none_or(|relay| members.is_active(&relay)) {
                    changed |= self.detours.handle_answer(member, relay, context);
                }
            }
        }
        changed |= self.detours.handle_view(members.view().version, |member| members.is_active(member));
        if changed {
            context.out.push(Effect::DetoursChanged);
        }
    }
}
