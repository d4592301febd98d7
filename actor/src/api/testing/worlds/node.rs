//! The node of the actor. It is that of a tested actor, but its steps also release large objects.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use gritmesh_runtime::sync::{Mutex, MutexGuard};
use gritmesh_runtime::{ActorAddress, Clock, Failure, FailureCode, Instant, Spawn};
use serde::de::DeserializeOwned;

use super::album::{Album, CONTENT};
use crate::activation::directory::Directory;
use crate::activation::encoded_payload::EncodedPayload;
use crate::activation::erased::{ActivationPhase, AnyActivation};
use crate::activation::host::Host;
use crate::activation::host::collection::Collection;
use crate::activation::host::objects::ObjectAccess;
use crate::activation::host::persistence::{DedupResult, OnCommit, Persistence};
use crate::activation::host::step::{Draft, Outgoing};
use crate::activation::reminder_info::ReminderInfo;
use crate::api::actor::Actor;
use crate::api::registry::Registry;
use crate::api::testing::host::TestHost;
use crate::api::testing::store::TestStore;
use crate::call::chain::Chain;
use crate::call::codec;
use crate::call::envelope::{Envelope, Payload};
use crate::call::header::Header;
use crate::call::invocation_source::InvocationSource;
use crate::call::reply_to::ReplyTo;

pub(super) struct LoneNode {
    host: Arc<ReleasingHost>,
    registry: Registry,
    activation: Option<Arc<dyn AnyActivation>>,
}

/// The messages from the actor to the catalog.
#[derive(Default)]
pub(super) struct Outbox {
    /// The keys that committed steps have released.
    pub(super) released: BTreeSet<String>,
    /// Whether a turn that sends a message must fail.
    pub(super) is_full: bool,
    /// Whether a turn was refused for that reason.
    pub(super) has_refused: bool,
}

impl LoneNode {
    pub(super) fn new() -> Self {
        let inner = Arc::new(TestHost::new());
        inner.store_object(CONTENT);
        let host = Arc::new(ReleasingHost { inner, outbox: Arc::default() });
        Self { host, registry: Registry::new().with::<Album>(), activation: None }
    }

    pub(super) fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.host.outbox.lock()
    }

    /// Removes the actor from memory. The next call loads it again.
    pub(super) fn unload(&mut self) {
        self.activation = None;
    }

    /// Calls a method without arguments, which must succeed.
    pub(super) fn ask<T: DeserializeOwned>(&mut self, method: &'static str) -> Result<T, String> {
        let answer = self.call(method, codec::encode_no_arguments());
        let answer = answer.map_err(|failure| format!("`{method}` fails: {failure}"))?;
        codec::decode(&answer).map_err(|error| format!("the answer of `{method}` cannot be read: {error}"))
    }

    pub(super) fn call(&mut self, method: &'static str, arguments: Vec<u8>) -> Result<Vec<u8>, Failure> {
        let address = ActorAddress::new(<Album as Actor>::TYPE, "1").expect("the address is valid");
        let header = Header::new(address.clone(), method.into(), Instant::MAX);
        let host = Arc::clone(&self.host) as Arc<dyn Host>;
        let (sender, mut answer) = oneshot::channel();
        let payload = Box::new(EncodedPayload::new(arguments, ReplyTo::Local(sender), Arc::clone(&host)));
        let open = self.activation.take().filter(|known| known.status().phase != ActivationPhase::Closing);
        let is_new = open.is_none();
        let actor_type = self.registry.get(<Album as Actor>::TYPE).expect("the type is registered");
        let activation = open.unwrap_or_else(|| actor_type.create(address, host));
        payload.deliver(header, Arc::<dyn AnyActivation>::clone(&activation));
        if is_new {
            Arc::clone(&activation).start(true);
        }
        self.activation = Some(activation);
        self.host.inner.run(|cx| answer.poll_unpin(cx)).expect("an activation answers every call")
    }
}

struct ReleasingHost {
    inner: Arc<TestHost>,
    outbox: Arc<Mutex<Outbox>>,
}

impl Host for ReleasingHost {
    fn clock(&self) -> &dyn Clock {
        self.inner.clock()
    }

    fn spawn(&self) -> &dyn Spawn {
        self.inner.spawn()
    }

    fn directory(&self) -> &Directory {
        self.inner.directory()
    }

    fn submit(self: Arc<Self>, envelope: Envelope) {
        Arc::clone(&self.inner).submit(envelope);
    }

    fn answer(&self, reply_to: ReplyTo, result: Result<Vec<u8>, Failure>) {
        self.inner.answer(reply_to, result);
    }

    fn random(&self) -> u64 {
        self.inner.random()
    }

    fn coarse_seconds(&self) -> u32 {
        self.inner.coarse_seconds()
    }

    fn default_deadline(&self) -> Duration {
        self.inner.default_deadline()
    }

    fn object_access(self: Arc<Self>, actor: &ActorAddress, chain: Chain) -> Option<Arc<dyn ObjectAccess>> {
        Arc::clone(&self.inner).object_access(actor, chain)
    }

    /// The message is never delivered, so its receiver does not matter.
    fn detach(&self, actor: &ActorAddress, attachments: Vec<String>) -> Option<Outgoing> {
        let arguments = codec::encode(&attachments).expect("texts can be encoded");
        let method = Cow::Borrowed("detach");
        Some(Outgoing { from: actor.clone(), to: actor.clone(), method, arguments, durable: true })
    }

    fn deactivated(&self, _: &ActorAddress) {}

    fn panicked(&self, _: &ActorAddress, _: &str) {}

    fn open(self: Arc<Self>, _: &ActorAddress) -> Result<Box<dyn Persistence>, Failure> {
        Ok(Box::new(History { store: self.inner.store().clone(), outbox: Arc::clone(&self.outbox) }))
    }
}

/// Stores the steps, and puts their messages into the outbox.
struct History {
    store: TestStore,
    outbox: Arc<Mutex<Outbox>>,
}

impl Persistence for History {
    fn load(&self) -> Option<Arc<[u8]>> {
        self.store.load()
    }

    fn read(&self, field: &str) -> Result<Box<dyn Collection>, Failure> {
        self.store.read(field)
    }

    fn reminders(&self) -> Vec<ReminderInfo> {
        self.store.reminders()
    }

    fn deduplicate(&mut self, origin: &InvocationSource) -> DedupResult {
        self.store.deduplicate(origin)
    }

    fn refusal(&mut self, _: &InvocationSource, sends: &[Outgoing]) -> Option<Failure> {
        let mut outbox = self.outbox.lock();
        let refuses = outbox.is_full && !sends.is_empty();
        outbox.has_refused |= refuses;
        refuses.then(|| Failure::new(FailureCode::Overloaded, "the outbox is full"))
    }

    fn commit(&mut self, step: Option<Draft>, on_commit: OnCommit) {
        for message in step.iter().flat_map(|step| &step.sends) {
            let keys: Vec<String> =
                codec::decode(&message.arguments).expect("the actor only releases objects");
            self.outbox.lock().released.extend(keys);
        }
        self.store.commit(step, on_commit);
    }
}
