//! The calls that every durable actor answers without a handler. With [`MIGRATE`] and [`DELETE`], an operator migrates
//! or deletes the actor. With [`ATTACHMENTS`], a node asks which large objects the actor needs. With
//! [`FORGET_PEERS`], a node lets the store shrink the actor's mailboxes.
//!
//! A state of an older version is migrated whenever its actor loads, and the next step stores the result. Until
//! that step, every build must be able to read the old state. A call to [`MIGRATE`] makes the step at once,
//! without running a handler. Each call also migrates some values in collections. The caller repeats the call
//! until all values are migrated.

use std::borrow::Cow;
use std::sync::Arc;

use gritmesh_runtime::{Failure, FailureCode};

use crate::activation::Activation;
use crate::activation::behaviour::{Job, Turn, TurnEnd};
use crate::activation::encoded_payload::EncodedPayload;
use crate::activation::host::objects::ATTACHMENTS;
use crate::activation::host::persistence::OnCommit;
use crate::activation::host::step::{Draft, cancel_all};
use crate::activation::info::TurnOwner;
use crate::activation::mailbox::Queued;
use crate::call::codec::encode;
use crate::call::envelope::{EncodedCall, Envelope, Payload};
use crate::call::header::Header;
use crate::call::invocation_source::InvocationSource;
use crate::durable::attachments::AttachmentList;
use crate::durable::pending_reply::submit;
use crate::durable::state::{DurableState, SaveError, StateCell, StateChanges};
use crate::durable::state_codec::StateCodec;
use crate::durable::turn_without_handler::TurnWithoutHandler;

/// The method that stores an actor's migrated state. It has no arguments. Its answer is a pair: whether the
/// call has migrated anything, and the version of the stored state. If that version is still older than this
/// build's, the collections contain more old values, and the call must be repeated. No method of an application
/// can have this name.
pub const MIGRATE: &str = "$migrate";

/// The method that deletes an actor: its state, its reminders and its history. It has no arguments and no answer. No
/// method of an application can have this name.
pub const DELETE: &str = "$delete";

/// The method whose step lets the store forget other actors with which the actor has exchanged messages. It has no
/// arguments and no answer. The store knows which actors it may forget, and makes no step if there are none. No method
/// of an application can have this name.
pub const FORGET_PEERS: &str = "$forget_peers";

/// Whether every durable actor has this method.
pub(crate) fn is_built_in(method: &str) -> bool {
    [MIGRATE, DELETE, ATTACHMENTS, FORGET_PEERS].contains(&method)
}

/// Whether `header` is a call to one of the built-in methods of durable actors, such as `$delete`. Only a plain call
/// counts. A message or reminder cannot use these methods, because their steps would not record it as processed.
pub(crate) fn is_requested(header: &Header) -> bool {
    is_built_in(&header.method) && matches!(header.origin, InvocationSource::Call)
}

/// Delivers a call to a method that every durable actor has.
pub(crate) fn accept<A: Send + 'static>(
    activation: &Arc<Activation<StateCell<A>>>,
    codec: StateCodec<A>,
    call: Envelope<EncodedCall<'_>>,
) {
    let Envelope { header, payload: EncodedCall { arguments, reply_to } } = call;
    let host = Arc::clone(&activation.info.host);
    let payload = Box::new(EncodedPayload::new(arguments.to_vec(), reply_to, host));
    let here = header.runs_inline(activation.limits());
    activation.accept(Envelope { header, payload: Migration { payload, codec } }, here);
}

/// A call to a method that every durable actor has.
struct Migration<A> {
    payload: Box<EncodedPayload>,
    codec: StateCodec<A>,
}

impl<A> Queued for Envelope<Migration<A>> {
    fn header(&self) -> &Header {
        &self.header
    }
}

impl<A: Send + 'static> Job<StateCell<A>> for Envelope<Migration<A>> {
    fn begin(
        self,
        cell: Box<StateCell<A>>,
        activation: &Arc<Activation<StateCell<A>>>,
    ) -> Box<dyn Turn<StateCell<A>>> {
        Box::new(TurnWithoutHandler::new(activation, self, cell, run))
    }

    fn begin_boxed(
        self: Box<Self>,
        cell: Box<StateCell<A>>,
        activation: &Arc<Activation<StateCell<A>>>,
    ) -> Box<dyn Turn<StateCell<A>>> {
        (*self).begin(cell, activation)
    }

    fn into_envelope(self: Box<Self>) -> Envelope {
        Envelope { header: self.header, payload: self.payload.payload }
    }
}

/// Runs a method that every durable actor has.
fn run<A>(
    activation: &Arc<dyn TurnOwner>,
    call: Envelope<Migration<A>>,
    mut cell: Box<StateCell<A>>,
) -> TurnEnd<StateCell<A>> {
    let Envelope { header, payload: Migration { payload, codec } } = call;
    if header.method == DELETE {
        if !delete(activation, &header, payload, cell.durable()) {
            return TurnEnd::State(cell);
        }
        activation.details().discard(cell);
        // Nothing has panicked: `Panicked` only closes the activation. The next call loads an empty actor.
        return TurnEnd::Panicked;
    }
    if header.method == ATTACHMENTS {
        list_attachments(activation, &header, payload, cell.durable());
        return TurnEnd::State(cell);
    }
    if header.method == FORGET_PEERS {
        forget_peers(activation, &header, payload, cell.durable());
        return TurnEnd::State(cell);
    }
    let mut durable = cell.take_durable();
    let migrated = durable.migrate(&codec, &mut cell.state).and_then(|(version, changes)| {
        let step = changes.map(|changes| step_of(activation, &durable, changes)).transpose()?;
        Ok((version, step))
    });
    match migrated {
        Err(error) => {
            payload.answer(Err(failure_of(error)));
            // Some collections may be flushed already, and no later step would contain their changes. So
            // the state is dropped, and the next call loads the actor again.
            activation.details().discard((cell, durable));
            return TurnEnd::Panicked;
        }
        Ok((version, step)) => {
            let is_complete = version == codec.version().number;
            if store(activation, &header, payload, &mut durable, (version, step)) && is_complete {
                // The actor leaves memory right after its migration. Otherwise an operator who migrates
                // all actors of a type would load all of them into memory.
                Arc::clone(activation).close(None);
            }
        }
    }
    cell.put_durable(durable);
    TurnEnd::State(cell)
}

/// The step that stores a migrated state.
fn step_of(
    activation: &Arc<dyn TurnOwner>,
    durable: &DurableState,
    changes: StateChanges,
) -> Result<Draft, SaveError> {
    let StateChanges { state, mut collections, blobs } = changes;
    let mut sends = Vec::new();
    if !blobs.is_empty() {
        let info = activation.details();
        let mut attachments = AttachmentList::open(durable).map_err(SaveError::Store)?;
        attachments.keep_blobs(&blobs)?;
        let flushed = attachments.flush().map_err(SaveError::Store)?;
        collections.extend(flushed.map(|flushed| (ATTACHMENTS, flushed)));
        sends.extend(attachments.take_messages(info.host.as_ref(), &info.address));
    }
    Ok(Draft { state, collections, sends, ..Draft::new(Cow::Borrowed(MIGRATE), InvocationSource::Call) })
}

/// Stores the migrated state. After the commit, the caller gets the version of the state. Returns whether the
/// state needed a migration.
fn store(
    activation: &Arc<dyn TurnOwner>,
    header: &Header,
    payload: Box<EncodedPayload>,
    durable: &mut DurableState,
    (version, step): (u32, Option<Draft>),
) -> bool {
    let migrates = step.is_some();
    let step = step.filter(|step| !step.is_empty());
    let answer = encode(&(migrates, version)).expect("a flag and a number can be encoded");
    let reply: OnCommit = Box::new(move |committed| payload.answer(committed.map(|()| answer)));
    submit(activation, durable, reply, step, header.awaited_until());
    migrates
}

/// Deletes the actor. If its attachments cannot be read, answers with that failure and returns false.
fn delete(
    activation: &Arc<dyn TurnOwner>,
    header: &Header,
    payload: Box<EncodedPayload>,
    durable: &mut DurableState,
) -> bool {
    let info = activation.details();
    let detached = AttachmentList::open(durable).and_then(|mut attachments| {
        attachments.clear()?;
        Ok(attachments.take_messages(info.host.as_ref(), &info.address))
    });
    let detached = match detached {
        Ok(messages) => messages,
        Err(failure) => {
            payload.answer(Err(failure));
            return false;
        }
    };
    let step = Draft {
        sends: detached,
        reminders: cancel_all(durable.reminders()),
        deletes: true,
        ..Draft::new(Cow::Borrowed(DELETE), InvocationSource::Call)
    };
    let answer = encode(&()).expect("an empty value can be encoded");
    let reply: OnCommit = Box::new(move |committed| payload.answer(committed.map(|()| answer)));
    submit(activation, durable, reply, Some(step), header.awaited_until());
    true
}

/// Answers with the keys of all attachments. The answer waits until all steps so far are committed, so the list is
/// final: no step of an earlier turn can later add a key to it.
fn list_attachments(
    activation: &Arc<dyn TurnOwner>,
    header: &Header,
    payload: Box<EncodedPayload>,
    durable: &mut DurableState,
) {
    let listed = AttachmentList::open(durable).and_then(|attachments| attachments.list());
    let answer = listed.map(|listed| {
        let keys: Vec<String> = listed.into_iter().map(|(_, attachment)| attachment.key).collect();
        encode(&keys).expect("texts can be encoded")
    });
    let reply: OnCommit = Box::new(move |committed| payload.answer(committed.and(answer)));
    submit(activation, durable, reply, None, header.awaited_until());
}

/// Makes a step that leaves the state as it is.
fn forget_peers(
    activation: &Arc<dyn TurnOwner>,
    header: &Header,
    payload: Box<EncodedPayload>,
    durable: &mut DurableState,
) {
    let draft = Draft::new(Cow::Borrowed(FORGET_PEERS), InvocationSource::Call);
    let nothing = encode(&()).expect("an empty value can be encoded");
    let reply: OnCommit = Box::new(move |committed| payload.answer(committed.map(|()| nothing)));
    submit(activation, durable, reply, Some(draft), header.awaited_until());
}

fn failure_of(error: SaveError) -> Failure {
    match error {
        SaveError::Refused(failure) | SaveError::Store(failure) => failure,
        SaveError::Code(reason) => {
            Failure::new(FailureCode::Panicked, format!("the migrated state cannot be encoded: {reason}"))
        }
    }
}
