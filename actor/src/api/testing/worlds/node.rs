//! The node of the actor. It is that of a tested actor, but its steps also release large objects.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt;
use futures::channel::oneshot;
use gritmesh_runtime::sync::{Mutex, MutexGuard};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant, Rng, Spawn};
use serde::de::DeserializeOwned;

use super::album::{Album, CONTENT, attachment};
use super::faults::{FAULT, Fault, Probe, ProbedCollection, Threads};
use super::inner_host::delegate_to_inner;
use super::object_faults::ProbedObjects;
use crate::activation::encoded_payload::EncodedPayload;
use crate::activation::erased::{ActivationPhase, AnyActivation};
use crate::activation::host::collection::Collection;
use crate::activation::host::objects::ObjectAccess;
use crate::activation::host::persistence::{DedupResult, OnCommit, Persistence};
use crate::activation::host::step::{Draft, Outgoing};
use crate::activation::host::{DeadLetter, Host};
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
use crate::durable::migration::is_built_in;
use crate::durable::version::stored_version;

pub(super) type Answer = Result<Vec<u8>, Failure>;

/// The actors of this type answer each call with the bytes of its idempotency key.
pub(super) const ECHO: &str = "echo";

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
        let threads = Threads::new(Arc::<TestHost>::clone(&inner));
        let host = Arc::new(ReleasingHost { inner, threads, outbox: Arc::default(), probe: Arc::default() });
        Self { host, registry: Registry::new().with::<Album>(), activation: None }
    }

    pub(super) fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.host.outbox.lock()
    }

    pub(super) fn probe(&self) -> MutexGuard<'_, Probe> {
        self.host.probe.lock()
    }

    pub(super) fn threads(&self) -> &Threads {
        &self.host.threads
    }

    pub(super) fn now(&self) -> Instant {
        self.host.clock().now()
    }

    /// The version of the stored state. `None` if no plain fields are stored.
    pub(super) fn stored_version(&self) -> Option<u32> {
        self.host.inner.store().load().as_deref().map(stored_version)
    }

    pub(super) fn is_in_memory(&self) -> bool {
        self.activation.as_ref().is_some_and(|known| known.status().phase != ActivationPhase::Closing)
    }

    /// Uses up the key of one attachment, and returns it. Later attachments get the following numbers.
    pub(super) fn take_key(&self) -> u64 {
        let access = Arc::clone(&self.host.inner).object_access(&address(), Chain::EMPTY);
        let access = access.expect("the node has large objects");
        let attached = access.attach(attachment(0).id).now_or_never().and_then(Result::ok);
        attached.and_then(|attached| attached.key.parse().ok()).expect("the object exists")
    }

    /// Replaces the code of the actor.
    pub(super) fn deploy(&mut self, registry: Registry) {
        self.registry = registry;
        self.unload();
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

    /// Makes a call during which the store may fail. Returns `None` if the store has failed.
    ///
    /// # Errors
    /// If the call does not wait for the store or hides its failure, or if a step stores the failure as the answer.
    pub(super) fn call_with_fault(
        &mut self,
        rng: &mut Rng,
        method: &'static str,
        arguments: Vec<u8>,
    ) -> Result<Option<Answer>, String> {
        let (is_planned, steps) = (rng.chance(0.3), self.probe().steps);
        self.probe().fault = is_planned.then(|| Fault::draw(rng));
        let key = (!is_built_in(method) && rng.chance(0.5)).then(|| rng.next_u64());
        let answer = self.call_with_key(method, arguments, key);
        let is_pending = self.probe().fault.take().is_some();
        let is_reported = matches!(&answer, Err(failure) if failure.detail == FAULT);
        if is_reported && self.probe().steps > steps {
            return Err(format!("`{method}` makes a step although its turn has failed"));
        }
        if answer.is_ok() && !self.probe().has_confirmed {
            return Err(format!("`{method}` is answered without waiting for the store"));
        }
        if is_pending || !is_planned {
            return Ok(Some(answer));
        }
        // The store may also fail in the rollback after one of these outcomes.
        let outcomes = [FailureCode::ActorError, FailureCode::Panicked];
        if is_reported || answer.as_ref().is_err_and(|failure| outcomes.contains(&failure.code)) {
            return Ok(None);
        }
        Err(format!("the store fails, but `{method}` is answered with {answer:?}"))
    }

    pub(super) fn call(&mut self, method: &'static str, arguments: Vec<u8>) -> Answer {
        self.call_with_key(method, arguments, None)
    }

    /// Calls a method whose arguments are numbers, and decodes its answer.
    pub(super) fn request<T: DeserializeOwned>(
        &mut self,
        method: &'static str,
        arguments: &[u64],
        key: Option<u64>,
    ) -> Result<T, FailureCode> {
        let arguments = codec::encode(arguments).expect("numbers can be encoded");
        let answer = self.call_with_key(method, arguments, key).map_err(|failure| failure.code)?;
        Ok(codec::decode(&answer).expect("the answer has the expected type"))
    }

    fn call_with_key(&mut self, method: &'static str, arguments: Vec<u8>, key: Option<u64>) -> Answer {
        self.call_from(InvocationSource::of_key(key.map(|key| key.to_le_bytes().into())), method, arguments)
    }

    /// Delivers a call, a message or a reminder.
    pub(super) fn call_from(
        &mut self,
        origin: InvocationSource,
        method: &'static str,
        arguments: Vec<u8>,
    ) -> Answer {
        self.probe().written.clear();
        self.probe().has_confirmed = false;
        let header = Header::new(address(), method.into(), Instant::MAX).with_origin(origin);
        let (sender, mut answer) = oneshot::channel();
        self.deliver(header, arguments, ReplyTo::Local(sender));
        self.host.inner.run(|cx| answer.poll_unpin(cx)).expect("an activation answers every call")
    }

    /// Delivers a one-way message. Returns the callback that decides its commit.
    pub(super) fn post(&mut self, method: &'static str, arguments: &[u64]) -> OnCommit {
        let (sender, mut on_commit) = oneshot::channel();
        self.probe().undecided = Some(sender);
        let header = Header::new(address(), method.into(), Instant::MAX).one_way(true);
        self.deliver(header, codec::encode(arguments).expect("numbers can be encoded"), ReplyTo::None);
        self.host.inner.run(|cx| on_commit.poll_unpin(cx)).expect("the turn reaches the store")
    }

    fn deliver(&mut self, header: Header, arguments: Vec<u8>, reply_to: ReplyTo) {
        let host = Arc::clone(&self.host) as Arc<dyn Host>;
        let payload = Box::new(EncodedPayload::new(arguments, reply_to, Arc::clone(&host)));
        let open = self.activation.take().filter(|known| known.status().phase != ActivationPhase::Closing);
        let is_new = open.is_none();
        let actor_type = self.registry.get(<Album as Actor>::TYPE).expect("the type is registered");
        let activation = open.unwrap_or_else(|| actor_type.create(address(), host));
        payload.deliver(header, Arc::<dyn AnyActivation>::clone(&activation));
        if is_new {
            Arc::clone(&activation).start(true);
        }
        self.activation = Some(activation);
    }
}

fn address() -> ActorAddress {
    ActorAddress::new(<Album as Actor>::TYPE, "1").expect("the address is valid")
}

struct ReleasingHost {
    inner: Arc<TestHost>,
    threads: Threads,
    outbox: Arc<Mutex<Outbox>>,
    probe: Arc<Mutex<Probe>>,
}

impl Host for ReleasingHost {
    delegate_to_inner!();

    fn spawn(&self) -> &dyn Spawn {
        &self.threads
    }

    fn submit(self: Arc<Self>, envelope: Envelope) {
        if envelope.header.address.actor_type() != ECHO {
            return Arc::clone(&self.inner).submit(envelope);
        }
        let key = match &envelope.header.origin {
            InvocationSource::Keyed { key, .. } => key.to_vec(),
            _ => Vec::new(),
        };
        envelope.payload.answer(Ok(codec::encode(&key).expect("bytes can be encoded")));
    }

    fn answer(&self, reply_to: ReplyTo, result: Result<Vec<u8>, Failure>) {
        self.inner.answer(reply_to, result);
    }

    fn object_access(self: Arc<Self>, actor: &ActorAddress, chain: Chain) -> Option<Arc<dyn ObjectAccess>> {
        let inner = Arc::clone(&self.inner).object_access(actor, chain)?;
        Some(Arc::new(ProbedObjects { inner, probe: Arc::clone(&self.probe) }))
    }

    /// The message is never delivered, so its receiver does not matter.
    fn detach(&self, actor: &ActorAddress, attachments: Vec<String>) -> Vec<Outgoing> {
        let arguments = codec::encode(&attachments).expect("texts can be encoded");
        let method = Cow::Borrowed("detach");
        vec![Outgoing { from: actor.clone(), to: actor.clone(), method, arguments, durable: true }]
    }

    fn dead_letter(&self, letter: DeadLetter<'_>) {
        self.probe.lock().letters.push(letter.failure.clone());
    }

    fn cannot_load(&self, _: &ActorAddress, failure: &Failure) {
        self.probe.lock().unloadable = Some(failure.code);
    }

    fn panicked(&self, _: &ActorAddress, _: &str) {}

    fn open(self: Arc<Self>, _: &ActorAddress) -> Result<Box<dyn Persistence>, Failure> {
        let (outbox, probe) = (Arc::clone(&self.outbox), Arc::clone(&self.probe));
        Ok(Box::new(History { store: self.inner.store().clone(), outbox, probe, broken: None }))
    }
}

/// Stores the steps, and puts their messages into the outbox.
struct History {
    store: TestStore,
    outbox: Arc<Mutex<Outbox>>,
    probe: Arc<Mutex<Probe>>,
    /// The failure of a commit, which all later commits of this activation get, too.
    broken: Option<Failure>,
}

impl Persistence for History {
    fn load(&self) -> Option<Arc<[u8]>> {
        self.store.load()
    }

    fn read(&self, field: &str) -> Result<Box<dyn Collection>, Failure> {
        self.probe.lock().operate(false)?;
        let (inner, probe) = (self.store.read(field)?, Arc::clone(&self.probe));
        Ok(Box::new(ProbedCollection { name: field.to_owned(), inner, probe }))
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
        let undecided = self.probe.lock().undecided.take();
        if let Some(undecided) = undecided {
            return drop(undecided.send(on_commit));
        }
        self.broken = self.broken.take().or_else(|| self.probe.lock().operate(true).err());
        if let Some(failure) = self.broken.clone() {
            return on_commit(Err(failure));
        }
        self.probe.lock().steps += u64::from(step.is_some());
        self.probe.lock().has_confirmed = true;
        for message in step.iter().flat_map(|step| &step.sends) {
            let keys: Vec<String> =
                codec::decode(&message.arguments).expect("the actor only releases objects");
            self.outbox.lock().released.extend(keys);
        }
        self.store.commit(step, on_commit);
    }
}
