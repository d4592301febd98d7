//! Captures the state of all nodes at chosen moments, without affecting the nodes.

use gritmesh_runtime::Instant;

use super::Sim;
use super::state::ClusterState;

impl Sim {
    /// Captures the state of all nodes at these moments. If a moment passes while the test is blocked on a
    /// call, the capture is delayed until the call has ended.
    pub(crate) fn capture_states_at(&mut self, mut moments: Vec<Instant>) {
        moments.sort_unstable();
        self.captures.due = moments.into();
    }

    /// Returns the states of all moments that have passed, also of those during the last call.
    pub(crate) fn take_captured_states(&mut self) -> Vec<ClusterState> {
        while self.captures.due.front().is_some_and(|at| *at <= self.now()) {
            self.captures.due.pop_front();
            self.captures.captured.push(ClusterState { at: self.now(), ..self.state() });
        }
        std::mem::take(&mut self.captures.captured)
    }

    /// Advances the world, and captures the states that are due.
    pub(super) fn move_world(&mut self, until: Instant) {
        while let Some(at) = self.captures.due.front().copied().filter(|at| *at <= until) {
            if !self.world.settle_until(at) {
                break;
            }
            self.captures.due.pop_front();
            self.captures.captured.push(ClusterState { at: at.max(self.now()), ..self.state() });
        }
        self.world.run_until(until);
    }
}
