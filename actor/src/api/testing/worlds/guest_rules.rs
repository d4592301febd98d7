//! Checks that a described type keeps the promises of a Rust type: about idempotency keys, default arguments,
//! migration and volatile states.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;

use gritmesh_runtime::{ActorAddress, BoxFuture, Failure, FailureCode, Rng, Seed};
use serde::Serialize;

use super::node::{ECHO, LoneNode};
use super::scripted_guest::{describe, reply};
use crate::api::described::access::GuestAccess;
use crate::api::described::program::{
    GuestCall, GuestProgram, GuestProgress, GuestRefusal, GuestReply, WaitingGuest,
};
use crate::api::described::request::{EndedOperation, GuestMessage, GuestOperation};
use crate::api::registry::Registry;
use crate::api::schema::TypeSchema;
use crate::call::codec;
use crate::call::invocation_source::InvocationSource;

const SCHEMA: &str = r#"{"state": {"field0": "u64"}, "methods": {
    "look": {"query": true}, "refuse": {}, "trap": {},
    "call": {"parameters": [{"name": "key", "shape": "u64"}]},
    "set": {"aliases": ["put"],
        "parameters": [{"name": "value", "shape": "u64"}, {"name": "field", "shape": "u64", "optional": true}]}}}"#;

/// A migration multiplies each field by this number.
const FINER: u64 = 10;

type Fields = BTreeMap<String, u64>;

/// The program of the type. `set` replaces the state by one field. Both `set` and `look` answer with the state.
struct Program;

impl GuestProgram for Program {
    fn start(&self, call: GuestCall, mut access: GuestAccess) -> BoxFuture<GuestProgress> {
        let arguments: Vec<u64> = codec::decode(&call.arguments).expect("the arguments are numbers");
        let mut fields: Fields =
            access.fields().map(|it| codec::decode(it).expect("the fields can be read")).unwrap_or_default();
        if access.older_version().is_some() {
            fields.values_mut().for_each(|value| *value *= FINER);
        }
        let answer = |fields: &Fields| GuestReply {
            answer: Ok(encoded(fields)),
            ..reply((!call.is_query).then(|| encoded(fields)))
        };
        let end = match call.method {
            "set" => Ok(answer(&only(arguments.get(1).copied().unwrap_or(0), arguments[0]))),
            "refuse" => {
                let refusal = GuestRefusal { message: "no".into(), data: encoded(&()), is_terminal: false };
                Ok(GuestReply { answer: Err(refusal), ..reply(None) })
            }
            "trap" => Err(Failure::new(FailureCode::Trapped, "stopped")),
            "call" => {
                access.start(call_with_key(arguments[0])).expect("the call is valid");
                return Box::pin(ready(GuestProgress::Waiting(Box::new(Self), access)));
            }
            _ => Ok(answer(&fields)),
        };
        Box::pin(ready(GuestProgress::Ended(end, access)))
    }
}

/// The method `call` passes on the answer that it gets.
impl WaitingGuest for Program {
    fn resume(self: Box<Self>, ended: EndedOperation, access: GuestAccess) -> BoxFuture<GuestProgress> {
        let end = ended.result.map(|answer| GuestReply { answer: Ok(answer), ..reply(None) });
        Box::pin(ready(GuestProgress::Ended(end, access)))
    }
}

fn call_with_key(key: u64) -> GuestOperation {
    let [actor_type, id, method] = [ECHO, "1", "add"].map(str::to_owned);
    let message =
        GuestMessage { actor_type, id, method, arguments: codec::encode_no_arguments(), is_durable: true };
    GuestOperation::Call { message, is_query: false, timeout: None, key: Some(key.to_string().into_bytes()) }
}

fn encoded(value: &impl Serialize) -> Vec<u8> {
    codec::encode(value).expect("the values of this world can be encoded")
}

/// The state with one field. The schema declares only the field 0.
fn only(field: u64, value: u64) -> Fields {
    Fields::from([(format!("field{field}"), value)])
}

/// A build of the type. The version 0 is volatile.
fn build(version: u32) -> Registry {
    let base: TypeSchema = serde_json::from_str(SCHEMA).expect("the schema is valid");
    let schema = TypeSchema { durable: version > 0, version, migrates: version > 1, ..base };
    let mut registry = Registry::new();
    registry.add(describe("album", schema, Arc::new(Program))).expect("the registry is empty");
    registry
}

/// Calls a volatile and a durable actor of a described type.
///
/// # Panics
/// At the first broken promise.
pub fn play_guest_rules(seed: u64) {
    let (rng, node) = (&mut Seed::from_number(seed).rng(), &mut LoneNode::new());
    node.deploy(build(0));
    check_volatile_state(rng, node);
    check_calls(rng, node);
    node.deploy(build(1));
    check_calls(rng, node);
    check_keys(rng, node);
    check_migration(rng, node);
}

/// A volatile state is exactly what the last successful handler has returned.
fn check_volatile_state(rng: &mut Rng, node: &mut LoneNode) {
    for field in (0..4).rev() {
        let value = rng.below(100);
        assert_eq!(node.request("set", &[value, field], None), Ok(only(field, value)));
        assert_eq!(node.request("look", &[], None), Ok(only(field, value)), "the volatile state");
        for (method, code) in [("refuse", FailureCode::ActorError), ("trap", FailureCode::Trapped)] {
            assert_eq!(node.request::<Fields>(method, &[], None), Err(code));
            assert_eq!(node.request("look", &[], None), Ok(only(field, value)), "the state after `{method}`");
        }
    }
}

/// A caller may omit exactly the arguments with a default. A handler's own call has the key that it has chosen.
fn check_calls(rng: &mut Rng, node: &mut LoneNode) {
    for method in ["set", "put"] {
        let arguments = [rng.below(100), 0, 0];
        for count in 0..=arguments.len() {
            let expected = match count {
                1 | 2 => Ok(only(0, arguments[0])),
                _ => Err(FailureCode::BadArguments),
            };
            let answer = node.request(method, &arguments[..count], None);
            assert_eq!(answer, expected, "`{method}` with {count} arguments");
        }
    }
    let key = rng.below(1_000);
    assert_eq!(node.request("call", &[key], None), Ok(key.to_string().into_bytes()), "the key of a call");
}

/// A key gives its first answer to the same request, and to no other. Only the first request runs.
fn check_keys(rng: &mut Rng, node: &mut LoneNode) {
    let (value, key) = (rng.below(100), Some(rng.next_u64()));
    assert_eq!(node.request("set", &[value], key), Ok(only(0, value)));
    assert_eq!(node.request("set", &[value + 1], None), Ok(only(0, value + 1)));
    if rng.chance(0.5) {
        node.unload();
    }
    assert_eq!(node.request("set", &[value], key), Ok(only(0, value)), "a repeated request");
    for (method, arguments) in [("set", vec![value + 2]), ("set", vec![value, 0]), ("put", vec![value])] {
        let answer = node.request::<Fields>(method, &arguments, key);
        assert_eq!(answer, Err(FailureCode::KeyReused), "a used key with `{method}` and {arguments:?}");
    }
    assert_eq!(node.request("look", &[], None), Ok(only(0, value + 1)), "the state after the repetitions");
}

/// An older state is migrated exactly once, even if the first turn of the new build runs a query method.
fn check_migration(rng: &mut Rng, node: &mut LoneNode) {
    let mut value = 1 + rng.below(100);
    assert_eq!(node.request("set", &[value], None), Ok(only(0, value)));
    for (version, origin) in (2..).zip(origins()) {
        node.deploy(build(version));
        let answer = node.call_from(origin.clone(), "look", codec::encode_no_arguments());
        assert!(answer.is_ok(), "{origin:?} is answered with {answer:?}");
        node.unload();
        value *= FINER;
        assert_eq!(node.request("look", &[], None), Ok(only(0, value)), "the state after {origin:?}");
    }
}

/// One origin of each kind. The call comes last, because it does not store the migrated state.
fn origins() -> [InvocationSource; 4] {
    [
        InvocationSource::Message {
            from: ActorAddress::new("other", "1").expect("the address is valid"),
            sequence: 1,
            id: [0; 32],
            refusals: 0,
            held_from: 1,
            log_index: 0,
            arguments: None,
        },
        InvocationSource::Reminder {
            name: "daily".into(),
            due_unix_ms: 1,
            set_by: [0; 32],
            skip: false,
            refusals: 0,
        },
        InvocationSource::Outside {
            name: "1key".into(),
            key: b"key"[..].into(),
            request: None,
            refusals: 0,
            principal: None,
        },
        InvocationSource::Call,
    ]
}
