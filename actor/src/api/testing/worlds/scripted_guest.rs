//! An actor of a described type whose program follows scripts.

use std::future::ready;
use std::sync::Arc;

use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{BoxFuture, Failure, FailureCode};

use crate::activation::options::ActorOptions;
use crate::api::described::access::GuestAccess;
use crate::api::described::description::{DescriptionError, TypeDescription};
use crate::api::described::program::{GuestCall, GuestProgram, GuestProgress, GuestReply, WaitingGuest};
use crate::api::described::request::{EndedOperation, GuestOperation};
use crate::api::registry::ActorType;
use crate::api::schema::TypeSchema;
use crate::api::testing::UntypedTestActor;
use crate::call::codec;

/// The answer of every handler that succeeds: the number 7.
pub(super) const ANSWER: u8 = 7;

/// An operation, and its answer or failure. `Ok(None)` stands for any answer.
pub(super) type Awaited = (GuestOperation, Result<Option<Vec<u8>>, FailureCode>);

/// What a handler does. A broken promise makes it panic, which its caller notices.
pub(super) struct Script {
    pub(super) begin: Box<dyn Fn(&mut GuestAccess) + Send>,
    /// The handler waits for these operations one by one.
    pub(super) operations: Vec<Awaited>,
    pub(super) end: Result<GuestReply, Failure>,
}

impl Script {
    /// A handler that succeeds without changing its fields.
    pub(super) fn new(begin: impl Fn(&mut GuestAccess) + Send + 'static) -> Self {
        Self { begin: Box::new(begin), operations: Vec::new(), end: Ok(reply(None)) }
    }

    fn proceed(mut self, mut access: GuestAccess) -> BoxFuture<GuestProgress> {
        while let Some((operation, _)) = self.operations.first() {
            match access.start(operation.clone()) {
                Ok(number) => {
                    return Box::pin(ready(GuestProgress::Waiting(Box::new(Waiting(self, number)), access)));
                }
                Err(failure) => self.check(Err(failure)),
            }
        }
        Box::pin(ready(GuestProgress::Ended(self.end, access)))
    }

    fn check(&mut self, result: Result<Vec<u8>, Failure>) {
        let (operation, expected) = self.operations.remove(0);
        let found = result.map(|answer| (expected != Ok(None)).then_some(answer));
        assert_eq!(found.map_err(|failure| failure.code), expected, "the result of {operation:?}");
    }
}

pub(super) fn reply(fields: Option<Vec<u8>>) -> GuestReply {
    GuestReply { answer: Ok(vec![ANSWER]), fields, no_retry: false, deletes: false }
}

/// A script that waits for the operation with this number.
struct Waiting(Script, u32);

impl WaitingGuest for Waiting {
    fn resume(self: Box<Self>, ended: EndedOperation, access: GuestAccess) -> BoxFuture<GuestProgress> {
        let Self(mut script, number) = *self;
        assert_eq!(ended.number, number, "another operation ends");
        script.check(ended.result);
        script.proceed(access)
    }
}

/// Holds the script of the next handler.
#[derive(Default)]
struct Program(Mutex<Option<Script>>);

impl GuestProgram for Program {
    fn start(&self, call: GuestCall, mut access: GuestAccess) -> BoxFuture<GuestProgress> {
        assert_eq!(call.is_query, call.method == "look", "the kind of {call:?}");
        let script = self.0.lock().take().expect("a handler runs once");
        (script.begin)(&mut access);
        script.proceed(access)
    }
}

pub(super) struct ScriptedGuest {
    program: Arc<Program>,
    pub(super) actor: UntypedTestActor,
}

impl ScriptedGuest {
    pub(super) fn new(schema: TypeSchema) -> Self {
        let program = Arc::<Program>::default();
        let of = describe("guest", schema, &program).expect("the description is valid");
        Self { program, actor: UntypedTestActor::new(of, "1") }
    }

    /// Loads the actor again with another build.
    pub(super) fn deploy(&mut self, schema: TypeSchema) {
        self.actor.replace_type(describe("guest", schema, &self.program).expect("the description is valid"));
    }

    pub(super) fn describe(
        &self,
        name: &str,
        schema: TypeSchema,
    ) -> Result<Arc<dyn ActorType>, DescriptionError> {
        describe(name, schema, &self.program)
    }

    /// Runs a handler, and checks what its caller gets.
    pub(super) fn run(
        &mut self,
        method: &'static str,
        script: Script,
        expected: Result<Vec<u8>, FailureCode>,
    ) {
        *self.program.0.lock() = Some(script);
        let answer = self.actor.call_encoded(method, codec::encode_no_arguments());
        let is_right = answer.clone().map_err(|failure| failure.code) == expected;
        assert!(is_right, "`{method}` is answered with {answer:?} instead of {expected:?}");
    }
}

fn describe(
    name: &str,
    schema: TypeSchema,
    program: &Arc<Program>,
) -> Result<Arc<dyn ActorType>, DescriptionError> {
    let (name, options) = (name.to_owned(), ActorOptions::DEFAULT);
    TypeDescription { name, options, schema, on_error: [].into() }.into_type(Arc::<Program>::clone(program))
}
