//! Drains and commands to all nodes tell the truth about their outcome, also if they cannot be completed.

use std::pin::pin;

use futures::FutureExt;
use gritmesh_core::{Node, NodeOptions};

use super::bounds::{choices, finish};
use super::repair_cluster::metric;
use super::worker_cluster::{SECOND, WorkerCluster};
use crate::world::NodeIndex;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let options = NodeOptions { shards: 3, ..NodeOptions::default() };
    let mut cluster = WorkerCluster::start(seed, choices(seed), 3, options);
    let mut order = [0, 1, 2];
    cluster.rng.shuffle(&mut order);
    cluster.add("kept");
    if cluster.rng.chance(0.3) {
        lose_member(&mut cluster, order);
    } else {
        let first = cluster.node(order[0]);
        cancel_and_drain(&mut cluster, &first);
        force_drains(&mut cluster, order);
    }
    cluster.expect_total("an actor after the commands", "kept", 1);
    finish(&cluster.sim)
}

/// An upgrade names a silent node, and does not count its shards. A dead member can be forgotten through a node that
/// has started after its death.
fn lose_member(cluster: &mut WorkerCluster, [asker, other, lost]: [u16; 3]) {
    let (id, led) = (cluster.node(lost).info().node_id, cluster.node(lost).report().shards_led as usize);
    let other = cluster.node(other);
    cluster.sim.world_mut().stall(NodeIndex(lost));
    let status = cluster.succeed("the dry run of an upgrade", other.finalize_upgrade(true, SECOND / 10));
    assert_eq!((status.shards, status.finalized, status.unreachable), (3, 3 - led, vec![format!("n{lost}")]));
    cluster.sim.crash(lost);
    cluster.until("a node counts as down", |_| other.view().active().count() == 2);
    cluster.sim.restart(asker);
    cluster.until("a node restarts", |sim| sim.node(asker).is_some_and(|it| it.view().active().count() == 2));
    let asker = cluster.node(asker);
    cluster.eventually("a member is forgotten", |cluster| {
        let answer = cluster.wait("a command", asker.forget_member(id, SECOND));
        if other.view().members.contains_key(&id) { Err(answer) } else { Ok(()) }
    });
}

/// A drain reports success only if the node is empty. A drained node is no holder of copies.
fn cancel_and_drain(cluster: &mut WorkerCluster, node: &Node) {
    let id = node.info().node_id;
    let mut cancelled = pin!(node.drain());
    assert_eq!(cancelled.as_mut().now_or_never(), None, "a drain ends at once");
    cluster.succeed("an undrain", node.undrain_node(id, SECOND));
    assert!(!cluster.wait("a cancelled drain", cancelled), "a cancelled drain reports success");
    cluster.sim.advance(2 * SECOND);
    assert_eq!(node.view().members[&id].info.weight, node.info().weight, "the weight after an undrain");
    cluster.until("a node leads again after an undrain", |_| node.report().shards_led > 0);
    let (is_complete, report) = cluster.wait("a drain", async { (node.drain().await, node.report()) });
    assert!(is_complete && report.drained && report.replicas == 0, "a drain gives {is_complete}: {report:?}");
    let status = cluster.wait("a report of the copies", node.redundancy(SECOND));
    assert!(status.waits_for.iter().any(|it| it.starts_with("a new node")), "two holders: {status:?}");
}

/// The forced drain of the last node lasts, but cannot succeed before another node accepts shards again.
fn force_drains(cluster: &mut WorkerCluster, order: [u16; 3]) {
    let [first, second, last] = order.map(|number| cluster.node(number));
    assert!(cluster.wait("a drain", second.drain()), "a drain fails although one node remains");
    cluster.until("the last node knows of the drains", |_| last.report().takeover_candidates == 0);
    for forced in [true, false] {
        cluster.succeed(
            "a forced drain, and its repetition",
            first.drain_node(last.info().node_id, forced, SECOND),
        );
    }
    cluster.sim.advance(SECOND);
    assert!(last.is_winding_down(), "a node cancels a forced drain");
    assert!(!cluster.wait("the last drain", last.drain()), "the last node reports that it is empty");
    cluster.succeed("an undrain", first.undrain_node(first.info().node_id, SECOND));
    cluster.until("the last node knows of an undrain", |_| last.report().takeover_candidates == 1);
    if cluster.rng.chance(0.5) {
        assert!(cluster.wait("a drain", last.drain()), "a drain fails although a node has returned");
    } else {
        cluster.wait("a hand-over", last.prepare_stop());
    }
    assert_eq!(metric(&cluster.sim, order[2], "gritmesh_shards_serving"), 0, "the shards after a hand-over");
}
