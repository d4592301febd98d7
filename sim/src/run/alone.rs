//! Tests single machines in small simulations of their own, in addition to the whole cluster.
//!
//! **Problem.** A cluster takes half a second of real time to simulate thirty seconds, and most of that time no
//! protocol is near an edge case. A vote that is sent a millisecond too early does harm once in a thousand such runs.
//!
//! **Design.** The tests of the machines contain small simulations, called *worlds*, with much harsher
//! conditions: members change all the time, and faults occur exactly at the critical moments. One such
//! simulation takes milliseconds. Therefore each run of a cluster also performs some of them, with seeds
//! derived from its own.

mod activations;
mod deployments;

use std::panic::catch_unwind;

use gritmesh_runtime::{Seed, panic_message};

/// The name of the invariant under which a run reports violations in the small simulations of single machines.
pub(crate) const CODE: &str = "machines_alone";

/// A small simulation of a single machine.
#[derive(Debug)]
pub(crate) struct SmallWorld {
    pub(crate) name: &'static str,
    /// The number of its runs for each seed of a cluster.
    runs: u32,
    /// Performs one run. It reports a violation as an error or by a panic.
    play: fn(u64) -> Result<(), String>,
}

/// All small worlds, from the bottom layer up.
pub(crate) const WORLDS: &[SmallWorld] = &[
    SmallWorld { name: "members", runs: 1, play: |seed| passed(gritmesh_membership::worlds::play, seed) },
    SmallWorld { name: "replicas", runs: 8, play: gritmesh_sharding::worlds::play_replicas },
    SmallWorld {
        name: "placement",
        runs: 1,
        play: |seed| passed(gritmesh_sharding::worlds::play_placement, seed),
    },
    SmallWorld { name: "exchange", runs: 2, play: gritmesh_store::worlds::play_exchange },
    SmallWorld { name: "deployments", runs: 4, play: deployments::play },
    SmallWorld { name: "activations", runs: 3, play: activations::play },
    SmallWorld { name: "attachments", runs: 1, play: gritmesh_actor::testing::worlds::play_attachments },
    SmallWorld { name: "delivery", runs: 1, play: gritmesh_shard::worlds::play_delivery },
    SmallWorld { name: "reminders", runs: 2, play: gritmesh_shard::worlds::play_reminders },
    SmallWorld { name: "histories", runs: 1, play: gritmesh_shard::worlds::play_histories },
    SmallWorld { name: "purges", runs: 1, play: gritmesh_shard::worlds::play_purges },
    SmallWorld { name: "cuts", runs: 1, play: gritmesh_core::worlds::play_cuts },
    SmallWorld { name: "shard-time", runs: 1, play: gritmesh_core::worlds::play_shard_time },
    SmallWorld { name: "commits", runs: 1, play: gritmesh_core::worlds::play_commits },
    SmallWorld { name: "write-behind", runs: 1, play: gritmesh_core::worlds::play_write_behind },
    SmallWorld { name: "duplicates", runs: 1, play: gritmesh_core::worlds::play_duplicates },
    SmallWorld { name: "router", runs: 2, play: gritmesh_core::worlds::play_router },
    SmallWorld { name: "passivation", runs: 2, play: gritmesh_core::worlds::play_passivation },
    SmallWorld { name: "holder", runs: 2, play: gritmesh_core::worlds::play_holder },
    SmallWorld { name: "catalog", runs: 1, play: gritmesh_core::worlds::play_catalog },
    SmallWorld { name: "copies", runs: 1, play: gritmesh_core::worlds::play_copies },
    SmallWorld { name: "engines", runs: 1, play: gritmesh_core::worlds::play_engines },
];

/// Runs small worlds as the run of this seed does. Returns the first violation of each, with the command that repeats it.
pub(crate) fn play(worlds: &[SmallWorld], seed: &Seed) -> Vec<String> {
    let seed = seed.child("machines alone");
    let first_violation = |world: &SmallWorld| {
        let mut rng = seed.child(world.name).rng();
        (0..world.runs).find_map(|_| world.run(rng.next_u64()).err())
    };
    worlds.iter().filter_map(first_violation).collect()
}

impl SmallWorld {
    /// Performs one run.
    ///
    /// # Errors
    /// The violation, and the command that repeats the run.
    pub(crate) fn run(&self, seed: u64) -> Result<(), String> {
        let Self { name, play, .. } = self;
        let ended = catch_unwind(|| play(seed)).unwrap_or_else(|panic| Err(panic_message(panic.as_ref())));
        ended.map_err(|wrong| {
            format!(
                "{name} alone: {wrong}; repeat it with `gritmesh sim worlds {name} --from {seed} --seeds 1`"
            )
        })
    }
}

/// Runs a world that reports violations only by panics.
#[expect(clippy::unnecessary_wraps, reason = "it has the signature of the other worlds")]
fn passed(play: fn(u64), seed: u64) -> Result<(), String> {
    play(seed);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    impl SmallWorld {
        pub(crate) const fn toy(play: fn(u64) -> Result<(), String>) -> Self {
            Self { name: "toy", runs: 1, play }
        }
    }

    #[test]
    fn a_violation_names_its_cause_and_the_command_that_repeats_it() {
        let run = |play| SmallWorld::toy(play).run(7);
        let told = "toy alone: wrong with 7; repeat it with `gritmesh sim worlds toy --from 7 --seeds 1`";
        assert_eq!(run(|_| Ok(())), Ok(()));
        assert_eq!(run(|seed| Err(format!("wrong with {seed}"))), Err(told.to_owned()));
        assert_eq!(run(|seed| panic!("wrong with {seed}")), Err(told.to_owned()));
    }

    #[test]
    fn nothing_is_wrong_with_machines_alone() {
        for seed in 0..20 {
            assert_eq!(play(WORLDS, &Seed::from_number(seed)), Vec::<String>::new(), "seed {seed}");
        }
    }
}
