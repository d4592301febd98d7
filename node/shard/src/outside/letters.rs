//! Dead letters from outside: client messages that the receiving actor has permanently refused.
//!
//! **Problem.** The keys of the table DeadLetter name the actor that sent the message, but a client is not an
//! actor. Replicas of the previous release must store the letter too, although they refuse log entries with
//! commands that they do not know.
//!
//! **Design.** The letter replaces the message's own row in the table Reminder. It uses the same command that
//! stores and deletes messages from outside. The row is never due, so an older release keeps it and does
//! nothing with it:
//!
//! ```text
//! message   due time │ .. │ no step         │ method │ arguments
//! letter    never    │ .. │ the letter's id │ method │ length u32, DeadLetterRow, arguments
//! ```
//!
//! A leader keeps the letters of its shard in memory with its reminders, but without the arguments.
//!
//! **Deliberately absent.** A search for an earlier letter of the same message. If a client sends a message again under
//! its key, both copies may become letters. The letters have the same id, so their replays run the message only once.
//! After a refused replay, that holds only because the successful one deletes the other letters in a second step.
//! Equal messages of different clients have the same id, too, so a replay also compares their principals.

use std::ops::Range;

use bytes::Bytes;
use gritmesh_actor::{InvocationSource, MisfirePolicy, Principal, request_hash};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Reads};
use gritmesh_store::{ObjectId, ObjectKind};

use super::row::{MARK, NS_PER_NUMBER, ORDER_DIGITS, key_of, number_of, outside_origin};
use crate::command::{Command, ReminderEntry};
use crate::dead_letter::StoredDeadLetter;
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::flat::{Reader, Write};
use crate::keys::{self, ActorKey};
use crate::reminders::reminder::PendingReminder;
use crate::rows::{DeadLetterRow, IdempotencyRow, ReminderRow};

/// The due time in the row of a dead letter. It is never reached, so the row never fires.
const NEVER: u64 = u64::MAX;

/// Number of rows in one read. Each may have arguments of some megabytes.
const ROWS_AT_ONCE: usize = 8;

/// A dead letter from outside, with the arguments of its message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutsideLetter {
    /// The receiver, the time and the failure of the message.
    pub letter: StoredDeadLetter,
    /// The arguments of the message.
    pub arguments: Bytes,
    /// The name of the row.
    name: Bytes,
}

impl OutsideLetter {
    fn read(address: &ActorAddress, name: Bytes, row: &ReminderRow) -> Result<Self, ShardStateError> {
        let mut content = Reader::new(row.arguments.clone(), "a dead letter from outside");
        let sequence = number_of(&name).ok_or_else(|| content.malformed())?;
        let row = DeadLetterRow::decode(content.long()?)?;
        let letter = StoredDeadLetter { receiver: address.clone(), sender: None, sequence, row };
        Ok(Self { letter, arguments: content.rest(), name })
    }

    /// Returns the client's idempotency key, for a replay of this letter. The client may have sent the same
    /// message more than once. If the replay uses the client's key, the message still takes effect only once.
    /// Returns `None` if a refusal, or the answer to another message, is recorded under the key. A replay with
    /// that key would not run.
    ///
    /// # Errors
    /// If the disk cannot be read.
    pub fn key_of_replay(&self, reads: &dyn Reads) -> Result<Option<String>, ShardStateError> {
        let name = String::from_utf8_lossy(&self.name);
        let key = key_of(&name).unwrap_or_default();
        let suffix = keys::idempotency_suffix(key.as_bytes());
        let row =
            reads.get(disk_tables::IDEMPOTENCY_RECORD, &ActorKey::of(&self.letter.receiver).with(&suffix))?;
        let request = request_hash(self.principal().as_ref(), &self.letter.row.method, &self.arguments);
        let recorded = row.map(IdempotencyRow::decode).transpose()?;
        let is_usable = recorded.is_none_or(|it| it.answer.is_ok() && it.answers(Some(&request)));
        Ok(is_usable.then(|| key.to_owned()))
    }

    /// The client that sent the message, if a trusted proxy has authenticated it.
    pub fn principal(&self) -> Option<Principal> {
        match outside_origin(String::from_utf8_lossy(&self.name).into(), 0)? {
            InvocationSource::Outside { principal, .. } => principal,
            _ => None,
        }
    }

    /// The command that deletes the letter.
    pub fn removal(self) -> Command {
        let actor = ActorKey::of(&self.letter.receiver);
        Command::OutsideMessage { actor, message: self.deletion() }
    }

    /// The change that deletes the letter.
    pub(crate) fn deletion(self) -> ReminderEntry {
        ReminderEntry { name: self.name, row: None }
    }
}

/// The failure for an actor that has no room for another dead letter. It has two uses: a message that should
/// become a dead letter keeps waiting with this failure, and new messages from outside are refused with it.
pub fn letters_full(actor: &ActorAddress) -> Failure {
    let detail = format!(
        "{actor} has no room for another dead letter: replay or drop some of those that \
         `gritmesh actor letters ls {actor}` lists"
    );
    Failure::new(FailureCode::Overloaded, detail)
}

/// Finds an actor's dead letter from outside by its number, which is the message's arrival time in
/// microseconds. If several letters have this number, the first one is returned.
///
/// # Errors
/// [`ShardStateError::NotFound`] if there is none, or an error of the disk.
pub fn letter_from_outside(
    reads: &dyn Reads,
    address: &ActorAddress,
    number: u64,
) -> Result<OutsideLetter, ShardStateError> {
    let start = |number: u64| format!("{MARK}{:0ORDER_DIGITS$x}", number.saturating_mul(NS_PER_NUMBER));
    let names = start(number)..start(number.saturating_add(1));
    read(reads, address, &names, 1, |letter| letter)?.pop().ok_or(ShardStateError::NotFound)
}

/// An actor's dead letters from outside, at most `limit`, in the order in which their messages arrived.
pub(crate) fn letters_from_outside(
    reads: &dyn Reads,
    address: &ActorAddress,
    limit: usize,
) -> Result<Vec<StoredDeadLetter>, ShardStateError> {
    let names = String::from(MARK)..String::from('\u{1}');
    read(reads, address, &names, limit, |letter| letter.letter)
}

/// Reads the dead letters in a range of names, at most `limit`. `convert` drops what the caller does not
/// need, so that the arguments of all letters are never in memory together.
fn read<T>(
    reads: &dyn Reads,
    address: &ActorAddress,
    names: &Range<String>,
    limit: usize,
    convert: impl Fn(OutsideLetter) -> T,
) -> Result<Vec<T>, ShardStateError> {
    let actor = ActorKey::of(address);
    let (mut from, to) = (actor.with(names.start.as_bytes()), actor.with(names.end.as_bytes()));
    let mut found = Vec::new();
    loop {
        let rows = reads.scan(disk_tables::REMINDER, &from..&to, ROWS_AT_ONCE)?;
        let last = rows.last().filter(|_| rows.len() == ROWS_AT_ONCE);
        let next = last.map(|(key, _)| [key.as_slice(), &[0]].concat());
        for (key, row) in rows {
            let name = Bytes::from(key).slice(actor.as_bytes().len()..);
            let row = ReminderRow::decode(row)?;
            if row.is_dead_letter(&name) {
                found.push(convert(OutsideLetter::read(address, name, &row)?));
            }
        }
        match next {
            Some(next) if found.len() < limit => from = next,
            _ => break,
        }
    }
    found.truncate(limit);
    Ok(found)
}

/// The row of the dead letter for a refused message. It replaces the message's own row.
pub(super) fn row_of(message: &PendingReminder, failure: &Failure, now_unix_ms: u64) -> ReminderRow {
    let ReminderRow { method, arguments, .. } = &message.row;
    let request = request_hash(None, method, arguments);
    let key = message.outside_key().unwrap_or_default();
    let id = ObjectId::of(ObjectKind::Message, &[&request[..], key.as_bytes()].concat());
    // The letter omits the application's data: no operator sees it, and it may be as long as the message.
    let failure = Failure { data: Vec::new(), ..failure.clone() };
    let letter = DeadLetterRow {
        id,
        time_unix_ms: now_unix_ms,
        method: method.clone(),
        failure,
        arguments: None,
        reminder: None,
    };
    let letter = letter.encode();
    let mut content = Vec::with_capacity(4 + letter.len() + arguments.len());
    content.long(&letter);
    content.extend_from_slice(arguments);
    ReminderRow {
        due_unix_ms: NEVER,
        every_ms: None,
        misfire: MisfirePolicy::CatchUp,
        set_by: id,
        method: method.clone(),
        arguments: content.into(),
    }
}

/// The row as a leader keeps it in memory. For a dead letter, the result omits the arguments of the message.
pub(crate) fn without_arguments(row: ReminderRow, name: &[u8]) -> Result<ReminderRow, ShardStateError> {
    if !row.is_dead_letter(name) {
        return Ok(row);
    }
    let letter = Reader::new(row.arguments.clone(), "a dead letter from outside").long()?;
    DeadLetterRow::decode(letter.clone())?;
    Ok(ReminderRow { arguments: letter, ..row })
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::{Change, Instant, ShardId};

    use super::*;
    use crate::scenario::{ALL, Replica};
    use crate::{
        BackoffLimits, OutsideMessage, ReadLimits, ReminderLimits, Reminders, dead_letters, pending_reminders,
    };

    fn alice() -> ActorAddress {
        "account/alice".parse().unwrap()
    }

    /// Stores a message that arrives in this microsecond, and returns it as a leader keeps it in memory.
    fn store(replica: &mut Replica, arrived_us: u64) -> PendingReminder {
        let message = OutsideMessage {
            arrived_ns: arrived_us * 1_000 + 7,
            key: "invoice 17".into(),
            delay_ms: 0,
            method: "pay".into(),
            arguments: Bytes::from_static(&[0x91, 5]),
        };
        let actor = ActorKey::of(&alice());
        let command = message.keep(actor.clone());
        let Command::OutsideMessage { message, .. } = &command else { panic!("{command:?}") };
        let pending = message.pending(&actor).unwrap().expect("it waits");
        replica.commit(&[command]);
        pending
    }

    fn refusal() -> Failure {
        Failure { data: vec![1], ..Failure::new(FailureCode::ActorError, "no money") }
    }

    #[test]
    fn a_refused_message_becomes_a_dead_letter_with_its_arguments() {
        let mut replica = Replica::new();
        let messages = [1, 2, 3].map(|arrived_us| store(&mut replica, arrived_us));
        for message in &messages[..2] {
            replica.commit(&[message.to_dead_letter(&refusal(), 77)]);
        }
        let letters = dead_letters(&*replica.tables, &alice()).unwrap();
        assert_eq!(letters.iter().map(|letter| letter.sequence).collect::<Vec<_>>(), [1, 2]);
        let row = &letters[0].row;
        assert_eq!((&letters[0].sender, &*row.method, row.time_unix_ms), (&None, "pay", 77));
        assert_eq!(row.failure, Failure { data: Vec::new(), ..refusal() });
        assert_eq!(row.id, letters[1].row.id, "a replay of both runs once");

        let second = letter_from_outside(&*replica.tables, &alice(), 2).unwrap();
        assert_eq!((&second.letter, &second.arguments[..]), (&letters[1], &[0x91, 5][..]));
        let waiting = letter_from_outside(&*replica.tables, &alice(), 3);
        assert!(matches!(waiting, Err(ShardStateError::NotFound)), "{waiting:?}");
        replica.commit(&[second.removal()]);
        assert_eq!(dead_letters(&*replica.tables, &alice()).unwrap(), letters[..1]);
        assert_eq!(
            replica.tables.rows_of(disk_tables::REMINDER),
            2,
            "the first letter and the message that waits"
        );
    }

    #[test]
    fn a_replay_uses_the_key_of_the_client_unless_a_refusal_or_another_message_has_it() {
        let mut replica = Replica::new();
        let message = store(&mut replica, 1);
        replica.commit(&[message.to_dead_letter(&refusal(), 1)]);
        let letter = letter_from_outside(&*replica.tables, &alice(), 1).unwrap();
        let key = || letter.key_of_replay(&*replica.tables).unwrap();
        assert_eq!(key().as_deref(), Some("invoice 17"));
        let record = ActorKey::of(&alice()).with(&keys::idempotency_suffix(b"invoice 17"));
        for (method, answer, expected) in [
            ("pay", Ok(vec![1]), Some("invoice 17")),
            ("pay", Err(refusal()), None),
            ("ask", Ok(vec![1]), None),
        ] {
            let request = Some(request_hash(None, method, &letter.arguments));
            let row = IdempotencyRow { time_unix_ms: 1, request, answer };
            replica.tables.apply(&[Change::put(
                disk_tables::IDEMPOTENCY_RECORD,
                record.clone(),
                row.encode(),
            )]);
            assert_eq!(key().as_deref(), expected, "{row:?}");
        }
    }

    #[test]
    fn letters_are_found_between_many_messages() {
        let mut replica = Replica::new();
        for arrived_us in 0..5 * ROWS_AT_ONCE as u64 {
            let message = store(&mut replica, arrived_us);
            if arrived_us % 10 == 9 {
                replica.commit(&[message.to_dead_letter(&refusal(), 1)]);
            }
        }
        let letters = dead_letters(&*replica.tables, &alice()).unwrap();
        assert_eq!(letters.iter().map(|letter| letter.sequence).collect::<Vec<_>>(), [9, 19, 29, 39]);
    }

    #[test]
    fn a_leader_deletes_letters_that_are_too_old() {
        let mut replica = Replica::new();
        for arrived_us in 1..=3 {
            let message = store(&mut replica, arrived_us);
            if arrived_us < 3 {
                replica.commit(&[message.to_dead_letter(&refusal(), 10 * arrived_us)]);
            }
        }
        let (rows, _) = pending_reminders(&*replica.tables, ALL, None, 10, &ReadLimits::PRODUCTION).unwrap();
        let (limits, backoff) = (ReminderLimits::PRODUCTION, BackoffLimits::PRODUCTION);
        let mut reminders = Reminders::new(ShardId(0), limits, backoff, None);
        reminders.add_rows(Instant::ZERO, rows, &mut Vec::new());
        let expired: Vec<Command> = reminders.expired_letters(20).collect();
        replica.commit(&expired);
        let left = dead_letters(&*replica.tables, &alice()).unwrap();
        assert_eq!(left.iter().map(|letter| letter.sequence).collect::<Vec<_>>(), [2]);
        assert_eq!(replica.tables.rows_of(disk_tables::REMINDER), 2, "the message that waits is still there");
    }

    /// A leader of an older release treats the row as a reminder, so it must never be due.
    #[test]
    fn a_leader_keeps_letters_without_arguments_and_never_fires_them() {
        let mut replica = Replica::new();
        let message = store(&mut replica, 1);
        replica.commit(&[message.to_dead_letter(&refusal(), 1)]);
        let (rows, _) = pending_reminders(&*replica.tables, ALL, None, 10, &ReadLimits::PRODUCTION).unwrap();
        let [letter] = &rows[..] else { panic!("{rows:?}") };
        assert_eq!((letter.earliest_unix_ms(), letter.is_dead_letter()), (u64::MAX, true));
        assert_eq!(letter.dead_letter().as_ref(), dead_letters(&*replica.tables, &alice()).unwrap().first());
    }
}
