//! Tests single machines in small simulations of their own, in addition to the whole cluster.
//!
//! **Problem.** A cluster takes half a second of real time to simulate thirty seconds, and most of that time no
//! protocol is near an edge case. A vote that is sent a millisecond too early does harm once in a thousand such runs.
//!
//! **Design.** The tests of the machines contain small simulations, called *worlds*, with much harsher
//! conditions: members change all the time, and faults occur exactly at the critical moments. One such
//! simulation takes milliseconds. Therefore each run of a cluster also performs some of them, with seeds
//! derived from its own.

mod deployments;

use std::panic::catch_unwind;

use gritmesh_runtime::{Seed, panic_message};

/// The name of the invariant under which a run reports violations in the small simulations of single machines.
pub(crate) const CODE: &str = "machines_alone";

/// A small simulation of a single machine: its name, its number of runs for each seed, and the function that performs
/// one run. All these simulations together take a fifth of the time that the cluster takes.
struct World {
    name: &'static str,
    runs: u32,
    play: fn(u64) -> Result<(), String>,
}

const WORLDS: [World; 9] = [
    World { name: "replicas", runs: 8, play: gritmesh_sharding::worlds::play_replicas },
    World {
        name: "placement",
        runs: 1,
        play: |seed| caught(gritmesh_sharding::worlds::play_placement, seed),
    },
    World { name: "members", runs: 1, play: |seed| caught(gritmesh_membership::worlds::play, seed) },
    World { name: "delivery", runs: 1, play: gritmesh_shard::worlds::play_delivery },
    World { name: "reminders", runs: 2, play: gritmesh_shard::worlds::play_reminders },
    World { name: "exchange", runs: 2, play: gritmesh_store::worlds::play_exchange },
    World { name: "holder", runs: 2, play: gritmesh_core::worlds::play_holder },
    World { name: "histories", runs: 1, play: gritmesh_shard::worlds::play_histories },
    World { name: "deployments", runs: 4, play: deployments::play },
];

/// Runs all small simulations of single machines. Returns the first violation of each, with the seed of the failed run.
pub(super) fn play(seed: &Seed) -> Vec<String> {
    let mut found = Vec::new();
    for World { name, runs, play } in &WORLDS {
        let mut rng = seed.child(name).rng();
        let wrong = (0..*runs).find_map(|_| {
            let seed = rng.next_u64();
            play(seed).err().map(|wrong| format!("{name} alone, their seed {seed}: {wrong}"))
        });
        found.extend(wrong);
    }
    found
}

/// Runs a small simulation that reports a violation by a panic, and converts the panic to an error.
fn caught(play: fn(u64), seed: u64) -> Result<(), String> {
    catch_unwind(|| play(seed)).map_err(|panic| panic_message(panic.as_ref()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_promise_is_told_with_its_words() {
        assert_eq!(caught(|_| (), 7), Ok(()));
        assert_eq!(caught(|seed| panic!("wrong with {seed}"), 7), Err("wrong with 7".to_owned()));
        assert_eq!(caught(|_| panic!("wrong"), 7), Err("wrong".to_owned()));
    }

    #[test]
    fn nothing_is_wrong_with_machines_alone() {
        for seed in 0..20 {
            assert_eq!(play(&Seed::from_number(seed)), Vec::<String>::new(), "seed {seed}");
        }
    }
}
