//! A guest that passes arbitrary numbers and damaged frames to the node. Each invocation must end with an answer or
//! a typed error, and the actor must still work afterwards.
//!
//! One module serves all cases, because a compilation would take a thousand times as long as a case. The module
//! gets a case as its argument: the imports to call, their parameters, and the frame to return.

use std::collections::BTreeSet;

use gritmesh_actor::codec;
use gritmesh_actor::testing::UntypedTestActor;
use gritmesh_runtime::{FailureCode, Rng, Seed};
use gritmesh_wasm_host::GuestHost;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use crate::guest::Guest;
use crate::settings;

/// The number of cases. The environment variable `ABI_CASES` overrides it.
const CASES: u64 = 5_000;
/// The number of cases after which a new actor begins, so that its collection and its reminders stay small.
const CASES_PER_ACTOR: u64 = 500;

/// The guest finds its case by these bytes, and copies it to [`CASE_ADDRESS`].
const MARK: [u8; 4] = [0xc1; 4];
const CASE_ADDRESS: usize = 4096;
const CASE_BYTES: usize = 8192;
/// A case has this many calls of imports. Each is the number of an import and six parameters.
const CALLS: usize = 3;
const CALL_BYTES: usize = 7 * 4;
/// The calls are followed by the results of `gm_handle` and `gm_resume`, and then by the data.
const RESULTS_ADDRESS: usize = CASE_ADDRESS + CALLS * CALL_BYTES;
const DATA_ADDRESS: usize = RESULTS_ADDRESS + 2 * 8;

/// A parameter of an import.
#[derive(Clone, Copy)]
enum Parameter {
    Number,
    /// The address and the length of a name.
    Name,
    /// The address and the length of a frame that is one of these samples, or differs a little.
    Frame(fn() -> Vec<Value>),
}

use Parameter::{Frame, Name, Number};

/// The imports: module, name, parameters, and whether there is a result.
const IMPORTS: [(&str, &str, &[Parameter], bool); 20] = [
    ("1.0", "take", &[Number], false),
    ("1.0", "get", &[Name, Name], true),
    ("1.0", "put", &[Name, Name, Frame(endings)], true),
    ("1.0", "remove", &[Name, Name], true),
    ("1.0", "range", &[Frame(ranges)], true),
    ("1.0", "length", &[Name], true),
    ("1.0", "clear", &[Name], true),
    ("1.0", "start", &[Frame(operations)], true),
    ("1.0", "forget", &[Number], false),
    ("1.0", "send", &[Frame(messages)], true),
    ("1.0", "remind", &[Frame(reminders)], true),
    ("1.0", "cancel_reminder", &[Name], true),
    ("1.0", "reminders", &[], true),
    ("1.0", "object", &[Frame(objects)], true),
    ("1.0", "random", &[], true),
    ("1.0", "log", &[Number, Name], false),
    ("1.0", "abort", &[Name], false),
    ("1.1", "env", &[Name], true),
    ("1.1", "asset", &[Name, Number], true),
    ("1.2", "write_part", &[Frame(parts)], true),
];

#[test]
fn arbitrary_parameters_and_damaged_frames_end_with_typed_errors() {
    let cases = std::env::var("ABI_CASES").map_or(CASES, |cases| cases.parse().unwrap());
    let module = GuestHost::new(settings()).load(&interpreter().module()).unwrap();
    let new_actor = || UntypedTestActor::new(module.types().remove(0), "1");
    let (mut fuzzed, mut codes) = (new_actor(), BTreeSet::new());
    for number in 0..cases {
        if number.is_multiple_of(CASES_PER_ACTOR) {
            fuzzed = new_actor();
        }
        let mut rng = Seed::from_number(number).rng();
        let method = if rng.chance(0.2) { "look" } else { "run" };
        let ended = fuzzed.call_encoded(method, Case::draw(&mut rng).arguments());
        let code = ended.as_ref().err().map(|failure| failure.code);
        assert_ne!(code, Some(FailureCode::Panicked), "case {number}: {ended:?}");
        codes.insert(code.map_or("answered", FailureCode::as_str));
        assert_eq!(
            fuzzed.call_encoded("run", Case::harmless().arguments()),
            Ok(vec![7]),
            "after case {number}"
        );
    }
    for expected in ["answered", "trapped", "aborted", "actor_error", "bad_arguments"] {
        assert!(codes.contains(expected), "no case has ended as `{expected}`, only as {codes:?}");
    }
}

/// The guest that runs the case in its argument.
fn interpreter() -> Guest {
    let find = format!(
        "(loop $next (if (i32.ne (i32.load (local.get 0)) (i32.const {})) \
           (then (local.set 0 (i32.add (local.get 0) (i32.const 1))) (br $next)))) \
         (memory.copy (i32.const {CASE_ADDRESS}) (i32.add (local.get 0) (i32.const 4)) (i32.const {CASE_BYTES}))",
        u32::from_le_bytes(MARK)
    );
    let calls: String = (0..CALLS)
        .map(|call| format!("(call $import (i32.const {}))", CASE_ADDRESS + call * CALL_BYTES))
        .collect();
    let mut guest = Guest::new(&format!("{find} {calls} (i64.load (i32.const {RESULTS_ADDRESS}))"));
    let mut branches = String::new();
    for (number, (version, name, parameters, has_result)) in IMPORTS.iter().enumerate() {
        let count = parameters.iter().map(|it| if matches!(it, Number) { 1 } else { 2 }).sum();
        let (result, dropped) = if *has_result { ("(result i64)", "drop") } else { ("", "") };
        let signature = format!("(param {}) {result}", "i32 ".repeat(count));
        guest = guest.with(&format!("(import \"gritmesh_{version}\" \"{name}\" (func ${name} {signature}))"));
        let loads: String =
            (1..=count).map(|at| format!("(i32.load offset={} (local.get 0))", 4 * at)).collect();
        branches += &format!(
            "(if (i32.eq (i32.load (local.get 0)) (i32.const {number})) (then (call ${name} {loads}) {dropped}))"
        );
    }
    guest.resume = Some(format!("(i64.load (i32.const {}))", RESULTS_ADDRESS + 8));
    guest.state = json!({ "total": "u64", "log": { "entries": ["u64", "text"] } });
    guest.methods = json!(["run", "look"].map(|name| {
        json!({ "name": name, "query": name == "look", "parameters": [{ "name": "case" }] })
    }));
    guest.with_function(&format!("(func $import (param i32) {branches})"))
}

/// What the guest does in one invocation.
#[derive(Default)]
struct Case {
    calls: Vec<u32>,
    results: [u64; 2],
    data: Vec<u8>,
}

impl Case {
    /// Calls no import, and answers 7.
    fn harmless() -> Self {
        let mut case = Self { calls: vec![u32::MAX; CALLS * 7], ..Self::default() };
        case.results[0] = packed(case.add(b"\x81\xa6answer\xc4\x01\x07"));
        case
    }

    fn draw(rng: &mut Rng) -> Self {
        let mut case = Self::default();
        for call in 1..=CALLS {
            let import = rng.below(IMPORTS.len() as u64) as usize;
            case.calls.push(import as u32);
            for parameter in IMPORTS[import].2 {
                let values = case.draw_parameter(*parameter, rng);
                case.calls.extend(values);
            }
            case.calls.resize(call * 7, 0);
        }
        case.results = [(); 2].map(|()| {
            let frame = case.draw_parameter(Frame(endings), rng);
            packed([frame[0], frame[1]])
        });
        // The test host never answers calls, so a guest that may have started a call must not wait.
        if !case.data.windows(4).any(|bytes| bytes == b"call") && rng.chance(0.2) {
            case.results[0] = 0;
        }
        case
    }

    fn draw_parameter(&mut self, parameter: Parameter, rng: &mut Rng) -> Vec<u32> {
        let mut bytes = match parameter {
            Number => return vec![if rng.chance(0.7) { rng.below(5) } else { extreme(rng) } as u32],
            Name => one_of(&["log", "log", "log", "total", "", "$attachments", "\0", "é"], rng)
                .as_bytes()
                .to_vec(),
            Frame(samples) => {
                let mut sample = one_of(&samples(), rng).clone();
                vary(&mut sample, rng);
                rmp_serde::to_vec_named(&WithBytes(&sample)).unwrap()
            }
        };
        if !bytes.is_empty() && rng.chance(0.1) {
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] = rng.next_u64() as u8;
        }
        let mut place = self.add(&bytes);
        if rng.chance(0.03) {
            place[rng.below(2) as usize] = extreme(rng) as u32;
        }
        place.to_vec()
    }

    /// Adds data. Returns its address and its length.
    fn add(&mut self, bytes: &[u8]) -> [u32; 2] {
        let address = DATA_ADDRESS + self.data.len();
        self.data.extend_from_slice(bytes);
        [address as u32, bytes.len() as u32]
    }

    fn arguments(&self) -> Vec<u8> {
        let mut bytes = MARK.to_vec();
        bytes.extend(self.calls.iter().flat_map(|number| number.to_le_bytes()));
        bytes.extend(self.results.iter().flat_map(|number| number.to_le_bytes()));
        bytes.extend_from_slice(&self.data);
        codec::encode(&(serde_bytes::Bytes::new(&bytes),)).unwrap()
    }
}

fn packed([address, length]: [u32; 2]) -> u64 {
    u64::from(address) << 32 | u64::from(length)
}

fn one_of<'a, T>(choices: &'a [T], rng: &mut Rng) -> &'a T {
    &choices[rng.below(choices.len() as u64) as usize]
}

/// A number next to a power of two, where sums and conversions overflow.
fn extreme(rng: &mut Rng) -> u64 {
    let power = 1_u128 << one_of(&[0, 16, 17, 22, 31, 32, 53, 63, 64], rng);
    (power + u128::from(rng.below(3)) - 1) as u64
}

/// Replaces some values of a frame by others, which often have the same type.
fn vary(value: &mut Value, rng: &mut Rng) {
    match value {
        Value::Object(fields) => fields.values_mut().for_each(|field| vary(field, rng)),
        Value::Number(_) if rng.chance(0.5) => *value = json!(extreme(rng)),
        Value::String(_) if rng.chance(0.15) => {
            *value = json!(one_of(&["", "$delete", "a/b", "\0", &"x".repeat(300)], rng));
        }
        _ if rng.chance(0.03) => {
            *value = one_of(&[json!(null), json!(-1), json!(true), json!([]), json!({})], rng).clone()
        }
        _ => {}
    }
}

/// Serializes a sample frame. Its JSON arrays become byte strings.
struct WithBytes<'a>(&'a Value);

impl Serialize for WithBytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Object(fields) => serializer.collect_map(fields.iter().map(|(name, it)| (name, Self(it)))),
            Value::Array(bytes) => serializer
                .serialize_bytes(&bytes.iter().map(|it| it.as_u64().unwrap() as u8).collect::<Vec<_>>()),
            other => other.serialize(serializer),
        }
    }
}

fn endings() -> Vec<Value> {
    let states =
        [json!({ "total": 1, "log": null }), json!({ "#version": 9 }), json!([1]), json!({ "$x": 1 })];
    let mut endings = vec![
        json!({ "answer": [1] }),
        json!({ "answer": [1], "deletes": true }),
        json!({ "error": { "message": "no", "data": [1], "terminal": true }, "no_retry": true }),
        json!({ "bad_arguments": "no" }),
    ];
    endings.extend(states.map(|state| json!({ "answer": [1], "state": codec::encode(&state).unwrap() })));
    endings
}

fn ranges() -> Vec<Value> {
    [[0, 255], [255, 0]]
        .map(|[from, to]| json!({ "collection": "log", "from": [from], "to": [to], "limit": 5 }))
        .to_vec()
}

fn messages() -> Vec<Value> {
    let message = |durable| json!({ "type": "stock", "id": "tea", "method": "add", "arguments": [0x90], "durable": durable });
    vec![message(true), message(false)]
}

fn operations() -> Vec<Value> {
    vec![
        json!({ "call": { "type": "stock", "id": "tea", "method": "add", "arguments": [0x90], "timeout_ms": 5, "key": [1] } }),
        json!({ "sleep": { "ms": 5 } }),
        json!({ "read_object": { "name": "log", "from": 0, "to": 2 } }),
        json!({ "write_object": { "name": "log", "content": [1, 2, 3] } }),
        json!({ "attach_object": { "name": "log", "id": "00" } }),
    ]
}

fn parts() -> Vec<Value> {
    let part =
        |first, last| json!({ "upload": 1, "name": "log", "content": [1, 2], "first": first, "last": last });
    vec![part(true, false), part(false, false), part(false, true), part(true, true)]
}

fn reminders() -> Vec<Value> {
    let reminder = |due: &str| json!({ "name": "log", "method": "run", "arguments": [0x91, 1], due: 5, "every_ms": 1000, "misfire": "skip" });
    vec![reminder("after_ms"), reminder("at_unix_ms")]
}

fn objects() -> Vec<Value> {
    vec![json!({ "get": "log" }), json!({ "remove": "log" }), json!({ "list": null })]
}
