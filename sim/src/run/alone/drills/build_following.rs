//! Nodes that have missed a deployment, or that restart, never run an actor on the wrong build.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::codec;
use gritmesh_core::admin::ActorCommand;
use gritmesh_core::{BuildState, DeploymentRequest, DynamicCall, NodeOptions};
use gritmesh_runtime::{FailureCode, Rng};

use super::bounds::{choices, finish};
use super::build_actors::carts;
use super::build_cluster::{BuildCluster, SOON, ask, call, call_of, decider, leader};
use crate::cluster::Sim;
use crate::world::NodeIndex;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    // A round of pruning fetches the table too, which would hide that a node does not ask for it when it must.
    let mut options =
        NodeOptions { shards: 1, prune_every: Duration::from_secs(3600), ..NodeOptions::default() };
    options.limits.deployments.answer = Duration::from_millis(10);
    options.limits.deployments.fetches = 5;
    let native = carts(4).filter(|_| rng.chance(0.5)).unwrap_or_default();
    let mut cluster = BuildCluster::with_types(seed, 3, options, native);
    let first = leader(&cluster.sim, 0).expect("a ready cluster has leaders");
    cluster.deploy(rng.below(3) as u16, 1, None);
    assert_eq!(cluster.run(first, "a"), 1, "the build that runs a cart");
    stay_behind(&mut cluster, &mut rng, first);
    if rng.chance(0.5) {
        return_late(&mut cluster, rng.below(3) as u16);
    } else {
        restart_all(&mut cluster, rng.below(3) as u16);
    }
    finish(&cluster.sim)
}

/// Deploys a build while a node is down. Returns another node.
fn deploy_without(cluster: &mut BuildCluster, absent: u16, build: u64) -> u16 {
    let other = (absent + 1) % 3;
    cluster.sim.crash(absent);
    let is_replaced = |sim: &Sim| {
        sim.running().all(|(_, node)| node.view().active().count() == 2 && node.shards_without_leader() == 0)
    };
    assert!(cluster.sim.run_until(SOON, is_replaced), "the others replace a node that has crashed");
    cluster.run(other, "a");
    let deployed = cluster.deploy(other, build, None);
    assert_eq!(cluster.state(other, &deployed), Some(BuildState::Current));
    assert_eq!(cluster.run(other, "a"), build, "the build that runs a cart");
    other
}

fn command_decider(cluster: &mut BuildCluster, node: u16, command: ActorCommand) {
    let decider = decider();
    let done = ask(&mut cluster.sim, node, |node| async move { node.administer(&decider, command).await });
    done.expect("the deployment actor can be paused and resumed");
}

/// A node that has missed a deployment leads again. It gets the steps of the new build, but nobody tells it the
/// decision: the deployment actor is paused, and the answers of the other nodes come too late.
fn stay_behind(cluster: &mut BuildCluster, rng: &mut Rng, behind: u16) {
    let other = deploy_without(cluster, behind, 2);
    command_decider(cluster, other, ActorCommand::Pause { reason: "a drill".to_owned() });
    let newest = cluster.builds(other).first().map(|build| build.version.clone());
    assert_eq!(newest.as_deref(), Some("2"), "without the deployment actor, a node has its own copy");
    for node in (0..3).filter(|node| *node != behind) {
        cluster.sim.world_mut().slow_link(NodeIndex(node), NodeIndex(behind), 60);
    }
    cluster.loads.lock().attempts.clear();
    cluster.sim.restart(behind);
    cluster.sim.run_until(Duration::from_secs(10), |sim| leader(sim, behind) == Some(behind));
    let loads = Arc::clone(&cluster.loads);
    cluster.sim.run_until(Duration::from_secs(3), |_| !loads.lock().attempts.is_empty());
    for _ in 0..2 {
        let run = DynamicCall { timeout: Some(Duration::from_millis(600)), ..call_of("cart/a", "run") };
        if let Ok(answer) = call(&mut cluster.sim, rng.below(3) as u16, run) {
            let (before, build) = codec::decode::<(u64, u64)>(&answer).expect("the answer has two numbers");
            assert_eq!(build, before, "a node that has missed a deployment runs a cart on the old build");
        }
    }
    // Either source of the decision is enough, although the node has asked both without success before.
    let resumes_first = rng.chance(0.5);
    if resumes_first {
        command_decider(cluster, other, ActorCommand::Resume);
        cluster.sim.advance(Duration::from_millis(1500));
        let known = cluster.sim.node(behind).expect("all nodes run").deployments().known();
        let must_ask =
            leader(&cluster.sim, behind) == Some(behind) && known.iter().all(|it| it.version != "2");
        assert!(must_ask, "the drill needs a leader that only a call makes ask for the decision");
        if rng.chance(0.4) {
            roll_back_unknown(cluster, behind, other);
        }
    } else {
        learn_from_one_member(cluster, behind, (behind + 1 + rng.below(2) as u16) % 3);
    }
    assert_eq!(cluster.run(behind, "a"), 2, "the build that runs a cart");
    cluster.sim.heal();
    cluster.agree();
    assert!(cluster.sim.run_until(SOON, Sim::is_ready), "a node that has caught up is ready");
    if !resumes_first {
        command_decider(cluster, other, ActorCommand::Resume);
    }
}

/// A node that is behind needs no call to learn the decision. Any one member that answers in time is enough.
fn learn_from_one_member(cluster: &mut BuildCluster, behind: u16, member: u16) {
    // The last call may still make the node ask all members.
    cluster.sim.advance(Duration::from_millis(500));
    cluster.sim.world_mut().slow_link(NodeIndex(member), NodeIndex(behind), 1);
    let has_learned = cluster.sim.run_until(Duration::from_secs(15), |sim| {
        sim.node(behind).is_some_and(|node| node.deployments().known().iter().any(|it| it.version == "2"))
    });
    assert!(has_learned, "node {behind} does not learn a decision, although node {member} answers in time");
    cluster.sim.heal();
}

/// A rollback undoes the newest deployment, even if the asked node has missed it. The build then becomes current again.
fn roll_back_unknown(cluster: &mut BuildCluster, behind: u16, other: u16) {
    let newest = cluster.sim.node(other).expect("all nodes run").deployments().known().remove(0);
    let rollback = DeploymentRequest::Rollback { name: "cluster".to_owned(), force: false };
    let current = cluster.decide(behind, rollback).map(|build| build.version);
    assert_eq!(current, Ok("1".to_owned()), "a rollback on a node that has missed a deployment");
    cluster.sim.heal();
    cluster.promote(other, &newest);
}

/// A node that has missed a deployment is ready only when it has loaded the build.
fn return_late(cluster: &mut BuildCluster, late: u16) {
    deploy_without(cluster, late, 3);
    cluster.sim.restart(late);
    let is_ready = cluster.sim.run_until(SOON, |sim| sim.node(late).is_some_and(|node| node.is_ready()));
    assert!(is_ready, "a node that has missed a deployment becomes ready");
    assert!(cluster.attempts(3).contains(&late), "a node is ready before it has loaded the current build");
    assert_eq!(cluster.run(late, "b"), 3, "the build that runs a cart");
}

/// Restarted nodes remember their builds, so no call finds its type unknown.
fn restart_all(cluster: &mut BuildCluster, through: u16) {
    // The record of the builds reaches the disk.
    cluster.sim.advance(Duration::from_millis(100));
    (0..3).for_each(|node| cluster.sim.restart(node));
    let has_leader = cluster.sim.run_until(SOON, |sim| leader(sim, through).is_some());
    assert!(has_leader, "a restarted cluster has leaders");
    let code = call(&mut cluster.sim, through, call_of("cart/a", "run")).err().map(|failure| failure.code);
    assert_ne!(code, Some(FailureCode::UnknownType), "calls wait for the code of a restored build");
    assert_eq!(cluster.run(through, "a"), 2, "the build that runs a cart after a restart");
}
