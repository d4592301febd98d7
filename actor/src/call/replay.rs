//! Tells a caller from outside whether the call ran, or got the recorded answer of an earlier call with the
//! same idempotency key.
//!
//! **Problem.** An answer is sent as plain MessagePack, which has no room for this information.
//!
//! **Design.** A recorded answer gets a prefix: a byte with which no MessagePack value begins. Only answers to callers
//! from outside have the prefix. The node that received the call from outside removes it. A node of an earlier release
//! cannot remove the prefix, but never receives it either: when it forwards a call, it does not say that the call came
//! from outside.

use gritmesh_runtime::{Failure, FailureCode};

/// The only byte with which no MessagePack value begins.
const MARK: u8 = 0xc1;

/// Adds the prefix `MARK` to a recorded answer. A failure gets no prefix if it says that the call did not run, for
/// example because its idempotency key belongs to another call.
pub(crate) fn mark_replay(mut answer: Result<Vec<u8>, Failure>) -> Result<Vec<u8>, Failure> {
    match &mut answer {
        Ok(bytes) => bytes.insert(0, MARK),
        Err(failure) if failure.code.is_not_executed() => {}
        Err(failure) => failure.data.insert(0, MARK),
    }
    answer
}

/// Removes the mark of a recorded answer. Returns whether the answer had the mark.
pub fn take_replay_mark(answer: &mut Result<Vec<u8>, Failure>) -> bool {
    let bytes = match answer {
        Ok(bytes) => bytes,
        Err(failure) => &mut failure.data,
    };
    let is_marked = bytes.first() == Some(&MARK);
    if is_marked {
        bytes.remove(0);
    }
    is_marked
}

/// What a call gets if a request with its idempotency key has succeeded, but the record lacks the answer.
pub fn answer_not_kept() -> Failure {
    // Nodes of all releases recognize this failure by its text.
    let detail = "the message with this key took effect, but its answer was too large to be kept";
    Failure::new(FailureCode::BadAnswer, detail)
}
