//! Measures once a second how busy the node is, and how fast it copies.

/// Each second's count of sent bytes enters the moving average with a weight of one divided by this number.
const AVERAGED: u64 = 4;

/// The totals of calls and sent bytes at the last measurement, and the load and the rate that followed from them.
#[derive(Debug, Default)]
pub(super) struct Activity {
    calls: u64,
    sent_bytes: u64,
    is_busy: bool,
    /// The part of the rate for copies that the machine cannot spare.
    withheld_percent: u64,
    sent_per_second: u64,
}

impl Activity {
    /// Records the numbers of calls and of sent bytes since the node started.
    pub(super) fn second(&mut self, calls: u64, sent_bytes: u64, busy_calls: u64) {
        self.is_busy = calls.saturating_sub(self.calls) >= busy_calls;
        let sent = sent_bytes.saturating_sub(self.sent_bytes);
        self.sent_per_second = (self.sent_per_second * (AVERAGED - 1) + sent) / AVERAGED;
        (self.calls, self.sent_bytes) = (calls, sent_bytes);
    }

    /// Records which part of the rate for copies the machine can spare. Copies never stop completely.
    pub(super) fn use_only(&mut self, percent: u64) {
        self.withheld_percent = 100 - percent.clamp(1, 100);
    }

    /// The number of bytes that the node may copy in a second now. `None` if it is not busy.
    pub(super) fn limit(&self, busy_bytes: u64, is_queue_long: bool) -> Option<u64> {
        let percent = if is_queue_long { 100 } else { 100 - self.withheld_percent };
        self.is_busy.then(|| busy_bytes.saturating_mul(percent) / 100)
    }

    /// Whether the node has served many calls in the last second.
    pub(super) const fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// The number of copied bytes that the node has sent per second, averaged over the last few seconds.
    pub(super) const fn sent_per_second(&self) -> u64 {
        self.sent_per_second
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_busy_from_a_number_of_calls_in_a_second() {
        let mut activity = Activity::default();
        let busy = [5, 104, 204, 205].map(|calls| {
            activity.second(calls, 0, 100);
            activity.is_busy()
        });
        assert_eq!(busy, [false, false, true, false]);
    }

    #[test]
    fn a_part_of_the_rate_is_withheld_only_from_a_short_queue() {
        let mut activity = Activity::default();
        activity.use_only(25);
        assert_eq!(activity.limit(800, false), None);
        activity.second(1, 0, 1);
        assert_eq!([false, true].map(|is_long| activity.limit(800, is_long)), [Some(200), Some(800)]);
        activity.use_only(0);
        assert_eq!(activity.limit(800, false), Some(8));
    }

    #[test]
    fn the_rate_approaches_the_present_one() {
        let mut activity = Activity::default();
        (1..=20).for_each(|second| activity.second(0, second * 1_000, 1));
        assert!((990..=1_000).contains(&activity.sent_per_second()), "{}", activity.sent_per_second());
        (0..40).for_each(|_| activity.second(0, 20_000, 1));
        assert_eq!(activity.sent_per_second(), 0);
    }
}
