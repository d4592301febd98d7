//! The shards of an idle cluster hibernate, so only membership notices that the node of a leader is silent.

use std::time::Duration;

use gritmesh_core::NodeOptions;
use gritmesh_sim::{NodeIndex, Sim};

use crate::Tally;

const SEEDS: u64 = 10;

fn idle_cluster(seed: u64) -> Sim {
    let options = NodeOptions { shards: 64, ..NodeOptions::default() };
    let mut sim = Sim::new(seed).nodes(3).node_options(options).register::<Tally>().start();
    sim.advance(Duration::from_secs(15));
    sim
}

fn leaders(sim: &Sim) -> Vec<(Option<String>, u64)> {
    sim.node(0).unwrap().shard_statuses().into_iter().map(|shard| (shard.leader, shard.term)).collect()
}

#[test]
fn the_idle_shards_of_a_silent_node_have_new_leaders_after_two_seconds() {
    let is_led_by_others =
        |sim: &Sim| leaders(sim).iter().all(|(leader, _)| matches!(leader.as_deref(), Some("n0" | "n1")));
    for seed in 0..SEEDS {
        let mut sim = idle_cluster(seed);
        assert!(!is_led_by_others(&sim));
        sim.world_mut().stall(NodeIndex(2));
        sim.advance(Duration::from_secs(2));
        assert!(is_led_by_others(&sim), "seed {seed}: {:?}", leaders(&sim));
    }
}

#[test]
fn a_short_stall_moves_no_idle_shard() {
    for seed in 0..SEEDS {
        let mut sim = idle_cluster(seed);
        let before = leaders(&sim);
        sim.world_mut().stall(NodeIndex(2));
        sim.advance(Duration::from_millis(600));
        sim.world_mut().resume(NodeIndex(2));
        sim.advance(Duration::from_secs(5));
        assert_eq!(leaders(&sim), before, "seed {seed}");
    }
}
