//! Administrative queries and commands for one durable actor. They show its log and state, verify its
//! history, and pause or resume it.
//!
//! **Problem.** An operator may ask any node, but only the leader of the actor's shard has the answer.
//!
//! **Design.** Administrative requests are sent as calls to methods whose names begin with `$`. Application
//! methods cannot have such names. The leader's engine passes these calls to this module instead of the
//! actor. So the actor need not be in memory, and the node need not know its type. Answers are MessagePack
//! with field names, like those of handlers. Queries run in tasks, because reading a history takes time in
//! proportion to its length. A verification also reads the whole state, so it runs on a thread for blocking work.

mod request;

use std::ops::Range;
use std::task::Poll;

use gritmesh_actor::{ATTACHMENTS, DELETE, FORGET_PEERS, MIGRATE};
use gritmesh_runtime::{
    ActorAddress, Clock, DiskError, Failure, FailureCode, Instant, KeyValue, Reads, Table,
};
use gritmesh_shard::{
    ActorKey, ReadLimits, ShardStateError, letter_from_actor, letter_from_outside, pending_of_pair,
};
use gritmesh_store::ObjectId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::status::{HistoryStatus, LetterStatus, MessageStatus, PausedStatus, StateStatus, StepStatus};

pub use request::{ActorCommand, ActorQuery, read_sender};
pub(crate) use request::{ActorRequest, released_call, sender_text};

/// The first character of every administrative method.
const MARK: char = '$';

/// Whether a method is administrative. The leader's engine handles such methods, never the actor. [`MIGRATE`],
/// [`DELETE`], [`ATTACHMENTS`] and [`FORGET_PEERS`] also begin with `$`, but the actor handles them. `MIGRATE` needs
/// the code of the actor's type, and the others must not run at the same time as a handler.
pub(crate) fn is_administrative(method: &str) -> bool {
    method.starts_with(MARK) && ![MIGRATE, DELETE, ATTACHMENTS, FORGET_PEERS].contains(&method)
}

/// A search for a sent message reads at most this many of the newest steps, so it misses the messages of older steps.
/// That rarely matters: the search is needed only for a dead letter that was stored without its arguments, and only
/// earlier releases have stored letters in that way.
const SENT_STEPS_MAX: usize = 10_000;

/// Answers a query. This may read a long history, so it must not run on a thread that other work needs. A
/// verification fails at `deadline`, because the caller no longer waits for its result.
pub(crate) fn answer(
    reads: &dyn Reads,
    clock: &dyn Clock,
    address: &ActorAddress,
    query: ActorQuery,
    deadline: Instant,
) -> Result<Vec<u8>, Failure> {
    match query {
        ActorQuery::Log { from, limit } => {
            let steps = gritmesh_shard::log(reads, address, from, limit);
            let steps = steps.map_err(|error| missing(address, from, error))?;
            write(&steps.iter().map(StepStatus::of).collect::<Vec<_>>())
        }
        ActorQuery::Show { step } => {
            let shown = gritmesh_shard::show(reads, address, step);
            write(&StateStatus::of(&shown.map_err(|error| missing(address, step, error))?))
        }
        ActorQuery::Verify { limit } => verify(&TimedReads { reads, clock, deadline }, address, limit),
        ActorQuery::Letters => {
            let letters = gritmesh_shard::dead_letters(reads, address).map_err(failed)?;
            write(&LetterStatus::list(&letters))
        }
        ActorQuery::Letter { sender: None, number } => {
            let letter = letter_from_outside(reads, address, number).map_err(failed)?;
            let key = letter.key_of_replay(reads).map_err(failed)?;
            let message = MessageStatus::of_letter(&letter.letter, &letter.arguments, key);
            let principal = letter.principal().map(|principal| principal.to_string());
            write(&MessageStatus { principal, ..message })
        }
        ActorQuery::Letter { sender: Some(sender), number } => {
            let letter = letter_from_actor(reads, address, &sender, number).map_err(failed)?;
            let arguments = letter.row.arguments.as_deref();
            write(&arguments.map(|arguments| MessageStatus::of_letter(&letter, arguments, None)))
        }
        ActorQuery::Outbox => {
            let pending = gritmesh_shard::outbox(reads, address).map_err(failed)?;
            write(&pending.iter().map(MessageStatus::of).collect::<Vec<_>>())
        }
        ActorQuery::Waits { receiver, sequence } => {
            let (sender, receiver) = (ActorKey::of(address), ActorKey::of(&receiver));
            let limits = &ReadLimits::PRODUCTION;
            let pending = pending_of_pair(&sender, &receiver, sequence, 1, reads, limits).map_err(failed)?;
            write(&pending.first().is_some_and(|message| message.sequence == sequence))
        }
        ActorQuery::Paused => {
            let paused = gritmesh_shard::paused(reads, address).map_err(failed)?;
            write(&paused.map(|row| PausedStatus { since_unix_ms: row.time_unix_ms, reason: row.reason }))
        }
        ActorQuery::Sent { id } => {
            let message = gritmesh_shard::sent_message(reads, address, &id, SENT_STEPS_MAX);
            write(&MessageStatus::of(&message.map_err(failed)?))
        }
    }
}

/// Verifies the state of an actor, and at most `limit` steps of its history.
fn verify(timed: &TimedReads<'_>, address: &ActorAddress, limit: Option<u64>) -> Result<Vec<u8>, Failure> {
    match gritmesh_shard::verify_actor(timed, address, limit.unwrap_or(u64::MAX)) {
        Ok(proof) => write(&HistoryStatus::of(&proof)),
        Err(_) if timed.is_late() => {
            let detail = "the deadline passed while the history was being verified";
            Err(Failure::new(FailureCode::NotDelivered, detail))
        }
        Err(error) => Err(missing(address, None, error)),
    }
}

/// Reads that fail from a deadline on. A check between two steps would not suffice, because the state of one step can
/// have any size.
struct TimedReads<'a> {
    reads: &'a dyn Reads,
    clock: &'a dyn Clock,
    deadline: Instant,
}

impl TimedReads<'_> {
    fn is_late(&self) -> bool {
        self.clock.now() >= self.deadline
    }
}

impl Reads for TimedReads<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        if self.is_late() { Err(DiskError::Closed) } else { self.reads.get(table, key) }
    }

    fn scan(&self, table: Table, range: Range<&[u8]>, limit: usize) -> Result<Vec<KeyValue>, DiskError> {
        if self.is_late() { Err(DiskError::Closed) } else { self.reads.scan(table, range, limit) }
    }
}

/// Yields to other tasks once.
pub(crate) async fn yield_once() {
    let mut has_waited = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Returns the failure [`FailureCode::Paused`] if the actor is paused, so that it is not activated.
pub(crate) fn refuse_paused(reads: &dyn Reads, address: &ActorAddress) -> Result<(), Failure> {
    match gritmesh_shard::paused(reads, address) {
        Ok(None) => Ok(()),
        Ok(Some(row)) => {
            let detail =
                format!("{address} is paused: {}; `gritmesh actor resume {address}` resumes it", row.reason);
            Err(Failure::new(FailureCode::Paused, detail))
        }
        Err(error) => Err(error.into_failure()),
    }
}

/// The answer to a command that succeeded.
pub(crate) fn done() -> Vec<u8> {
    gritmesh_actor::codec::encode(&()).expect("an empty value can be encoded")
}

/// The answer to a command that changed nothing, because an earlier command had the same effect. Nodes of earlier
/// releases accept this answer, because they do not decode the answers to commands.
pub(crate) fn done_before() -> Vec<u8> {
    gritmesh_actor::codec::encode(&true).expect("a boolean can be encoded")
}

pub(crate) fn write<T: Serialize>(answer: &T) -> Result<Vec<u8>, Failure> {
    let written = gritmesh_actor::codec::encode(answer);
    written.map_err(|error| Failure::new(FailureCode::BadAnswer, error.to_string()))
}

/// Decodes an answer that [`write()`] has encoded.
pub(crate) fn read<T: DeserializeOwned>(answer: &[u8]) -> Result<T, Failure> {
    let read = gritmesh_actor::codec::decode(answer);
    read.map_err(|error| Failure::new(FailureCode::BadAnswer, error.to_string()))
}

/// The failure of an administrative request about a volatile actor.
pub(crate) fn volatile(address: &ActorAddress) -> Failure {
    let detail = format!(
        "`{}` is volatile: {address} has no history and no outbox, and cannot be paused",
        address.actor_type()
    );
    Failure::new(FailureCode::UnknownMethod, detail)
}

/// The failure for a step that cannot be read. If the newest step is missing, the failure says that the actor
/// never existed, or was purged.
fn missing(address: &ActorAddress, step: Option<ObjectId>, error: ShardStateError) -> Failure {
    match (error, step) {
        (ShardStateError::NotFound, None) => {
            let detail = format!("{address} never existed or was deleted: there is no step in its history");
            Failure::new(FailureCode::BadArguments, detail)
        }
        (error, _) => failed(error),
    }
}

/// The failure for a part of an actor's history that cannot be read. It uses a general failure code, so that nodes of
/// earlier releases can decode it. The requesting node replaces the code with a more exact one, see [`translated`].
pub(crate) fn failed(error: ShardStateError) -> Failure {
    match error {
        ShardStateError::NotFound => {
            Failure::new(FailureCode::BadArguments, "the actor has no such step or message")
        }
        error @ ShardStateError::NotKept { .. } => Failure::new(FailureCode::BadArguments, error.to_string()),
        error => Failure::new(FailureCode::ActivationFailed, error.to_string()),
    }
}

/// Replaces the failure code of an administrative request by a more exact one. The leader answers with general codes,
/// which earlier releases can decode. [`FailureCode::BadArguments`] means that the step or message does not exist: this
/// node encoded the arguments, so they are valid. [`FailureCode::ActivationFailed`] means that the history cannot be
/// read: an administrative request activates no actor.
pub(crate) fn translated(failure: Failure) -> Failure {
    let code = match failure.code {
        FailureCode::BadArguments => FailureCode::NotFound,
        FailureCode::ActivationFailed => FailureCode::BrokenHistory,
        other => other,
    };
    Failure { code, ..failure }
}
