//! Retries a firing of a recurring reminder while the reminder continues its schedule.
//!
//! **Problem.** A recurring reminder has one row in the store. If a handler refuses a firing, the row must keep
//! the time of this firing until the retries end. So the reminder would miss its next times.
//!
//! **Design.** The refused turn makes a step. The step moves the recurring reminder to its next time, and sets
//! another reminder that repeats the firing. If the handler refuses the firing again, the node retries only
//! the other reminder.

use gritmesh_runtime::{Failure, NAME_BYTES_MAX, UnixTime};

use crate::activation::host::step::{REMINDERS_MAX, ReminderChange};
use crate::activation::reminder_info::ReminderInfo;
use crate::call::invocation_source::InvocationSource;
use crate::call::message::OnError;
use crate::call::retried_firing::RetriedFiring;
use crate::call::retry_policy::RetryPolicy;

/// The maximum number of firings of one actor that are retried through separate reminders. The actor needs the
/// rest of its [`REMINDERS_MAX`] reminders for itself.
const APART_MAX: usize = 100;

/// The wait before the first retry if the handler declares no backoff: the minimum of the nodes' own backoff.
const WAIT_MS: u64 = 500;

/// The change that sets a separate reminder to retry a refused firing. `None` if the recurring reminder must wait
/// for the retries: because the policy says so, because the actor has too many reminders, or because the name of the
/// separate reminder would be too long.
pub(crate) fn retry_apart(
    policy: OnError,
    origin: &InvocationSource,
    failure: &Failure,
    now: UnixTime,
    reminders: impl FnOnce() -> Vec<ReminderInfo>,
) -> Option<ReminderChange> {
    let OnError::Retry(RetryPolicy { reminder_goes_on: true, .. }) = policy else { return None };
    let InvocationSource::Reminder { name, due_unix_ms, .. } = origin else { return None };
    let reminders = reminders();
    let recurs = |reminder: &ReminderInfo| reminder.name == **name && reminder.every_ms.is_some();
    let apart = reminders.iter().filter(|reminder| RetriedFiring::read(&reminder.name).is_some()).count();
    if !reminders.iter().any(recurs) || apart >= APART_MAX || reminders.len() >= REMINDERS_MAX {
        return None;
    }
    let wait_ms = if failure.retry_after_ms == 0 { WAIT_MS } else { failure.retry_after_ms.into() };
    let delay_ms = now.0.saturating_add(wait_ms).saturating_sub(*due_unix_ms);
    let name = RetriedFiring { reminder: name, due_unix_ms: *due_unix_ms, delay_ms }.name();
    (name.len() <= NAME_BYTES_MAX).then_some(ReminderChange::RetryFiring { name })
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::FailureCode;

    use super::*;
    use crate::activation::reminder_info::MisfirePolicy;

    const DUE: u64 = 1_000_000;

    fn reminder(name: &str, every_ms: Option<u64>) -> ReminderInfo {
        let misfire = MisfirePolicy::Once;
        ReminderInfo { name: name.to_owned(), due_unix_ms: DUE, every_ms, misfire, method: "pay".to_owned() }
    }

    /// The name of the reminder that retries the firing of `name`.
    fn retried(policy: RetryPolicy, name: &str, reminders: &[ReminderInfo], wait_ms: u32) -> Option<String> {
        let origin = InvocationSource::Reminder {
            name: name.into(),
            due_unix_ms: DUE,
            set_by: [0; 32],
            skip: false,
            refusals: 0,
        };
        let failure = Failure { retry_after_ms: wait_ms, ..Failure::new(FailureCode::ActorError, "no") };
        let now = UnixTime(DUE + 7);
        let change = retry_apart(OnError::Retry(policy), &origin, &failure, now, || reminders.to_vec());
        change.map(|change| match change {
            ReminderChange::RetryFiring { name } => name,
            other => panic!("{other:?}"),
        })
    }

    #[test]
    fn only_recurring_reminders_go_on_and_only_if_declared() {
        let goes_on = RetryPolicy { reminder_goes_on: true, ..RetryPolicy::DEFAULT };
        let reminders = [reminder("daily", Some(5)), reminder("once", None)];
        let name = |policy, name, wait_ms| retried(policy, name, &reminders, wait_ms);
        assert_eq!(name(goes_on, "daily", 0).as_deref(), Some("daily (retry 1000000+507)"));
        assert_eq!(name(goes_on, "daily", 2_000).as_deref(), Some("daily (retry 1000000+2007)"));
        assert_eq!(name(RetryPolicy::DEFAULT, "daily", 0), None);
        assert_eq!(name(goes_on, "once", 0), None);
        assert_eq!(name(goes_on, "cancelled", 0), None);
    }

    #[test]
    fn a_reminder_waits_if_there_is_no_room_for_another() {
        let goes_on = RetryPolicy { reminder_goes_on: true, ..RetryPolicy::DEFAULT };
        let apart = |count: usize| {
            let retries = (0..count).map(|number| reminder(&format!("daily (retry {number}+1)"), None));
            retries.chain([reminder("daily", Some(5))]).collect::<Vec<_>>()
        };
        assert!(retried(goes_on, "daily", &apart(APART_MAX - 1), 0).is_some());
        assert_eq!(retried(goes_on, "daily", &apart(APART_MAX), 0), None);
        let full: Vec<_> = (0..REMINDERS_MAX).map(|number| reminder(&number.to_string(), Some(5))).collect();
        assert_eq!(retried(goes_on, "7", &full, 0), None);
        let long = "x".repeat(NAME_BYTES_MAX);
        assert_eq!(retried(goes_on, &long, &[reminder(&long, Some(5))], 0), None);
    }
}
