//! The run of a handler of a described type within a turn of a durable actor.

use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};

use futures::FutureExt;
use gritmesh_runtime::{BoxFuture, Failure};

use crate::activation::encoded_payload::EncodedPayload;
use crate::activation::host::persistence::OnCommit;
use crate::api::described::run::{HandlerOutcome, HandlerRun, Ran};
use crate::api::described::state::DescribedState;
use crate::call::envelope::Payload;
use crate::durable::invocation::{HandlerReply, Invocation};
use crate::durable::state::StateCell;
use crate::durable::turn_context::TurnContext;

/// A handler with the reply channel to its caller.
pub(super) struct DescribedInvocation {
    stage: Stage,
    /// The reply channel. `None` once the caller has been answered.
    reply: Option<Box<EncodedPayload>>,
}

enum Stage {
    New(Box<HandlerRun>),
    Running(BoxFuture<Ran>),
    Ended(HandlerOutcome),
    /// The outcome was sent or dropped.
    Answered,
}

impl DescribedInvocation {
    pub(super) fn new(run: HandlerRun, reply: Box<EncodedPayload>) -> Self {
        Self { stage: Stage::New(Box::new(run)), reply: Some(reply) }
    }
}

impl Invocation<DescribedState> for DescribedInvocation {
    fn start(&mut self, cell: Box<StateCell<DescribedState>>, turn: Arc<TurnContext>) {
        let Stage::New(run) = std::mem::replace(&mut self.stage, Stage::Answered) else {
            unreachable!("a handler starts once")
        };
        self.stage = Stage::Running(Box::pin(run.run(cell, Some(turn))));
    }

    fn poll_handler(
        &mut self,
        cx: &mut TaskContext<'_>,
    ) -> Poll<Result<Box<StateCell<DescribedState>>, String>> {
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

impl HandlerReply for DescribedInvocation {
    fn is_refused(&self) -> bool {
        matches!(self.stage, Stage::Ended(HandlerOutcome::Refused { .. } | HandlerOutcome::Stopped(_)))
    }

    fn refusal(&self) -> Failure {
        match &self.stage {
            Stage::Ended(HandlerOutcome::Refused { failure, .. } | HandlerOutcome::Stopped(failure)) => {
                failure.clone()
            }
            _ => unreachable!("the handler has returned an error"),
        }
    }

    fn is_terminal(&self) -> bool {
        matches!(self.stage, Stage::Ended(HandlerOutcome::Refused { is_terminal: true, .. }))
    }

    fn encode(&self) -> Result<Vec<u8>, Failure> {
        match &self.stage {
            Stage::Ended(HandlerOutcome::Answered(answer)) => Ok(answer.clone()),
            _ => Err(self.refusal()),
        }
    }

    fn on_commit(&mut self, instead: Option<Failure>, encoded: Option<Result<Vec<u8>, Failure>>) -> OnCommit {
        let stage = std::mem::replace(&mut self.stage, Stage::Answered);
        let result = match (encoded, instead, stage) {
            (Some(encoded), _, _) => encoded,
            (None, Some(failure), _) => Err(failure),
            (None, None, Stage::Ended(outcome)) => outcome.result(),
            (None, None, _) => unreachable!("the handler has ended"),
        };
        self.relay(result)
    }

    fn relay(&mut self, result: Result<Vec<u8>, Failure>) -> OnCommit {
        match self.reply.take() {
            Some(reply) => Box::new(move |committed| reply.answer(committed.and(result))),
            None => Box::new(|_| ()),
        }
    }
}
