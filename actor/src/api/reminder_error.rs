//! The reasons why a reminder cannot be changed.

use serde::{Deserialize, Serialize};

use crate::call::address::NAME_BYTES_MAX;

/// Why a reminder cannot be changed. A handler may return this as its own error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ReminderError {
    /// The context does not belong to a running handler of a durable actor.
    #[error("only a running handler of a durable actor can use reminders")]
    NotDurable,
    /// A query makes no step, so it cannot change reminders.
    #[error("a query cannot change reminders: it only reads")]
    Query,
    /// The reminder would call another actor. An actor can set reminders only for itself.
    #[error("a reminder of {actor} cannot call {other}: create the call with `ctx.this()`")]
    OtherActor {
        /// The actor of the handler.
        actor: String,
        /// The actor that the reminder would call.
        other: String,
    },
    /// The name is empty or too long.
    #[error("the name of a reminder has 1 to {NAME_BYTES_MAX} bytes, not {bytes}")]
    BadName {
        /// The length of the name in bytes.
        bytes: usize,
    },
    /// The name begins with a zero byte, or has the form of the names that nodes give to retried firings.
    #[error("the name {name:?} is reserved: nodes use it for their own records of reminders")]
    ReservedName {
        /// The reserved name that the handler has chosen.
        name: String,
    },
    /// The period is less than a millisecond.
    #[error("a reminder cannot be due more often than every millisecond")]
    TooOften,
    /// The arguments cannot be encoded, or need more than 256 KiB.
    #[error("the arguments of the reminder cannot be encoded: {reason}")]
    BadArguments {
        /// Why the arguments were refused.
        reason: String,
    },
    /// The actor has too many reminders. The turn is rolled back even if the handler ignores this error.
    #[error("{detail}")]
    TooMany {
        /// The limit and how to stay below it.
        detail: String,
    },
}
