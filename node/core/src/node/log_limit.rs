//! Limits the rate of log lines that one cause can repeat a million times.

use std::time::Duration;

use gritmesh_runtime::Instant;

/// The minimum time between two log lines of one kind. Lines in between are only counted. A single cause can
/// produce a million dead letters.
const LOG_PERIOD: Duration = Duration::from_secs(10);

/// Limits how often one kind of line is logged.
#[derive(Debug, Default)]
pub(super) struct LogLimit {
    at: Option<Instant>,
    suppressed: u64,
}

impl LogLimit {
    /// If the next line may be logged now, returns the number of lines that were omitted before it.
    pub(super) fn next_line(&mut self, now: Instant) -> Option<u64> {
        if self.at.is_some_and(|at| now < at + LOG_PERIOD) {
            self.suppressed += 1;
            return None;
        }
        self.at = Some(now);
        Some(std::mem::take(&mut self.suppressed))
    }
}
