//! Reminders: durable timers. When a reminder is due, it sends a message to the actor that set it.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::NAME_BYTES_MAX;

use crate::activation::host::step::{REMINDER_ARGUMENTS_BYTES_MAX, ReminderChange};
use crate::activation::panics::catch_panic;
use crate::activation::reminder_info::ReminderInfo;
use crate::api::actor::{Durable, Handler};
use crate::api::call::Call;
use crate::api::context::Context;
use crate::api::reminder_error::ReminderError;
use crate::api::schedule::{First, Schedule};
use crate::call::message::{Message, encode_stored};
use crate::call::retried_firing::RetriedFiring;
use crate::durable::turn_context::RemindFailure;

impl From<RemindFailure> for ReminderError {
    fn from(failure: RemindFailure) -> Self {
        match failure {
            RemindFailure::Ended => Self::NotDurable,
            RemindFailure::Query => Self::Query,
            RemindFailure::TooMany(failure) => Self::TooMany { detail: failure.detail },
        }
    }
}

impl<A: Handler<M>, M: Message> Call<'_, A, M> {
    /// Adds an idempotency key to the call. While the cluster retains the key, repeated calls with the same
    /// key take effect once, and all of them get the same answer.
    pub fn key(mut self, key: impl AsRef<[u8]>) -> Self
    where
        A: Durable,
    {
        self.key = Some(Arc::from(key.as_ref()));
        self
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl Context<'_> {
    /// Sets a reminder, which makes the actor call itself later. The reminder is part of the running
    /// handler's step. It replaces a reminder of the same name.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use gritmesh_actor::{Context, ReminderError, Schedule, actor, handlers};
    /// # use serde::{Deserialize, Serialize};
    /// #[actor(crate = gritmesh_actor)]
    /// #[derive(Default, Serialize, Deserialize)]
    /// struct Invoice { open: bool }
    ///
    /// #[handlers(crate = gritmesh_actor)]
    /// impl Invoice {
    ///     async fn issue(&mut self, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
    ///         self.open = true;
    ///         let day = Duration::from_secs(24 * 60 * 60);
    ///         ctx.remind("collect", Schedule::after(14 * day).every(day), ctx.this::<Self>().collect())
    ///     }
    ///
    ///     async fn collect(&mut self) { /* … */ }
    ///
    ///     async fn pay(&mut self, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
    ///         self.open = false;
    ///         ctx.cancel_reminder("collect")
    ///     }
    /// }
    /// ```
    ///
    /// # Errors
    /// If the reminder cannot be set. [`ReminderError`] lists the reasons.
    pub fn remind<A: Handler<M> + Durable, M: Message>(
        &self,
        name: &str,
        schedule: Schedule,
        call: Call<'_, A, M>,
    ) -> Result<(), ReminderError> {
        let (address, other) = (self.address(), call.reference.address());
        if address != other {
            return Err(ReminderError::OtherActor { actor: address.to_string(), other: other.to_string() });
        }
        if call.key.is_some() {
            let reason =
                "a reminder needs no idempotency key: each of its calls already runs only once".to_owned();
            return Err(ReminderError::BadArguments { reason });
        }
        let encoded = catch_panic(|| encode_stored(&call.message).map_err(|error| error.to_string()));
        let arguments = encoded.and_then(|encoded| encoded);
        let arguments = arguments.map_err(|reason| ReminderError::BadArguments { reason })?;
        self.remind_method(name, schedule, M::METHOD, arguments)
    }

    /// Sets a reminder that calls a method of this actor by name. `arguments` are a MessagePack array.
    pub(crate) fn remind_method(
        &self,
        name: &str,
        schedule: Schedule,
        method: &str,
        arguments: Vec<u8>,
    ) -> Result<(), ReminderError> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            return Err(ReminderError::BadName { bytes: name.len() });
        }
        if RetriedFiring::read(name).is_some() || name.starts_with('\0') {
            return Err(ReminderError::ReservedName { name: name.to_owned() });
        }
        let every_ms = schedule.every.map(milliseconds);
        if every_ms == Some(0) {
            return Err(ReminderError::TooOften);
        }
        if arguments.len() > REMINDER_ARGUMENTS_BYTES_MAX {
            let reason = format!(
                "they need {} bytes, but may have at most {REMINDER_ARGUMENTS_BYTES_MAX}: keep the data in a \
                 `Map`, and pass its key",
                arguments.len()
            );
            return Err(ReminderError::BadArguments { reason });
        }
        let reminder = ReminderInfo {
            name: name.to_owned(),
            due_unix_ms: match schedule.first {
                First::After(delay) => self.unix_time().0.saturating_add(milliseconds(delay)),
                First::At(time) => time.0,
            },
            every_ms,
            misfire: schedule.misfire,
            method: method.to_owned(),
        };
        self.change_reminder(ReminderChange::Set { reminder, arguments })
    }

    /// Removes a reminder. The removal is part of the running handler's step. It has no effect if there is no
    /// reminder of this name.
    ///
    /// # Errors
    /// If the handler is a query or belongs to a volatile actor, because such a handler makes no step.
    pub fn cancel_reminder(&self, name: &str) -> Result<(), ReminderError> {
        self.change_reminder(ReminderChange::Cancel { name: name.to_owned() })
    }

    /// The reminders of this actor, sorted by name. They include the changes that the running handler has
    /// made. A reminder that does not recur is no longer listed in the handler that it runs.
    ///
    /// # Errors
    /// If the handler does not belong to a durable actor.
    pub fn reminders(&self) -> Result<Vec<ReminderInfo>, ReminderError> {
        self.turn().map(|turn| turn.reminders()).ok_or(ReminderError::NotDurable)
    }

    fn change_reminder(&self, change: ReminderChange) -> Result<(), ReminderError> {
        let turn = self.turn().ok_or(ReminderError::NotDurable)?;
        Ok(turn.remind(change)?)
    }
}
