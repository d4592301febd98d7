//! Simulated shards: elections, transfers of leadership and changes of the voters, each of which needs a
//! quorum.

use std::collections::BTreeSet;

use gritmesh_runtime::{Epoch, NodeId, ShardId};

use super::{Descriptor, Event, Placement, World, id};
use crate::proposal::propose_replicas;
use crate::ring::RingMember;

/// The probability that a deposed leader hibernates. A hibernating leader learns of its successor only when
/// it checks whether it still leads.
const HIBERNATING: f64 = 0.3;

impl World {
    /// Whether a majority of these voters is running and reachable from the node.
    fn has_quorum(&self, node: usize, voters: &[usize]) -> bool {
        let is_present =
            |voter: &&usize| self.nodes[**voter].is_some() && self.sides[**voter] == self.sides[node];
        let votes = voters.iter().filter(is_present).count();
        self.nodes[node].is_some() && votes > voters.len() / 2
    }

    /// Deposes a leader that has no quorum. If a shard has no leader, elects one if there is a quorum.
    pub(super) fn elect(&mut self, shard: ShardId) {
        let simulated = &self.shards[shard.0 as usize];
        if let Some(leader) = simulated.leader {
            if self.has_quorum(leader, &simulated.voters) {
                return;
            }
            self.shards[shard.0 as usize].leader = None;
            if !self.rng.chance(HIBERNATING) {
                self.handle(leader, Event::LostLeadership(shard));
            }
        }
        let voters = self.shards[shard.0 as usize].voters.clone();
        let able: Vec<usize> =
            voters.iter().copied().filter(|voter| self.has_quorum(*voter, &voters)).collect();
        if !able.is_empty() {
            let chosen = able[self.rng.below(able.len() as u64) as usize];
            self.elected(shard, chosen);
        }
    }

    fn elected(&mut self, shard: ShardId, leader: usize) {
        let simulated = &mut self.shards[shard.0 as usize];
        simulated.version.term += 1;
        let former = simulated.leader.replace(leader);
        self.elections += 1;
        if let Some(former) = former {
            self.handle(former, Event::LostLeadership(shard));
        }
        self.report_own(shard);
    }

    fn report_own(&mut self, shard: ShardId) {
        let simulated = &self.shards[shard.0 as usize];
        let leader = simulated.leader.expect("only a leader reports");
        let mut replicas: Vec<NodeId> = simulated.voters.iter().map(|voter| id(*voter)).collect();
        replicas.sort_unstable();
        let descriptor = Descriptor { shard, version: simulated.version, leader: Some(id(leader)), replicas };
        self.handle(leader, Event::OwnReport(descriptor));
    }

    /// Takes the next step towards the shard's target: first the voters change, then the leader.
    pub(super) fn step(&mut self, node: usize, shard: ShardId) {
        let Some((voters, leader)) = self.process(node).wanted.get(&shard).cloned() else {
            return;
        };
        assert!(voters.is_sorted() && voters.contains(&leader) && !voters.is_empty());
        let wanted: Vec<usize> = voters.iter().map(|voter| self.number(*voter)).collect();
        let leader = self.number(leader);
        let simulated = &self.shards[shard.0 as usize];
        let before: BTreeSet<usize> = simulated.voters.iter().copied().collect();
        let after: BTreeSet<usize> = wanted.iter().copied().collect();
        if simulated.leader != Some(node) || !self.has_quorum(node, &simulated.voters) {
            return;
        }
        if before == after {
            if leader != node && self.reachable(node).contains(&leader) {
                self.elected(shard, leader);
            }
            return;
        }
        let near: Vec<usize> = self.reachable(node).into_iter().chain([node]).collect();
        let caught_up = after.difference(&before).all(|joiner| near.contains(joiner));
        let quorum = near.iter().filter(|number| after.contains(number)).count() > after.len() / 2;
        if caught_up && quorum {
            self.change(shard, node, &before, wanted);
        }
    }

    fn change(&mut self, shard: ShardId, leader: usize, before: &BTreeSet<usize>, wanted: Vec<usize>) {
        let after: BTreeSet<usize> = wanted.iter().copied().collect();
        let simulated = &mut self.shards[shard.0 as usize];
        simulated.voters = wanted;
        simulated.version.epoch = Epoch(simulated.version.epoch.0 + 1);
        self.copies += after.difference(before).count();
        if after.contains(&leader) {
            self.report_own(shard);
        } else {
            // The leader has removed itself, so it steps down and another voter is elected.
            simulated.leader = None;
            self.handle(leader, Event::LostLeadership(shard));
        }
        for joiner in after.difference(before) {
            self.holds(*joiner, shard, true);
        }
        for leaver in before.difference(&after) {
            self.holds(*leaver, shard, false);
        }
        self.views_change();
    }

    pub(super) fn living(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|number| self.nodes[*number].is_some()).collect()
    }

    pub(super) fn machine(&self, number: usize) -> &Placement {
        &self.nodes[number].as_ref().expect("the node is running").machine
    }

    /// Checks that all living nodes have the same table, that the table matches the true state of the shards,
    /// and that every shard has reached its target.
    pub(super) fn check_converged(&self) {
        let living = self.living();
        let table = self.machine(living[0]).table().expect("the node has a table");
        for number in &living {
            let machine = self.machine(*number);
            assert_eq!(machine.table(), Some(table), "tables differ");
            assert!(
                machine.is_settled(|_| false) && machine.moves().next().is_none(),
                "{:?}",
                machine.moves().collect::<Vec<_>>()
            );
        }
        let members = living.iter().map(|number| RingMember {
            weight: self.nodes[*number].as_ref().expect("the node is running").weight,
            ..self.members[*number].clone()
        });
        let shards = table.shards().iter().map(|shard| (shard.id, shard.start));
        let mut proposal = propose_replicas(shards, members.collect::<Vec<_>>(), self.options.replication);
        for (shard, simulated) in table.shards().iter().zip(&self.shards) {
            assert_eq!(shard.version().epoch, simulated.version.epoch);
            assert!(self.has_lies || shard.version() == simulated.version, "{shard:?} has a wrong term");
            assert_eq!(shard.leader, simulated.leader.map(id));
            let voters = proposal.get_mut(&shard.id).expect("every shard has a proposal");
            assert_eq!(shard.leader, Some(voters[0]));
            voters.sort_unstable();
            assert_eq!(&shard.replicas, voters);
        }
    }
}
