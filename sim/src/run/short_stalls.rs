//! Stalls one node for short times while no other fault is active. No node may be declared dead after such a short
//! silence.

use std::time::Duration;

use gritmesh_runtime::{NodeId, Seed};

use super::phases::Phases;
use crate::cluster::Sim;
use crate::faults::Plan;
use crate::history::Violation;
use crate::world::NodeIndex;

/// Number of stalls.
const STALLS: u32 = 3;

/// Shortest and longest stall, in milliseconds. Members declare a node down after a silence of 1.85 s. The
/// silence is longer than the stall: the node may have sent its last message up to one probe period before
/// the stall, and its next message needs time to arrive.
const STALL_MS: (u64, u64) = (500, 1_400);

/// Interval between checks of the views.
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// Longest time until all nodes have dropped the suspicion that a stall caused.
const AFTER: Duration = Duration::from_secs(3);

/// How long the effects of a fault can last after its end.
const AFTERMATH: Duration = Duration::from_secs(5);

/// Time limit for the cluster to become ready before the stalls.
const WHOLE_LIMIT: Duration = Duration::from_secs(15);

impl Phases<'_> {
    /// Stalls one node several times, if the plan has stalls.
    pub(super) fn short_stalls(&mut self, plan: &Plan, seed: &Seed) {
        let (nodes, mut rng) = (self.sim.len(), seed.rng());
        if nodes < 2 || !plan.classes.stalls {
            return;
        }
        self.sim.advance(AFTERMATH);
        if !self.sim.run_until(WHOLE_LIMIT, Sim::is_ready) {
            return;
        }
        for _ in 0..STALLS {
            let node = NodeIndex(rng.below(u64::from(nodes)) as u16);
            self.sim.world_mut().stall(node);
            self.watch_views(Duration::from_millis(STALL_MS.0 + rng.below(STALL_MS.1 - STALL_MS.0)));
            self.sim.world_mut().resume(node);
            self.watch_views(AFTER);
        }
    }

    /// Lets time pass, and checks the views of all nodes at short intervals.
    fn watch_views(&mut self, span: Duration) {
        let until = self.sim.now() + span;
        while self.sim.now() < until {
            self.sim.advance(CHECK_EVERY);
            self.check_views();
        }
    }

    /// Records nodes that are considered dead although all processes run and reach each other.
    pub(super) fn check_views(&mut self) {
        if self.sim.now() < self.fault_free_since + AFTERMATH {
            return;
        }
        let running: Vec<(NodeIndex, NodeId)> =
            self.sim.running().map(|(node, _)| (node, self.sim.world().node_id(node))).collect();
        let mut false_deaths = Vec::new();
        for (observer, node) in self.sim.running() {
            let view = node.view();
            let is_active = |id: &NodeId| view.active().any(|(active, _)| active == id);
            let missing = running.iter().filter(|(_, id)| !is_active(id));
            false_deaths.extend(
                missing.map(|(node, _)| format!("{observer} considers {node} dead, but {node} runs")),
            );
        }
        let now = self.sim.now();
        let false_deaths =
            false_deaths.into_iter().map(|false_death| (now, Violation::FalseDeath, false_death));
        self.history.lock().violations.extend(false_deaths);
    }
}
