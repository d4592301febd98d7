//! The reason why a pair waits, and its failures since the last acknowledgement.

use gritmesh_runtime::{Failure, FailureCode, Instant};

use crate::backoff::Refusals;

/// The reason why a pair waits before it sends again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    No,
    /// The receiver has not processed an earlier message.
    OutOfOrder {
        until: Instant,
    },
    /// The last attempt failed: the receiver was unreachable, refused the message or failed.
    Backoff {
        until: Instant,
        unrouted: bool,
    },
}

/// Failures since the last acknowledgement. Each kind has its own count.
#[derive(Clone, Debug, Default)]
pub(super) struct Streak {
    /// Attempts that did not reach the receiver. Reset when an attempt reaches it, and when routes change.
    pub(super) unrouted: u32,
    /// Attempts that reached the receiver, which refused or failed.
    pub(super) failures: u32,
    pub(super) panics: u32,
    /// Refusals of the first message by its handler.
    pub(super) refusals: Refusals,
    pub(super) timeouts: u32,
    pub(super) out_of_order: u32,
    /// The first message's last failure.
    pub(super) failure: Option<Box<Failure>>,
}

/// Whether the receiver could not be reached, or its node's build cannot run the message. A new leader of the
/// receiver's shard may solve both problems.
pub(super) const fn needs_another_route(code: FailureCode) -> bool {
    matches!(
        code,
        FailureCode::NotDelivered
            | FailureCode::NoQuorum
            | FailureCode::Unknown
            | FailureCode::UnknownType
            | FailureCode::UnknownMethod
            | FailureCode::BadArguments
            | FailureCode::NewerState
            | FailureCode::UnfitState
    )
}
