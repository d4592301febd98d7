//! Reminders: durable timers. When a reminder is due, it sends a message to the actor that set it.

use crate::activation::reminder_info::ReminderInfo;
use crate::api::actor::{Durable, Handler};
use crate::api::call::Call;
use crate::api::context::Context;
use crate::api::reminder_error::ReminderError;
use crate::api::schedule::{First, Schedule};
use crate::call::address::NAME_BYTES_MAX;
use crate::call::failure::{Failure, FailureCode};
use crate::call::message::{Message, encode_stored};
use crate::frames::{Bytes, ReminderFrame, milliseconds};
use crate::node;

impl From<Failure> for ReminderError {
    fn from(Failure { code, detail, .. }: Failure) -> Self {
        match code {
            FailureCode::BadArguments => Self::BadArguments { reason: detail },
            _ => Self::TooMany { detail },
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
        self.key = Some(key.as_ref().to_vec());
        self
    }
}

impl Context<'_> {
    /// Sets a reminder, which makes the actor call itself later. The reminder is part of the running
    /// handler's step. It replaces a reminder of the same name.
    ///
    /// # Errors
    /// If the reminder cannot be set. [`ReminderError`] lists the reasons.
    pub fn remind<A: Handler<M> + Durable, M: Message>(
        &self,
        name: &str,
        schedule: Schedule,
        call: Call<'_, A, M>,
    ) -> Result<(), ReminderError> {
        self.check_change()?;
        let (address, other) = (self.address(), call.reference.address());
        if address != other {
            return Err(ReminderError::OtherActor { actor: address.to_string(), other: other.to_string() });
        }
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            return Err(ReminderError::BadName { bytes: name.len() });
        }
        if call.key.is_some() {
            let reason =
                "a reminder needs no idempotency key: each of its calls already runs only once".to_owned();
            return Err(ReminderError::BadArguments { reason });
        }
        let every_ms = schedule.every.map(milliseconds);
        if every_ms == Some(0) {
            return Err(ReminderError::TooOften);
        }
        let arguments = encode_stored(&call.message);
        let arguments =
            arguments.map_err(|error| ReminderError::BadArguments { reason: error.to_string() })?;
        let (after_ms, at_unix_ms) = match schedule.first {
            First::After(delay) => (Some(milliseconds(delay)), None),
            First::At(time) => (None, Some(time.0)),
        };
        let (misfire, method, arguments) = (schedule.misfire, M::METHOD, Bytes(&arguments));
        Ok(node::remind(&ReminderFrame { name, method, arguments, after_ms, at_unix_ms, every_ms, misfire })?)
    }

    /// Removes a reminder. The removal is part of the running handler's step. It has no effect if there is no
    /// reminder of this name.
    ///
    /// # Errors
    /// If the handler is a query or belongs to a volatile actor, because such a handler makes no step.
    pub fn cancel_reminder(&self, name: &str) -> Result<(), ReminderError> {
        self.check_change()?;
        Ok(node::cancel_reminder(name)?)
    }

    /// The reminders of this actor, sorted by name. They include the changes that the running handler has
    /// made. A reminder that does not recur is no longer listed in the handler that it runs.
    ///
    /// # Errors
    /// If the handler does not belong to a durable actor.
    pub fn reminders(&self) -> Result<Vec<ReminderInfo>, ReminderError> {
        match self.turn().is_durable {
            true => Ok(node::decoded(&node::reminders()?)?),
            false => Err(ReminderError::NotDurable),
        }
    }

    fn check_change(&self) -> Result<(), ReminderError> {
        match (self.turn().is_durable, self.turn().is_query) {
            (false, _) => Err(ReminderError::NotDurable),
            (true, true) => Err(ReminderError::Query),
            (true, false) => Ok(()),
        }
    }
}
