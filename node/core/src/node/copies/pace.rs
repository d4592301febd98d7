//! Spreads copies over time.

use std::time::Duration;

use gritmesh_runtime::Instant;

/// The schedule of the copies that a node sends, or of those that it receives.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The end of the time that is reserved for earlier copies.
    free_at: Instant,
}

impl Pace {
    /// Reserves a time slot for a copy, and returns its start. Slots are assigned first come, first served, so that
    /// each of many shards makes progress. Without a rate, a copy starts at once.
    pub(super) fn reserve(&mut self, now: Instant, bytes: usize, bytes_per_second: Option<u64>) -> Instant {
        let Some(bytes_per_second) = bytes_per_second else { return now };
        let begins_at = self.free_at.max(now);
        let nanos = (bytes as u64).saturating_mul(1_000_000_000) / bytes_per_second.max(1);
        self.free_at = begins_at + Duration::from_nanos(nanos);
        begins_at
    }

    /// The end of the last reserved slot.
    pub(super) const fn free_at(&self) -> Instant {
        self.free_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    #[test]
    fn copies_stay_within_the_rate_and_an_idle_time_is_not_made_up_for() {
        let mut pace = Pace::default();
        let mut reserve = |now, bytes, rate| pace.reserve(now, bytes, rate);
        let rate = Some(10_000);
        assert_eq!([1, 2, 3].map(|_| reserve(at(0), 1_000, rate)), [at(0), at(100), at(200)]);
        assert_eq!(reserve(at(1_000), 1_000, rate), at(1_000));
        assert_eq!(reserve(at(1_001), 2_000, None), at(1_001), "there is no limit now");
        assert_eq!(reserve(at(1_002), 1_000, rate), at(1_100));
    }

    #[test]
    fn no_size_and_no_rate_overflows() {
        let mut pace = Pace::default();
        pace.reserve(Instant::MAX, usize::MAX, Some(0));
        assert_eq!(pace.reserve(at(0), 1, Some(u64::MAX)), Instant::MAX);
    }
}
