//! Calls and messages to actors of described types, in a mailbox and as turns.

use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};

use futures::FutureExt;
use gritmesh_runtime::{BoxFuture, Failure, FailureCode, Instant};

use crate::activation::Activation;
use crate::activation::behaviour::{Job, Turn, TurnEnd};
use crate::activation::encoded_payload::EncodedPayload;
use crate::activation::mailbox::Queued;
use crate::api::described::definition::DescribedType;
use crate::api::described::invocation::DescribedInvocation;
use crate::api::described::run::{HandlerRun, Ran};
use crate::api::described::state::DescribedState;
use crate::call::envelope::{Envelope, Payload};
use crate::call::header::Header;
use crate::call::method_info::MethodInfo;
use crate::durable::state::StateCell;
use crate::durable::turn::DurableTurn;

/// A call or message whose method is known.
pub(super) struct DescribedCall {
    pub(super) payload: Box<EncodedPayload>,
    pub(super) method: MethodInfo,
    pub(super) of: Arc<DescribedType>,
}

impl Queued for Envelope<DescribedCall> {
    fn header(&self) -> &Header {
        &self.header
    }

    /// Messages and reminders run in the order of their arrival, even if their method is a query.
    fn is_query(&self) -> bool {
        let DescribedCall { method, of, .. } = &self.payload;
        of.info.durable && method.query && !self.header.one_way && !self.header.origin.is_delivery()
    }
}

impl Job<StateCell<DescribedState>> for Envelope<DescribedCall> {
    fn begin(
        self,
        cell: Box<StateCell<DescribedState>>,
        activation: &Arc<Activation<StateCell<DescribedState>>>,
    ) -> Box<dyn Turn<StateCell<DescribedState>>> {
        let Self { header, payload: DescribedCall { mut payload, method, of } } = self;
        let (codec, chain, deadline) = (of.codec, header.chain.clone(), header.handler_deadline());
        let (arguments, activation_of_run) = (payload.take_arguments(), Arc::clone(activation));
        let run = HandlerRun { activation: activation_of_run, of, method, arguments, chain, deadline };
        match codec {
            Some(codec) => {
                let call = Box::new(DescribedInvocation::new(run, payload));
                Box::new(DurableTurn::new(activation, (codec, method), cell, header, call))
            }
            None => Box::new(VolatileTurn {
                running: Box::pin(run.run(cell, None)),
                activation: Arc::clone(activation),
                message: header.one_way.then_some(method.name),
                reply: Some(payload),
                deadline: header.awaited_until(),
            }),
        }
    }

    fn begin_boxed(
        self: Box<Self>,
        cell: Box<StateCell<DescribedState>>,
        activation: &Arc<Activation<StateCell<DescribedState>>>,
    ) -> Box<dyn Turn<StateCell<DescribedState>>> {
        (*self).begin(cell, activation)
    }

    fn into_envelope(self: Box<Self>) -> Envelope {
        Envelope { header: self.header, payload: self.payload.payload }
    }
}

/// A turn of a volatile actor.
struct VolatileTurn {
    running: BoxFuture<Ran>,
    activation: Arc<Activation<StateCell<DescribedState>>>,
    /// The name of the method if the turn handles a message, and `None` for a call. No caller waits for a message, so
    /// its failure is reported only to the node.
    message: Option<&'static str>,
    /// The reply channel. `None` once the caller has been answered.
    reply: Option<Box<EncodedPayload>>,
    deadline: Option<Instant>,
}

impl Turn<StateCell<DescribedState>> for VolatileTurn {
    fn poll_turn(&mut self, cx: &mut TaskContext<'_>) -> Poll<TurnEnd<StateCell<DescribedState>>> {
        let (end, result) = match ready!(self.running.poll_unpin(cx)) {
            Ok((cell, outcome)) => (TurnEnd::State(cell), outcome.result()),
            Err(panic) => {
                self.activation.info.panicked(&panic);
                (TurnEnd::Panicked, Err(Failure::new(FailureCode::Panicked, panic)))
            }
        };
        if let (Some(method), Err(failure)) = (self.message, &result) {
            self.activation.info.dead_letter(method, None, failure);
        }
        if let Some(reply) = self.reply.take() {
            reply.answer(result);
        }
        Poll::Ready(end)
    }

    fn deadline(&self) -> Option<Instant> {
        self.reply.as_ref().and(self.deadline)
    }

    fn expire(&mut self) {
        if let Some(reply) = self.reply.take() {
            let detail = "the deadline passed while the handler was running";
            reply.answer(Err(Failure::new(FailureCode::Unknown, detail)));
        }
    }
}
