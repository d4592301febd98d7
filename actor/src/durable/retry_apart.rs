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
