//! Dead letters: failed messages that are not tried again by themselves.
//!
//! **Problem.** The sender of a message does not wait. If the message is malformed, reaches no node or is refused
//! by its handler, no caller learns of the failure. An operator may search for the message weeks later.
//!
//! **Design.** The node that detects the failure counts it, logs it and keeps the message in memory. It keeps
//! the newest thousand messages. Messages to durable actors are handled differently: their delivery is retried
//! until a build can run them or an operator [skips](super::skips) them. A skipped message becomes a dead letter
//! of its receiver, as does a message that the receiver refuses permanently. Receivers keep their dead letters on
//! disk.

use std::collections::VecDeque;
use std::sync::Arc;

use gritmesh_actor::{DeadLetter, Envelope, Header};
use gritmesh_runtime::{ActorAddress, Clock, Failure, FailureCode, SendError};
use parking_lot::Mutex;

use super::failed_messages::FailedMessages;
use super::log_limit::LogLimit;
use super::skips::Skips;
use super::unreadable::{Unreadable, UnreadableActors};
use crate::metrics::{CodeLabel, Metrics};
use crate::status::DeadLetterStatus;
use crate::wire::{ArchivedWireMessage, WireMessage};

/// The maximum number of dead letters in memory, and their maximum total size in bytes. Above either limit, the
/// oldest ones are dropped.
const KEPT_MAX: usize = 1000;
const KEPT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The maximum size in bytes of the arguments that are kept with a dead letter. Larger arguments are omitted.
const ARGUMENTS_BYTES_MAX: usize = 64 * 1024;

/// Completes calls, and keeps failed messages for operators.
pub(super) struct DeadLetters {
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    failed: FailedMessages,
    letters: Mutex<Letters>,
    unreadable: Mutex<UnreadableActors>,
    pub(super) skips: Skips,
}

/// The kept dead letters, oldest first.
#[derive(Debug, Default)]
struct Letters {
    kept: VecDeque<DeadLetterStatus>,
    bytes: usize,
    failed_lines: LogLimit,
    /// Limits log lines about messages that wait for another build.
    waiting_lines: LogLimit,
    /// Limits log lines about messages that their handlers refuse.
    refused_lines: LogLimit,
    /// Limits log lines about actors whose state this build cannot read.
    unreadable_lines: LogLimit,
}

impl DeadLetters {
    pub(super) fn new(clock: Arc<dyn Clock>, metrics: Arc<Metrics>, failed: FailedMessages) -> Self {
        let (letters, unreadable, skips) = (Mutex::default(), Mutex::default(), Skips::default());
        Self { clock, metrics, failed, letters, unreadable, skips }
    }

    /// Counts and reports failed messages.
    pub(super) const fn failed(&self) -> &FailedMessages {
        &self.failed
    }

    /// Completes a call that an engine has routed.
    pub(super) fn end(&self, envelope: Envelope, result: Result<Vec<u8>, Failure>) {
        self.metrics.outcome(result.as_ref().err().map(|failure| failure.code));
        match result {
            Err(failure) => self.refuse(envelope, failure),
            Ok(_) => envelope.payload.answer(result),
        }
    }

    /// Ends a call or message with a failure, because it has not run. A message becomes a dead letter.
    pub(super) fn refuse(&self, envelope: Envelope, failure: Failure) {
        let Header { address, method, one_way, .. } = &envelope.header;
        if *one_way {
            let arguments = envelope.payload.encode().ok();
            self.add(DeadLetter { address, method, arguments: arguments.as_deref(), failure: &failure });
        }
        envelope.refuse(failure);
    }

    /// Makes a dead letter of a message that the network did not accept.
    pub(super) fn refuse_unsent(&self, body: &[u8], error: &SendError) {
        let Ok(ArchivedWireMessage::Call(call)) = WireMessage::access(body) else { return };
        let Ok(address) = ActorAddress::from_key(&call.key) else { return };
        let failure = Failure::new(FailureCode::NotDelivered, error.to_string());
        let arguments = Some(&*call.arguments);
        self.add(DeadLetter { address: &address, method: &call.method, arguments, failure: &failure });
    }

    /// Counts, logs and keeps a message that failed.
    pub(super) fn add(&self, letter: DeadLetter<'_>) {
        let DeadLetter { address, method, arguments, failure } = letter;
        let code = failure.code.as_str();
        self.failed.dead_letter(address, method, failure);
        let status = DeadLetterStatus {
            time_unix_ms: self.clock.unix_time().0,
            actor: address.to_string(),
            method: method.to_owned(),
            code: code.to_owned(),
            detail: failure.detail.clone(),
            arguments: arguments.filter(|bytes| bytes.len() <= ARGUMENTS_BYTES_MAX).map(<[u8]>::to_vec),
        };
        let mut letters = self.letters.lock();
        letters.keep(status);
        let due = letters.failed_lines.next_line(self.clock.now());
        drop(letters);
        if let Some(suppressed) = due {
            tracing::warn!(
                actor = %address, method, code, detail = failure.detail, suppressed,
                "a message failed, and its sender does not wait for the result"
            );
        }
    }

    /// Records that a message or a reminder for a durable actor stays queued, because this build cannot run it.
    pub(super) fn note_waiting(&self, message: &Header, failure: &Failure) {
        let Header { address, method, .. } = message;
        let code = failure.code.as_str();
        let due = self.letters.lock().waiting_lines.next_line(self.clock.now());
        self.metrics.not_runnable.get_or_create(&CodeLabel { code }).inc();
        if let Some(suppressed) = due {
            tracing::warn!(
                actor = %address, method = %method, code, detail = failure.detail, suppressed,
                "a message is queued, because this build cannot run it: start a build that can, or skip the message with \
                 `gritmesh actor letters skip`"
            );
        }
    }

    /// Records that this build cannot read the state of a durable actor. The state stays unchanged.
    pub(super) fn note_unreadable(&self, actor: &ActorAddress, failure: &Failure) {
        self.unreadable.lock().add(self.clock.unix_time().0, actor, failure.clone());
        let code = failure.code.as_str();
        self.metrics.not_runnable.get_or_create(&CodeLabel { code }).inc();
        let due = self.letters.lock().unreadable_lines.next_line(self.clock.now());
        if let Some(suppressed) = due {
            tracing::warn!(
                %actor, code, detail = failure.detail, suppressed,
                "an actor cannot be activated, because this build cannot read its state: start a build that can"
            );
        }
    }

    /// Records that a durable actor was loaded, so this build can read its state.
    pub(super) fn loaded(&self, actor: &ActorAddress) {
        self.unreadable.lock().remove(actor);
    }

    /// The durable actors whose state this build could not read when they were last called.
    pub(super) fn unreadable(&self) -> Vec<(ActorAddress, Unreadable)> {
        self.unreadable.lock().list()
    }

    /// Records that the handler of a durable actor has refused a message or a reminder. Delivery will be
    /// retried.
    pub(super) fn note_refusal(&self, actor: &ActorAddress, method: &str, failure: &Failure) {
        self.failed.refused(actor, method, failure);
        let due = self.letters.lock().refused_lines.next_line(self.clock.now());
        if let Some(suppressed) = due {
            tracing::warn!(
                %actor, method, detail = failure.detail, suppressed,
                "a handler refused a message, which will be retried"
            );
        }
    }

    /// The kept dead letters, newest first.
    pub(super) fn newest(&self, limit: usize) -> Vec<DeadLetterStatus> {
        self.letters.lock().kept.iter().rev().take(limit).cloned().collect()
    }
}

impl Letters {
    fn keep(&mut self, letter: DeadLetterStatus) {
        self.bytes += bytes_of(&letter);
        self.kept.push_back(letter);
        while self.kept.len() > KEPT_MAX || self.bytes > KEPT_BYTES_MAX {
            let Some(oldest) = self.kept.pop_front() else { return };
            self.bytes -= bytes_of(&oldest);
        }
    }
}

fn bytes_of(letter: &DeadLetterStatus) -> usize {
    let arguments = letter.arguments.as_ref().map_or(0, Vec::len);
    size_of::<DeadLetterStatus>() + letter.actor.len() + letter.method.len() + letter.detail.len() + arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    fn letter(arguments: usize) -> DeadLetterStatus {
        DeadLetterStatus {
            time_unix_ms: 0,
            actor: "counter/a".into(),
            method: "add".into(),
            code: "bad_arguments".into(),
            detail: String::new(),
            arguments: Some(vec![0; arguments]),
        }
    }

    #[test]
    fn the_newest_are_kept() {
        let mut letters = Letters::default();
        for number in 0..=KEPT_MAX {
            letters.keep(letter(number));
        }
        assert_eq!((letters.kept.len(), letters.kept[0].arguments.as_ref().unwrap().len()), (KEPT_MAX, 1));
        for _ in 0..KEPT_MAX {
            letters.keep(letter(ARGUMENTS_BYTES_MAX));
        }
        let bytes: usize = letters.kept.iter().map(bytes_of).sum();
        assert!(bytes == letters.bytes && bytes <= KEPT_BYTES_MAX, "{bytes} {}", letters.bytes);
    }
}
