//! The caller's side of a call: it makes the call, waits for the answer, and retries or reports a failure.

use std::borrow::Cow;
use std::fmt;
use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use gritmesh_runtime::{BoxFuture, Failure, FailureCode, Instant};

use crate::activation::behaviour::{Job, TurnEnd};
use crate::activation::host::step::Outgoing;
use crate::activation::panics::catch_panic;
use crate::activation::sink::Sink;
use crate::activation::turn::SinkTurn;
use crate::activation::{Activation, Entered};
use crate::api::actor::{Actor, Handler};
use crate::api::commit_wait::CommitWait;
use crate::api::reference::{ActorRef, check_key};
use crate::api::typed_call::{TypedPayload, run};
use crate::call::envelope::Envelope;
use crate::call::error::CallError;
use crate::call::invocation_source::repeated_key;
use crate::call::message::{Message, Outcome, encode_stored};
use crate::durable::state::StateCell;
use crate::durable::turn_context::{PendingCall, TurnContext};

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
/// A durable receiver processes each of them once, in the order of sending, despite any crash. A call that a
/// durable handler awaits is sent as soon as all earlier steps of the handler's actor are committed. Once a
/// durable receiver has answered with success, it does not run the call again, even if the calling handler is
/// retried.
#[must_use = "a call does nothing unless it is awaited or sent"]
pub struct Call<'a, A: Handler<M>, M: Message> {
    pub(crate) reference: &'a ActorRef<A>,
    pub(crate) message: M,
    pub(crate) deadline: Option<Duration>,
    pub(crate) key: Option<Arc<[u8]>>,
}

impl<'a, A: Handler<M>, M: Message> Call<'a, A, M> {
    /// Prepares a call to the actor. `message` holds the arguments.
    pub const fn new(reference: &'a ActorRef<A>, message: M) -> Self {
        Self { reference, message, deadline: None, key: None }
    }

    /// Changes how long the caller waits for the answer. The default is a setting of the node, usually 30 s.
    /// For a call of a durable handler, this includes the wait for the earlier steps of its actor.
    pub const fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = Some(deadline);
        self
    }

    /// Sends the message without waiting for the handler. If the sender or the receiver is not a durable
    /// actor, or if a query sends it, the message runs at most once. Then the sender does not learn whether the
    /// message was lost or refused.
    ///
    /// # Errors
    /// If the actor's mailbox is full, or if the idempotency key is too long. For a message of a durable
    /// handler: if the message has an idempotency key, if its arguments cannot be encoded, if the step
    /// already sends too many messages, or if the handler has ended.
    pub fn send(self) -> Result<(), CallError> {
        send(self)
    }
}

impl<'a, A: Handler<M>, M: Message> IntoFuture for Call<'a, A, M> {
    type Output = Outcome<M>;
    type IntoFuture = CallFuture<'a, A, M>;

    fn into_future(self) -> CallFuture<'a, A, M> {
        let Self { reference, message, deadline, key } = self;
        CallFuture {
            reference,
            stage: Stage::Start(Some(CallRequest { message, deadline, key })),
            retry: None,
        }
    }
}

impl<A: Handler<M>, M: Message> fmt::Debug for Call<'_, A, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Call({}.{})", self.reference.address(), M::METHOD)
    }
}

/// A call that is being made. If it is dropped, the caller stops waiting, but the handler continues.
pub struct CallFuture<'a, A: Handler<M>, M: Message> {
    reference: &'a ActorRef<A>,
    stage: Stage<M>,
    retry: Option<RefusalRetry>,
}

/// Repeats a refused call with a new idempotency key, if the calling handler is itself being retried. With
/// the old key, the receiver would return its recorded refusal forever.
struct RefusalRetry {
    arguments: Vec<u8>,
    deadline: Option<Duration>,
    key: Arc<[u8]>,
    /// How many times the call was repeated, each time with another idempotency key.
    repeats: u32,
    /// How many times the calling handler has refused the message that it is handling. The call is repeated at most
    /// this many times.
    refusals: u32,
}

enum Stage<M: Message> {
    Start(Option<CallRequest<M>>),
    /// The caller is a durable handler, and earlier steps of its actor are still uncommitted. So the call is
    /// not made yet.
    Committing(Option<CallRequest<M>>, CommitWait),
    Waiting(oneshot::Receiver<Outcome<M>>),
}

struct CallRequest<M> {
    message: M,
    deadline: Option<Duration>,
    key: Option<Arc<[u8]>>,
}

impl<A: Handler<M>, M: Message> Unpin for CallFuture<'_, A, M> {}

impl<A: Handler<M>, M: Message> Future for CallFuture<'_, A, M> {
    type Output = Outcome<M>;

    fn poll(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Outcome<M>> {
        match self.get_mut().poll_call(cx) {
            // A query changes nothing, so the caller can retry it even if it may have run.
            Poll::Ready(Err(CallError::Unknown { detail })) if M::QUERY => {
                Poll::Ready(Err(CallError::NoAnswer { detail }))
            }
            outcome => outcome,
        }
    }
}

impl<A: Handler<M>, M: Message> CallFuture<'_, A, M> {
    fn poll_call(&mut self, cx: &mut TaskContext<'_>) -> Poll<Outcome<M>> {
        let this = self;
        loop {
            let started = match &mut this.stage {
                Stage::Start(request) => {
                    ready!(this.reference.host().spawn().poll_proceed(cx));
                    let mut request = request.take().expect("a call starts once");
                    match this.reference.turn() {
                        None => start(this.reference, request, cx),
                        Some(turn) => match record_call(this.reference, turn, &mut request) {
                            Ok(committed) => {
                                this.retry = RefusalRetry::of(turn, &request);
                                this.stage = Stage::Committing(Some(request), CommitWait::new(committed));
                                continue;
                            }
                            Err(failure) => return Poll::Ready(Err(failure.into())),
                        },
                    }
                }
                Stage::Committing(request, wait) => {
                    let timeout = &mut request.as_mut().expect("a call starts once").deadline;
                    if let Err(failure) = ready!(wait.poll(this.reference, timeout, cx)) {
                        return Poll::Ready(Err(failure.into()));
                    }
                    if let Some(turn) = this.reference.turn().filter(|_| !M::QUERY) {
                        turn.note_changing_call();
                    }
                    start(this.reference, request.take().expect("a call starts once"), cx)
                }
                Stage::Waiting(answer) => {
                    let answer = ready!(answer.poll_unpin(cx));
                    let answer = answer.unwrap_or_else(|oneshot::Canceled| Err(dropped()));
                    let retry = this.retry.as_mut().filter(|_| matches!(answer, Err(CallError::Failed(_))));
                    match retry.and_then(RefusalRetry::next) {
                        Some(request) => start(this.reference, request, cx),
                        None => return Poll::Ready(answer),
                    }
                }
            };
            match started {
                Started::Done(outcome) => return Poll::Ready(outcome),
                Started::Waiting(answer) => this.stage = Stage::Waiting(answer),
            }
        }
    }
}

impl RefusalRetry {
    /// Prepares to repeat the call with a new idempotency key, in case the receiver refuses it. `None` if the calling
    /// handler is not being retried.
    ///
    /// A retried handler makes its calls with the same keys as before, and a durable receiver returns the recorded
    /// answers. So a successful call does not run twice. But a refused call needs a new key to run again.
    fn of<M: Message>(turn: &TurnContext, request: &CallRequest<M>) -> Option<Self> {
        let refusals = turn.origin.refusals().filter(|refusals| *refusals > 0)?;
        let (key, arguments) = (request.key.clone()?, request.message.encode().ok()?);
        Some(Self { arguments, deadline: request.deadline, key, repeats: 0, refusals })
    }

    fn next<M: Message>(&mut self) -> Option<CallRequest<M>> {
        if self.repeats == self.refusals {
            return None;
        }
        self.repeats += 1;
        let message = M::decode(&self.arguments).ok()?;
        let key = repeated_key(&self.key, self.repeats);
        Some(CallRequest { message, deadline: self.deadline, key: Some(key) })
    }
}

/// Records the call of a durable handler. The call then waits until all earlier steps of the handler's actor are
/// committed. If a call to a durable actor has no idempotency key, it gets a key derived from the handler's run.
fn record_call<A: Actor, M: Message>(
    reference: &ActorRef<A>,
    turn: &TurnContext,
    request: &mut CallRequest<M>,
) -> Result<oneshot::Receiver<Result<(), Failure>>, Failure> {
    reference.check_chain(A::DURABLE && M::QUERY)?;
    let durable = A::DURABLE.then_some((reference.address(), M::METHOD));
    let PendingCall { key, committed } = turn.begin_call(reference.host().as_ref(), durable)?;
    if request.key.is_none() {
        request.key = key;
    }
    Ok(committed)
}

impl<A: Handler<M>, M: Message> fmt::Debug for CallFuture<'_, A, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CallFuture({}.{})", self.reference.address(), M::METHOD)
    }
}

/// The error of a call whose reply channel was dropped. This happens only if the node drops a turn or a
/// mailbox, for example because the node stops.
fn dropped<E>() -> CallError<E> {
    CallError::Unknown { detail: "the node stopped while the call was under way".into() }
}

enum Started<M: Message> {
    Done(Outcome<M>),
    Waiting(oneshot::Receiver<Outcome<M>>),
}

fn start<A: Handler<M>, M: Message>(
    reference: &ActorRef<A>,
    request: CallRequest<M>,
    cx: &mut TaskContext<'_>,
) -> Started<M> {
    let CallRequest { message, deadline, mut key } = request;
    let deadline = match reference.check_call(key.as_deref(), deadline, A::DURABLE && M::QUERY) {
        Ok(deadline) => deadline,
        Err(failure) => return Started::Done(Err(failure.into())),
    };
    let mut message = Some(message);
    let mut answer = None;
    // Most calls find their actor idle, and need neither a job nor a reply channel. So this closure creates both only
    // on demand.
    let mut job = || -> Box<dyn Job<StateCell<A>>> {
        let message = message.take().expect("the message is taken once");
        let (sink, receiver) = oneshot::channel();
        answer = Some(receiver);
        let header = reference.header(Cow::Borrowed(M::METHOD), deadline, false, key.take());
        Box::new(Envelope { header, payload: TypedPayload::<A, M>::new(message, Sink::Typed(sink)) })
    };
    match reference.enter(!A::DURABLE, &mut job) {
        Some((_, Entered::Queued)) => {}
        Some((activation, Entered::Took(state))) if !reference.runs_inline() => {
            activation.begin_in_background(job(), state);
        }
        Some((activation, Entered::Took(state))) => {
            // The condition is constant, so the compiler builds only one of the branches for each actor type.
            if A::DURABLE {
                // The answer may wait for its commit long after the turn, so the reply channel is always needed.
                let turns = if reference.chain().is_empty() { activation.limits().turns_at_once } else { 1 };
                activation.run_here(job().begin_boxed(state, &activation), turns, cx);
            } else {
                let message = message.take().expect("the message is taken once");
                let chain = reference.chain();
                let turn = run(Arc::clone(&activation), state, message, chain.clone(), Some(deadline));
                return run_here(&activation, Box::pin(turn), deadline, !chain.is_empty(), cx);
            }
        }
        Some((activation, Entered::Full)) => return Started::Done(Err(activation.overloaded().into())),
        Some((_, Entered::Closed)) | None => Arc::clone(reference.host()).submit(job().into_envelope()),
    }
    Started::Waiting(answer.expect("the job was created together with its reply channel"))
}

/// The fast path: the handler runs on the caller's stack, and gets a task only if it has to wait.
fn run_here<A: Handler<M>, M: Message>(
    activation: &Arc<Activation<StateCell<A>>>,
    mut turn: BoxFuture<(TurnEnd<StateCell<A>>, Outcome<M>)>,
    deadline: Instant,
    nested: bool,
    cx: &mut TaskContext<'_>,
) -> Started<M> {
    match turn.poll_unpin(cx) {
        Poll::Ready((end, outcome)) => {
            activation.finish(end, nested, cx);
            Started::Done(outcome)
        }
        Poll::Pending => {
            let (sink, answer) = oneshot::channel();
            let turn = SinkTurn::<_, M>::new(turn, Sink::Typed(sink), Some(deadline));
            activation.run_in_background(Box::new(turn));
            Started::Waiting(answer)
        }
    }
}

fn send<A: Handler<M>, M: Message>(call: Call<'_, A, M>) -> Result<(), CallError> {
    let Call { reference, message, deadline, key } = call;
    check_key(key.as_deref())?;
    let has_key = key.is_some();
    let header = reference.header(Cow::Borrowed(M::METHOD), reference.deadline(deadline), true, key);
    if let Some(turn) = reference.turn() {
        if has_key {
            let detail = "a message of a durable handler needs no idempotency key: it already runs only once";
            return Err(Failure::new(FailureCode::BadArguments, detail).into());
        }
        let encoded = catch_panic(|| encode_stored(&message).map_err(|error| error.to_string()));
        let arguments = encoded.and_then(|encoded| encoded).map_err(|reason| {
            Failure::new(FailureCode::BadArguments, format!("the arguments cannot be stored: {reason}"))
        })?;
        let (from, to) = (turn.address.clone(), reference.address().clone());
        let method = Cow::Borrowed(M::METHOD);
        return Ok(turn.send(Outgoing { from, to, method, arguments, durable: A::DURABLE })?);
    }
    let payload = TypedPayload::<A, M>::new(message, Sink::None);
    let mut job: Option<Box<dyn Job<StateCell<A>>>> = Some(Box::new(Envelope { header, payload }));
    let mut job = || job.take().expect("the job is taken once");
    match reference.enter(false, &mut job) {
        Some((_, Entered::Queued)) => {}
        Some((activation, Entered::Took(state))) => {
            activation.begin_in_background(job(), state);
        }
        Some((activation, Entered::Full)) => return Err(activation.overloaded().into()),
        Some((_, Entered::Closed)) | None => Arc::clone(reference.host()).submit(job().into_envelope()),
    }
    Ok(())
}
