//! Nodes stop, drain and die. No call fails because of a graceful stop, and the cluster tells the truth about its copies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::channel::oneshot;
use futures::future::join_all;
use gritmesh_core::{DrainState, MemberState, Node, NodeOptions, NodeRefusal, NodeRequestError, disk_tables};

use super::bounds::{choices, finish};
use super::repair_cluster::{metric, set_full};
use super::worker::Worker;
use super::worker_cluster::{SECOND, WorkerCluster, address, ids};
use crate::cluster::Sim;
use crate::world::NodeIndex;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = NodeOptions { shards: 4, ..NodeOptions::default() };
    let loses_node = rng.chance(0.5);
    if loses_node {
        options.sharding.replace_after = 8 * SECOND;
    }
    let mut cluster = WorkerCluster::start(seed, rng, 4, options);
    stop_under_load(&mut cluster);
    if loses_node {
        lose_node(&mut cluster);
    } else {
        drain_one(&mut cluster);
        drain_all(&mut cluster);
    }
    finish(&cluster.sim)?;
    drain_damaged(seed)?;
    run_pair(seed)
}

/// Calls a worker again and again through a node, until `ends` is set. The result is the number of additions.
fn keep_calling(
    cluster: &mut WorkerCluster,
    (through, id): (u16, &str),
    ends: &Arc<AtomicBool>,
) -> oneshot::Receiver<Result<u64, String>> {
    let (worker, ends) = (cluster.node(through).actor::<Worker>(id), Arc::clone(ends));
    let millis = 50 + cluster.rng.below(200);
    cluster.spawn(through, async move {
        let mut added = 0;
        while !ends.load(Ordering::Relaxed) {
            if let Err(error) = worker.nap(millis).await {
                return Err(error.to_string());
            }
            if let Err(error) = worker.add(0).await {
                return Err(error.to_string());
            }
            added += 1;
        }
        Ok(added)
    })
}

/// A node hands over its shards although its clients always have calls in flight. It waits for their earlier calls.
fn stop_under_load(cluster: &mut WorkerCluster) {
    let leaver = cluster.host(&address("load0"));
    let (own_end, others_end) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    let (mut own, mut others) = (Vec::new(), Vec::new());
    for id in ids("own", 3) {
        let calls = keep_calling(cluster, (leaver, &id), &own_end);
        own.push((id, calls));
    }
    // Two callers share each actor, so that calls wait in its mailbox during the hand-over.
    for id in ids("load", 3) {
        let calls = [1, 2].map(|next| keep_calling(cluster, ((leaver + next) % 4, &id), &others_end));
        others.push((id, calls));
    }
    let distant = ids("slow", 20).into_iter().find(|id| cluster.host(&address(id)) != leaver);
    let slow = distant.map(|id| {
        let worker = cluster.node(leaver).actor::<Worker>(&id);
        cluster.spawn(leaver, async move { worker.nap(1_500).await })
    });
    cluster.sim.advance(SECOND / 4);
    let node = cluster.node(leaver);
    cluster.wait("the hand-over of a node whose clients keep calling", node.prepare_stop());
    assert!(node.is_winding_down() && !node.is_ready(), "a node that is about to stop is still ready");
    if let Some(mut slow) = slow {
        cluster.sim.advance(SECOND / 100);
        assert_eq!(slow.try_recv(), Ok(Some(Ok(()))), "the hand-over has not waited for an earlier call");
    }
    let asker = cluster.node((leaver + 1) % 4);
    let undrained = cluster.wait("an undrain", asker.undrain_node(node.info().node_id, 5 * SECOND));
    assert!(
        is_refused(&undrained, &NodeRefusal::Stopping),
        "a stopping node answers {undrained:?} to an undrain"
    );
    own_end.store(true, Ordering::Relaxed);
    for (id, calls) in own {
        let added = cluster.succeed("the calls through a stopping node", calls);
        cluster.expect_total(
            "the calls through a stopping node",
            &id,
            added.expect("no call fails in a hand-over"),
        );
    }
    cluster.sim.leave(leaver);
    cluster.until("a node leaves", |sim| sim.node(leaver).is_none());
    assert_eq!(asker.view().active().count(), 3, "the others know that a node has left");
    others_end.store(true, Ordering::Relaxed);
    for (id, calls) in others {
        let added =
            calls.map(|calls| cluster.succeed("calls", calls).expect("no call fails because a node leaves"));
        cluster.expect_total("the calls while a node leaves", &id, added.iter().sum());
    }
    cluster.restart(leaver);
}

fn is_refused<T>(result: &Result<T, NodeRequestError>, expected: &NodeRefusal) -> bool {
    matches!(result, Err(NodeRequestError::Refused { refusal, .. }) if refusal == expected)
}

/// Whether the shard table of `asked` has a replica on the node `holder`.
fn lists(asked: &Node, holder: u16) -> bool {
    asked.shard_statuses().iter().any(|shard| shard.replicas.contains(&format!("n{holder}")))
}

/// A drained node has no replicas, and gets some again after an undrain.
fn drain_one(cluster: &mut WorkerCluster) {
    let drained = cluster.host(&address("load0"));
    let (node, asker) = (cluster.node(drained), cluster.any_node());
    let id = node.info().node_id;
    cluster.succeed("a drain", asker.drain_node(id, false, 5 * SECOND));
    assert!(node.is_winding_down(), "a node does not drain although it has confirmed the command");
    cluster.eventually("a drain ends", |cluster| {
        let status = cluster.wait("the status of the cluster", asker.cluster_status_asked(5 * SECOND));
        let member = status.members.iter().find(|member| member.node_id == id.to_string());
        let is_drained = member.is_some_and(|member| matches!(member.drain, Some(DrainState::Drained)));
        is_drained.then_some(()).ok_or("the node is not shown as drained")
    });
    cluster.until("a drained node has no replicas", |_| !lists(&asker, drained));
    let worker = node.actor::<Worker>("after the drain");
    cluster.succeed("a call through a drained node", async { worker.add(0).await });
    cluster.succeed("an undrain", asker.undrain_node(id, 5 * SECOND));
    assert!(!node.is_winding_down(), "a node still drains after an undrain");
    cluster.until("a node gets its replicas back after an undrain", |_| {
        lists(&asker, drained) && node.is_ready()
    });
}

/// One node always remains, whether the nodes are drained in turn or at the same moment.
fn drain_all(cluster: &mut WorkerCluster) {
    let mut nodes: Vec<Arc<Node>> = (0..4).map(|node| cluster.node(node)).collect();
    cluster.rng.shuffle(&mut nodes);
    if cluster.rng.chance(0.5) {
        let drains = nodes.iter().map(|node| node.drain_node(node.info().node_id, false, 5 * SECOND));
        cluster.wait("drains of all nodes", join_all(drains));
    } else {
        for node in &nodes[1..] {
            cluster.succeed("a drain", nodes[0].drain_node(node.info().node_id, false, 5 * SECOND));
        }
        let accepting = || nodes[0].view().active().filter(|(_, member)| member.info.weight > 0).count();
        cluster.until("the drains are known", |_| accepting() == 1);
        let last = cluster.wait("a drain", nodes[1].drain_node(nodes[0].info().node_id, false, 5 * SECOND));
        assert!(is_refused(&last, &NodeRefusal::LastNode), "the last node answers {last:?} to a drain");
    }
    let remains = |sim: &Sim| sim.running().any(|(_, node)| node.is_ready() && !node.is_winding_down());
    cluster.until("one node remains ready", remains);
    cluster.expect_total("an actor after drains of all nodes", "after the drain", 1);
}

/// Waits until the cluster reports that it has all copies. The report must not count replicas on a `dead` node.
fn restore_copies(cluster: &mut WorkerCluster, dead: Option<u16>) {
    cluster.eventually("the cluster has all its copies", |cluster| {
        let asker = cluster.any_node();
        let status = cluster.wait("a report of the copies", asker.redundancy(SECOND));
        assert_eq!(status.complete, status.waits_for.is_empty(), "{status:?}");
        if !status.complete {
            return Err(status.waits_for);
        }
        let shards = asker.shard_statuses();
        let is_true = shards.iter().all(|shard| shard.replicas.len() >= 3);
        assert!(is_true, "the copies are reported as complete, but the shards are {shards:?}");
        if let Some(dead) = dead {
            assert!(!lists(&asker, dead), "the copies are reported as complete, but some are on a dead node");
            let absent: Vec<String> = status.absent.into_iter().map(|member| member.name).collect();
            assert_eq!(absent, [format!("n{dead}")], "the absent members");
        }
        Ok(())
    });
}

/// The copies are incomplete until the replicas of a dead node are replaced. Only then is it safe to lose the next one.
fn lose_node(cluster: &mut WorkerCluster) {
    restore_copies(cluster, None);
    let dead = cluster.host(&address("load1"));
    let (id, asker) = (cluster.node(dead).info().node_id, cluster.node((dead + 1) % 4));
    let alive = cluster.wait("a command to forget a member", asker.forget_member(id, 5 * SECOND));
    let expected = NodeRefusal::Alive { name: format!("n{dead}") };
    assert!(is_refused(&alive, &expected), "a command to forget a living member gets {alive:?}");
    cluster.add("survivor");
    cluster.sim.crash(dead);
    restore_copies(cluster, Some(dead));
    let unreached = cluster.succeed("a command to forget a dead member", asker.forget_member(id, 5 * SECOND));
    assert!(unreached.is_empty(), "{unreached:?} have not confirmed that they forget a member");
    cluster.until("all nodes forget a member", |sim| {
        sim.running().all(|(_, it)| !it.view().members.contains_key(&id))
    });
    cluster.sim.crash((dead + 2) % 4);
    cluster.expect_total("an actor after the loss of two nodes in turn", "survivor", 1);
    for _ in 0..3 {
        let status = cluster.wait("a report of the copies", asker.redundancy(SECOND));
        assert!(!status.complete, "two nodes report that they have three copies");
        cluster.sim.advance(SECOND);
    }
    let expect_waits = |cluster: &mut WorkerCluster, expected: [bool; 3]| {
        cluster.eventually("the report of the copies names what is missing", |cluster| {
            let waits = cluster.wait("a report of the copies", asker.redundancy(SECOND)).waits_for.join("; ");
            let found =
                ["new replicas of 4 shards", "a majority of", "free space"].map(|it| waits.contains(it));
            if found == expected { Ok(()) } else { Err(waits) }
        });
    };
    expect_waits(cluster, [true, false, false]);
    cluster.sim.crash((dead + 3) % 4);
    expect_waits(cluster, [true, true, false]);
    set_full(&mut cluster.sim, (dead + 1) % 4, true);
    expect_waits(cluster, [true, true, true]);
}

/// Two nodes lack a replica although both are up. Neither forgets the other while it is only unreachable.
fn run_pair(seed: u64) -> Result<(), String> {
    let options = NodeOptions { shards: 1, ..NodeOptions::default() };
    let mut cluster = WorkerCluster::start(seed, choices(seed), 2, options);
    let (asker, id) = (cluster.node(0), cluster.node(1).info().node_id);
    let waits = cluster.wait("a report of the copies", asker.redundancy(SECOND)).waits_for.join("; ");
    assert!(waits.contains("new replicas of 1 shard"), "a shard with two replicas waits only for: {waits}");
    cluster.sim.partition(&[&[0], &[1]]);
    let is_unreachable =
        |_: &Sim| asker.view().members.get(&id).is_some_and(|it| it.state == MemberState::Unreachable);
    if cluster.sim.run_until(10 * SECOND, is_unreachable) {
        let answer = cluster.wait("a command to forget a member", asker.forget_member(id, SECOND));
        let expected = NodeRefusal::Alive { name: "n1".to_owned() };
        assert!(is_refused(&answer, &expected), "a command to forget an unreachable member gets {answer:?}");
    }
    finish(&cluster.sim)
}

/// The quarantine of a damaged replica ends, although its node never gets the shard again.
fn drain_damaged(seed: u64) -> Result<(), String> {
    /// The key of the term and the vote of the first shard.
    const HARD_STATE: [u8; 5] = [0, 0, 0, 0, 2];
    let mut cluster =
        WorkerCluster::start(seed, choices(seed), 4, NodeOptions { shards: 1, ..NodeOptions::default() });
    cluster.add("a");
    restore_copies(&mut cluster, None);
    let victim = cluster.host(&address("a"));
    let others: Vec<u16> = (0..4).filter(|node| *node != victim).collect();
    cluster.sim.crash(victim);
    cluster.sim.world_mut().damage_record(NodeIndex(victim), disk_tables::REPLICA, &HARD_STATE);
    // The node must drain before the others learn of the damage.
    cluster.sim.partition(&[&[victim], &others[..]]);
    cluster.sim.restart(victim);
    let damaged = |sim: &Sim| sim.node(victim).map(|_| metric(sim, victim, "gritmesh_damaged_replicas"));
    cluster.until("a damaged replica enters quarantine", |sim| damaged(sim) == Some(1));
    let node = cluster.node(victim);
    cluster.succeed("a drain", node.drain_node(node.info().node_id, true, 5 * SECOND));
    cluster.sim.heal();
    cluster.until("a removed replica leaves quarantine", |sim| damaged(sim) == Some(0));
    restore_copies(&mut cluster, None);
    finish(&cluster.sim)
}
