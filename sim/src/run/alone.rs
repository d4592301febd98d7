//! Tests single machines in small simulations of their own, in addition to the whole cluster.
//!
//! **Problem.** A cluster takes half a second of real time to simulate thirty seconds, and most of that time no
//! protocol is near an edge case. A vote that is sent a millisecond too early does harm once in a thousand such runs.
//!
//! **Design.** The tests of the machines contain small simulations, called *worlds*, with much harsher
//! conditions: members change all the time, and faults occur exactly at the critical moments. One such
//! simulation takes milliseconds. Therefore each run of a cluster also performs some of them, with seeds
//! derived from its own. The code that connects the machines needs whole nodes; [`drills`] test it in the same way.

mod activations;
mod deployments;
mod drills;

use std::panic::catch_unwind;

use gritmesh_runtime::{Seed, panic_message};

/// The name of the invariant under which a run reports violations in the small simulations of single machines.
pub(crate) const CODE: &str = "machines_alone";

/// The label of the seed from which all worlds of a run draw theirs.
const SEED_LABEL: &str = "machines alone";

/// A small simulation of a single machine, or a drill.
#[derive(Debug)]
pub(crate) struct SmallWorld {
    pub(crate) name: &'static str,
    /// The number of its runs for a hundred seeds of a cluster.
    pub(crate) runs_per_hundred: u32,
    /// Performs one run. It reports a violation as an error or by a panic.
    play: fn(u64) -> Result<(), String>,
}

/// All small worlds, from the bottom layer up.
const WORLDS: &[SmallWorld] = &[
    SmallWorld::new("members", 1, |seed| passed(gritmesh_membership::worlds::play, seed)),
    SmallWorld::new("member-cases", 1, gritmesh_membership::worlds::play_cases),
    SmallWorld::new("replicas", 8, gritmesh_sharding::worlds::play_replicas),
    SmallWorld::new("distant-replicas", 2, gritmesh_sharding::worlds::play_distant_replicas),
    SmallWorld::new("replica-scripts", 1, |seed| {
        passed(gritmesh_sharding::worlds::play_replica_scripts, seed)
    }),
    SmallWorld::new("placement", 1, |seed| passed(gritmesh_sharding::worlds::play_placement, seed)),
    SmallWorld::new("placement-scripts", 1, |seed| {
        passed(gritmesh_sharding::worlds::play_placement_scripts, seed)
    }),
    SmallWorld::new("layout", 1, |seed| passed(gritmesh_sharding::worlds::play_layout, seed)),
    SmallWorld::new("maps", 1, |seed| passed(gritmesh_store::worlds::play_maps, seed)),
    SmallWorld::new("occurrences", 1, |seed| passed(gritmesh_store::worlds::play_states, seed)),
    SmallWorld::new("blobs", 1, |seed| passed(gritmesh_store::worlds::play_blobs, seed)),
    SmallWorld::new("packs", 1, |seed| passed(gritmesh_store::worlds::play_packs, seed)),
    SmallWorld::new("exchange", 2, gritmesh_store::worlds::play_exchange),
    SmallWorld::new("deployments", 4, deployments::play),
    SmallWorld::new("activations", 3, activations::play),
    SmallWorld::new("attachments", 1, gritmesh_actor::testing::worlds::play_attachments),
    SmallWorld::new("collections", 1, gritmesh_actor::testing::worlds::play_collections),
    SmallWorld::new("schemas", 1, |seed| passed(gritmesh_actor::testing::worlds::play_schemas, seed)),
    SmallWorld::new("described", 1, |seed| passed(gritmesh_actor::testing::worlds::play_guests, seed)),
    SmallWorld::new("guest-rules", 1, |seed| passed(gritmesh_actor::testing::worlds::play_guest_rules, seed)),
    SmallWorld::new("actor-types", 1, |seed| passed(gritmesh_actor::testing::worlds::play_actor_types, seed)),
    SmallWorld::new("methods", 1, |seed| passed(gritmesh_actor::testing::worlds::play_methods, seed)),
    SmallWorld::new("tested-actor", 1, |seed| {
        passed(gritmesh_actor::testing::worlds::play_tested_actor, seed)
    }),
    SmallWorld::new("migrations", 1, gritmesh_actor::testing::worlds::play_migrations),
    SmallWorld::new("call-parts", 1, |seed| passed(gritmesh_actor::testing::worlds::play_call_parts, seed)),
    SmallWorld::new("turns", 1, |seed| passed(gritmesh_actor::testing::worlds::play_turns, seed)),
    SmallWorld::new("stored-states", 1, gritmesh_actor::testing::worlds::play_stored_states),
    SmallWorld::new("delivery", 1, gritmesh_shard::worlds::play_delivery),
    SmallWorld::new("reminders", 2, gritmesh_shard::worlds::play_reminders),
    SmallWorld::new("histories", 1, gritmesh_shard::worlds::play_histories),
    SmallWorld::new("purges", 1, gritmesh_shard::worlds::play_purges),
    SmallWorld::new("outside", 1, gritmesh_shard::worlds::play_outside),
    SmallWorld::new("steps", 1, gritmesh_shard::worlds::play_steps),
    SmallWorld::new("cuts", 1, gritmesh_core::worlds::play_cuts),
    SmallWorld::new("shard-time", 1, gritmesh_core::worlds::play_shard_time),
    SmallWorld::new("commits", 1, gritmesh_core::worlds::play_commits),
    SmallWorld::new("write-behind", 1, gritmesh_core::worlds::play_write_behind),
    SmallWorld::new("backlog-reads", 1, gritmesh_core::worlds::play_backlog_reads),
    SmallWorld::new("drivers", 1, |seed| passed(gritmesh_core::worlds::play_drivers, seed)),
    SmallWorld::new("duplicates", 1, gritmesh_core::worlds::play_duplicates),
    SmallWorld::new("router", 2, gritmesh_core::worlds::play_router),
    SmallWorld::new("requests", 1, gritmesh_core::worlds::play_requests),
    SmallWorld::new("envelopes", 1, gritmesh_core::worlds::play_envelopes),
    SmallWorld::new("expressions", 1, gritmesh_core::worlds::play_expressions),
    SmallWorld::new("node-parts", 1, gritmesh_core::worlds::play_node_parts),
    SmallWorld::new("operator-parts", 1, |seed| passed(gritmesh_core::worlds::play_operator_parts, seed)),
    SmallWorld::new("type-pauses", 1, |seed| passed(gritmesh_core::worlds::play_type_pauses, seed)),
    SmallWorld::new("control", 1, gritmesh_core::worlds::play_control),
    SmallWorld::new("deployed-builds", 1, gritmesh_core::worlds::play_deployed_builds),
    SmallWorld::new("other-builds", 1, gritmesh_core::worlds::play_other_builds),
    SmallWorld::new("passivation", 2, gritmesh_core::worlds::play_passivation),
    SmallWorld::new("holder", 2, gritmesh_core::worlds::play_holder),
    SmallWorld::new("piece-client", 1, gritmesh_core::worlds::play_piece_client),
    SmallWorld::new("piece-requests", 1, gritmesh_core::worlds::play_piece_requests),
    SmallWorld::new("scrub-progress", 1, gritmesh_core::worlds::play_scrub_progress),
    SmallWorld::new("catalog", 1, gritmesh_core::worlds::play_catalog),
    SmallWorld::new("copies", 1, gritmesh_core::worlds::play_copies),
    SmallWorld::new("engines", 1, gritmesh_core::worlds::play_engines),
    SmallWorld::new("episodes", 5, |seed| passed(gritmesh_core::worlds::play_episodes, seed)),
];

/// All small worlds, and then all drills.
pub(crate) fn all() -> impl Iterator<Item = &'static SmallWorld> {
    WORLDS.iter().chain(drills::DRILLS)
}

/// Runs small worlds as the run of this seed does. Returns the first violation of each, with the command that repeats it.
pub(crate) fn play<'a>(worlds: impl IntoIterator<Item = &'a SmallWorld>, seed: &Seed) -> Vec<String> {
    let seed = seed.child(SEED_LABEL);
    let first_violation = |world: &SmallWorld| {
        let mut rng = seed.child(world.name).rng();
        (0..world.runs(&seed)).find_map(|_| world.run(rng.next_u64()).err())
    };
    worlds.into_iter().filter_map(first_violation).collect()
}

impl SmallWorld {
    /// A world with this number of runs in each seed.
    const fn new(name: &'static str, runs: u32, play: fn(u64) -> Result<(), String>) -> Self {
        Self { name, runs_per_hundred: 100 * runs, play }
    }

    /// The number of its runs in this seed.
    fn runs(&self, seed: &Seed) -> u32 {
        let drawn = seed.child(self.name).child("runs").rng().below(100);
        self.runs_per_hundred / 100 + u32::from(drawn < u64::from(self.runs_per_hundred % 100))
    }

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
            Self::new("toy", 1, play)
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
    fn a_default_sweep_runs_every_world_and_drill_several_times() {
        for world in all() {
            let seeds = (1..=200).map(|seed| Seed::from_number(seed).child(SEED_LABEL));
            let runs: u32 = seeds.map(|seed| world.runs(&seed)).sum();
            assert!((8..=3 * world.runs_per_hundred + 10).contains(&runs), "{}: {runs}", world.name);
        }
    }
}
