//! A shard gets a new replica, although its leader can never read one of its rows. Often a second voter cannot either.

use gritmesh_core::{NodeOptions, disk_tables};

use super::bounds::{choices, finish};
use super::repair_cluster::{row, rows};
use super::worker_cluster::{SECOND, WorkerCluster, address};
use crate::world::NodeIndex;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    options.limits.pulls.kept = 5 * SECOND;
    let mut cluster = WorkerCluster::start(seed, choices(seed), 4, options);
    cluster.add("a");
    cluster.sim.advance(2 * SECOND);
    let leader = cluster.host(&address("a"));
    let (key, _) = rows(&cluster.sim, leader, disk_tables::HEAD).swap_remove(0);
    let (mut followers, spares): (Vec<u16>, Vec<u16>) = (0..4)
        .filter(|node| *node != leader)
        .partition(|node| row(&cluster.sim, *node, disk_tables::HEAD, &key).is_some());
    assert_eq!(spares.len(), 1, "the number of nodes without a replica");
    cluster.rng.shuffle(&mut followers);
    for node in std::iter::once(leader).chain(cluster.rng.chance(0.5).then_some(followers[0])) {
        cluster.sim.world_mut().damage_record(NodeIndex(node), disk_tables::HEAD, &key);
        cluster.sim.world_mut().give_bad_sectors(NodeIndex(node));
    }
    let drained = cluster.node(followers[0]);
    cluster.succeed("a drain", drained.drain_node(drained.info().node_id, false, SECOND));
    cluster.until("a new replica gets a row that the leader cannot read", |sim| {
        row(sim, spares[0], disk_tables::HEAD, &key).is_some()
    });
    finish(&cluster.sim)
}
