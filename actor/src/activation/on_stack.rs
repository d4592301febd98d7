//! A hint that a thread runs an actor's handler on its stack, so the actor is likely to be idle very soon.
//!
//! **Problem.** If callers on two cores want the same actor at the same time, the second caller can either
//! wait or queue its call. A queued call costs some microseconds more: another core frees its allocations,
//! and the caller's task must be woken. But a caller that checks constantly whether the actor is idle slows
//! down the core that runs the actor, because both cores compete for one cache line.
//!
//! **Design.** A waiting caller checks rarely and without a lock. Between two checks, the core that runs the
//! actor can complete several of its own calls. This is faster than a change of cores after each call. If
//! another caller takes the actor first, the waiting caller continues to check.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// Number of pauses (`spin_loop` hints) between the first two checks: enough for several short handlers. Each
/// further wait is twice as long, up to [`PAUSES_MAX`].
const PAUSES_MIN: u32 = 32;

/// Maximum number of pauses between two checks.
const PAUSES_MAX: u32 = 128;

/// Total number of pauses before a caller stops waiting and queues its call. Together, the pauses take a few
/// microseconds, which is also the cost of queueing a call.
const PAUSES_TOTAL: u32 = 512;

/// A hint that an actor is likely to be idle very soon, because a thread runs the actor's turn on its stack. The hint
/// may be wrong, so callers check again under the lock of the activation.
pub(crate) struct OnStack {
    runs: AtomicBool,
    /// Whether calls or messages are queued. They run before a new call, so a new caller queues its call at
    /// once.
    has_queue: AtomicBool,
}

impl OnStack {
    pub(crate) const fn new() -> Self {
        Self { runs: AtomicBool::new(false), has_queue: AtomicBool::new(false) }
    }

    pub(crate) fn set(&self, runs: bool) {
        self.runs.store(runs, Relaxed);
    }

    pub(crate) fn set_queue(&self, has_queue: bool) {
        self.has_queue.store(has_queue, Relaxed);
    }

    /// Whether the actor is likely to be idle very soon.
    pub(crate) fn is_about_to_end(&self) -> bool {
        self.runs.load(Relaxed) && !self.has_queue.load(Relaxed)
    }
}

/// Waits in a spin loop, with growing pauses, while a turn on another thread ends.
pub(crate) struct SpinWait {
    pauses: u32,
    paused: u32,
}

impl SpinWait {
    pub(crate) const fn new() -> Self {
        Self { pauses: PAUSES_MIN, paused: 0 }
    }

    pub(crate) const fn is_over(&self) -> bool {
        self.paused >= PAUSES_TOTAL
    }

    pub(crate) fn pause(&mut self) {
        (0..self.pauses).for_each(|_| std::hint::spin_loop());
        self.paused += self.pauses;
        self.pauses = (2 * self.pauses).min(PAUSES_MAX);
    }
}
