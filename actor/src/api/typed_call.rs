//! Runs calls and messages whose arguments have a known Rust type.

use std::future::poll_fn;
use std::marker::PhantomData;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;

use futures::FutureExt;
use gritmesh_runtime::{Failure, FailureCode, Instant};

use crate::activation::Activation;
use crate::activation::behaviour::{Job, Turn, TurnEnd};
use crate::activation::handler_watch::poll_watched;
use crate::activation::mailbox::Queued;
use crate::activation::panics::{catch_panic, into_message};
use crate::activation::sink::SinkOf;
use crate::activation::turn::SinkTurn;
use crate::api::actor::Handler;
use crate::api::context::Context;
use crate::call::chain::Chain;
use crate::call::codec::CodecError;
use crate::call::envelope::{Envelope, Payload, Recipient};
use crate::call::error::CallError;
use crate::call::header::Header;
use crate::call::message::{Message, Outcome};
use crate::call::method_info::MethodInfo;
use crate::durable::invocation::{Ran, TypedInvocation};
use crate::durable::state::StateCell;
use crate::durable::turn::DurableTurn;
use crate::durable::turn_context::TurnContext;

/// The typed arguments of a call or message that is queued or on its way to another node, with the reply
/// channel.
pub(crate) struct TypedPayload<A, M: Message> {
    message: M,
    sink: SinkOf<M>,
    actor: PhantomData<fn(A)>,
}

impl<A: Handler<M>, M: Message> TypedPayload<A, M> {
    pub(crate) const fn new(message: M, sink: SinkOf<M>) -> Self {
        Self { message, sink, actor: PhantomData }
    }
}

impl<A: Handler<M>, M: Message> Payload for TypedPayload<A, M> {
    fn encode(&self) -> Result<Vec<u8>, Failure> {
        encode_arguments(&|| self.message.encode())
    }

    fn deliver(self: Box<Self>, header: Header, recipient: Arc<dyn Recipient>) {
        if let Ok(activation) = Arc::clone(&recipient).as_any().downcast::<Activation<StateCell<A>>>() {
            let here = header.runs_inline(activation.limits());
            return activation.accept(Envelope { header, payload: *self }, here);
        }
        // The downcast has failed: the actor is sandboxed, or the caller uses the Rust type of another build. So the
        // actor gets the arguments as bytes, as if the call came from another node.
        let arguments = self.encode();
        self.sink.call_encoded(recipient, header, arguments);
    }

    fn answer(self: Box<Self>, result: Result<Vec<u8>, Failure>) {
        self.sink.relay(result);
    }
}

fn encode_arguments(encode: &dyn Fn() -> Result<Vec<u8>, CodecError>) -> Result<Vec<u8>, Failure> {
    catch_panic(encode).map_err(|panic| mismatch(&panic))?.map_err(|error| mismatch(&error))
}

fn mismatch(reason: &dyn std::fmt::Display) -> Failure {
    Failure::new(FailureCode::BadArguments, format!("the arguments cannot be encoded: {reason}"))
}

impl<A: Handler<M>, M: Message> Queued for Envelope<TypedPayload<A, M>> {
    fn header(&self) -> &Header {
        &self.header
    }

    /// Messages and reminders run in the order of their arrival, even if their method is a query.
    fn is_query(&self) -> bool {
        A::DURABLE && M::QUERY && !self.header.one_way && !self.header.origin.is_delivery()
    }
}

impl<A: Handler<M>, M: Message> Job<StateCell<A>> for Envelope<TypedPayload<A, M>> {
    fn begin(
        self,
        cell: Box<StateCell<A>>,
        activation: &Arc<Activation<StateCell<A>>>,
    ) -> Box<dyn Turn<StateCell<A>>> {
        let Self { mut header, payload } = self;
        let (caller_waits, deadline) = (header.awaited_until(), header.handler_deadline());
        // The condition is constant, so the compiler builds only the durable or the volatile turn for each method.
        if A::DURABLE {
            let first_alias = || activation.behaviour.first_alias(M::METHOD);
            header.bind_key(M::METHOD, first_alias, || payload.encode().ok());
            let TypedPayload { message, sink, .. } = payload;
            let codec = A::STATE_CODEC.expect("a durable actor has a codec");
            let (running, chain) = (Arc::clone(activation), header.chain.clone());
            let run = move |cell, turn| run_durable(running, cell, message, (chain, deadline), turn).boxed();
            let method = MethodInfo::of::<M>();
            let call = Box::new(TypedInvocation::<A, M, _>::new(run, sink));
            return Box::new(DurableTurn::new(activation, (codec, method), cell, header, call));
        }
        let TypedPayload { message, sink, .. } = payload;
        let running = run(Arc::clone(activation), cell, message, header.chain, deadline);
        if !header.one_way {
            return Box::new(SinkTurn::<_, M>::new(Box::pin(running), sink, caller_waits));
        }
        let activation = Arc::clone(activation);
        let future = running.map(move |(end, outcome)| {
            if let Err(error) = &outcome {
                activation.info.dead_letter(M::METHOD, None, &error.to_failure());
            }
            (end, outcome)
        });
        Box::new(SinkTurn::<_, M>::new(Box::pin(future), sink, None))
    }

    fn begin_boxed(
        self: Box<Self>,
        cell: Box<StateCell<A>>,
        activation: &Arc<Activation<StateCell<A>>>,
    ) -> Box<dyn Turn<StateCell<A>>> {
        (*self).begin(cell, activation)
    }

    fn into_envelope(self: Box<Self>) -> Envelope {
        Envelope { header: self.header, payload: Box::new(self.payload) }
    }
}

/// Runs a handler of a volatile actor to its end.
pub(crate) async fn run<A: Handler<M>, M: Message>(
    activation: Arc<Activation<StateCell<A>>>,
    mut cell: Box<StateCell<A>>,
    message: M,
    chain: Chain,
    deadline: Option<Instant>,
) -> (TurnEnd<StateCell<A>>, Outcome<M>) {
    match handle(&activation, &mut cell.state, message, (&chain, deadline), None).await {
        Ok(outcome) => (TurnEnd::State(cell), outcome.map_err(CallError::Failed)),
        Err(panic) => {
            activation.info.panicked(&panic);
            discard(cell);
            (TurnEnd::Panicked, Err(CallError::Panicked { detail: panic }))
        }
    }
}

/// Runs the handler within a turn of a durable actor.
async fn run_durable<A: Handler<M>, M: Message>(
    activation: Arc<Activation<StateCell<A>>>,
    mut cell: Box<StateCell<A>>,
    message: M,
    (chain, deadline): (Chain, Option<Instant>),
    turn: Arc<TurnContext>,
) -> Ran<A, M> {
    match handle(&activation, &mut cell.state, message, (&chain, deadline), Some(&turn)).await {
        Ok(outcome) => Ok((cell, outcome.map_err(CallError::Failed))),
        Err(panic) => {
            discard(cell);
            Err(panic)
        }
    }
}

/// Drops a state that a panic may have left half changed. The drop may panic, too.
fn discard<A>(cell: Box<StateCell<A>>) {
    let _ = catch_panic(|| drop(cell));
}

/// Runs the handler. If it panics, returns the message of the panic as the error.
async fn handle<A: Handler<M>, M: Message>(
    activation: &Activation<StateCell<A>>,
    state: &mut A,
    message: M,
    (chain, deadline): (&Chain, Option<Instant>),
    turn: Option<&Arc<TurnContext>>,
) -> Result<Result<M::Reply, M::Error>, String> {
    let handling = async {
        let mut ctx = Context::new(&activation.info, chain, deadline, turn);
        state.handle(message, &mut ctx).await
    };
    let mut handling = pin!(AssertUnwindSafe(handling).catch_unwind());
    let watch = activation.info.begin_handler(M::METHOD);
    let ran = poll_fn(|cx| poll_watched(watch, (A::TYPE, M::METHOD), handling.as_mut(), cx)).await;
    ran.map_err(into_message)
}
