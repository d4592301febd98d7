//! Runs the handlers of a described type, which change their state at random, break rules and wait for operations.
//! Builds with different fields take turns.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{Failure, FailureCode, NAME_BYTES_MAX, Rng, Seed};
use serde::{Deserialize, Serialize};

use super::scripted_guest::{ANSWER, Awaited, Script, ScriptedGuest, reply};
use crate::activation::host::step::SENDS_PER_STEP_MAX;
use crate::api::collections::MAP_KEY_BYTES_MAX;
use crate::api::described::access::GuestAccess;
use crate::api::described::program::{GuestRefusal, GuestReply};
use crate::api::described::request::{GuestMessage, GuestOperation, ObjectPart};
use crate::api::schedule::Schedule;
use crate::api::schema::{Shape, TypeSchema};
use crate::call::codec;
use crate::call::invocation_source::KEY_BYTES_MAX;
use crate::durable::migration::MIGRATE;

const SCHEMA: &str = r#"{"durable": true, "version": 1, "state": {"count": "u64", "log": {"entries": ["u8", "u8"]}},
    "methods": {"look": {"query": true}, "edit": {"aliases": ["change"]}, "own": {"internal": true, "parameters":
    [{"name": "p", "shape": "u8"}, {"name": "q", "shape": "u8", "optional": true}]}}}"#;

/// The plain fields. Some builds do not know the note, and some have removed it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Plain {
    count: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<u64>,
}

#[derive(Clone, Default)]
struct Model {
    plain: Plain,
    log: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// Runs random handlers of a described type, and panics at the first broken promise.
pub fn play_guests(seed: u64) {
    let mut rng = Seed::from_number(seed).rng();
    let base: TypeSchema = serde_json::from_str(SCHEMA).expect("the schema is valid");
    let (mut guest, mut model) = (ScriptedGuest::new(base.clone()), Model::default());
    for _ in 0..6 {
        let (mut schema, build) = (base.clone(), rng.below(5));
        schema.state.extend((build < 2).then(|| ("note".to_owned(), Shape::U64)));
        schema.removed.extend((build == 2).then(|| "note".to_owned()));
        guest.deploy(schema);
        for _ in 0..4 {
            let plain = Plain { count: rng.below(100), note: (build < 2).then(|| rng.below(100)) };
            let stored = Plain { note: if build > 2 { model.plain.note } else { plain.note }, ..plain };
            model = edit(&mut rng, &mut guest, model, (plain, stored));
        }
    }
    wait(&mut rng, &mut guest);
    migrate(&mut rng, &mut guest, &base);
    check_descriptions(&guest, &base);
    check_volatile(TypeSchema { durable: false, ..base });
}

fn encoded(value: &impl Serialize) -> Vec<u8> {
    codec::encode(value).expect("the values of this world can be encoded")
}

fn plain_of(access: &GuestAccess) -> Plain {
    access.fields().map_or_else(Plain::default, |it| codec::decode(it).expect("the fields can be read"))
}

fn message(actor_type: &str, id: &str, method: &str) -> GuestMessage {
    let [actor_type, id, method] = [actor_type, id, method].map(str::to_owned);
    GuestMessage { actor_type, id, method, arguments: codec::encode_no_arguments(), is_durable: true }
}

/// Runs a handler that writes `plain`, which is then stored as `stored`. Returns the model after the handler.
fn edit(rng: &mut Rng, guest: &mut ScriptedGuest, before: Model, (plain, stored): (Plain, Plain)) -> Model {
    let (kind, sends, mut after) = (rng.below(24), rng.below(3) as usize, before.clone());
    let (is_query, mut edits) = (kind <= 1, Vec::new());
    for _ in 0..if is_query { 0 } else { rng.below(6) } {
        let key = vec![rng.below(4) as u8; if rng.chance(0.1) { MAP_KEY_BYTES_MAX } else { 1 }];
        let (edit, value) = (rng.below(12), vec![rng.below(100) as u8]);
        match edit {
            0 => after.log.clear(),
            1..4 => drop(after.log.remove(&key)),
            _ => drop(after.log.insert(key.clone(), value.clone())),
        }
        edits.push((edit, key, value, after.log.clone()));
    }
    let seen = before.clone();
    let mut script = Script::new(move |access| {
        assert_eq!((plain_of(access), access.older_version()), (seen.plain, None), "the fields");
        assert_eq!(access.range("log", &[], None, usize::MAX), Ok(Vec::from_iter(seen.log.clone())));
        for (edit, key, value, log) in &edits {
            let edited = match edit {
                0 => access.clear("log"),
                1..4 => access.remove("log", key),
                _ => access.put("log", key.clone(), value.clone()),
            };
            assert_eq!(edited.and_then(|()| access.get("log", key)), Ok(log.get(key).cloned()));
            assert!(edit % 2 == 1 || access.len("log") == Ok(log.len() as u64), "the length is wrong");
            let part = log.clone().into_iter().filter(|it| it.0 >= *key && it.0[0] < 3).take(2).collect();
            assert_eq!(access.range("log", key, Some(&[3]), 2), Ok(part));
        }
        (0..sends).for_each(|_| access.send(message("other", "2", "add")).expect("the message is valid"));
        // The program ignores the failures, but they must end its turn.
        match kind {
            1 => drop(access.remove("log", &[0])),
            2 => drop(access.get("count", &[0])),
            3 => drop(access.put("log", vec![0; MAP_KEY_BYTES_MAX + 1], vec![0])),
            _ => {}
        }
    });
    let refusal = GuestRefusal { message: "no".into(), data: encoded(&()), is_terminal: false };
    let (end, failure) = match kind {
        1..4 => (Ok(reply(Some(encoded(&plain)))), Some(FailureCode::Trapped)),
        4 => (Ok(reply(Some(encoded(&BTreeMap::from([("#count", 1)]))))), Some(FailureCode::Trapped)),
        5 => (Ok(reply(Some(encoded(&[1])))), Some(FailureCode::Trapped)),
        6 => (Err(Failure::new(FailureCode::FuelExhausted, "stopped")), Some(FailureCode::FuelExhausted)),
        7 => (Ok(GuestReply { answer: Err(refusal), ..reply(None) }), Some(FailureCode::ActorError)),
        8 => (Ok(GuestReply { deletes: true, ..reply(None) }), None),
        9 | 10 => (Ok(reply(None)), None),
        _ => (Ok(reply(Some(encoded(&plain)))), None),
    };
    script.end = end;
    let method = if is_query { "look" } else { ["edit", "change"][rng.below(2) as usize] };
    guest.run(method, script, failure.map_or_else(|| Ok(vec![ANSWER]), Err));
    assert_eq!(
        guest.actor.sent().len(),
        if failure.is_none() { sends } else { 0 },
        "the messages of case {kind}"
    );
    match kind {
        0..8 => before,
        8 => Model::default(),
        9 | 10 => after,
        _ => Model { plain: stored, ..after },
    }
}

fn draw_calls(rng: &mut Rng) -> Vec<Awaited> {
    let call = |message, is_query, key| GuestOperation::Call { message, is_query, timeout: None, key };
    let mut calls = vec![
        (call(message("other", "2", "add"), false, Some(vec![0; KEY_BYTES_MAX])), Ok(Some(vec![1]))),
        (
            call(message("other", "2", "add"), false, Some(vec![0; KEY_BYTES_MAX + 1])),
            Err(FailureCode::BadArguments),
        ),
        (call(message("guest", "1", "look"), true, None), Ok(Some(vec![2]))),
        (call(message("guest", "1", "edit"), false, None), Err(FailureCode::Deadlock)),
        (call(message("other", "2", "$delete"), false, None), Err(FailureCode::UnknownMethod)),
        (call(message("gritmesh.catalog", "2", "add"), false, None), Err(FailureCode::UnknownType)),
        (call(message("other", "", "add"), false, None), Err(FailureCode::BadAddress)),
    ];
    rng.shuffle(&mut calls);
    calls
}

fn draw_transfers(rng: &mut Rng) -> Vec<Awaited> {
    let part = |upload, content: &[u8], is_first, is_last| {
        let (name, content) = ("parts".to_owned(), content.to_vec());
        GuestOperation::WritePart(ObjectPart { upload, name, content, is_first, is_last })
    };
    let range = rng.below(3)..3 + rng.below(4);
    let read = |name: &str| {
        let bytes = b"abcdef"[range.start as usize..range.end as usize].to_vec();
        (GuestOperation::ReadObject { name: name.to_owned(), range: range.clone() }, Ok(Some(bytes)))
    };
    let attach = |id| GuestOperation::AttachObject { name: "copy".into(), id };
    let mut transfers: Vec<Awaited> =
        (0..4).map(|it| (part(it, b"ab", true, false), Ok(Some(Vec::new())))).collect();
    transfers.extend([
        (part(4, b"x", true, false), Err(FailureCode::TooLarge)),
        (part(4, b"x", false, true), Err(FailureCode::BadArguments)),
        (part(1, b"x", true, true), Err(FailureCode::BadArguments)),
        (part(1, b"cd", false, false), Ok(Some(Vec::new()))),
        (part(1, b"ef", false, true), Ok(None)),
        (part(4, b"x", true, false), Ok(None)),
        read("parts"),
        (attach(blake3::hash(b"missing").to_hex().to_string()), Err(FailureCode::NotFound)),
        (attach(blake3::hash(b"abcdef").to_hex().to_string()), Ok(None)),
        read("copy"),
        (GuestOperation::WriteObject { name: "whole".into(), content: b"abcdefg".to_vec() }, Ok(None)),
        read("whole"),
    ]);
    transfers
}

/// Runs a handler that waits. If it waits too long, its reminder and its objects are undone.
fn wait(rng: &mut Rng, guest: &mut ScriptedGuest) {
    guest.actor.answer("other/2", "add", &(), &1);
    guest.actor.answer("guest/1", "look", &(), &2);
    let mut script = Script::new(|access| {
        let started: Vec<u32> =
            (0..200).filter_map(|_| access.start(GuestOperation::Sleep(Duration::ZERO)).ok()).collect();
        assert_eq!(started.len(), 100, "the number of operations at the same time");
        started.into_iter().for_each(|number| access.forget(number));
        let remind =
            |name, method| access.remind(name, Schedule::after(Duration::ZERO), method, vec![0x90]).is_ok();
        assert_eq!([remind("a", "edit"), remind("b", "edit"), remind("c", "$delete")], [true, true, false]);
        assert_eq!(access.cancel_reminder("a").and_then(|()| access.reminders()).map(|it| it.len()), Ok(1));
    });
    let is_kept = rng.chance(0.7);
    let sleeps = [200, if is_kept { 99 } else { 101 }]
        .map(|it| (GuestOperation::Sleep(Duration::from_secs(it)), Ok(None)));
    script.operations = [draw_calls(rng), draw_transfers(rng), sleeps.to_vec()].concat();
    guest.run("edit", script, if is_kept { Ok(vec![ANSWER]) } else { Err(FailureCode::Trapped) });
    assert_eq!((guest.actor.called().len(), guest.actor.reminders().len()), (2, usize::from(is_kept)));
    let script = Script::new(move |access| {
        assert_eq!(access.object("whole").map(|it| it.map(|it| it.bytes)), Ok(is_kept.then_some(7)));
        assert_eq!(access.remove_object("copy"), Ok(is_kept));
        assert_eq!(access.objects().map(|it| it.len()), Ok(2 * usize::from(is_kept)));
    });
    guest.run("edit", script, Ok(vec![ANSWER]));
}

/// Deploys a build with a newer version. The first change must replace the older fields completely.
fn migrate(rng: &mut Rng, guest: &mut ScriptedGuest, base: &TypeSchema) {
    let (old, new) = (Plain { count: 1, note: Some(2) }, Plain { count: 3, note: None });
    let script = |seen: Plain, version: Option<u32>, written: Option<Plain>| Script {
        end: Ok(reply(written.as_ref().map(encoded))),
        ..Script::new(move |access| assert_eq!((plain_of(access), access.older_version()), (seen, version)))
    };
    // Without a list of the fields, the state is exactly what the handler returns.
    guest.deploy(TypeSchema { state: BTreeMap::new(), ..base.clone() });
    guest.run(
        "edit",
        Script { end: Ok(reply(Some(encoded(&old)))), ..Script::new(|_| ()) },
        Ok(vec![ANSWER]),
    );
    guest.deploy(TypeSchema { version: 2, migrates: true, ..base.clone() });
    guest.run("look", script(old, Some(1), None), Ok(vec![ANSWER]));
    guest.run("edit", script(old, Some(1), None), Err(FailureCode::Trapped));
    let (method, answer) =
        if rng.chance(0.5) { (MIGRATE, encoded(&(true, 2))) } else { ("edit", vec![ANSWER]) };
    guest.run(method, script(old, Some(1), Some(new)), Ok(answer));
    if rng.chance(0.5) {
        guest.actor.passivate();
    }
    guest.run(MIGRATE, script(new, None, Some(old)), Ok(encoded(&(false, 2))));
    guest.run("look", script(new, None, None), Ok(vec![ANSWER]));
}

fn check_descriptions(guest: &ScriptedGuest, base: &TypeSchema) {
    let is_valid = |name: &str, field: &str, alias: &str| {
        let mut schema = base.clone();
        schema.state.insert(field.to_owned(), Shape::U8);
        schema.methods.entry("more".to_owned()).or_default().aliases.push(alias.to_owned());
        guest.describe(name, schema).is_ok()
    };
    let long = "m".repeat(NAME_BYTES_MAX + 1);
    assert!(is_valid("a", "f#", &long[1..]) && is_valid("a", "f", "m_1"), "a valid description is refused");
    let names = ["a/b", "gritmesh.a"].map(|name| is_valid(name, "f", "m"));
    let fields = ["#f", "$f"].map(|field| is_valid("a", field, "m"));
    let aliases = ["", "$m", "look", "change", long.as_str()].map(|alias| is_valid("a", "f", alias));
    assert_eq!((names, fields, aliases), ([false; 2], [false; 2], [false; 5]), "invalid names are accepted");
    let unversioned = guest.describe("a", TypeSchema { version: 0, migrates: true, ..base.clone() });
    assert!(unversioned.is_err(), "a type migrates without a version");
    let of = guest.describe("a", base.clone()).expect("the description is valid");
    let accepted = [0, 1, 2, 3].map(|count| of.check("own", &encoded(&vec![1000; count])).is_ok());
    assert_eq!(accepted, [false, true, true, false], "the accepted numbers of arguments");
    let methods = ["look", "change", "own", "missing", MIGRATE];
    assert_eq!(methods.map(|it| of.check(it, &[0x90]).is_ok()), [true, true, false, false, true]);
    assert_eq!(methods.map(|it| of.is_query(it)), [true, false, false, false, false]);
    assert_eq!(methods.map(|it| of.why_internal(it).is_some()), [false, false, true, false, false]);
    assert_eq!(["change", "own"].map(|it| of.parameters(it).map_or(9, <[_]>::len)), [0, 2]);
}

/// A volatile actor keeps its fields in memory, has no collections, and cannot send any number of messages.
fn check_volatile(schema: TypeSchema) {
    let (mut guest, plain) = (ScriptedGuest::new(schema), Plain { count: 1, note: None });
    let script = Script::new(|access| {
        assert!(access.len("log").is_err() && access.reminders().is_err(), "a volatile actor has a store");
        let sent = (0..=SENDS_PER_STEP_MAX).filter(|_| access.send(message("other", "2", "add")).is_ok());
        assert_eq!(sent.count(), SENDS_PER_STEP_MAX, "the accepted messages of a volatile actor");
    });
    guest.run("edit", Script { end: Ok(reply(Some(encoded(&plain)))), ..script }, Ok(vec![ANSWER]));
    assert_eq!(guest.actor.sent().len(), SENDS_PER_STEP_MAX, "the sent messages of a volatile actor");
    guest.run("look", Script::new(move |access| assert_eq!(plain_of(access), plain)), Ok(vec![ANSWER]));
}
