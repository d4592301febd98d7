//! A call that a handler of a described type makes. It follows the same rules as [`Call`](crate::Call), but the
//! arguments and the answer are bytes.

use std::borrow::Cow;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use gritmesh_runtime::{Failure, FailureCode};

use crate::activation::encoded_payload::EncodedPayload;
use crate::api::commit_wait::{CommitWait, stopped};
use crate::api::described::request::GuestMessage;
use crate::api::described::state::DescribedState;
use crate::api::reference::ActorRef;
use crate::call::envelope::Envelope;
use crate::call::invocation_source::repeated_key;
use crate::call::reply_to::ReplyTo;
use crate::durable::turn_context::PendingCall;

/// A call that has not been made yet.
pub(super) struct CallOperation {
    /// The calling handler's reference to the receiver. Its type parameter is only a placeholder.
    pub(super) reference: ActorRef<DescribedState>,
    pub(super) message: GuestMessage,
    pub(super) is_query: bool,
    pub(super) timeout: Option<Duration>,
    pub(super) key: Option<Arc<[u8]>>,
}

impl CallOperation {
    /// Makes the call, and returns the answer as MessagePack.
    pub(super) async fn run(self) -> Result<Vec<u8>, Failure> {
        let is_query = self.is_query;
        self.attempt().await.map_err(|failure| match is_query {
            // A query changes nothing, so the caller can retry it even if it may have run.
            true => Failure { code: failure.code.for_query(), ..failure },
            false => failure,
        })
    }

    async fn attempt(mut self) -> Result<Vec<u8>, Failure> {
        let host = Arc::clone(self.reference.host());
        poll_fn(|cx| host.spawn().poll_proceed(cx)).await;
        let mut timeout = self.timeout;
        let refusals = self.begin(&mut timeout).await?;
        let key = self.key.take();
        let mut repeats = 0;
        loop {
            let answer = self.submit(key_of_attempt(key.as_ref(), repeats), timeout).await;
            let is_refused = matches!(&answer, Err(failure) if failure.code == FailureCode::ActorError);
            // If the calling handler is being retried, the refusal may be the recorded answer of an earlier attempt,
            // because a durable receiver always gives the same answer to the same key. So repeat the call with a new
            // key, at most once for each retry of the handler.
            if !is_refused || key.is_none() || repeats == refusals {
                return answer;
            }
            repeats += 1;
            timeout = self.timeout;
        }
    }

    /// Records the call of a durable handler, and waits until all earlier steps of its actor are committed.
    /// Returns how many times the handler has already refused the message that it handles. Reduces `timeout` by
    /// the time of the wait.
    async fn begin(&mut self, timeout: &mut Option<Duration>) -> Result<u32, Failure> {
        let is_durable = self.message.is_durable;
        self.reference.check_chain(is_durable && self.is_query)?;
        let Some(turn) = self.reference.turn().cloned() else { return Ok(0) };
        let durable = is_durable.then_some((self.reference.address(), self.message.method.as_str()));
        let PendingCall { key, committed } = turn.begin_call(self.reference.host().as_ref(), durable)?;
        if self.key.is_none() {
            self.key = key;
        }
        let mut wait = CommitWait::new(committed);
        poll_fn(|cx| wait.poll(&self.reference, timeout, cx)).await?;
        if !self.is_query {
            turn.note_changing_call();
        }
        Ok(turn.origin.refusals().unwrap_or(0))
    }

    async fn submit(&self, key: Option<Arc<[u8]>>, timeout: Option<Duration>) -> Result<Vec<u8>, Failure> {
        let GuestMessage { method, arguments, is_durable, .. } = &self.message;
        let is_durable_query = *is_durable && self.is_query;
        let deadline = self.reference.check_call(key.as_deref(), timeout, is_durable_query)?;
        let header = self.reference.header(Cow::Owned(method.clone()), deadline, false, key);
        let (sender, answer) = oneshot::channel();
        let host = Arc::clone(self.reference.host());
        let payload = EncodedPayload::new(arguments.clone(), ReplyTo::Local(sender), Arc::clone(&host));
        host.submit(Envelope { header, payload: Box::new(payload) });
        answer.await.unwrap_or_else(|oneshot::Canceled| Err(stopped()))
    }
}

/// The idempotency key of an attempt. The first attempt uses the call's own key, and each repetition uses a new key.
fn key_of_attempt(key: Option<&Arc<[u8]>>, repeats: u32) -> Option<Arc<[u8]>> {
    let key = key?;
    match repeats {
        0 => Some(Arc::clone(key)),
        _ => Some(repeated_key(key, repeats)),
    }
}
