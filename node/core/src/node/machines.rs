//! The machines of a node with their drivers: one Control, a few engines that share the shards, and one machine for
//! large objects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use futures::channel::oneshot;
use gritmesh_runtime::{DiskError, Instant, NodeId, ShardId, Tag};
use gritmesh_store::exchange::{PieceOperation, PieceOutcome};

use super::Node;
use crate::control::{self, Control};
use crate::driver::Driver;
use crate::engine::slot::engine_of;
use crate::engine::{self, Engine, ReplicaReport, ShardRole, engine_of_shard};
use crate::limits::DriverLimits;
use crate::objects::{self, Objects};
use crate::shard::ShardEvent;

/// The machine id for the timers of Control. The ids of the engines follow it.
const CONTROL_ID: usize = 0;
const FIRST_ENGINE_ID: usize = 1;
/// Identifies the timers of the machine for large objects.
const OBJECTS_ID: usize = usize::MAX;

/// Posts events to the machines, and reads their state.
pub(super) struct Machines {
    /// Performs the effects of the machines.
    node: Weak<Node>,
    control: Driver<Control>,
    engines: Vec<Driver<Engine>>,
    objects: Driver<Objects>,
}

/// Items grouped by engine, so that each engine gets all of its items in one batch.
pub(super) struct PerEngine<T>(Vec<Vec<T>>);

impl<T> PerEngine<T> {
    /// Adds an item for the engine of a shard. Items without a known shard go to the first engine.
    pub(super) fn add(&mut self, shard: impl Into<Option<ShardId>>, item: T) {
        let engine = engine_index(shard.into(), self.0.len());
        self.0[engine].push(item);
    }

    /// Adds an item for the engine that sent a call. Returns false if there is no such engine.
    pub(super) fn add_to_sender(&mut self, slot: u64, item: T) -> bool {
        let engine = self.0.get_mut(usize::from(engine_of(slot)));
        engine.map(|items| items.push(item)).is_some()
    }
}

impl Machines {
    pub(super) fn new(
        node: &Weak<Node>,
        control: Control,
        engines: impl Iterator<Item = Engine>,
        objects: Objects,
        limits: DriverLimits,
    ) -> Self {
        let driver = |(index, engine)| Driver::new(engine, FIRST_ENGINE_ID + index, limits);
        Self {
            node: Weak::clone(node),
            control: Driver::new(control, CONTROL_ID, limits),
            engines: engines.enumerate().map(driver).collect(),
            objects: Driver::new(objects, OBJECTS_ID, limits),
        }
    }

    /// The node that these machines belong to.
    pub(super) fn node(&self) -> Arc<Node> {
        self.node.upgrade().expect("a node that is borrowed is alive")
    }

    /// A weak reference to the node, for tasks that may outlive it.
    pub(super) fn weak_node(&self) -> Weak<Node> {
        Weak::clone(&self.node)
    }

    /// Posts the first event of each engine and of Control.
    pub(super) fn start(&self) {
        self.tell_engines(|| engine::Event::Restore);
        self.tell_control(control::Event::Start);
    }

    /// Notifies a machine that a timer has fired. `machine_id` identifies the machine.
    pub(super) fn tick(&self, machine_id: usize, due: Instant) {
        match machine_id {
            CONTROL_ID => self.control.tick(&self.node(), due),
            OBJECTS_ID => self.objects.tick(&self.node(), due),
            _ => self.engines[machine_id - FIRST_ENGINE_ID].tick(&self.node(), due),
        }
    }

    /// Returns whether this thread has locked a machine. If so, the thread postpones running other machines: it calls
    /// [`Self::resume`] after it has unlocked that machine.
    pub(super) fn postpone(&self) -> bool {
        self.control.postpone() || self.objects.postpone() || self.engines.iter().any(Driver::postpone)
    }

    /// Runs the idle machines that have events.
    pub(super) fn resume(&self, node: &Arc<Node>) {
        self.control.resume(node);
        self.engines.iter().for_each(|engine| engine.resume(node));
        self.objects.resume(node);
    }

    pub(super) fn tell_control(&self, event: control::Event) {
        self.control.post(&self.node(), event);
    }

    pub(super) fn tell_control_all(&self, events: impl Iterator<Item = control::Event>) {
        self.control.post_all(&self.node(), events);
    }

    pub(super) fn tell_objects(&self, event: objects::Event) {
        self.objects.post(&self.node(), event);
    }

    /// Begins an operation of the machine for large objects.
    pub(super) fn begin_operation(&self, operation: PieceOperation) -> oneshot::Receiver<PieceOutcome> {
        let (caller, outcome) = oneshot::channel();
        self.tell_objects(objects::Event::Begin { operation, caller });
        outcome
    }

    /// Posts an event to the engine of a shard. Events without a known shard go to the first engine.
    pub(super) fn tell_engine(&self, shard: impl Into<Option<ShardId>>, event: engine::Event) {
        self.engines[engine_index(shard.into(), self.engines.len())].post(&self.node(), event);
    }

    /// Posts an event to a shard.
    pub(super) fn tell_shard(&self, shard: ShardId, event: ShardEvent) {
        self.tell_engine(shard, engine::Event::Shard(shard, event));
    }

    /// Posts an event to every engine.
    pub(super) fn tell_engines(&self, event: impl Fn() -> engine::Event) {
        let node = self.node();
        self.engines.iter().for_each(|engine| engine.post(&node, event()));
    }

    /// Posts an event to the engine that sent a call.
    pub(super) fn tell_sender(&self, slot: u64, event: engine::Event) {
        self.engines[usize::from(engine_of(slot))].post(&self.node(), event);
    }

    /// Reports the result of a write to its engine.
    pub(super) fn tell_persisted(&self, engine: u8, number: u64, result: Result<(), DiskError>) {
        let event = engine::Event::Persisted { number, result };
        self.engines[usize::from(engine)].post(&self.node(), event);
    }

    /// An empty list for each engine.
    pub(super) fn per_engine<T>(&self) -> PerEngine<T> {
        PerEngine(self.engines.iter().map(|_| Vec::new()).collect())
    }

    pub(super) fn tell_sorted(&self, events: PerEngine<engine::Event>) {
        let node = self.node();
        for (engine, events) in self.engines.iter().zip(events.0) {
            engine.post_all(&node, events);
        }
    }

    /// Passes Raft messages to the engines, in one event for each engine. `is_full` says whether the sender's disk
    /// is full. If so, each event gets an additional empty message, which signals the full disk.
    pub(super) fn tell_consensus(&self, from: NodeId, messages: PerEngine<Vec<u8>>, is_full: bool) {
        let node = self.node();
        for (engine, mut messages) in self.engines.iter().zip(messages.0) {
            if !messages.is_empty() {
                messages.extend(is_full.then(Vec::new));
                engine.post(&node, engine::Event::Consensus { from, messages });
            }
        }
    }

    /// Notifies the engines and the machine for large objects that the connection to a peer is lost, or that
    /// the peer is dead. Each engine learns which of its calls were not sent.
    pub(super) fn tell_lost(&self, peer: NodeId, unsent: &[u64]) {
        let (node, mut slots) = (self.node(), self.per_engine());
        for slot in unsent.iter().filter(|slot| **slot != 0) {
            // `unsent` also lists administrative requests. They belong to no engine, so `add_to_sender` ignores them.
            slots.add_to_sender(*slot, *slot);
        }
        for (engine, unsent) in self.engines.iter().zip(slots.0) {
            engine.post(&node, engine::Event::Lost { peer, unsent });
        }
        self.objects.post(&node, objects::Event::Lost(peer));
    }

    /// Whether a tag belongs to an engine's call that awaits an answer.
    pub(super) fn is_call(&self, tag: Tag) -> bool {
        tag != Tag::default() && usize::from(engine_of(tag.0)) < self.engines.len()
    }

    pub(super) fn peek_control<R>(&self, look: impl FnOnce(&Control) -> R) -> R {
        self.control.peek(look)
    }

    pub(super) fn peek_engines<R>(&self, look: impl Fn(&Engine) -> R) -> impl Iterator<Item = R> {
        self.engines.iter().map(move |engine| engine.peek(&look))
    }

    /// Reads the state of a shard's engine.
    pub(super) fn peek_engine<R>(&self, shard: ShardId, look: impl FnOnce(&Engine) -> R) -> R {
        self.engines[engine_of_shard(shard, self.engines.len())].peek(look)
    }

    /// The due time of the earliest timer that any machine counts on.
    #[cfg(any(test, feature = "worlds"))]
    pub(super) fn next_timer(&self) -> Option<Instant> {
        let engines = self.engines.iter().map(Driver::next_timer);
        engines.chain([self.control.next_timer(), self.objects.next_timer()]).flatten().min()
    }

    /// Returns the events that `act` posts to the engine of a shard. The engine never gets them.
    #[cfg(any(test, feature = "worlds"))]
    pub(super) fn intercept(&self, shard: ShardId, act: impl FnOnce()) -> Vec<engine::Event> {
        self.engines[engine_of_shard(shard, self.engines.len())].intercept(act)
    }

    /// Shards whose replica on this node is damaged.
    pub(super) fn damaged_replicas(&self) -> BTreeSet<ShardId> {
        self.peek_engines(|engine| engine.quarantined().collect::<Vec<_>>()).flatten().collect()
    }

    /// The role of this node for each shard with a replica here.
    pub(super) fn shards_here(&self) -> BTreeMap<ShardId, ShardRole> {
        self.peek_engines(Engine::shards_here).flatten().collect()
    }

    /// The state of every replica on this node.
    pub(super) fn replicas(&self) -> Vec<ReplicaReport> {
        let mut replicas: Vec<ReplicaReport> = self.peek_engines(Engine::replicas).flatten().collect();
        replicas.sort_by_key(|replica| replica.shard);
        replicas
    }

    /// The number of calls that await an answer of another node, and the number that wait for a node to serve
    /// their shard.
    pub(super) fn waiting_calls(&self) -> (usize, usize) {
        let counts = self.peek_engines(|engine| (engine.pending(), engine.parked()));
        counts.fold((0, 0), |(pending, parked), (sent, waiting)| (pending + sent, parked + waiting))
    }
}

fn engine_index(shard: Option<ShardId>, engines: usize) -> usize {
    shard.map_or(0, |shard| engine_of_shard(shard, engines))
}
