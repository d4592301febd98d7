//! The idempotency key of a replay: a call that runs the message of a dead letter again.
//!
//! **Problem.** The letter must be deleted exactly when its message has run. If a separate command deleted it, a node
//! could stop in between, and the message could run again after its recorded answer has expired.
//!
//! **Design.** The step that runs the message also deletes the letter. To the receiver, a replay is an ordinary call
//! with an idempotency key, so the key names the letter:
//!
//! ```text
//! mark │ number, 16 hexadecimal digits │ length of the sender, 3 digits │ sender │ key of the answer
//! ```
//!
//! A message from outside has no sender. The answer is recorded under the last part of the key. That part may be the
//! client's own idempotency key for the message.
//!
//! **Deliberately absent.** Protection against native application code that forges a replay key. Clients cannot forge
//! one: their keys contain only printable characters, and the mark contains zero bytes. Guests cannot either:
//! `gritmesh_actor` has a copy of the mark, and refuses their keys that begin with it.

use gritmesh_runtime::{ActorAddress, Reads};

use crate::command::{DeadLetterEntry, ReminderEntry};
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::keys::{self, ActorKey};
use crate::outside::letter_from_outside;

const MARK: &str = "\0replay\0";
const NUMBER_DIGITS: usize = 16;
const LENGTH_DIGITS: usize = 3;

/// The idempotency key of a replay. `sender` is `None` if the message came from outside. The answer is recorded under
/// `key`.
pub fn replay_key(sender: Option<&ActorAddress>, number: u64, key: &str) -> String {
    let sender = sender.map_or("", ActorAddress::as_key);
    format!("{MARK}{number:0NUMBER_DIGITS$x}{:0LENGTH_DIGITS$x}{sender}{key}", sender.len())
}

/// Identifies the dead letter that a call replays.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ReplayedLetter {
    /// The sender of the message; `None` if the message came from outside.
    sender: Option<ActorAddress>,
    number: u64,
}

/// The change by which a step deletes a dead letter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LetterDeletion {
    /// The letter of a message from an actor, or of a reminder.
    FromActor(DeadLetterEntry),
    FromOutside(ReminderEntry),
}

/// Splits the idempotency key of a replay into the letter and the key under which the answer is recorded. Any other key
/// is returned as it is.
pub(crate) fn split_key(key: &[u8]) -> (Option<ReplayedLetter>, &[u8]) {
    match read(key) {
        Some((letter, own)) => (Some(letter), own),
        None => (None, key),
    }
}

fn read(key: &[u8]) -> Option<(ReplayedLetter, &[u8])> {
    let text = std::str::from_utf8(key.strip_prefix(MARK.as_bytes())?).ok()?;
    let (number, rest) = text.split_at_checked(NUMBER_DIGITS)?;
    let (length, rest) = rest.split_at_checked(LENGTH_DIGITS)?;
    let (sender, own) = rest.split_at_checked(usize::from_str_radix(length, 16).ok()?)?;
    let sender = match sender {
        "" => None,
        sender => Some(ActorAddress::from_key(sender).ok()?),
    };
    Some((ReplayedLetter { sender, number: u64::from_str_radix(number, 16).ok()? }, own.as_bytes()))
}

impl ReplayedLetter {
    /// The change that deletes the letter; `None` if the disk does not have it.
    pub(crate) fn deletion(
        &self,
        receiver: &ActorAddress,
        reads: &dyn Reads,
    ) -> Result<Option<LetterDeletion>, ShardStateError> {
        let Some(sender) = &self.sender else {
            return match letter_from_outside(reads, receiver, self.number) {
                Ok(letter) => Ok(Some(LetterDeletion::FromOutside(letter.deletion()))),
                Err(ShardStateError::NotFound) => Ok(None),
                Err(error) => Err(error),
            };
        };
        let (sender, sequence) = (ActorKey::of(sender), self.number);
        let key = keys::dead_letter(&ActorKey::of(receiver), &sender, sequence);
        let is_there = reads.get(disk_tables::DEAD_LETTER, &key)?.is_some();
        Ok(is_there.then_some(LetterDeletion::FromActor(DeadLetterEntry { sender, sequence, row: None })))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_key_names_its_letter() {
        let alice: ActorAddress = "acme:account/alice".parse().unwrap();
        for (sender, number) in [(Some(alice), 7), (None, 1_767_225_600_000_000)] {
            let key = replay_key(sender.as_ref(), number, "invoice 17");
            let letter = ReplayedLetter { sender, number };
            assert_eq!(split_key(key.as_bytes()), (Some(letter), &b"invoice 17"[..]));
        }
        for other in [&b"invoice 17"[..], b"", b"\0replay\0", b"\0replay\x000000000000000007ffff"] {
            assert_eq!(split_key(other), (None, other));
        }
    }

    proptest! {
        #[test]
        fn no_key_panics(rest in prop::collection::vec(any::<u8>(), 0..40)) {
            let _ = split_key(&[MARK.as_bytes(), &rest].concat());
        }
    }
}
