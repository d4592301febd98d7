//! Queries of operators about an actor: its log, state, history proof, dead letters and pending messages.
//!
//! **Problem.** An id alone must not give access to an object. Otherwise anybody who knows an id could read data
//! of another tenant.
//!
//! **Design.** Every query starts from an address. A step is returned only if it names that actor, including the
//! tenant. A step of another actor is reported as not found, exactly as if it did not exist. Queries read the
//! local disk of any replica and check hashes like all other reads. A walk through the steps ends at the history's
//! [`Horizon`].
//!
//! **Deliberately absent.** Decoding of an actor's own values. They are MessagePack that only the application
//! knows.

mod listing;
mod outbox;
mod proof;

use bytes::Bytes;
use gritmesh_runtime::{ActorAddress, Reads};
use gritmesh_store::{BlobReader, Message, ObjectId, ObjectKind, SortedMap, Value, diff};

use crate::command::OutboxEntry;
use crate::dead_letter::StoredDeadLetter;
use crate::delivery::PendingMessage;
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::history::{FIELD, STATE};
use crate::horizon::Horizon;
use crate::keys::{self, ActorKey};
use crate::loose_object;
use crate::objects::StepObjects;
use crate::outside::letters_from_outside;
use crate::rows::{HeadRow, OutboxRow, PausedRow};
use crate::state::read_head;

pub use listing::{
    RowPage, all_dead_letters, dead_letters_page, letter_from_actor, paused_actors, paused_page,
    stored_actors,
};
pub use outbox::outbox;
pub use proof::{HistoryProof, verify_actor};

/// Limit of steps, dead letters or messages in one answer. Only [`log`] can list further pages.
pub const LISTED_MAX: usize = 1000;

/// One step, as `log` lists it in an actor's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedStep {
    /// The step's id.
    pub id: ObjectId,
    /// The id of the previous step; `None` if there is none, or if it was cut.
    pub previous: Option<ObjectId>,
    /// The record that stands for the earlier steps, if they were cut.
    pub horizon: Option<Horizon>,
    /// The step's number. The first step has number 1.
    pub number: u64,
    /// The time at which the step was made.
    pub time_unix_ms: u64,
    /// The method whose handler has made the step.
    pub method: String,
    /// The shard's epoch at which the step was made.
    pub epoch: u64,
    /// The points (units of work) that the handler used in deployed code. 0 if the code is compiled into the node.
    pub cost: u64,
    /// The size of the step's pack in bytes.
    pub bytes: usize,
    /// The number of objects in the pack, including the step.
    pub objects: usize,
    /// The number of messages that the step sent.
    pub sent: usize,
    /// The sender and sequence number of the message that the step processed. They are found by comparing the
    /// step's inbox with that of the previous step. So this is `None` for the oldest step of a cut history.
    pub from: Option<(ActorAddress, u64)>,
}

/// The state of an actor after a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateAtStep {
    /// The step's id.
    pub id: ObjectId,
    /// The number of the step, counted from 1.
    pub number: u64,
    /// The plain fields as MessagePack; `None` if no step has set any yet.
    pub state: Option<Vec<u8>>,
    /// Each collection's name and number of entries.
    pub collections: Vec<(String, u64)>,
    /// The number of actors whose messages the actor has processed, and the number of actors to which it has
    /// sent messages.
    pub peers: (u64, u64),
}

/// The head of an actor.
///
/// # Errors
/// If the disk cannot be read.
pub fn head(reads: &dyn Reads, address: &ActorAddress) -> Result<Option<HeadRow>, ShardStateError> {
    read_head(&ActorKey::of(address), reads)
}

/// Lists at most `limit` steps of an actor, newest first, starting at a step or at the head. To continue, start at
/// the last step's `previous`.
///
/// # Errors
/// [`ShardStateError::NotFound`] or [`ShardStateError::NotKept`] if the actor has no such step, or an error of the
/// disk.
pub fn log(
    reads: &dyn Reads,
    address: &ActorAddress,
    from: Option<ObjectId>,
    limit: usize,
) -> Result<Vec<LoggedStep>, ShardStateError> {
    let actor = ActorKey::of(address);
    let head = read_head(&actor, reads)?.ok_or(ShardStateError::NotFound)?;
    let mut steps = Vec::new();
    let mut next = Some(start(reads, &actor, &head, from)?);
    while let Some(id) = next {
        if steps.len() >= limit.min(LISTED_MAX) {
            break;
        }
        let objects = own_step(reads, &actor, &id, !steps.is_empty())?;
        let step = logged(reads, &actor, &head, &objects)?;
        next = step.previous;
        steps.push(step);
    }
    Ok(steps)
}

/// The state after a step, or after the newest one.
///
/// # Errors
/// [`ShardStateError::NotFound`] or [`ShardStateError::NotKept`] if the actor has no such step, or an error of the
/// disk.
pub fn show(
    reads: &dyn Reads,
    address: &ActorAddress,
    step: Option<ObjectId>,
) -> Result<StateAtStep, ShardStateError> {
    let actor = ActorKey::of(address);
    let head = read_head(&actor, reads)?.ok_or(ShardStateError::NotFound)?;
    let id = start(reads, &actor, &head, step)?;
    let objects = StepObjects::read(reads, &actor, &id)?;
    let explain = |error| objects.explain(error);
    let view = objects.step();
    let core = SortedMap::tree(&objects, Some(view.core()));
    let state = core.get_bytes(STATE).map_err(explain)?.filter(|state| !state.is_empty());
    let mut collections = Vec::new();
    for entry in core.entries_from(FIELD) {
        let (name, value) = entry.map_err(explain)?;
        if let (Some(name), Value::Tree(root)) = (name.strip_prefix(FIELD), value) {
            let entries = SortedMap::tree(&objects, Some(root)).len().map_err(explain)?;
            collections.push((String::from_utf8_lossy(name).into_owned(), entries));
        }
    }
    let peers = |root| SortedMap::mailbox(&objects, root).len().map_err(explain);
    let peers = (peers(view.inbox())?, peers(view.outbox())?);
    Ok(StateAtStep { id, number: view.number(), state, collections, peers })
}

/// The plain fields of an actor after its newest step, as MessagePack; `None` if no step has set any yet.
/// Also returns whether any of its collections has entries. This reads less than [`show`].
///
/// # Errors
/// [`ShardStateError::NotFound`] if the actor has no step.
pub fn newest_state(reads: &dyn Reads, actor: &ActorKey) -> Result<(Option<Vec<u8>>, bool), ShardStateError> {
    let head = read_head(actor, reads)?.ok_or(ShardStateError::NotFound)?;
    let objects = match StepObjects::read(reads, actor, &head.id) {
        // The actor was purged between the two reads.
        Err(_) if read_head(actor, reads)?.is_none() => return Err(ShardStateError::NotFound),
        objects => objects?,
    };
    let core = SortedMap::tree(&objects, Some(objects.step().core()));
    let state = core.get_bytes(STATE).map_err(|error| objects.explain(error))?;
    // The core names only collections that have entries.
    let first = core.entries_from(FIELD).next().transpose().map_err(|error| objects.explain(error))?;
    Ok((state.filter(|state| !state.is_empty()), first.is_some_and(|(name, _)| name.starts_with(FIELD))))
}

/// The deployed build whose code made the newest step of an actor. `None` if the actor has no step, or if the code
/// belonged to the node itself.
///
/// # Errors
/// If the step cannot be read.
pub fn newest_build(reads: &dyn Reads, actor: &ActorKey) -> Result<Option<ObjectId>, ShardStateError> {
    let Some(head) = read_head(actor, reads)? else { return Ok(None) };
    let objects = StepObjects::read(reads, actor, &head.id)?;
    Ok(objects.step().build())
}

/// The actor's dead letters, ordered by sender, without arguments. Those from outside come last.
///
/// # Errors
/// If the disk cannot be read.
pub fn dead_letters(
    reads: &dyn Reads,
    address: &ActorAddress,
) -> Result<Vec<StoredDeadLetter>, ShardStateError> {
    let (from, to) = ActorKey::of(address).rows();
    let mut letters = listing::read_dead_letters(reads, from..to, LISTED_MAX)?;
    letters.extend(letters_from_outside(reads, address, LISTED_MAX)?);
    Ok(letters)
}

/// The time and the reason for the actor's pause, if it is paused.
///
/// # Errors
/// If the disk cannot be read.
pub fn paused(reads: &dyn Reads, address: &ActorAddress) -> Result<Option<PausedRow>, ShardStateError> {
    let row = reads.get(disk_tables::PAUSED, ActorKey::of(address).as_bytes())?;
    row.map(PausedRow::decode).transpose()
}

/// Finds a message that the actor sent, such as one that became a dead letter at its receiver. The search
/// covers at most `limit` steps, newest first.
///
/// # Errors
/// [`ShardStateError::NotFound`] if the message is not found, or [`ShardStateError::NotKept`] if it may have been cut.
pub fn sent_message(
    reads: &dyn Reads,
    sender: &ActorAddress,
    id: &ObjectId,
    limit: usize,
) -> Result<PendingMessage, ShardStateError> {
    let actor = ActorKey::of(sender);
    let head = read_head(&actor, reads)?.ok_or(ShardStateError::NotFound)?;
    let mut next = Some(head.id);
    for _ in 0..limit {
        let Some(step) = next else { break };
        if head.was_cut(&step) {
            return Err(not_kept(&head));
        }
        let objects = own_step(reads, &actor, &step, true)?;
        next = objects.step().previous();
        if objects.pack().iter().any(|entry| entry.kind == ObjectKind::Message && entry.id() == *id) {
            return message(&objects, &actor, id);
        }
    }
    Err(ShardStateError::NotFound)
}

/// Reads a message that a step has sent, and converts it for delivery.
fn message(
    objects: &StepObjects<'_>,
    sender: &ActorKey,
    id: &ObjectId,
) -> Result<PendingMessage, ShardStateError> {
    let entry = objects.pack().find(id).ok_or(ShardStateError::NotFound)?;
    let view = Message::view(entry.bytes)?;
    let receiver = ActorAddress::from_key(view.receiver_key());
    let receiver = receiver.map_err(|_| ShardStateError::Malformed { what: "the receiver of a message" })?;
    let content = match view.content_blob() {
        Some(blob) => {
            let blob = BlobReader::open(objects, blob).and_then(|blob| blob.read_all());
            Some(blob.map_err(|error| objects.explain(error))?.into())
        }
        None => None,
    };
    let row = OutboxRow { id: *id, message: Bytes::copy_from_slice(entry.bytes), content }.encode();
    OutboxEntry { receiver: ActorKey::of(&receiver), sequence: view.sequence(), row: row.into() }
        .pending(sender, false)
}

fn start(
    reads: &dyn Reads,
    actor: &ActorKey,
    head: &HeadRow,
    step: Option<ObjectId>,
) -> Result<ObjectId, ShardStateError> {
    let Some(step) = step else { return Ok(head.id) };
    // A missing step does not mean damage here, because the caller chose the id.
    let row = reads.get(disk_tables::OBJECT, &keys::object(actor.token(), &step))?;
    row.filter(|row| row.len() != keys::ID_BYTES).map(|_| step).ok_or_else(|| not_kept(head))
}

/// The error for a requested item that the history lacks: `NotKept` if steps were cut, otherwise `NotFound`.
fn not_kept(head: &HeadRow) -> ShardStateError {
    head.horizon
        .map_or(ShardStateError::NotFound, |horizon| ShardStateError::NotKept { cut: horizon.cut_steps() })
}

/// Reads a step of the actor. `is_named` is true if the id is the `previous` of a later step, and false if the
/// caller chose it. If the step belongs to another actor, the error is `Broken` in the first case and
/// `NotFound` in the second.
fn own_step<'a>(
    reads: &'a dyn Reads,
    actor: &ActorKey,
    id: &ObjectId,
    is_named: bool,
) -> Result<StepObjects<'a>, ShardStateError> {
    StepObjects::read(reads, actor, id).map_err(|error| match error {
        ShardStateError::NotFound if is_named => {
            ShardStateError::Broken { id: *id, what: "it is a step of another actor" }
        }
        other => other,
    })
}

fn logged(
    reads: &dyn Reads,
    actor: &ActorKey,
    head: &HeadRow,
    objects: &StepObjects<'_>,
) -> Result<LoggedStep, ShardStateError> {
    let step = objects.step();
    let previous = step.previous().filter(|previous| !head.was_cut(previous));
    let horizon = if previous == step.previous() { None } else { head.horizon };
    let from = match previous {
        Some(previous) => {
            let before = own_step(reads, actor, &previous, true)?.step().inbox();
            read_between(objects, before, step.inbox())?
        }
        None if horizon.is_some() => None,
        None => read_between(objects, None, step.inbox())?,
    };
    Ok(LoggedStep {
        id: objects.pack().step_id(),
        previous,
        horizon,
        number: step.number(),
        time_unix_ms: step.time().0,
        method: step.method().to_owned(),
        epoch: step.epoch(),
        cost: step.cost(),
        bytes: objects.pack().bytes().len(),
        objects: objects.pack().iter().count(),
        sent: objects.pack().iter().filter(|entry| entry.kind == ObjectKind::Message).count(),
        from,
    })
}

/// Compares the inbox before and after a step. Returns the sender and sequence number of the processed message.
fn read_between(
    objects: &StepObjects<'_>,
    before: Option<ObjectId>,
    after: Option<ObjectId>,
) -> Result<Option<(ActorAddress, u64)>, ShardStateError> {
    if before == after {
        return Ok(None);
    }
    let (before, after) = (SortedMap::mailbox(objects, before), SortedMap::mailbox(objects, after));
    let differences = diff(&before, &after).map_err(|error| objects.explain(error))?;
    let read = differences.into_iter().find_map(|difference| match difference.after {
        Some(Value::Message { sequence, .. }) => Some((difference.key, sequence)),
        _ => None,
    });
    let Some((peer, sequence)) = read else { return Ok(None) };
    let peer = std::str::from_utf8(&peer).ok().and_then(|peer| ActorAddress::from_key(peer).ok());
    let peer = peer.ok_or(ShardStateError::Malformed { what: "a peer of a mailbox" })?;
    Ok(Some((peer, sequence)))
}

/// An object of the actor by its id, for `grit get`.
///
/// # Errors
/// [`ShardStateError::NotFound`] if the id is neither a step of this actor nor an object of one.
pub fn object(
    reads: &dyn Reads,
    address: &ActorAddress,
    id: &ObjectId,
) -> Result<(ObjectKind, Bytes), ShardStateError> {
    let actor = ActorKey::of(address);
    let Some(row) = reads.get(disk_tables::OBJECT, &keys::object(actor.token(), id))? else {
        return find_loose(reads, &actor, id);
    };
    let step = <[u8; keys::ID_BYTES]>::try_from(row.as_slice()).map_or(*id, ObjectId::from_bytes);
    let objects = StepObjects::read(reads, &actor, &step)?;
    let entry = objects.pack().find(id).ok_or(ShardStateError::NotFound)?;
    Ok((entry.kind, Bytes::copy_from_slice(entry.bytes)))
}

/// Reads a loose object of the actor. The row's key contains only the token, which two actors may share. Still the
/// object cannot be another actor's: only a cut creates loose objects, and actors that share a token are never cut.
fn find_loose(
    reads: &dyn Reads,
    actor: &ActorKey,
    id: &ObjectId,
) -> Result<(ObjectKind, Bytes), ShardStateError> {
    let token = actor.token();
    read_head(actor, reads)?.and_then(|head| head.horizon).ok_or(ShardStateError::NotFound)?;
    let row =
        reads.get(disk_tables::OBJECT, &keys::loose_object(token, id))?.ok_or(ShardStateError::NotFound)?;
    let damaged = ShardStateError::Damaged { token, id: *id, missing: false };
    let object = loose_object::decode(token, id, &row).ok_or(damaged)?;
    Ok((object.kind(), Bytes::copy_from_slice(object.bytes())))
}
