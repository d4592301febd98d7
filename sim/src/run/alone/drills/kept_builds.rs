//! A build does not get lost because its bundle is out of reach for a while.

use std::time::Duration;

use gritmesh_actor::Actor;
use gritmesh_core::admin::ActorCommand;
use gritmesh_core::worlds::{check_lost_bundle, check_waits_for_build, has_decider_in_memory};
use gritmesh_core::{BuildState, CATALOG_ID, Catalog, DEPLOYMENT_TENANT, NodeOptions};
use gritmesh_runtime::{ActorAddress, FailureCode};

use super::bounds::finish;
use super::build_cluster::{BuildCluster, Defect, SOON, ask, decider};
use super::build_lockers::{FIRST, RELEASING};
use crate::cluster::Sim;

pub(super) fn play(seed: u64) -> Result<(), String> {
    prune_with_unloadable_build(start(seed))?;
    let mut cluster = start(seed);
    stay_idle(&mut cluster);
    push_without_pin(cluster)
}

/// A round of pruning activates no actor before the first deployment. Calls that wait for a missing build leave nothing.
fn stay_idle(cluster: &mut BuildCluster) {
    cluster.sim.advance(Duration::from_secs(2));
    ask(&mut cluster.sim, 0, |node| async move {
        assert!(!has_decider_in_memory(&node), "the deployment actor runs although nothing is deployed");
        check_waits_for_build(&node).await;
    });
}

fn start(seed: u64) -> BuildCluster {
    let prune_every = Duration::from_secs(300);
    BuildCluster::start(seed, 1, NodeOptions { shards: 1, prune_every, ..NodeOptions::default() })
}

fn pause() -> ActorCommand {
    ActorCommand::Pause { reason: "a drill".to_owned() }
}

fn administer(cluster: &mut BuildCluster, actor: &ActorAddress, command: ActorCommand) {
    ask(&mut cluster.sim, 0, |node| async move { node.administer(actor, command).await })
        .expect("an operator pauses and resumes an actor");
    cluster.sim.advance(Duration::from_secs(1));
}

/// Pruning of all builds keeps one that no node can load.
fn prune_with_unloadable_build(mut cluster: BuildCluster) -> Result<(), String> {
    let id = cluster.deploy(0, FIRST.number, None).build_id;
    cluster.deploy(0, RELEASING.number, None);
    let is_drained = |sim: &Sim| {
        let builds = sim.node(0).expect("the node runs").deployments().known();
        builds.iter().any(|build| build.build_id == id && build.state == BuildState::Drained)
    };
    assert!(cluster.sim.run_until(Duration::from_secs(400), is_drained), "a replaced build does not drain");
    cluster.loads.lock().defects.insert((0, FIRST.number), Defect::Fails(FailureCode::BadArguments));
    // Otherwise the first round after the restart would find the build needed again.
    administer(&mut cluster, &decider(), pause());
    cluster.sim.restart(0);
    cluster.sim.advance(SOON);
    administer(&mut cluster, &decider(), ActorCommand::Resume);
    assert!(is_drained(&cluster.sim), "no round has looked at the build again");
    let mut prune =
        |build| ask(&mut cluster.sim, 0, |node| async move { node.deployments().prune(build, false).await });
    assert_eq!(prune(None), Ok(Vec::new()), "the pruned builds, although no node can search for their work");
    assert_eq!(prune(Some(id.clone())).map(|pruned| pruned.len()), Ok(1), "the pruning of a build by its id");
    finish(&cluster.sim)
}

/// A push whose bundle cannot be pinned has an unknown outcome.
fn push_without_pin(mut cluster: BuildCluster) -> Result<(), String> {
    let request = cluster.activation(0, FIRST.number, None);
    // The node then has the bundle in memory, so only the pin needs the catalog.
    cluster.decide(0, request.clone()).expect("a build is activated");
    let catalog =
        &ActorAddress::in_tenant(DEPLOYMENT_TENANT, Catalog::TYPE, CATALOG_ID).expect("it is an address");
    administer(&mut cluster, catalog, pause());
    let failure = cluster.decide(0, request.clone()).expect_err("a push is acknowledged without its pin");
    assert!(failure.code == FailureCode::Unknown && failure.detail.contains("send it again"), "{failure}");
    administer(&mut cluster, catalog, ActorCommand::Resume);
    assert_eq!(
        cluster.decide(0, request).map(|build| build.state),
        Ok(BuildState::Current),
        "a repeated push"
    );
    ask(&mut cluster.sim, 0, |node| async move { check_lost_bundle(&node).await });
    finish(&cluster.sim)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_outlast_a_bundle_that_is_out_of_reach() {
        assert_eq!(play(1), Ok(()));
    }
}
