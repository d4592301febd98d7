//! Performs the effects of the machines.

use std::sync::Arc;

use gritmesh_actor::Envelope;
use gritmesh_runtime::{Batch, Clock, FailureCode, Instant, TrafficClass};
use gritmesh_store::exchange::Answer;

use super::deferred::Deferred;
use super::{Node, counts, leaving, other_builds, outbound};
use crate::control::Control;
use crate::driver::{Perform, Performer};
use crate::engine::{Engine, Outbound, Persist, Report, Routes};
use crate::objects::Objects;
use crate::shard::ShardEvent;
use crate::wire::Bulk;
use crate::{control, engine, objects, outages};

impl Performer for Node {
    type Deferred = Deferred;

    fn clock(&self) -> &dyn Clock {
        &*self.environment.clock
    }

    fn run(self: &Arc<Self>, deferred: Deferred) {
        deferred.run(self);
    }

    fn postpone(&self) -> bool {
        self.machines.postpone()
    }

    fn resume(self: &Arc<Self>) {
        self.machines.resume(self);
    }

    fn broken(&self) {
        self.lifecycle.break_down();
    }

    fn wake_at(self: &Arc<Self>, machine_id: usize, deadline: Instant) {
        let weak = Arc::downgrade(self);
        let sleep = self.environment.spawn.sleep_until(deadline);
        self.environment.spawn.spawn(Box::pin(async move {
            sleep.await;
            if let Some(node) = weak.upgrade() {
                node.machines.tick(machine_id, deadline);
            }
        }));
    }
}

impl Perform<Control> for Node {
    fn persist(&self, control::Persist { what, changes }: control::Persist) {
        let weak = self.machines.weak_node();
        let done = Box::new(move |result| {
            if let Some(node) = weak.upgrade() {
                node.machines.tell_control(control::Event::Persisted { what, result });
            }
        });
        self.environment.disk.write(Batch::synced(changes).into(), done);
    }

    fn perform(&self, effect: control::Effect, deferred: &mut Vec<Deferred>) {
        use control::Effect;
        match effect {
            Effect::Send { .. } if self.options.sabotage.sends_nothing(self.info.incarnation) => {}
            Effect::Send { to, body } => self.peers.send(TrafficClass::Gossip, to, &body),
            Effect::Dial(address) => self.environment.network.dial(&address),
            Effect::AddPeer(info) => self.environment.network.add_peer(&info),
            Effect::RemovePeer(peer) => self.environment.network.remove_peer(peer),
            Effect::SetHello(hello) => self.environment.network.set_hello(hello),
            Effect::View(view) => {
                counts::members(self, &view);
                self.cluster.set_members(view);
                leaving::cancel_hopeless_drain(self);
            }
            Effect::Routes { routes, mixed } => publish(self, routes, mixed, deferred),
            Effect::Found(shards) => {
                self.machines.tell_engines(|| engine::Event::FoundCluster(shards.clone()))
            }
            Effect::SetTarget { shard, voters, leader } => {
                other_builds::set_target(self, shard, voters, leader)
            }
            Effect::CheckLeadership(shard) => self.machines.tell_shard(shard, ShardEvent::CheckLeadership),
            Effect::Gone(peer) => {
                // Calls that are still queued for the peer are rerouted. Calls that were sent end as `Unknown`.
                self.machines.tell_lost(peer, &self.peers.died(peer));
                self.machines.tell_engines(|| engine::Event::PeerDown(peer));
            }
            Effect::Notify(event) => {
                self.metrics.events.inc();
                self.log.observe(outages::Event::Member(&event));
                self.cluster.notify(&event);
            }
            Effect::Member(cluster) => {
                tracing::info!(%cluster, "member of a cluster");
                self.cluster.joined(cluster);
            }
            Effect::Fatal(reason) => self.lifecycle.fail(reason),
            Effect::Drained => self.lifecycle.drained(),
            Effect::Left => self.lifecycle.left(),
        }
    }
}

impl Perform<Engine> for Node {
    fn persist(&self, write: Persist) {
        let done = |engine: u8, number, synced: bool| {
            let (weak, begun) = (self.machines.weak_node(), self.environment.clock.now());
            Box::new(move |result| {
                if let Some(node) = weak.upgrade() {
                    counts::written(&node, begun, synced);
                    node.machines.tell_persisted(engine, number, result);
                }
            })
        };
        match write {
            Persist::Write { engine, number, batch } => {
                let synced = batch.sync;
                self.environment.disk.write(batch, done(engine, number, synced));
            }
            Persist::Load { engine, number, rows } => {
                self.environment.disk.load(rows, done(engine, number, false));
            }
        }
    }

    fn perform(&self, effect: engine::Effect, deferred: &mut Vec<Deferred>) {
        use engine::Effect;
        match effect {
            Effect::Send(outbound) => send(self, outbound),
            Effect::DeliverAsNonLeader { shard, envelope }
                if self.hosting.is_durable(&envelope.header.address) =>
            {
                deferred.push(Deferred::FollowBuild { shard, envelope });
            }
            Effect::Deliver(envelope) | Effect::DeliverAsNonLeader { envelope, .. } => {
                deferred.push(deliver(self, envelope));
            }
            Effect::Pass { call, shard } => self.machines.tell_engine(shard, engine::Event::Passed(call)),
            Effect::Expire { to, calls } => outbound::expire_calls(self, to, calls),
            Effect::Answer(envelope, result) => self.dead_letters.end(envelope, result),
            Effect::Lease { shard, until, epoch } => {
                self.hosting.hold_lease(shard, until, epoch);
                self.options.watcher.iter().for_each(|watcher| watcher.holds_lease(shard, until));
            }
            Effect::Fatal(reason) => self.lifecycle.fail(reason),
            Effect::Report(news) => {
                counts::leadership(self, &news);
                if let Report::Own(own) = &news {
                    self.builds.note_lead(self.environment.clock.now(), own.shard, own.version.term);
                }
                self.machines.tell_control(control::Event::Report(news));
            }
            Effect::Count(counted) => counts::count(self, counted),
            Effect::Reach(shard, mark) => counts::reach(self, Some(shard), mark),
            Effect::Run(effect) => deferred.push(Deferred::Run(effect)),
        }
    }
}

impl Perform<Objects> for Node {
    fn persist(&self, objects::Persist { number, batch }: objects::Persist) {
        let (weak, spawn) = (self.machines.weak_node(), Arc::clone(&self.environment.spawn));
        // The event is posted from a separate task, not from the disk's thread. The machine may read many pieces when
        // it gets the event. On the disk's thread, these reads would delay the commits of all shards.
        let done = Box::new(move |result| {
            spawn.spawn(Box::pin(async move {
                if let Some(node) = weak.upgrade() {
                    node.machines.tell_objects(objects::Event::Persisted { number, result });
                }
            }));
        });
        self.environment.disk.write(batch.into(), done);
    }

    fn perform(&self, effect: objects::Effect, deferred: &mut Vec<Deferred>) {
        use objects::Effect;
        match effect {
            // The answer may need a read of the disk, so it is deferred until the machine is unlocked.
            Effect::Ask { to, number, question } if to == self.info.node_id => {
                deferred.push(Deferred::AskSelf { number, question });
            }
            Effect::Ask { to, number, question } => {
                let body = Bulk::Ask { number, question: Box::new((&question).into()) }.to_bytes();
                if self.peers.try_send(TrafficClass::Bulk, to, &body).is_err() {
                    let answer = Answer::Busy;
                    self.machines.tell_objects(objects::Event::Answered { from: to, number, answer });
                }
            }
            Effect::Answer { to, number, answer } => super::objects::reply(self, to, number, answer),
            // A caller that no longer waits needs no outcome.
            Effect::Finish { caller, outcome } => drop(caller.send(outcome)),
            Effect::Released { done, pieces } => drop(done.send(pieces)),
        }
    }
}

fn send(node: &Node, effect: Outbound) {
    match effect {
        Outbound::Call { to, slot, body } => outbound::send_call(node, to, slot, &body),
        Outbound::Redirect { to, location } => node.peers.redirect(to, location),
        Outbound::Consensus { to, body } => node.peers.send(TrafficClass::Consensus, to, &body),
        Outbound::Bulk { to, bulk } => node.peers.send(TrafficClass::Bulk, to, &bulk.to_bytes()),
    }
}

/// Publishes the routes to callers and engines.
fn publish(node: &Node, routes: Arc<Routes>, is_mixed: bool, deferred: &mut Vec<Deferred>) {
    let before = node.cluster.set_routes(Arc::clone(&routes));
    node.machines.tell_engines(|| engine::Event::Routes(Arc::clone(&routes)));
    outbound::detours_changed(node, before.as_deref(), &routes);
    if is_mixed {
        warn_of_types(node);
        deferred.push(Deferred::Reconcile(routes));
    }
}

/// Warns once for each type that other nodes host and this node does not. This reveals a forgotten registration.
/// Deployed types need no registration, because this node loads them by itself.
fn warn_of_types(node: &Node) {
    let (view, here) = (node.cluster.members(), node.hosting.types().current().names());
    let (builds, known) = (&node.hosting.builds, node.hosting.builds.decision());
    // Skips members that know a later deployment decision. They may host types of builds that are still unknown here.
    let members = view.members.values().filter(|member| member.state.is_active());
    for member in members.filter(|member| member.decision <= known) {
        for actor_type in member.types.iter().flat_map(|types| types.iter()) {
            if !here.contains(actor_type) && !builds.has_type(actor_type) && node.log.warns_once(actor_type) {
                let hosts = node.cluster.hosts_of(actor_type);
                tracing::warn!(
                    actor_type,
                    hosts,
                    "this node does not host a type that others do; its calls are routed there"
                );
            }
        }
    }
}

/// Finds or creates the activation while the engine is locked, so that a later eviction includes it.
fn deliver(node: &Node, envelope: Envelope) -> Deferred {
    match node.hosting.find_or_create(&envelope.header, || node.machines.node()) {
        Ok((activation, new)) => {
            let Envelope { header, payload } = envelope;
            Deferred::Deliver { header, payload, activation, new }
        }
        Err(failure) if failure.code == FailureCode::UnknownType => {
            Deferred::RefuseUnhosted { envelope, failure }
        }
        Err(failure) => Deferred::WaitForBuild { envelope, failure },
    }
}
