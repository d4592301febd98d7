//! Measurements that need real nodes but no real time: the cost of gossip, and false positives of failure detection.
//!
//! Each result depends only on the function's arguments, so anyone can reproduce a published figure. The
//! speed of the simulator itself needs a real clock, which only the caller of [`light_load`] has.

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use gritmesh_core::ClusterEvents;
use gritmesh_membership::ClusterEvent;
use gritmesh_runtime::{NodeId, Seed, TrafficClass};
use parking_lot::Mutex;

use crate::cluster::Sim;
use crate::history::History;
use crate::options::{TraceOptions, WorldOptions};
use crate::workload::{self, Probe};
use crate::world::NodeIndex;

/// Number of seed nodes through which the other nodes join.
const SEEDS: u16 = 3;

/// Time limit for the cluster to form, in virtual time.
const FORM_LIMIT: Duration = Duration::from_secs(120);

/// Minimum idle time before gossip is counted. During this time shards move, all nodes learn of the last
/// joins, and the nodes compare their member lists.
const SETTLE: Duration = Duration::from_secs(20);

/// Additional idle time for each node. Each node probes about five members a second, one after another. The first probe
/// of a member opens a connection with a handshake, which is not part of the steady cost.
const SETTLE_PER_NODE: Duration = Duration::from_millis(200);

/// Duration of each stall in [`false_deaths`].
pub const STALL: Duration = Duration::from_secs(2);

/// Time limit for all nodes to see each other again after a stall.
const REJOIN_LIMIT: Duration = Duration::from_secs(10);

/// Longest time between two stalls.
const PAUSE_MILLIS_MAX: u64 = 8000;

/// Time between two calls that [`light_load`] makes.
const CALL_EVERY: Duration = Duration::from_millis(100);

/// The cost of gossip in an idle cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Gossip {
    /// Bytes written by one node in one second, including frame headers.
    pub bytes_per_node_second: f64,
    /// Virtual time until all nodes knew each other and had a shard table.
    pub formed_after: Duration,
}

/// Measures the gossip of `nodes` nodes in an idle cluster over `duration` of virtual time.
///
/// The real time needed grows faster than the number of nodes. Most of it is spent while the cluster forms: in a
/// release build about one second for 100 nodes, ten for 300, and five to ten minutes for 1000.
///
/// # Panics
/// If the nodes do not form a cluster in time.
pub fn gossip(nodes: u16, duration: Duration) -> Gossip {
    let mut sim = quiet(Sim::new(u64::from(nodes)).nodes(nodes).seeds(SEEDS));
    assert!(sim.run_until(FORM_LIMIT, Sim::is_ready), "{nodes} nodes form a cluster within {FORM_LIMIT:?}");
    let formed_after = sim.now() - gritmesh_runtime::Instant::ZERO;
    sim.advance(SETTLE + SETTLE_PER_NODE * u32::from(nodes));
    let before = sim.world().bytes_written(TrafficClass::Gossip);
    sim.advance(duration);
    let bytes = sim.world().bytes_written(TrafficClass::Gossip) - before;
    Gossip { bytes_per_node_second: bytes as f64 / f64::from(nodes) / duration.as_secs_f64(), formed_after }
}

/// How often nodes were declared dead while one node was stalled repeatedly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Deaths {
    /// How many times a node was stalled.
    pub stalls: u64,
    /// How often any node declared a healthy node dead. Must be 0.
    pub healthy: u64,
    /// How often any node declared the stalled node dead. That is not an error if the stall is longer
    /// than the timeout of failure detection.
    pub stalled: u64,
    /// The longest time from the end of a stall until all nodes saw each other again.
    pub rejoined_after_max: Duration,
}

/// Stalls one of 5 nodes for [`STALL`] repeatedly, at random times, for `duration` of virtual time. Counts the
/// nodes that are declared dead.
///
/// # Panics
/// If the nodes do not see each other again in time after a stall.
pub fn false_deaths(seed: u64, duration: Duration) -> Deaths {
    const NODES: u16 = 5;
    let mut sim = quiet(Sim::new(seed).nodes(NODES));
    assert!(sim.run_until(FORM_LIMIT, Sim::is_ready), "{NODES} nodes form a cluster within {FORM_LIMIT:?}");
    let mut events: Vec<ClusterEvents> = sim.running().map(|(_, node)| node.subscribe()).collect();
    let mut rng = Seed::from_number(seed).child("stalls").rng();
    let end = sim.now() + duration;
    let mut deaths = Deaths::default();
    while sim.now() < end {
        let stalled = NodeIndex(rng.below(u64::from(NODES)) as u16);
        sim.world_mut().stall(stalled);
        sim.advance(STALL);
        sim.world_mut().resume(stalled);
        let awake = sim.now();
        assert!(sim.run_until(REJOIN_LIMIT, Sim::is_ready), "after a stall of {stalled} at {awake}");
        deaths.rejoined_after_max = deaths.rejoined_after_max.max(sim.now() - awake);
        sim.advance(Duration::from_millis(rng.below(PAUSE_MILLIS_MAX)));
        deaths.stalls += 1;
        let stalled = sim.world().node_id(stalled);
        for dead in events.iter_mut().flat_map(new_deaths) {
            *if dead == stalled { &mut deaths.stalled } else { &mut deaths.healthy } += 1;
        }
    }
    deaths
}

/// Runs 5 nodes without faults for `duration` of virtual time, with ten calls a second. Returns the total
/// virtual time. Divided by the real time that the caller measures, it gives the speed of the simulator.
///
/// # Panics
/// If a call fails.
pub fn light_load(seed: u64, duration: Duration) -> Duration {
    const NODES: u16 = 5;
    let history = Arc::new(Mutex::new(History::new(NODES)));
    let registry = move |node, notes| workload::registry(&history, (node, 0), notes);
    let mut sim = quiet(Sim::new(seed).nodes(NODES).registry(registry));
    assert!(sim.run_until(FORM_LIMIT, Sim::is_ready), "{NODES} nodes form a cluster within {FORM_LIMIT:?}");
    let end = sim.now() + duration;
    let mut number = 0;
    while sim.now() < end {
        let node = sim.node((number % u64::from(NODES)) as u16).expect("all nodes run");
        let actor = node.actor::<Probe>(&format!("p{}", number % 24));
        let answer = sim.block_on(async { actor.run(number, 0).await }).expect("a call ends");
        assert_eq!(answer.expect("no fault is active"), number);
        number += 1;
        sim.advance(CALL_EVERY);
    }
    sim.now() - gritmesh_runtime::Instant::ZERO
}

/// Launches a cluster that keeps no trace lines.
fn quiet(builder: crate::SimBuilder) -> Sim {
    let trace = TraceOptions { lines_kept: 0, ..TraceOptions::default() };
    builder.world(WorldOptions { trace, ..WorldOptions::default() }).launch()
}

/// The nodes that were declared dead since the last call to this function.
fn new_deaths(events: &mut ClusterEvents) -> Vec<NodeId> {
    let mut dead = Vec::new();
    while let Some(Some(event)) = events.next().now_or_never() {
        if let ClusterEvent::NodeDown(info) = event {
            dead.push(info.node_id);
        }
    }
    dead
}
