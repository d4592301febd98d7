//! Envelopes to and from other nodes. Detects duplicate calls, and tracks administrative requests in both
//! directions.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{Either, select};
use gritmesh_runtime::{
    Environment, Failure, FailureCode, Incarnation, NodeId, NodeInfo, SendError, Tag, TrafficClass, frame,
};
use parking_lot::Mutex;

use crate::duplicate_filter::DuplicateFilter;
use crate::engine::Caller;
use crate::limits::CallLimits;
use crate::metrics::Metrics;
use crate::requests::{
    NodeAnswer, NodeRefusal, NodeRequest, NodeRequestError, PendingRequests, RequestOutcome, may_answer, tag,
};
use crate::wire::{Answer, Reply, Request, ShardLocation, WireMessage};

pub(super) struct Peers {
    me: NodeId,
    incarnation: Incarnation,
    environment: Environment,
    metrics: Arc<Metrics>,
    duplicate_filter: Mutex<DuplicateFilter>,
    /// Unanswered requests of this node.
    pending_requests: Mutex<PendingRequests>,
    /// The number of peers' requests that this node is answering.
    answering: AtomicUsize,
}

impl Peers {
    pub(super) fn new(
        info: &NodeInfo,
        environment: Environment,
        metrics: Arc<Metrics>,
        limits: CallLimits,
    ) -> Self {
        Self {
            me: info.node_id,
            incarnation: info.incarnation,
            environment,
            metrics,
            duplicate_filter: Mutex::new(DuplicateFilter::new(limits)),
            pending_requests: Mutex::default(),
            answering: AtomicUsize::new(0),
        }
    }

    pub(super) fn connected(&self, peer: NodeId, incarnation: Incarnation) {
        self.duplicate_filter.lock().connected(peer, incarnation);
    }

    /// Handles the loss of the connection to a peer. `unsent` are the tags of envelopes that were not sent.
    pub(super) fn lost(&self, peer: NodeId, unsent: &[u64]) {
        self.duplicate_filter.lock().lost(peer);
        self.pending_requests.lock().lost(peer, unsent);
    }

    /// Handles the death of a peer. Removes the calls that are still queued for it, and returns their tags.
    pub(super) fn died(&self, peer: NodeId) -> Vec<u64> {
        let unsent = self.withdraw_calls(peer, &|tag| tag != Tag::default());
        let unsent: Vec<u64> = unsent.into_iter().map(|tag| tag.0).collect();
        self.pending_requests.lock().lost(peer, &unsent);
        unsent
    }

    /// Whether a peer's call arrives for the first time.
    pub(super) fn is_new(&self, peer: NodeId, incarnation: Incarnation, engine: u8, number: u64) -> bool {
        self.duplicate_filter.lock().is_new(peer, incarnation, engine, number)
    }

    /// Sends an envelope whose loss is harmless.
    pub(super) fn send(&self, class: TrafficClass, to: NodeId, body: &[u8]) {
        if let Err(error) = self.try_send(class, to, body) {
            tracing::debug!(peer = %to.short(), %error, "a message was not sent");
        }
    }

    pub(super) fn try_send(&self, class: TrafficClass, to: NodeId, body: &[u8]) -> Result<(), SendError> {
        self.environment.network.send(to, class, Tag(0), body)
    }

    pub(super) fn send_call(&self, to: NodeId, tag: Tag, body: &[u8]) -> Result<(), SendError> {
        self.environment.network.send(to, TrafficClass::Calls, tag, body)
    }

    /// Removes calls that are still queued for a peer.
    pub(super) fn withdraw_calls(&self, to: NodeId, chosen: &dyn Fn(Tag) -> bool) -> Vec<Tag> {
        self.environment.network.withdraw(to, TrafficClass::Calls, chosen)
    }

    /// Sends a peer the result of its call.
    pub(super) fn reply(&self, to: NodeId, reply: Reply) {
        let (slot, incarnation) = (reply.slot, reply.incarnation);
        let size_hint = reply.result.as_ref().map_or(0, Vec::len);
        let mut body = WireMessage::Reply(reply).to_bytes(size_hint);
        if body.len() > frame::FRAME_BYTES_MAX {
            let detail = format!(
                "the answer has {} bytes; at most {} fit into a frame",
                body.len(),
                frame::FRAME_BYTES_MAX
            );
            let failure = Failure::new(FailureCode::TooLarge, detail);
            body = WireMessage::Reply(Reply::failed(slot, incarnation, failure)).to_bytes(0);
        }
        if let Err(error) = self.send_call(to, Tag(0), &body) {
            // The caller's node learns of the loss when its connection breaks or the deadline passes.
            self.metrics.answers_lost.inc();
            tracing::debug!(peer = %to.short(), %error, "an answer was not sent");
        }
    }

    /// Tells a peer which node serves its call.
    pub(super) fn redirect(&self, to: Caller, location: ShardLocation) {
        let body =
            WireMessage::Redirect { slot: to.slot, incarnation: to.incarnation.0, location }.to_bytes(0);
        self.send(TrafficClass::Calls, to.peer, &body);
    }

    /// Sends a request to a member. `name` appears in errors.
    pub(super) async fn ask(
        &self,
        (node, name): (NodeId, String),
        request: NodeRequest,
        timeout: Duration,
    ) -> Result<NodeAnswer, NodeRequestError> {
        let begun = self.pending_requests.lock().begin(node);
        let Some((number, end)) = begun else {
            let detail = "too many requests of this node are pending".to_owned();
            return Err(NodeRequestError::NotDelivered { name, detail });
        };
        let _guard = PendingGuard { pending_requests: &self.pending_requests, number };
        let request = Request { number, incarnation: self.incarnation.0, node, request };
        let body = WireMessage::Request(request).to_bytes(0);
        if let Err(error) = self.send_call(node, tag(number), &body) {
            return Err(NodeRequestError::NotDelivered { name, detail: error.to_string() });
        }
        let deadline = self.environment.clock.now() + timeout;
        let lost = || "the connection was lost".to_owned();
        match select(end, self.environment.spawn.sleep_until(deadline)).await {
            Either::Left((Ok(RequestOutcome::Answered(Ok(answer))), _)) => Ok(answer),
            Either::Left((Ok(RequestOutcome::Answered(Err(refusal))), _)) => {
                Err(NodeRequestError::of_refusal(name, refusal))
            }
            Either::Left((Ok(RequestOutcome::Unsent), _)) => {
                Err(NodeRequestError::NotDelivered { name, detail: lost() })
            }
            Either::Left((Ok(RequestOutcome::Lost) | Err(_), _)) => {
                Err(NodeRequestError::NoAnswer { name, detail: lost() })
            }
            Either::Right(_) => {
                let detail = format!("no answer within {timeout:?}");
                Err(NodeRequestError::NoAnswer { name, detail })
            }
        }
    }

    /// Handles a peer's answer to a request. Ignores answers to an earlier incarnation of this node.
    pub(super) fn answered(&self, from: NodeId, answer: Answer) {
        if answer.incarnation == self.incarnation.0 {
            self.pending_requests.lock().answered(from, answer.number, answer.result);
        }
    }

    /// Checks whether a request may be answered. If so, the caller must call [`Self::end_answer`] afterwards.
    pub(super) fn begin_answer(&self, named: NodeId, bytes: usize) -> Result<(), NodeRefusal> {
        let answering = self.answering.fetch_add(1, Ordering::Relaxed);
        may_answer(self.me, named, bytes, answering).inspect_err(|_| self.end_answer())
    }

    pub(super) fn end_answer(&self) {
        self.answering.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A request whose caller waits for the outcome. The request is removed when the caller stops waiting.
struct PendingGuard<'a> {
    pending_requests: &'a Mutex<PendingRequests>,
    number: u64,
}

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        self.pending_requests.lock().forget(self.number);
    }
}
