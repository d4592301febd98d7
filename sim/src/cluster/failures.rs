//! Injects faults into a cluster, at once or as planned, and ends them.

use std::time::Duration;

use super::Sim;
use super::describe::describe;
use crate::faults::{Intervention, Plan};
use crate::world::{NodeIndex, Partition};

/// Time limit for the recovery after the last fault. Recovery from a partition takes 10 s at most, and a node that
/// was stalled for long may have to rejoin.
const RECOVERY_LIMIT: Duration = Duration::from_secs(60);

impl Sim {
    /// Cuts the links between groups of nodes.
    pub fn partition(&mut self, groups: &[&[u16]]) {
        let groups = groups.iter().map(|group| group.iter().copied().map(NodeIndex).collect()).collect();
        self.world.partition(&Partition::Groups(groups));
    }

    /// Unblocks all links and restores their speed.
    pub fn heal(&mut self) {
        self.world.heal();
    }

    /// Crashes two nodes and swaps their disks. After a restart, each has the identity and the data of the other one.
    pub fn swap_disks(&mut self, one: u16, other: u16) {
        self.crash(one);
        self.crash(other);
        self.world.swap_disks(NodeIndex(one), NodeIndex(other));
    }

    /// Begins or ends a fault.
    pub fn inject_failure(&mut self, failure: &Intervention) {
        match failure {
            Intervention::Crash(node) | Intervention::Absent(node) => self.crash(node.0),
            Intervention::Restart(node) => self.restart(node.0),
            Intervention::Reboot(node) if self.world.is_running(*node) => self.restart(node.0),
            Intervention::Reboot(_) => {}
            Intervention::ReplaceDisk(node) => {
                self.crash(node.0);
                self.world.replace_disk(*node);
            }
            Intervention::Leave(node) if node.0.is_multiple_of(2) => self.drain_and_leave(node.0),
            Intervention::Leave(node) => self.leave(node.0),
            Intervention::Update { node, build } => {
                self.choose_build(node.0, *build);
                self.leave(node.0);
            }
            Intervention::Return(node) | Intervention::Join(node) | Intervention::Updated(node) => {
                self.come_back(node.0);
            }
            other => drop(self.world.apply(other)),
        }
    }

    /// Injects the faults of a plan from now on, each at its time, while this simulation lets time pass. All
    /// faults end with the plan, and nodes that are down then are restarted.
    ///
    /// The plan's clock drift applies only if the cluster was started with [`Plan::options`]. Aimed faults do
    /// not occur.
    pub fn begin_faults(&mut self, plan: &Plan) {
        let begin = self.now();
        self.world.set_network_faults(plan.network);
        self.world.set_scheduling_faults(plan.scheduling);
        for node in 0..self.len() {
            self.world.set_disk_faults(NodeIndex(node), plan.disk);
        }
        let planned = plan.schedule.iter();
        self.nemesis.schedule =
            planned.map(|planned| (begin + planned.at(), planned.intervention.clone())).collect();
        self.nemesis.until = Some(begin + Duration::from_micros(plan.duration_micros));
    }

    /// Ends all faults now, and starts the nodes that are down. The nodes then need some time to find each other.
    /// [`settle`](Self::settle) waits for that. If a rolling update is in progress, the remaining nodes restart
    /// immediately, each with the last build that the plan gives it.
    pub fn end_faults(&mut self) {
        let builds = std::mem::take(&mut self.nemesis).last_builds();
        self.world.end_faults();
        for (NodeIndex(node), build) in builds {
            let before = self.chosen_build(node);
            self.choose_build(node, build);
            if self.chosen_build(node) != before {
                self.restart(node);
            }
        }
        for node in 0..self.len() {
            let member = &self.members[usize::from(node)];
            if member.leaving.is_some() || (member.node.is_none() && member.boot.is_none()) {
                self.restart(node);
            }
        }
    }

    /// Ends all faults, and lets time pass until every node runs, is ready and sees all others.
    ///
    /// # Panics
    /// If that takes more than a minute of virtual time.
    pub fn settle(&mut self) {
        self.end_faults();
        if !self.run_until(RECOVERY_LIMIT, Self::is_ready) {
            panic!(
                "the cluster has not recovered {RECOVERY_LIMIT:?} after the last fault:{}",
                describe(self)
            );
        }
        self.check_invariants();
    }

    /// Performs the interventions that are due.
    pub(super) fn intervene(&mut self) {
        let now = self.now();
        while let Some((_, intervention)) = self.nemesis.schedule.pop_front_if(|(at, _)| *at <= now) {
            self.inject_failure(&intervention);
        }
        if self.nemesis.schedule.is_empty() && self.nemesis.until.is_some_and(|until| until <= now) {
            self.end_faults();
        }
    }
}
