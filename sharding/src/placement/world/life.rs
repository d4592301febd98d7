//! A simulated run: nodes start, stop, drain and are partitioned. Then all faults end, and every table must
//! become correct.

use std::time::Duration;

use gritmesh_runtime::{Epoch, Seed, ShardId};
use gritmesh_testkit::{SimulatedWorld, shrink_limits};

use super::{Descriptor, Event, Options, SHARDS, Version, World, id};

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
    let (mut options, mut rng) = (Options::default(), Seed::from_number(seed).child("limits").rng());
    shrink_limits(&mut rng, &mut options.limits, 0.2);
    options.limits.needed_for = Duration::from_secs(10);
    let mut world = World::with_options(seed, NODES, options);
    world.broadcast_loss = [0.0, 0.3, 1.0][(seed % 3) as usize];
    world.view_skew = Duration::from_millis([1, 50, 700][(seed / 3 % 3) as usize]);
    world.advance(Duration::from_secs(1));
    for _ in 0..world.rng.below(ACTS_MAX) {
        world.act();
    }
    world.partition(&[0; NODES]);
    world.stopping.clone().into_iter().for_each(|number| world.crash(number));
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
    let is_unfinished = |process: &super::Process| process.weight == 0 && !process.observer.is_drained;
    assert!(!world.nodes.iter().flatten().any(is_unfinished), "a drain does not end");
    match world.rng.below(4) {
        0 => world.planned_restart(),
        1 => world.needs_another_voter(),
        _ => world.short_absences(),
    }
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
        let shard = ShardId(self.rng.below(SHARDS.into()) as u32);
        let leader = self.shards[shard.0 as usize].leader.unwrap_or(number);
        match self.rng.below(21) {
            0..3 => self.start(number),
            3..5 => self.crash(number),
            5 => {
                let sides: Vec<u8> = (0..NODES).map(|_| self.rng.below(2) as u8).collect();
                self.partition(&sides);
            }
            6 => self.partition(&[0; NODES]),
            7 => self.drain(number.max(1)),
            8 => self.advance(Duration::from_secs(35)),
            9 => self.stop(number),
            10 if !self.stopping.contains(&number) && self.nodes[number].is_some() => {
                self.process(number).weight = 1;
                self.handle(number, Event::Undrain);
                self.views_change();
            }
            11 => {
                let is_busy = self.rng.chance(0.7);
                self.handle(leader, Event::Busy(is_busy));
            }
            12 => self.handle(leader, Event::Needed { shard, node: id(number) }),
            13 => {
                let event =
                    if self.rng.chance(0.5) { Event::Declined(shard) } else { Event::HasLearner(shard) };
                self.handle(leader, event);
            }
            14 => self.lie(number, shard),
            _ => {
                let millis = self.rng.below(2_000);
                self.advance(Duration::from_millis(millis));
            }
        }
    }

    /// A node announces that it stops and keeps its data.
    fn stop(&mut self, number: usize) {
        if self.nodes[number].as_ref().is_some_and(|process| process.weight > 0) {
            self.stopping.insert(number);
            // A node knows of its own stop before it begins to drain.
            self.handle(number, Event::Candidates(self.view_of(number)));
            self.handle(number, Event::Drain);
            self.views_change();
        }
    }

    /// A node gets a false report that one node alone holds and leads a shard.
    fn lie(&mut self, number: usize, shard: ShardId) {
        let ahead = [1, 5, 3_000][self.rng.below(3) as usize];
        let term = self.shards[shard.0 as usize].version.term + ahead;
        let (version, node) =
            (Version { term, epoch: Epoch(self.rng.below(9)) }, id(self.rng.below(NODES as u64) as usize));
        self.has_lies = true;
        self.handle(
            number,
            Event::Descriptor(Descriptor { shard, version, leader: Some(node), replicas: vec![node] }),
        );
    }

    /// The running nodes that take shards.
    fn serving(&self) -> Vec<usize> {
        let serves = |number: &usize| self.nodes[*number].as_ref().is_some_and(|process| process.weight > 0);
        (0..NODES).filter(serves).collect()
    }

    /// Checks that a node that stops on purpose hands over its leaderships, and that its restart copies no shard.
    fn planned_restart(&mut self) {
        let (serving, before) = (self.serving(), self.copies);
        let number = serving[self.rng.below(serving.len() as u64) as usize];
        self.stop(number);
        self.advance(Duration::from_secs(20));
        assert!(self.process(number).observer.is_drained, "node {number} does not finish its stop");
        self.crash(number);
        self.advance(Duration::from_secs(10));
        self.start(number);
        self.advance(Duration::from_secs(30));
        self.check_converged();
        assert!(serving.len() < 3 || before == self.copies, "a planned restart copies a shard");
    }

    /// Checks that a shard has an additional voter exactly as long as it needs the voter.
    fn needs_another_voter(&mut self) {
        let (voters, leader) =
            (self.shards[0].voters.clone(), self.shards[0].leader.expect("the shard is led"));
        let Some(needed) = self.serving().into_iter().find(|number| !voters.contains(number)) else { return };
        let needed_for = self.options.limits.needed_for;
        for _ in 0..2 {
            self.handle(leader, Event::Needed { shard: ShardId(0), node: id(needed) });
            self.advance(needed_for * 3 / 4);
            let now = &self.shards[0].voters;
            assert!(voters.iter().chain([&needed]).all(|it| now.contains(it)), "the voters are {now:?}");
        }
        self.advance(needed_for);
        self.check_converged();
    }

    /// Checks that short absences of a node, even in succession, cause no copy of any shard.
    fn short_absences(&mut self) {
        let serving = self.serving();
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
