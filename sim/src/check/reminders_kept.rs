//! Reminders fire correctly: a one-shot reminder fires once, no reminder fires early or after its
//! cancellation, and recurring ones fire as often as their policy says.
//!
//! If a wall clock jumps, it may never show the due time of a reminder. In such a run, the check reports only
//! what no clock jump can explain, for example a one-shot reminder that fired twice. The alarms check each
//! firing themselves, in all runs: it must lie on the reminder's grid, must not be early by its node's clock, and
//! must not leave out a due time if the policy is `CatchUp`.

use gritmesh_actor::MisfirePolicy;

use super::found::Found;
use crate::history::{AlarmState, FinalState, History, ReminderRecord};

const CODE: &str = "reminders_kept";

/// How late a reminder may fire if there was no fault recently, in milliseconds. The time covers the interval
/// between two searches for due reminders, a commit, and the difference between two clocks.
const LATE_MS: u64 = 2_500;

/// How long a firing may take without faults, in milliseconds. A reminder makes up for missed due times one after
/// another, and on slow links each firing takes a third of a second.
const FIRING_MS: u64 = 350;

pub(crate) fn check(history: &History, found: Found<'_>) {
    let Some(final_state) = &history.final_state else { return };
    for (actor, state) in &final_state.actors {
        let Some(alarm) = &state.alarm else { continue };
        for (number, ring) in &alarm.rings {
            let mut wrong = |what: String| {
                found(CODE, final_state.at, format!("reminder {number} of {actor} {what}: {ring:?}"));
            };
            always(ring, &mut wrong);
            if let Some(due) = alarm.pending.get(number)
                && !ring.is_on_grid(*due)
            {
                wrong(format!("is due at {due} ms, which is not one of its due times"));
            }
            match alarm.pending.get(number) {
                Some(_) if ring.cancelled_unix_ms.is_some() => wrong("was cancelled but is still set".into()),
                pending => kept(history, final_state, alarm, (*number, ring), pending.copied(), &mut wrong),
            }
        }
        for number in alarm.pending.keys().filter(|number| !alarm.rings.contains_key(number)) {
            found(
                CODE,
                final_state.at,
                format!("reminder {number} of {actor} is set, but the actor never set it"),
            );
        }
    }
}

/// Reports violations that no clock jump can explain: a one-shot reminder fired twice, or a reminder fired
/// after its cancellation.
fn always(ring: &ReminderRecord, wrong: &mut dyn FnMut(String)) {
    if ring.every_ms.is_none() && ring.count > 1 {
        wrong(format!("rang {} times", ring.count));
    }
    if ring.after_cancel > 0 {
        wrong("rang after it was cancelled".into());
    }
}

/// Reports a reminder that is lost. If no clock jumped, also reports a reminder that fired too early, too
/// often or too rarely.
fn kept(
    history: &History,
    final_state: &FinalState,
    alarm: &AlarmState,
    (number, ring): (u64, &ReminderRecord),
    pending: Option<u64>,
    wrong: &mut dyn FnMut(String),
) {
    let is_once = ring.every_ms.is_none();
    let is_over = ring.cancelled_unix_ms.is_some() || is_once && ring.count > 0;
    // A reminder with the policy `Skip` may be gone although it never fired: no node could fire it in time,
    // or a clock jumped past its due time.
    let is_skipped = is_once
        && ring.late == MisfirePolicy::Skip
        && (history.clocks_jump || ring.due_unix_ms < alarm.now_unix_ms);
    if !is_over && !is_skipped && pending.is_none() {
        return wrong("is lost".into());
    }
    if history.clocks_jump {
        return;
    }
    if ring.early > 0 {
        wrong(format!("rang {} times before it was due", ring.early));
    }
    let until = ring.cancelled_unix_ms.unwrap_or(alarm.now_unix_ms);
    let due = ring.times_due(until);
    let certain = ring.times_due(until.saturating_sub(LATE_MS));
    if ring.count > due {
        return wrong(format!("rang {} times and was due {due} times", ring.count));
    }
    let fault_free_ms = final_state.fault_free_for.as_millis() as u64;
    let silenced_late = fault_free_ms > LATE_MS + ring.every_ms.unwrap_or(0);
    let rang_lately = ring.last_unix_ms + LATE_MS + ring.every_ms.unwrap_or(0) >= until;
    let catch_up_ms = (until + fault_free_ms).saturating_sub(alarm.now_unix_ms + LATE_MS);
    let possible = history.firings_in_faults.get(&number).copied().unwrap_or(0) + catch_up_ms / FIRING_MS;
    match ring.every_ms {
        // A cancelled one-shot reminder is not reported: faults may have delayed it until its cancellation.
        None if !is_over && !is_skipped && certain > 0 => wrong("did not ring".into()),
        Some(_)
            if silenced_late && certain > 0 && !rang_lately && is_fault_free(final_state, alarm, until) =>
        {
            wrong("has stopped".into());
        }
        Some(_) if ring.late == MisfirePolicy::CatchUp && ring.count < certain.min(possible) => {
            wrong(format!("rang {} times and was due {certain} times", ring.count));
        }
        _ => {}
    }
}

/// Whether a time is at least [`LATE_MS`] after the last fault.
fn is_fault_free(final_state: &FinalState, alarm: &AlarmState, unix_ms: u64) -> bool {
    let fault_free_ms = final_state.fault_free_for.as_millis() as u64;
    unix_ms + fault_free_ms.saturating_sub(LATE_MS) >= alarm.now_unix_ms
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::testing::Story;
    use super::*;

    const NOW: u64 = 100_000;

    /// An alarm with one reminder, inspected at [`NOW`].
    fn alarm(ring: ReminderRecord, pending: Option<u64>) -> Story {
        let mut story = Story::new();
        let pending = pending.map(|due| (7, due)).into_iter().collect();
        story.final_state_of("a0").alarm =
            Some(AlarmState { now_unix_ms: NOW, rings: [(7, ring)].into(), pending });
        story.history.final_state.as_mut().unwrap().fault_free_for = Duration::from_secs(20);
        story
    }

    fn once(due_unix_ms: u64, count: u64) -> ReminderRecord {
        ReminderRecord {
            due_unix_ms,
            every_ms: None,
            late: MisfirePolicy::Once,
            cancelled_unix_ms: None,
            count,
            last_unix_ms: due_unix_ms,
            early: 0,
            after_cancel: 0,
        }
    }

    /// The record of a reminder that is first due at 50 s, then every second, and cancelled at 99 s: 50 due
    /// times, 47 of which must have fired.
    fn again(late: MisfirePolicy, count: u64) -> ReminderRecord {
        let (every_ms, cancelled_unix_ms) = (Some(1_000), Some(99_000));
        ReminderRecord { every_ms, late, cancelled_unix_ms, count, last_unix_ms: 98_100, ..once(50_000, 0) }
    }

    #[test]
    fn what_rang_once_or_is_not_due_is_clean() {
        alarm(once(50_000, 1), None).is_clean(check);
        alarm(once(NOW + 9, 0), Some(NOW + 9)).is_clean(check);
        alarm(once(NOW - 9, 0), Some(NOW - 9)).is_clean(check);
        alarm(ReminderRecord { cancelled_unix_ms: Some(49_000), ..once(50_000, 0) }, None).is_clean(check);
    }

    #[test]
    fn what_did_not_ring_rang_twice_or_is_lost_is_found() {
        alarm(once(50_000, 0), Some(50_000)).is_broken(check, "reminder 7 of a0 did not ring");
        alarm(once(50_000, 2), None).is_broken(check, "rang 2 times");
        alarm(once(NOW + 9, 0), None).is_broken(check, "is lost");
        alarm(once(50_000, 0), None).is_broken(check, "is lost");
        alarm(ReminderRecord { early: 1, ..once(50_000, 1) }, None).is_broken(check, "before it was due");
    }

    #[test]
    fn one_that_may_be_skipped_may_be_gone_but_not_before_its_time() {
        let skipped = |due| ReminderRecord { late: MisfirePolicy::Skip, ..once(due, 0) };
        alarm(skipped(50_000), None).is_clean(check);
        alarm(skipped(NOW + 9), None).is_broken(check, "is lost");
    }

    #[test]
    fn what_was_cancelled_stays_silent() {
        let ring = ReminderRecord { cancelled_unix_ms: Some(49_000), ..once(50_000, 0) };
        alarm(ReminderRecord { after_cancel: 1, ..ring }, None).is_broken(check, "after it was cancelled");
        alarm(ring, Some(50_000)).is_broken(check, "was cancelled but is still set");
    }

    #[test]
    fn what_recurs_keeps_its_policy() {
        alarm(again(MisfirePolicy::CatchUp, 50), None).is_clean(check);
        alarm(again(MisfirePolicy::CatchUp, 47), None).is_clean(check);
        alarm(again(MisfirePolicy::Skip, 3), None).is_clean(check);
        alarm(again(MisfirePolicy::CatchUp, 30), None).is_broken(check, "rang 30 times and was due 47 times");
        alarm(again(MisfirePolicy::Once, 51), None).is_broken(check, "rang 51 times and was due 50 times");
        let stopped = ReminderRecord { last_unix_ms: 60_000, ..again(MisfirePolicy::Skip, 3) };
        alarm(stopped, None).is_broken(check, "has stopped");
    }

    #[test]
    fn a_reminder_has_time_to_make_up_for_what_it_missed() {
        let frequent = |count| ReminderRecord { every_ms: Some(200), ..again(MisfirePolicy::CatchUp, count) };
        alarm(frequent(47), None).is_clean(check);
        alarm(frequent(46), None).is_broken(check, "rang 46 times and was due 233 times");
        let mut story = alarm(frequent(146), None);
        story.history.firings_in_faults.insert(7, 100);
        story.is_broken(check, "rang 146 times and was due 233 times");
    }

    #[test]
    fn where_clocks_jump_only_the_certain_is_judged() {
        let mut story = alarm(once(50_000, 0), Some(50_000));
        story.history.clocks_jump = true;
        story.is_clean(check);
        let mut story = alarm(once(50_000, 2), None);
        story.history.clocks_jump = true;
        story.is_broken(check, "rang 2 times");
    }

    #[test]
    fn a_reminder_from_nowhere_is_found() {
        let mut story = alarm(once(50_000, 1), None);
        story.final_state_of("a0").alarm.as_mut().unwrap().pending.insert(8, NOW + 9);
        story.is_broken(check, "reminder 8 of a0 is set, but the actor never set it");
    }
}
