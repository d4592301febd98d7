//! The faults of a run, and the moves of its shards.

use std::time::Duration;

use gritmesh_runtime::{Rng, ShardId};
use gritmesh_sharding::SnapshotMeta;
use gritmesh_testkit::{Checked, pick};

use super::cluster::Cluster;
use super::conditions::{NODES, node_id};
use super::scene::{Local, WorldEvent};
use crate::engine::Event;
use crate::shard::ShardEvent;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Crash,
    Blackout,
    Stop,
    Isolation,
    OneWayCut,
    Stall,
    DiskStall,
    FullDisk,
    Move,
    HandOver,
    /// A transfer of the leadership fails, because its target is declared dead.
    FailedHandOver,
    FalseDeath,
    Damage,
}

/// The faults of a run. Each run lacks some kinds, so that the others occur often enough to meet.
pub(super) fn draw(rng: &mut Rng) -> Vec<Fault> {
    use Fault::{
        Blackout, Crash, Damage, DiskStall, FailedHandOver, FalseDeath, FullDisk, HandOver, Isolation, Move,
        OneWayCut, Stall, Stop,
    };
    let network = [Isolation, Isolation, OneWayCut, FalseDeath];
    let nodes = [Crash, Crash, Blackout, Stop, Stall, DiskStall, FullDisk, Damage];
    let all = network.into_iter().chain(nodes).chain([Move, Move, HandOver, FailedHandOver]);
    all.filter(|_| rng.chance(0.5)).chain([Move]).collect()
}

/// Causes one of the faults: on the given node, or often on a leader.
pub(super) fn inject(cluster: &mut Cluster, faults: &[Fault], node: Option<usize>) -> Checked {
    let scene = &mut cluster.scene;
    let shard = pick(&mut scene.rng, &scene.conditions.shards());
    let (leader, any) = (scene.leader(shard), scene.rng.below(NODES as u64) as usize);
    let usual = if scene.rng.chance(0.5) { leader } else { any };
    let node = node.unwrap_or(usual);
    let other = (node + 1 + scene.rng.below(NODES as u64 - 1) as usize) % NODES;
    let until = scene.now() + Duration::from_millis(pick(&mut scene.rng, &[50, 250, 700, 1_500]));
    match pick(&mut scene.rng, faults) {
        Fault::Crash => {
            cluster.crash(node);
            cluster.tell_all(|| Event::PeerDown(node_id(node)));
        }
        Fault::Blackout => (0..NODES).for_each(|node| cluster.crash(node)),
        Fault::Stop => stop(cluster, node)?,
        Fault::Isolation => {
            for other in 0..NODES {
                (scene.cut_until[node][other], scene.cut_until[other][node]) = (until, until);
            }
            // A leader that is cut off collects entries that will never be committed.
            (0..3).for_each(|_| cluster.call(Some(node), 8));
        }
        Fault::OneWayCut => scene.cut_until[node][other] = until,
        Fault::Stall => cluster.processes[node].iter_mut().for_each(|process| process.busy_until = until),
        Fault::DiskStall => cluster.disks[node].free_at = until.max(cluster.disks[node].free_at),
        Fault::FullDisk => {
            cluster.disks[node].tables.set_full(true);
            scene.timeline.at(until, WorldEvent::Room(node));
        }
        // A shard with fewer than three voters would not survive a damaged replica.
        Fault::Move if faults.contains(&Fault::Damage) => retarget(cluster, shard, &[3, 3, 4]),
        Fault::Move => retarget(cluster, shard, &[1, 2, 3, 3, 3, 4]),
        fault @ (Fault::HandOver | Fault::FailedHandOver) => {
            let to = node_id(other);
            if let Some(process) = cluster.processes[leader].as_ref().filter(|_| other != leader) {
                scene.tell_shard(30, process.id, shard, ShardEvent::HandOver { to });
                let death = Local::Engine(Box::new(Event::PeerDown(to)));
                if fault == Fault::FailedHandOver {
                    scene.schedule(60, WorldEvent::Local(process.id, death));
                }
            }
            (0..3).for_each(|_| cluster.call(Some(leader), 3));
        }
        Fault::FalseDeath => cluster.tell(node, Event::PeerDown(node_id(other))),
        Fault::Damage => damage(cluster, node, shard),
    }
    Ok(())
}

/// Stops an engine in an orderly way, which must end all its callbacks and calls.
fn stop(cluster: &mut Cluster, node: usize) -> Checked {
    if let Some(process) = &mut cluster.processes[node] {
        process.tell(Event::Stop);
        process.drain(&mut cluster.disks[node], &mut cluster.scene)?;
        process.check_idle().map_err(|wrong| format!("node {node} has stopped: {wrong}"))?;
    }
    cluster.crash(node);
    Ok(())
}

fn retarget(cluster: &mut Cluster, shard: ShardId, sizes: &[usize]) {
    let mut nodes: Vec<usize> = (0..NODES).collect();
    cluster.scene.rng.shuffle(&mut nodes);
    nodes.truncate(pick(&mut cluster.scene.rng, sizes));
    cluster.targets.insert(shard, nodes);
    cluster.tell_target(shard);
}

/// Declares a replica damaged: once in a run, and only after the shard has grown to three voters.
fn damage(cluster: &mut Cluster, node: usize, shard: ShardId) {
    let metas = cluster.scene.durable.iter().filter_map(|disk| SnapshotMeta::read(disk, shard).ok()?);
    let grown = metas.filter(|meta| !meta.config.joint && meta.config.voters().count() >= 3).count();
    if grown >= 3 && cluster.scene.damaged.is_none() {
        cluster.scene.damaged = Some(node);
        cluster.tell(node, Event::Shard(shard, ShardEvent::RecordsDamaged("a fault".to_owned())));
    }
}
