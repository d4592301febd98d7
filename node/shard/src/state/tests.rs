//! Replicas agree regardless of what is on their disks, and heads never fork.

use std::collections::BTreeMap;

use bytes::Bytes;
use gritmesh_store::{ObjectId, ObjectKind};
use gritmesh_testkit::MemoryDisk;
use proptest::prelude::*;

use super::*;
use crate::OutsideMessage;
use crate::command::{DeadLetterEntry, LooseEntry, OutboxEntry, ReminderEntry};
use crate::disk_tables;
use crate::rows::{DeadLetterRow, IdempotencyRow, OutboxRow, PausedRow, ReminderRow};
use crate::scenario::Replica;

fn actor(number: u8) -> ActorKey {
    ActorKey::of(&format!("account/{}", number % 5).parse().unwrap())
}

fn id(seed: u64) -> ObjectId {
    ObjectId::of(ObjectKind::Step, &seed.to_le_bytes())
}

/// A step with every kind of output. The content of the rows does not matter.
fn step(of: u8, expected: Option<ObjectId>, number: u64, seed: u64) -> Command {
    let to = actor(of.wrapping_add(1));
    let message = OutboxRow { id: id(seed), message: Bytes::from_static(b"m"), content: None };
    let reminder = ReminderRow {
        due_unix_ms: seed,
        every_ms: None,
        misfire: gritmesh_actor::MisfirePolicy::Once,
        set_by: id(seed),
        method: "tick".into(),
        arguments: Bytes::new(),
    };
    let failure = gritmesh_runtime::Failure::new(gritmesh_runtime::FailureCode::UnknownMethod, "none");
    let arguments = Some(Bytes::from_static(b"\x90"));
    let method = "m".into();
    let letter =
        DeadLetterRow { id: id(seed), time_unix_ms: seed, method, failure, arguments, reminder: None };
    let letter = (!seed.is_multiple_of(5)).then(|| letter.encode().into());
    let name = |number: u64| Bytes::from(format!("reminder {}", number % 3));
    Command::Step(Box::new(StepCommand {
        actor: actor(of),
        expected,
        number,
        head: id(seed),
        time_unix_ms: seed,
        epoch: 1,
        located: Vec::new(),
        outbox: vec![OutboxEntry { receiver: to.clone(), sequence: number, row: message.encode().into() }],
        reminders: vec![
            ReminderEntry { name: name(seed), row: Some(reminder.encode().into()) },
            ReminderEntry { name: name(seed / 3), row: None },
        ],
        answer: Some((
            keys::idempotency_suffix(&seed.to_le_bytes()).into(),
            IdempotencyRow { request: None, time_unix_ms: seed, answer: Ok(vec![1]) }.encode().into(),
        )),
        dead_letter: Some(DeadLetterEntry { sender: to, sequence: seed, row: letter }),
        deletes: seed.is_multiple_of(7),
        pack: Bytes::from_static(b"a pack is longer than an id, so rows can tell them apart"),
    }))
}

#[derive(Clone, Debug)]
enum Choice {
    /// A step on the current head.
    Next(u8),
    /// A step on an earlier head, or on none.
    Stale(u8, u8),
    Acknowledge(u8, u8),
    Pause(u8),
    Resume(u8),
    ExpireIdempotencyRecords(u8),
    DropDeadLetter(u8, u8),
    /// A cut of a few steps. It is refused if the history is too short, or has a newer step than the cut expects.
    Cut(u8, u8),
    /// A message from outside is stored, becomes a dead letter, or is removed, depending on the second number.
    Outside(u8, u8),
}

fn choice() -> impl Strategy<Value = Choice> {
    prop_oneof![
        6 => any::<u8>().prop_map(Choice::Next),
        2 => any::<(u8, u8)>().prop_map(|(of, back)| Choice::Stale(of, back)),
        2 => any::<(u8, u8)>().prop_map(|(of, up_to)| Choice::Acknowledge(of, up_to % 90)),
        1 => any::<u8>().prop_map(Choice::Pause),
        1 => any::<u8>().prop_map(Choice::Resume),
        1 => any::<u8>().prop_map(Choice::ExpireIdempotencyRecords),
        1 => any::<(u8, u8)>().prop_map(|(of, sequence)| Choice::DropDeadLetter(of, sequence)),
        2 => any::<(u8, u8)>().prop_map(|(of, stage)| Choice::Outside(of, stage)),
        2 => any::<(u8, u8)>().prop_map(|(of, steps)| Choice::Cut(of, steps)),
    ]
}

/// The log that all replicas apply.
fn commands(choices: &[Choice]) -> Vec<Command> {
    let mut heads: BTreeMap<u8, Vec<ObjectId>> = BTreeMap::new();
    let mut cuts: BTreeMap<u8, u64> = BTreeMap::new();
    let mut seed = 0;
    let command = |choice: &Choice| {
        seed += 1;
        match *choice {
            Choice::Next(of) => {
                let chain = heads.entry(of % 5).or_default();
                let next = step(of % 5, chain.last().copied(), chain.len() as u64 + 1, seed);
                chain.push(id(seed));
                next
            }
            Choice::Stale(of, back) => {
                let chain = heads.entry(of % 5).or_default();
                let at = usize::from(back) % (chain.len() + 1);
                // This may pick the newest head, which makes it a normal step.
                let next = step(of % 5, at.checked_sub(1).map(|at| chain[at]), at as u64 + 1, seed);
                if at == chain.len() {
                    chain.push(id(seed));
                }
                next
            }
            Choice::Acknowledge(of, up_to) => Command::Acknowledged {
                sender: actor(of),
                receiver: actor(of.wrapping_add(1)),
                up_to: u64::from(up_to),
            },
            Choice::Pause(of) => Command::Pause {
                actor: actor(of),
                row: PausedRow { time_unix_ms: seed, reason: "panics".into() },
            },
            Choice::Resume(of) => Command::Resume { actor: actor(of) },
            Choice::ExpireIdempotencyRecords(back) => {
                let key = keys::idempotency_suffix(&seed.saturating_sub(u64::from(back)).to_le_bytes());
                Command::ExpireIdempotencyRecords {
                    keys: (0..5).map(|of| actor(of).with(&key).into()).collect(),
                }
            }
            Choice::DropDeadLetter(of, sequence) => Command::DropDeadLetter {
                receiver: actor(of),
                sender: actor(of.wrapping_add(1)),
                sequence: u64::from(sequence),
            },
            Choice::Outside(of, stage) => from_outside(of, stage),
            Choice::Cut(of, steps) => {
                let number = heads.get(&(of % 5)).map_or(0, |chain| chain.len() as u64);
                let from = cuts.entry(of % 5).or_insert(1);
                let (count, newest) =
                    (1 + u64::from(steps) % 3, number - u64::from(steps >= 200).min(number));
                let cut = cut(of, *from, count, newest, seed);
                if newest == number && *from + count <= number {
                    *from += count;
                }
                cut
            }
        }
    };
    choices.iter().map(command).collect()
}

fn cut(of: u8, from: u64, count: u64, newest: u64, seed: u64) -> Command {
    let object = gritmesh_store::Object::new(ObjectKind::Blob, seed.to_le_bytes().as_slice().into());
    let row = Some(crate::loose_object::encode(actor(of).token(), &object));
    Command::CutHistory(Box::new(CutCommand {
        actor: actor(of),
        from,
        steps: (0..count).map(id).collect(),
        oldest: id(seed),
        newest,
        time_unix_ms: seed,
        reason: crate::CutReason::Retention,
        located: vec![(id(seed / 2), None), (id(seed / 3), Some(id(seed)))],
        remainders: (None, None),
        loose: vec![
            LooseEntry { id: object.id(), occurrences: 1 + seed % 2, row },
            LooseEntry { id: id(seed), occurrences: 0, row: None },
        ],
    }))
}

fn from_outside(of: u8, stage: u8) -> Command {
    let message = OutsideMessage {
        arrived_ns: 1_000,
        key: "key".into(),
        delay_ms: 0,
        method: "m".into(),
        arguments: Bytes::from_static(b"\x90"),
    };
    let stored = message.keep(actor(of));
    let Command::OutsideMessage { message, .. } = &stored else { unreachable!("it stores a message") };
    let pending = message.pending(&actor(of)).unwrap().expect("it waits");
    let failure = gritmesh_runtime::Failure::new(gritmesh_runtime::FailureCode::ActorError, "no");
    match stage % 3 {
        0 => stored,
        1 => pending.to_dead_letter(&failure, 1),
        _ => pending.removal_of_outside_message().expect("it is from outside"),
    }
}

/// Applies the log. `actions` decides after each entry whether batches are written, or the replica restarts.
fn run(log: &[Vec<Command>], actions: &[u8]) -> (MemoryDisk, Vec<Outcome>) {
    let mut replica = Replica::new();
    let mut outcomes: BTreeMap<u64, Vec<Outcome>> = BTreeMap::new();
    let mut waiting: Vec<(u64, Vec<Change>)> = Vec::new();
    let stubs: Vec<Bytes> = log.iter().map(|commands| replica.append(commands)).collect();
    let mut actions = actions.iter().cycle();
    while replica.state.applied() < log.len() as u64 {
        let index = replica.state.applied();
        let applied = replica.apply(&stubs[index as usize]);
        outcomes.insert(index + 1, applied.outcomes);
        waiting.push((index + 1, applied.changes));
        match actions.next().expect("the actions repeat") % 8 {
            0..3 => {}
            3..6 => write(&mut replica, waiting.drain(..)),
            6 => write(&mut replica, waiting.drain(..1)),
            // Crash: changes that were not written are applied again.
            _ => {
                waiting.clear();
                replica = Replica::on(replica.tables, replica.state.persisted);
            }
        }
        if waiting.is_empty() && *actions.next().expect("the actions repeat") == 7 {
            write(&mut replica, std::iter::empty());
        }
    }
    write(&mut replica, waiting.drain(..));
    (replica.tables.copy(), outcomes.into_values().flatten().collect())
}

fn write(replica: &mut Replica, batches: impl Iterator<Item = (u64, Vec<Change>)>) {
    for (index, changes) in batches {
        replica.tables.apply(&changes);
        replica.state.handle_persisted(index);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn replicas_agree_regardless_of_what_is_on_disk(
        choices in prop::collection::vec(choice(), 1..200),
        per_entry in 1..6_usize,
        one in prop::collection::vec(any::<u8>(), 40),
        other in prop::collection::vec(0..7_u8, 40),
    ) {
        let log: Vec<Vec<Command>> = commands(&choices).chunks(per_entry).map(<[_]>::to_vec).collect();
        // A run in which every action is a crash would never end.
        let one: Vec<u8> = one.into_iter().chain([3, 3]).collect();
        let (one_tables, one_outcomes) = run(&log, &one);
        let (other_tables, other_outcomes) = run(&log, &other);
        prop_assert_eq!(one_tables.rows(), other_tables.rows());
        prop_assert_eq!(&one_outcomes, &other_outcomes);
        let mut chains: BTreeMap<ActorKey, (Option<ObjectId>, u64)> = BTreeMap::new();
        for outcome in &one_outcomes {
            if let Outcome::Stepped(step) = outcome {
                let last = chains.entry(step.actor.clone()).or_default();
                prop_assert_eq!((step.expected, step.number), (last.0, last.1 + 1), "a step has two successors");
                *last = (Some(step.head), step.number);
            }
        }
        for (actor, (head, number)) in chains {
            let row = read_head(&actor, &one_tables).unwrap().unwrap();
            prop_assert_eq!((Some(row.id), row.number), (head, number));
        }
    }

    #[test]
    fn commands_have_the_same_effect_before_they_are_encoded(
        choices in prop::collection::vec(choice(), 1..200),
        per_entry in 1..6_usize,
    ) {
        let (mut leader, mut follower) = (Replica::new(), Replica::new());
        for entry in commands(&choices).chunks(per_entry) {
            let mut known = entry.to_vec();
            for command in &mut known {
                if let Command::Step(step) = command {
                    step.pack = Bytes::new();
                }
            }
            let index = leader.state.applied() + 1;
            let one = leader.state.apply(index, known, &*leader.tables).unwrap();
            let stub = follower.append(entry);
            let other = follower.apply(&stub);
            prop_assert_eq!(one.changes, other.changes);
            prop_assert_eq!(one.outcomes, other.outcomes);
        }
    }
}

#[test]
fn a_step_writes_all_its_outputs() {
    let mut replica = Replica::new();
    replica.commit(&[step(1, None, 1, 1)]);
    for table in [
        disk_tables::HEAD,
        disk_tables::OUTBOX,
        disk_tables::REMINDER,
        disk_tables::IDEMPOTENCY_RECORD,
        disk_tables::DEAD_LETTER,
    ] {
        assert_eq!(replica.tables.rows_of(table), 1, "{table:?}");
    }
    assert_eq!(replica.tables.rows_of(disk_tables::OBJECT), 2, "the pack and its row in the index");
}

#[test]
fn a_head_can_be_read_before_it_is_on_disk() {
    let mut replica = Replica::new();
    let stub = replica.append(&[step(1, None, 1, 1)]);
    let applied = replica.apply(&stub);
    let number =
        |replica: &Replica| replica.state.head(&actor(1), &*replica.tables).unwrap().map(|head| head.number);
    assert_eq!((number(&replica), read_head(&actor(1), &*replica.tables).unwrap()), (Some(1), None));
    replica.tables.apply(&applied.changes);
    replica.state.handle_persisted(1);
    assert_eq!(number(&replica), Some(1));
}

/// Applies an acknowledgement of the receiver `actor(of + 1)`, and returns its changes.
fn acknowledge(replica: &mut Replica, of: u8, up_to: u64) -> Vec<Change> {
    let stub = replica.append(&[Command::Acknowledged { sender: actor(of), receiver: actor(of + 1), up_to }]);
    let changes = replica.apply(&stub).changes;
    replica.tables.apply(&changes);
    changes
}

#[test]
fn the_ranges_of_acknowledgements_do_not_overlap() {
    let range = |from, to| {
        let [from, to] = [from, to].map(|sequence| keys::outbox(&actor(1), &actor(2), sequence));
        [Change::DeleteRange { table: disk_tables::OUTBOX, from, to }]
    };
    let mut replica = Replica::new();
    assert_eq!(acknowledge(&mut replica, 1, 100), range(0, 101));
    assert_eq!(acknowledge(&mut replica, 1, 200), range(101, 201));
    // A message that uses an old number again must not stay below the next range.
    replica.commit(&[step(1, None, 1, 1)]);
    assert_eq!(acknowledge(&mut replica, 1, 300), range(0, 301));
    assert_eq!(replica.tables.rows_of(disk_tables::OUTBOX), 0);
    // A snapshot may bring such a message too.
    replica.state.reload(replica.state.applied());
    assert_eq!(acknowledge(&mut replica, 1, 400), range(0, 401));
}

#[test]
fn memory_is_bounded() {
    let mut replica = Replica::new();
    for number in 0..3 * StateLimits::PRODUCTION.heads_kept as u64 {
        let mut first = step(0, None, 1, number);
        if let Command::Step(step) = &mut first {
            step.actor = ActorKey::of(&format!("account/{number}").parse().unwrap());
        }
        replica.commit(&[first]);
    }
    assert!(
        replica.state.heads.len() <= StateLimits::PRODUCTION.heads_kept
            && replica.state.set.len() <= 2 * StateLimits::PRODUCTION.heads_kept
    );
}
