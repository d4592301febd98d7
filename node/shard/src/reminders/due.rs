//! The next due time of a recurring reminder. These functions are pure, because the step that reschedules the
//! reminder and the tests that check it need the same result.

use gritmesh_actor::MisfirePolicy;

use crate::rows::ReminderRow;

/// A reminder with [`MisfirePolicy::Skip`] is skipped if it is late by more than this and by more than its
/// period. A change of leadership takes a second or two and should not cause a skip.
pub const SKIP_AFTER_MS: u64 = 60_000;

/// The reminder's next due time, after its firing at the due time `fired_due` ran or was skipped. `None` if
/// the reminder has no further due time.
///
/// Every later due time is `fired_due` plus a multiple of the period, no matter how late the firing was.
/// [`MisfirePolicy::CatchUp`] includes each of them; the other policies leave out times up to `now_unix_ms`.
/// A period of zero, which no caller should be able to set, counts as one millisecond.
pub fn next_due(row: &ReminderRow, fired_due: u64, now_unix_ms: u64) -> Option<u64> {
    let every = row.every_ms?.max(1);
    let periods = match row.misfire {
        MisfirePolicy::CatchUp => 1,
        MisfirePolicy::Skip | MisfirePolicy::Once => {
            (now_unix_ms.saturating_sub(fired_due) / every).checked_add(1)?
        }
    };
    fired_due.checked_add(periods.checked_mul(every)?)
}

/// Whether the firing for `row.due_unix_ms` is so late that the handler does not run. A step is still made: it
/// moves the reminder to [`next_due`], or removes it.
pub fn is_skipped(row: &ReminderRow, now_unix_ms: u64) -> bool {
    let tolerance_ms = row.every_ms.unwrap_or(0).max(SKIP_AFTER_MS);
    row.misfire == MisfirePolicy::Skip && now_unix_ms.saturating_sub(row.due_unix_ms) > tolerance_ms
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::scenario::reminder;
    use super::*;

    const DUE: u64 = 1_000_000;

    fn every(every_ms: Option<u64>, misfire: MisfirePolicy) -> ReminderRow {
        ReminderRow { every_ms, misfire, ..reminder(1, "r", DUE).row }
    }

    #[test]
    fn policies_treat_missed_times_differently() {
        for (misfire, now, next) in [
            (MisfirePolicy::CatchUp, DUE, DUE + 100),
            (MisfirePolicy::CatchUp, DUE + 1_234, DUE + 100),
            (MisfirePolicy::Once, DUE, DUE + 100),
            (MisfirePolicy::Once, DUE + 99, DUE + 100),
            (MisfirePolicy::Once, DUE + 100, DUE + 200),
            (MisfirePolicy::Once, DUE + 1_234, DUE + 1_300),
            (MisfirePolicy::Skip, DUE + 1_234, DUE + 1_300),
            (MisfirePolicy::Once, DUE - 500, DUE + 100),
        ] {
            assert_eq!(next_due(&every(Some(100), misfire), DUE, now), Some(next), "{misfire:?} at {now}");
        }
        assert_eq!(next_due(&every(None, MisfirePolicy::CatchUp), DUE, DUE), None);
        assert_eq!(
            next_due(&every(Some(u64::MAX), MisfirePolicy::Once), DUE, DUE),
            None,
            "the next time would overflow"
        );
    }

    #[test]
    fn only_very_late_reminders_are_skipped() {
        let (short, long) =
            (every(Some(100), MisfirePolicy::Skip), every(Some(3_600_000), MisfirePolicy::Skip));
        assert!(!is_skipped(&short, DUE + 60_000) && is_skipped(&short, DUE + 60_001));
        assert!(!is_skipped(&long, DUE + 3_600_000) && is_skipped(&long, DUE + 3_600_001));
        assert!(is_skipped(&every(None, MisfirePolicy::Skip), DUE + 60_001));
        assert!(!is_skipped(&short, 0), "the clock was set back");
        assert!(!is_skipped(&every(Some(100), MisfirePolicy::Once), u64::MAX));
        assert!(!is_skipped(&every(Some(100), MisfirePolicy::CatchUp), u64::MAX));
    }

    fn policy() -> impl Strategy<Value = MisfirePolicy> {
        prop_oneof![Just(MisfirePolicy::Skip), Just(MisfirePolicy::Once), Just(MisfirePolicy::CatchUp)]
    }

    proptest! {
        #[test]
        fn the_next_time_is_later_and_on_the_grid(
            misfire in policy(), period in 0..u64::MAX, fired in any::<u64>(), now in any::<u64>()
        ) {
            if let Some(next) = next_due(&every(Some(period), misfire), fired, now) {
                prop_assert!(next > fired);
                prop_assert_eq!((next - fired) % period.max(1), 0);
            }
        }

        #[test]
        fn once_and_skip_continue_at_the_next_future_time(
            period in 1..100_000_u64, fired in 0..1_u64 << 50, now in 0..1_u64 << 50
        ) {
            for misfire in [MisfirePolicy::Once, MisfirePolicy::Skip] {
                let next = next_due(&every(Some(period), misfire), fired, now).unwrap();
                prop_assert!(next > now);
                prop_assert!(next - period <= now.max(fired), "an earlier time is still in the future");
            }
        }

        #[test]
        fn catching_up_includes_every_missed_time(
            period in 1..1_000_u64, start in 0..1_u64 << 40, now in 0..1_u64 << 50, runs in 1..50_u64
        ) {
            let row = every(Some(period), MisfirePolicy::CatchUp);
            let last = (0..runs).fold(start, |due, _| next_due(&row, due, now).unwrap());
            prop_assert_eq!(last, start + runs * period);
        }
    }
}
