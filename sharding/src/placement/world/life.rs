//! A simulated run: nodes start, stop, drain and are partitioned. Then all faults end, and every table must
//! become correct.

use std::time::Duration;

use gritmesh_testkit::SimulatedWorld;

use super::World;

const NODES: usize = 6;

/// Maximum number of faults and changes in one run.
const ACTS_MAX: u64 = 30;

/// Time after the last fault within which every table must become correct.
const CONVERGENCE_TIME: Duration = Duration::from_secs(60);

/// The longest downtime of a node that must not cause its replacement: less than
/// [`super::Options::replace_after`].
const AWAY_MAX_MS: u64 = 25_000;

/// Simulates one run of six nodes.
///
/// # Panics
/// If the tables are wrong in the end.
pub fn play(seed: u64) {
    let mut world = World::new(seed, NODES);
    world.broadcast_loss = [0.0, 0.3, 1.0][(seed % 3) as usize];
    world.view_skew = Duration::from_millis([1, 50, 700][(seed / 3 % 3) as usize]);
    world.advance(Duration::from_secs(1));
    for _ in 0..world.rng.below(ACTS_MAX) {
        world.act();
    }
    world.partition(&[0; NODES]);
    // Stopped voters start again. Otherwise a shard might never have a quorum again.
    for number in 0..NODES {
        if number == 0 || world.shards.iter().any(|shard| shard.voters.contains(&number)) {
            world.start(number);
        }
    }
    world.advance(CONVERGENCE_TIME);
    world.check_converged();
    let before = (world.copies, world.elections);
    world.advance(CONVERGENCE_TIME);
    assert_eq!(before, (world.copies, world.elections), "shards move in a stable view");
    world.short_absences();
    dead_node_without_replacement(seed);
}

/// One of three nodes stays away, and no other node can replace it. Every shard must keep its three voters,
/// because two voters cannot tolerate any failure.
fn dead_node_without_replacement(seed: u64) {
    let mut world = World::new(seed, 3);
    world.advance(Duration::from_secs(2));
    (1..3).for_each(|number| world.start(number));
    world.advance(Duration::from_secs(10));
    let dead = world.rng.below(3) as usize;
    world.crash(dead);
    world.advance(Duration::from_secs(60));
    let is_whole = world.shards.iter().all(|shard| shard.voters.len() == 3 && shard.leader.is_some());
    assert!(is_whole, "a shard lost a voter or its leader because of one dead node");
}

impl World {
    fn act(&mut self) {
        let number = self.rng.below(NODES as u64) as usize;
        match self.rng.below(15) {
            0..3 => self.start(number),
            3..5 => self.crash(number),
            5 => {
                let sides: Vec<u8> = (0..NODES).map(|_| self.rng.below(2) as u8).collect();
                self.partition(&sides);
            }
            6 => self.partition(&[0; NODES]),
            7 => self.drain(number.max(1)),
            8 => self.advance(Duration::from_secs(35)),
            _ => {
                let millis = self.rng.below(2_000);
                self.advance(Duration::from_millis(millis));
            }
        }
    }

    /// Checks that short absences of a node, even in succession, cause no copy of any shard.
    fn short_absences(&mut self) {
        let serves = |number: &usize| self.nodes[*number].as_ref().is_some_and(|process| process.weight > 0);
        let serving: Vec<usize> = (0..NODES).filter(serves).collect();
        let leaver = serving[self.rng.below(serving.len() as u64) as usize];
        let before = self.copies;
        for _ in 0..2 {
            self.crash(leaver);
            let away_ms = AWAY_MAX_MS - self.rng.below(AWAY_MAX_MS / 4);
            self.advance(Duration::from_millis(away_ms));
            self.start(leaver);
            self.advance(Duration::from_secs(10));
        }
        self.check_converged();
        assert_eq!(before, self.copies, "a node was replaced although it returned within the grace period");
    }
}
