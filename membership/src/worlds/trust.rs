//! Short runs with one new process, which must decide whom of its scripted peers it trusts.
//!
//! The peers connect and disappear at random. Their hellos and introductions may be from before they joined the
//! cluster, and arrive in any order.
//!
//! * The node serves a peer exactly if the peer has named the cluster since it connected.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{ClusterId, Instant, LossReason, Rng, Seed};

use crate::identity::Identity;
use crate::message::{Member, Message};
use crate::testing::info;
use crate::testing::world::millis;
use crate::{Effect, Event, Membership, Options, Start};

const CLUSTER: ClusterId = ClusterId([1; 16]);

/// The number of the real node. Those of its peers are lower.
const OWN: u16 = 9;

/// Number of processes in one run.
const PROCESSES: usize = 8;

/// Number of events for each process.
const EVENTS: usize = 40;

/// # Panics
/// If a rule is broken.
pub(super) fn play(seed: u64) {
    let seed = Seed::from_number(seed).child("trust in peers");
    for index in 0..PROCESSES {
        let mut process = Process::new(&seed.child(&format!("process {index}")));
        let peers = 1 + process.rng.below(4);
        for _ in 0..EVENTS {
            process.wait();
            let number = process.rng.below(peers) as u16;
            process.act(number);
            process.check_service(number);
        }
    }
}

struct Process {
    machine: Membership,
    rng: Rng,
    now: Instant,
    /// The connected peers, and whether each has named the cluster since it connected.
    connected: BTreeMap<u16, bool>,
}

impl Process {
    fn new(seed: &Seed) -> Self {
        // The peers answer no probe.
        let options = Options { probe_period: Duration::from_secs(3_600), ..Options::default() };
        let start = Start {
            info: info(OWN),
            types: Vec::new(),
            cluster: Some(CLUSTER),
            seeds: Vec::new(),
            own_addresses: Vec::new(),
        };
        let machine = Membership::new(Instant::ZERO, seed.child("node").rng(), options, start)
            .expect("the options are valid");
        Self { machine, rng: seed.rng(), now: Instant::ZERO, connected: BTreeMap::new() }
    }

    fn act(&mut self, number: u16) {
        let cluster = self.rng.chance(0.7).then_some(CLUSTER);
        match (self.connected.get(&number).copied(), self.rng.below(10)) {
            (None, _) => {
                self.connected.insert(number, cluster.is_some());
                self.handle(Event::Connected(&Hello { cluster, ..Hello::new(info(number)) }));
            }
            (Some(_), 0..3) => {
                self.connected.remove(&number);
                self.handle(Event::Lost { peer: info(number).node_id, reason: LossReason::Unreachable });
            }
            (Some(has_named), _) => {
                self.connected.insert(number, has_named || cluster.is_some());
                let member = Member::alive(Identity::new(info(number)));
                self.receive(number, &Message::Introduce { cluster, asks: false, member });
            }
        }
    }

    fn check_service(&mut self, number: u16) {
        let is_answer = |effect: &Effect| match effect {
            Effect::Send { body, .. } => matches!(Message::decode(body), Ok(Message::Types(_))),
            _ => false,
        };
        let is_served = self.receive(number, &Message::TypesRequest).iter().any(is_answer);
        let has_named = self.connected.get(&number) == Some(&true);
        assert_eq!(is_served, has_named, "whether peer {number} is served at {}", self.now);
    }

    fn wait(&mut self) {
        let longest = [20, 100, 2_000][self.rng.below(3) as usize];
        let end = self.now + millis(1 + self.rng.below(longest));
        while let Some(due) = self.machine.next_deadline().filter(|due| *due <= end) {
            self.now = due.max(self.now);
            self.handle(Event::Tick);
        }
        self.now = end;
    }

    fn receive(&mut self, number: u16, message: &Message<'_>) -> Vec<Effect> {
        self.handle(Event::Received { from: info(number).node_id, body: &message.encode() })
    }

    fn handle(&mut self, event: Event<'_>) -> Vec<Effect> {
        let mut out = Vec::new();
        self.machine.handle(self.now, event, &mut out);
        out
    }
}
