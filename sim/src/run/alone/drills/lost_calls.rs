//! No call or message is lost or late in silence: not at a full queue, a slow disk or a node that lacks its type.

mod two_detours;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use gritmesh_actor::{CallError, Caller, Context, Registry, actor, handlers};
use gritmesh_core::worlds::{check_refusals, forged_message};
use gritmesh_core::{DynamicCall, NodeOptions};
use gritmesh_runtime::frame::Frames;
use gritmesh_runtime::{ActorAddress, FailureCode, NetworkEvent, NetworkHandler, TrafficClass};
use serde::{Deserialize, Serialize};

use super::bounds::{choices, finish};
use super::letter_cluster::{call_of, encoded};
use super::repair_cluster::metric;
use super::worker::{Journal, Porter};
use super::worker_cluster::{PATIENCE, SECOND, WorkerCluster};
use crate::cluster::Sim;
use crate::network::QUEUE_BYTES_MAX;
use crate::options::DiskFaults;
use crate::world::NodeIndex;

/// The node that hosts no porters. So its calls to them always cross the network.
const GATEWAY: u16 = 0;

/// A durable actor that visits a doorman.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Courier {
    stamps: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Courier {
    async fn stamp(&mut self) -> u64 {
        self.stamps += 1;
        self.stamps
    }

    async fn ring(&mut self, ctx: &mut Context<'_>) -> Result<(), CallError> {
        self.stamps += 1;
        ctx.actor::<Doorman>("d").refuse().send()
    }

    /// Makes a call with a timeout of one second. Returns its duration plus the time that its handler had left.
    async fn measure(&mut self, ctx: &mut Context<'_>) -> Option<Duration> {
        let begun = ctx.now();
        let left = ctx.actor::<Doorman>("d").time_left().deadline(SECOND).await.ok()?;
        Some(ctx.now().saturating_since(begun) + left)
    }
}

/// A volatile actor that lets nobody in.
#[actor(volatile, crate = gritmesh_actor)]
#[derive(Default)]
struct Doorman {
    visits: u64,
}

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("visit {0} is refused")]
struct Refused(u64);

#[handlers(crate = gritmesh_actor)]
impl Doorman {
    async fn refuse(&mut self, ctx: &mut Context<'_>) -> Result<(), Refused> {
        let courier = ActorAddress::new("courier", "c").expect("the id is valid");
        assert_eq!(ctx.caller(), Caller::Actor(courier), "the sender of a step's message");
        self.visits += 1;
        Err(Refused(self.visits))
    }

    async fn time_left(&mut self, ctx: &mut Context<'_>) -> Duration {
        ctx.deadline().map_or(Duration::ZERO, |deadline| deadline.saturating_since(ctx.now()))
    }
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut cluster = start(seed);
    send_refused_message(&mut cluster);
    call_after_slow_commit(&mut cluster);
    let receiver = cluster.host(&porter());
    repeat_high_numbers(&mut cluster, receiver);
    miss_answer_of_unhosted_type(&mut cluster);
    ask_about_unhosted_type(&mut cluster);
    overfill_queue(&mut cluster);
    check_refusals(&cluster.node(GATEWAY));
    // A duplicate may also arrive over the next connection.
    reset_during_call(&mut cluster);
    cluster.sim.advance(5 * SECOND);
    cluster.sim.settle();
    repeat_high_numbers(&mut cluster, receiver);
    leave(&mut cluster);
    finish(&cluster.sim)?;
    cluster.sim =
        Sim::new(seed).nodes(2).node_options(NodeOptions { shards: 1, ..NodeOptions::default() }).start();
    cluster.sim.advance(5 * SECOND);
    leave(&mut cluster);
    finish(&cluster.sim)?;
    two_detours::play(seed)?;
    queue_before_detour(seed)
}

fn start(seed: u64) -> WorkerCluster {
    let (journal, options) =
        (Arc::new(Journal::default()), NodeOptions { shards: 1, ..NodeOptions::default() });
    let builder = Sim::new(seed).node_options(options).provide(Arc::clone(&journal));
    let builder = builder.registry(|node, _| match node.0 {
        GATEWAY => Registry::new(),
        _ => Registry::new().with::<Porter>(),
    });
    let mut sim = builder.register::<Courier>().register::<Doorman>().start();
    sim.advance(5 * SECOND);
    WorkerCluster { sim, rng: choices(seed), journal }
}

fn porter() -> ActorAddress {
    ActorAddress::new("porter", "p").expect("the id is valid")
}

/// The number of an actor's dead letters in the memory of all nodes.
fn letters(sim: &Sim, actor: &ActorAddress) -> usize {
    let actor = actor.to_string();
    sim.running().flat_map(|(_, node)| node.dead_letters(usize::MAX)).filter(|it| it.actor == actor).count()
}

/// The message of a step becomes a dead letter if a volatile actor refuses it.
fn send_refused_message(cluster: &mut WorkerCluster) {
    let courier = cluster.any_node().actor::<Courier>("c");
    cluster.succeed("a call that sends a message", async { courier.ring().await });
    let doorman = ActorAddress::new("doorman", "d").expect("the id is valid");
    cluster.until("a refused message of a step becomes a dead letter", |sim| letters(sim, &doorman) == 1);
}

/// The call of a handler waits for the earlier steps of its actor. This wait counts towards its timeout.
fn call_after_slow_commit(cluster: &mut WorkerCluster) {
    let courier = cluster.any_node().actor::<Courier>("c");
    let slow = DiskFaults { latency_micros_min: 50_000, latency_micros_max: 51_000, ..DiskFaults::default() };
    // The first round loads the actors, and the last one leaves the disks fast.
    for faults in [DiskFaults::default(), slow, DiskFaults::default()] {
        for node in 0..3 {
            cluster.sim.world_mut().set_disk_faults(NodeIndex(node), faults);
        }
        let calls = join(async { courier.stamp().await }, async { courier.measure().await });
        let (_, granted) = cluster.wait("a call behind a step", calls);
        assert!(
            matches!(granted, Ok(Some(time)) if time <= SECOND + SECOND / 50),
            "a call with a timeout of one second gets this time: {granted:?}"
        );
    }
}

/// Each message runs once, even if it arrives twice from a node that has sent very many calls.
fn repeat_high_numbers(cluster: &mut WorkerCluster, host: u16) {
    let (receiver, sender) = (cluster.node(host), cluster.node(GATEWAY));
    let (from, incarnation) = (sender.info().node_id, sender.info().incarnation.0);
    let numbers: Vec<u64> = [1_u64 << 16, 1 << 31, 1 << 32].iter().flat_map(|at| at - 1..=at + 1).collect();
    for &number in &numbers {
        let bytes = forged_message((incarnation, number), 1, &porter(), "carry", &encoded(&(number, "")));
        for _ in 0..2 {
            let (frames, _) = Frames::split(&bytes).expect("the frame is small");
            receiver.handle(NetworkEvent::Received { from, class: TrafficClass::Calls, frames });
        }
    }
    cluster.sim.advance(SECOND);
    for number in numbers {
        assert_eq!(cluster.journal.runs(number), 1, "the runs of the message with the number {number}");
    }
}

/// A node cannot know whether a method of a type that it lacks is a query. So a missing answer invites no retry.
fn miss_answer_of_unhosted_type(cluster: &mut WorkerCluster) {
    let call =
        DynamicCall { timeout: Some(SECOND / 2), ..call_of(&porter(), "linger", encoded(&(10, 1_000))) };
    let gateway = cluster.node(GATEWAY);
    let failure = cluster.wait("a slow call", gateway.call_dynamic(call)).err().map(|it| it.code);
    assert_eq!(
        (failure, cluster.journal.runs(10)),
        (Some(FailureCode::Unknown), 1),
        "the failure and the runs of a slow call through a node that does not host its type"
    );
    cluster.until("a node learns that a type of others is volatile", |_| {
        gateway.is_volatile_elsewhere("porter")
    });
    for name in ["doorman", "courier", "nobody"] {
        assert!(!gateway.is_volatile_elsewhere(name), "`{name}` counts as a volatile type of other nodes");
    }
    cluster.sim.advance(SECOND);
}

/// A node learns from the others about a type that it lacks.
fn ask_about_unhosted_type(cluster: &mut WorkerCluster) {
    let gateway = cluster.node(GATEWAY);
    let found =
        cluster.succeed("the parameters of a method", gateway.parameters("porter", "carry", |_| true));
    assert!(found.iter().map(|it| it.name.as_str()).eq(["number", "load"]), "the parameters are {found:?}");
    let paused = cluster.wait("a pause", gateway.pause_type("porter", Some("carry"), "a drill"));
    assert_eq!(
        paused.map_err(|it| it.code),
        Err(FailureCode::UnknownType),
        "the pause of an unchecked method"
    );
}

/// If the queue to a node is full, a call is refused at once, and a message becomes a dead letter.
fn overfill_queue(cluster: &mut WorkerCluster) {
    // Four messages fit into the queue, and a fifth one can be on the wire.
    const MESSAGES: usize = 6;
    let (host, gateway) = (cluster.host(&porter()), cluster.node(GATEWAY));
    let carry =
        |number: u64, bytes: usize| call_of(&porter(), "carry", encoded(&(number, "x".repeat(bytes))));
    cluster.sim.world_mut().stall(NodeIndex(host));
    let message = carry(20, QUEUE_BYTES_MAX / 4 - 10_000);
    for _ in 0..MESSAGES {
        gateway.send_dynamic(message.clone());
    }
    // The call is too large for the room that one message frees.
    let call = DynamicCall { timeout: Some(SECOND / 5), ..carry(21, QUEUE_BYTES_MAX / 3) };
    let failure =
        cluster.wait("a call behind a full queue", gateway.call_dynamic(call)).err().map(|it| it.code);
    assert_eq!(failure, Some(FailureCode::Overloaded), "the failure of a call behind a full queue");
    cluster.sim.world_mut().resume(NodeIndex(host));
    cluster.eventually("each message runs or becomes a dead letter", |cluster| {
        let (runs, dead) = (cluster.journal.runs(20), letters(&cluster.sim, &porter()));
        (runs + dead == MESSAGES).then_some(()).ok_or((runs, dead))
    });
    assert_eq!(cluster.journal.runs(21), 0, "a refused call has run");
}

/// A call that was sent ends with its connection, and does not wait for its deadline.
fn reset_during_call(cluster: &mut WorkerCluster) {
    let call =
        DynamicCall { timeout: Some(30 * SECOND), ..call_of(&porter(), "linger", encoded(&(40, 4_000))) };
    let (gateway, journal) = (cluster.node(GATEWAY), Arc::clone(&cluster.journal));
    let answer = cluster.spawn(GATEWAY, async move { gateway.call_dynamic(call).await });
    cluster.until("a slow call begins", |_| journal.runs(40) > 0);
    let (host, begun) = (cluster.host(&porter()), cluster.sim.now());
    cluster.sim.world_mut().reset_connections(NodeIndex(host));
    let failure = cluster.succeed("a call whose connection is lost", answer).err().map(|it| it.code);
    let took = cluster.sim.now() - begun;
    assert!(
        failure == Some(FailureCode::Unknown) && took < 3 * SECOND,
        "a sent call ends with {failure:?}, {took:?} after the loss of its connection"
    );
}

/// A node keeps running after it has announced its departure, because calls of distant nodes may still be on their way.
fn leave(cluster: &mut WorkerCluster) {
    let nodes = cluster.sim.len();
    let (leaver, staying) = (cluster.rng.below(nodes.into()) as u16, usize::from(nodes - 1));
    let is_announced =
        |sim: &Sim| sim.running().any(|(at, node)| at.0 != leaver && node.view().active().count() == staying);
    cluster.sim.leave(leaver);
    assert!(cluster.sim.run_until(PATIENCE, is_announced), "a node does not announce its departure");
    cluster.sim.advance(SECOND / 4);
    assert!(
        cluster.sim.node(leaver).is_some(),
        "one of {nodes} nodes stops within 250 ms after it announces its departure"
    );
    // Each call that still arrives begins the wait again. Even a duplicate shows that its sender is not informed.
    let sender = cluster.node((leaver + 1) % nodes).info().clone();
    let bytes = forged_message((sender.incarnation.0, 1 << 33), 1, &porter(), "carry", &encoded(&(50, "")));
    for _ in 0..cluster.rng.below(5) {
        let (frames, _) = Frames::split(&bytes).expect("the frame is small");
        let event = NetworkEvent::Received { from: sender.node_id, class: TrafficClass::Calls, frames };
        cluster.node(leaver).handle(event);
        cluster.sim.advance(SECOND / 5);
        assert!(cluster.sim.node(leaver).is_some(), "a leaving node stops within 200 ms after a call");
    }
    cluster.until("a node leaves", |sim| sim.node(leaver).is_none());
}

/// A call that waits for a connection takes a new detour at once, and not only after the attempt to connect has failed.
fn queue_before_detour(seed: u64) -> Result<(), String> {
    let options = NodeOptions { shards: 1, ..NodeOptions::default() };
    let mut cluster = WorkerCluster::start(seed, choices(seed), 3, options);
    let host = cluster.host(&porter());
    let through = (host + 1) % 3;
    cluster.sim.world_mut().cut_pair(NodeIndex(through), NodeIndex(host), false);
    // An open connection would take the call out of the queue.
    cluster.sim.world_mut().reset_connections(NodeIndex(through));
    cluster.sim.advance(SECOND / 20);
    let call = DynamicCall { timeout: Some(30 * SECOND), ..call_of(&porter(), "carry", encoded(&(30, ""))) };
    let caller = cluster.node(through);
    let _answer = cluster.spawn(through, async move { caller.call_dynamic(call).await });
    cluster.until("a detour begins", |sim| metric(sim, through, "gritmesh_detours") > 0);
    cluster.sim.advance(3 * SECOND / 2);
    assert_eq!(cluster.journal.runs(30), 1, "the runs of a queued call soon after its detour has begun");
    cluster.sim.heal();
    cluster.until("the detours end", |sim| (0..3).all(|node| metric(sim, node, "gritmesh_detours") == 0));
    cluster.sim.advance(3 * SECOND);
    lose_host_of_queued_call(&mut cluster);
    finish(&cluster.sim)
}

/// A call that has never left its node runs on the next host, whether its connection breaks or its host is declared dead.
fn lose_host_of_queued_call(cluster: &mut WorkerCluster) {
    let carry =
        |number: u64, bytes: usize| call_of(&porter(), "carry", encoded(&(number, "x".repeat(bytes))));
    let host = cluster.host(&porter());
    let through = (host + 1) % 3;
    let (caller, breaks) = (cluster.node(through), cluster.rng.chance(0.5));
    cluster.eventually("a call opens a connection", |it| {
        it.wait("a call", caller.call_dynamic(carry(60, 0))).map(drop)
    });
    cluster.sim.world_mut().stall(NodeIndex(host));
    // This message fills the window of the connection, so the call stays in the queue.
    caller.send_dynamic(carry(60, 1_100_000));
    cluster.sim.advance(SECOND / 50);
    let queue = |cluster: &mut WorkerCluster, number: u64, timeout: Duration| {
        let (caller, call) =
            (Arc::clone(&caller), DynamicCall { timeout: Some(timeout), ..carry(number, 0) });
        let answer = cluster.spawn(through, async move { caller.call_dynamic(call).await });
        cluster.sim.advance(SECOND / 500);
        answer
    };
    // Calls that expire before and behind it in the queue take only themselves out.
    let (before, behind) = (cluster.rng.below(3), 1 + cluster.rng.below(2));
    let mut hasty: Vec<_> = (0..before).map(|_| queue(cluster, 62, SECOND / 50)).collect();
    let answer = queue(cluster, 61, 50 * SECOND);
    hasty.extend((0..behind).map(|_| queue(cluster, 62, SECOND / 50)));
    for expired in hasty {
        let failure = cluster.succeed("a call that expires in the queue", expired).err().map(|it| it.code);
        assert_eq!(
            failure,
            Some(FailureCode::NotDelivered),
            "the failure of a call that expires in the queue"
        );
    }
    if breaks {
        cluster.sim.world_mut().reset_connections(NodeIndex(host));
        cluster.sim.crash(host);
    }
    let failure = cluster.succeed("a queued call", answer).err();
    assert_eq!(
        (failure, cluster.journal.runs(61)),
        (None, 1),
        "the failure and the runs of a queued call whose host is lost (with its connection: {breaks})"
    );
    assert_eq!(cluster.journal.runs(62), 0, "a call that expired in the queue has run");
}
