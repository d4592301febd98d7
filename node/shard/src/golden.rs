//! Golden tests of encodings that are on disk, or that nodes of different releases exchange. `docs/format.md`
//! describes them.

use bytes::Bytes;
use gritmesh_actor::MisfirePolicy;
use gritmesh_runtime::{Change, Failure, FailureCode, Token};
use gritmesh_store::{Object, ObjectId, ObjectKind};

use crate::disk_tables;
use crate::step_index::IndexedStep;
use crate::{
    ActorKey, Command, Commands, Cursor, CutCommand, CutReason, DeadLetterEntry, DeadLetterRow, Fence,
    HeadRow, Horizon, IdempotencyRow, KnownHistory, LooseEntry, NextPack, OutboxEntry, OutboxRow,
    OutsideMessage, PausedRow, PurgeCommand, PurgeRecord, ReminderEntry, ReminderRow, StepCommand,
    TransferRequest, detach_packs, keys, loose_object,
};

fn actor(text: &str) -> ActorKey {
    ActorKey::of(&text.parse().expect("it is an address"))
}

fn id(number: u8) -> ObjectId {
    ObjectId::of(ObjectKind::Step, &[number])
}

fn failure() -> Failure {
    let failure = Failure::new(FailureCode::ActorError, "no money");
    Failure { data: vec![1, 2], retry_after_ms: 250, ..failure }
}

fn outbox() -> OutboxRow {
    OutboxRow { id: id(1), message: Bytes::from_static(b"message"), content: None }
}

fn reminder() -> ReminderRow {
    let (method, arguments) = ("tick".to_owned(), Bytes::from_static(b"\x90"));
    let every_ms = Some(60_000);
    ReminderRow {
        due_unix_ms: 1_700_000_000_000,
        every_ms,
        misfire: MisfirePolicy::CatchUp,
        set_by: id(2),
        method,
        arguments,
    }
}

fn answer() -> IdempotencyRow {
    IdempotencyRow { time_unix_ms: 1_700_000_000_000, request: None, answer: Ok(vec![0x2a]) }
}

fn letter() -> DeadLetterRow {
    DeadLetterRow {
        id: id(3),
        time_unix_ms: 1_700_000_000_000,
        method: "pay".into(),
        failure: failure(),
        arguments: None,
        reminder: None,
    }
}

fn paused() -> PausedRow {
    PausedRow { time_unix_ms: 1_700_000_000_000, reason: "it panics".into() }
}

fn step() -> StepCommand {
    let (alice, bob) = (actor("account/alice"), actor("acme:account/bob"));
    StepCommand {
        actor: alice,
        expected: Some(id(4)),
        number: 7,
        head: id(5),
        time_unix_ms: 1_700_000_000_000,
        epoch: 3,
        located: vec![id(6)],
        outbox: vec![OutboxEntry { receiver: bob.clone(), sequence: 9, row: outbox().encode().into() }],
        reminders: vec![
            ReminderEntry { name: Bytes::from_static(b"daily"), row: Some(reminder().encode().into()) },
            ReminderEntry { name: Bytes::from_static(b"once"), row: None },
        ],
        answer: Some((keys::idempotency_suffix(b"key").into(), answer().encode().into())),
        dead_letter: Some(DeadLetterEntry { sender: bob, sequence: 2, row: Some(letter().encode().into()) }),
        deletes: false,
        pack: Bytes::from_static(b"a pack has more than thirty-two bytes"),
    }
}

fn entry() -> Vec<u8> {
    let (alice, bob) = (actor("account/alice"), actor("acme:account/bob"));
    Commands::encode(&[
        Command::Step(Box::new(step())),
        Command::Acknowledged { sender: alice.clone(), receiver: bob.clone(), up_to: 9 },
        Command::Pause { actor: bob.clone(), row: paused() },
        Command::Resume { actor: bob.clone() },
        Command::ExpireIdempotencyRecords {
            keys: vec![alice.with(&keys::idempotency_suffix(b"key")).into()],
        },
        Command::DropDeadLetter { receiver: alice, sender: bob, sequence: 2 },
    ])
}

/// An entry with a step that has run the message of a dead letter, and deletes the letter.
fn replay_entry() -> Vec<u8> {
    let letter = DeadLetterEntry { sender: actor("acme:account/bob"), sequence: 2, row: None };
    Commands::encode(&[Command::Step(Box::new(StepCommand { dead_letter: Some(letter), ..step() }))])
}

/// An entry in which a message from outside is stored, becomes a dead letter, and is deleted.
fn outside_entry() -> Vec<u8> {
    let message = OutsideMessage {
        arrived_ns: 1_700_000_000_000_000_000,
        key: "key".into(),
        delay_ms: 0,
        method: "pay".into(),
        arguments: Bytes::from_static(b"\x90"),
    };
    let alice = actor("account/alice");
    let stored = message.keep(alice.clone());
    let Command::OutsideMessage { message, .. } = &stored else { panic!("{stored:?}") };
    let waiting = message.pending(&alice).unwrap().expect("it waits");
    let letter = waiting.to_dead_letter(&failure(), 1_700_000_000_000);
    let removal = waiting.removal_of_outside_message().expect("it is from outside");
    Commands::encode(&[stored, letter, removal])
}

fn horizon() -> Horizon {
    let (time_unix_ms, reason) = (1_700_000_000_000, CutReason::Retention);
    Horizon { oldest: id(4), number: 5, previous: id(3), time_unix_ms, reason }
}

fn loose() -> Object {
    Object::new(ObjectKind::Blob, b"long".as_slice().into())
}

/// The command of a cut.
fn cut(remainders: (Option<ObjectId>, Option<ObjectId>)) -> Vec<u8> {
    let actor = actor("account/alice");
    let row = Some(loose_object::encode(actor.token(), &loose()));
    let Horizon { oldest, time_unix_ms, reason, .. } = horizon();
    Commands::encode(&[Command::CutHistory(Box::new(CutCommand {
        actor,
        from: 3,
        steps: vec![id(2), id(3)],
        oldest,
        newest: 7,
        time_unix_ms,
        reason,
        located: vec![(id(6), None), (id(8), Some(id(5)))],
        remainders,
        loose: vec![
            LooseEntry { id: loose().id(), occurrences: 2, row },
            LooseEntry { id: id(9), occurrences: 0, row: None },
        ],
    }))])
}

/// The key and the value of a row.
fn written_row(change: Change) -> (Vec<u8>, Vec<u8>) {
    let Change::Put { key, value, .. } = change else { panic!("{change:?} writes no row") };
    (key, value.to_vec())
}

/// The rows that exist only because histories are cut, each with the name of its file.
fn rows_of_cuts() -> Vec<(&'static str, Vec<u8>)> {
    let token = actor("account/alice").token();
    let step =
        IndexedStep { number: 7, time_unix_ms: 1_700_000_000_000, id: id(5), located: vec![id(6), id(8)] };
    let (step_key, step) = written_row(step.row(token));
    let (count_key, count) = written_row(loose_object::put_occurrences(token, &loose().id(), 2));
    vec![
        ("keys-cut-1", [step_key, keys::loose_object(token, &loose().id()), count_key].concat()),
        ("indexed-step-1", step),
        ("loose-object-1", loose_object::encode(token, &loose()).to_vec()),
        ("occurrences-1", count),
    ]
}

fn purge() -> PurgeCommand {
    PurgeCommand {
        actor: actor("account/alice"),
        head: id(5),
        located: vec![id(6)],
        has_loose: true,
        tokens: (Token(1), Token(u64::MAX)),
        sequence: 9,
        fences: vec![Fence { tokens: (Token(2), Token(3)), index: 4 }],
    }
}

fn fence() -> Command {
    let PurgeCommand { tokens, sequence, fences, .. } = purge();
    Command::Fence(crate::FenceCommand { tokens, sequence, fences })
}

/// The key of the record of purged actors, and its row.
fn purge_record() -> Vec<u8> {
    let mut record = PurgeRecord::new(purge().tokens);
    record.add(&purge(), 7);
    let (key, row) = written_row(record.row());
    [key, row].concat()
}

fn request() -> TransferRequest {
    let next = NextPack::Step(id(7));
    TransferRequest {
        tokens: (Token(0), Token(u64::MAX)),
        cursor: Cursor::Packs { actor: actor("account/alice"), head: id(5), next },
        heads: vec![(actor("account/alice"), KnownHistory { head: id(4), oldest: 1 })],
        end: Some(actor("account/bob").as_bytes().to_vec()),
    }
}

fn row_keys() -> Vec<u8> {
    let (alice, bob) = (actor("account/alice"), actor("acme:account/bob"));
    let keys = [
        alice.as_bytes().to_vec(),
        keys::object(alice.token(), &id(5)),
        keys::outbox(&alice, &bob, 9),
        keys::dead_letter(&bob, &alice, 9),
        keys::reminder(&alice, "daily"),
        alice.with(&keys::idempotency_suffix(b"key")),
        alice.with(&keys::idempotency_suffix(&[7; 200])),
    ];
    keys.concat()
}

/// All samples with the names of their files.
fn samples() -> Vec<(&'static str, Vec<u8>)> {
    let long = OutboxRow { content: Some(Bytes::from_static(b"long")), ..outbox() };
    let refused = IdempotencyRow { answer: Err(failure()), ..answer() };
    let whole_letter = DeadLetterRow { arguments: Some(Bytes::from_static(b"\x90")), ..letter() };
    let of_reminder = DeadLetterRow { reminder: Some("daily".into()), ..whole_letter.clone() };
    let head = HeadRow { id: id(5), number: 7, epoch: 3, horizon: None, deleted: 0, remainder: None };
    let cut_head = HeadRow { horizon: Some(horizon()), deleted: 6, ..head };
    let samples = vec![
        ("keys-1", row_keys()),
        ("head-1", head.encode()),
        ("head-cut-1", cut_head.encode()),
        ("head-remainder-1", HeadRow { remainder: Some(id(9)), ..cut_head }.encode()),
        ("outbox-1", outbox().encode()),
        ("outbox-long-1", long.encode()),
        ("reminder-1", reminder().encode()),
        ("answer-1", answer().encode()),
        ("answer-failure-1", refused.encode()),
        ("letter-1", letter().encode()),
        ("letter-whole-1", whole_letter.encode()),
        ("letter-reminder-1", of_reminder.encode()),
        ("paused-1", paused().encode()),
        ("entry-1", entry()),
        ("entry-replay-1", replay_entry()),
        ("entry-outside-1", outside_entry()),
        ("entry-level-1", Commands::encode(&[Command::SetLevel { level: 2 }])),
        ("entry-stub-1", detach_packs(&entry().into()).expect("it is an entry").0),
        ("entry-cut-1", cut((None, None))),
        ("entry-cut-remainder-1", cut((Some(id(9)), Some(id(8))))),
        ("entry-purge-2", Commands::encode(&[Command::Purge(Box::new(purge()))])),
        ("entry-fence-3", Commands::encode(&[fence()])),
        ("purges-2", purge_record()),
        ("transfer-request-1", request().encode()),
    ];
    samples.into_iter().chain(rows_of_cuts()).collect()
}

fn written(bytes: &[u8]) -> String {
    let line = |line: &[u8]| line.iter().map(|byte| format!("{byte:02x}")).collect::<String>() + "\n";
    bytes.chunks(32).map(line).collect()
}

#[test]
fn encodings_are_unchanged() {
    for (name, bytes) in samples() {
        let path = format!("{}/tests/golden/{name}.hex", env!("CARGO_MANIFEST_DIR"));
        let golden = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
        assert_eq!(written(&bytes), golden, "{name}: disks contain data in this encoding");
    }
}

#[test]
fn samples_can_be_decoded() {
    assert_eq!(Commands::decode(&entry().into()).unwrap().len(), 6);
    assert_eq!(Commands::decode(&outside_entry().into()).unwrap().len(), 3);
    assert_eq!(Commands::encode(&Commands::decode(&replay_entry().into()).unwrap()), replay_entry());
    let level = Commands::encode(&[Command::SetLevel { level: 2 }]);
    assert_eq!(Commands::decode(&level.into()).unwrap(), [Command::SetLevel { level: 2 }]);
    for remainders in [(None, None), (None, Some(id(8))), (Some(id(9)), None), (Some(id(9)), Some(id(8)))] {
        let cuts = Commands::decode(&cut(remainders).into()).unwrap();
        assert_eq!(Commands::encode(&cuts), cut(remainders));
    }
    let purge = [Command::Purge(Box::new(purge()))];
    let entry = Bytes::from(Commands::encode(&purge));
    assert_eq!(Commands::decode(&entry).unwrap(), purge);
    assert!(Commands::check_level(&entry, 1).unwrap_err().needs_newer_release());
    let entry = Bytes::from(Commands::encode(&[fence()]));
    assert_eq!(Commands::decode(&entry).unwrap(), [fence()]);
    assert!(Commands::check_level(&entry, 2).unwrap_err().needs_newer_release());
    assert_eq!(TransferRequest::decode(request().encode().into()).unwrap(), request());
    assert_eq!(disk_tables::HEAD.number(), 3, "chunks identify tables by number");
}

/// A leader uses `Command::size_hint` to decide how many commands fit into a log entry.
#[test]
fn the_estimated_size_of_a_command_is_close_to_its_size() {
    let actor = actor(&format!("account/{}", "a".repeat(100)));
    let step = StepCommand { actor, outbox: Vec::new(), dead_letter: None, ..step() };
    let long_name = Commands::encode(&[Command::Step(Box::new(step))]);
    for entry in [entry(), long_name, replay_entry(), outside_entry(), cut((None, None))] {
        for command in Commands::decode(&entry.into()).unwrap() {
            let (estimate, size) =
                (command.size_hint(), Commands::encode(std::slice::from_ref(&command)).len());
            assert!((size * 3 / 4..size + 256).contains(&estimate), "{estimate} for {size}: {command:?}");
        }
    }
}

#[test]
fn a_command_of_a_later_release_is_never_skipped() {
    let mut entry = Commands::encode(&[Command::SetLevel { level: 1 }]);
    // The tag 200, with an empty body.
    entry.extend([200, 0, 0, 0, 0]);
    let entry = Bytes::from(entry);
    for error in [Commands::check_level(&entry, u8::MAX).unwrap_err(), Commands::decode(&entry).unwrap_err()]
    {
        assert!(error.needs_newer_release(), "{error}");
    }
}
