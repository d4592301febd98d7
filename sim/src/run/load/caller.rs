//! Makes calls through one node, and records how they end.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_core::Node;
use gritmesh_runtime::{BoxFuture, Clock, Environment, FailureCode, Instant};
use parking_lot::Mutex;

use crate::history::{End, History, RecordedCall};
use crate::world::{NodeIndex, TraceWriter};

/// Shortest and longest timeout of a client, in milliseconds.
pub(super) const TIMEOUT_MS: (u64, u64) = (50, 4000);

/// The node through which a client makes calls, with the node's clock.
pub(crate) struct CallerNode<'a> {
    pub(crate) history: &'a Arc<Mutex<History>>,
    pub(crate) through: NodeIndex,
    pub(crate) node: &'a Arc<Node>,
    pub(crate) environment: &'a Environment,
    pub(crate) notes: &'a TraceWriter,
    /// Whether a fault has begun recently. If so, half of the operations go to one register, through all
    /// nodes.
    pub(crate) is_hot: bool,
}

/// A call that is about to be made.
pub(crate) struct NewCall<'a> {
    pub(crate) actor: &'a str,
    pub(crate) operation: Option<u64>,
    pub(crate) timeout: Duration,
    pub(crate) one_way: bool,
    pub(crate) kept: bool,
    /// The description of the call in the trace.
    pub(crate) what: String,
}

/// The result of a call: a failure, or a pair of a number and the value that the actor returned. For a durable actor,
/// the number is an index into `History::operations`. For a volatile actor, it is the number of the call.
pub(super) type CallResult = Result<(u64, u64), FailureCode>;

impl CallerNode<'_> {
    /// Records the start of a call in the trace and in the run's `History`. Returns the number of the call.
    pub(crate) fn begin(&self, planned: NewCall<'_>) -> u64 {
        let NewCall { actor, operation, timeout, one_way, kept, what } = planned;
        let number = next(self.history);
        let at = self.notes.note(&format!("call {number} of {actor}, {what}, within {timeout:?}"));
        let mut history = self.history.lock();
        let stopped_before = history.stopped[usize::from(self.through.0)];
        history.calls.push(RecordedCall {
            at,
            through: self.through,
            actor: actor.to_owned(),
            operation,
            timeout,
            one_way,
            kept,
            abandoned: false,
            stopped_before,
            ends: Vec::new(),
        });
        number
    }

    /// Starts a task on the node that waits for the end of a call and records it.
    pub(super) fn wait(&self, number: u64, call: BoxFuture<CallResult>) {
        let waiting = Waiting {
            history: Arc::clone(self.history),
            notes: self.notes.clone(),
            number,
            begun: self.environment.clock.now(),
            clock: Arc::clone(&self.environment.clock),
        };
        self.environment.spawn.spawn(Box::pin(async move { waiting.end(call.await) }));
    }
}

/// The number of the next call.
fn next(history: &Mutex<History>) -> u64 {
    history.lock().calls.len() as u64
}

/// A client that waits for an answer. If its node dies, this value is dropped, which marks the call as
/// abandoned.
struct Waiting {
    history: Arc<Mutex<History>>,
    notes: TraceWriter,
    number: u64,
    begun: Instant,
    clock: Arc<dyn Clock>,
}

impl Waiting {
    fn end(&self, ended: CallResult) {
        let after = self.clock.now() - self.begun;
        let at = match ended {
            Ok(answer) => self.notes.note(&format!("call {} ends with {answer:?}", self.number)),
            Err(code) => self.notes.note(&format!("call {} ends as {}", self.number, code.as_str())),
        };
        let mut history = self.history.lock();
        let call = &history.calls[self.number as usize];
        let stopped = history.stopped[usize::from(call.through.0)] - call.stopped_before;
        let (outcome, value) = (ended.map(|(number, _)| number), ended.map_or(0, |(_, value)| value));
        history.calls[self.number as usize].ends.push(End { at, after, stopped, outcome, value });
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut history = self.history.lock();
        let call = &mut history.calls[self.number as usize];
        call.abandoned |= call.ends.is_empty();
    }
}
