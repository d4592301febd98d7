//! Divides `timeouts.shutdown` among the phases of a graceful stop, so that no phase takes the time of later ones.

use std::time::Duration;

use crate::config::Timeouts;

/// How long clients may still send or receive when the HTTP server closes.
pub(super) const TRANSFER_TIME_MAX: Duration = Duration::from_secs(10);

/// The time that is kept for the accepted requests, and again for the departure. Both usually need much less.
const RESERVE_MAX: Duration = Duration::from_secs(5);

/// The latest end of each phase, counted from the start of the stop.
#[derive(Clone, Copy, Debug)]
pub(super) struct StopPlan {
    pub(super) lame_duck_end: Duration,
    pub(super) requests_end: Duration,
    pub(super) handover_end: Duration,
}

impl StopPlan {
    /// Without `hands_over`, the plan keeps no time for a handover.
    pub(super) fn new(timeouts: &Timeouts, hands_over: bool) -> Self {
        let reserve = RESERVE_MAX.min(timeouts.shutdown / 10);
        let handover_end = timeouts.shutdown.saturating_sub(reserve);
        // Only a part of a long `drain` is kept free. The handover also gets what the earlier phases do not use.
        let kept = if hands_over { timeouts.drain.min(timeouts.shutdown / 3) } else { Duration::ZERO };
        let requests_end = handover_end.saturating_sub(kept);
        let lame_duck_end = timeouts.lame_duck.min(requests_end.saturating_sub(reserve));
        Self { lame_duck_end, requests_end, handover_end }
    }
}
