//! Messages that take a turn without running a handler.
//!
//! A message that this build cannot run stays in its sender's outbox until a node with a suitable build runs it. On
//! this node, the message still gets a turn, which only checks whether another build has already processed it. If an
//! operator has decided to skip the message, it becomes a dead letter of its receiver, even if this build could run it.
//! A reminder that is too late to run takes a turn, too. Its step moves the reminder to the next due time.

use std::sync::Arc;

use gritmesh_runtime::{Failure, FailureCode};

use crate::activation::Activation;
use crate::activation::behaviour::{Job, Turn, TurnEnd};
use crate::activation::encoded_payload::EncodedPayload;
use crate::activation::host::persistence::OnCommit;
use crate::activation::host::step::Draft;
use crate::activation::info::{ActivationInfo, TurnOwner};
use crate::activation::mailbox::Queued;
use crate::call::envelope::{EncodedCall, Envelope, Payload};
use crate::call::header::Header;
use crate::durable::pending_reply::{EarlyReply, submit};
use crate::durable::state::{DurableState, StateCell};
use crate::durable::turn_without_handler::TurnWithoutHandler;

/// Returns a failure if an operator has skipped this message to a durable actor, so that the message must not run.
pub(crate) fn why_skipped<A>(activation: &Activation<StateCell<A>>, message: &Header) -> Option<Failure> {
    let is_delivered = activation.behaviour.info().durable && message.origin.is_delivery();
    let is_skipped = is_delivered && activation.info.host.is_skipped(message);
    is_skipped.then(|| Failure::new(FailureCode::NotDelivered, "an operator has skipped the message"))
}

/// Delivers a message that takes a turn without running a handler. `reason` says why the message does not
/// run. Without a reason, the message is a reminder that is too late.
pub(crate) fn accept<A: Send + 'static>(
    activation: &Arc<Activation<StateCell<A>>>,
    call: Envelope<EncodedCall<'_>>,
    reason: Option<Failure>,
) {
    let Envelope { header, payload: EncodedCall { arguments, reply_to } } = call;
    let host = Arc::clone(&activation.info.host);
    let payload = Box::new(EncodedPayload::new(arguments.to_vec(), reply_to, host));
    activation.accept(Envelope { header, payload: UnhandledMessage { payload, reason } }, true);
}

/// Refuses a call that cannot be decoded. A message or reminder for a durable actor is not refused at once. It gets a
/// turn that checks whether another build has already run it.
pub(crate) fn refuse<A: Send + 'static>(
    activation: &Arc<Activation<StateCell<A>>>,
    call: Envelope<EncodedCall<'_>>,
    reason: Failure,
) {
    let is_durable = activation.behaviour.info().durable;
    if is_durable && call.header.origin.is_delivery() {
        return accept(activation, call, Some(reason));
    }
    match is_durable {
        true => activation.info.refuse_here(owned(activation, call), reason),
        false => forbid(activation, call, reason),
    }
}

/// Refuses a call that must not run, even if another build could run it.
pub(crate) fn forbid<A: Send + 'static>(
    activation: &Arc<Activation<StateCell<A>>>,
    call: Envelope<EncodedCall<'_>>,
    reason: Failure,
) {
    activation.info.refuse(owned(activation, call), reason);
}

/// The call with a copy of its arguments.
fn owned<A>(activation: &Activation<StateCell<A>>, call: Envelope<EncodedCall<'_>>) -> Envelope {
    let Envelope { header, payload: EncodedCall { arguments, reply_to } } = call;
    let payload = EncodedPayload::new(arguments.to_vec(), reply_to, Arc::clone(&activation.info.host));
    Envelope { header, payload: Box::new(payload) }
}

/// A message that this build cannot run or that an operator has skipped, or a reminder that is too late.
struct UnhandledMessage {
    payload: Box<EncodedPayload>,
    reason: Option<Failure>,
}

impl Queued for Envelope<UnhandledMessage> {
    fn header(&self) -> &Header {
        &self.header
    }
}

impl<A: Send + 'static> Job<StateCell<A>> for Envelope<UnhandledMessage> {
    fn begin(
        self,
        cell: Box<StateCell<A>>,
        activation: &Arc<Activation<StateCell<A>>>,
    ) -> Box<dyn Turn<StateCell<A>>> {
        Box::new(TurnWithoutHandler::new(activation, self, cell, |activation, message, mut cell| {
            process(activation, message, cell.durable());
            TurnEnd::State(cell)
        }))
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

/// Makes a step for a message whose handler does not run. Makes no step if another build has already processed the
/// message, or if the message must wait.
fn process(activation: &Arc<dyn TurnOwner>, message: Envelope<UnhandledMessage>, state: &mut DurableState) {
    let Envelope { header, payload: UnhandledMessage { payload, reason } } = message;
    let deadline = header.awaited_until();
    let early = EarlyReply::of(state.deduplicate(&header.origin), &header.origin);
    match early.map(|reply| if header.chain.is_from_outside() { reply.for_outside() } else { reply }) {
        None => match reason_of_letter(activation.details(), state, &header, payload.arguments(), reason) {
            Err(failure) => payload.answer(Err(failure)),
            Ok(dead_letter) => {
                let reply: OnCommit =
                    Box::new(move |committed| payload.answer(committed.map(|()| Vec::new())));
                let step = Draft { dead_letter, ..Draft::new(header.method, header.origin) };
                submit(activation, state, reply, Some(step), deadline);
            }
        },
        Some(EarlyReply::Immediate(failure)) => payload.answer(Err(failure)),
        Some(EarlyReply::AfterCommit(result)) => {
            let reply: OnCommit = Box::new(move |committed| payload.answer(committed.and(result)));
            submit(activation, state, reply, None, deadline);
        }
    }
}

/// Decides whether a message that does not run becomes a dead letter, and returns the reason for the dead
/// letter. `None` for a reminder that is too late.
///
/// # Errors
/// If the message must wait, because no operator has skipped it or there is no room for its dead letter.
fn reason_of_letter(
    actor: &ActivationInfo,
    state: &mut DurableState,
    message: &Header,
    arguments: &[u8],
    reason: Option<Failure>,
) -> Result<Option<Failure>, Failure> {
    let Some(failure) = reason else { return Ok(None) };
    if !actor.host.cannot_run(message, arguments, &failure) {
        return Err(failure);
    }
    match state.why_no_letter(&message.origin) {
        Some(full) => Err(full),
        None => Ok(Some(failure)),
    }
}
