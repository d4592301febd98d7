//! Tests histories against a replica with an in-memory disk.

mod collections;
mod snapshots;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use gritmesh_actor::{
    DedupResult, Draft, InvocationSource, MisfirePolicy, Outgoing, REMINDERS_MAX, ReminderChange,
    ReminderInfo, RetriedFiring,
};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode};

use crate::disk_tables;
use crate::scenario::{ALL, Shard, on_commit, state_draft};
use crate::{
    ActorKey, Outcome, ReadLimits, first_pending, intact_pack, keys, pending_of_pair, pending_pairs, repair,
};

const READ: ReadLimits = ReadLimits::PRODUCTION;

const ALICE: &str = "account/alice";
const BOB: &str = "account/bob";

fn address(text: &str) -> ActorAddress {
    text.parse().unwrap()
}

fn send(to: &str, arguments: &[u8]) -> Outgoing {
    let (from, to, method) = (address(ALICE), address(to), "deposit".into());
    Outgoing { from, to, method, arguments: arguments.to_vec(), durable: true }
}

fn message(from: &str, sequence: u64) -> InvocationSource {
    message_held_from(1, from, sequence)
}

/// A message whose sender no longer holds the messages before `held_from`.
fn message_held_from(held_from: u64, from: &str, sequence: u64) -> InvocationSource {
    let (from, id) = (address(from), [sequence as u8; 32]);
    InvocationSource::Message { from, sequence, id, refusals: 0, held_from, log_index: 0, arguments: None }
}

#[test]
fn steps_are_pipelined_and_survive_reopening() {
    let mut shard = Shard::new();
    let mut history = shard.open(ALICE);
    assert_eq!(history.load(), None);
    let callbacks: Vec<_> = (1..=5_u8)
        .map(|number| {
            let (on_commit, result) = on_commit();
            history.commit(Some(state_draft(&[number])), on_commit);
            assert_eq!(
                history.load().as_deref(),
                Some(&[number][..]),
                "the next message sees the new state at once"
            );
            result
        })
        .collect();
    assert!(callbacks.iter().all(|result| result.lock().is_none()), "no callback runs before the commit");
    let outcomes = shard.commit_proposals();
    assert!(outcomes.iter().all(|outcome| matches!(outcome, Outcome::Stepped(_))));
    assert!(callbacks.iter().all(|result| *result.lock() == Some(Ok(()))));
    assert_eq!(shard.open(ALICE).load().as_deref(), Some(&[5][..]));
    let proof = crate::verify_actor(&*shard.replica.tables, &address(ALICE), u64::MAX).unwrap();
    assert_eq!((proof.steps, proof.head.number, proof.is_whole), (5, 5, true));
}

#[test]
fn all_steps_after_a_refused_one_fail() {
    let mut shard = Shard::new();
    let mut old = shard.open(ALICE);
    shard.step(ALICE, b"other");
    let (first, first_result) = on_commit();
    let (second, second_result) = on_commit();
    old.commit(Some(state_draft(b"1")), first);
    old.commit(Some(state_draft(b"2")), second);
    let outcomes = shard.commit_proposals();
    assert!(outcomes.iter().all(|outcome| matches!(outcome, Outcome::Refused { .. })));
    assert!(
        first_result.lock().as_ref().unwrap().is_err() && second_result.lock().as_ref().unwrap().is_err()
    );
    let (third, third_result) = on_commit();
    old.commit(Some(state_draft(b"3")), third);
    let failure = third_result.lock().clone().unwrap().unwrap_err();
    assert_eq!(failure.code, FailureCode::NotDelivered);
    assert!(shard.commit_proposals().is_empty(), "a broken history proposes nothing");
    let (observing, observed) = on_commit();
    old.commit(None, observing);
    assert!(observed.lock().clone().unwrap().is_err());
    assert_eq!(shard.open(ALICE).load().as_deref(), Some(&b"other"[..]));
}

#[test]
fn messages_are_numbered_by_pair_and_pending_until_acknowledged() {
    let mut shard = Shard::new();
    let mut history = shard.open(ALICE);
    for round in 0..3_u8 {
        let sends = vec![send(BOB, &[round]), send("account/carol", &[round])];
        history
            .commit(Some(Draft { sends, ..Draft::new("pay".into(), InvocationSource::Call) }), on_commit().0);
    }
    shard.commit_proposals();
    let mut history = shard.open(ALICE);
    let large = vec![7; 100_000];
    history.commit(Some(Draft { sends: vec![send(BOB, &large)], ..state_draft(b"s") }), on_commit().0);
    shard.commit_proposals();
    let tables = Arc::clone(&shard.replica.tables);
    let of = |to: &str| {
        let (sender, receiver) = (ActorKey::of(&address(ALICE)), ActorKey::of(&address(to)));
        let pending = pending_of_pair(&sender, &receiver, 0, 100, &*tables, &READ).unwrap();
        let (pairs, _) = pending_pairs(&*tables, ALL, None, 100, &READ).unwrap();
        let numbers =
            pairs.into_iter().find(|(pair, _)| pair.receiver == address(to)).map(|(_, numbers)| numbers);
        assert_eq!(numbers.map_or(0, |numbers| numbers.count()), pending.len());
        let first = pending.first().map(|message| message.sequence);
        assert_eq!(first_pending(&sender, &receiver, &*tables).unwrap(), first);
        pending
    };
    assert_eq!(of(BOB).iter().map(|one| one.sequence).collect::<Vec<_>>(), [1, 2, 3, 4]);
    assert_eq!(*of(BOB)[3].arguments, *large);
    assert_eq!(of("account/carol").len(), 3);
    let (sender, receiver) = (ActorKey::of(&address(ALICE)), ActorKey::of(&address(BOB)));
    for up_to in [3, 4, 2] {
        let (sender, receiver) = (sender.clone(), receiver.clone());
        shard.replica.commit(&[crate::Command::Acknowledged { sender, receiver, up_to }]);
    }
    assert!(of(BOB).is_empty());
    assert_eq!(of("account/carol").len(), 3);
    crate::verify_actor(&*tables, &address(ALICE), u64::MAX).unwrap();
    let log = crate::log(&*tables, &address(ALICE), None, 10).unwrap();
    assert_eq!(
        log.iter().map(|step| (step.number, step.sent)).collect::<Vec<_>>(),
        [(4, 1), (3, 2), (2, 2), (1, 2)]
    );
    let outbox = crate::outbox(&*tables, &address(ALICE)).unwrap();
    let letter = gritmesh_store::ObjectId::from_bytes(outbox[0].id);
    assert_eq!(crate::sent_message(&*tables, &address(ALICE), &letter, 100).unwrap(), outbox[0]);
}

#[test]
fn messages_of_one_step_to_one_receiver_are_numbered_despite_others_in_between() {
    let mut shard = Shard::new();
    let mut history = shard.open(ALICE);
    let others = (0..70).map(|number| format!("account/{number}"));
    let receivers: Vec<String> = [BOB.to_owned()].into_iter().chain(others).chain([BOB.to_owned()]).collect();
    for _ in 0..2 {
        let sends = receivers.iter().map(|receiver| send(receiver, b"1")).collect();
        history
            .commit(Some(Draft { sends, ..Draft::new("pay".into(), InvocationSource::Call) }), on_commit().0);
    }
    shard.commit_proposals();
    let (sender, receiver) = (ActorKey::of(&address(ALICE)), ActorKey::of(&address(BOB)));
    let pending = pending_of_pair(&sender, &receiver, 0, 100, &*shard.replica.tables, &READ).unwrap();
    assert_eq!(pending.iter().map(|one| one.sequence).collect::<Vec<_>>(), [1, 2, 3, 4]);
}

#[test]
fn a_message_is_processed_once_and_in_order() {
    let mut shard = Shard::new();
    let mut history = shard.open(BOB);
    assert_eq!(history.deduplicate(&message(ALICE, 2)), DedupResult::OutOfOrder);
    for sequence in 1..=3 {
        assert_eq!(history.deduplicate(&message(ALICE, sequence)), DedupResult::Run);
        history.commit(Some(Draft::new("deposit".into(), message(ALICE, sequence))), on_commit().0);
        assert_eq!(
            history.deduplicate(&message(ALICE, sequence)),
            DedupResult::Duplicate,
            "even before the commit"
        );
    }
    assert_eq!(history.deduplicate(&message("acme:account/alice", 1)), DedupResult::Run, "another sender");
    shard.commit_proposals();
    let mut history = shard.open(BOB);
    assert_eq!(history.deduplicate(&message(ALICE, 3)), DedupResult::Duplicate);
    assert_eq!(history.deduplicate(&message(ALICE, 4)), DedupResult::Run);
    assert_eq!(history.deduplicate(&message(ALICE, 5)), DedupResult::OutOfOrder);
    let log = crate::log(&*shard.replica.tables, &address(BOB), None, 1).unwrap();
    assert_eq!(log[0].from, Some((address(ALICE), 3)));
    assert_eq!(history.load(), None, "a step without a state has none");
}

#[test]
fn the_log_names_the_message_of_the_first_step_but_not_of_a_step_after_a_cut() {
    let mut shard = Shard::new();
    shard.open(BOB).commit(Some(Draft::new("deposit".into(), message(ALICE, 1))), on_commit().0);
    shard.commit_proposals();
    shard.step(BOB, b"rich");
    let messages = |shard: &Shard| {
        let log = crate::log(&*shard.replica.tables, &address(BOB), None, 10).unwrap();
        log.into_iter().map(|step| step.from).collect::<Vec<_>>()
    };
    assert_eq!(messages(&shard), [None, Some((address(ALICE), 1))]);
    shard.cut(1, &crate::CutLimits::PRODUCTION);
    assert_eq!(messages(&shard), [None]);
}

#[test]
fn a_receiver_waits_only_for_messages_that_the_sender_still_holds() {
    let mut shard = Shard::new();
    let mut history = shard.open(BOB);
    let held_from = |first, sequence| message_held_from(first, ALICE, sequence);
    assert_eq!(history.deduplicate(&held_from(5, 6)), DedupResult::OutOfOrder);
    assert_eq!(history.deduplicate(&held_from(9, 6)), DedupResult::Run, "a sender holds what it sends");
    assert_eq!(history.deduplicate(&held_from(5, 5)), DedupResult::Run);
    history.commit(Some(Draft::new("deposit".into(), held_from(5, 5))), on_commit().0);
    shard.commit_proposals();
    let mut history = shard.open(BOB);
    for (first, sequence, expected) in [
        (5, 5, DedupResult::Duplicate),
        (1, 4, DedupResult::Duplicate),
        (5, 6, DedupResult::Run),
        (6, 7, DedupResult::OutOfOrder),
        (7, 7, DedupResult::Run),
    ] {
        let result = history.deduplicate(&held_from(first, sequence));
        assert_eq!(result, expected, "message {sequence}, and the sender holds all from {first} on");
    }
}

#[test]
fn a_repeated_key_gets_the_recorded_answer() {
    let mut shard = Shard::new();
    let mut history = shard.open(ALICE);
    let keyed = |key: &[u8]| InvocationSource::Keyed { key: key.into(), request: None };
    let answer = |number: u8| match number {
        0..5 => Ok(vec![number]),
        _ => Err(Failure::new(FailureCode::ActorError, "no money")),
    };
    // These are more answers than stay in memory, so some are read from disk. Most keys are so long that only
    // their hashes are stored.
    let keys: Vec<Vec<u8>> = (0..40_u8).map(|number| vec![number; 1 + usize::from(number) * 20]).collect();
    for (number, key) in keys.iter().enumerate() {
        assert_eq!(history.deduplicate(&keyed(key)), DedupResult::Run);
        let draft = Draft { answer: Some(answer(number as u8)), ..Draft::new("add".into(), keyed(key)) };
        history.commit(Some(draft), on_commit().0);
        assert_eq!(history.deduplicate(&keyed(key)), DedupResult::CachedReply(answer(number as u8)));
        if number == 30 {
            shard.commit_proposals();
        }
    }
    shard.commit_proposals();
    for history in [&mut history, &mut shard.open(ALICE)] {
        for (number, key) in keys.iter().enumerate() {
            assert_eq!(history.deduplicate(&keyed(key)), DedupResult::CachedReply(answer(number as u8)));
        }
        assert!(matches!(history.deduplicate(&keyed(&[1; 10_000])), DedupResult::CachedReply(Err(_))));
    }
    let (old, next, _) =
        crate::expired_idempotency_records(&*shard.replica.tables, ALL, None, 1, 100, &READ).unwrap();
    assert_eq!((old.len(), next), (40, None));
    shard.replica.commit(&[crate::Command::ExpireIdempotencyRecords { keys: old }]);
    assert_eq!(shard.open(ALICE).deduplicate(&keyed(&keys[3])), DedupResult::Run);
    // An activation may still hold answers that were deleted on disk. Later answers push them out of memory.
    for number in 0..40 {
        let key = [200, number];
        history.commit(
            Some(Draft { answer: Some(Ok(vec![])), ..Draft::new("add".into(), keyed(&key)) }),
            on_commit().0,
        );
        shard.commit_proposals();
    }
    assert!(keys.iter().all(|key| history.deduplicate(&keyed(key)) == DedupResult::Run));
}

#[test]
fn a_key_is_bound_to_its_first_request() {
    let mut shard = Shard::new();
    let mut history = shard.open(ALICE);
    let bound = |request| InvocationSource::Keyed { key: b"k"[..].into(), request };
    let (first, other) = (Some([1; 16]), Some([2; 16]));
    let draft = Draft { answer: Some(Ok(vec![7])), ..Draft::new("add".into(), bound(first)) };
    history.commit(Some(draft), on_commit().0);
    for from_disk in [false, true] {
        if from_disk {
            shard.commit_proposals();
            history = shard.open(ALICE);
        }
        assert_eq!(history.deduplicate(&bound(first)), DedupResult::CachedReply(Ok(vec![7])));
        assert_eq!(
            history.deduplicate(&bound(None)),
            DedupResult::CachedReply(Ok(vec![7])),
            "from an earlier release"
        );
        match history.deduplicate(&bound(other)) {
            DedupResult::CachedReply(Err(failure)) => assert_eq!(failure.code, FailureCode::KeyReused),
            admission => panic!("{admission:?}"),
        }
    }
}

#[test]
fn a_reminder_fires_once_for_each_of_its_times() {
    let mut shard = Shard::new();
    let mut history = shard.open(ALICE);
    let set = |name: &str, every_ms| {
        let (name, method) = (name.to_owned(), "tick".to_owned());
        let misfire = MisfirePolicy::CatchUp;
        let reminder = ReminderInfo { name, due_unix_ms: 100, every_ms, misfire, method };
        ReminderChange::Set { reminder, arguments: vec![0x90] }
    };
    let reminders = vec![set("once", None), set("often", Some(50)), set("never", None)];
    let cancel = ReminderChange::Cancel { name: "never".into() };
    let reminders = reminders.into_iter().chain([cancel]).collect();
    history.commit(
        Some(Draft { reminders, ..Draft::new("plan".into(), InvocationSource::Call) }),
        on_commit().0,
    );
    shard.commit_proposals();
    shard.node.now.store(120, Ordering::Relaxed);
    let mut history = shard.open(ALICE);
    assert_eq!(history.reminders().len(), 2);
    let set_by = *crate::head(&*shard.replica.tables, &address(ALICE)).unwrap().unwrap().id.as_bytes();
    let fire = |name: &str, due_unix_ms, set_by| {
        let name = name.into();
        InvocationSource::Reminder { name, due_unix_ms, set_by, skip: false, refusals: 0 }
    };
    assert_eq!(
        history.deduplicate(&fire("once", 100, [9; 32])),
        DedupResult::Duplicate,
        "another step set the reminder"
    );
    for name in ["once", "often"] {
        assert_eq!(history.deduplicate(&fire(name, 100, set_by)), DedupResult::Run);
        history.commit(Some(Draft::new("tick".into(), fire(name, 100, set_by))), on_commit().0);
        assert_eq!(history.deduplicate(&fire(name, 100, set_by)), DedupResult::Duplicate);
    }
    shard.commit_proposals();
    let mut history = shard.open(ALICE);
    let left = history.reminders();
    assert_eq!((left.len(), &*left[0].name, left[0].due_unix_ms), (1, "often", 150));
    assert_eq!(history.deduplicate(&fire("often", 150, [0; 32])), DedupResult::Run);
}

#[test]
fn an_actor_with_the_most_reminders_can_replace_them_but_not_add_one() {
    let mut shard = Shard::new();
    let set = |number: usize| {
        let (name, method, misfire) = (number.to_string(), "tick".to_owned(), MisfirePolicy::Once);
        let reminder = ReminderInfo { name, due_unix_ms: 100, every_ms: None, misfire, method };
        ReminderChange::Set { reminder, arguments: Vec::new() }
    };
    let mut change = |reminders| {
        let (on_commit, result) = on_commit();
        let draft = Draft { reminders, ..Draft::new("plan".into(), InvocationSource::Call) };
        shard.open(ALICE).commit(Some(draft), on_commit);
        shard.commit_proposals();
        result.lock().take().unwrap().map_err(|failure| failure.code)
    };
    assert_eq!(change((0..REMINDERS_MAX).map(set).collect()), Ok(()));
    assert_eq!(change(vec![set(REMINDERS_MAX)]), Err(FailureCode::BadArguments));
    assert_eq!(change(vec![set(0)]), Ok(()));
    assert_eq!(change(vec![ReminderChange::Cancel { name: "0".into() }, set(REMINDERS_MAX)]), Ok(()));
}

#[test]
fn a_step_with_an_invalid_reminder_is_refused() {
    let (mut shard, long) = (Shard::new(), "a".repeat(gritmesh_runtime::NAME_BYTES_MAX + 1));
    for (name, method, every_ms) in [
        ("", "tick", None),
        (&*long, "tick", None),
        ("\0daily", "tick", None),
        ("daily", "", None),
        ("daily", &*long, None),
        ("daily", "tick", Some(0)),
    ] {
        let (name, method, misfire) = (name.to_owned(), method.to_owned(), MisfirePolicy::Once);
        let reminder = ReminderInfo { name, due_unix_ms: 100, every_ms, misfire, method };
        let reminders = vec![ReminderChange::Set { reminder, arguments: Vec::new() }];
        let (on_commit, result) = on_commit();
        let draft = Draft { reminders, ..Draft::new("plan".into(), InvocationSource::Call) };
        shard.open(ALICE).commit(Some(draft), on_commit);
        assert!(shard.commit_proposals().is_empty());
        assert_eq!(result.lock().clone().unwrap().unwrap_err().code, FailureCode::BadArguments);
    }
}

#[test]
fn a_refused_firing_gets_a_reminder_of_its_own_if_the_recurring_one_goes_on() {
    let mut shard = Shard::new();
    let mut history = shard.open(ALICE);
    let (name, method) = ("often".to_owned(), "tick".to_owned());
    let (every_ms, misfire) = (Some(50), MisfirePolicy::CatchUp);
    let reminder = ReminderInfo { name, due_unix_ms: 100, every_ms, misfire, method };
    let reminders = vec![ReminderChange::Set { reminder, arguments: vec![0x91, 7] }];
    let plan = Draft { reminders, ..Draft::new("plan".into(), InvocationSource::Call) };
    history.commit(Some(plan), on_commit().0);
    shard.commit_proposals();
    shard.node.now.store(120, Ordering::Relaxed);
    let set_by = *crate::head(&*shard.replica.tables, &address(ALICE)).unwrap().unwrap().id.as_bytes();
    let fire = |name: &str| {
        let (name, due_unix_ms) = (name.into(), 100);
        InvocationSource::Reminder { name, due_unix_ms, set_by, skip: false, refusals: 0 }
    };
    let retry = RetriedFiring { reminder: "often", due_unix_ms: 100, delay_ms: 520 }.name();
    let reminders = vec![ReminderChange::RetryFiring { name: retry.clone() }];
    let refusal = Draft { reminders, ..Draft::new("tick".into(), fire("often")) };
    let mut history = shard.open(ALICE);
    history.commit(Some(refusal), on_commit().0);
    shard.commit_proposals();

    let mut history = shard.open(ALICE);
    let left: Vec<_> =
        history.reminders().into_iter().map(|of| (of.name, of.due_unix_ms, of.every_ms)).collect();
    assert_eq!(left, [("often".to_owned(), 150, Some(50)), (retry.clone(), 100, None)]);
    assert_eq!(
        history.deduplicate(&fire(&retry)),
        DedupResult::Run,
        "the firing keeps its time and its step"
    );
    history.commit(Some(Draft::new("tick".into(), fire(&retry))), on_commit().0);
    assert_eq!(history.reminders().len(), 1, "the firing has run");
}

#[test]
fn a_message_that_cannot_be_processed_becomes_a_dead_letter() {
    let mut shard = Shard::new();
    let mut history = shard.open(BOB);
    let failure = Failure::new(FailureCode::UnknownMethod, "there is no such method");
    let draft = Draft { dead_letter: Some(failure.clone()), ..Draft::new("".into(), message(ALICE, 1)) };
    history.commit(Some(draft), on_commit().0);
    shard.commit_proposals();
    let letters = crate::dead_letters(&*shard.replica.tables, &address(BOB)).unwrap();
    assert_eq!((&letters[0].sender, letters[0].sequence), (&Some(address(ALICE)), 1));
    assert_eq!(letters[0].row.failure, failure);
    let (receiver, sender) = (ActorKey::of(&address(BOB)), ActorKey::of(&address(ALICE)));
    shard.replica.commit(&[crate::Command::DropDeadLetter { receiver, sender, sequence: 1 }]);
    assert!(crate::dead_letters(&*shard.replica.tables, &address(BOB)).unwrap().is_empty());
    assert_eq!(shard.open(BOB).deduplicate(&message(ALICE, 1)), DedupResult::Duplicate);
}

/// `docs/format.md` specifies this threshold, and the id of a step depends on it.
#[test]
fn only_a_state_of_more_than_one_kibibyte_is_an_object_of_its_own() {
    for (length, objects) in [(1_024, 0), (1_025, 1)] {
        let shard = Shard::new();
        shard.open(ALICE).commit(Some(state_draft(&vec![7; length])), on_commit().0);
        let command = shard.node.queue.lock().pop().unwrap().command;
        let crate::Command::Step(step) = command else { panic!("{command:?}") };
        assert_eq!(step.located.len(), objects, "{length} bytes");
    }
}

#[test]
fn a_large_state_is_readable_after_steps_that_do_not_change_it() {
    let mut shard = Shard::new();
    let state: Vec<u8> = (0..300_000_u32).map(|at| (at / 7) as u8).collect();
    shard.step(ALICE, &state);
    let mut history = shard.open(ALICE);
    history.commit(
        Some(Draft { sends: vec![send(BOB, b"x")], ..Draft::new("pay".into(), InvocationSource::Call) }),
        on_commit().0,
    );
    shard.commit_proposals();
    assert_eq!(shard.open(ALICE).load().as_deref(), Some(&state[..]));
    let shown = crate::show(&*shard.replica.tables, &address(ALICE), None).unwrap();
    assert_eq!((shown.number, shown.state.as_deref(), shown.peers), (2, Some(&state[..]), (0, 1)));
    let newest = |name| crate::newest_state(&*shard.replica.tables, &ActorKey::of(&address(name)));
    assert_eq!(newest(ALICE).unwrap(), (Some(state), false));
    assert!(matches!(newest(BOB), Err(crate::ShardStateError::NotFound)));
    let mut history = shard.open(ALICE);
    let (on_commit, result) = on_commit();
    let huge: Vec<u8> = (0..500_000_u32).flat_map(u32::to_le_bytes).collect();
    history.commit(Some(state_draft(&huge)), on_commit);
    assert_eq!(result.lock().clone().unwrap().unwrap_err().code, FailureCode::TooLarge);
    assert!(shard.commit_proposals().is_empty());
}

#[test]
fn a_damaged_object_is_reported_and_repaired_from_a_peer() {
    let mut shard = Shard::new();
    shard.step(ALICE, b"rich");
    let peer = shard.replica.tables.copy();
    let head = crate::head(&peer, &address(ALICE)).unwrap().unwrap().id;
    let row = (disk_tables::OBJECT, keys::object(address(ALICE).token(), &head));
    let length = peer.rows()[&row].len();
    for at in (0..length).step_by(7) {
        shard.replica.tables.alter(|rows| rows.get_mut(&row).unwrap()[at] ^= 0x10);
        let failure = shard.try_open(ALICE).map(drop).unwrap_err();
        assert_eq!(failure.code, FailureCode::ActivationFailed, "byte {at}");
        let damage = shard.node.damages.lock().pop().expect("the damage is reported");
        assert!(intact_pack(&*shard.replica.tables, damage.token, &head).is_err() || damage.id != head);
        let token = address(ALICE).token();
        let pack = intact_pack(&peer, token, &head).unwrap();
        let tables = &*shard.replica.tables;
        tables.apply(&repair(tables, token, &head, &pack).unwrap());
        assert_eq!(shard.open(ALICE).load().as_deref(), Some(&b"rich"[..]));
    }
    shard.replica.tables.alter(|rows| drop(rows.remove(&row)));
    assert!(shard.try_open(ALICE).is_err());
    assert_eq!(shard.node.damages.lock().pop().map(|damage| damage.id), Some(head));
    let pack = intact_pack(&peer, address(ALICE).token(), &head).unwrap();
    assert!(repair(&peer, address(BOB).token(), &head, &pack).is_err());
}

#[test]
fn a_history_is_not_verified_if_its_newest_step_lacks_an_object() {
    let mut shard = Shard::new();
    shard.step(ALICE, &[7; 2_000]);
    let mut history = shard.open(ALICE);
    history.commit(Some(Draft::new("pay".into(), InvocationSource::Call)), on_commit().0);
    shard.commit_proposals();
    let verify = || crate::verify_actor(&*shard.replica.tables, &address(ALICE), u64::MAX);
    assert_eq!(verify().unwrap().steps, 2);
    // Both packs stay intact. But the state is in the first pack, and only a location row points to that pack.
    shard.replica.tables.alter(|rows| {
        rows.retain(|(table, _), row| *table != disk_tables::OBJECT || row.len() != keys::ID_BYTES);
    });
    assert!(matches!(verify(), Err(crate::ShardStateError::Damaged { missing: true, .. })));
}

#[test]
fn an_id_gives_no_access_to_another_tenant() {
    let mut shard = Shard::new();
    shard.step(ALICE, b"rich");
    let tables = &*shard.replica.tables;
    let head = crate::head(tables, &address(ALICE)).unwrap().unwrap().id;
    let mallory = address("evil:account/alice");
    assert!(matches!(crate::show(tables, &mallory, Some(head)), Err(crate::ShardStateError::NotFound)));
    assert!(matches!(crate::log(tables, &mallory, Some(head), 1), Err(crate::ShardStateError::NotFound)));
    assert!(matches!(crate::object(tables, &mallory, &head), Err(crate::ShardStateError::NotFound)));
    assert_eq!(crate::object(tables, &address(ALICE), &head).unwrap().0, gritmesh_store::ObjectKind::Step);
    // Another actor's step is not found even if both tokens are equal, as in a hash collision.
    let row = keys::object(address(ALICE).token(), &head);
    let pack = shard.replica.tables.rows()[&(disk_tables::OBJECT, row)].clone();
    let there = keys::object(mallory.token(), &head);
    shard.replica.tables.alter(|rows| drop(rows.insert((disk_tables::OBJECT, there), pack)));
    let tables = &*shard.replica.tables;
    assert!(matches!(crate::show(tables, &mallory, Some(head)), Err(crate::ShardStateError::NotFound)));
}
