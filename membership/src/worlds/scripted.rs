//! A run with one real machine, whose peers connect, disappear and report at random.
//!
//! Real peers correct each other within milliseconds, so the machine rarely has several timers for one member. Here it
//! has them all the time. Only the rules of the observer apply.

use std::collections::BTreeSet;
use std::time::Duration;

use foca::State;
use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{ClusterId, Instant, LossReason, NodeInfo, Rng, Seed};

use crate::identity::Identity;
use crate::message::{Member, Message};
use crate::testing::observer::Observer;
use crate::testing::world::{address, millis};
use crate::testing::{advance, info};
use crate::{Event, Membership, Options, Start};

const CLUSTER: Option<ClusterId> = Some(ClusterId([1; 16]));

/// Number of events in one run.
const EVENTS: usize = 400;

/// # Panics
/// If a rule is broken.
pub(super) fn play(seed: u64) {
    let seed = Seed::from_number(seed).child("scripted members");
    let (mut rng, mut options) = (seed.rng(), Options::default());
    if rng.chance(0.5) {
        // The peers answer no probe. Without probes, only their reports cause suspicions.
        options.probe_period = Duration::from_secs(3_600);
    }
    let start = Start {
        info: info(9),
        types: Vec::new(),
        cluster: CLUSTER,
        seeds: Vec::new(),
        own_addresses: Vec::new(),
    };
    let machine = Membership::new(Instant::ZERO, seed.child("node").rng(), options.clone(), start)
        .expect("the options are valid");
    let (observer, peers) = (Observer::new(&machine, options), [0, 1, 2].map(info));
    let mut script = Script { machine, observer, rng, now: Instant::ZERO, peers, connected: BTreeSet::new() };
    for _ in 0..EVENTS {
        script.wait();
        script.act();
    }
}

struct Script {
    machine: Membership,
    observer: Observer,
    rng: Rng,
    now: Instant,
    /// The current process of each peer.
    peers: [NodeInfo; 3],
    connected: BTreeSet<usize>,
}

impl Script {
    fn act(&mut self) {
        let number = self.rng.below(3) as usize;
        let (from, other) = (self.peers[number].node_id, (number + 1 + self.rng.below(2) as usize) % 3);
        let message = match (self.connected.contains(&number), self.rng.below(10)) {
            (_, 0 | 1) => return self.handle(Event::Forget(from)),
            (false, 2..6) => return self.handle(Event::DialFailed { address: &address(number as u16) }),
            (false, _) => {
                self.peers[number].incarnation.0 += u64::from(self.rng.chance(0.1));
                self.connected.insert(number);
                self.handle(Event::Connected(&Hello {
                    cluster: CLUSTER,
                    ..Hello::new(self.peers[number].clone())
                }));
                self.introduction(number)
            }
            (true, 2) => {
                self.connected.remove(&number);
                let reason = if self.rng.chance(0.5) { LossReason::Reset } else { LossReason::Unreachable };
                return self.handle(Event::Lost { peer: from, reason });
            }
            (true, 3 | 4) => self.introduction(number),
            (true, 5 | 6) => Message::Members { members: vec![self.report(other)], last: true },
            (true, _) => Message::Observation { members: vec![self.report(other)] },
        };
        self.handle(Event::Received { from, body: &message.encode() });
    }

    fn introduction(&self, number: usize) -> Message<'static> {
        let member = Member::alive(Identity::new(self.peers[number].clone()));
        Message::Introduce { cluster: CLUSTER, asks: false, member }
    }

    /// A report about a peer, which may be true or false.
    fn report(&mut self, number: usize) -> Member {
        let mut info = self.peers[number].clone();
        info.incarnation.0 += u64::from(self.rng.chance(0.1));
        let state = [State::Alive, State::Suspect, State::Down, State::Down][self.rng.below(4) as usize];
        Member::new(Identity::new(info), self.rng.below(2) as u16, state)
    }

    fn wait(&mut self) {
        let longest = [20, 100, 300][self.rng.below(3) as usize];
        let duration = millis(1 + self.rng.below(longest));
        advance(&mut self.machine, &mut self.now, duration, |machine, now| {
            observe(&mut self.observer, machine, now, Event::Tick);
        });
    }

    fn handle(&mut self, event: Event<'_>) {
        observe(&mut self.observer, &mut self.machine, self.now, event);
    }
}

fn observe(observer: &mut Observer, machine: &mut Membership, now: Instant, event: Event<'_>) {
    if let Err(wrong) = observer.handle(machine, now, event) {
        panic!("the node with scripted peers at {now}: {wrong}");
    }
}
