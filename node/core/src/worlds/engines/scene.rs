//! Everything around the nodes: the time, the network, the routes, and the model.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::InvocationSource;
use gritmesh_runtime::{Failure, Instant, Rng, ShardId};
use gritmesh_shard::{HeadRow, PendingMessage, PendingReminder};
use gritmesh_sharding::{Descriptor, Hosting, Routing, RoutingMember, ShardTable};
use gritmesh_testkit::{Checked, MemoryDisk, Timeline, require};

use super::conditions::{Conditions, NODES, node_id, node_of};
use super::model::Model;
use crate::engine::{BulkTask, Event, Routes};
use crate::shard::ShardEvent;

/// A node, and the number of its start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct ProcessId {
    pub(super) node: usize,
    pub(super) start: u64,
}

pub(super) enum WorldEvent {
    /// An event that is lost if its process ends before.
    Local(ProcessId, Local),
    /// An event for the process that runs on a node then.
    Arrival(usize, Local),
    Start(usize),
    /// A node's disk has room again.
    Room(usize),
    /// A fault, perhaps on a given node.
    Fault(Option<usize>),
    Client,
    Control,
}

/// An event on one node.
pub(super) enum Local {
    Engine(Box<Event>),
    Packet {
        from: usize,
        is_bulk: bool,
        body: Vec<u8>,
    },
    Call(Call),
    /// The node learns the newest routes.
    Routes,
    /// The disk makes its next batch visible.
    Write,
    /// The disk reports the result of its oldest batch.
    EndWrite,
    /// The disk completes the load with this number.
    Load(u64),
    Bulk(Box<BulkTask>),
    /// The activations with these numbers leave memory. That may end the eviction of a shard.
    Leave(Vec<u64>, Option<ShardId>),
}

#[derive(Clone)]
pub(super) struct Call {
    pub(super) actor: usize,
    pub(super) origin: InvocationSource,
    pub(super) cause: Cause,
}

#[derive(Clone)]
pub(super) enum Cause {
    Write,
    Read,
    Message(ProcessId, Arc<PendingMessage>),
    Firing(ProcessId, Arc<PendingReminder>),
}

pub(super) struct Scene {
    pub(super) timeline: Timeline<WorldEvent>,
    pub(super) rng: Rng,
    pub(super) conditions: Conditions,
    pub(super) model: Model,
    /// Whether the faults have ended.
    pub(super) is_calm: bool,
    pub(super) is_founded: bool,
    /// The node whose replica was declared damaged.
    pub(super) damaged: Option<usize>,
    pub(super) routes: Arc<Routes>,
    /// For each link, by sender and receiver, until when it is cut.
    pub(super) cut_until: [[Instant; NODES]; NODES],
    /// For each link, when its last packet arrives.
    busy_until: [[Instant; NODES]; NODES],
    /// The rows of each node that survive a loss of power.
    pub(super) durable: [MemoryDisk; NODES],
    /// The heads of a shard's actors after an entry of its log, as the first disk has stored them.
    pub(super) heads: BTreeMap<(ShardId, u64), Vec<Option<HeadRow>>>,
    /// The end of the lease, by shard and node.
    pub(super) leases: BTreeMap<(ShardId, usize), Instant>,
    /// The leader, by shard and term.
    leaders: BTreeMap<(ShardId, u64), usize>,
}

impl Scene {
    pub(super) fn new(mut rng: Rng) -> Self {
        let conditions = Conditions::draw(&mut rng);
        Self {
            timeline: Timeline::default(),
            rng,
            model: Model::default(),
            is_calm: false,
            is_founded: false,
            damaged: None,
            routes: routes(conditions.table.clone()),
            cut_until: [[Instant::ZERO; NODES]; NODES],
            busy_until: [[Instant::ZERO; NODES]; NODES],
            durable: std::array::from_fn(|_| MemoryDisk::read_only()),
            heads: BTreeMap::new(),
            leases: BTreeMap::new(),
            leaders: BTreeMap::new(),
            conditions,
        }
    }

    pub(super) const fn now(&self) -> Instant {
        self.timeline.now
    }

    pub(super) fn has_mishap(&mut self) -> bool {
        !self.is_calm && self.rng.chance(self.conditions.mishaps)
    }

    /// A random duration that is usually below `usual_ms`.
    pub(super) fn delay(&mut self, usual_ms: u64) -> Duration {
        let most_ms = if self.has_mishap() { 8 * usual_ms } else { usual_ms };
        Duration::from_micros(self.rng.below(1_000 * most_ms))
    }

    pub(super) fn schedule(&mut self, usual_ms: u64, event: WorldEvent) {
        let delay = self.delay(usual_ms);
        self.timeline.after(delay, event);
    }

    pub(super) fn tell_shard(&mut self, usual_ms: u64, to: ProcessId, shard: ShardId, event: ShardEvent) {
        self.schedule(usual_ms, WorldEvent::Local(to, Local::Engine(Box::new(Event::Shard(shard, event)))));
    }

    /// Sends a packet. Apart from mishaps, the packets of a link arrive once and in order.
    pub(super) fn send(&mut self, from: usize, to: usize, is_bulk: bool, body: Vec<u8>) {
        if self.now() < self.cut_until[from][to] || self.has_mishap() {
            return;
        }
        let packet = |body| WorldEvent::Arrival(to, Local::Packet { from, is_bulk, body });
        if self.has_mishap() {
            self.schedule(300, packet(body.clone()));
        }
        if self.has_mishap() {
            return self.schedule(50, packet(body));
        }
        let arrival = self.busy_until[from][to].max(self.now() + self.delay(self.conditions.network_ms));
        self.busy_until[from][to] = arrival;
        self.timeline.at(arrival, packet(body));
    }

    /// The node that has last reported that it leads a shard.
    pub(super) fn leader(&self, shard: ShardId) -> usize {
        self.routes.leader(shard).map_or(0, node_of)
    }

    /// Sends a call to the leader of its actor, unless the call is lost.
    pub(super) fn route(&mut self, call: Call) {
        let leader = self.leader(self.conditions.shard_of(call.actor));
        if !self.has_mishap() {
            self.schedule(self.conditions.network_ms, WorldEvent::Arrival(leader, Local::Call(call)));
        }
    }

    /// Reports the result of a message or a firing to the engine that has sent it, unless the report is lost.
    pub(super) fn answer(&mut self, call: Call, result: Result<(), Failure>) {
        let (to, sender, event) = match call.cause {
            Cause::Write | Cause::Read => return,
            Cause::Firing(to, reminder) => (to, call.actor, ShardEvent::Fired { reminder, result }),
            Cause::Message(to, message) => {
                let InvocationSource::Message { refusals, .. } = call.origin else {
                    unreachable!("a message has the origin of a message")
                };
                let sender = self.conditions.actor(&message.sender);
                (to, sender, ShardEvent::Delivered { message, refusals, result })
            }
        };
        if !self.has_mishap() {
            self.tell_shard(self.conditions.network_ms, to, self.conditions.shard_of(sender), event);
        }
    }

    /// Spreads a leader's report about its shard.
    pub(super) fn handle_report(&mut self, node: usize, descriptor: Descriptor) -> Checked {
        let (shard, term) = (descriptor.shard, descriptor.version.term);
        let first = *self.leaders.entry((shard, term)).or_insert(node);
        require(first == node, || format!("node {first} has led shard {shard} in term {term}, too"))?;
        let mut table = self.routes.table.clone();
        table.update(descriptor);
        self.routes = routes(table);
        for to in 0..NODES {
            self.schedule(if to == node { 2 } else { 300 }, WorldEvent::Arrival(to, Local::Routes));
        }
        Ok(())
    }

    pub(super) fn handle_lease(&mut self, node: usize, shard: ShardId, until: Instant) -> Checked {
        self.leases.insert((shard, node), until);
        let holders = (0..NODES).filter(|node| self.holds_lease(*node, shard)).count();
        require(holders <= 1, || format!("two nodes hold the lease of shard {shard}"))
    }

    pub(super) fn holds_lease(&self, node: usize, shard: ShardId) -> bool {
        self.leases.get(&(shard, node)).is_some_and(|until| *until > self.now())
    }
}

pub(super) fn routes(table: ShardTable) -> Arc<Routes> {
    let types = Some(Arc::from(["t".to_owned()]));
    let host = |node| RoutingMember { node: node_id(node), weight: 1, alive: true, types: types.clone() };
    let routing = Routing::new(&table, Arc::new(Hosting::new((0..NODES).map(host))));
    Arc::new(Routes { routing, table, cut_off: BTreeSet::new(), detours: BTreeMap::new() })
}
