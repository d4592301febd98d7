//! A running turn of a volatile actor, with the reply channel to its caller.

use std::task::{Context as TaskContext, Poll};

use futures::FutureExt;
use gritmesh_runtime::{BoxFuture, Failure, FailureCode, Instant};

use crate::activation::behaviour::{Turn, TurnEnd};
use crate::activation::sink::SinkOf;
use crate::call::message::{Message, Outcome};

/// A running handler that sends its outcome to a sink.
pub(crate) struct SinkTurn<S, M: Message> {
    future: BoxFuture<(TurnEnd<S>, Outcome<M>)>,
    sink: Option<SinkOf<M>>,
    deadline: Option<Instant>,
}

impl<S, M: Message> SinkTurn<S, M> {
    pub(crate) fn new(
        future: BoxFuture<(TurnEnd<S>, Outcome<M>)>,
        sink: SinkOf<M>,
        deadline: Option<Instant>,
    ) -> Self {
        Self { future, sink: Some(sink), deadline }
    }
}

impl<S, M: Message> Turn<S> for SinkTurn<S, M> {
    fn poll_turn(&mut self, cx: &mut TaskContext<'_>) -> Poll<TurnEnd<S>> {
        self.future.poll_unpin(cx).map(|(end, outcome)| {
            if let Some(sink) = self.sink.take() {
                sink.finish(outcome);
            }
            end
        })
    }

    fn deadline(&self) -> Option<Instant> {
        self.sink.as_ref().and(self.deadline)
    }

    fn expire(&mut self) {
        if let Some(sink) = self.sink.take() {
            let detail = "the deadline passed while the handler was running";
            sink.relay(Err(Failure::new(FailureCode::Unknown, detail)));
        }
    }
}
