//! The inputs and effects of reminders.

use std::sync::Arc;

use gritmesh_actor::{InvocationSource, RetriedFiring};
use gritmesh_runtime::{ActorAddress, Failure, Instant, ShardId};

use super::streak::FailureStreak;
use crate::backoff::Refusals;
use crate::outside::row::{MARK, outside_origin};
use crate::rows::ReminderRow;

/// Identifies a reminder within a shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReminderName {
    /// The actor that set the reminder.
    pub actor: ActorAddress,
    /// The reminder's name, unique within the actor.
    pub name: Arc<str>,
}

/// A reminder that is set: a row of the table Reminder, with its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingReminder {
    /// The actor that set the reminder.
    pub actor: ActorAddress,
    /// The reminder's name, unique within the actor.
    pub name: Arc<str>,
    /// The times at which the reminder is due, and the method that it calls.
    pub row: ReminderRow,
}

/// A reminder whose last firing was refused or failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedReminder {
    /// The reminder as it is set.
    pub reminder: Arc<PendingReminder>,
    /// The failure, without the application's data.
    pub failure: Failure,
}

impl PendingReminder {
    /// The reminder's identifier within the shard.
    pub fn key(&self) -> ReminderName {
        ReminderName { actor: self.actor.clone(), name: Arc::clone(&self.name) }
    }

    /// Whether this is a message from outside, or its dead letter.
    pub fn is_from_outside(&self) -> bool {
        self.name.starts_with(MARK)
    }

    /// The origin of the call that fires this reminder. The actor uses it to detect duplicates. It also says
    /// whether the firing is too late to run, and how many times the handler has refused the firing.
    pub fn origin(&self, skip: bool, refusals: u32) -> InvocationSource {
        if let Some(origin) = outside_origin(Arc::clone(&self.name), refusals) {
            return origin;
        }
        let (name, due_unix_ms, set_by) =
            (Arc::clone(&self.name), self.row.due_unix_ms, *self.row.set_by.as_bytes());
        InvocationSource::Reminder { name, due_unix_ms, set_by, skip, refusals }
    }

    /// The number of refusals with which this reminder starts. It is zero, unless the reminder was set to retry
    /// the refused firing of another reminder. Then that first refusal counts.
    pub(super) fn earlier_refusals(&self, now: Instant) -> Refusals {
        let mut refusals = Refusals::default();
        if !self.is_from_outside() && RetriedFiring::read(&self.name).is_some() {
            refusals.add(now);
        }
        refusals
    }
}

/// An action that the index of reminders asks its driver to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReminderEffect {
    /// Call the actor with [`PendingReminder::origin`], then call `handle_fired` or `handle_refused`. The
    /// resulting step removes the reminder or moves it to its next time, which the caller reports with
    /// `handle_cancelled` or `set`.
    Fire {
        /// The shard of the actor that set the reminder.
        shard: ShardId,
        /// The reminder as it is set.
        reminder: Arc<PendingReminder>,
        /// The time since the reminder was due, in milliseconds.
        late_by_ms: u64,
        /// Whether the firing is too late to run: the step is made without running the handler.
        skip: bool,
        /// How often the handler has refused this firing.
        refusals: Refusals,
        /// The latest failures of this firing; `None` if it has not failed.
        streak: Option<FailureStreak>,
    },
    /// Reports that this firing made the handler fail, for example with a panic or a WebAssembly trap. The
    /// actor should be paused after [`ATTEMPTS_BEFORE_PAUSE`](crate::ATTEMPTS_BEFORE_PAUSE) such failures.
    Failing {
        /// The shard of the actor that set the reminder.
        shard: ShardId,
        /// The reminder and its actor.
        reminder: ReminderName,
        /// The method that the reminder calls.
        method: String,
        /// How many times this firing has failed in this way since the actor was last paused.
        attempts: u32,
        /// The failure of the last attempt.
        failure: Failure,
    },
}
