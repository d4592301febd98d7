//! What happens to a call or message after its handler has ended. A message or reminder may be retried, or become a
//! dead letter.

use std::time::Duration;

use gritmesh_runtime::{Failure, FailureCode};

use crate::activation::host::step::Draft;
use crate::activation::panics::catch_panic;
use crate::call::invocation_source::InvocationSource;
use crate::call::message::OnError;
use crate::call::replay::mark_replay;
use crate::durable::invocation::HandlerReply;
use crate::durable::state::{DurableState, StateChanges};

/// The largest answer that is recorded for a message from outside. The record shares the 2 MiB of a step in the log
/// with up to 1 MiB of changes, and with the rows of the step's messages.
const OUTSIDE_ANSWER_BYTES_MAX: usize = 512 * 1024;

/// What happens to the state and to the call or message after the handler has ended.
pub(crate) enum TurnOutcome {
    /// The changes become a step, if there are any. The answer is that of the handler.
    Keep(StateChanges),
    /// The state is rolled back. A message is not retried: it counts as processed. The caller gets the failure in this
    /// variant, or the handler's error if the variant holds `None`.
    Refuse(Option<Failure>),
    /// The state is rolled back, and the message becomes a dead letter. Its reason is the failure in this variant, or
    /// the handler's error if the variant holds `None`.
    DeadLetter(Option<Failure>),
    /// The state is rolled back, and the message is retried.
    Retry(Failure),
    /// The state is rolled back, as if the handler had not run.
    Fail(Failure),
    /// The application has panicked, or its state cannot be encoded.
    Panic(String),
}

impl TurnOutcome {
    /// Decides the outcome when a handler has returned an error. A waiting caller receives the error. Without a
    /// waiting caller, the method's `policy` applies. `refused_for` is the time since the first refusal.
    /// `no_retry` says that the handler considers a retry useless.
    pub(crate) fn of_refusal(
        call: &dyn HandlerReply,
        policy: OnError,
        origin: &InvocationSource,
        refused_for: Duration,
        no_retry: bool,
    ) -> Self {
        let (Some(refusals), OnError::Retry(_) | OnError::DeadLetter) = (origin.refusals(), policy) else {
            return Self::Refuse(None);
        };
        let is_terminal = match catch_panic(|| no_retry || call.is_terminal()) {
            Ok(is_terminal) => is_terminal,
            Err(panic) => return Self::Panic(panic),
        };
        let next_wait_ms = match policy {
            OnError::Retry(retries) if !is_terminal => {
                retries.next_wait_ms(refusals.saturating_add(1), refused_for)
            }
            OnError::Retry(_) | OnError::DeadLetter | OnError::Accept => None,
        };
        match next_wait_ms {
            Some(retry_after_ms) => Self::Retry(Failure { retry_after_ms, ..call.refusal() }),
            None => Self::DeadLetter(None),
        }
    }

    /// Adjusts the outcome for a message or reminder, which has no waiting caller. Leaves a call's outcome unchanged.
    ///
    /// If the handler has exceeded a limit, the message becomes a dead letter, because a retry would exceed the
    /// limit again. If the actor has no room for another dead letter, the message is retried until there is
    /// room.
    pub(crate) fn of_delivery(self, origin: &InvocationSource, state: &mut DurableState) -> Self {
        if origin.refusals().is_none() {
            return self;
        }
        match self {
            Self::DeadLetter(instead) | Self::Refuse(instead @ Some(_)) => {
                match state.why_no_letter(origin) {
                    Some(full) => Self::Retry(full),
                    None => Self::DeadLetter(instead),
                }
            }
            outcome => outcome,
        }
    }
}

/// The reply to the node that delivers a message from outside. `None` for any other call or message. If the
/// message becomes a dead letter, the reply is the refusal, marked as a recorded answer. The mark tells the node
/// to store the message as a dead letter instead of retrying it.
pub(crate) fn reply_to_outside(step: &Draft) -> Option<Result<Vec<u8>, Failure>> {
    let InvocationSource::Outside { .. } = &step.origin else { return None };
    Some(step.dead_letter.clone().map_or_else(|| Ok(Vec::new()), |refusal| mark_replay(Err(refusal))))
}

/// The answer that is recorded under the key of a message from outside. Nobody waits for it, so a large one loses its
/// content instead of failing the step. A success stays a success: otherwise a repeated delivery would make a dead
/// letter of a message that has taken effect.
pub(crate) fn record_of_outside(answer: &Result<Vec<u8>, Failure>) -> Result<Vec<u8>, Failure> {
    match answer {
        Ok(bytes) => Ok(if bytes.len() > OUTSIDE_ANSWER_BYTES_MAX { Vec::new() } else { bytes.clone() }),
        Err(failure) if failure.data.len() > OUTSIDE_ANSWER_BYTES_MAX => {
            let what = "the message with this key was refused, and its error was too large to be kept";
            Err(Failure::new(FailureCode::BadAnswer, format!("{what}: {}", failure.detail)))
        }
        Err(failure) => Err(failure.clone()),
    }
}
