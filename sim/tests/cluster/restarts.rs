//! Nodes that stop gracefully keep their replicas, unless a shard needs their votes.

use std::time::Duration;

use gritmesh_core::NodeOptions;
use gritmesh_sim::Sim;

use crate::Tally;

const LIMIT: Duration = Duration::from_secs(9);

fn cluster(seed: u64, nodes: u16) -> Sim {
    let options = NodeOptions { shards: 8, ..NodeOptions::default() };
    let mut sim = Sim::new(seed).nodes(nodes).node_options(options).register::<Tally>().start();
    // The nodes are ready before the last surplus replicas are removed.
    sim.advance(Duration::from_secs(5));
    sim
}

fn stop(sim: &mut Sim, nodes: &[u16]) {
    nodes.iter().for_each(|node| sim.leave(*node));
    assert!(sim.run_until(LIMIT, |sim| nodes.iter().all(|node| sim.node(*node).is_none())));
}

/// The epoch of each shard, which counts the changes of its replicas.
fn epochs(sim: &Sim) -> Vec<u64> {
    sim.node(0).unwrap().shard_statuses().iter().map(|shard| shard.epoch).collect()
}

/// Increments counters in all shards through the first node. Checks that each counter had the value `before`.
fn count(sim: &mut Sim, before: u64) {
    for id in 0..30 {
        let tally = sim.node(0).unwrap().actor::<Tally>(&id.to_string());
        assert_eq!(sim.block_on(async { tally.add(1).await }).unwrap(), Ok(before + 1));
    }
}

#[test]
fn a_rolling_restart_moves_no_replica() {
    for nodes in [3, 5] {
        let mut sim = cluster(1, nodes);
        let before = epochs(&sim);
        for node in 1..nodes {
            stop(&mut sim, &[node]);
            count(&mut sim, u64::from(node) - 1);
            sim.advance(Duration::from_secs(10));
            sim.come_back(node);
            assert!(sim.run_until(LIMIT, Sim::is_ready));
        }
        assert_eq!(epochs(&sim), before, "{nodes} nodes");
    }
}

#[test]
fn the_replicas_of_a_node_that_stays_away_are_replaced() {
    let mut sim = cluster(2, 4);
    stop(&mut sim, &[3]);
    let has_it = |sim: &Sim| {
        let shards = sim.node(0).unwrap().shard_statuses();
        shards.iter().any(|shard| shard.replicas.len() != 3 || shard.replicas.contains(&"n3".to_owned()))
    };
    assert!(has_it(&sim));
    assert!(sim.run_until(Duration::from_secs(40), |sim| !has_it(sim)));
}

#[test]
fn the_last_node_serves_after_the_others_have_stopped_in_turn_or_at_once() {
    for seed in 0..6 {
        let mut sim = cluster(seed, 3);
        count(&mut sim, 0);
        if seed % 2 == 0 {
            stop(&mut sim, &[1]);
        }
        stop(&mut sim, &[1, 2]);
        count(&mut sim, 1);
    }
}
