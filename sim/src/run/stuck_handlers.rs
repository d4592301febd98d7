//! Handlers that may wait for a call or an answer that the network has dropped.
//!
//! Such a handler waits until the deadline of its call. If an actor must leave memory meanwhile, its whole shard waits,
//! too. A real connection loses no message without breaking, which ends the call at once. So the check of liveness allows
//! this wait, but only for handlers that were already running when the faults ended.

use std::collections::BTreeSet;
use std::time::Duration;

use gritmesh_core::ActorStatus;
use gritmesh_runtime::Instant;

use crate::cluster::Sim;
use crate::world::NodeIndex;

/// The actors whose handlers may be stuck.
#[derive(Default)]
pub(super) struct StuckHandlers {
    /// The actors that have not been seen idle since the faults ended.
    actors: BTreeSet<(NodeIndex, String)>,
    /// The instant at which the last of their calls ends.
    deadline: Option<Instant>,
}

impl StuckHandlers {
    /// Notes the handlers that run at the end of the faults.
    pub(super) fn new(sim: &Sim, call_timeout: Duration) -> Self {
        Self { actors: running(statuses(sim)), deadline: Some(sim.now() + call_timeout) }
    }

    /// Waits while one of the handlers may hold up an eviction.
    pub(super) fn await_evictions(&mut self, sim: &mut Sim) {
        let Some(deadline) = self.deadline else { return };
        sim.run_until(deadline.saturating_since(sim.now()), |sim| !self.hold_up_eviction(statuses(sim)));
    }

    fn hold_up_eviction(&mut self, statuses: Vec<(NodeIndex, ActorStatus)>) -> bool {
        // The closing actor need not be the stuck one: its handler may have called it.
        let is_evicting = statuses.iter().any(|(_, actor)| actor.phase == "closing");
        let running = running(statuses);
        self.actors.retain(|actor| running.contains(actor));
        is_evicting && !self.actors.is_empty()
    }
}

fn statuses(sim: &Sim) -> Vec<(NodeIndex, ActorStatus)> {
    let actors = sim.running().map(|(index, node)| (index, node.actors(None, usize::MAX).0));
    actors.flat_map(|(index, actors)| actors.into_iter().map(move |actor| (index, actor))).collect()
}

fn running(statuses: Vec<(NodeIndex, ActorStatus)>) -> BTreeSet<(NodeIndex, String)> {
    let running = statuses.into_iter().filter(|(_, actor)| actor.phase != "idle");
    running.map(|(node, actor)| (node, actor.address)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn actors(phases: [&str; 2]) -> Vec<(NodeIndex, ActorStatus)> {
        let status = |(id, phase): (usize, &str)| ActorStatus {
            address: format!("Probe/p{id}"),
            phase: phase.to_owned(),
            queued: 0,
            idle_s: 0,
            node: "n0".to_owned(),
        };
        phases.into_iter().enumerate().map(|actor| (NodeIndex(0), status(actor))).collect()
    }

    #[test]
    fn only_a_handler_that_ran_when_the_faults_ended_excuses_a_slow_eviction() {
        let mut stuck = StuckHandlers { actors: running(actors(["busy", "idle"])), deadline: None };
        assert!(!stuck.hold_up_eviction(actors(["busy", "busy"])));
        assert!(stuck.hold_up_eviction(actors(["closing", "idle"])));
        assert!(stuck.hold_up_eviction(actors(["busy", "closing"])));
        assert!(!stuck.hold_up_eviction(actors(["idle", "closing"])));
        assert!(!stuck.hold_up_eviction(actors(["closing", "closing"])));
    }
}
