//! Runs the handlers of a described type, which change their state at random and break rules.
//! Builds with different fields take turns.

use std::collections::BTreeMap;

use gritmesh_runtime::{Failure, FailureCode, Rng, Seed};
use serde::{Deserialize, Serialize};

use super::album::blobs;
use super::guest_uploads::check_uploads;
use super::scripted_guest::{ANSWER, Script, ScriptedGuest, reply};
use crate::activation::host::step::STATE_BYTES_MAX;
use crate::api::collections::MAP_KEY_BYTES_MAX;
use crate::api::described::access::GuestAccess;
use crate::api::described::program::{GuestRefusal, GuestReply};
use crate::api::described::request::GuestMessage;
use crate::api::schema::{Shape, TypeSchema};
use crate::call::codec;
use crate::durable::migration::MIGRATE;

const SCHEMA: &str = r#"{"durable": true, "version": 1, "state": {"count": "u64", "log": {"entries": ["u8", "u8"]}},
    "methods": {"look": {"query": true}, "edit": {"aliases": ["change"]}}}"#;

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
    migrate(&mut rng, &mut guest, &base);
    check_uploads(&mut rng);
    check_refused_steps(&mut rng, base.clone());
    check_older_versions(&mut rng, base);
}

/// A program that migrates learns which older version has written the state, until a step replaces the state. A build
/// without a version counts as version 0.
fn check_older_versions(rng: &mut Rng, mut schema: TypeSchema) {
    if rng.chance(0.3) {
        schema.state = serde_json::from_str(r#"{"": {"map": "u8"}}"#).expect("the shape is valid");
    }
    for stored in [0, 1 + rng.below(3) as u32] {
        let version = stored + rng.below(3) as u32;
        let migrates = version > 0 && rng.chance(0.8);
        let older = (migrates && stored < version).then_some(stored);
        let script = move |seen: u64, expected: Option<u32>, written: Option<u64>| Script {
            end: Ok(reply(written.map(|count| encoded(&Plain { count, note: None })))),
            ..Script::new(move |access| {
                let found = (plain_of(access).count, access.older_version());
                assert_eq!(found, (seen, expected), "the state of version {stored} in version {version}");
            })
        };
        let mut guest = ScriptedGuest::new(TypeSchema { version: stored, ..schema.clone() });
        guest.run("edit", script(0, None, Some(1)), Ok(vec![ANSWER]));
        guest.deploy(TypeSchema { version, migrates, ..schema.clone() });
        guest.run("look", script(1, older, None), Ok(vec![ANSWER]));
        guest.run("edit", script(1, older, Some(2)), Ok(vec![ANSWER]));
        if rng.chance(0.5) {
            guest.actor.passivate();
        }
        guest.run("look", script(2, None, None), Ok(vec![ANSWER]));
    }
}

/// If the step of a successful handler is refused, its caller gets the reason, and nothing is stored. Only encoded values
/// can contain a foreign large blob: pieces of bytes may look like one.
fn check_refused_steps(rng: &mut Rng, mut schema: TypeSchema) {
    schema.state.insert("bytes".to_owned(), Shape::Blob);
    schema.state.insert("value".to_owned(), Shape::Value(Box::new(Shape::U8)));
    let mut guest = ScriptedGuest::new(schema);
    for (collection, failure) in [("bytes", None), ("value", None), ("log", Some(FailureCode::Panicked))] {
        let content = encoded(&blobs(&[rng.below(100)]));
        let stored = failure.is_none().then(|| content.clone());
        let write = Script::new(move |access| {
            assert_eq!(access.put(collection, vec![0; 8], content.clone()), Ok(()))
        });
        guest.run("edit", write, failure.map_or_else(|| Ok(vec![ANSWER]), Err));
        let read = Script::new(move |access| assert_eq!(access.get(collection, &[0; 8]), Ok(stored.clone())));
        guest.run("look", read, Ok(vec![ANSWER]));
    }
    if rng.chance(0.3) {
        let fields = encoded(&BTreeMap::from([("note", "x".repeat(STATE_BYTES_MAX))]));
        let write = Script { end: Ok(reply(Some(fields))), ..Script::new(|_| ()) };
        guest.run("edit", write, Err(FailureCode::TooLarge));
        let read = Script::new(|access| assert_eq!(plain_of(access), Plain::default()));
        guest.run("look", read, Ok(vec![ANSWER]));
    }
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
        assert_eq!(
            access.range("log", &[], None, usize::MAX, usize::MAX),
            Ok(Vec::from_iter(seen.log.clone()))
        );
        assert_eq!(access.len("log"), Ok(seen.log.len() as u64), "the length before any change");
        for key in (0..4_u8).map(|byte| vec![byte]) {
            assert_eq!(access.get("log", &key), Ok(seen.log.get(&key).cloned()), "a value before any change");
        }
        let first = seen.log.clone().into_iter().take(1).collect();
        assert_eq!(access.range("log", &[], None, 9, 2), Ok(first), "the entries of two bytes");
        for (edit, key, value, log) in &edits {
            let edited = match edit {
                0 => access.clear("log"),
                1..4 => access.remove("log", key),
                _ => access.put("log", key.clone(), value.clone()),
            };
            assert_eq!(edited.and_then(|()| access.get("log", key)), Ok(log.get(key).cloned()));
            assert!(edit % 2 == 1 || access.len("log") == Ok(log.len() as u64), "the length is wrong");
            let part = log.clone().into_iter().filter(|it| it.0 >= *key && it.0[0] < 3).take(2).collect();
            assert_eq!(access.range("log", key, Some(&[3]), 2, usize::MAX), Ok(part));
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
    let sent = if failure.is_none() { sends } else { 0 };
    assert_eq!(guest.actor.sent().len(), sent, "the messages of case {kind}");
    match kind {
        0..8 => before,
        8 => Model::default(),
        9 | 10 => after,
        _ => Model { plain: stored, ..after },
    }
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
    // An actor without plain fields learns the older version, but need not return a state.
    let without_fields = |version: Option<u32>, written: Option<Vec<u8>>| Script {
        end: Ok(reply(written)),
        ..Script::new(move |access| assert_eq!(access.older_version(), version))
    };
    guest.deploy(TypeSchema { version: 2, state: BTreeMap::new(), ..base.clone() });
    guest.run("edit", without_fields(None, Some(encoded(&BTreeMap::<u8, u8>::new()))), Ok(vec![ANSWER]));
    guest.deploy(TypeSchema { version: 3, migrates: true, ..base.clone() });
    guest.run("edit", without_fields(Some(2), None), Ok(vec![ANSWER]));
    guest.run("edit", without_fields(None, None), Ok(vec![ANSWER]));
}
