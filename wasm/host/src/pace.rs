//! Decides whether a method runs on the thread of its caller.

use std::sync::atomic::{AtomicI32, Ordering};

/// A run is quick if it uses at most this many points: about 100 us, a few times as long as a switch of threads.
const QUICK_POINTS: u64 = 50_000;
/// The number of quick runs after which a new method counts as quick.
const RUNS_AT_FIRST: i32 = 8;
/// The number of quick runs after which a method that was slow counts as quick again.
const RUNS_AFTER_SLOW: i32 = 1_000;

/// Tracks whether a method's latest runs were quick. A quick method runs on the thread of its caller.
#[derive(Debug)]
pub(crate) struct Pace {
    /// The number of further quick runs after which the method counts as quick.
    needed: AtomicI32,
}

impl Default for Pace {
    fn default() -> Self {
        Self { needed: AtomicI32::new(RUNS_AT_FIRST) }
    }
}

impl Pace {
    pub(crate) fn is_quick(&self) -> bool {
        self.needed.load(Ordering::Relaxed) <= 0
    }

    /// Records a run that has used these points.
    pub(crate) fn record(&self, points: u64) {
        if points > QUICK_POINTS {
            self.needed.store(RUNS_AFTER_SLOW, Ordering::Relaxed);
        } else if !self.is_quick() {
            self.needed.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_run_outweighs_many_quick_ones() {
        let pace = Pace::default();
        let quick_runs = |count| (0..count).for_each(|_| pace.record(100));
        assert!(!pace.is_quick(), "a new method may be slow");
        quick_runs(RUNS_AT_FIRST);
        assert!(pace.is_quick());
        pace.record(QUICK_POINTS + 1);
        quick_runs(RUNS_AFTER_SLOW - 1);
        assert!(!pace.is_quick());
        quick_runs(1);
        assert!(pace.is_quick());
    }
}
