//! If the leader of a shard lacks a volatile type, other nodes host its actors. Each actor still has only one state.

use std::sync::Arc;

use gritmesh_actor::Registry;
use gritmesh_core::NodeOptions;
use gritmesh_runtime::ActorAddress;

use super::super::bounds::{choices, finish};
use super::super::worker::{Journal, Porter, Worker};
use super::super::worker_cluster::{SECOND, WorkerCluster, address, ids};
use crate::cluster::Sim;

/// The state of each actor on its first host. The later calls cannot add up to it.
const FIRST_BYTES: usize = 100;

/// A second host of the type takes over about half of the actors. These begin again, and the others keep their state.
pub(super) fn add_host(seed: u64) -> Result<(), String> {
    let (options, journal) =
        (NodeOptions { shards: 1, ..NodeOptions::default() }, Arc::new(Journal::default()));
    let builder = Sim::new(seed).nodes(3).node_options(options).provide(Arc::clone(&journal));
    let sim =
        builder.register::<Worker>().builds([Registry::new(), Registry::new().with::<Porter>()]).start();
    let mut cluster = WorkerCluster { sim, rng: choices(seed), journal };
    // The shard stops moving.
    cluster.sim.advance(5 * SECOND);
    let leader = cluster.host(&address("any"));
    let mut followers = [(leader + 1) % 3, (leader + 2) % 3];
    cluster.rng.shuffle(&mut followers);
    let ([first, second], porters) = (followers, ids("porter", 10));
    give_type(&mut cluster, first, &porters);
    let node = cluster.node(first);
    let leadership = || node.locate(&address("any")).map(|place| (place.name, place.epoch));
    let before = leadership();
    for id in &porters {
        let through = cluster.any_number();
        carry(&mut cluster, through, id, FIRST_BYTES);
    }
    give_type(&mut cluster, second, &porters);
    for id in &porters {
        let kept = if cluster.host(&porter_address(id)) == first { FIRST_BYTES } else { 0 };
        let states = [0, 1, 2].map(|through| carry(&mut cluster, through, id, 1));
        // A change of the leader may end any volatile actor.
        if leadership() == before {
            assert_eq!(states, [kept + 1, kept + 2, kept + 3], "the states of {id} through the three nodes");
        }
    }
    finish(&cluster.sim)
}

fn porter_address(id: &str) -> ActorAddress {
    ActorAddress::new("porter", id).expect("the id is valid")
}

/// Restarts a node with the build that has the type, and waits until all nodes agree on the host of each actor.
fn give_type(cluster: &mut WorkerCluster, number: u16, porters: &[String]) {
    cluster.sim.choose_build(number, 1);
    cluster.restart(number);
    cluster.until("the nodes agree on the hosts of volatile actors", |sim| {
        porters.iter().map(|id| porter_address(id)).all(|actor| {
            let hosts = [0, 1, 2].map(|node| Some(sim.node(node)?.locate(&actor)?.name));
            hosts.iter().all(|host| host.is_some() && *host == hosts[0])
        })
    });
    // The engines get the routes a moment later.
    cluster.sim.advance(SECOND);
}

/// Adds to the state of an actor through a node, and returns the new state.
fn carry(cluster: &mut WorkerCluster, through: u16, id: &str, bytes: usize) -> usize {
    let porter = cluster.node(through).actor::<Porter>(id);
    cluster.succeed("a call of `carry`", async { porter.carry(0, "x".repeat(bytes)).await })
}
