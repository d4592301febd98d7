//! A run in which every request and every fault meets a shard that hibernates.
//!
//! In the other runs, commands wake the replicas all the time, and hide a request that forgets to do so. Here nothing
//! else happens: each request must succeed by itself, and the shard must then hibernate again.

use std::time::Duration;

use gritmesh_runtime::Seed;
use gritmesh_testkit::{SimulatedWorld, pick};

use super::calm::NODES;
use super::recovery::recover;
use super::{Plan, World, node};
use crate::replica::Replica;

/// The number of disturbances in one run.
const ROUNDS: usize = 4;

/// How often a transfer of the leadership is tried, with a tenth of a second between two attempts.
const TRANSFER_ATTEMPTS: usize = 100;

/// Disturbs a hibernating shard several times, each time in one way.
pub(in crate::replica) fn simulate_idle(seed: u64) -> World {
    let mut rng = Seed::from_number(seed).child("idle").rng();
    let mut plan = Plan { chaos: false, proposals: false, loss: 0.0, ..Plan::default() };
    plan.limits.hibernate_after = Duration::from_millis(pick(&mut rng, &[300, 500]));
    let mut world = World::new(rng.next_u64(), NODES, plan);
    world.target = world.some_nodes(3);
    world.wait_for_hibernation();
    for _ in 0..ROUNDS {
        // After the longer pause, all promises to the leader have expired.
        world.advance(Duration::from_millis(pick(&mut rng, &[0, 700])));
        world.flush();
        let Some(leader) = world.leader().filter(|_| world.timeline.violations.is_empty()) else { break };
        let (voter, voters) = (pick(&mut rng, &world.target), world.target.len());
        match rng.below(9) {
            0 | 1 if voters > 1 => world.target.retain(|at| *at != voter),
            2 => world.commit_some(),
            3 => {
                world.with_replica(leader, Replica::request_lease);
                world.wait_until("a hibernating leader gets no lease", World::is_led);
            }
            4 => world.hand_over_to(voter),
            5 => {
                world.crash(voter);
                world.restart(voter);
            }
            6 if voters > 2 => world.lose_hibernating_leader(leader),
            7 => world.suspect_healthy_leader(leader),
            _ => world.target = world.some_nodes(1),
        }
        world.wait_for_hibernation();
    }
    // The recovery waits for a lease, which a hibernating leader does not have.
    world.plan.wakes = true;
    recover(&mut world);
    world
}

impl World {
    fn wait_for_hibernation(&mut self) {
        self.wait_until("an idle shard does not reach its target", |it| {
            it.is_settled() && it.all_know_members()
        });
        self.wait_until("an idle shard does not hibernate", |it| {
            it.target.iter().all(|at| it.replica(*at).is_some_and(|replica| replica.status().hibernating))
        });
    }

    /// Transfers the leadership as a node does: only after the leader has confirmed that the voter can take it.
    fn hand_over_to(&mut self, voter: usize) {
        for _ in 0..TRANSFER_ATTEMPTS {
            match self.leader() {
                Some(leader) if leader == voter => return,
                Some(leader) => self.with_replica(leader, |replica, now| {
                    if replica.can_transfer_to(now, node(voter)) {
                        let _may_fail = replica.transfer(now, node(voter));
                    }
                }),
                None => {}
            }
            self.advance(Duration::from_millis(100));
        }
        self.timeline.violations.push(format!("node {voter} does not get the leadership of an idle shard"));
    }

    fn suspect_healthy_leader(&mut self, leader: usize) {
        let terms = self.seen.leaders.len();
        for at in self.target.clone().into_iter().filter(|at| *at != leader) {
            self.with_replica(at, Replica::check_leadership);
        }
        self.advance(3 * self.plan.options.election_timeout());
        self.timeline.demand(self.seen.leaders.len() == terms, || "a suspicion deposes a leader".into());
    }

    /// Crashes the leader, and wakes the other voters, as their nodes do when they learn of the crash.
    fn lose_hibernating_leader(&mut self, leader: usize) {
        self.crash(leader);
        for at in self.target.clone() {
            if self.replica(at).is_some() {
                self.with_replica(at, |replica, now| replica.handle_peer_down(now, node(leader)));
            }
        }
        self.wait_until("woken followers elect no leader", Self::is_led);
        self.restart(leader);
    }
}
