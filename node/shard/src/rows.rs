//! The values of a shard's tables, except for objects.
//!
//! Each row is flat and begins with the version of its encoding. A row of another version is refused.

use bytes::Bytes;
use gritmesh_actor::{MisfirePolicy, RequestHash, is_same_request};
use gritmesh_runtime::{Failure, FailureCode};
use gritmesh_store::ObjectId;

use crate::error::ShardStateError;
use crate::flat::{Reader, Write};
use crate::horizon::{CutReason, Horizon};

/// The version of the encoding of every row.
const VERSION: u8 = 1;
/// Maximum length of a stored failure detail. Only people read the detail, and they would not read a longer
/// one.
pub const DETAIL_BYTES_MAX: usize = 4 * 1024;

/// The newest committed step of an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadRow {
    /// The id of the step, on which the actor's next step builds.
    pub id: ObjectId,
    /// The step's number in the chain, from 1.
    pub number: u64,
    /// The shard's epoch at which the step was made.
    pub epoch: u64,
    /// The record that stands for the steps that were cut; `None` if the history still has all steps.
    pub horizon: Option<Horizon>,
    /// The number of the last step that deleted the actor, while the steps before it still wait to be cut. It
    /// is 1 if the actor's only step is a deletion. In all other cases it is 0.
    pub deleted: u64,
    /// Later cuts may still have to delete unneeded loose objects. This is the first page of their list, or `None`.
    pub remainder: Option<ObjectId>,
}

impl HeadRow {
    /// The number of the oldest step that was not cut.
    pub fn oldest(&self) -> u64 {
        self.horizon.map_or(1, |horizon| horizon.number)
    }

    /// The number of steps that were not cut.
    pub fn steps(&self) -> u64 {
        self.number.saturating_add(1).saturating_sub(self.oldest())
    }

    /// Whether steps from before a deletion of the actor are still to be cut.
    pub const fn has_deleted_steps(&self) -> bool {
        self.deleted > 1
    }

    /// Whether only the step that deleted the actor is left of its history.
    pub fn is_tombstone(&self) -> bool {
        let was_cut =
            |horizon: Horizon| horizon.reason == CutReason::Deletion && horizon.number == self.number;
        self.remainder.is_none() && (self.deleted == 1 || self.horizon.is_some_and(was_cut))
    }

    /// Whether `step` is the newest step that was cut. A walk back through the history ends there.
    pub(crate) fn was_cut(&self, step: &ObjectId) -> bool {
        self.horizon.is_some_and(|horizon| horizon.previous == *step)
    }

    /// Encodes the row.
    pub fn encode(&self) -> Vec<u8> {
        let mut row = Vec::with_capacity(if self.horizon.is_some() { 138 } else { 49 });
        row.u8(VERSION);
        row.extend_from_slice(self.id.as_bytes());
        row.u64(self.number);
        row.u64(self.epoch);
        if let Some(horizon) = &self.horizon {
            horizon.write(&mut row);
        }
        if self.deleted > 0 || self.remainder.is_some() {
            row.u64(self.deleted);
        }
        if let Some(page) = &self.remainder {
            row.extend_from_slice(page.as_bytes());
        }
        row
    }

    /// Decodes the row.
    ///
    /// # Errors
    /// If the row is malformed.
    pub fn decode(bytes: impl Into<Bytes>) -> Result<Self, ShardStateError> {
        let mut row = Reader::new(bytes.into(), "a head");
        row.version(VERSION)?;
        let (id, number, epoch) = (ObjectId::from_bytes(row.array()?), row.u64()?, row.u64()?);
        // Three optional fields follow: `horizon`, `deleted` and `remainder`. `deleted` has eight bytes, a horizon is
        // longer, and only a row with a horizon can have a remainder. So the row has a horizon exactly if more than
        // eight bytes are left.
        let horizon = if row.remaining() > 8 { Some(Horizon::read(&mut row)?) } else { None };
        let deleted = if row.is_empty() { 0 } else { row.u64()? };
        let remainder = if row.is_empty() { None } else { Some(ObjectId::from_bytes(row.array()?)) };
        row.end()?;
        if horizon.is_some_and(|horizon: Horizon| horizon.number > number) {
            return Err(row.malformed());
        }
        Ok(Self { id, number, epoch, horizon, deleted, remainder })
    }
}

/// A message that its receiver has not acknowledged, as a row of the table Outbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutboxRow {
    /// The message's id.
    pub id: ObjectId,
    /// The message's canonical encoding.
    pub message: Bytes,
    /// The message's content, if it is too long to be part of the message.
    pub content: Option<Bytes>,
}

impl OutboxRow {
    /// Encodes the row.
    pub fn encode(&self) -> Vec<u8> {
        let content = self.content.as_deref().unwrap_or_default();
        let mut row = Vec::with_capacity(43 + self.message.len() + content.len());
        row.u8(VERSION);
        row.extend_from_slice(self.id.as_bytes());
        row.long(&self.message);
        row.u8(u8::from(self.content.is_some()));
        row.extend_from_slice(content);
        row
    }

    /// Decodes the row. Before the message is sent, the caller must check that it matches its id.
    ///
    /// # Errors
    /// If the row is malformed.
    pub fn decode(bytes: impl Into<Bytes>) -> Result<Self, ShardStateError> {
        let mut row = Reader::new(bytes.into(), "a row of the outbox");
        row.version(VERSION)?;
        let id = ObjectId::from_bytes(row.array()?);
        let message = row.long()?;
        let content = row.flag()?.then(|| row.rest());
        row.end()?;
        Ok(Self { id, message, content })
    }
}

/// A reminder that is set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReminderRow {
    /// The next time at which the reminder is due.
    pub due_unix_ms: u64,
    /// The interval for a recurring reminder; `None` if it fires once.
    pub every_ms: Option<u64>,
    /// The policy for missed times.
    pub misfire: MisfirePolicy,
    /// The id of the step that set or rescheduled the reminder.
    pub set_by: ObjectId,
    /// The method that the reminder calls.
    pub method: String,
    /// The arguments of the method, as a MessagePack array.
    pub arguments: Bytes,
}

impl ReminderRow {
    /// Encodes the row.
    pub fn encode(&self) -> Vec<u8> {
        let mut row = Vec::with_capacity(52 + self.method.len() + self.arguments.len());
        row.u8(VERSION);
        row.u64(self.due_unix_ms);
        row.u64(self.every_ms.unwrap_or(0));
        row.u8(match self.misfire {
            MisfirePolicy::Skip => 0,
            MisfirePolicy::Once => 1,
            MisfirePolicy::CatchUp => 2,
        });
        row.extend_from_slice(self.set_by.as_bytes());
        row.short(self.method.as_bytes());
        row.extend_from_slice(&self.arguments);
        row
    }

    /// Decodes the row.
    ///
    /// # Errors
    /// If the row is malformed.
    pub fn decode(bytes: impl Into<Bytes>) -> Result<Self, ShardStateError> {
        let mut row = Reader::new(bytes.into(), "a reminder");
        row.version(VERSION)?;
        let (due_unix_ms, every_ms) = (row.u64()?, row.u64()?);
        let misfire = match row.u8()? {
            0 => MisfirePolicy::Skip,
            1 => MisfirePolicy::Once,
            2 => MisfirePolicy::CatchUp,
            _ => return Err(row.malformed()),
        };
        let set_by = ObjectId::from_bytes(row.array()?);
        let method = row.short()?;
        Ok(Self {
            due_unix_ms,
            every_ms: (every_ms != 0).then_some(every_ms),
            misfire,
            set_by,
            method: row.text(method)?,
            arguments: row.rest(),
        })
    }
}

/// The recorded answer to a call with an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdempotencyRow {
    /// The time at which the answer was given. It comes from a clock that all replicas of the shard share, so
    /// that a wrong wall clock does not delete answers too early. The answer's retention starts at this time.
    pub time_unix_ms: u64,
    /// The hash of the first request, if the idempotency key is valid only for that request.
    pub request: Option<RequestHash>,
    /// The answer of the first call, which each repetition of the call gets again.
    pub answer: Result<Vec<u8>, Failure>,
}

impl IdempotencyRow {
    /// Encodes the row.
    pub fn encode(&self) -> Vec<u8> {
        let Self { time_unix_ms, request, answer } = self;
        let mut row = Vec::with_capacity(26 + answer.as_ref().map_or(64, Vec::len));
        row.u8(VERSION);
        row.u64(*time_unix_ms);
        row.u8(if answer.is_ok() { SUCCEEDED } else { 0 } | if request.is_some() { BOUND } else { 0 });
        row.extend_from_slice(request.as_ref().map_or(&[], |request| &request[..]));
        match answer {
            Ok(answer) => row.extend_from_slice(answer),
            Err(failure) => write_failure(&mut row, failure),
        }
        row
    }

    /// The answer to a later call that has the same key.
    pub(crate) fn answer_to(self, request: Option<&RequestHash>) -> Result<Vec<u8>, Failure> {
        if self.answers(request) { self.answer } else { Err(key_reused()) }
    }

    /// Whether this answer applies to a later call with the same key: the requests are the same, or a hash is missing.
    pub(crate) fn answers(&self, request: Option<&RequestHash>) -> bool {
        self.request.as_ref().zip(request).is_none_or(|(first, request)| is_same_request(first, request))
    }

    /// Decodes the row.
    ///
    /// # Errors
    /// If the row is malformed.
    pub fn decode(bytes: impl Into<Bytes>) -> Result<Self, ShardStateError> {
        let mut row = Reader::new(bytes.into(), "an answer");
        row.version(VERSION)?;
        let time_unix_ms = row.u64()?;
        let form = row.u8()?;
        if form & !(SUCCEEDED | BOUND) != 0 {
            return Err(row.malformed());
        }
        let request = if form & BOUND != 0 { Some(row.array()?) } else { None };
        let answer = if form & SUCCEEDED != 0 { Ok(row.rest().into()) } else { Err(read_failure(&mut row)?) };
        row.end()?;
        Ok(Self { time_unix_ms, request, answer })
    }

    /// The time at which an answer was given, without decoding the row.
    pub fn time_of(bytes: &[u8]) -> Option<u64> {
        Some(u64::from_le_bytes(*bytes.get(1..)?.first_chunk()?))
    }

    /// A copy of an encoded row with another time.
    pub fn with_time(bytes: &[u8], time_unix_ms: u64) -> Vec<u8> {
        let mut row = bytes.to_vec();
        if let Some(time) = row.get_mut(1..).and_then(|rest| rest.first_chunk_mut()) {
            *time = time_unix_ms.to_le_bytes();
        }
        row
    }
}

/// Flags of an [`IdempotencyRow`]. `SUCCEEDED`: the call succeeded. `BOUND`: a [`RequestHash`] precedes the answer.
const SUCCEEDED: u8 = 1;
const BOUND: u8 = 2;

/// A dead letter: a message that its receiver could not process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterRow {
    /// The message's id.
    pub id: ObjectId,
    /// The time at which the message became a dead letter.
    pub time_unix_ms: u64,
    /// The method that the message calls.
    pub method: String,
    /// The reason why the message could not be processed.
    pub failure: Failure,
    /// The arguments of the message. `None` if they are stored elsewhere: beside the row if the message came from
    /// outside, or in the history of the sender if an earlier release has written the row.
    pub arguments: Option<Bytes>,
    /// The name of the reminder, if the letter stands for a firing and not for a message.
    pub reminder: Option<String>,
}

impl DeadLetterRow {
    /// Encodes the row.
    pub fn encode(&self) -> Vec<u8> {
        let arguments = self.arguments.as_ref().map_or(0, Bytes::len);
        let mut row = Vec::with_capacity(128 + self.method.len() + self.failure.detail.len() + arguments);
        row.u8(VERSION);
        row.extend_from_slice(self.id.as_bytes());
        row.u64(self.time_unix_ms);
        row.short(self.method.as_bytes());
        write_failure(&mut row, &self.failure);
        if let Some(arguments) = &self.arguments {
            row.long(arguments);
            if let Some(name) = &self.reminder {
                row.short(name.as_bytes());
            }
        }
        row
    }

    /// Decodes the row.
    ///
    /// # Errors
    /// If the row is malformed.
    pub fn decode(bytes: impl Into<Bytes>) -> Result<Self, ShardStateError> {
        let mut row = Reader::new(bytes.into(), "a dead letter");
        row.version(VERSION)?;
        let (id, time_unix_ms) = (ObjectId::from_bytes(row.array()?), row.u64()?);
        let method = row.short()?;
        let method = row.text(method)?;
        let failure = read_failure(&mut row)?;
        let arguments = if row.is_empty() { None } else { Some(row.long()?) };
        let reminder = if row.is_empty() { None } else { Some(row.short()?) };
        row.end()?;
        let reminder = reminder.map(|name| row.text(name)).transpose()?;
        Ok(Self { id, time_unix_ms, method, failure, arguments, reminder })
    }
}

/// The record of a paused actor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PausedRow {
    /// The time at which the actor was paused.
    pub time_unix_ms: u64,
    /// The reason, as text for people.
    pub reason: String,
}

impl PausedRow {
    /// Encodes the row. A reason that is too long is truncated.
    pub fn encode(&self) -> Vec<u8> {
        let mut row = Vec::with_capacity(9 + self.reason.len());
        row.u8(VERSION);
        row.u64(self.time_unix_ms);
        row.extend_from_slice(truncated(&self.reason).as_bytes());
        row
    }

    /// Decodes the row.
    ///
    /// # Errors
    /// If the row is malformed.
    pub fn decode(bytes: impl Into<Bytes>) -> Result<Self, ShardStateError> {
        let mut row = Reader::new(bytes.into(), "the row of a paused actor");
        row.version(VERSION)?;
        let time_unix_ms = row.u64()?;
        let reason = row.rest();
        Ok(Self { time_unix_ms, reason: row.text(reason)? })
    }
}

/// The failure of a call or message whose idempotency key belongs to another call or message.
pub(crate) fn key_reused() -> Failure {
    Failure::new(
        FailureCode::KeyReused,
        "the idempotency key was used before for another method, for other arguments or by another client",
    )
}

/// Encodes a failure: its code as text, which never changes, the retry delay, the detail and the data.
fn write_failure(row: &mut Vec<u8>, failure: &Failure) {
    row.short(failure.code.as_str().as_bytes());
    row.u32(failure.retry_after_ms);
    row.short(truncated(&failure.detail).as_bytes());
    row.long(&failure.data);
}

fn read_failure(row: &mut Reader) -> Result<Failure, ShardStateError> {
    let code = row.short()?;
    let known = FailureCode::ALL.into_iter().find(|known| known.as_str().as_bytes() == code);
    let code = known.ok_or_else(|| row.malformed())?;
    let retry_after_ms = row.u32()?;
    let detail = row.short()?;
    Ok(Failure { code, retry_after_ms, detail: row.text(detail)?, data: row.long()?.into() })
}

/// Truncates a text to the stored length.
pub(crate) fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(DETAIL_BYTES_MAX)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use gritmesh_store::ObjectKind;
    use proptest::prelude::*;

    fn id() -> ObjectId {
        ObjectId::of(ObjectKind::Step, b"x")
    }

    fn failure() -> Failure {
        Failure { data: vec![1, 2], retry_after_ms: 7, ..Failure::new(FailureCode::ActorError, "no money") }
    }

    #[test]
    fn rows_round_trip() {
        let (time_unix_ms, reason) = (77, CutReason::Retention);
        let horizon = Horizon { oldest: id(), number: 4, previous: id(), time_unix_ms, reason };
        for (horizon, deleted, remainder) in [
            (None, 0, None),
            (Some(horizon), 0, None),
            (None, 7, None),
            (Some(horizon), 7, None),
            (Some(horizon), 0, Some(id())),
            (Some(horizon), 7, Some(id())),
        ] {
            let head = HeadRow { id: id(), number: 9, epoch: 2, horizon, deleted, remainder };
            assert_eq!(HeadRow::decode(head.encode()).unwrap(), head);
        }
        for content in [None, Some(Bytes::from_static(b"long"))] {
            let row = OutboxRow { id: id(), message: Bytes::from_static(b"message"), content };
            assert_eq!(OutboxRow::decode(row.encode()).unwrap(), row);
        }
        let (method, arguments) = ("tick".to_owned(), Bytes::from_static(b"\x90"));
        for (every_ms, misfire) in
            [(None, MisfirePolicy::Skip), (Some(5), MisfirePolicy::Once), (Some(1), MisfirePolicy::CatchUp)]
        {
            let (method, arguments) = (method.clone(), arguments.clone());
            let row = ReminderRow { due_unix_ms: 1, every_ms, misfire, set_by: id(), method, arguments };
            assert_eq!(ReminderRow::decode(row.encode()).unwrap(), row);
        }
        for answer in [Ok(vec![3]), Err(failure())] {
            let row = IdempotencyRow { time_unix_ms: 77, request: Some([7; 16]), answer };
            assert_eq!(IdempotencyRow::decode(row.encode()).unwrap(), row);
            assert_eq!(IdempotencyRow::time_of(&row.encode()), Some(77));
        }
        let of_reminder = (Some(arguments.clone()), Some("daily".to_owned()));
        for (arguments, reminder) in
            [(None, None), (Some(Bytes::new()), None), (Some(arguments), None), of_reminder]
        {
            let (method, failure) = (method.clone(), failure());
            let row = DeadLetterRow { id: id(), time_unix_ms: 4, method, failure, arguments, reminder };
            assert_eq!(DeadLetterRow::decode(row.encode()).unwrap(), row);
        }
        let row = PausedRow { time_unix_ms: 4, reason: "it panics".into() };
        assert_eq!(PausedRow::decode(row.encode()).unwrap(), row);
    }

    #[test]
    fn a_long_reason_is_truncated() {
        let row = PausedRow { time_unix_ms: 4, reason: "é".repeat(DETAIL_BYTES_MAX) };
        assert_eq!(PausedRow::decode(row.encode()).unwrap().reason.len(), DETAIL_BYTES_MAX);
    }

    proptest! {
        #[test]
        fn no_bytes_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..128), current in any::<bool>()) {
            if let (true, Some(version)) = (current, bytes.first_mut()) {
                *version = VERSION;
            }
            let _ = HeadRow::decode(bytes.clone());
            let _ = OutboxRow::decode(bytes.clone());
            let _ = ReminderRow::decode(bytes.clone());
            let _ = IdempotencyRow::decode(bytes.clone());
            let _ = DeadLetterRow::decode(bytes.clone());
            let _ = PausedRow::decode(bytes);
        }
    }
}
