//! How long an overdue firing has failed in the same way.
//!
//! The age of a message from outside comes from wall clocks, and includes times in which no leader has tried it. So the
//! age alone does not show that its failure lasts. A streak does, because it counts on the leader's monotonic clock. It
//! begins only once the message is overdue, so that a jump of the clock leaves the whole streak still to come.

use std::time::Duration;

use gritmesh_runtime::{Failure, FailureCode, Instant};

/// The latest failures of an overdue firing that all have the same code. A new leader begins without a streak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailureStreak {
    /// The code of all these failures.
    pub code: FailureCode,
    /// The time of the first one.
    pub since: Instant,
}

impl FailureStreak {
    /// The duration of the streak after a further failure at `now`. Zero if that failure has another code.
    pub fn duration_with(self, code: FailureCode, now: Instant) -> Duration {
        if code == self.code { now - self.since } else { Duration::ZERO }
    }
}

/// The last failure of a firing, and the beginning of its streak.
#[derive(Debug)]
pub(super) struct LastFailure {
    failure: Failure,
    /// `None` if the firing was not overdue at this failure, or if a later attempt got no answer.
    since: Option<Instant>,
}

impl LastFailure {
    /// Keeps `failure` without the application's data. It continues the streak of `previous` if their codes are equal.
    pub(super) fn new(failure: &Failure, previous: Option<&Self>, is_overdue: bool, now: Instant) -> Self {
        let begun = previous.filter(|last| last.failure.code == failure.code).and_then(|last| last.since);
        let since = is_overdue.then(|| begun.unwrap_or(now));
        Self { failure: Failure { data: Vec::new(), detail: failure.detail.clone(), ..*failure }, since }
    }

    pub(super) const fn failure(&self) -> &Failure {
        &self.failure
    }

    pub(super) fn streak(&self) -> Option<FailureStreak> {
        self.since.map(|since| FailureStreak { code: self.failure.code, since })
    }

    pub(super) const fn end_streak(&mut self) {
        self.since = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_with_another_code_begins_a_new_streak() {
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        let streak = FailureStreak { code: FailureCode::Overloaded, since: at(10) };
        assert_eq!(streak.duration_with(FailureCode::Overloaded, at(70)), Duration::from_secs(60));
        assert_eq!(streak.duration_with(FailureCode::UnknownMethod, at(70)), Duration::ZERO);
    }
}
