//! The node of a tested actor. It hosts no other actor. Calls to other actors get the answers that the test prepared.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{ActorAddress, Clock, Failure, Rng, Seed, Spawn};

use super::objects::TestObjects;
use super::request::Request;
use super::store::TestStore;
use super::time::VirtualTime;
use crate::activation::directory::Directory;
use crate::activation::host::Host;
use crate::activation::host::objects::ObjectAccess;
use crate::activation::host::persistence::Persistence;
use crate::api::registry::Registry;
use crate::call::chain::Chain;
use crate::call::envelope::{Envelope, Payload};
use crate::call::reply_to::ReplyTo;

pub(super) struct TestHost {
    time: VirtualTime,
    store: TestStore,
    objects: TestObjects,
    /// Always empty, so that every call and message to an actor goes through [`Host::submit`].
    directory: Directory,
    resources: Mutex<Registry>,
    rng: Mutex<Rng>,
    calls: Mutex<Calls>,
}

/// The calls that the handler has made, and the answers that the test has prepared.
#[derive(Default)]
struct Calls {
    answers: BTreeMap<Request, Result<Vec<u8>, Failure>>,
    made: Vec<Request>,
    /// A call without a prepared answer. Its payload is kept, so that the handler waits until the test fails.
    unanswered: Option<(Request, Box<dyn Payload>)>,
}

impl TestHost {
    pub(super) fn new() -> Self {
        Self {
            time: VirtualTime::default(),
            store: TestStore::default(),
            objects: TestObjects::default(),
            directory: Directory::new(),
            resources: Mutex::default(),
            rng: Mutex::new(Seed::from_number(0).rng()),
            calls: Mutex::default(),
        }
    }

    pub(super) fn provide<T: Any + Send + Sync>(&self, resource: Arc<T>) {
        self.resources.lock().provide(resource);
    }

    /// Prepares the answer to a call.
    pub(super) fn prepare(&self, call: Request, answer: Result<Vec<u8>, Failure>) {
        self.calls.lock().answers.insert(call, answer);
    }

    pub(super) const fn store(&self) -> &TestStore {
        &self.store
    }

    pub(super) fn store_object(&self, content: &[u8]) -> String {
        self.objects.store(content.to_vec())
    }

    pub(super) fn sent(&self) -> Vec<Request> {
        self.store.sent()
    }

    pub(super) fn called(&self) -> Vec<Request> {
        self.calls.lock().made.clone()
    }

    /// Forgets the messages and calls of earlier turns.
    pub(super) fn forget_requests(&self) {
        self.store.forget_sent();
        self.calls.lock().made.clear();
    }

    pub(super) fn advance(&self, duration: Duration) {
        self.time.advance(duration);
    }

    /// Polls a turn to its end.
    #[track_caller]
    pub(super) fn run<T>(&self, mut poll: impl FnMut(&mut TaskContext<'_>) -> Poll<T>) -> T {
        let mut end = Poll::Pending;
        self.time.run(&mut |cx| {
            let polled = poll(cx);
            end = match self.calls.lock().unanswered.take() {
                Some((call, _)) => Poll::Ready(Err(call)),
                None => polled.map(Ok),
            };
            if end.is_ready() { Poll::Ready(()) } else { Poll::Pending }
        });
        match end {
            Poll::Pending => unreachable!("the clock runs until the turn ends"),
            Poll::Ready(Ok(end)) => end,
            Poll::Ready(Err(call)) => {
                panic!(
                    "the handler calls {call:?}, which has no answer: prepare one with `TestActor::answer`"
                )
            }
        }
    }
}

impl Host for TestHost {
    fn clock(&self) -> &dyn Clock {
        &self.time
    }

    fn spawn(&self) -> &dyn Spawn {
        &self.time
    }

    fn directory(&self) -> &Directory {
        &self.directory
    }

    fn submit(self: Arc<Self>, envelope: Envelope) {
        let Envelope { header, payload } = envelope;
        let arguments = match payload.encode() {
            Ok(arguments) => arguments,
            Err(failure) => return payload.answer(Err(failure)),
        };
        let request = Request::new(header.address, header.method, arguments);
        if header.one_way {
            return self.store.send(request);
        }
        let mut calls = self.calls.lock();
        calls.made.push(request.clone());
        let answer = calls.answers.get(&request).cloned();
        match answer {
            Some(answer) => {
                drop(calls);
                payload.answer(answer);
            }
            None => calls.unanswered = Some((request, payload)),
        }
    }

    fn answer(&self, reply_to: ReplyTo, result: Result<Vec<u8>, Failure>) {
        match reply_to {
            ReplyTo::None | ReplyTo::Peer { .. } => {}
            // If the caller is gone, nobody needs the answer.
            ReplyTo::Local(caller) => drop(caller.send(result)),
            ReplyTo::Callback(callback) => callback(result),
        }
    }

    fn random(&self) -> u64 {
        self.rng.lock().next_u64()
    }

    fn coarse_seconds(&self) -> u32 {
        0
    }

    /// Returns the default timeout of a real node.
    fn default_deadline(&self) -> Duration {
        Duration::from_secs(30)
    }

    fn resource(&self, of_type: TypeId) -> Option<Arc<dyn Any + Send + Sync>> {
        self.resources.lock().resource(of_type)
    }

    fn object_access(self: Arc<Self>, _: &ActorAddress, _: Chain) -> Option<Arc<dyn ObjectAccess>> {
        Some(Arc::new(self.objects.clone()))
    }

    fn deactivated(&self, _: &ActorAddress) {}

    /// Does nothing, because the test gets the panic as the answer to its call.
    fn panicked(&self, _: &ActorAddress, _: &str) {}

    fn open(self: Arc<Self>, _: &ActorAddress) -> Result<Box<dyn Persistence>, Failure> {
        Ok(Box::new(self.store.clone()))
    }
}
