//! A run with one process whose scripted peers report and ask about each other at random.
//!
//! In a cluster, gossip usually brings what a wrong answer has withheld. Here each answer is checked by itself.
//!
//! * The node applies the refutation of a suspicion, whichever peer reports it.
//! * A peer that asks about a refuted suspicion gets the refutation. Any other record of a member's present identity
//!   goes to that member, unless the member was just notified. The node itself does not believe such a record.
//! * A peer that has not heard from a member as recently as the node gets the node's time. The node keeps the more
//!   recent time of the two.

use std::time::Duration;

use foca::State;
use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{ClusterId, Instant, LossReason, NodeId, Rng, Seed};

use crate::identity::Identity;
use crate::membership::leftovers::record;
use crate::message::{Member, Message, is_active};
use crate::testing::world::millis;
use crate::testing::{advance, info};
use crate::{Effect, Event, Membership, Options, Start};

const CLUSTER: Option<ClusterId> = Some(ClusterId([1; 16]));

/// The number of the real node. Those of its peers are lower.
const OWN: u16 = 9;

const PEERS: usize = 3;

/// Number of events in one run.
const EVENTS: usize = 200;

/// Minimum time between two notifications to the same member.
const NOTIFY_PAUSE: Duration = Duration::from_millis(100);

/// By how much a peer's time of a member's last message may be too early without a correction.
const HEARD_SLACK: Duration = Duration::from_millis(20);

/// # Panics
/// If a rule is broken.
pub(super) fn play(seed: u64) {
    let mut process = Process::new(&Seed::from_number(seed).child("answers about members"));
    for _ in 0..EVENTS {
        process.wait();
        process.forget_times_of_inactive();
        process.act();
        process.forget_times_of_inactive();
    }
}

struct Process {
    machine: Membership,
    rng: Rng,
    now: Instant,
    peers: [Peer; PEERS],
}

struct Peer {
    identity: Identity,
    is_connected: bool,
    /// When the node or a reporting peer last heard from this one. `None` if the script cannot know that.
    heard: Option<Instant>,
    /// The last time at which the node may have notified the peer.
    notified: Instant,
    /// When the node last forwarded a record to the peer.
    forwarded: Option<Instant>,
}

impl Process {
    fn new(seed: &Seed) -> Self {
        // The peers answer no probe.
        let options = Options { probe_period: Duration::from_secs(3_600), ..Options::default() };
        let start = Start {
            info: info(OWN),
            types: Vec::new(),
            cluster: CLUSTER,
            seeds: Vec::new(),
            own_addresses: Vec::new(),
        };
        let machine = Membership::new(Instant::ZERO, seed.child("node").rng(), options, start)
            .expect("the options are valid");
        let peers = [0, 1, 2].map(|number| Peer {
            identity: Identity::new(info(number)),
            is_connected: false,
            heard: None,
            notified: Instant::ZERO,
            forwarded: None,
        });
        Self { machine, rng: seed.rng(), now: Instant::ZERO, peers }
    }

    fn act(&mut self) {
        let from = self.rng.below(PEERS as u64) as usize;
        let about = (from + 1 + self.rng.below(PEERS as u64 - 1) as usize) % PEERS;
        let identity = self.peers[from].identity.clone();
        match (self.peers[from].is_connected, self.rng.below(20)) {
            (false, _) => {
                self.peers[from].is_connected = true;
                let hello = Hello { cluster: CLUSTER, ..Hello::new(identity.info().clone()) };
                self.handle(Event::Connected(&hello));
                self.introduce(from);
            }
            (true, 0) => {
                self.peers[from].is_connected = false;
                self.handle(Event::Lost { peer: identity.node_id(), reason: LossReason::Unreachable });
            }
            (true, 1 | 2) => {
                let renewed = identity.changed(identity.info().clone());
                self.peers[from].identity = renewed.expect("a run has few renewals");
                self.introduce(from);
            }
            (true, 3..8) => self.report(from, about),
            (true, 8..15) => self.ask_to_forward(from, about),
            (true, _) => self.tell_age(from, about),
        }
    }

    fn introduce(&mut self, from: usize) {
        let member = Member::alive(self.peers[from].identity.clone());
        self.receive(from, &Message::Introduce { cluster: CLUSTER, asks: false, member });
        self.peers[from].heard = None;
    }

    fn report(&mut self, from: usize, about: usize) {
        let reported = self.draw_record(about);
        let is_refutation = reported.state() == State::Alive
            && self.known(about).is_some_and(|known| supersedes(&reported, &known));
        self.receive(from, &Message::Observation { members: vec![reported.clone()] });
        let known = self.known(about);
        assert!(
            !is_refutation || known.as_ref() == Some(&reported),
            "the node believes {known:?} after the refutation {reported:?}"
        );
    }

    fn ask_to_forward(&mut self, from: usize, about: usize) {
        let (asked, known) = (self.draw_record(about), self.known(about));
        let effects = self.receive(from, &Message::Forward { member: asked.clone() });
        assert_eq!(self.known(about), known, "the node believes a record that it must only forward");
        let (now, asker, node) = (self.now, self.peers[from].identity.node_id(), asked.id().node_id());
        let (sent, peer) = (records_about(node, &effects), &mut self.peers[about]);
        let is_right = match &known {
            Some(known) if asked.state() == State::Suspect && refutes(known, &asked) => {
                sent == [(asker, known.clone())]
            }
            Some(known) if known.id() == asked.id() && peer.is_connected => {
                let notified = std::mem::replace(&mut peer.notified, now);
                if sent.is_empty() {
                    now - notified < NOTIFY_PAUSE
                } else {
                    let has_paused = peer.forwarded.replace(now).is_none_or(|at| now - at >= NOTIFY_PAUSE);
                    has_paused && sent == [(node, asked.clone())]
                }
            }
            _ => sent.is_empty(),
        };
        assert!(is_right, "at {now}, the node knows {known:?}, must forward {asked:?}, and sends {sent:?}");
    }

    /// A peer tells how long ago it last heard from another one.
    fn tell_age(&mut self, from: usize, about: usize) {
        let Some(heard) = self.peers[about].heard else { return };
        let (ours, node) = (self.now - heard, self.peers[about].identity.node_id());
        let ours_ms = ours.as_millis() as u64;
        let age_ms = self.rng.below(2 * ours_ms + 50);
        let effects = self.receive(from, &Message::Heard { node, age_ms });
        let body = Message::Heard { node, age_ms: ours_ms }.encode();
        let correction = Effect::Send { to: self.peers[from].identity.node_id(), body };
        assert_eq!(
            effects.contains(&correction),
            ours + HEARD_SLACK < millis(age_ms),
            "whether the node corrects an age of {age_ms} ms to {ours_ms} ms"
        );
        self.peers[about].heard = Some(heard + ours.saturating_sub(millis(age_ms)));
    }

    /// A record of a peer that is a little older or newer than the one of the node, or the same.
    fn draw_record(&mut self, about: usize) -> Member {
        let present = &self.peers[about].identity;
        let identity =
            if self.rng.chance(0.9) { present.clone() } else { Identity::new(present.info().clone()) };
        let refuted = self.known(about).map_or(0, |known| known.incarnation());
        let state = match self.rng.below(10) {
            0 => State::Down,
            1..5 => State::Alive,
            _ => State::Suspect,
        };
        Member::new(identity, (refuted + self.rng.below(3) as u16).saturating_sub(1), state)
    }

    fn known(&self, about: usize) -> Option<Member> {
        record(&self.machine, self.peers[about].identity.node_id())
    }

    /// The node keeps times only for active members.
    fn forget_times_of_inactive(&mut self) {
        for peer in &mut self.peers {
            if record(&self.machine, peer.identity.node_id()).is_none_or(|known| !is_active(known.state())) {
                (peer.heard, peer.forwarded) = (None, None);
            }
        }
    }

    fn wait(&mut self) {
        let longest = [20, 100, 300][self.rng.below(3) as usize];
        let duration = millis(1 + self.rng.below(longest));
        advance(&mut self.machine, &mut self.now, duration, |machine, now| {
            machine.handle(now, Event::Tick, &mut Vec::new());
        });
    }

    fn receive(&mut self, from: usize, message: &Message<'_>) -> Vec<Effect> {
        let peer = &mut self.peers[from];
        (peer.heard, peer.notified) = (Some(self.now), self.now);
        let from = peer.identity.node_id();
        self.handle(Event::Received { from, body: &message.encode() })
    }

    fn handle(&mut self, event: Event<'_>) -> Vec<Effect> {
        let mut out = Vec::new();
        self.machine.handle(self.now, event, &mut out);
        out
    }
}

/// Whether two records have the same active identity, which has refuted a suspicion between them.
fn supersedes(newer: &Member, older: &Member) -> bool {
    let are_active = is_active(newer.state()) && is_active(older.state());
    are_active && newer.id() == older.id() && newer.incarnation() > older.incarnation()
}

/// Whether a record ends the suspicion in another one. A later identity of the member does that, too.
fn refutes(known: &Member, suspicion: &Member) -> bool {
    let age = |member: &Member| (member.id().info().incarnation, member.id().renewals());
    supersedes(known, suspicion) || is_active(known.state()) && age(known) > age(suspicion)
}

/// The observations about a member that the node sends, with their receivers.
fn records_about(node: NodeId, effects: &[Effect]) -> Vec<(NodeId, Member)> {
    let mut records = Vec::new();
    for effect in effects {
        if let Effect::Send { to, body } = effect
            && let Ok(Message::Observation { members }) = Message::decode(body)
        {
            let about = members.into_iter().filter(|member| member.id().node_id() == node);
            records.extend(about.map(|member| (*to, member)));
        }
    }
    records
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_seed_gets_a_wrong_answer() {
        (0..200).for_each(super::play);
    }
}
