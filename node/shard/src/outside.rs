//! Messages from outside: clients send them to durable actors, and each is processed once. A majority has a
//! message on disk before the client gets the acknowledgement.
//!
//! **Problem.** A client has no outbox that keeps a message until it is processed.
//!
//! **Design.** Such a message is stored among the reminders of its receiver, due at once or after its delay. Its
//! name starts with a mark that the actor's own reminders cannot have. The name also contains the time of arrival,
//! so that consecutive messages run in order, and the idempotency key. The step that runs the message also removes
//! the row. If the handler refuses or panics, the message is retried like a message from an actor. The final refusal
//! is recorded under the idempotency key, and the next command replaces the row by a [dead letter](letters). If there
//! is no room for another letter, the message keeps waiting.
//!
//! **Deliberately absent.** Any order between messages that arrive at the same time. A message that cannot run
//! does not block others.

mod letters;
pub(crate) mod row;

use std::time::Duration;

use bytes::Bytes;
use gritmesh_actor::{MisfirePolicy, Principal, RetriedFiring, request_hash};
use gritmesh_runtime::{Failure, FailureCode, NAME_BYTES_MAX, Reads};

use crate::command::{Command, ReminderEntry};
use crate::dead_letter::StoredDeadLetter;
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::keys::{self, ActorKey, IDEMPOTENCY_KEY_BYTES_MAX};
use crate::reminders::reminder::PendingReminder;
use crate::rows::{DeadLetterRow, IdempotencyRow, ReminderRow, key_reused};

pub use letters::{OutsideLetter, letter_from_outside, letters_full};
pub(crate) use letters::{letters_from_outside, without_arguments};
pub use row::{key_with_principal, outside_number, outside_origin};

use row::{AT_ONCE, MARK, NO_STEP, ORDER_DIGITS, client_and_key, key_of, split_principal};

/// Maximum number of pending messages from outside for one actor. It equals the default size of a mailbox.
pub const OUTSIDE_MAX: usize = 1000;

/// Limit of dead letters from outside for one actor. A leader that runs the previous release counts these
/// letters towards `OUTSIDE_MAX`, as if they were waiting messages. So the letters may use only half of
/// `OUTSIDE_MAX`, which leaves room for new messages.
pub const OUTSIDE_LETTERS_MAX: usize = OUTSIDE_MAX / 2;

/// How long the leader retries a message that fails to run, counted from the due time. If no build can run
/// the message, it may take days to deploy a suitable build.
const TRIED_FOR: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// How long an overdue message must fail in the same way before the leader gives it up. A long outage or a jump of the
/// clock makes a message overdue at once. An hour lets a repair or a rolling update end.
const FAILING_FOR: Duration = Duration::from_secs(60 * 60);

/// A message from a client to a durable actor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutsideMessage {
    /// The time of arrival, in nanoseconds since 1970. Messages run in this order.
    pub arrived_ns: u64,
    /// The idempotency key by which the receiver detects duplicates. It may include the client's principal, see
    /// [`key_with_principal`].
    pub key: String,
    /// The requested delay before the message runs, in milliseconds.
    pub delay_ms: u64,
    /// The method that the actor runs.
    pub method: String,
    /// The arguments of the method, as a MessagePack array.
    pub arguments: Bytes,
}

impl OutsideMessage {
    /// Checks that the message fits into a row. Its key becomes a part of the row's key, and replicas refuse a snapshot
    /// with a longer one.
    ///
    /// # Errors
    /// [`FailureCode::BadArguments`] if the idempotency key or the name of the method is too long.
    pub fn check_lengths(&self) -> Result<(), Failure> {
        let key_bytes = IDEMPOTENCY_KEY_BYTES_MAX - MARK.len_utf8() - ORDER_DIGITS;
        let (what, most) = if self.key.len() > key_bytes {
            ("the idempotency key of a message", key_bytes)
        } else if self.method.len() > NAME_BYTES_MAX {
            ("the name of a method", NAME_BYTES_MAX)
        } else {
            return Ok(());
        };
        Err(Failure::new(FailureCode::BadArguments, format!("{what} has at most {most} bytes")))
    }

    /// Whether `waiting`, the messages that wait for the same actor, contains a duplicate of this message.
    ///
    /// # Errors
    /// [`FailureCode::KeyReused`] if the key belongs to a message with a different client, method or arguments.
    pub fn is_waiting<'a>(
        &self,
        waiting: impl IntoIterator<Item = &'a PendingReminder>,
    ) -> Result<bool, Failure> {
        let mut waiting = waiting.into_iter();
        let (client, key) = split_principal(&self.key);
        let Some(first) = waiting.find(|first| first.outside_key() == Some(key)) else {
            return Ok(false);
        };
        let is_equal = client_and_key(&first.name) == Some((client, key))
            && first.row.method == self.method
            && first.row.arguments == self.arguments;
        if is_equal { Ok(true) } else { Err(key_reused()) }
    }

    /// Whether the actor has already answered an equal message or call, as far as the disk shows.
    ///
    /// # Errors
    /// [`FailureCode::KeyReused`] if the key belongs to a request with a different client, method or arguments. Another
    /// failure if the disk cannot be read.
    pub fn is_answered(&self, actor: &ActorKey, reads: &dyn Reads) -> Result<bool, Failure> {
        let (client, key) = split_principal(&self.key);
        let client = client.and_then(|client| client.parse::<Principal>().ok());
        let request = request_hash(client.as_ref(), &self.method, &self.arguments);
        let key = actor.with(&keys::idempotency_suffix(key.as_bytes()));
        let row = reads.get(disk_tables::IDEMPOTENCY_RECORD, &key).map_err(ShardStateError::from);
        let answer = row.and_then(|row| row.map(IdempotencyRow::decode).transpose());
        match answer.map_err(ShardStateError::into_failure)? {
            None => Ok(false),
            Some(answer) if answer.answers(Some(&request)) => Ok(true),
            Some(_) => Err(key_reused()),
        }
    }

    /// The command that stores the message.
    pub fn keep(self, actor: ActorKey) -> Command {
        let Self { arrived_ns, key, delay_ms, method, arguments } = self;
        let (due_unix_ms, set_by) = ((arrived_ns / 1_000_000).saturating_add(delay_ms), NO_STEP);
        let misfire = if delay_ms == 0 { AT_ONCE } else { MisfirePolicy::CatchUp };
        let row = ReminderRow { due_unix_ms, every_ms: None, misfire, set_by, method, arguments };
        let name = format!("{MARK}{arrived_ns:0ORDER_DIGITS$x}{key}").into();
        Command::OutsideMessage { actor, message: ReminderEntry { name, row: Some(row.encode().into()) } }
    }
}

impl PendingReminder {
    /// Whether this is the dead letter of a message from outside.
    pub fn is_dead_letter(&self) -> bool {
        self.row.is_dead_letter(self.name.as_bytes())
    }

    /// See [`outside_number`].
    pub fn outside_number(&self) -> Option<u64> {
        outside_number(&self.name)
    }

    /// The idempotency key of a message from outside.
    fn outside_key(&self) -> Option<&str> {
        key_of(&self.name)
    }

    /// The earliest time at which the reminder may fire, in milliseconds since 1970. For a message from outside without
    /// a delay, this is 0: it must fire at once, even if a new leader's clock is behind. For a reminder that retries a
    /// refused firing, this is the end of the backoff, although its row keeps the original due time.
    pub fn earliest_unix_ms(&self) -> u64 {
        if self.is_from_outside() {
            return if self.row.misfire == AT_ONCE { 0 } else { self.row.due_unix_ms };
        }
        RetriedFiring::read(&self.name).map_or(self.row.due_unix_ms, |firing| firing.retry_unix_ms())
    }

    /// The command that removes a message from outside. Usually the step that runs the message removes it.
    /// But the message does not run if the client has already called the actor with the same key and
    /// arguments. Then no step removes the row, so this command must remove it.
    pub fn removal_of_outside_message(&self) -> Option<Command> {
        let message = ReminderEntry { name: Bytes::copy_from_slice(self.name.as_bytes()), row: None };
        self.is_from_outside().then(|| Command::OutsideMessage { actor: ActorKey::of(&self.actor), message })
    }

    /// The size of a message from outside that waits. 0 for reminders and dead letters.
    pub(crate) fn waiting_outside_bytes(&self) -> usize {
        let waits = self.is_from_outside() && !self.is_dead_letter();
        if waits { self.name.len() + self.row.method.len() + self.row.arguments.len() } else { 0 }
    }

    /// The command that replaces a message from outside by its dead letter.
    pub fn to_dead_letter(&self, failure: &Failure, now_unix_ms: u64) -> Command {
        let row = Some(letters::row_of(self, failure, now_unix_ms).encode().into());
        let message = ReminderEntry { name: Bytes::copy_from_slice(self.name.as_bytes()), row };
        Command::OutsideMessage { actor: ActorKey::of(&self.actor), message }
    }

    /// The dead letter of a message from outside, in the form in which leaders keep it in memory.
    pub(crate) fn dead_letter(&self) -> Option<StoredDeadLetter> {
        let row = self.is_dead_letter().then(|| self.row.arguments.clone())?;
        let (sequence, row) = (self.outside_number()?, DeadLetterRow::decode(row).ok()?);
        Some(StoredDeadLetter { receiver: self.actor.clone(), sender: None, sequence, row })
    }

    /// Whether the leader stops retrying a message from outside after this failure. `failed_for` is the duration of the
    /// failure's [streak](crate::FailureStreak).
    ///
    /// The leader stops if the key belongs to another message. It also stops if the message is overdue and has failed
    /// in this way for an hour since then. It never stops after `ActorError`, because the method's retry
    /// policy has already chosen to retry. It never stops after `Unknown` either, because only another attempt can tell
    /// whether the message has run. Nor does it stop after a trouble of the cluster, which is no fault of the message.
    pub fn is_given_up_after(&self, code: FailureCode, failed_for: Duration, now_unix_ms: u64) -> bool {
        match code {
            FailureCode::KeyReused => true,
            FailureCode::ActorError
            | FailureCode::Unknown
            | FailureCode::NotDelivered
            | FailureCode::Overloaded
            | FailureCode::NoQuorum
            | FailureCode::DiskFull => false,
            _ => self.is_overdue(now_unix_ms) && failed_for >= FAILING_FOR,
        }
    }

    /// Whether it has been due for more than a week.
    pub(crate) fn is_overdue(&self, now_unix_ms: u64) -> bool {
        u128::from(now_unix_ms.saturating_sub(self.row.due_unix_ms)) > TRIED_FOR.as_millis()
    }
}

#[cfg(test)]
mod tests {
    use gritmesh_actor::InvocationSource;
    use gritmesh_runtime::Change;
    use gritmesh_testkit::MemoryDisk;

    use super::*;

    const NO_ARGUMENTS: &[u8] = &[0x90];

    fn message(key: &str, method: &str, arguments: &'static [u8]) -> OutsideMessage {
        let (key, method) = (key.to_owned(), method.to_owned());
        let arguments = Bytes::from_static(arguments);
        OutsideMessage { arrived_ns: 7_000_000, key, delay_ms: 0, method, arguments }
    }

    fn alice() -> ActorKey {
        ActorKey::of(&"account/alice".parse().unwrap())
    }

    /// Messages with a new key, with the key of an equal earlier message, and with a key that was used for
    /// another request. Each has the expected result.
    fn repeated() -> [(OutsideMessage, Result<bool, FailureCode>); 4] {
        [
            (message("invoice 18", "pay", NO_ARGUMENTS), Ok(false)),
            (message("invoice 17", "pay", NO_ARGUMENTS), Ok(true)),
            (message("invoice 17", "refund", NO_ARGUMENTS), Err(FailureCode::KeyReused)),
            (message("invoice 17", "pay", &[0x91, 5]), Err(FailureCode::KeyReused)),
        ]
    }

    #[test]
    fn the_key_of_a_waiting_message_belongs_to_its_method_and_arguments() {
        let first = message("invoice 17", "pay", NO_ARGUMENTS).keep(alice());
        let Command::OutsideMessage { message: first, .. } = first else { panic!("it is kept") };
        let waiting = first.pending(&alice()).unwrap().expect("it waits");
        for (message, expected) in repeated() {
            let found = message.is_waiting([&waiting]).map_err(|failure| failure.code);
            assert_eq!(found, expected, "{message:?}");
        }
    }

    #[test]
    fn the_key_of_an_answer_belongs_to_its_method_and_arguments() {
        let tables = MemoryDisk::default();
        let request = Some(request_hash(None, "pay", NO_ARGUMENTS));
        let answer = IdempotencyRow { time_unix_ms: 1, request, answer: Ok(Vec::new()) };
        let key = alice().with(&keys::idempotency_suffix(b"invoice 17"));
        tables.apply(&[Change::put(disk_tables::IDEMPOTENCY_RECORD, key, answer.encode())]);
        for (message, expected) in repeated() {
            let found = message.is_answered(&alice(), &tables).map_err(|failure| failure.code);
            assert_eq!(found, expected, "{message:?}");
        }
    }

    #[test]
    fn a_stored_message_keeps_its_idempotency_key() {
        let actor = alice();
        let message = message("invoice 17", "pay", NO_ARGUMENTS);
        let Command::OutsideMessage { message: kept, .. } = message.keep(actor.clone()) else {
            panic!("it is kept")
        };
        let pending = kept.pending(&actor).unwrap().expect("it waits");
        let InvocationSource::Outside { name, key, request: None, refusals: 3, .. } =
            pending.origin(false, 3)
        else {
            panic!("it has a key")
        };
        assert_eq!((&*key, &*pending.row.method), (&b"invoice 17"[..], "pay"));
        assert_eq!((&name, outside_number(&name)), (&pending.name, Some(7_000)));
        assert_eq!((pending.row.due_unix_ms, pending.earliest_unix_ms()), (7, 0));
        let Some(Command::OutsideMessage { message: removed, .. }) = pending.removal_of_outside_message()
        else {
            panic!("it can be removed")
        };
        assert_eq!((removed.name, removed.row), (kept.name, None));
    }

    #[test]
    fn a_principal_is_stored_with_the_message_and_no_other_client_can_use_its_key() {
        let [ann, bob] = ["ann@example.org", "bob"].map(|name| name.parse::<Principal>().unwrap());
        let stored = |principal: Option<&Principal>| {
            let message = message("invoice 17", "pay", NO_ARGUMENTS);
            OutsideMessage { key: key_with_principal(principal, message.key), ..message }
        };
        let Command::OutsideMessage { message: kept, .. } = stored(Some(&ann)).keep(alice()) else {
            panic!("it is kept")
        };
        let waiting = kept.pending(&alice()).unwrap().expect("it waits");
        let answer = IdempotencyRow {
            time_unix_ms: 1,
            request: Some(request_hash(Some(&ann), "pay", NO_ARGUMENTS)),
            answer: Ok(Vec::new()),
        };
        let tables = MemoryDisk::default();
        let key = alice().with(&keys::idempotency_suffix(b"invoice 17"));
        tables.apply(&[Change::put(disk_tables::IDEMPOTENCY_RECORD, key, answer.encode())]);
        let refused = Err(FailureCode::KeyReused);
        for (client, expected) in [(Some(&ann), Ok(true)), (Some(&bob), refused), (None, refused)] {
            let message = stored(client);
            assert_eq!(
                message.is_waiting([&waiting]).map_err(|failure| failure.code),
                expected,
                "{client:?}"
            );
            let is_answered = message.is_answered(&alice(), &tables);
            assert_eq!(is_answered.map_err(|failure| failure.code), expected, "{client:?}");
        }
        let InvocationSource::Outside { key, principal, .. } = waiting.origin(false, 0) else {
            panic!("it is from outside")
        };
        assert_eq!((&key[..], principal), (&b"invoice 17"[..], Some(ann)));
    }

    #[test]
    fn messages_that_do_not_run_are_retried_for_a_week() {
        let mut message = PendingReminder {
            actor: "account/alice".parse().unwrap(),
            name: "\0".into(),
            row: ReminderRow {
                due_unix_ms: 0,
                every_ms: None,
                misfire: MisfirePolicy::CatchUp,
                set_by: NO_STEP,
                method: "pay".into(),
                arguments: Bytes::new(),
            },
        };
        let (week_ms, hour) = (7 * 24 * 60 * 60 * 1_000, Duration::from_secs(60 * 60));
        assert!(message.is_given_up_after(FailureCode::KeyReused, Duration::ZERO, 0));
        for code in [FailureCode::Panicked, FailureCode::UnknownMethod, FailureCode::ActivationFailed] {
            assert!(!message.is_given_up_after(code, hour, week_ms));
            assert!(!message.is_given_up_after(code, hour - Duration::from_nanos(1), 100 * week_ms));
            assert!(message.is_given_up_after(code, hour, week_ms + 1));
        }
        let is_given_up = |code| message.is_given_up_after(code, hour, week_ms + 1);
        assert!(!is_given_up(FailureCode::ActorError), "the handler decides");
        assert!(!is_given_up(FailureCode::Unknown), "it may have run");
        for code in
            [FailureCode::NotDelivered, FailureCode::Overloaded, FailureCode::NoQuorum, FailureCode::DiskFull]
        {
            assert!(!is_given_up(code), "{code:?} passes");
        }
        message.name = "tick".into();
        assert_eq!(message.removal_of_outside_message(), None, "it is a reminder of the actor itself");
    }
}
