//! A wall clock that does not jump.
//!
//! **Problem.** A mistake, a broken time server or the migration of a virtual machine can move the wall clock by
//! two days and back. Everything that depends on it then goes wrong at once: reminders fire days early, steps and
//! new reminders get dates in the future, and answers expire too soon.
//!
//! **Design.** At startup, a node trusts the wall clock. After that, its time advances with the monotonic clock,
//! and follows the wall clock as long as the difference is small, as with the gradual corrections of a time
//! server. The node accepts a jump in either direction only after it has lasted for ten minutes. Until then its
//! time continues as before, so a jump that is soon corrected has no effect. A jump that stays is usually right:
//! the clock was wrong before, or the machine was suspended. Reminders that were due in between fire late, but
//! they fire.
//!
//! **Deliberately absent.** There is no protection against a clock that is wrong at startup, because a node
//! cannot distinguish a wrong clock from a long outage. Data that must survive a wrong clock does not use this
//! clock. It uses the clock that the replicas of a shard share (`shard::time`).

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use gritmesh_runtime::{Clock, Instant, UnixTime};
use parking_lot::Mutex;

/// The largest difference that counts as a correction by a time server. The node adopts it at once.
const FOLLOWED_MS: i64 = 1_000;

/// A clock whose wall time does not jump.
pub(crate) struct SteadyClock {
    clock: Arc<dyn Clock>,
    /// How long a jump must last before it is accepted.
    believed_after: Duration,
    /// The accepted wall time minus the monotonic time, in milliseconds.
    ahead_ms: AtomicI64,
    /// The value of `ahead_ms` with which past instants are converted.
    past_ahead_ms: AtomicI64,
    /// A jump that is not accepted yet: when it was first seen, and the wall time minus the monotonic time at that
    /// moment, in milliseconds.
    jump: Mutex<Option<(Instant, i64)>>,
}

impl SteadyClock {
    /// Creates a clock that starts from the current wall time.
    pub(crate) fn new(clock: Arc<dyn Clock>, believed_after: Duration) -> Self {
        let shown = shown_ahead_ms(&*clock, clock.now());
        let (ahead_ms, past_ahead_ms) = (AtomicI64::new(shown), AtomicI64::new(shown));
        Self { clock, believed_after, ahead_ms, past_ahead_ms, jump: Mutex::new(None) }
    }

    /// The wall time of a past instant. It changes only if the wall clock is corrected, so lists can page by it.
    pub(crate) fn unix_ms_of(&self, past: Instant) -> u64 {
        let ahead_ms = self.ahead_ms.load(Ordering::Relaxed);
        // Both clocks are rounded, so their difference varies by a millisecond without any correction.
        if ahead_ms.abs_diff(self.past_ahead_ms.load(Ordering::Relaxed)) > 1 {
            self.past_ahead_ms.store(ahead_ms, Ordering::Relaxed);
        }
        u64::try_from(millis(past).saturating_add(self.past_ahead_ms.load(Ordering::Relaxed))).unwrap_or(0)
    }

    /// Compares the wall clock with the node's time. Must be called every second.
    pub(crate) fn check(&self) {
        let now = self.clock.now();
        let shown = shown_ahead_ms(&*self.clock, now);
        let by_ms = shown.saturating_sub(self.ahead_ms.load(Ordering::Relaxed));
        let mut jump = self.jump.lock();
        if is_near(by_ms) {
            self.ahead_ms.store(shown, Ordering::Relaxed);
            if jump.take().is_some() {
                tracing::warn!("the wall clock shows the expected time again");
            }
            return;
        }
        match *jump {
            Some((since, last)) if is_near(shown.saturating_sub(last)) => {
                if now - since >= self.believed_after {
                    self.ahead_ms.store(shown, Ordering::Relaxed);
                    *jump = None;
                    tracing::warn!(by_ms, "the new time of the wall clock has lasted and is now accepted");
                }
            }
            before => {
                if before.is_none() {
                    let believed_after_s = self.believed_after.as_secs();
                    tracing::warn!(
                        by_ms,
                        believed_after_s,
                        "the wall clock has jumped: the new time is not accepted yet"
                    );
                }
                *jump = Some((now, shown));
            }
        }
    }
}

fn is_near(difference_ms: i64) -> bool {
    difference_ms.saturating_abs() <= FOLLOWED_MS
}

fn shown_ahead_ms(clock: &dyn Clock, now: Instant) -> i64 {
    i64::try_from(clock.unix_time().0).unwrap_or(i64::MAX).saturating_sub(millis(now))
}

fn millis(now: Instant) -> i64 {
    // A `u64` of nanoseconds always fits into an `i64` of milliseconds.
    (now.as_nanos() / 1_000_000) as i64
}

impl Clock for SteadyClock {
    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn unix_time(&self) -> UnixTime {
        let shown = millis(self.clock.now()).saturating_add(self.ahead_ms.load(Ordering::Relaxed));
        UnixTime(u64::try_from(shown).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use gritmesh_testkit::ManualClock;

    use super::*;

    const DAY_MS: i64 = 24 * 60 * 60 * 1_000;
    const BELIEVED_AFTER: Duration = Duration::from_secs(600);
    const START_MS: i64 = 20_000 * DAY_MS;

    struct Bench {
        clock: Arc<ManualClock>,
        steady: SteadyClock,
    }

    impl Bench {
        fn new() -> Self {
            Self::start_at(START_MS)
        }

        fn start_at(unix_ms: i64) -> Self {
            let clock = Arc::new(ManualClock::default());
            clock.advance(Duration::from_secs(5));
            clock.jump_ms(unix_ms);
            Self { steady: SteadyClock::new(Arc::clone(&clock) as _, BELIEVED_AFTER), clock }
        }

        fn jump(&self, by_ms: i64) {
            self.clock.jump_ms(by_ms);
        }

        /// Lets time pass and calls `check` every second.
        fn pass(&self, seconds: u64) {
            for _ in 0..seconds {
                self.clock.advance(Duration::from_secs(1));
                self.steady.check();
            }
        }

        /// The difference to a clock that never jumps.
        fn off_ms(&self) -> i64 {
            self.steady.unix_time().0 as i64 - START_MS - millis(self.clock.now())
        }
    }

    #[test]
    fn a_jump_that_is_corrected_has_no_effect() {
        let bench = Bench::new();
        for by_ms in [2 * DAY_MS, -2 * DAY_MS, 40 * 365 * DAY_MS, -20_001 * DAY_MS] {
            bench.jump(by_ms);
            assert_eq!(bench.off_ms(), 0, "the clock has not been checked since the jump");
            bench.pass(BELIEVED_AFTER.as_secs() - 1);
            assert_eq!(bench.off_ms(), 0);
            bench.jump(-by_ms);
            bench.pass(2 * BELIEVED_AFTER.as_secs());
            assert_eq!(bench.off_ms(), 0);
        }
    }

    #[test]
    fn a_time_before_1970_counts_as_1970() {
        let bench = Bench::start_at(-START_MS);
        bench.pass(10);
        assert!(bench.steady.unix_time().0 <= 1_000);
        bench.jump(2 * START_MS);
        bench.pass(BELIEVED_AFTER.as_secs() + 2);
        assert_eq!(bench.off_ms(), 0);
    }
}
