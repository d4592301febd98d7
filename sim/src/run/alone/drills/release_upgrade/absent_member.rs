//! A member with the older release has lost its replicas. If it is down, it may return, so it prevents the end of the
//! upgrade until it is forgotten. If it has left, it does not.

use gritmesh_core::{MemberState, Node, NodeOptions};
use gritmesh_runtime::Rng;

use super::super::bounds::finish;
use super::super::build_cluster::ask;
use super::super::repair_cluster::running;
use super::super::worker_cluster::{PATIENCE, SECOND};
use super::{Drill, OLD};
use crate::cluster::Sim;

pub(super) fn play(seed: u64, rng: &mut Rng, new: u8) -> Result<(), String> {
    let mut options = NodeOptions { shards: 1, format_level: OLD, ..NodeOptions::default() };
    options.sharding.replace_after = 4 * SECOND;
    let mut sim = Sim::new(seed).nodes(4).node_options(options).start();
    let mut nodes = [0, 1, 2, 3];
    rng.shuffle(&mut nodes);
    let [older, upgraded @ ..] = nodes;
    for node in upgraded {
        sim.set_release(node, new);
        sim.restart(node);
        sim.settle();
    }
    let knows_releases = |node: &Node| {
        let levels: Vec<_> = node.view().active().filter_map(|(_, member)| member.format_level).collect();
        levels.len() == 4 && levels.iter().filter(|level| **level == new).count() == 3
    };
    let are_known = sim.run_until(PATIENCE, |sim| sim.running().all(|(_, node)| knows_releases(node)));
    assert!(are_known, "the nodes do not learn the releases of each other");
    // The shard must keep its majority without the member.
    let is_safe = |node: &Node| node.shard_statuses().iter().all(|shard| shard.replicas.len() >= 3);
    let are_safe = sim.run_until(PATIENCE, |sim| sim.running().all(|(_, node)| is_safe(node)));
    assert!(are_safe, "a shard does not get three replicas");
    let (id, name) = (running(&sim, older).info().node_id, format!("n{older}"));
    if rng.chance(0.7) {
        sim.crash(older);
    } else {
        sim.drain_and_leave(older);
    }
    let state = |node: &Node| node.view().members.get(&id).map(|member| member.state);
    let is_replaced = |node: &Node| {
        let is_gone = state(node).is_some_and(|it| !it.is_active());
        is_gone && node.is_ready() && node.shard_statuses().iter().all(|it| !it.replicas.contains(&name))
    };
    let is_over = sim.run_until(PATIENCE, |sim| sim.running().all(|(_, node)| is_replaced(node)));
    assert!(is_over, "{name} is gone, but keeps its replica");
    let mut drill = Drill { sim, shards: 1, new, added: 0 };
    // A node that has missed the announcement of a departure sees the member as down, too.
    let refusing: Vec<u16> = upgraded
        .into_iter()
        .filter(|node| state(&running(&drill.sim, *node)) == Some(MemberState::Down))
        .collect();
    for &node in &refusing {
        drill.check_refused(node, &[older]);
    }
    for node in refusing {
        // The first command probably reaches all nodes, and then the later ones fail.
        drop(ask(&mut drill.sim, node, |node| async move { node.forget_member(id, 5 * SECOND).await }));
    }
    drill.expect("a member without replicas that has left or is forgotten delays no upgrade", |drill| {
        drill.finalize(upgraded[0], false) == Ok(drill.shards)
    });
    finish(&drill.sim)
}
