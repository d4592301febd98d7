//! A build does not get lost because its bundle is out of reach for a while.

use std::time::Duration;

use gritmesh_actor::Actor;
use gritmesh_core::admin::ActorCommand;
use gritmesh_core::{BuildState, CATALOG_ID, Catalog, DEPLOYMENT_TENANT, NodeOptions};
use gritmesh_runtime::{ActorAddress, FailureCode};

use super::build_cluster::{BuildCluster, Defect, SOON, ask, decider};
use super::build_lockers::{FIRST, RELEASING};
use crate::cluster::Sim;

fn start() -> BuildCluster {
    let prune_every = Duration::from_secs(300);
    BuildCluster::start(1, 1, NodeOptions { shards: 1, prune_every, ..NodeOptions::default() })
}

fn pause() -> ActorCommand {
    ActorCommand::Pause { reason: "a test".to_owned() }
}

fn administer(cluster: &mut BuildCluster, actor: &ActorAddress, command: ActorCommand) {
    ask(&mut cluster.sim, 0, |node| async move { node.administer(actor, command).await }).unwrap();
    cluster.sim.advance(Duration::from_secs(1));
}

#[test]
fn pruning_of_all_builds_keeps_one_that_no_node_can_load() {
    let mut cluster = start();
    let id = cluster.deploy(0, FIRST.number, None).build_id;
    cluster.deploy(0, RELEASING.number, None);
    let is_drained = |sim: &Sim| {
        let builds = sim.node(0).unwrap().deployments().known();
        builds.iter().any(|build| build.build_id == id && build.state == BuildState::Drained)
    };
    assert!(cluster.sim.run_until(Duration::from_secs(400), is_drained));
    cluster.loads.lock().defects.insert((0, FIRST.number), Defect::Fails(FailureCode::BadArguments));
    // Otherwise the first round after the restart would find the build needed again.
    administer(&mut cluster, &decider(), pause());
    cluster.sim.restart(0);
    cluster.sim.advance(SOON);
    administer(&mut cluster, &decider(), ActorCommand::Resume);
    assert!(is_drained(&cluster.sim), "no round has looked at the build again");
    let mut prune =
        |build| ask(&mut cluster.sim, 0, |node| async move { node.deployments().prune(build, false).await });
    assert_eq!(prune(None).unwrap(), []);
    assert_eq!(prune(Some(id.clone())).unwrap().len(), 1);
}

#[test]
fn a_push_whose_bundle_cannot_be_pinned_has_an_unknown_outcome() {
    let mut cluster = start();
    let request = cluster.activation(0, FIRST.number, None);
    // The node then has the bundle in memory, so only the pin needs the catalog.
    cluster.decide(0, request.clone()).unwrap();
    let catalog = &ActorAddress::in_tenant(DEPLOYMENT_TENANT, Catalog::TYPE, CATALOG_ID).unwrap();
    administer(&mut cluster, catalog, pause());
    let failure = cluster.decide(0, request.clone()).unwrap_err();
    assert!(failure.code == FailureCode::Unknown && failure.detail.contains("send it again"), "{failure}");
    administer(&mut cluster, catalog, ActorCommand::Resume);
    assert_eq!(cluster.decide(0, request).unwrap().state, BuildState::Current);
}
