//! The state that the cluster must reach after the last fault.

use gritmesh_runtime::ShardId;
use gritmesh_shard::stored_level;
use gritmesh_sharding::{MemberRole, ReplicaStatus};
use gritmesh_testkit::{Audit, Checked, require};

use super::cluster::Cluster;
use super::conditions::{NODES, node_of, unreadable};
use super::disk_checks::{applied, rows, stored};
use crate::disk_tables;
use crate::engine::ReplicaReport;

/// Checks that all work is done, and that every shard is at its target with equal replicas.
pub(super) fn check(cluster: &Cluster) -> Checked {
    for shard in cluster.scene.conditions.shards() {
        for node in 0..NODES {
            let checked = check_replica(cluster, shard, node);
            checked.map_err(|wrong| format!("shard {shard} on node {node}: {wrong}"))?;
        }
    }
    cluster.scene.model.check_finished()?;
    cluster.processes.iter().flatten().try_for_each(|process| process.check_idle())?;
    let leftover = cluster.processes.iter().flatten().find_map(|process| process.engine.leftover());
    require(leftover.is_none(), || format!("an engine has unfinished work: {leftover:?}"))?;
    for shard in cluster.scene.conditions.shards() {
        for node in 0..NODES {
            let checked = check_rows(cluster, shard, node);
            checked.map_err(|wrong| format!("shard {shard} on node {node}: {wrong}"))?;
        }
    }
    Ok(())
}

fn replica(cluster: &Cluster, shard: ShardId, node: usize) -> Option<ReplicaReport> {
    cluster.processes[node].as_ref()?.engine.replicas().into_iter().find(|replica| replica.shard == shard)
}

fn check_replica(cluster: &Cluster, shard: ShardId, node: usize) -> Checked {
    let (target, found) = (&cluster.targets[&shard], replica(cluster, shard, node));
    let holds = target.contains(&node);
    let is_right = found.as_ref().map_or(!holds, |replica| {
        let ReplicaStatus { config, last, leader, .. } = &replica.status;
        let is_wanted = |node| target.contains(&node_of(node));
        let has_voters = config.members.iter().all(|it| it.role == MemberRole::Voter && is_wanted(it.node));
        let is_placed = has_voters && config.members.len() == target.len() && holds;
        let is_led =
            leader.map(node_of) == Some(target[0]) && (replica.serving == "serves") == (node == target[0]);
        is_placed && is_led && replica.persisted == *last && replica.pull.is_none()
    });
    require(is_right, || format!("the target is {target:?}, but the replica is {found:?}"))
}

fn check_rows(cluster: &Cluster, shard: ShardId, node: usize) -> Checked {
    let (scene, target) = (&cluster.scene, &cluster.targets[&shard]);
    let (own, leaders) = (&cluster.disks[node].tables, &cluster.disks[target[0]].tables);
    let tokens = scene.conditions.table.shard(shard).map(|it| (it.start, it.end)).ok_or("no such shard")?;
    let holds = target.contains(&node);
    // Replicas may differ in the packs of steps that were never committed.
    for table in disk_tables::OF_ACTORS.into_iter().filter(|table| !holds || *table != disk_tables::OBJECT) {
        let is_kept = holds && table != disk_tables::OUTBOX;
        let expected = if is_kept { rows(leaders, table, tokens)? } else { Vec::new() };
        require(rows(own, table, tokens)? == expected, || {
            format!("table {} has wrong rows", table.as_str())
        })?;
    }
    if !holds {
        return require(applied(own, shard)? == 0, || "the removed replica has records".to_owned());
    }
    let [level, expected] = [own, leaders].map(|disk| stored_level(disk, shard).map_err(unreadable));
    require(level? == expected?, || "the format level differs from the leader's".to_owned())?;
    scene.conditions.actors_of(shard).try_for_each(|actor| {
        let is_newest = stored(own, actor, scene)?.newest == scene.model.committed(actor).newest;
        require(is_newest, || format!("actor {actor} lacks committed steps"))
    })
}
