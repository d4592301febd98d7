//! Lets time pass in the world, and runs the code of the nodes. The lock is never held while such code runs.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use gritmesh_runtime::Instant;

use super::World;
use super::state::Action;

/// How often in a row the future of [`World::block_on`] may yield before time passes. A future that yields more often
/// probably polls for something that needs time.
const TIMELESS_YIELDS_MAX: u32 = 1_000;

/// How much time each further yield takes if no event is due before the deadline. A future that never stops yielding
/// thus reaches a deadline of a minute after 600,000 polls.
const YIELD_TIME: Duration = Duration::from_micros(100);

/// An error of [`World::block_on`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlockError {
    /// The deadline has passed.
    #[error("the future has not completed by {deadline} of virtual time")]
    Deadline {
        /// The virtual time by which the future had to complete.
        deadline: Instant,
    },
    /// No further event is pending, so the future never completes.
    #[error("the future never completes: no event is pending after {at}")]
    Idle {
        /// The instant of the last event.
        at: Instant,
    },
}

struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl World {
    /// Lets the next event happen, whenever it is due. Returns false if no event is pending.
    pub fn step(&mut self) -> bool {
        self.step_until(Instant::MAX)
    }

    /// Processes all events up to and including an instant, then sets the time to it. Stops early if an aimed fault
    /// is due first.
    pub fn run_until(&mut self, until: Instant) {
        while self.step_until(until) {}
        let mut state = self.shared.lock();
        let until = state.interrupt.map_or(until, |at| at.min(until));
        state.advance_to(until);
    }

    /// Lets all events up to and including `until` happen. Time then stays at the last event and does not move on to
    /// `until`, so observing a run does not change it. Returns false if an aimed fault is due first.
    pub(crate) fn settle_until(&mut self, until: Instant) -> bool {
        while self.step_until(until) {}
        self.shared.lock().interrupt.is_none_or(|at| at > until)
    }

    /// Lets an amount of virtual time pass.
    pub fn advance(&mut self, by: Duration) {
        self.run_until(self.now() + by);
    }

    /// Jumps to the next instant with an event, and lets all events of that instant happen. Returns false if no
    /// event is pending.
    pub fn advance_to_next(&mut self) -> bool {
        if !self.step() {
            return false;
        }
        self.run_until(self.now());
        true
    }

    /// Lets events happen until none is pending or `limit` has passed. Returns true if none is pending. Nodes that
    /// probe each other never become idle.
    pub fn run_until_idle(&mut self, limit: Duration) -> bool {
        let until = self.now() + limit;
        while self.step_until(until) {}
        let state = self.shared.lock();
        state.queue.next_due().is_none() && state.executor.is_idle()
    }

    /// Runs the world until a future completes, for at most `limit` of virtual time. The future belongs to no
    /// node: it is the client or the test. Time passes while the future waits, and when it has yielded
    /// a thousand times in a row.
    ///
    /// # Errors
    /// If the future has not completed by then, or can never complete.
    pub fn block_on<F: Future>(&mut self, future: F, limit: Duration) -> Result<F::Output, BlockError> {
        let deadline = self.now() + limit;
        let flag = Arc::new(Flag(AtomicBool::new(true)));
        let waker = Waker::from(Arc::clone(&flag));
        let (mut future, mut yields) = (pin!(future), 0_u32);
        loop {
            if flag.0.swap(false, Ordering::Relaxed)
                && let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker))
            {
                return Ok(output);
            }
            yields = if flag.0.load(Ordering::Relaxed) { yields.saturating_add(1) } else { 0 };
            let is_timeless = (1..=TIMELESS_YIELDS_MAX).contains(&yields);
            if self.step_until(if is_timeless { self.now() } else { deadline }) {
                continue;
            }
            let mut state = self.shared.lock();
            if flag.0.load(Ordering::Relaxed) {
                // The future may have yielded because the last task has used up the budget for `poll_proceed`.
                // No task is left to renew the budget, so this code renews it.
                state.executor.budget = state.executor.budget.max(1);
                if !is_timeless && yields > 0 {
                    if state.now >= deadline {
                        return Err(BlockError::Deadline { deadline });
                    }
                    let next = deadline.min(state.now + YIELD_TIME);
                    state.advance_to(next);
                }
                continue;
            }
            return match state.queue.next_due() {
                None => Err(BlockError::Idle { at: state.now }),
                Some(_) => {
                    state.advance_to(deadline);
                    Err(BlockError::Deadline { deadline })
                }
            };
        }
    }

    fn step_until(&mut self, limit: Instant) -> bool {
        let action = {
            let mut state = self.shared.lock();
            state.settle_woken(&self.shared.woken);
            state.next_action(limit)
        };
        let Some(action) = action else { return false };
        match action {
            Action::Poll(key) => self.shared.poll_task(key),
            Action::Call { handler, call } => {
                let (node, mut buffer) = (call.process.node, None);
                self.shared.guarded(node, || buffer = call.report.deliver(&*handler));
                if let Some(buffer) = buffer {
                    self.shared.lock().network.recycle(buffer);
                }
                self.shared.guarded(node, || drop(handler));
            }
            Action::Wake { node, waker } => self.shared.guarded(node, || waker.wake()),
            Action::Persisted { node, done, result } => self.shared.guarded(node, || done(result)),
            Action::Discard { .. } | Action::Internal => {}
        }
        true
    }
}
