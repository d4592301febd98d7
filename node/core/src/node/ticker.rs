//! The clocks of a node that are updated once a second.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use gritmesh_runtime::{Clock, Instant};

use crate::steady::SteadyClock;

pub(super) struct Ticker {
    steady: Arc<SteadyClock>,
    coarse_seconds: AtomicU32,
}

impl Ticker {
    pub(super) fn new(steady: Arc<SteadyClock>) -> Self {
        Self { coarse_seconds: AtomicU32::new(seconds_of(steady.now())), steady }
    }

    /// The monotonic time in seconds. It need not be 0 when the node starts.
    pub(super) fn elapsed_seconds(&self) -> u32 {
        self.coarse_seconds.load(Ordering::Relaxed)
    }

    /// Updates the clocks.
    pub(super) fn pass(&self, now: Instant) {
        self.coarse_seconds.store(seconds_of(now), Ordering::Relaxed);
        self.steady.check();
    }
}

fn seconds_of(now: Instant) -> u32 {
    u32::try_from(now.as_nanos() / 1_000_000_000).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use gritmesh_testkit::ManualClock;

    use super::*;

    #[test]
    fn the_first_second_is_as_long_as_the_others() {
        let clock = Arc::new(ManualClock::default());
        clock.advance(Duration::from_secs(500));
        let ticker = Ticker::new(Arc::new(SteadyClock::new(Arc::clone(&clock) as _, Duration::ZERO)));
        let first = ticker.elapsed_seconds();
        clock.advance(Duration::from_secs(1));
        ticker.pass(clock.now());
        assert_eq!(ticker.elapsed_seconds(), first + 1);
    }
}
