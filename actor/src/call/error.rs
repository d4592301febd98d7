//! The reasons why a call has no answer.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::call::failure::{Failure, FailureCode};

/// Why a call has no answer. [`CallError::is_retryable`] says whether the caller can retry the call.
///
/// A handler that calls other actors can include this error in its own:
///
/// ```
/// # use serde::{Deserialize, Serialize};
/// #[derive(Debug, Serialize, Deserialize, thiserror::Error)]
/// enum OrderError {
///     #[error("the seat is taken")]
///     Taken,
///     #[error("the payment has no answer")]
///     Payment(#[from] gritmesh_actor::CallError),
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum CallError<E = NoError> {
    /// The handler ran and returned an error.
    #[error("{0}")]
    Failed(E),
    /// The call definitely did not run and can be retried.
    #[error("not delivered: {detail}")]
    NotDelivered {
        /// What prevented the delivery.
        detail: String,
    },
    /// The call may have run: its deadline passed or the connection broke while the answer was outstanding. Or its
    /// step was refused after its handler had called other actors.
    #[error("unknown outcome: {detail}")]
    Unknown {
        /// Which deadline has passed, or which connection has broken.
        detail: String,
    },
    /// The answer to a query did not arrive. The query may have run, but it changed nothing and can be
    /// retried.
    #[error("no answer: {detail}")]
    NoAnswer {
        /// Why no answer has arrived.
        detail: String,
    },
    /// A queue on the way was full, so the call did not run.
    #[error("overloaded: {detail}")]
    Overloaded {
        /// Which queue.
        detail: String,
        /// How long to wait before a retry.
        retry_after: Duration,
    },
    /// The call would have waited for itself, so it did not run.
    #[error("deadlock: {cycle}")]
    Deadlock {
        /// The actors that would wait for each other, as `a -> b -> a`.
        cycle: String,
    },
    /// No majority of the replicas of the actor's shard can be reached, so the call did not run.
    #[error("no quorum: {detail}")]
    NoQuorum {
        /// Which shard.
        detail: String,
    },
    /// The disk of the shard's leader is full, so nothing was changed. Queries still work.
    #[error("disk full: {detail}")]
    DiskFull {
        /// Which disk.
        detail: String,
    },
    /// The actor is paused until an operator resumes it, so the call did not run.
    #[error("paused: {detail}")]
    Paused {
        /// Why it is paused.
        detail: String,
    },
    /// The idempotency key belongs to another call, so this call did not run. Call again with a new key.
    #[error("key reused: {detail}")]
    KeyReused {
        /// Describes the other request that has used the key.
        detail: String,
    },
    /// A newer build has written the actor's state, and no node has a build that can read it. The call did not
    /// run.
    #[error("newer state: {detail}")]
    NewerState {
        /// The versions of the state and of the build.
        detail: String,
    },
    /// The call did not run. For example, the method does not exist, the arguments do not match, or the actor
    /// cannot be loaded.
    #[error("{}: {detail}", code.as_str())]
    Refused {
        /// The stable code of the reason.
        code: FailureCode,
        /// What exactly is wrong, such as the name of a missing method.
        detail: String,
    },
    /// The handler panicked.
    #[error("the handler panicked: {detail}")]
    Panicked {
        /// The panic's message.
        detail: String,
    },
    /// The node stopped the handler of a sandboxed actor, which exceeded a limit or aborted. Its changes are undone.
    #[error("{}: {detail}", code.as_str())]
    Stopped {
        /// The stable code of the reason.
        code: FailureCode,
        /// Which limit the handler exceeded, or the message with which it aborted.
        detail: String,
    },
    /// The caller has no usable answer, and the call may or may not have changed something. The answer cannot be
    /// decoded, or the call, its step or its answer is too large.
    #[error("{}: {detail}", code.as_str())]
    AnswerLost {
        /// The stable code of the reason.
        code: FailureCode,
        /// What is too large, or cannot be decoded.
        detail: String,
    },
}

impl<E> CallError<E> {
    /// The stable error code.
    pub const fn code(&self) -> FailureCode {
        match self {
            Self::Failed(_) => FailureCode::ActorError,
            Self::NotDelivered { .. } => FailureCode::NotDelivered,
            Self::Unknown { .. } => FailureCode::Unknown,
            Self::NoAnswer { .. } => FailureCode::NoAnswer,
            Self::Overloaded { .. } => FailureCode::Overloaded,
            Self::Deadlock { .. } => FailureCode::Deadlock,
            Self::NoQuorum { .. } => FailureCode::NoQuorum,
            Self::DiskFull { .. } => FailureCode::DiskFull,
            Self::Paused { .. } => FailureCode::Paused,
            Self::KeyReused { .. } => FailureCode::KeyReused,
            Self::NewerState { .. } => FailureCode::NewerState,
            Self::Refused { code, .. } | Self::Stopped { code, .. } | Self::AnswerLost { code, .. } => *code,
            Self::Panicked { .. } => FailureCode::Panicked,
        }
    }

    /// Whether the call definitely changed nothing and may succeed on a retry. If a call may have changed
    /// something, only an [idempotency key](crate::Call::key) makes a retry safe.
    ///
    /// Limit the number of retries. In a handler, all calls fail once the deadline of its own caller has passed.
    pub const fn is_retryable(&self) -> bool {
        self.code().is_retryable()
    }

    /// How long to wait before a retry, if the failure says so.
    pub const fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Overloaded { retry_after, .. } if !retry_after.is_zero() => Some(*retry_after),
            _ => None,
        }
    }

    /// Whether the handler definitely did not run, so that a retry cannot run it twice.
    pub const fn is_not_executed(&self) -> bool {
        self.code().is_not_executed()
    }
}

impl<E: fmt::Display> CallError<E> {
    pub(crate) fn to_failure(&self) -> Failure {
        let code = self.code();
        match self {
            Self::Overloaded { detail, retry_after } => {
                let retry_after_ms = u32::try_from(retry_after.as_millis()).unwrap_or(u32::MAX);
                Failure { retry_after_ms, ..Failure::new(code, detail) }
            }
            Self::NotDelivered { detail }
            | Self::Unknown { detail }
            | Self::NoAnswer { detail }
            | Self::Deadlock { cycle: detail }
            | Self::NoQuorum { detail }
            | Self::DiskFull { detail }
            | Self::Paused { detail }
            | Self::KeyReused { detail }
            | Self::NewerState { detail }
            | Self::Refused { detail, .. }
            | Self::Panicked { detail }
            | Self::Stopped { detail, .. }
            | Self::AnswerLost { detail, .. } => Failure::new(code, detail),
            Self::Failed(error) => Failure::new(code, error.to_string()),
        }
    }
}

impl<E> From<Failure> for CallError<E> {
    fn from(failure: Failure) -> Self {
        let Failure { code, detail, retry_after_ms, .. } = failure;
        match code {
            FailureCode::NotDelivered => Self::NotDelivered { detail },
            FailureCode::Unknown => Self::Unknown { detail },
            FailureCode::NoAnswer => Self::NoAnswer { detail },
            FailureCode::Overloaded => {
                Self::Overloaded { detail, retry_after: Duration::from_millis(u64::from(retry_after_ms)) }
            }
            FailureCode::Deadlock => Self::Deadlock { cycle: detail },
            FailureCode::Panicked => Self::Panicked { detail },
            FailureCode::NoQuorum => Self::NoQuorum { detail },
            FailureCode::DiskFull => Self::DiskFull { detail },
            FailureCode::Paused => Self::Paused { detail },
            FailureCode::KeyReused => Self::KeyReused { detail },
            FailureCode::NewerState => Self::NewerState { detail },
            FailureCode::UnknownType
            | FailureCode::UnknownMethod
            | FailureCode::BadArguments
            | FailureCode::BadAddress
            | FailureCode::ActivationFailed
            | FailureCode::OutOfOrder
            | FailureCode::UnfitState
            | FailureCode::NotFound
            | FailureCode::BrokenHistory => Self::Refused { code, detail },
            FailureCode::FuelExhausted
            | FailureCode::MemoryExceeded
            | FailureCode::Trapped
            | FailureCode::Aborted => Self::Stopped { code, detail },
            FailureCode::TooLarge | FailureCode::ActorError | FailureCode::BadAnswer => {
                Self::AnswerLost { code, detail }
            }
        }
    }
}

/// The error of methods that never fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoError {}

impl fmt::Display for NoError {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {}
    }
}

impl Error for NoError {}

/// Why an actor could not be activated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct ActivationError {
    reason: String,
}

impl ActivationError {
    /// An error with a reason for the caller.
    pub fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_keeps_the_code_and_the_detail_of_its_failure() {
        for code in FailureCode::ALL {
            let failure = Failure::new(code, "why");
            let error = CallError::<NoError>::from(failure.clone());
            assert_eq!((error.code(), error.to_failure()), (code, failure));
            let bytes = crate::call::codec::encode(&error).unwrap();
            assert_eq!(crate::call::codec::decode::<CallError>(&bytes).unwrap(), error);
        }
    }
}
