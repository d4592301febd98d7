//! A simulated run: nodes start, stop, drain and are partitioned. Then all faults end, and every table must
//! become correct. Some [episodes](super::episodes) follow.

use std::time::Duration;

use gritmesh_runtime::{Epoch, Seed, ShardId};
use gritmesh_testkit::{SimulatedWorld, pick, shrink_limits};

use super::lies::leader_among_liars;
use super::{Descriptor, Event, Options, SHARDS, Version, World, id};

const NODES: usize = 6;

/// Maximum number of faults and changes in one run.
const ACTS_MAX: u64 = 30;

/// Time after the last fault within which every table must become correct.
const CONVERGENCE_TIME: Duration = Duration::from_secs(60);

/// Number of episodes at the end of a run.
const EPISODES: usize = 2;

/// Simulates one run of six nodes.
///
/// # Panics
/// If the tables are wrong in the end.
pub fn play(seed: u64) {
    let (mut options, mut rng) = (Options::default(), Seed::from_number(seed).child("limits").rng());
    shrink_limits(&mut rng, &mut options.limits, 0.2);
    options.limits.needed_for = Duration::from_secs(10);
    options.replication = pick(&mut rng, &[1, 2, 3, 3, 3, 3, 4, 5]);
    let mut world = World::with_options(seed, NODES, options);
    if rng.chance(0.3) {
        for member in &mut world.members[1..] {
            (member.weight, member.zone) =
                (pick(&mut rng, &[1, 2, 3]), pick(&mut rng, &["a", "b", "c"]).into());
        }
    }
    world.broadcast_loss = [0.0, 0.3, 1.0][(seed % 3) as usize];
    world.view_skew = Duration::from_millis([1, 50, 700][(seed / 3 % 3) as usize]);
    world.advance(Duration::from_secs(1));
    (0..=rng.below(NODES as u64) as usize).for_each(|number| world.start(number));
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
    let number = pick(&mut rng, &world.serving());
    (0..EPISODES).for_each(|_| world.episode(number));
    dead_node_without_replacement(seed);
    leader_among_liars(seed);
    growth_with_flapping_member(seed);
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

/// Two nodes join while a member without weight comes and goes, so the view never settles. The shards must still get
/// their three voters.
fn growth_with_flapping_member(seed: u64) {
    let mut rng = Seed::from_number(seed).child("flapping member").rng();
    let (mut world, flapping) = (World::new(rng.next_u64(), 4), 3);
    world.members[flapping].weight = 0;
    world.advance(Duration::from_secs(2));
    (1..3).for_each(|number| world.start(number));
    // The moves begin after five times `settle_moves`, and their step takes at most one more. A change of the view
    // at exactly that time begins another delay, so the limit has room for two.
    let end = world.timeline.now + 15 * world.options.settle_moves;
    while world.shards.iter().any(|shard| shard.voters.len() < 3) {
        assert!(world.timeline.now < end, "shards do not move while the view keeps changing");
        if world.nodes[flapping].is_some() {
            world.crash(flapping);
        } else {
            world.start(flapping);
        }
        // Every node sees each change, and sees the next one before `settle_moves` has passed.
        world.advance(Duration::from_micros(30_000 + rng.below(140_000)));
    }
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
                self.process(number).weight = self.members[number].weight;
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
            15 if self.nodes[number].is_none() => self.unlist(number),
            _ => {
                let millis = self.rng.below(2_000);
                self.advance(Duration::from_millis(millis));
            }
        }
    }

    /// A node announces that it stops and keeps its data.
    pub(super) fn stop(&mut self, number: usize) {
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
}
