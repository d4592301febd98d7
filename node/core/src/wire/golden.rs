//! Tests that compare encoded envelopes with recorded bytes. The encoding identifies fields and variants by their
//! position. If a change moves them, nodes of other releases can no longer read the envelope.

use gritmesh_runtime::{Failure, FailureCode, NodeId};
use gritmesh_store::ObjectId;
use gritmesh_store::exchange::{Claim, Piece, UploadId};
use gritmesh_testkit::assert_recorded;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::pieces::{PieceAnswer, PieceQuestion};
use super::*;
use crate::requests::{NodeAnswer, NodeRefusal, NodeRequest, ParameterName, Work};
use crate::status::*;

const NODE: NodeId = NodeId([7; 32]);

#[test]
fn envelopes_are_unchanged() {
    let mut samples: Vec<_> =
        messages().into_iter().map(|(name, message)| (name, message.to_bytes(0))).collect();
    samples.extend(bulk().iter().map(|bulk| (name("bulk", bulk), bulk.to_bytes())));
    samples.extend(topics().iter().map(|topic| (name("topic", topic), topic.to_bytes())));
    for is_full in [false, true] {
        let frames = LogMessages::frames(vec![vec![1], vec![2, 3]], is_full);
        samples.extend(frames.map(|frame| (name("log", &is_full), frame)));
    }
    assert_recorded(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/envelopes.txt"), &samples);
}

/// A later release can put extra bytes in front of any envelope, such as the number of a snapshot.
#[test]
fn bytes_in_front_of_an_envelope_are_ignored() {
    for (name, message) in messages() {
        let (plain, behind) = (message.to_bytes(0), message.to_bytes_behind(&[9; 11], 0));
        assert_eq!(behind[11..], plain, "{name}");
        let read = WireMessage::access(&behind).unwrap();
        if let (WireMessage::Reply(sent), ArchivedWireMessage::Reply(read)) = (&message, read) {
            assert_eq!(rkyv::deserialize::<Reply, rancor::Error>(read).unwrap(), *sent);
        }
    }
}

/// The kind of an envelope, and the name of a variant.
fn name(kind: &str, variant: &impl std::fmt::Debug) -> String {
    let shown = format!("{variant:?}");
    format!("{kind}-{}", shown.split(|letter: char| !letter.is_alphanumeric()).next().unwrap())
}

fn text(text: &str) -> String {
    text.to_owned()
}

fn of_json<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn messages() -> Vec<(String, WireMessage<'static>)> {
    let origins = [
        Origin::Call,
        Origin::Keyed { key: b"invoice" },
        Origin::Message { from: "default\0a\0c", sequence: 11, id: [12; 32], refusals: 13 },
        Origin::Outside { name: "name", refusals: 14 },
    ];
    let mut all: Vec<_> = origins.into_iter().map(|origin| (name("call", &origin), call(origin))).collect();
    let reply = |result| WireMessage::Reply(Reply { slot: 1, incarnation: 2, result });
    all.push((text("reply"), reply(Ok(vec![0x2a]))));
    for code in FailureCode::ALL {
        let failure = Failure { data: vec![3], retry_after_ms: 4, ..Failure::new(code, "why") };
        all.push((name("reply", &code), reply(Err(failure))));
    }
    let location = ShardLocation { shard: 3, term: 4, epoch: 5, leader: Some(NODE), node: None };
    all.push((text("redirect"), WireMessage::Redirect { slot: 1, incarnation: 2, location }));
    for request in requests() {
        let name = name("request", &request);
        all.push((name, WireMessage::Request(Request { number: 1, incarnation: 2, node: NODE, request })));
    }
    let answer = |result| WireMessage::Answer(Answer { number: 1, incarnation: 2, result });
    all.extend(answers().into_iter().map(|it| (name("answer", &it), answer(Ok(it)))));
    all.extend(refusals().into_iter().map(|it| (name("refusal", &it), answer(Err(it)))));
    all
}

fn call(origin: Origin<'static>) -> WireMessage<'static> {
    WireMessage::Call(Call {
        slot: 1,
        incarnation: 2,
        number: 3,
        engine: 4,
        token: 5,
        shard: 6,
        term: 7,
        epoch: 8,
        key: "default\0counter\0alice",
        method: "add",
        arguments: &[0x91, 5],
        chain: vec!["default\0a\0b"],
        timeout_us: 9,
        one_way: true,
        hops: 10,
        relayed: false,
        origin,
    })
}

fn requests() -> Vec<NodeRequest> {
    let some = |value| Some(text(value));
    let query =
        || StoredQuery { tenant: some("t"), actor_type: some("a"), prefix: some("p"), after: some("f") };
    let work = || Work {
        actor_type: text("a"),
        method: text("m"),
        arguments: Some(vec![0x90]),
        newer_than: Some(4),
    };
    let stuck = StuckQuery {
        kind: Some(StuckKind::Unreadable),
        actor_type: some("a"),
        method: some("m"),
        code: some("c"),
        until_unix_ms: Some(4),
        after: Some(StuckPosition { since_unix_ms: 5, sequence: 6, name: text("n") }),
    };
    let after = Some(ReminderPosition { actor: text("f"), name: text("n") });
    let reminders = ReminderQuery { tenant: some("t"), actor_type: some("a"), actor: some("c"), after };
    vec![
        NodeRequest::Report,
        NodeRequest::Actors { actor_type: some("a"), limit: 3 },
        NodeRequest::InMemory { actor: text("a") },
        NodeRequest::Stuck { kind: Some(StuckKind::Letter), actor_type: some("a"), limit: 3 },
        NodeRequest::Drain { forced: true },
        NodeRequest::Undrain,
        NodeRequest::Forget { node: NodeId([8; 32]) },
        NodeRequest::Stored { query: query(), limit: 3 },
        NodeRequest::Runs { shard: 3, takes_over: true, work: work() },
        NodeRequest::FindBuild { shard: 3, work: work() },
        NodeRequest::Find { query: query(), expression: text("true"), limit: 3 },
        NodeRequest::FinalizeUpgrade { format_level: 3, dry_run: true },
        NodeRequest::Disk,
        NodeRequest::Parameters { actor_type: text("a"), method: text("m") },
        NodeRequest::FindStuck { query: stuck, limit: 3 },
        NodeRequest::Reminders { query: reminders, limit: 3 },
        NodeRequest::Schema,
        NodeRequest::Excess { query: query(), limit: 3 },
        NodeRequest::Deployments { decision: 3 },
        NodeRequest::MissingCopies,
    ]
}

fn answers() -> Vec<NodeAnswer> {
    // Each status type reads its own fields from this JSON. The values differ, so the test notices swapped fields.
    let status = r#"{
        "node_id": "i", "name": "n", "readiness": { "ready": true, "waits_for": ["w"], "notes": ["o"] },
        "draining": true, "drained": false, "heirs": 3, "shards_led": 4, "replicas": 5, "actors": 6,
        "address": "d", "phase": "p", "queued": 7, "idle_s": 8, "node": "e", "kind": "reminder", "actor": "a",
        "sender": "s", "sequence": 9, "reminder": "r", "method": "m", "code": "c", "detail": "t", "since_unix_ms": 10,
        "behind": 11, "steps": 12, "version": 13, "skipped": "k", "due_unix_ms": 14, "every_ms": 15, "bytes": 16,
        "free_bytes": 17, "reserve_bytes": 18, "margin_percent": 19, "data": [{ "kind": "k", "bytes": 20 }],
        "owners": [{ "tenant": "t", "actor_type": "a", "kind": "k", "bytes": 21 }],
        "scrub": { "checked_bytes": 22, "completed_unix_ms": 23, "unrepaired": 24 },
        "copies": {
            "replicas": 25, "replica_bytes": 26, "pieces": 27, "piece_bytes": 28, "bytes_per_second": 29,
            "limit_per_second": 30
        }
    }"#;
    let status: Value = serde_json::from_str(status).unwrap();
    let (one, to) = (|| json!([status]), || Some(text("z")));
    let position = Some(ReminderPosition { actor: text("z"), name: text("y") });
    let found = FoundPage {
        actors: of_json(one()),
        scanned_to: to(),
        evaluated: 31,
        type_version: Some(32),
        shards: 33,
    };
    vec![
        NodeAnswer::Report(of_json(status.clone())),
        NodeAnswer::Actors { actors: of_json(one()), total: 31 },
        NodeAnswer::Stuck { stuck: of_json(one()), total: 31 },
        NodeAnswer::InMemory(true),
        NodeAnswer::Done,
        NodeAnswer::Stored(StoredPage { actors: of_json(one()), scanned_to: to(), shards: 31 }),
        NodeAnswer::Runs(true),
        NodeAnswer::Found(found),
        NodeAnswer::Finalized(3),
        NodeAnswer::Disk(of_json(status.clone())),
        NodeAnswer::Parameters(Some(vec![ParameterName { name: text("n"), is_optional: true }])),
        NodeAnswer::FoundStuck(StuckPage { stuck: of_json(one()), total: 31, is_partial: true }),
        NodeAnswer::Reminders(ReminderPage { reminders: of_json(one()), scanned_to: position }),
        NodeAnswer::Schema(vec![0x80]),
        NodeAnswer::Excess(ExcessPage { actors: of_json(one()), scanned_to: to() }),
        NodeAnswer::Deployments(vec![0x80]),
        NodeAnswer::MissingCopies(MissingCopies {
            shards: 3,
            replicas: 4,
            has_incomplete_replicas: true,
            is_full: false,
            has_unconfirmed_pieces: false,
            left_bytes: 5,
            shards_without_majority: 6,
            absent: vec![AbsentMember { name: text("n"), node_id: text("i") }],
        }),
    ]
}

fn refusals() -> Vec<NodeRefusal> {
    vec![
        NodeRefusal::OtherNode { node: NODE },
        NodeRefusal::Stopping,
        NodeRefusal::Busy,
        NodeRefusal::LastNode,
        NodeRefusal::Alive { name: text("n") },
        NodeRefusal::Malformed { detail: text("d") },
        NodeRefusal::OlderRelease { names: text("n") },
    ]
}

fn bulk() -> Vec<Bulk> {
    let piece = Piece { id: ObjectId::from_bytes([2; 32]), tenant: "t".into() };
    let claim = Claim { piece, upload: UploadId::from_bytes([3; 16]) };
    let questions = [
        PieceQuestion::Store { claim: (&claim).into(), bytes: [4].into() },
        PieceQuestion::Offer { claims: vec![(&claim).into()] },
        PieceQuestion::Read { id: [2; 32], tenant: text("t") },
    ];
    let answers = [
        PieceAnswer::Stored,
        PieceAnswer::Offered(vec![2]),
        PieceAnswer::Found([2].into()),
        PieceAnswer::Missing,
        PieceAnswer::Full,
        PieceAnswer::Busy,
    ];
    let mut all = vec![
        Bulk::Pull { shard: 1, index: 2, stream: 3, up_to: 4, request: vec![5] },
        Bulk::More { shard: 1, index: 2, stream: 3, up_to: 4 },
        Bulk::Chunk { shard: 1, index: 2, stream: 3, number: 4, chunk: vec![5] },
        Bulk::Gone { shard: 1, index: 2 },
        Bulk::Fetch { shard: 1, token: 2, id: [3; 32] },
        Bulk::Found { shard: 1, token: 2, id: [3; 32], pack: vec![4] },
    ];
    all.extend(questions.map(|question| Bulk::Ask { number: 1, question: Box::new(question) }));
    all.extend(answers.map(|answer| Bulk::Tell { number: 1, answer: Box::new(answer) }));
    all
}

fn topics() -> [Topic; 5] {
    use Topic::{Descriptor, FormatLevel, Membership, Summary, Table};
    [Membership(vec![1]), Descriptor(vec![1]), Summary(1), Table(vec![1]), FormatLevel(2)]
}
