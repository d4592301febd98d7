//! A node that records all that its actor does. Its time stands still until the world moves it.

use std::any::{Any, TypeId};
use std::sync::Arc;

use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Spawn};

use super::faults::FAULT;
use super::inner_host::delegate_to_inner;
use crate::activation::host::collection::Collection;
use crate::activation::host::objects::ObjectAccess;
use crate::activation::host::persistence::{DedupResult, OnCommit, Persistence};
use crate::activation::host::step::Draft;
use crate::activation::host::{DeadLetter, Host};
use crate::activation::reminder_info::ReminderInfo;
use crate::api::testing::host::TestHost;
use crate::call::chain::Chain;
use crate::call::envelope::Envelope;
use crate::call::header::Header;
use crate::call::invocation_source::InvocationSource;
use crate::call::reply_to::ReplyTo;

pub(super) struct RecordingHost {
    pub(super) inner: Arc<TestHost>,
    pub(super) record: Mutex<Record>,
}

#[derive(Default)]
pub(super) struct Record {
    /// The calls, and the messages outside of steps, with their arguments.
    pub(super) submitted: Vec<(Header, Vec<u8>)>,
    pub(super) steps: Vec<Draft>,
    pub(super) letters: Vec<Failure>,
    pub(super) panics: usize,
    /// The answer of other actors. Without it, they answer with their arguments.
    pub(super) refusal: Option<Failure>,
    /// The commits that the world decides. `None` while all succeed at once.
    pub(super) held: Option<Vec<OnCommit>>,
    pub(super) is_skipping: bool,
    pub(super) is_unreadable: bool,
}

impl Host for RecordingHost {
    delegate_to_inner!();

    fn spawn(&self) -> &dyn Spawn {
        Host::spawn(&*self.inner)
    }

    fn submit(self: Arc<Self>, Envelope { header, payload }: Envelope) {
        let answer = payload.encode().and_then(|arguments| {
            let mut record = self.record.lock();
            record.submitted.push((header, arguments.clone()));
            record.refusal.clone().map_or(Ok(arguments), Err)
        });
        payload.answer(answer);
    }

    fn answer(&self, reply_to: ReplyTo, result: Result<Vec<u8>, Failure>) {
        self.inner.answer(reply_to, result);
    }

    fn resource(&self, of_type: TypeId) -> Option<Arc<dyn Any + Send + Sync>> {
        self.inner.resource(of_type)
    }

    fn object_access(self: Arc<Self>, actor: &ActorAddress, chain: Chain) -> Option<Arc<dyn ObjectAccess>> {
        assert!(chain.contains(actor), "the calls for large objects do not come from their actor");
        Arc::clone(&self.inner).object_access(actor, chain)
    }

    fn panicked(&self, _: &ActorAddress, _: &str) {
        self.record.lock().panics += 1;
    }

    fn dead_letter(&self, letter: DeadLetter<'_>) {
        self.record.lock().letters.push(letter.failure.clone());
    }

    fn is_skipped(&self, _: &Header) -> bool {
        self.record.lock().is_skipping
    }

    fn cannot_run(&self, message: &Header, _: &[u8], _: &Failure) -> bool {
        self.is_skipped(message)
    }

    fn open(self: Arc<Self>, _: &ActorAddress) -> Result<Box<dyn Persistence>, Failure> {
        Ok(Box::new(self))
    }
}

impl Persistence for Arc<RecordingHost> {
    fn load(&self) -> Option<Arc<[u8]>> {
        self.inner.store().load()
    }

    fn read(&self, field: &str) -> Result<Box<dyn Collection>, Failure> {
        if self.record.lock().is_unreadable {
            return Err(Failure::new(FailureCode::DiskFull, FAULT));
        }
        self.inner.store().read(field)
    }

    fn reminders(&self) -> Vec<ReminderInfo> {
        self.inner.store().reminders()
    }

    fn snapshot(&self) -> Option<Box<dyn Persistence>> {
        Some(Box::new(self.inner.store().clone()))
    }

    fn deduplicate(&mut self, origin: &InvocationSource) -> DedupResult {
        self.inner.store().clone().deduplicate(origin)
    }

    fn commit(&mut self, step: Option<Draft>, on_commit: OnCommit) {
        if let Some(held) = &mut self.record.lock().held {
            return held.push(on_commit);
        }
        self.record.lock().steps.extend(step.clone());
        self.inner.store().clone().commit(step, on_commit);
    }
}
