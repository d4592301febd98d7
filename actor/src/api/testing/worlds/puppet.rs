//! An actor whose program lends the access of each handler to the world. So the world acts as handler, caller and node.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use gritmesh_runtime::sync::{Mutex, MutexGuard};
use gritmesh_runtime::{ActorAddress, BoxFuture, Failure, FailureCode, Instant, Rng};

use super::node::Answer;
use super::recording_host::{Record, RecordingHost};
use super::scripted_guest::{ANSWER, reply};
use crate::activation::encoded_payload::EncodedPayload;
use crate::activation::erased::AnyActivation;
use crate::activation::host::Host;
use crate::activation::options::ActorOptions;
use crate::api::described::access::GuestAccess;
use crate::api::described::description::TypeDescription;
use crate::api::described::program::{GuestCall, GuestProgram, GuestProgress, GuestReply, WaitingGuest};
use crate::api::described::request::{EndedOperation, GuestOperation};
use crate::api::registry::ActorType;
use crate::api::schema::TypeSchema;
use crate::api::testing::host::TestHost;
use crate::call::codec;
use crate::call::envelope::Payload;
use crate::call::header::Header;
use crate::call::invocation_source::InvocationSource;
use crate::call::message::OnError;
use crate::call::reply_to::ReplyTo;

const SCHEMA: &str = r#"{"version": 1, "state": {"a": "u8", "log": {"entries": ["u8", "u8"]}}, "methods": {
    "look": {"query": true, "aliases": ["peek"]}, "edit": {"aliases": ["change"]},
    "accept": {"aliases": ["tolerate"]}, "discard": {"aliases": ["reject", "abandon"]},
    "audit": {"internal": true, "aliases": ["review"], "parameters": [{"name": "year", "shape": "u8"}]}}}"#;

/// A handler that computes until the world returns its access.
pub(super) struct Lent {
    access: GuestAccess,
    ended: Option<EndedOperation>,
    back: oneshot::Sender<GuestProgress>,
}

#[derive(Clone, Default)]
pub(super) struct Lender(Arc<Mutex<Option<Lent>>>);

impl Lender {
    fn lend(&self, access: GuestAccess, ended: Option<EndedOperation>) -> BoxFuture<GuestProgress> {
        let (back, progress) = oneshot::channel();
        *self.0.lock() = Some(Lent { access, ended, back });
        Box::pin(progress.map(|progress| progress.expect("the world ends each handler")))
    }
}

impl GuestProgram for Lender {
    fn start(&self, call: GuestCall, access: GuestAccess) -> BoxFuture<GuestProgress> {
        assert!(codec::decode::<Vec<u8>>(&call.arguments).is_ok(), "the arguments of {call:?} are no array");
        self.lend(access, None)
    }
}

impl WaitingGuest for Lender {
    fn resume(self: Box<Self>, ended: EndedOperation, access: GuestAccess) -> BoxFuture<GuestProgress> {
        self.lend(access, Some(ended))
    }
}

pub(super) struct Puppet {
    pub(super) host: Arc<RecordingHost>,
    pub(super) schema: TypeSchema,
    pub(super) of: Arc<dyn ActorType>,
    pub(super) lent: Option<Lent>,
    lender: Lender,
    activation: Option<Arc<dyn AnyActivation>>,
    answer: Option<oneshot::Receiver<Answer>>,
}

impl Puppet {
    pub(super) fn new(durable: bool) -> Self {
        let host = Arc::new(RecordingHost { inner: Arc::new(TestHost::new()), record: Mutex::default() });
        let schema = TypeSchema {
            durable,
            ..serde_json::from_str::<TypeSchema>(SCHEMA).expect("the schema is valid")
        };
        let lender = Lender::default();
        Self { host, of: build(&schema, &lender), schema, lent: None, lender, activation: None, answer: None }
    }

    /// Lets a build with the current `schema` run the next calls.
    pub(super) fn deploy(&mut self) {
        self.of = build(&self.schema, &self.lender);
    }

    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        self.host.record.lock()
    }

    pub(super) fn after(&self, millis: u64) -> Instant {
        self.host.clock().now() + Duration::from_millis(millis)
    }

    /// A call whose caller waits for a second.
    pub(super) fn header(&self, method: &'static str) -> Header {
        Header::new(address("1"), method.into(), self.after(1_000))
    }

    /// Clears the record, and delivers a call without arguments to a new activation.
    pub(super) fn begin(&mut self, header: Header) {
        *self.record() = Record::default();
        self.activation = None;
        self.deliver(header, Vec::new());
    }

    pub(super) fn deliver(&mut self, header: Header, arguments: Vec<u8>) {
        let (sender, answer) = oneshot::channel();
        let (host, is_new) = (Arc::clone(&self.host) as Arc<dyn Host>, self.activation.is_none());
        let payload = Box::new(EncodedPayload::new(arguments, ReplyTo::Local(sender), Arc::clone(&host)));
        let activation = self.activation.take().unwrap_or_else(|| self.of.create(address("1"), host));
        payload.deliver(header, Arc::<dyn AnyActivation>::clone(&activation));
        if is_new {
            Arc::clone(&activation).start(true);
        }
        (self.activation, self.answer) = (Some(activation), Some(answer));
        self.pass(0);
    }

    /// Lets time pass. Returns the operation with which the handler has continued.
    pub(super) fn pass(&mut self, millis: u64) -> Option<EndedOperation> {
        self.host.inner.pass(Duration::from_millis(millis), 4);
        let lent = self.lender.0.lock().take()?;
        self.lent.insert(lent).ended.take()
    }

    pub(super) fn access(&mut self) -> &mut GuestAccess {
        &mut self.lent.as_mut().expect("a handler computes").access
    }

    pub(super) fn give_back(
        &mut self,
        progress: impl FnOnce(GuestAccess) -> GuestProgress,
    ) -> Option<EndedOperation> {
        let Lent { access, back, .. } = self.lent.take().expect("a handler computes");
        back.send(progress(access)).expect("the node waits for the program");
        self.pass(0)
    }

    pub(super) fn wait(&mut self) -> Option<EndedOperation> {
        let guest = Box::new(self.lender.clone());
        self.give_back(|access| GuestProgress::Waiting(guest, access))
    }

    /// Runs an operation that takes no time.
    pub(super) fn perform(&mut self, operation: GuestOperation) -> Result<Vec<u8>, FailureCode> {
        code(self.access().start(operation))?;
        code(self.wait().expect("the operation ends at once").result)
    }

    pub(super) fn end(&mut self, result: Result<GuestReply, Failure>) {
        self.give_back(|access| GuestProgress::Ended(result, access));
    }

    pub(super) fn succeed(&mut self, fields: Option<Vec<u8>>) {
        self.end(Ok(reply(fields)));
        assert_eq!(self.answer(), Ok(vec![ANSWER]), "the answer of a handler that succeeds");
    }

    /// The answer to the newest call.
    pub(super) fn answer(&mut self) -> Answer {
        self.answer
            .take()
            .and_then(|mut answer| answer.try_recv().ok().flatten())
            .expect("the caller has an answer")
    }
}

fn build(schema: &TypeSchema, lender: &Lender) -> Arc<dyn ActorType> {
    let on_error =
        [("accept".to_owned(), OnError::Accept), ("discard".to_owned(), OnError::DeadLetter)].into();
    let of = TypeDescription {
        name: "puppet".into(),
        options: ActorOptions::DEFAULT,
        schema: schema.clone(),
        on_error,
    };
    of.into_type(Arc::new(lender.clone())).expect("the description is valid")
}

/// The actors are not in the default tenant, so that a lost tenant shows.
pub(super) fn address(id: &str) -> ActorAddress {
    ActorAddress::in_tenant("theatre", "puppet", id).expect("the address is valid")
}

/// The origin of a reminder, which stands for all stored work.
pub(super) fn firing(refusals: u32, skip: bool) -> InvocationSource {
    InvocationSource::Reminder { name: "bell".into(), due_unix_ms: 1, set_by: [0; 32], skip, refusals }
}

pub(super) fn code<T>(result: Result<T, Failure>) -> Result<T, FailureCode> {
    result.map_err(|failure| failure.code)
}

pub(super) fn pick<T: Clone>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize].clone()
}
