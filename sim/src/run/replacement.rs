//! An operator replaces a machine while no fault is active. The old node drains and leaves, and its disk is thrown
//! away. Then a node with an empty disk and a new identity joins. Clients call all the time.
//!
//! The run does not count the disk as lost. So the checkers still demand everything that was acknowledged.
//!
//! [`Sim::drain_and_leave`] does not serve here, because it does not tell whether the drain was complete.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gritmesh_runtime::Seed;

use super::phases::{Phases, RECOVERY_LIMIT};
use crate::cluster::Sim;
use crate::faults::Intervention;
use crate::world::NodeIndex;

/// Share of the runs with departures in which a machine is replaced.
const SHARE: f64 = 0.5;

/// How long clients call before the drain, so that handlers are running then, and after the new node is ready.
const MARGIN: Duration = Duration::from_millis(500);

impl Phases<'_> {
    /// Replaces one machine, in some runs.
    pub(super) fn replace_some_machine(&mut self, seed: &Seed) {
        let mut rng = seed.rng();
        if rng.chance(SHARE) && self.sim.is_ready() {
            self.replace_machine(NodeIndex(rng.below(u64::from(self.sim.len())) as u16));
        }
    }

    /// Replaces the machine of a running node. No call may end with an unknown outcome meanwhile.
    pub(super) fn replace_machine(&mut self, node: NodeIndex) {
        let (from, mut calls) = (self.sim.now(), Vec::new());
        self.call_others(Some(node), MARGIN, &mut calls, |_| false);
        let is_drained = self.drain_for_good(node, &mut calls);
        self.sim.leave(node.0);
        self.call_others(Some(node), RECOVERY_LIMIT, &mut calls, |sim| !sim.world().is_running(node));
        if is_drained {
            self.sim.world_mut().note(None, &format!("{node} has drained, and a new machine replaces it"));
            self.sim.inject_failure(&Intervention::ReplaceDisk(node));
        }
        self.sim.restart(node.0);
        self.call_others(None, RECOVERY_LIMIT, &mut calls, Sim::is_ready);
        self.call_others(None, MARGIN, &mut calls, |_| false);
        if is_drained {
            self.history.lock().moves.push(from..self.sim.now());
        }
        self.await_calls(&calls);
        self.recovers(Sim::is_ready, "after the replacement of a machine");
    }

    /// Drains a node, and returns whether it says that its disk is no longer needed. Only small limits excuse a drain
    /// that does not end in time.
    fn drain_for_good(&mut self, node: NodeIndex, calls: &mut Vec<u64>) -> bool {
        let Some(running) = self.sim.node(node.0).cloned() else { return false };
        let outcome = Arc::new(OnceLock::new());
        let reported = Arc::clone(&outcome);
        self.sim.world().environment(node).spawn.spawn(Box::pin(async move {
            let is_complete = running.drain().await;
            reported.get_or_init(|| is_complete);
        }));
        self.call_others(Some(node), RECOVERY_LIMIT, calls, |_| outcome.get().is_some());
        let mut history = self.history.lock();
        let wrong = match outcome.get() {
            Some(true) => return true,
            None if history.limits_are_small => return false,
            None => format!("the drain of {node} does not end within {RECOVERY_LIMIT:?}"),
            Some(false) => format!("{node} gives up its drain, although all other nodes run"),
        };
        history.not_served.push((self.sim.now(), wrong));
        false
    }
}
