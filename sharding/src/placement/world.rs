//! A simulation of several placement machines. The shards are simplified: a quorum decides, but there is no
//! log. Views, delays, losses, partitions and crashes all follow from one seed.

mod episodes;
mod lies;
mod life;
mod observer;
mod quorum;
pub(crate) mod scripts;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId, Rng, Seed, ShardId};
use gritmesh_testkit::{SimulatedWorld, Timeline};

use super::{Candidate, Effect, Event, Options, Placement, moves, targets};
use crate::ring::RingMember;
use crate::table::{Descriptor, ShardTable, Version};
pub use life::play;
use observer::Observer;

const SHARDS: u32 = 16;

struct World {
    timeline: Timeline<Arrival>,
    rng: Rng,
    /// Nodes by number. `None` while the process is not running.
    nodes: Vec<Option<Process>>,
    /// The id, the configured weight and the zone of each node.
    members: Vec<RingMember>,
    /// Stopped nodes that no view lists, even if they are voters: they have left, or were forgotten.
    unlisted: BTreeSet<usize>,
    /// The side of each node in a partition. Nodes on different sides cannot reach each other.
    sides: Vec<u8>,
    starts: u64,
    options: Options,
    /// The nodes that stop or have stopped on purpose.
    stopping: BTreeSet<usize>,
    /// Whether a node has got a false report, which may have raised the terms in the tables.
    has_lies: bool,
    broadcast_loss: f64,
    /// A change of the view reaches every node within this time.
    view_skew: Duration,
    /// The true state of each shard, which the tables should reach.
    shards: Vec<SimulatedShard>,
    /// The number of replicas that were copied to another node.
    copies: usize,
    elections: usize,
}

struct Process {
    start: u64,
    machine: Placement,
    weight: u16,
    observer: Observer,
    /// The voters and the leader that placement last requested for each shard that is led on this node.
    wanted: BTreeMap<ShardId, (Vec<NodeId>, NodeId)>,
}

/// The true state of one shard.
struct SimulatedShard {
    version: Version,
    voters: Vec<usize>,
    leader: Option<usize>,
}

/// An event in flight to a node. The event is lost if the node restarts before the arrival.
struct Arrival {
    to: usize,
    start: u64,
    from: Option<usize>,
    payload: Payload,
}

enum Payload {
    Event(Event),
    /// The node learns the view as it is at the time of arrival.
    View,
    /// The leader takes the next step of a move.
    Step(ShardId),
    /// The replica checks whether it still leads the shard. If not, it reports that it lost the leadership.
    LeadershipCheck(ShardId),
}

fn initial_table() -> ShardTable {
    ShardTable::initial(SHARDS).expect("the number of shards is within the limit")
}

fn id(number: usize) -> NodeId {
    NodeId(*blake3::hash(&[number as u8]).as_bytes())
}

impl World {
    fn new(seed: u64, count: usize) -> Self {
        Self::with_options(seed, count, Options::default())
    }

    fn with_options(seed: u64, count: usize, options: Options) -> Self {
        let shard = || SimulatedShard { version: Version::ZERO, voters: vec![0], leader: None };
        let mut world = Self {
            timeline: Timeline::default(),
            rng: Seed::from_number(seed).rng(),
            nodes: (0..count).map(|_| None).collect(),
            members: (0..count)
                .map(|at| RingMember { node: id(at), weight: 1, zone: String::new() })
                .collect(),
            unlisted: BTreeSet::new(),
            sides: vec![0; count],
            starts: 0,
            options,
            stopping: BTreeSet::new(),
            has_lies: false,
            broadcast_loss: 0.0,
            view_skew: Duration::from_millis(20),
            shards: (0..SHARDS).map(|_| shard()).collect(),
            copies: 0,
            elections: 0,
        };
        world.start(0);
        world
    }

    fn process(&mut self, number: usize) -> &mut Process {
        self.nodes[number].as_mut().expect("only running nodes act")
    }

    fn number(&self, node: NodeId) -> usize {
        (0..self.nodes.len())
            .find(|number| self.members[*number].node == node)
            .expect("every id belongs to a simulated node")
    }

    fn start(&mut self, number: usize) {
        if self.nodes[number].is_some() {
            return;
        }
        self.starts += 1;
        self.stopping.remove(&number);
        self.unlisted.remove(&number);
        let rng = Seed::from_number(self.rng.next_u64()).rng();
        self.nodes[number] = Some(Process {
            start: self.starts,
            machine: Placement::new(id(number), self.options.clone(), rng),
            weight: self.members[number].weight,
            observer: Observer::new(id(number), self.options.clone(), self.timeline.now),
            wanted: BTreeMap::new(),
        });
        self.arrive(number, None, Payload::Event(Event::Table(initial_table())));
        for shard in 0..SHARDS {
            if self.shards[shard as usize].voters.contains(&number) {
                self.holds(number, ShardId(shard), true);
            }
        }
        self.views_change();
    }

    fn crash(&mut self, number: usize) {
        self.nodes[number] = None;
        for shard in self.shards.iter_mut().filter(|shard| shard.leader == Some(number)) {
            shard.leader = None;
        }
        self.views_change();
    }

    /// Removes a stopped node from all views. It has left for those nodes that still consider it alive.
    fn unlist(&mut self, number: usize) {
        self.unlisted.insert(number);
        self.views_change();
    }

    fn partition(&mut self, sides: &[u8]) {
        for (number, side) in sides.iter().take(self.sides.len()).enumerate() {
            self.sides[number] = *side;
        }
        self.views_change();
    }

    fn drain(&mut self, number: usize) {
        if let Some(process) = &mut self.nodes[number] {
            process.weight = 0;
            self.handle(number, Event::Drain);
            self.views_change();
        }
    }

    fn views_change(&mut self) {
        for number in 0..self.nodes.len() {
            let skew = self.rng.below(self.view_skew.as_nanos() as u64);
            self.arrive_after(number, None, Payload::View, Duration::from_nanos(skew));
        }
    }

    /// The candidates in a node's view. A stopped node that is a voter appears as dead, unless it is unlisted.
    /// Any other stopped node has left the cluster, and does not appear.
    fn view_of(&self, viewer: usize) -> Vec<Candidate> {
        let candidate = |number: usize| {
            let process = self.nodes[number].as_ref();
            let is_voter = self.shards.iter().any(|shard| shard.voters.contains(&number));
            if process.is_none() && !is_voter || self.unlisted.contains(&number) {
                return None;
            }
            let alive = process.is_some() && self.sides[number] == self.sides[viewer];
            let RingMember { node, weight, zone } = self.members[number].clone();
            let weight = process.map_or(weight, |process| process.weight);
            Some(Candidate { node, weight, zone, alive, stops: self.stopping.contains(&number) })
        };
        (0..self.nodes.len()).filter_map(candidate).collect()
    }

    fn reachable(&self, from: usize) -> Vec<usize> {
        let near = |other: &usize| *other != from && self.sides[*other] == self.sides[from];
        (0..self.nodes.len()).filter(|other| near(other) && self.nodes[*other].is_some()).collect()
    }

    fn arrive(&mut self, to: usize, from: Option<usize>, payload: Payload) {
        let latency = Duration::from_micros(500 + self.rng.below(20_000));
        self.arrive_after(to, from, payload, latency);
    }

    fn arrive_after(&mut self, to: usize, from: Option<usize>, payload: Payload, delay: Duration) {
        if let Some(process) = &self.nodes[to] {
            self.timeline.after(delay, Arrival { to, start: process.start, from, payload });
        }
    }

    fn handle(&mut self, number: usize, event: Event) {
        let Some(process) = &mut self.nodes[number] else { return };
        let mut out = Vec::new();
        process.observer.handle_event(self.timeline.now, &event);
        process.machine.handle(self.timeline.now, event, &mut out);
        process.observer.check(self.timeline.now, process.machine.table(), &out);
        let overdue = process.machine.next_deadline().is_some_and(|due| due <= self.timeline.now);
        assert!(!overdue, "the next deadline is in the past");
        assert_eq!(targets::audit::check(&process.machine, self.timeline.now), Ok(()));
        assert_eq!(moves::audit::check(&process.machine, self.timeline.now), Ok(()));
        for effect in out {
            self.perform(number, effect);
        }
    }

    fn perform(&mut self, number: usize, effect: Effect) {
        let (peers, from) = (self.reachable(number), self.members[number].node);
        let number_of = |node: NodeId| peers.iter().copied().find(|peer| self.members[*peer].node == node);
        match effect {
            Effect::SetTarget { shard, voters, leader } => {
                self.check_target(number, shard, &voters);
                self.process(number).wanted.insert(shard, (voters, leader));
                let delay = Duration::from_millis(self.rng.below(200));
                self.arrive_after(number, None, Payload::Step(shard), delay);
            }
            Effect::Broadcast(descriptor) => {
                let descriptor = Descriptor::decode(&descriptor.encode()).expect("the encoding is valid");
                for peer in peers {
                    if !self.rng.chance(self.broadcast_loss) {
                        self.arrive(
                            peer,
                            Some(number),
                            Payload::Event(Event::Descriptor(descriptor.clone())),
                        );
                    }
                }
            }
            Effect::SendDescriptor { to, descriptor } => {
                self.arrive_at(number_of(to), number, Event::Descriptor(descriptor));
            }
            Effect::SendSummary { to, hash } => {
                self.arrive_at(number_of(to), number, Event::Summary { from, hash });
            }
            Effect::SendTable { to, table } => {
                let table = ShardTable::decode(&table.encode()).expect("the encoding is valid");
                self.arrive_at(number_of(to), number, Event::TableFrom { from, table });
            }
            Effect::TableChanged | Effect::Drained => {}
            Effect::CheckLeadership(shard) => {
                self.arrive_after(number, None, Payload::LeadershipCheck(shard), ELECTION)
            }
        }
    }

    /// Checks that a node considers most of the requested voters alive. Otherwise they could not elect a
    /// leader.
    fn check_target(&mut self, number: usize, shard: ShardId, voters: &[NodeId]) {
        let machine = &self.process(number).machine;
        let alive = voters.iter().filter(|node| machine.members.is_alive(node)).count();
        let stays = || {
            let now = machine.table().and_then(|table| table.shard(shard));
            now.is_some_and(|now| now.replicas == voters)
        };
        assert!(
            2 * alive > voters.len() || stays(),
            "node {number} wants {shard} on {voters:?}, but considers only {alive} of them alive"
        );
    }

    fn arrive_at(&mut self, to: Option<usize>, from: usize, event: Event) {
        if let Some(to) = to {
            self.arrive(to, Some(from), Payload::Event(event));
        }
    }

    fn holds(&mut self, number: usize, shard: ShardId, holds: bool) {
        self.arrive_after(number, None, Payload::Event(Event::Holds { shard, holds }), Duration::ZERO);
    }
}

impl SimulatedWorld for World {
    type Event = Arrival;

    fn timeline(&mut self) -> &mut Timeline<Arrival> {
        &mut self.timeline
    }

    fn handle_event(&mut self, arrival: Arrival) {
        let Arrival { to, start, from, payload } = arrival;
        let same = self.nodes[to].as_ref().is_some_and(|process| process.start == start);
        let heard = from.is_none_or(|from| self.sides[from] == self.sides[to]);
        if same && heard {
            match payload {
                Payload::Event(event) => self.handle(to, event),
                Payload::View => {
                    let view = Event::Candidates(self.view_of(to));
                    self.handle(to, view);
                }
                Payload::Step(shard) => self.step(to, shard),
                Payload::LeadershipCheck(shard) if self.shards[shard.0 as usize].leader != Some(to) => {
                    self.handle(to, Event::LostLeadership(shard));
                }
                Payload::LeadershipCheck(_) => {}
            }
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        let deadlines = self.nodes.iter().flatten().filter_map(|process| process.machine.next_deadline());
        deadlines.chain([self.timeline.now + ELECTION]).min()
    }

    fn finish_step(&mut self) {
        // An election takes time, so all events that are due now are handled before the elections.
        while let Some(arrival) = self.timeline.next_event() {
            self.handle_event(arrival);
        }
        for number in 0..self.nodes.len() {
            let deadline = self.nodes[number].as_ref().and_then(|process| process.machine.next_deadline());
            if deadline.is_some_and(|due| due <= self.timeline.now) {
                self.handle(number, Event::Tick);
            }
        }
        (0..SHARDS).for_each(|shard| self.elect(ShardId(shard)));
    }
}

/// The shortest duration of an election.
const ELECTION: Duration = Duration::from_millis(100);
