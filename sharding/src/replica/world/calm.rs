//! A run with one fault at a time, few commands, a short log and any number of voters.
//!
//! Under steady load, two logs rarely differ by just a few entries. Under overlapping faults, a shard may stop for good
//! reasons, so nothing can demand that it works. Here a majority is always intact, and the shard must keep working.

use std::time::Duration;

use gritmesh_runtime::{NodeId, Seed};
use gritmesh_testkit::{SimulatedWorld, pick, shrink_limits};

use super::recovery::recover;
use super::{Plan, World, node, number_of};
use crate::replica::{Reconfigured, ReplicaId};

pub(super) const NODES: usize = 5;

/// The time for a move, or for an election that is repeated after split votes.
const PATIENCE: Duration = Duration::from_secs(10);

/// Lets a shard survive two faults, one after the other.
pub(in crate::replica) fn simulate_calm(seed: u64) -> World {
    let mut rng = Seed::from_number(seed).child("calm").rng();
    let mut plan = Plan { chaos: false, proposals: false, loss: 0.0, ..Plan::default() };
    shrink_limits(&mut rng, &mut plan.limits, 0.3);
    (plan.limits.kept_entries, plan.limits.cut_entries) = (pick(&mut rng, &[1, 40]), pick(&mut rng, &[1, 3]));
    plan.limits.hibernate_after = Duration::MAX;
    let mut world = World::new(seed, NODES, plan);
    world.target = world.some_nodes(3);
    for _ in 0..2 {
        world.wait_until("the shard did not settle", |it| it.is_settled() && it.all_know_members());
        world.flush();
        let Some(leader) = world.leader().filter(|_| world.target.len() > 2) else { break };
        if rng.chance(0.5) {
            world.replace_leader(leader)
        } else {
            world.move_without_minority(leader)
        }
        world.heal();
    }
    recover(&mut world);
    world.check_released();
    world
}

/// Lets a voter lead while it is being removed, and stops the successor that it chooses. A majority of the old and of
/// the new voters is intact, so the shard must finish the change and commit again.
pub(in crate::replica) fn simulate_leaving_leader(seed: u64) -> World {
    let mut rng = Seed::from_number(seed).child("leaving leader").rng();
    let plan = Plan { chaos: false, proposals: false, loss: 0.0, ..Plan::default() };
    let mut world = World::new(rng.next_u64(), NODES, plan);
    world.target = world.some_nodes(4);
    world.wait_until("the shard did not settle", |it| it.is_settled() && it.all_know_members());
    world.flush();
    world.rebalances = false;
    // A leader changes the voters only after they have answered its heartbeats.
    world.advance(Duration::from_millis(300));
    if let Some(successor) = world.let_leaving_voter_lead() {
        world.crash(successor);
        world.wait_until("a leaving leader finds no successor", |it| it.is_led() && it.has_target_members());
        world.commit_some();
    }
    recover(&mut world);
    world
}

impl World {
    /// Begins to remove a follower, and transfers the leadership to it before the removal is committed. Runs until that
    /// voter begins to pass the leadership on, and returns its successor. `None` if it does not get that far.
    fn let_leaving_voter_lead(&mut self) -> Option<usize> {
        let leader = self.leader()?;
        let leaving = self.target.iter().copied().find(|at| *at != leader)?;
        self.target.retain(|at| *at != leaving);
        let voters: Vec<NodeId> = self.target.iter().copied().map(node).collect();
        self.with_replica(leader, |replica, now| {
            let is_proposed = replica.reconfigure(now, &voters) == Ok(Reconfigured::Proposed);
            is_proposed.then(|| replica.transfer(now, node(leaving)))?.ok()
        })?;
        // Each step is shorter than a disk sync, so the successor has not asked for votes yet.
        (0..500).find_map(|_| {
            self.advance(Duration::from_micros(900));
            let consensus = &self.replica(leaving)?.consensus;
            let successor = ReplicaId(consensus.raft().lead_transferee?);
            consensus.config().member(successor).map(|member| number_of(member.node))
        })
    }

    /// A random choice of at least `fewest` nodes, in random order.
    pub(super) fn some_nodes(&mut self, fewest: usize) -> Vec<usize> {
        let mut nodes: Vec<usize> = (0..NODES).collect();
        self.rng.shuffle(&mut nodes);
        nodes.truncate(fewest + self.rng.below((NODES - fewest + 1) as u64) as usize);
        nodes
    }

    /// Isolates the leader until it has a successor. Both get a few commands, so either log may be the longer one.
    fn replace_leader(&mut self, leader: usize) {
        self.rebalances = false;
        self.isolate(leader, true);
        for _ in 0..self.rng.below(8) {
            self.propose(leader);
        }
        self.wait_until("the majority elects no leader", |it| it.is_led() && it.leader() != Some(leader));
        self.commit_some();
        // The successor truncates its log meanwhile.
        self.advance(2 * self.plan.options.tick);
        self.rebalances = true;
    }

    /// Stops a minority of the voters, and then asks for any other voters. The leader must not make a change after
    /// which the shard needs the stopped nodes, and must not offer them the leadership.
    fn move_without_minority(&mut self, leader: usize) {
        let mut stopped: Vec<usize> = self.target.iter().copied().filter(|at| *at != leader).collect();
        stopped.truncate((self.target.len() - 1) / 2);
        stopped.iter().for_each(|at| self.crash(*at));
        self.advance(self.plan.options.election_timeout() + self.plan.options.tick);
        for at in &stopped {
            let is_able = self.with_replica(leader, |replica, now| replica.can_transfer_to(now, node(*at)));
            self.timeline.demand(!is_able, || format!("the stopped node {at} counts as able to lead"));
        }
        self.target = self.some_nodes(1);
        // The first node of the target gets the leadership.
        self.target.sort_by_key(|at| stopped.contains(at));
        self.advance(Duration::from_millis(800));
        self.rebalances = false;
        self.wait_until("a move has stopped the shard", Self::is_led);
        self.commit_some();
        self.rebalances = true;
    }

    /// Checks that the leader commits a few commands.
    pub(super) fn commit_some(&mut self) {
        let Some(leader) = self.leader() else { return };
        let before = self.seen.acknowledged.len();
        let accepted = (0..=self.rng.below(4)).filter(|_| self.propose(leader)).count();
        self.wait_until("the majority commits nothing", |it| it.seen.acknowledged.len() >= before + accepted);
    }

    /// Checks that idle replicas keep no entries and no snapshot for each other.
    fn check_released(&mut self) {
        let is_released = |world: &Self| {
            let mut logs = world.target.iter().filter_map(|at| Some(world.replica(*at)?.consensus.log()));
            logs.all(|log| {
                log.last() - log.base().0 < world.plan.limits.cut_entries && log.offered().is_none()
            })
        };
        self.wait_until("an idle replica keeps entries or a snapshot", is_released);
    }

    pub(super) fn wait_until(&mut self, otherwise: &str, holds: impl Fn(&Self) -> bool) {
        let has_held = self.run_until(PATIENCE, holds).is_some();
        self.timeline.demand(has_held, || otherwise.into());
    }
}
