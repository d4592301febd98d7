//! The end of an episode.

use gritmesh_shard::{stored_level, verify_actor};
use gritmesh_testkit::Audit;

use super::super::conditions::{NODES, node_of};
use super::bench::Bench;
use super::steps::{Actor, new_address, stored_head};
use crate::disk_tables;

/// Ends all faults. The shard must then reach the target with equal replicas, and leave nothing behind.
pub(super) fn finish(bench: &mut Bench, target: &[usize]) {
    bench.isolated.clear();
    for node in 0..NODES {
        bench.sites[node].held.clear();
        bench.sites[node].write_error = None;
        bench.sites[node].expects_errors = false;
        bench.sites[node].disk.mend();
        bench.disk(node).set_full(false);
        if bench.sites[node].engine.is_none() {
            bench.start(node);
        }
    }
    bench.move_to(target);
    Actor::create(bench, target[0]).write(bench, 1);
    bench.wait("exactly the target's nodes have replicas, with all entries", 40_000, is_settled);
    (0..NODES).for_each(|node| check_rows(bench, node));
    check_reports(bench);
    let is_released = |bench: &Bench| bench.sites.iter().all(|site| site.disk.pinned().is_empty());
    bench.wait("no snapshot of a disk is kept", 10_000, is_released);
    let address = new_address(bench, false);
    Actor::load(bench, 0, address).write(bench, 1);
}

fn is_settled(bench: &Bench) -> bool {
    let Some(leader) = bench.replica(bench.target[0]) else { return false };
    (0..NODES).all(|node| {
        let is_wanted = bench.target.contains(&node);
        let is_right = bench.replica(node).map_or(!is_wanted, |replica| {
            is_wanted && replica.persisted == leader.status.last && replica.pull.is_none()
        });
        is_right && bench.engine(node).leftover().is_none()
    })
}

/// Checks what the engines tell an operator about a settled shard.
fn check_reports(bench: &Bench) {
    for node in 0..NODES {
        let followers = bench.engine(node).followers().into_iter().find(|(shard, _)| *shard == bench.shard);
        assert_eq!(followers.is_some(), node == bench.target[0], "whether node {node} reports followers");
        if let Some((_, followers)) = followers {
            let is_right = followers.len() + 1 == bench.target.len()
                && followers.iter().all(|it| !it.needs_snapshot && bench.target.contains(&node_of(it.node)));
            assert!(is_right, "the leader of a settled shard reports wrong followers");
        }
        let Some(replica) = bench.replica(node) else { continue };
        assert_eq!(replica.leaderless_since, None, "node {node} reports that it has no leader");
        assert!(replica.lease.is_none() || node == bench.target[0], "node {node} reports a lease");
    }
}

fn check_rows(bench: &Bench, node: usize) {
    let (leader, holds) = (bench.target[0], bench.target.contains(&node));
    // Replicas may differ in the packs of steps that were never committed.
    for table in disk_tables::OF_ACTORS.into_iter().filter(|table| !holds || *table != disk_tables::OBJECT) {
        let expected = if holds { bench.rows(leader, table) } else { Vec::new() };
        let is_right = bench.rows(node, table) == expected;
        assert!(
            is_right,
            "node {node} has wrong rows in {}; the target is {:?}",
            table.as_str(),
            bench.target
        );
    }
    if !holds {
        return;
    }
    let level = |node| stored_level(bench.disk(node), bench.shard).ok();
    assert_eq!(level(node), level(leader), "the format level on node {node} is not the leader's");
    for (address, steps) in &bench.actors {
        let stored = stored_head(bench, node, address).map_or(0, |head| head.number);
        assert!(stored >= *steps, "node {node} has {stored} of the {steps} steps of {address}");
        let broken = verify_actor(bench.disk(node), address, u64::MAX).err().map(|error| error.to_string());
        assert_eq!(broken, None, "the history of {address} on node {node} is broken");
    }
}
