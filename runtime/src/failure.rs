//! All ways in which a call can fail, as nodes report them to each other.

use rkyv::{Archive, Deserialize, Serialize};

/// Why a call failed. The code is stable for programs, the detail is for people.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize, thiserror::Error)]
#[error("{}: {detail}", code.as_str())]
pub struct Failure {
    /// The kind of failure. It tells whether the handler may have run.
    pub code: FailureCode,
    /// One sentence for a person.
    pub detail: String,
    /// For [`FailureCode::ActorError`], the application's error as MessagePack. Otherwise empty.
    pub data: Vec<u8>,
    /// The delay before a retry, in milliseconds. Zero if unknown.
    pub retry_after_ms: u32,
}

/// Longest detail of a failure. Details are part of answers, logs and dead letters, and may quote the input
/// of a caller.
const DETAIL_BYTES_MAX: usize = 4096;

impl Failure {
    /// A failure without data. A detail of more than 4 KiB is truncated.
    pub fn new(code: FailureCode, detail: impl Into<String>) -> Self {
        let mut detail = detail.into();
        if detail.len() > DETAIL_BYTES_MAX {
            detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX));
            detail.push('…');
        }
        Self { code, detail, data: Vec::new(), retry_after_ms: 0 }
    }
}

/// The kinds of [`Failure`].
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
)]
#[serde(rename_all = "snake_case")]
#[repr(u8)]
pub enum FailureCode {
    /// The call did not run. A retry is safe.
    NotDelivered,
    /// The call may have run: the deadline passed or the connection was lost before the answer arrived.
    #[serde(rename = "unknown_outcome")]
    Unknown,
    /// A bounded queue between caller and actor was full. The call did not run.
    Overloaded,
    /// The call would wait for itself (a cycle of calls). It did not run.
    Deadlock,
    /// No node of the cluster hosts the type. The call did not run.
    UnknownType,
    /// The type has no such method. The call did not run.
    UnknownMethod,
    /// The arguments do not match the method. The call did not run.
    BadArguments,
    /// The address is malformed. The call did not run.
    BadAddress,
    /// The actor could not be activated. The call did not run.
    ActivationFailed,
    /// The arguments, the answer or the changes of the actor are too large. The handler may have run.
    TooLarge,
    /// The handler panicked. It ran in part.
    Panicked,
    /// The handler ran and returned its own error.
    ActorError,
    /// The caller could not decode the answer. The handler ran.
    BadAnswer,
    /// The shard has no reachable majority of its replicas. The call did not run.
    NoQuorum,
    /// The disk of the shard's leader is full, or the disks of too many of its replicas are. Nothing was
    /// changed.
    DiskFull,
    /// The actor is paused, because it kept failing or because an operator paused it. The call did not run.
    Paused,
    /// A message between durable actors overtook an earlier message. It did not run. The sender sends it
    /// again.
    #[serde(rename = "early")]
    OutOfOrder,
    /// The answer to a query did not arrive. The query may have run, but queries change nothing, so a retry
    /// is safe.
    NoAnswer,
    /// The idempotency key belongs to an earlier call with another method or other arguments. This call did
    /// not run.
    KeyReused,
    /// A newer build has written the actor's state, and this node's build cannot read it. The call did not
    /// run.
    NewerState,
    /// The actor's stored state does not match its type in this build, or could not be migrated. The call did
    /// not run.
    UnfitState,
    /// The subject of an administrative request, such as a step or a dead letter, does not exist. Nothing was
    /// changed.
    NotFound,
    /// An administrative request needs a part of the actor's history that is damaged or cannot be read. Nothing
    /// was changed.
    BrokenHistory,
    /// The handler of a sandboxed actor computed for too long, and was stopped.
    FuelExhausted,
    /// The handler of a sandboxed actor needed more memory than its type may have, and was stopped.
    MemoryExceeded,
    /// The handler of a sandboxed actor did something invalid, such as a division by zero, and was stopped.
    Trapped,
    /// The handler of a sandboxed actor aborted itself, for example because it panicked.
    Aborted,
}

impl FailureCode {
    /// Every code, for tables and documentation.
    pub const ALL: [Self; 27] = [
        Self::NotDelivered,
        Self::Unknown,
        Self::Overloaded,
        Self::Deadlock,
        Self::UnknownType,
        Self::UnknownMethod,
        Self::BadArguments,
        Self::BadAddress,
        Self::ActivationFailed,
        Self::TooLarge,
        Self::Panicked,
        Self::ActorError,
        Self::BadAnswer,
        Self::NoQuorum,
        Self::DiskFull,
        Self::Paused,
        Self::OutOfOrder,
        Self::NoAnswer,
        Self::KeyReused,
        Self::NewerState,
        Self::UnfitState,
        Self::NotFound,
        Self::BrokenHistory,
        Self::FuelExhausted,
        Self::MemoryExceeded,
        Self::Trapped,
        Self::Aborted,
    ];

    /// The name of the code in HTTP problem documents, logs and metrics. It never changes.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NotDelivered => "not_delivered",
            Self::Unknown => "unknown_outcome",
            Self::Overloaded => "overloaded",
            Self::Deadlock => "deadlock",
            Self::UnknownType => "unknown_type",
            Self::UnknownMethod => "unknown_method",
            Self::BadArguments => "bad_arguments",
            Self::BadAddress => "bad_address",
            Self::ActivationFailed => "activation_failed",
            Self::TooLarge => "too_large",
            Self::Panicked => "panicked",
            Self::ActorError => "actor_error",
            Self::BadAnswer => "bad_answer",
            Self::NoQuorum => "no_quorum",
            Self::DiskFull => "disk_full",
            Self::Paused => "paused",
            Self::OutOfOrder => "early",
            Self::NoAnswer => "no_answer",
            Self::KeyReused => "key_reused",
            Self::NewerState => "newer_state",
            Self::UnfitState => "unfit_state",
            Self::NotFound => "not_found",
            Self::BrokenHistory => "broken_history",
            Self::FuelExhausted => "fuel_exhausted",
            Self::MemoryExceeded => "memory_exceeded",
            Self::Trapped => "trapped",
            Self::Aborted => "aborted",
        }
    }

    /// Whether the handler certainly did not run, so that a retry cannot run it twice.
    pub const fn is_not_executed(self) -> bool {
        match self {
            Self::NotDelivered
            | Self::Overloaded
            | Self::Deadlock
            | Self::UnknownType
            | Self::UnknownMethod
            | Self::BadArguments
            | Self::BadAddress
            | Self::ActivationFailed
            | Self::NoQuorum
            | Self::DiskFull
            | Self::Paused
            | Self::OutOfOrder
            | Self::KeyReused
            | Self::NewerState
            | Self::UnfitState
            | Self::NotFound
            | Self::BrokenHistory => true,
            Self::Unknown
            | Self::TooLarge
            | Self::Panicked
            | Self::ActorError
            | Self::BadAnswer
            | Self::NoAnswer
            | Self::FuelExhausted
            | Self::MemoryExceeded
            | Self::Trapped
            | Self::Aborted => false,
        }
    }

    /// Whether the call certainly changed nothing, so that a retry cannot apply a change twice.
    pub const fn has_no_effect(self) -> bool {
        self.is_not_executed() || matches!(self, Self::NoAnswer)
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

    /// The code to report if the call was a query. A query changes nothing, so an unknown outcome becomes
    /// [`Self::NoAnswer`], after which a retry is safe.
    #[must_use]
    pub const fn for_query(self) -> Self {
        match self {
            Self::Unknown => Self::NoAnswer,
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde::de::IntoDeserializer;
    use serde::de::value::{Error as ValueError, StrDeserializer};

    use super::*;

    #[test]
    fn a_call_with_possible_effects_is_not_retryable() {
        for code in FailureCode::ALL {
            assert!(code.has_no_effect() || !code.is_retryable(), "{code:?}");
        }
    }

    #[test]
    fn every_code_is_listed_with_its_name_in_json() {
        let no_code: StrDeserializer<'_, ValueError> = "?".into_deserializer();
        let refusal = <FailureCode as serde::Deserialize>::deserialize(no_code).unwrap_err().to_string();
        let names = FailureCode::ALL.map(|code| format!("`{}`", code.as_str()));
        assert_eq!(refusal, format!("unknown variant `?`, expected one of {}", names.join(", ")));
    }

    #[test]
    fn codes_are_distinct() {
        let mut codes: Vec<&str> = FailureCode::ALL.iter().map(|code| code.as_str()).collect();
        codes.sort_unstable();
        codes.dedup();
        assert_eq!(codes.len(), FailureCode::ALL.len());
    }
}
