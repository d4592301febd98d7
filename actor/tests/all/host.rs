//! A node without a network, which hosts all actors itself.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gritmesh_actor::{
    Actor, ActorLimits, ActorRef, AnyActivation, Chain, Directory, Envelope, Header, Host, Persistence,
    Registry, ReplyTo,
};
use gritmesh_runtime::{ActorAddress, Clock, Failure, FailureCode, Spawn};

use crate::durable::store::MemoryStore;

pub(crate) struct LocalHost {
    clock: Box<dyn Clock>,
    spawn: Box<dyn Spawn>,
    registry: Registry,
    directory: Directory,
    pub(crate) default_deadline: Duration,
    random: AtomicU64,
    pub(crate) seconds: AtomicU32,
    /// Actors that left memory, in order.
    pub(crate) deactivated: Mutex<Vec<String>>,
    /// Panics, as `address: message`.
    pub(crate) panics: Mutex<Vec<String>>,
    pub(crate) activations: AtomicU64,
    /// Whether new activations may load on the thread of their caller.
    pub(crate) here: AtomicBool,
    /// The store of durable actors, if there is one.
    store: Mutex<Option<MemoryStore>>,
    /// Whether an operator skips messages that cannot run.
    pub(crate) skips: AtomicBool,
    /// Whether an operator skips all messages.
    pub(crate) skips_all: AtomicBool,
    /// Actors whose state could not be read when they were last loaded.
    pub(crate) unreadable: Mutex<BTreeSet<String>>,
    limits: ActorLimits,
}

impl LocalHost {
    pub(crate) fn new(
        clock: impl Clock + 'static,
        spawn: impl Spawn + 'static,
        registry: Registry,
    ) -> Arc<Self> {
        Self::with_limits(clock, spawn, registry, ActorLimits::PRODUCTION)
    }

    pub(crate) fn with_limits(
        clock: impl Clock + 'static,
        spawn: impl Spawn + 'static,
        registry: Registry,
        limits: ActorLimits,
    ) -> Arc<Self> {
        Arc::new(Self {
            clock: Box::new(clock),
            spawn: Box::new(spawn),
            registry,
            directory: Directory::new(),
            default_deadline: Duration::from_secs(30),
            random: AtomicU64::new(0),
            seconds: AtomicU32::new(0),
            deactivated: Mutex::default(),
            panics: Mutex::default(),
            activations: AtomicU64::new(0),
            here: AtomicBool::new(true),
            store: Mutex::default(),
            skips: AtomicBool::new(false),
            skips_all: AtomicBool::new(false),
            unreadable: Mutex::default(),
            limits,
        })
    }

    pub(crate) fn actor<A: Actor>(self: &Arc<Self>, id: &str) -> A::Ref {
        self.reference::<A>(id).into()
    }

    pub(crate) fn reference<A: Actor>(self: &Arc<Self>, id: &str) -> ActorRef<A> {
        let host: Arc<dyn Host> = Arc::<Self>::clone(self);
        ActorRef::new(host, ActorAddress::new(A::TYPE, id).unwrap(), Chain::EMPTY)
    }

    /// Gives the host a store.
    pub(crate) fn attach_store(&self) {
        self.share_store(MemoryStore::default());
    }

    /// Gives the host the store of another host. An actor may be in memory on only one of the two hosts.
    pub(crate) fn share_store(&self, store: MemoryStore) {
        *self.store.lock().unwrap() = Some(store);
    }

    pub(crate) fn store(&self) -> MemoryStore {
        self.store.lock().unwrap().clone().expect("the host has a store")
    }

    pub(crate) fn activation(&self, address: &str) -> Option<Arc<dyn AnyActivation>> {
        let address: ActorAddress = address.parse().unwrap();
        self.directory.get(&address)
    }

    pub(crate) fn header(&self, address: &str, method: &'static str) -> Header {
        let address: ActorAddress = address.parse().unwrap();
        let deadline = self.clock.now() + self.default_deadline;
        Header::new(address, method.into(), deadline)
    }
}

impl Host for LocalHost {
    fn clock(&self) -> &dyn Clock {
        &*self.clock
    }

    fn spawn(&self) -> &dyn Spawn {
        &*self.spawn
    }

    fn directory(&self) -> &Directory {
        &self.directory
    }

    fn limits(&self) -> &ActorLimits {
        &self.limits
    }

    fn submit(self: Arc<Self>, envelope: Envelope) {
        let Envelope { header, payload } = envelope;
        let Some(known) = self.registry.get(header.address.actor_type()) else {
            return payload.answer(Err(Failure::new(FailureCode::UnknownType, "no such type")));
        };
        let host: Arc<dyn Host> = Arc::<Self>::clone(&self);
        let (activation, created) =
            self.directory.get_or_create(&header.address, || known.create(header.address.clone(), host));
        payload.deliver(header, Arc::<dyn AnyActivation>::clone(&activation));
        if created {
            self.activations.fetch_add(1, Ordering::Relaxed);
            activation.start(self.here.load(Ordering::Relaxed));
        }
    }

    fn answer(&self, reply_to: ReplyTo, result: Result<Vec<u8>, Failure>) {
        match reply_to {
            ReplyTo::None | ReplyTo::Peer { .. } => {}
            ReplyTo::Local(caller) => drop(caller.send(result)),
            ReplyTo::Callback(deliverer) => deliverer(result),
        }
    }

    fn random(&self) -> u64 {
        self.random.fetch_add(1, Ordering::Relaxed)
    }

    fn coarse_seconds(&self) -> u32 {
        self.seconds.load(Ordering::Relaxed)
    }

    fn default_deadline(&self) -> Duration {
        self.default_deadline
    }

    fn deactivated(&self, address: &ActorAddress) {
        self.deactivated.lock().unwrap().push(address.to_string());
    }

    fn panicked(&self, address: &ActorAddress, message: &str) {
        self.panics.lock().unwrap().push(format!("{address}: {message}"));
    }

    fn is_skipped(&self, _: &Header) -> bool {
        self.skips_all.load(Ordering::Relaxed)
    }

    fn cannot_run(&self, _: &Header, _: &[u8], _: &Failure) -> bool {
        self.skips.load(Ordering::Relaxed) || self.skips_all.load(Ordering::Relaxed)
    }

    fn cannot_load(&self, address: &ActorAddress, _: &Failure) {
        self.unreadable.lock().unwrap().insert(address.to_string());
    }

    fn loaded(&self, address: &ActorAddress) {
        self.unreadable.lock().unwrap().remove(&address.to_string());
    }

    fn open(self: Arc<Self>, address: &ActorAddress) -> Result<Box<dyn Persistence>, Failure> {
        let nothing = || Failure::new(FailureCode::ActivationFailed, "this host has no store");
        self.store.lock().unwrap().as_ref().ok_or_else(nothing)?.open(address)
    }
}
