//! Single faults in a cluster that has settled.
//!
//! Under load, the next call wakes a shard, and the next write takes all delayed rows to the disk. Both hide an engine
//! that forgets to do so itself. Here nothing follows a fault, and the cluster must settle again.

use std::time::Duration;

use gritmesh_runtime::ShardId;
use gritmesh_testkit::{Checked, SimulatedWorld, pick};

use super::cluster::Cluster;
use super::conditions::{NODES, node_id};
use super::scene::{Local, WorldEvent};
use super::{World, settled};
use crate::engine::Event;
use crate::shard::ShardEvent;

/// The number of interrupted transfers of the leadership in one run.
const HAND_OVERS: usize = 6;

/// A run waits for hibernation only if its shards hibernate this early, because the wait costs real time.
const HIBERNATES_SOON: Duration = Duration::from_secs(1);

pub(super) fn play(world: &mut World) -> Checked {
    let scene = &mut world.cluster.scene;
    let shard = pick(&mut scene.rng, &scene.conditions.shards());
    let hibernate_after = scene.conditions.limits.replica.hibernate_after;
    for _ in 0..HAND_OVERS {
        interrupt_hand_over(&mut world.cluster, shard);
        let pause = Duration::from_millis(pick(&mut world.cluster.scene.rng, &[200, 600]));
        world.advance(pause);
    }
    world.settle(|cluster| settled::check(cluster))?;
    if hibernate_after > HIBERNATES_SOON {
        return Ok(());
    }
    world.advance(hibernate_after + Duration::from_millis(500));
    move_without_follower(&mut world.cluster, shard);
    world.settle(|cluster| settled::check(cluster))
}

/// Begins to transfer the leadership during a few steps, and declares the successor dead within a write to the disk.
fn interrupt_hand_over(cluster: &mut Cluster, shard: ShardId) {
    let leader = cluster.scene.leader(shard);
    let others: Vec<usize> = cluster.targets[&shard].iter().copied().filter(|node| *node != leader).collect();
    let process = cluster.processes[leader].as_ref().map(|process| process.id);
    let Some(process) = process.filter(|_| !others.is_empty()) else { return };
    (0..2).for_each(|_| cluster.call(Some(leader), 3));
    let scene = &mut cluster.scene;
    let (to, disk_ms) = (node_id(pick(&mut scene.rng, &others)), scene.conditions.disk_ms);
    let begin = scene.delay(4 * disk_ms);
    let end = begin + scene.delay(disk_ms);
    let events = [(begin, Event::Shard(shard, ShardEvent::HandOver { to })), (end, Event::PeerDown(to))];
    for (delay, event) in events {
        scene.timeline.after(delay, WorldEvent::Local(process, Local::Engine(Box::new(event))));
    }
}

/// Cuts a follower off, and moves the shard to other nodes. Nothing but the routes may show the follower that it was
/// removed.
fn move_without_follower(cluster: &mut Cluster, shard: ShardId) {
    let Cluster { scene, targets, .. } = cluster;
    // The first node of a target leads.
    let followers = &targets[&shard][1..];
    if followers.is_empty() {
        return;
    }
    let (absent, until) = (pick(&mut scene.rng, followers), scene.now() + Duration::from_millis(1_500));
    let mut nodes: Vec<usize> = (0..NODES).filter(|node| *node != absent).collect();
    for other in nodes.iter().copied() {
        (scene.cut_until[absent][other], scene.cut_until[other][absent]) = (until, until);
    }
    scene.rng.shuffle(&mut nodes);
    nodes.truncate(pick(&mut scene.rng, &[1, 2, 3]));
    targets.insert(shard, nodes);
    cluster.tell_target(shard);
}
