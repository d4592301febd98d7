//! All ways in which a call can fail, as nodes report them.

use serde::{Deserialize, Serialize};

/// The failure of an operation that the node performed for the guest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {detail}", code.as_str())]
pub(crate) struct Failure {
    pub(crate) code: FailureCode,
    /// A human-readable description in one sentence.
    pub(crate) detail: String,
    /// For [`FailureCode::ActorError`], the application's error as MessagePack. Otherwise empty.
    pub(crate) data: Vec<u8>,
    /// The delay before a retry, in milliseconds. Zero if unknown.
    pub(crate) retry_after_ms: u32,
}

impl Failure {
    pub(crate) fn new(code: FailureCode, detail: impl Into<String>) -> Self {
        Self { code, detail: detail.into(), data: Vec::new(), retry_after_ms: 0 }
    }
}

/// Declares the codes with their texts, in the same order as in the crate `gritmesh-runtime`.
macro_rules! codes {
    ($($(#[$attribute:meta])* $code:ident = $text:literal,)*) => {
        /// The kinds of failures.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum FailureCode {
            $($(#[$attribute])* #[serde(rename = $text)] $code,)*
        }

        impl FailureCode {
            /// Every code, for tables and documentation.
            pub const ALL: [Self; 27] = [$(Self::$code),*];

            /// The code in problem documents, logs and metrics. It never changes.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$code => $text,)*
                }
            }
        }
    };
}

codes! {
    /// The call did not run. A retry is safe.
    NotDelivered = "not_delivered",
    /// The call may have run: the deadline passed or the connection was lost before the answer arrived.
    Unknown = "unknown_outcome",
    /// A bounded queue between caller and actor was full. The call did not run.
    Overloaded = "overloaded",
    /// The call would wait for itself (a cycle of calls). It did not run.
    Deadlock = "deadlock",
    /// No node of the cluster hosts the type. The call did not run.
    UnknownType = "unknown_type",
    /// The type has no such method. The call did not run.
    UnknownMethod = "unknown_method",
    /// The arguments do not match the method. The call did not run.
    BadArguments = "bad_arguments",
    /// The address is malformed. The call did not run.
    BadAddress = "bad_address",
    /// The actor could not be activated. The call did not run.
    ActivationFailed = "activation_failed",
    /// The arguments, the answer or the changes of the actor are too large. The handler may have run.
    TooLarge = "too_large",
    /// The handler panicked. It ran in part.
    Panicked = "panicked",
    /// The handler ran and returned its own error.
    ActorError = "actor_error",
    /// The caller could not decode the answer. The handler ran.
    BadAnswer = "bad_answer",
    /// The shard has no reachable majority of its replicas. The call did not run.
    NoQuorum = "no_quorum",
    /// The disk of the shard's leader is full, or the disks of too many of its replicas are. Nothing was
    /// changed.
    DiskFull = "disk_full",
    /// The actor is paused, because it kept failing or because an operator paused it. The call did not run.
    Paused = "paused",
    /// A message between durable actors overtook an earlier message. It did not run. The sender sends it
    /// again.
    OutOfOrder = "early",
    /// The answer to a query did not arrive. Queries change nothing, so a retry is safe.
    NoAnswer = "no_answer",
    /// The idempotency key belongs to an earlier call with another method or other arguments.
    KeyReused = "key_reused",
    /// A newer build has written the actor's state, and no reachable build can read it. The call did not run.
    NewerState = "newer_state",
    /// The actor's stored state does not match its type in this build, or could not be migrated.
    UnfitState = "unfit_state",
    /// The subject of a request does not exist. Nothing was changed.
    NotFound = "not_found",
    /// A request needs a part of the actor's history that is damaged or cannot be read.
    BrokenHistory = "broken_history",
    /// The handler of a sandboxed actor computed for too long, and was stopped.
    FuelExhausted = "fuel_exhausted",
    /// The handler of a sandboxed actor needed more memory than its type may have, and was stopped.
    MemoryExceeded = "memory_exceeded",
    /// The handler of a sandboxed actor did something invalid, such as a division by zero, and was stopped.
    Trapped = "trapped",
    /// The handler of a sandboxed actor gave up, for example because it panicked.
    Aborted = "aborted",
}

impl FailureCode {
    /// The code with this text. `None` for a code that only newer nodes know.
    pub(crate) fn from_text(text: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|code| code.as_str() == text)
    }

    /// Whether the handler certainly did not run, so that a retry cannot run it twice.
    pub const fn is_not_executed(self) -> bool {
        !matches!(
            self,
            Self::Unknown
                | Self::TooLarge
                | Self::Panicked
                | Self::ActorError
                | Self::BadAnswer
                | Self::NoAnswer
                | Self::FuelExhausted
                | Self::MemoryExceeded
                | Self::Trapped
                | Self::Aborted
        )
    }

    /// Whether the call certainly changed nothing and a retry may succeed.
    pub const fn is_retryable(self) -> bool {
        matches!(
            self,
            Self::NotDelivered
                | Self::Overloaded
                | Self::ActivationFailed
                | Self::NoQuorum
                | Self::DiskFull
                | Self::NoAnswer
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_is_found_by_its_text() {
        for code in FailureCode::ALL {
            assert_eq!(FailureCode::from_text(code.as_str()), Some(code));
            assert!(
                code.is_not_executed() || code == FailureCode::NoAnswer || !code.is_retryable(),
                "{code:?}"
            );
        }
        assert_eq!(FailureCode::from_text("of the next release"), None);
    }
}
