//! A dead letter as lists show it, and a function that changes the time of a letter inside a command.

use bytes::Bytes;
use gritmesh_runtime::ActorAddress;

use crate::command::{Command, ReminderEntry};
use crate::keys::ID_BYTES;
use crate::rows::{DeadLetterRow, ReminderRow};

/// The position of the time in an encoded [`DeadLetterRow`]: after the version and the id.
const TIME_AT: usize = 1 + ID_BYTES;
/// The size of the length prefix in front of an encoded dead letter from outside.
const LENGTH_BYTES: usize = 4;

/// A dead letter: a message that its receiver refused or could not process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredDeadLetter {
    /// The actor that could not process the message.
    pub receiver: ActorAddress,
    /// The sender; `None` if the message came from outside.
    pub sender: Option<ActorAddress>,
    /// The message's sequence number among the messages from this sender to this receiver. For a message from
    /// outside, see [`PendingReminder::outside_number`](crate::PendingReminder::outside_number).
    pub sequence: u64,
    /// The message's id and the failure. Lists omit the arguments, which may be long.
    pub row: DeadLetterRow,
}

/// Changes the time of the dead letter that a command stores, if there is such a letter. `date` gets the
/// letter's current timestamp and returns the new timestamp, or `None` to keep it.
pub fn date_letter(command: &mut Command, date: impl FnOnce(u64) -> Option<u64>) {
    let Some((row, letter_at)) = stored_letter(command) else { return };
    let at = letter_at + TIME_AT;
    let Some(given) = row.get(at..).and_then(|rest| rest.first_chunk()) else { return };
    if let Some(time) = date(u64::from_le_bytes(*given)) {
        *row = [&row[..at], &time.to_le_bytes(), &row[at + 8..]].concat().into();
    }
}

/// The row with the dead letter that a command stores, and the position of the encoded letter in it.
fn stored_letter(command: &mut Command) -> Option<(&mut Bytes, usize)> {
    match command {
        Command::Step(step) => Some((step.dead_letter.as_mut()?.row.as_mut()?, 0)),
        Command::OutsideMessage { message: ReminderEntry { name, row }, .. } => {
            let row = row.as_mut()?;
            let reminder = ReminderRow::decode(row.clone()).ok()?;
            let letter_at = row.len() - reminder.arguments.len() + LENGTH_BYTES;
            reminder.is_dead_letter(name).then_some((row, letter_at))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::{Failure, FailureCode};

    use super::*;
    use crate::keys::ActorKey;
    use crate::outside::OutsideMessage;

    #[test]
    fn only_the_time_of_a_letter_from_outside_changes() {
        let alice = ActorKey::of(&"account/alice".parse().unwrap());
        let (key, method, arguments) = ("key".into(), "pay".into(), Bytes::from_static(b"\x90"));
        let mut stored =
            OutsideMessage { arrived_ns: 1, key, delay_ms: 0, method, arguments }.keep(alice.clone());
        let Command::OutsideMessage { message, .. } = &stored else { panic!("{stored:?}") };
        let waiting = message.pending(&alice).unwrap().unwrap();
        date_letter(&mut stored, |_| panic!("the message is no letter yet"));
        let letter = |time_ms| waiting.to_dead_letter(&Failure::new(FailureCode::ActorError, "no"), time_ms);
        let mut dated = letter(7);
        date_letter(&mut dated, |given| (given > 7).then_some(0));
        assert_eq!(dated, letter(7));
        date_letter(&mut dated, |given| Some(given + 5));
        assert_eq!(dated, letter(12));
    }
}
