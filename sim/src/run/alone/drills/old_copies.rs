//! One node of a healthy cluster starts on an old copy of its disk, with an incarnation that it has used before.
//!
//! Its calls must be answered. Its replicas must get back all that they had acknowledged, so that the cluster survives
//! the loss of another node.

use gritmesh_core::{NodeOptions, disk_tables};

use super::bounds::{choices, finish};
use super::repair_cluster::{is_redundant, rows};
use super::worker::Worker;
use super::worker_cluster::{SECOND, WorkerCluster, ids};
use crate::world::NodeIndex;

const NODES: u16 = 3;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let options = NodeOptions { shards: 1 + rng.below(6) as u32, ..NodeOptions::default() };
    let mut cluster = WorkerCluster::start(seed, rng, NODES, options);
    let (victim, workers) = (cluster.any_number(), ids("w", 12));
    add_to_all(&mut cluster, victim, &workers, 1);
    // The node crashes or stops for the copy, or the copy is a snapshot of its volume.
    let kind = cluster.rng.below(3);
    match kind {
        0 => cluster.sim.crash(victim),
        1 => stop(&mut cluster, victim),
        _ => {}
    }
    let copy = cluster.sim.world().copy_disk(NodeIndex(victim));
    if kind < 2 {
        cluster.restart(victim);
    }
    add_to_all(&mut cluster, victim, &workers, 2);
    // Without this pause, the victim's disk could have the only copy of a change besides the leader's.
    // After a long one, the shards hibernate.
    let pause = [1, 30][cluster.rng.below(2) as usize];
    cluster.sim.advance(pause * SECOND);
    cluster.sim.crash(victim);
    cluster.sim.world_mut().restore_disk(copy);
    let absence = [0, 1, 20][cluster.rng.below(3) as usize];
    cluster.sim.advance(absence * SECOND);
    cluster.sim.restart(victim);
    await_repair(&mut cluster, victim);
    add_to_all(&mut cluster, victim, &workers, 3);
    let other = (victim + 1 + cluster.rng.below(2) as u16) % NODES;
    cluster.sim.crash(other);
    cluster.sim.advance(10 * SECOND);
    add_to_all(&mut cluster, victim, &workers, 4);
    finish(&cluster.sim)
}

fn stop(cluster: &mut WorkerCluster, node: u16) {
    cluster.sim.leave(node);
    cluster.until("a node leaves", |sim| sim.node(node).is_none());
}

/// Calls each worker once through one node. Each call must succeed, and return `total`.
fn add_to_all(cluster: &mut WorkerCluster, through: u16, workers: &[String], total: u64) {
    for id in workers {
        let worker = cluster.node(through).actor::<Worker>(id);
        let what = format!("call {total} of {id} through node {through}");
        assert_eq!(cluster.succeed(&what, async { worker.add(0).await }), total, "{what}");
    }
}

/// Waits until the victim has the same heads as another node, and no replica is missing.
fn await_repair(cluster: &mut WorkerCluster, victim: u16) {
    cluster.until("a node starts on an old copy", |sim| sim.node(victim).is_some());
    cluster.eventually("the replicas of an old copy get back what they had acknowledged", |cluster| {
        let sim = &mut cluster.sim;
        let [ours, theirs] = [victim, (victim + 1) % NODES].map(|node| rows(sim, node, disk_tables::HEAD));
        if ours != theirs {
            return Err("the heads differ");
        }
        is_redundant(sim, victim).then_some(()).ok_or("a replica is missing")
    });
    cluster.sim.settle();
    cluster.sim.advance(3 * SECOND);
}
