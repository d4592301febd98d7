//! A run with one real machine, whose peers answer probes directly and for each other at random, also while they
//! count as down.
//!
//! A real peer learns of its own death within milliseconds, so it hardly ever forwards an answer afterwards.

use std::collections::{BTreeMap, BTreeSet};

use foca::{Codec, Header, State};
use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{ClusterId, Instant, LossReason, NodeId, NodeInfo, Rng, Seed};

use crate::identity::Identity;
use crate::message::{Member, Message};
use crate::swim::{Shared, SwimCodec};
use crate::testing::world::millis;
use crate::testing::{advance, info};
use crate::{Effect, Event, Membership, MembershipLimits, Options, Start};

const CLUSTER: Option<ClusterId> = Some(ClusterId([1; 16]));
const PEERS: usize = 5;

/// Number of events in one run.
const EVENTS: usize = 250;

/// # Panics
/// If a detour begins, changes or stays without a reason, or without an announcement.
pub(super) fn play(seed: u64) {
    let seed = Seed::from_number(seed).child("relays");
    let start = Start {
        info: info(9),
        types: Vec::new(),
        cluster: CLUSTER,
        seeds: Vec::new(),
        own_addresses: Vec::new(),
    };
    let machine = Membership::new(Instant::ZERO, seed.child("node").rng(), Options::default(), start)
        .expect("the options are valid");
    let (peers, model) = ([0, 1, 2, 3, 4].map(info), Model::default());
    let mut script = Script { machine, model, rng: seed.rng(), now: Instant::ZERO, peers };
    script.wait();
    (0..PEERS).for_each(|number| script.join(number));
    for _ in 0..EVENTS {
        script.wait();
        script.act();
    }
}

struct Script {
    machine: Membership,
    model: Model,
    rng: Rng,
    now: Instant,
    /// The current process of each peer.
    peers: [NodeInfo; PEERS],
}

#[derive(Default)]
struct Model {
    /// The detours after the last event.
    detours: BTreeMap<NodeId, Vec<NodeId>>,
    /// Each member, with each peer that has forwarded one of its answers since its last direct answer.
    forwarded: BTreeSet<(NodeId, NodeId)>,
}

impl Script {
    fn act(&mut self) {
        let number = self.rng.below(PEERS as u64) as usize;
        let other = (number + 1 + self.rng.below(PEERS as u64 - 1) as usize) % PEERS;
        let peer = self.peers[number].node_id;
        match self.rng.below(20) {
            0 => {
                self.handle(Event::Lost { peer, reason: LossReason::Unreachable });
                let dead = Member::new(Identity::new(self.peers[number].clone()), 0, State::Down);
                self.receive(other, &Message::Observation { members: vec![dead] });
                self.connect(number);
            }
            1..6 if !is_active(&self.machine, peer) => {
                self.handle(Event::Lost { peer, reason: LossReason::Reset });
                self.peers[number].incarnation.0 += 1;
                self.join(number);
            }
            6 => {
                self.model.forwarded.retain(|(member, _)| *member != peer);
                self.receive_packet(number, foca::Message::Ack(1));
            }
            _ => self.forward(number, other),
        }
    }

    /// Lets a peer forward the answer of another one. A detour that exists must then use this peer, too.
    fn forward(&mut self, number: usize, other: usize) {
        let (relay, origin) = (self.peers[number].node_id, Identity::new(self.peers[other].clone()));
        let member = origin.node_id();
        let has_detour = self.model.detours.contains_key(&member);
        self.model.forwarded.insert((member, relay));
        self.receive_packet(number, foca::Message::ForwardedAck { origin, probe_number: 1 });
        if has_detour && is_active(&self.machine, member) && is_active(&self.machine, relay) {
            let is_used = self.model.detours.get(&member).is_some_and(|relays| relays.contains(&relay));
            assert!(is_used, "at {}, the detour to {member:?} lacks the relay {relay:?}", self.now);
        }
    }

    fn join(&mut self, number: usize) {
        self.connect(number);
        let member = Member::alive(Identity::new(self.peers[number].clone()));
        self.receive(number, &Message::Introduce { cluster: CLUSTER, asks: false, member });
    }

    fn connect(&mut self, number: usize) {
        let hello = Hello { cluster: CLUSTER, ..Hello::new(self.peers[number].clone()) };
        self.handle(Event::Connected(&hello));
    }

    fn receive_packet(&mut self, number: usize, message: foca::Message<Identity>) {
        // No peer reports on the machine itself, so it keeps its first identity.
        let [src, dst] = [self.peers[number].clone(), self.machine.hello().info].map(Identity::new);
        let mut codec = SwimCodec(Shared::new(src.clone(), MembershipLimits::PRODUCTION));
        let (header, mut packet) = (Header { src, src_incarnation: 0, dst, message }, Vec::new());
        codec.encode_header(&header, &mut packet).expect("a header fits into a packet");
        self.receive(number, &Message::Swim(&packet));
    }

    fn receive(&mut self, number: usize, message: &Message<'_>) {
        let from = self.peers[number].node_id;
        self.handle(Event::Received { from, body: &message.encode() });
    }

    fn wait(&mut self) {
        let duration = millis(1 + self.rng.below(80));
        advance(&mut self.machine, &mut self.now, duration, |machine, now| {
            self.model.observe(machine, now, Event::Tick);
        });
    }

    fn handle(&mut self, event: Event<'_>) {
        self.model.observe(&mut self.machine, self.now, event);
    }
}

impl Model {
    /// Passes an event to the machine, and checks its detours.
    fn observe(&mut self, machine: &mut Membership, now: Instant, event: Event<'_>) {
        let mut out = Vec::new();
        machine.handle(now, event, &mut out);
        let detours = machine.detours();
        let is_announced = detours == self.detours || out.contains(&Effect::DetoursChanged);
        assert!(is_announced, "at {now}, the detours become {detours:?} without an announcement");
        for (member, relays) in &detours {
            let is_usable =
                |relay: &NodeId| is_active(machine, *relay) && self.forwarded.contains(&(*member, *relay));
            let leads_there = is_active(machine, *member) && relays.iter().all(is_usable);
            assert!(leads_there, "at {now}, the detour to {member:?} leads through {relays:?}");
        }
        self.detours = detours;
    }
}

fn is_active(machine: &Membership, node: NodeId) -> bool {
    machine.view().members.get(&node).is_some_and(|member| member.state.is_active())
}

#[cfg(test)]
mod tests {
    #[test]
    fn detours_lead_through_active_members_that_have_forwarded_an_answer() {
        (0..20).for_each(super::play);
    }
}
