//! Measures how clusters of any size behave: how fast all members learn of a change, and what that costs.
//!
//! **Problem.** A simulation of a thousand complete nodes would take minutes and all memory of a machine. But
//! how fast news spreads depends only on [`Membership`](crate::Membership).
//!
//! **Design.** The measurement runs only these membership machines, in the simulation that this crate's tests
//! use. Messages take 0.2 to 1 ms, none is lost, and every member is connected to every other member, as in a
//! real cluster after some minutes. In several rounds, members join, are killed, fall silent and stall. The
//! results are those of the worst round.

use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId};
use gritmesh_testkit::SimulatedWorld;

use crate::ClusterEvent;
use crate::testing::world::{Node, World};

/// Cluster sizes that can be measured. The lower bound leaves some members after all five rounds, each of which shrinks
/// the cluster by one. Clusters above the upper bound do not fit into the memory of a typical machine.
pub const MEMBERS: std::ops::RangeInclusive<u16> = 10..=5000;

/// The number of rounds in a measurement. Each round causes each kind of change once.
const ROUNDS: u16 = 5;

/// How long the cluster runs before the measurements. In this time, the members compare their initial lists.
const SETTLE: Duration = Duration::from_secs(6);

/// How long idle traffic is measured.
const REST: Duration = Duration::from_secs(15);

/// How long the traffic after a change is measured, in probe periods. By then all members should know of the
/// change.
pub const GOAL_PERIODS: u32 = 15;

/// Maximum time that a measurement waits for the last member to learn of a change.
const GIVE_UP: Duration = Duration::from_secs(60);

/// How long a member stalls. It is less than [`crate::Options::detection`], so the member must not be
/// declared down.
const STALL: Duration = Duration::from_millis(1500);

/// The measurements of one cluster size.
#[derive(Clone, Debug, PartialEq)]
pub struct Scale {
    /// The number of members in the measured cluster.
    pub members: u16,
    /// How often a member probes another one.
    pub probe_period: Duration,
    /// Bytes that a member sends per second while nothing happens.
    pub bytes_at_rest: f64,
    /// How the news of a joining node spreads.
    pub join: Spread,
    /// How the news of a killed process spreads. The kernel resets its connections.
    pub crash: Spread,
    /// How the news of a crashed machine spreads. Its connections are not reset.
    pub silence: Spread,
    /// How often a running or stalled member was declared down.
    pub false_deaths: usize,
}

/// How fast the news of one kind of change spreads, in the worst of several rounds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Spread {
    /// The time after which each member knew of the change, sorted.
    known_after: Vec<Duration>,
    /// Bytes that a member sends per second during the first [`GOAL_PERIODS`].
    pub bytes: f64,
}

impl Spread {
    /// The time after which this percentage of the members knew of the change.
    pub fn until(&self, percent: usize) -> Duration {
        let count = (self.known_after.len() * percent).div_ceil(100);
        self.known_after.get(count.saturating_sub(1)).copied().unwrap_or_default()
    }

    fn worst(&mut self, other: Self) {
        self.bytes = self.bytes.max(other.bytes);
        self.known_after.resize(self.known_after.len().max(other.known_after.len()), Duration::ZERO);
        for (worst, after) in self.known_after.iter_mut().zip(other.known_after) {
            *worst = after.max(*worst);
        }
        // If one round had more members, the last entries come from that round alone. They can be smaller than the
        // maxima before them, so the list must be sorted again.
        self.known_after.sort_unstable();
    }
}

/// Measures a cluster of this size. The result is a function of the seed.
///
/// # Panics
/// If the size is not in [`MEMBERS`], or if a member does not learn of a change within a minute.
pub fn scale(seed: u64, members: u16) -> Scale {
    assert!(MEMBERS.contains(&members), "{members} members cannot be measured, only {MEMBERS:?}");
    let mut measured = Measured { world: World::fully_connected(seed, members), false_deaths: 0 };
    measured.rest(SETTLE);
    let bytes_at_rest = measured.rest(REST);
    let (mut join, mut crash, mut silence) = (Spread::default(), Spread::default(), Spread::default());
    for round in 0..ROUNDS {
        let joiner = members + 1 + round;
        join.worst(measured.change(joiner, |world| world.start(joiner, &[1])));
        // Each round removes some nodes, but never the first one, because all other nodes use its address to
        // join.
        let [killed, silent, stalled] = measured.choose();
        crash.worst(measured.change(killed, |world| world.crash(killed, false)));
        silence.worst(measured.change(silent, |world| world.crash(silent, true)));
        measured.world.stall(stalled, STALL);
        measured.rest(STALL * 3);
    }
    Scale {
        members,
        probe_period: measured.world.options.probe_period,
        bytes_at_rest,
        join,
        crash,
        silence,
        false_deaths: measured.false_deaths,
    }
}

struct Measured {
    world: World,
    false_deaths: usize,
}

impl Measured {
    /// Lets time pass. Returns the bytes that a member sent per second.
    fn rest(&mut self, duration: Duration) -> f64 {
        self.world.nodes.values_mut().for_each(|node| node.bytes_sent = 0);
        self.world.advance(duration);
        let running = self.world.nodes.values().filter(|node| node.running);
        let (count, bytes) = running.fold((0, 0), |(count, sum), node| (count + 1, sum + node.bytes_sent));
        bytes as f64 / f64::from(count) / duration.as_secs_f64()
    }

    /// Applies a change to a node, and waits until all members know of it.
    fn change(&mut self, number: u16, change: impl FnOnce(&mut World)) -> Spread {
        self.forget();
        let begun = self.world.timeline.now;
        change(&mut self.world);
        let bytes = self.rest(self.world.options.probe_period * GOAL_PERIODS);
        let node = World::id(number);
        let (mut known_after, mut missing);
        loop {
            let others = self.world.nodes.iter().filter(|(id, other)| **id != node && other.running);
            let heard: Vec<Option<Instant>> = others.map(|(_, other)| heard_of(other, node)).collect();
            missing = heard.iter().filter(|heard| heard.is_none()).count();
            known_after = heard.into_iter().flatten().map(|at| at - begun).collect::<Vec<_>>();
            if missing == 0 {
                break;
            }
            let passed = self.world.timeline.now - begun;
            assert!(passed < GIVE_UP, "{missing} members have not heard of node {number} after {passed:?}");
            self.world.advance(self.world.options.probe_period);
        }
        known_after.sort_unstable();
        self.forget();
        Spread { known_after, bytes }
    }

    /// Chooses running members, but never the first one, because all other nodes use its address to join.
    fn choose<const COUNT: usize>(&mut self) -> [u16; COUNT] {
        let nodes = self.world.nodes.values();
        let mut running: Vec<u16> =
            nodes.filter(|node| node.running && node.number != 1).map(|node| node.number).collect();
        self.world.rng.shuffle(&mut running);
        std::array::from_fn(|at| running[at])
    }

    /// Counts the members that were falsely declared down, and clears the members' event logs.
    fn forget(&mut self) {
        self.false_deaths += self.world.deaths(|number| self.world.node(number).running);
        self.world.nodes.values_mut().for_each(|node| node.log.clear());
    }
}

/// When a member learned that a node joined or died.
fn heard_of(member: &Node, node: NodeId) -> Option<Instant> {
    let of_node = |event: &ClusterEvent| match event {
        ClusterEvent::NodeUp(info) | ClusterEvent::NodeDown(info) => info.node_id == node,
        _ => false,
    };
    member.log.iter().find(|(_, event)| of_node(event)).map(|(at, _)| *at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentages_refer_to_all_members() {
        let known_after = (1..=10).map(Duration::from_secs).collect();
        let mut spread = Spread { known_after, bytes: 1.0 };
        assert_eq!([1, 50, 51, 100].map(|percent| spread.until(percent).as_secs()), [1, 5, 6, 10]);
        spread.worst(Spread { known_after: vec![Duration::from_secs(3)], bytes: 2.0 });
        assert_eq!(([1, 20].map(|percent| spread.until(percent).as_secs()), spread.bytes), ([2, 3], 2.0));
    }

    #[test]
    fn a_hundred_members_know_of_every_change_in_time() {
        let scale = scale(1, 100);
        let goal = scale.probe_period * GOAL_PERIODS;
        for spread in [&scale.join, &scale.crash, &scale.silence] {
            assert!(spread.until(100) <= goal, "{:?}", spread.until(100));
        }
        assert_eq!(scale.false_deaths, 0);
    }
}
