//! One run of a durable actor's handler, with its outcome and its caller.
//!
//! **Problem.** If a turn knew the arguments and the answer of its method, the compiler would build the whole turn for
//! each method of each actor. That would be most of the code of an application.
//!
//! **Design.** A turn knows only the traits [`Invocation`] and [`HandlerReply`]. The functions of these traits are the
//! only ones that are built for each method.

use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};

use futures::FutureExt;
use gritmesh_runtime::{BoxFuture, Failure};

use crate::activation::host::persistence::OnCommit;
use crate::activation::sink::{SinkOf, encode_outcome};
use crate::call::error::CallError;
use crate::call::message::{Message, Outcome};
use crate::durable::state::StateCell;
use crate::durable::turn_context::TurnContext;

/// A run of a handler whose actor has the state `A`.
pub(crate) trait Invocation<A>: HandlerReply {
    /// Starts the handler. `turn` records its effects.
    fn start(&mut self, cell: Box<StateCell<A>>, turn: Arc<TurnContext>);

    /// Continues the handler. When it has ended, keeps its outcome and returns the state. If it has panicked, the state
    /// is lost, and the error is the message of the panic.
    fn poll_handler(&mut self, cx: &mut TaskContext<'_>) -> Poll<Result<Box<StateCell<A>>, String>>;
}

/// The outcome of a handler, and the reply channel to its caller.
pub(crate) trait HandlerReply: Send {
    /// Whether the handler has returned an error.
    fn is_refused(&self) -> bool;

    /// The error that the handler has returned.
    fn refusal(&self) -> Failure;

    /// Whether a retry is useless after the error that the handler has returned.
    fn is_terminal(&self) -> bool;

    /// Encodes the outcome of the handler.
    fn encode(&self) -> Result<Vec<u8>, Failure>;

    /// Returns the callback that answers the caller after the commit. It sends the failure in `instead`, if any, or
    /// else the handler's outcome. `encoded` is the answer as bytes, if it was already encoded for another purpose.
    fn on_commit(&mut self, instead: Option<Failure>, encoded: Option<Result<Vec<u8>, Failure>>) -> OnCommit;

    /// Returns a callback that sends the encoded `result` to the caller after the commit. The outcome of the handler is
    /// not sent.
    fn relay(&mut self, result: Result<Vec<u8>, Failure>) -> OnCommit;
}

/// The result of a handler: the state and the outcome, or the message of a panic.
pub(crate) type Ran<A, M> = Result<(Box<StateCell<A>>, Outcome<M>), String>;

/// A run of the method with the arguments `M`. `R` runs the handler.
pub(crate) struct TypedInvocation<A, M: Message, R> {
    stage: Stage<A, M, R>,
    /// The reply channel. `None` once the caller has been answered.
    sink: Option<SinkOf<M>>,
}

enum Stage<A, M: Message, R> {
    New(R),
    Running(BoxFuture<Ran<A, M>>),
    Ended(Outcome<M>),
    /// The outcome was sent or dropped.
    Answered,
}

impl<A, M, R> TypedInvocation<A, M, R>
where
    M: Message,
    R: FnOnce(Box<StateCell<A>>, Arc<TurnContext>) -> BoxFuture<Ran<A, M>>,
{
    pub(crate) const fn new(run: R, sink: SinkOf<M>) -> Self {
        Self { stage: Stage::New(run), sink: Some(sink) }
    }
}

impl<A, M, R> Invocation<A> for TypedInvocation<A, M, R>
where
    M: Message,
    R: FnOnce(Box<StateCell<A>>, Arc<TurnContext>) -> BoxFuture<Ran<A, M>> + Send,
{
    fn start(&mut self, cell: Box<StateCell<A>>, turn: Arc<TurnContext>) {
        let Stage::New(run) = std::mem::replace(&mut self.stage, Stage::Answered) else {
            unreachable!("a handler starts once")
        };
        self.stage = Stage::Running(run(cell, turn));
    }

    fn poll_handler(&mut self, cx: &mut TaskContext<'_>) -> Poll<Result<Box<StateCell<A>>, String>> {
        let Stage::Running(handler) = &mut self.stage else {
            unreachable!("only a running handler is polled")
        };
        let ran = ready!(handler.poll_unpin(cx));
        Poll::Ready(ran.map(|(cell, outcome)| {
            self.stage = Stage::Ended(outcome);
            cell
        }))
    }
}

impl<A, M: Message, R: Send> HandlerReply for TypedInvocation<A, M, R> {
    fn is_refused(&self) -> bool {
        matches!(self.stage, Stage::Ended(Err(_)))
    }

    fn refusal(&self) -> Failure {
        match &self.stage {
            Stage::Ended(Err(error)) => error.to_failure(),
            _ => unreachable!("the handler has returned an error"),
        }
    }

    fn is_terminal(&self) -> bool {
        matches!(&self.stage, Stage::Ended(Err(CallError::Failed(error))) if M::is_terminal(error))
    }

    fn encode(&self) -> Result<Vec<u8>, Failure> {
        match &self.stage {
            Stage::Ended(outcome) => encode_outcome(outcome),
            _ => unreachable!("the handler has ended"),
        }
    }

    fn on_commit(&mut self, instead: Option<Failure>, encoded: Option<Result<Vec<u8>, Failure>>) -> OnCommit {
        let outcome = match (instead, std::mem::replace(&mut self.stage, Stage::Answered)) {
            (Some(failure), _) => Err(failure.into()),
            (None, Stage::Ended(outcome)) => outcome,
            (None, _) => unreachable!("the handler has ended"),
        };
        match self.sink.take() {
            Some(sink) => sink.on_commit(outcome, encoded),
            None => Box::new(|_| ()),
        }
    }

    fn relay(&mut self, result: Result<Vec<u8>, Failure>) -> OnCommit {
        match self.sink.take() {
            Some(sink) => sink.relay_on_commit(result),
            None => Box::new(|_| ()),
        }
    }
}
