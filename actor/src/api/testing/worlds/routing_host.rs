//! A node that routes calls to the actor 1, and activates it whenever it is not in memory. So a call that an activation
//! returns to its node gets its answer, too. All other actors are on other nodes.

use std::any::{Any, TypeId};
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use gritmesh_runtime::sync::MutexGuard;
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Spawn};
use serde::Serialize;

use super::inner_host::delegate_to_inner;
use super::node::Answer;
use super::puppet::{Puppet, address};
use super::recording_host::{Record, RecordingHost};
use crate::activation::encoded_payload::EncodedPayload;
use crate::activation::erased::AnyActivation;
use crate::activation::host::persistence::Persistence;
use crate::activation::host::{DeadLetter, Host};
use crate::api::actor::Actor;
use crate::api::registry::{ActorType, Registry};
use crate::call::codec;
use crate::call::envelope::Envelope;
use crate::call::header::Header;
use crate::call::limits::ActorLimits;
use crate::call::reply_to::ReplyTo;

/// How long callers wait by default. Every handler of the worlds ends much earlier.
const TIMEOUT_MS: u64 = 1_000;

pub(super) struct RoutingHost {
    inner: Arc<RecordingHost>,
    of: Arc<dyn ActorType>,
    limits: ActorLimits,
}

impl RoutingHost {
    /// A node whose actor has the type `A`.
    pub(super) fn new<A: Actor>(limits: ActorLimits) -> Arc<Self> {
        let registry = Registry::new().with::<A>();
        let of = Arc::clone(registry.get(A::TYPE).expect("the type is registered"));
        Arc::new(Self { inner: Puppet::new(false).host, of, limits })
    }

    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        self.inner.record.lock()
    }

    pub(super) fn provide<T: Any + Send + Sync>(&self, resource: T) {
        self.inner.inner.provide(Arc::new(resource));
    }

    pub(super) fn pass(&self, millis: u64) {
        self.inner.inner.pass(Duration::from_millis(millis), 4);
    }

    /// Makes a call. No task runs before the next [`Self::pass`].
    pub(super) fn call(
        self: &Arc<Self>,
        method: &'static str,
        arguments: Vec<u8>,
    ) -> oneshot::Receiver<Answer> {
        self.call_within(TIMEOUT_MS, method, arguments)
    }

    /// Makes a call whose caller waits for `millis`.
    pub(super) fn call_within(
        self: &Arc<Self>,
        millis: u64,
        method: &'static str,
        arguments: Vec<u8>,
    ) -> oneshot::Receiver<Answer> {
        let (sender, answer) = oneshot::channel();
        self.route(self.header(method, millis), arguments, ReplyTo::Local(sender));
        answer
    }

    /// Sends a one-way message.
    pub(super) fn post(self: &Arc<Self>, method: &'static str, arguments: Vec<u8>) {
        self.route(self.header(method, TIMEOUT_MS).one_way(true), arguments, ReplyTo::None);
    }

    /// Stops the node, and lets its tasks end. Otherwise they and the activation would keep it in memory.
    pub(super) fn stop(&self) {
        self.directory().clear();
        self.pass(TIMEOUT_MS);
    }

    fn header(&self, method: &'static str, millis: u64) -> Header {
        Header::new(address("1"), method.into(), self.clock().now() + Duration::from_millis(millis))
    }

    fn route(self: &Arc<Self>, header: Header, arguments: Vec<u8>, reply_to: ReplyTo) {
        let host = Arc::clone(self) as Arc<dyn Host>;
        let envelope: Envelope =
            Envelope { header, payload: Box::new(EncodedPayload::new(arguments, reply_to, host)) };
        Arc::clone(self).submit(envelope);
    }
}

impl Host for RoutingHost {
    delegate_to_inner!();

    fn spawn(&self) -> &dyn Spawn {
        Host::spawn(&*self.inner)
    }

    fn limits(&self) -> &ActorLimits {
        &self.limits
    }

    fn submit(self: Arc<Self>, envelope: Envelope) {
        if envelope.header.address != address("1") {
            return Arc::clone(&self.inner).submit(envelope);
        }
        let host = Arc::clone(&self) as Arc<dyn Host>;
        let (activation, is_new) =
            self.directory().get_or_create(&address("1"), || self.of.create(address("1"), host));
        let Envelope { header, payload } = envelope;
        payload.deliver(header, Arc::<dyn AnyActivation>::clone(&activation));
        if is_new {
            activation.start(true);
        }
    }

    fn answer(&self, reply_to: ReplyTo, result: Result<Vec<u8>, Failure>) {
        self.inner.answer(reply_to, result);
    }

    fn resource(&self, of_type: TypeId) -> Option<Arc<dyn Any + Send + Sync>> {
        self.inner.resource(of_type)
    }

    fn panicked(&self, actor: &ActorAddress, message: &str) {
        self.inner.panicked(actor, message);
    }

    fn dead_letter(&self, letter: DeadLetter<'_>) {
        self.inner.dead_letter(letter);
    }

    fn open(self: Arc<Self>, actor: &ActorAddress) -> Result<Box<dyn Persistence>, Failure> {
        Arc::clone(&self.inner).open(actor)
    }
}

pub(super) fn encoded<T: Serialize>(arguments: &T) -> Vec<u8> {
    codec::encode(arguments).expect("the arguments can be encoded")
}

/// What the caller knows by now. `None` if it still waits.
pub(super) fn outcome(mut answer: oneshot::Receiver<Answer>) -> Option<Result<(), FailureCode>> {
    match answer.try_recv() {
        Ok(answer) => answer.map(|answer| answer.map(drop).map_err(|failure| failure.code)),
        Err(oneshot::Canceled) => Some(Err(FailureCode::Unknown)),
    }
}
