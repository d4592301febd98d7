//! An actor of a described type whose program follows scripts.

use std::future::ready;
use std::sync::Arc;

use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{BoxFuture, Failure, FailureCode};

use crate::activation::options::ActorOptions;
use crate::api::described::access::GuestAccess;
use crate::api::described::description::TypeDescription;
use crate::api::described::program::{GuestCall, GuestProgram, GuestProgress, GuestReply};
use crate::api::registry::ActorType;
use crate::api::schema::TypeSchema;
use crate::api::testing::UntypedTestActor;
use crate::call::codec;

/// The answer of every handler that succeeds: the number 7.
pub(super) const ANSWER: u8 = 7;

/// What a handler does. A broken promise makes it panic, which its caller notices.
pub(super) struct Script {
    pub(super) begin: Box<dyn Fn(&mut GuestAccess) + Send>,
    pub(super) end: Result<GuestReply, Failure>,
}

impl Script {
    /// A handler that succeeds without changing its fields.
    pub(super) fn new(begin: impl Fn(&mut GuestAccess) + Send + 'static) -> Self {
        Self { begin: Box::new(begin), end: Ok(reply(None)) }
    }
}

pub(super) fn reply(fields: Option<Vec<u8>>) -> GuestReply {
    GuestReply { answer: Ok(vec![ANSWER]), fields, no_retry: false, deletes: false }
}

/// Holds the script of the next handler.
#[derive(Default)]
struct Program(Mutex<Option<Script>>);

impl GuestProgram for Program {
    fn start(&self, call: GuestCall, mut access: GuestAccess) -> BoxFuture<GuestProgress> {
        assert_eq!(call.is_query, call.method == "look", "the kind of {call:?}");
        let script = self.0.lock().take().expect("a handler runs once");
        (script.begin)(&mut access);
        Box::pin(ready(GuestProgress::Ended(script.end, access)))
    }
}

pub(super) struct ScriptedGuest {
    program: Arc<Program>,
    pub(super) actor: UntypedTestActor,
}

impl ScriptedGuest {
    pub(super) fn new(schema: TypeSchema) -> Self {
        let program = Arc::<Program>::default();
        let of = describe("guest", schema, Arc::<Program>::clone(&program));
        Self { program, actor: UntypedTestActor::new(of, "1") }
    }

    /// Loads the actor again with another build.
    pub(super) fn deploy(&mut self, schema: TypeSchema) {
        self.actor.replace_type(describe("guest", schema, Arc::<Program>::clone(&self.program)));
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

/// A described type with the default options, whose handlers `program` runs.
pub(super) fn describe(name: &str, schema: TypeSchema, program: Arc<dyn GuestProgram>) -> Arc<dyn ActorType> {
    let of =
        TypeDescription { name: name.into(), options: ActorOptions::DEFAULT, schema, on_error: [].into() };
    of.into_type(program).expect("the description is valid")
}
