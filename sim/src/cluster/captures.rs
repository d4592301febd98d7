//! Captures the state of all nodes at chosen moments, without affecting the nodes.

use std::pin::Pin;

use gritmesh_runtime::Instant;

use super::Sim;
use super::state::ClusterState;
use crate::world::BlockError;

impl Sim {
    /// Captures the state of all nodes at these moments.
    pub(crate) fn capture_states_at(&mut self, mut moments: Vec<Instant>) {
        moments.sort_unstable();
        self.captures.due = moments.into();
    }

    /// Returns the states of all moments that have passed, also of those during the last call.
    pub(crate) fn take_captured_states(&mut self) -> Vec<ClusterState> {
        while self.captures.due.front().is_some_and(|at| *at <= self.now()) {
            self.capture(self.now());
        }
        std::mem::take(&mut self.captures.captured)
    }

    /// Advances the world, and captures the states that are due.
    pub(super) fn move_world(&mut self, until: Instant) {
        while let Some(at) = self.captures.due.front().copied().filter(|at| *at <= until) {
            if !self.world.settle_until(at) {
                break;
            }
            self.capture(at);
        }
        self.world.run_until(until);
    }

    /// Advances the world until a future completes, but at most to `until`, and captures the states that are due.
    pub(super) fn block_world(
        &mut self,
        mut future: Pin<&mut (dyn Future<Output = ()> + '_)>,
        until: Instant,
    ) -> Result<(), BlockError> {
        while let Some(at) = self.captures.due.front().copied().filter(|at| *at < until) {
            match self.world.block_on(future.as_mut(), at.saturating_since(self.now())) {
                Err(BlockError::Deadline { .. }) => self.capture(at),
                ended => return ended,
            }
        }
        self.world.block_on(future, until - self.now())
    }

    /// Captures the state for the first of the moments that are due.
    fn capture(&mut self, at: Instant) {
        self.captures.due.pop_front();
        self.captures.captured.push(ClusterState { at: at.max(self.now()), ..self.state() });
    }
}
