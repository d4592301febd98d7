//! A lasting condition, and how often it is logged.

use std::time::Duration;

use gritmesh_runtime::Instant;

/// A condition is logged again when its extent changes or it begins again, but at the earliest after this time. The end
/// of a condition is logged at once.
const LOG_PAUSE: Duration = Duration::from_secs(10);

/// How often an unchanged condition is logged again, so that it appears in the latest lines of the log.
const REPEAT_PAUSE: Duration = Duration::from_secs(60);

/// A condition that starts, lasts and ends. Its extent is a number, such as the number of affected shards.
#[derive(Debug, Default)]
pub(super) struct Condition {
    since: Option<Instant>,
    /// The greatest extent since the condition started.
    worst: usize,
    /// When the condition was last logged since it started, and its extent then.
    logged: Option<(Instant, usize)>,
    /// When the condition was last logged, even if it has ended since then.
    last: Option<Instant>,
}

/// A log line that is due, because a condition has started or ended, or still lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Notice {
    Ongoing { lasted: Duration },
    Ended { lasted: Duration, worst: usize },
}

impl Condition {
    /// Updates the extent of the condition; 0 means that it does not hold. Returns the line to log, if there is
    /// one. The first line is due after the condition has lasted for `patience`.
    pub(super) fn update(&mut self, now: Instant, extent: usize, patience: Duration) -> Option<Notice> {
        if extent == 0 {
            let since = self.since.take()?;
            let (worst, logged) = (std::mem::take(&mut self.worst), self.logged.take());
            logged?;
            self.last = Some(now);
            return Some(Notice::Ended { lasted: now.saturating_since(since), worst });
        }
        let since = *self.since.get_or_insert(now);
        self.worst = self.worst.max(extent);
        let rested = |pause| self.last.is_none_or(|last| now.saturating_since(last) >= pause);
        let is_due = match self.logged {
            None => now.saturating_since(since) >= patience && rested(LOG_PAUSE),
            Some((_, logged)) if logged != extent => rested(LOG_PAUSE),
            Some(_) => rested(REPEAT_PAUSE),
        };
        if !is_due {
            return None;
        }
        self.logged = Some((now, extent));
        self.last = Some(now);
        Some(Notice::Ongoing { lasted: now.saturating_since(since) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Updates a condition once a second. Returns its log lines, each with the second in which it was due.
    fn logged(extents: &[usize], patience_s: u64) -> Vec<(usize, Notice)> {
        let mut condition = Condition::default();
        let update = |(second, extent): (usize, &usize)| {
            let now = Instant::ZERO + Duration::from_secs(second as u64);
            condition.update(now, *extent, Duration::from_secs(patience_s)).map(|logged| (second, logged))
        };
        extents.iter().enumerate().filter_map(update).collect()
    }

    const fn ongoing(seconds: u64) -> Notice {
        Notice::Ongoing { lasted: Duration::from_secs(seconds) }
    }

    const fn ended(seconds: u64, worst: usize) -> Notice {
        Notice::Ended { lasted: Duration::from_secs(seconds), worst }
    }

    #[test]
    fn a_short_condition_is_not_logged() {
        assert_eq!(logged(&[0, 1, 1, 0, 0, 1, 0], 2), []);
    }

    #[test]
    fn the_start_and_the_end_of_a_condition_are_logged() {
        assert_eq!(logged(&[0, 3, 5, 5, 4, 0, 0], 2), [(3, ongoing(2)), (5, ended(4, 5))]);
    }

    #[test]
    fn a_changed_condition_is_logged_every_ten_seconds_and_an_unchanged_one_every_minute() {
        let mut extents = vec![1, 2];
        extents.extend([2; 100]);
        assert_eq!(logged(&extents, 0), [(0, ongoing(0)), (10, ongoing(10)), (70, ongoing(70))]);
    }

    #[test]
    fn a_flapping_condition_is_logged_a_few_times_a_minute() {
        let extents: Vec<usize> = (0..600).map(|second| usize::from(second % 4 < 2)).collect();
        let logged = logged(&extents, 0);
        assert!((20..=120).contains(&logged.len()), "{}", logged.len());
    }
}
