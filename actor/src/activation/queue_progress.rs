//! Lets a caller wait while another thread empties an actor's queue.
//!
//! **Problem.** Queued calls run before new ones. If many callers use one actor, each answered caller finds the calls
//! of the others in the queue, and must queue its next call, too. So one short delay starts a convoy that never ends.
//! For a short handler, a queued call costs three times as much as a call on the caller's stack.
//!
//! **Design.** The thread that runs the queued calls publishes how many are left. A caller spins as long as this number
//! falls fast. Its thread queues nothing meanwhile, so the queue becomes empty and the convoy ends.
//!
//! **Deliberately absent.** Any effect on the order of calls. The number is only a hint, and the mailbox decides under
//! its lock.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

/// Number of pauses (`spin_loop` hints) between two checks: a few microseconds.
const PAUSES_BETWEEN_CHECKS: u32 = 256;

/// Maximum number of checks before a caller queues its call. A spinning caller blocks the other tasks of its thread.
const CHECKS_MAX: u32 = 16;

/// A caller keeps spinning only if at least this many jobs leave the queue between two checks. If the handlers are
/// slower, avoiding the queue saves little.
const JOBS_BETWEEN_CHECKS: u32 = 2;

/// The number of queued jobs while a thread runs them one after the other. Zero at all other times.
pub(super) struct QueueProgress(AtomicU32);

impl QueueProgress {
    pub(super) const fn new() -> Self {
        Self(AtomicU32::new(0))
    }

    /// Records that a thread begins a queued job, and how many are left.
    pub(super) fn advance(&self, jobs_left: usize) {
        self.0.store(u32::try_from(jobs_left).unwrap_or(u32::MAX), Relaxed);
    }

    /// Records that no thread runs the jobs now.
    pub(super) fn stop(&self) {
        self.0.store(0, Relaxed);
    }

    /// Spins while the queue shrinks fast.
    pub(super) fn wait(&self) {
        self.wait_with(|| (0..PAUSES_BETWEEN_CHECKS).for_each(|_| std::hint::spin_loop()));
    }

    fn wait_with(&self, mut pause: impl FnMut()) {
        let mut before = u32::MAX;
        for _ in 0..CHECKS_MAX {
            let left = self.0.load(Relaxed);
            if left == 0 || before.saturating_sub(left) < JOBS_BETWEEN_CHECKS {
                return;
            }
            before = left;
            pause();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often a caller pauses if the queue begins with `jobs`, and changes by `change` during each pause.
    fn pauses(mut jobs: usize, change: isize) -> u32 {
        let (progress, mut pauses) = (QueueProgress::new(), 0);
        progress.advance(jobs);
        progress.wait_with(|| {
            pauses += 1;
            jobs = jobs.saturating_add_signed(change);
            progress.advance(jobs);
        });
        pauses
    }

    #[test]
    fn a_caller_waits_until_a_fast_queue_is_empty() {
        assert_eq!([pauses(0, 0), pauses(64, -8)], [0, 8]);
    }

    #[test]
    fn a_caller_pauses_once_for_a_queue_that_is_slow_or_grows() {
        assert_eq!([pauses(64, -1), pauses(64, 0), pauses(64, 5)], [1, 1, 1]);
    }

    #[test]
    fn a_long_queue_does_not_hold_a_caller() {
        assert_eq!(pauses(10_000, -8), CHECKS_MAX);
    }
}
