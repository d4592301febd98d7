//! Calls of other actors, and messages to them.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use crate::api::actor::{Actor, Handler};
use crate::api::reference::ActorRef;
use crate::call::codec;
use crate::call::error::CallError;
use crate::call::failure::{Failure, FailureCode};
use crate::call::message::{Message, Outcome, encode_stored};
use crate::frames::{Bytes, CallFrame, OperationFrame, milliseconds};
use crate::node;
use crate::operation::{Answer, Operation};

impl<A: Actor> ActorRef<A> {
    /// Prepares a call to the actor. `message` holds the arguments.
    pub const fn call<M: Message>(&self, message: M) -> Call<'_, A, M>
    where
        A: Handler<M>,
    {
        Call::new(self, message)
    }
}

/// A call that has not been made yet. Await it to get the answer, or [`send`](Self::send) it as a message.
///
/// Messages that a durable handler sends are part of its step: they are sent only when the step is committed.
/// A durable receiver processes each of them once, in the order of sending, despite any crash.
#[must_use = "a call does nothing unless it is awaited or sent"]
pub struct Call<'a, A: Handler<M>, M: Message> {
    pub(crate) reference: &'a ActorRef<A>,
    pub(crate) message: M,
    deadline: Option<Duration>,
    pub(crate) key: Option<Vec<u8>>,
}

impl<'a, A: Handler<M>, M: Message> Call<'a, A, M> {
    /// Prepares a call to the actor. `message` holds the arguments.
    pub const fn new(reference: &'a ActorRef<A>, message: M) -> Self {
        Self { reference, message, deadline: None, key: None }
    }

    /// Changes how long the caller waits for the answer. The default is a setting of the node, usually 30 s.
    pub const fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = Some(deadline);
        self
    }

    /// Sends the message without waiting for the handler. If the sender or the receiver is not a durable
    /// actor, the message runs at most once, and the sender does not learn whether the message was lost or
    /// refused.
    ///
    /// # Errors
    /// If the message has an idempotency key, if its arguments cannot be encoded, or if the node refuses it,
    /// for example because the step already sends too many messages.
    pub fn send(self) -> Result<(), CallError> {
        if self.key.is_some() {
            let detail =
                "a message has no idempotency key: one between durable actors already runs only once";
            return Err(Failure::new(FailureCode::BadArguments, detail).into());
        }
        let arguments = encoded(&self.message)?;
        Ok(node::send(&self.frame(&arguments))?)
    }

    fn frame<'f>(&'f self, arguments: &'f [u8]) -> CallFrame<'f> {
        let address = self.reference.address();
        CallFrame {
            actor_type: address.actor_type(),
            id: address.id(),
            method: M::METHOD,
            arguments: Bytes(arguments),
            durable: A::DURABLE,
            query: M::QUERY,
            timeout_ms: self.deadline.map(|deadline| milliseconds(deadline).max(1)),
            key: self.key.as_deref().map(Bytes),
        }
    }
}

fn encoded<M: Message>(message: &M) -> Result<Vec<u8>, Failure> {
    encode_stored(message).map_err(|reason| {
        Failure::new(FailureCode::BadArguments, format!("the arguments cannot be encoded: {reason}"))
    })
}

impl<A: Handler<M>, M: Message> IntoFuture for Call<'_, A, M> {
    type Output = Outcome<M>;
    type IntoFuture = CallFuture<M>;

    fn into_future(self) -> CallFuture<M> {
        let operation = match encoded(&self.message) {
            Ok(arguments) => Operation::new(&OperationFrame::Call(self.frame(&arguments))),
            Err(failure) => Operation::failed(failure),
        };
        CallFuture { operation, of: PhantomData }
    }
}

impl<A: Handler<M>, M: Message> fmt::Debug for Call<'_, A, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Call({}.{})", self.reference.address(), M::METHOD)
    }
}

/// A call that is being made. If it is dropped, the caller stops waiting, but the handler continues.
#[derive(Debug)]
pub struct CallFuture<M> {
    operation: Operation,
    of: PhantomData<fn() -> M>,
}

impl<M: Message> Future for CallFuture<M> {
    type Output = Outcome<M>;

    fn poll(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Outcome<M>> {
        Pin::new(&mut self.get_mut().operation).poll(cx).map(outcome::<M>)
    }
}

/// The typed answer to a call.
fn outcome<M: Message>(answer: Answer) -> Outcome<M> {
    let mut failure = match answer {
        Ok(reply) => match codec::decode(&reply) {
            Ok(reply) => return Ok(reply),
            Err(reason) => Failure::new(FailureCode::BadAnswer, reason.to_string()),
        },
        Err(failure) => failure,
    };
    if failure.code == FailureCode::ActorError
        && let Ok(error) = codec::decode(&failure.data)
    {
        return Err(CallError::Failed(error));
    }
    // A query changes nothing, so the caller can retry it even if it may have run.
    if M::QUERY && failure.code == FailureCode::Unknown {
        failure.code = FailureCode::NoAnswer;
    }
    Err(failure.into())
}
