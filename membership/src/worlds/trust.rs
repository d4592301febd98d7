//! Short runs with one new process, which must decide whom of its scripted peers it trusts.
//!
//! The peers connect and disappear at random. Their hellos and introductions may be from before they joined the
//! cluster, and arrive in any order.
//!
//! * The node serves a peer exactly if the peer has named the cluster since it connected.
//! * Reports of a later incarnation stop the node only if it is young and most peers agree. One peer is enough only
//!   if there is no other member.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{ClusterId, Instant, LossReason, Rng, Seed};

use crate::identity::Identity;
use crate::message::{Member, Message};
use crate::testing::world::millis;
use crate::testing::{advance, info};
use crate::{Effect, Event, Membership, Options, Start};

const CLUSTER: ClusterId = ClusterId([1; 16]);

/// The number of the real node. Those of its peers are lower.
const OWN: u16 = 9;

/// Number of processes in one run.
const PROCESSES: usize = 8;

/// Number of events for each process.
const EVENTS: usize = 40;

/// How long a report of a later incarnation counts.
const REPORT_COUNTS: Duration = Duration::from_secs(5);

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
            if process.rng.chance(0.25) && process.stops_on_report(number) {
                break;
            }
        }
    }
}

struct Process {
    machine: Membership,
    rng: Rng,
    now: Instant,
    /// The connected peers, and whether each has named the cluster since it connected.
    connected: BTreeMap<u16, bool>,
    /// When each peer last reported a later incarnation, and whether that connection is still open.
    reports: BTreeMap<u16, (Instant, bool)>,
    young: Duration,
}

impl Process {
    fn new(seed: &Seed) -> Self {
        // The peers answer no probe.
        let mut options = Options { probe_period: Duration::from_secs(3_600), ..Options::default() };
        let mut rng = seed.rng();
        let young = Duration::from_secs(2 + rng.below(30));
        options.limits.young = young;
        let start = Start {
            info: info(OWN),
            types: Vec::new(),
            cluster: Some(CLUSTER),
            seeds: Vec::new(),
            own_addresses: Vec::new(),
        };
        let machine = Membership::new(Instant::ZERO, seed.child("node").rng(), options, start)
            .expect("the options are valid");
        Self { machine, rng, now: Instant::ZERO, connected: BTreeMap::new(), reports: BTreeMap::new(), young }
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
                self.reports.entry(number).and_modify(|(_, is_open)| *is_open = false);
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

    /// A peer reports a later incarnation of the node at the same address. Returns whether the node stops.
    fn stops_on_report(&mut self, number: u16) -> bool {
        let mut later = info(OWN);
        later.incarnation.0 += 1;
        let report = Message::Observation { members: vec![Member::alive(Identity::new(later))] };
        let stops = self.receive(number, &report).iter().any(|effect| matches!(effect, Effect::Fatal(_)));
        let now = self.now;
        let counts = self.connected.get(&number) == Some(&true) && now - Instant::ZERO <= self.young;
        if counts {
            self.reports.insert(number, (now, true));
        }
        let peers = self.connected.values().filter(|has_named| **has_named).count();
        let pair = [OWN, number].map(|number| info(number).node_id);
        let others = self.machine.view().active().filter(|(node, _)| !pair.contains(node)).count();
        let is_only_member = peers == 1 && others == 0;
        let are_enough = |count: usize| counts && count * 2 > peers && (count > 1 || is_only_member);
        // The node may or may not count a report from an earlier connection of a peer.
        let (mut certain, mut possible) = (0, 0);
        for (peer, (at, is_open)) in &self.reports {
            if now - *at <= REPORT_COUNTS && self.connected.contains_key(peer) {
                certain += usize::from(*is_open);
                possible += 1;
            }
        }
        let is_right = if stops { are_enough(possible) } else { !are_enough(certain) };
        assert!(
            is_right,
            "stop at {now}: {stops}; {possible} reports, {peers} peers, {others} other members"
        );
        stops
    }

    fn wait(&mut self) {
        let longest = [20, 100, 2_000][self.rng.below(3) as usize];
        let duration = millis(1 + self.rng.below(longest));
        advance(&mut self.machine, &mut self.now, duration, |machine, now| {
            machine.handle(now, Event::Tick, &mut Vec::new());
        });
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
