//! How actors of the load fail: they refuse or panic.

use gritmesh_actor::{CallError, ReminderError, StateError};

/// The error with which a durable actor of the load refuses a call or message.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, thiserror::Error)]
pub(crate) enum Refusal {
    /// The operation asked for a refusal.
    #[error("as instructed")]
    #[serde(rename = "Mood")]
    Requested,
    #[error("{balance} is not enough")]
    Short { balance: u64 },
    #[error("{code}: {detail}")]
    Call { code: String, detail: String },
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Reminder(#[from] ReminderError),
}

impl<E: std::fmt::Display> From<CallError<E>> for Refusal {
    fn from(error: CallError<E>) -> Self {
        Self::Call { code: error.code().as_str().into(), detail: error.to_string() }
    }
}

/// Panics without printing a message. Such panics are part of the load, and so frequent that their messages would hide
/// those of unexpected panics.
pub(super) fn panic_quietly(words: &'static str) -> ! {
    std::panic::resume_unwind(Box::new(words))
}
