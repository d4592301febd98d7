//! A purge leaves nothing of an actor, and messages still run once.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use gritmesh_actor::{DedupResult, Draft, InvocationSource, Outgoing};
use gritmesh_runtime::{Failure, FailureCode};
use gritmesh_testkit::MemoryDisk;
use proptest::prelude::*;

use super::*;
use crate::disk_tables;
use crate::scenario::{ALL, Replica, Shard, on_commit, state_draft};
use crate::{
    Chunk, Command, Commands, CutLimits, FIRST_LEVEL, Fence, Outcome, PURGE_LEVEL, PurgeRecord,
    SnapshotAssembly, TransferLimits, attach_packs, detach_packs, next_chunk,
};

const ALICE: &str = "account/alice";
const BOB: &str = "account/bob";

fn key(actor: &str) -> ActorKey {
    ActorKey::of(&actor.parse().unwrap())
}

fn shard() -> Shard {
    let mut shard = Shard::new();
    shard.replica.state.set_level(PURGE_LEVEL);
    shard
}

/// Commits a step. Each step gets a different time, as on a real node.
fn commit(shard: &mut Shard, actor: &str, draft: Draft) -> Outcome {
    shard.node.now.fetch_add(1, Ordering::Relaxed);
    shard.open(actor).commit(Some(draft), on_commit().0);
    shard.commit_proposals().remove(0)
}

fn deletion() -> Draft {
    Draft { deletes: true, ..Draft::new("end".into(), InvocationSource::Call) }
}

/// Deletes an actor, and cuts the steps before the deletion.
fn delete(shard: &mut Shard, actor: &str) {
    commit(shard, actor, deletion());
    shard.cut(u64::MAX, &CutLimits::PRODUCTION);
}

fn plan(shard: &Shard, actor: &str) -> Option<PlannedPurge> {
    plan_purge(&*shard.replica.tables, &key(actor), ALL).unwrap()
}

fn purge(shard: &mut Shard, command: PurgeCommand) -> bool {
    let outcomes = shard.replica.commit(&[Command::Purge(Box::new(command))]);
    matches!(outcomes[..], [Outcome::Purged { is_done: true, .. }])
}

fn purge_now(shard: &mut Shard, actor: &str) {
    let planned = plan(shard, actor).expect("only a tombstone is left");
    assert!(purge(shard, planned.command));
}

fn message(sequence: u64, held_from: u64, log_index: u64) -> InvocationSource {
    let (from, id) = (BOB.parse().unwrap(), [sequence as u8; 32]);
    InvocationSource::Message { from, sequence, id, refusals: 0, held_from, log_index, arguments: None }
}

/// Sends a message, and returns its sequence number.
fn send(shard: &mut Shard, from: &str, to: &str) -> u64 {
    let (sender, to, method) = (from.parse().unwrap(), to.parse().unwrap(), "get".into());
    let sends = vec![Outgoing { from: sender, to, method, arguments: Vec::new(), durable: true }];
    let Outcome::Stepped(step) = commit(shard, from, Draft { sends, ..state_draft(b"sent") }) else {
        panic!()
    };
    step.outbox[0].sequence
}

fn acknowledge(shard: &mut Shard, sender: &str, receiver: &str, up_to: u64) {
    shard.replica.commit(&[Command::Acknowledged { sender: key(sender), receiver: key(receiver), up_to }]);
}

fn rows(tables: &MemoryDisk) -> BTreeMap<(Table, Vec<u8>), Vec<u8>> {
    tables.rows().into_iter().collect()
}

#[test]
fn only_the_record_of_the_shard_is_left() {
    let mut shard = shard();
    commit(&mut shard, ALICE, state_draft(&[7; 3_000]));
    commit(&mut shard, ALICE, Draft::new("pay".into(), message(1, 1, 0)));
    let sequence = send(&mut shard, ALICE, "account/carol");
    delete(&mut shard, ALICE);
    assert_eq!(plan(&shard, ALICE), None, "its message is not acknowledged");
    acknowledge(&mut shard, ALICE, "account/carol", sequence);
    let PlannedPurge { command, senders, receivers } = plan(&shard, ALICE).unwrap();
    assert_eq!((senders, receivers), (vec![BOB.parse().unwrap()], vec!["account/carol".parse().unwrap()]));
    assert!(command.has_loose, "its mailboxes are older than its last step");
    assert!(purge(&mut shard, command.clone()));
    let tables: Vec<Table> = rows(&shard.replica.tables).into_keys().map(|(table, _)| table).collect();
    assert_eq!(tables, [Table::NODE]);
    assert!(!purge(&mut shard, command), "a second purge changes nothing");
}

#[test]
fn an_actor_that_deletes_itself_in_its_first_step_is_purged() {
    let mut shard = shard();
    commit(&mut shard, ALICE, Draft { deletes: true, ..Draft::new("end".into(), message(1, 1, 0)) });
    purge_now(&mut shard, ALICE);
    assert_eq!(rows(&shard.replica.tables).len(), 1);
    // At the first level, the head must equal the head that a replica of the previous release computes.
    shard.replica.state.set_level(FIRST_LEVEL);
    commit(&mut shard, BOB, deletion());
    assert_eq!(read_head(&key(BOB), &*shard.replica.tables).unwrap().unwrap().deleted, 0);
}

#[test]
fn an_actor_with_anything_else_is_not_purged() {
    let keyed = InvocationSource::Keyed { key: b"k".as_slice().into(), request: None };
    let answered = Draft { answer: Some(Ok(Vec::new())), deletes: true, ..Draft::new("end".into(), keyed) };
    let empty = || Draft::new("look".into(), InvocationSource::Call);
    let with_state = Draft { deletes: true, ..state_draft(b"still here") };
    for drafts in [vec![answered], vec![empty()], vec![deletion(), empty()], vec![with_state]] {
        let mut shard = shard();
        drafts.into_iter().for_each(|draft| drop(commit(&mut shard, ALICE, draft)));
        shard.cut(1, &CutLimits::PRODUCTION);
        assert_eq!(plan(&shard, ALICE), None);
    }
}

fn refusal() -> Failure {
    Failure::new(FailureCode::ActorError, "no such account")
}

/// A call with an idempotency key that changes nothing.
fn keyed_call(answer: Result<Vec<u8>, Failure>) -> Draft {
    let origin = InvocationSource::Keyed { key: b"k".as_slice().into(), request: None };
    Draft { answer: Some(answer), ..Draft::new("cancel".into(), origin) }
}

#[test]
fn a_deleted_actor_that_refuses_is_purged_after_its_answers_and_letters() {
    let mut shard = shard();
    commit(&mut shard, ALICE, state_draft(b"open"));
    delete(&mut shard, ALICE);
    let call = keyed_call(Err(refusal()));
    let letter = Draft { dead_letter: Some(refusal()), ..Draft::new("pay".into(), message(1, 1, 0)) };
    commit(&mut shard, ALICE, call.clone());
    commit(&mut shard, ALICE, letter.clone());
    shard.cut(u64::MAX, &CutLimits::PRODUCTION);
    assert!(read_head(&key(ALICE), &*shard.replica.tables).unwrap().unwrap().is_tombstone());
    let mut history = shard.open(ALICE);
    assert_eq!(history.deduplicate(&call.origin), DedupResult::CachedReply(Err(refusal())));
    assert_eq!(history.deduplicate(&letter.origin), DedupResult::Duplicate);
    assert_eq!(shard.replica.tables.rows_of(disk_tables::DEAD_LETTER), 1);
    let answer = key(ALICE).with(&keys::idempotency_suffix(b"k"));
    for removal in [
        Command::ExpireIdempotencyRecords { keys: vec![answer.into()] },
        Command::DropDeadLetter { receiver: key(ALICE), sender: key(BOB), sequence: 1 },
    ] {
        assert_eq!(plan(&shard, ALICE), None, "before {removal:?}");
        shard.replica.commit(&[removal]);
    }
    purge_now(&mut shard, ALICE);
    assert_eq!(rows(&shard.replica.tables).len(), 1);
}

#[test]
fn only_a_refusal_right_after_a_deletion_deletes_again() {
    let refused = || keyed_call(Err(refusal()));
    let with_state = |draft: Draft| Draft { state: Some(vec![1]), ..draft };
    let empty = Draft::new("look".into(), InvocationSource::Call);
    for (before, last) in [
        (vec![], refused()),
        (vec![deletion()], keyed_call(Ok(Vec::new()))),
        (vec![deletion()], with_state(refused())),
        (vec![deletion(), empty], refused()),
        (vec![with_state(deletion())], refused()),
    ] {
        let mut shard = shard();
        before.into_iter().for_each(|draft| drop(commit(&mut shard, ALICE, draft)));
        assert!(matches!(commit(&mut shard, ALICE, last), Outcome::Stepped(step) if !step.deletes));
    }
}

#[test]
fn a_step_after_the_plan_prevents_the_purge() {
    let mut shard = shard();
    commit(&mut shard, ALICE, deletion());
    let planned = plan(&shard, ALICE).unwrap();
    commit(&mut shard, ALICE, Draft::new("pay".into(), message(1, 1, 0)));
    assert!(!purge(&mut shard, planned.command.clone()));
    delete(&mut shard, ALICE);
    let before = rows(&shard.replica.tables);
    assert!(!purge(&mut shard, planned.command), "the new tombstone has another sender");
    assert_eq!(rows(&shard.replica.tables), before);
}

#[test]
fn sequence_numbers_continue_after_those_of_all_purged_actors() {
    let mut shard = shard();
    assert_eq!([BOB, BOB, BOB, "account/carol"].map(|to| send(&mut shard, ALICE, to)), [1, 2, 3, 1]);
    assert_eq!(send(&mut shard, BOB, ALICE), 1);
    for (sender, receiver) in [(ALICE, BOB), (ALICE, "account/carol")] {
        acknowledge(&mut shard, sender, receiver, 3);
    }
    for actor in [ALICE, "account/silent"] {
        delete(&mut shard, actor);
        purge_now(&mut shard, actor);
        // A restarted replica reads the record from its disk.
        shard.replica.state.reload(shard.replica.state.applied());
    }
    assert_eq!([BOB, BOB].map(|to| send(&mut shard, ALICE, to)), [4, 5]);
    assert_eq!(send(&mut shard, BOB, ALICE), 2, "other pairs continue without a gap");
}

#[test]
fn a_late_copy_of_a_processed_message_does_not_run_again() {
    let mut shard = shard();
    let fence = |index| vec![Fence { tokens: (key(BOB).token(), key(BOB).token()), index }];
    for (actor, index) in [(ALICE, 50), ("account/carol", 40)] {
        commit(&mut shard, actor, Draft { deletes: true, ..Draft::new("end".into(), message(1, 1, 30)) });
        let command = PurgeCommand { fences: fence(index), ..plan(&shard, actor).unwrap().command };
        assert!(purge(&mut shard, command));
    }
    let mut history = shard.open(ALICE);
    assert_eq!(history.deduplicate(&message(1, 1, 49)), DedupResult::OutOfOrder);
    assert_eq!(history.deduplicate(&message(2, 2, 50)), DedupResult::Run);
    let mut of_another_shard = message(1, 1, 0);
    if let InvocationSource::Message { from, .. } = &mut of_another_shard {
        *from = "account/dave".parse().unwrap();
    }
    assert_eq!(history.deduplicate(&of_another_shard), DedupResult::Run);
    history.commit(Some(Draft::new("pay".into(), message(2, 2, 50))), on_commit().0);
    assert_eq!(history.deduplicate(&message(1, 1, 49)), DedupResult::Duplicate, "now it has a cursor");
}

#[test]
fn a_history_that_was_opened_before_the_purge_makes_no_step_and_reports_no_damage() {
    let mut shard = shard();
    commit(&mut shard, ALICE, Draft::new("pay".into(), message(1, 1, 0)));
    delete(&mut shard, ALICE);
    let mut history = shard.open(ALICE);
    purge_now(&mut shard, ALICE);
    assert_eq!(history.deduplicate(&message(2, 2, 9)), DedupResult::OutOfOrder);
    let (on_commit, result) = on_commit();
    history.commit(Some(state_draft(b"new")), on_commit);
    shard.commit_proposals();
    assert_eq!(result.lock().take().unwrap().unwrap_err().code, FailureCode::NotDelivered);
    assert!(shard.node.damages.lock().is_empty());
}

#[test]
fn a_shard_does_not_read_the_record_of_its_neighbour_or_a_damaged_one() {
    let (tables, tokens) = (MemoryDisk::default(), (Token(10), Token(19)));
    tables.apply(&[PurgeRecord::new(tokens).row()]);
    let has_record = |token| PurgeRecord::read(&tables, Token(token)).unwrap().is_some();
    assert_eq!([9, 10, 19, 20].map(has_record), [false, true, true, false]);
    let damaged = tables.copy();
    damaged.alter(|rows| rows.values_mut().for_each(|row| row[26] ^= 1));
    assert!(PurgeRecord::read(&damaged, Token(10)).unwrap_err().is_damage());
    tables.apply(&[PurgeRecord::deletion(tokens)]);
    assert!(!has_record(10));
}

#[test]
fn the_log_of_a_purged_actor_can_be_read_and_followed() {
    let mut shard = shard();
    (1..4).for_each(|state| drop(commit(&mut shard, ALICE, state_draft(&[state]))));
    delete(&mut shard, ALICE);
    purge_now(&mut shard, ALICE);
    (4..6).for_each(|state| drop(commit(&mut shard, ALICE, state_draft(&[state]))));
    let stubs =
        shard.replica.log.iter().map(|commands| detach_packs(&Commands::encode(commands).into()).unwrap().0);
    let stubs: Vec<(u64, Vec<u8>)> = (1..).zip(stubs).collect();
    let mut follower = Replica::new();
    follower.state.set_level(PURGE_LEVEL);
    // The follower gets all entries, and so the packs of the new actor, before it applies the purge.
    let read = |(index, stub): &(u64, Vec<u8>)| attach_packs(stub, *index, &*shard.replica.tables);
    let appended: Vec<Bytes> = stubs.iter().map(|stub| follower.append_entry(&read(stub).unwrap())).collect();
    appended.iter().for_each(|stub| drop(follower.commit_stub(stub)));
    assert_eq!(rows(&follower.tables), rows(&shard.replica.tables));
    shard.replica.tables.alter(|rows| rows.retain(|(table, _), _| *table != disk_tables::OBJECT));
    assert!(read(stubs.last().unwrap()).is_err(), "a pack of the new actor is missing");
}

/// Transfers at most this number of chunks from one disk to another. Returns the transfer if it is not complete.
fn transfer(
    (from, to): (&MemoryDisk, &MemoryDisk),
    mut assembly: SnapshotAssembly,
    (limits, chunks): (&TransferLimits, usize),
) -> Option<SnapshotAssembly> {
    for _ in 0..chunks {
        let Some(request) = assembly.request(to).unwrap() else {
            to.apply(&assembly.finish());
            return None;
        };
        let chunk = next_chunk(from, &request, &request.cursor, false, limits).unwrap();
        to.apply(&assembly.take(Chunk::decode(chunk.encode().into()).unwrap(), to).unwrap());
    }
    Some(assembly)
}

/// Makes a step of one of three actors, cuts all histories, or deletes and purges the actor.
fn change(shard: &mut Shard, (actor, kind): (u8, u8)) {
    let actor = format!("account/{actor}");
    match kind {
        0 | 1 => {
            delete(shard, &actor);
            purge_now(shard, &actor);
        }
        2 => shard.cut(2, &CutLimits::PRODUCTION),
        3 => drop(commit(shard, &actor, Draft::new("pay".into(), message(1, 1, 0)))),
        _ => drop(commit(shard, &actor, state_draft(&vec![kind; 400 * usize::from(kind - 3)]))),
    }
}

/// The rows that are equal on all replicas. Packs and location rows are left out, because they may differ.
fn common_rows(tables: &MemoryDisk) -> BTreeMap<(Table, Vec<u8>), Vec<u8>> {
    let is_pack =
        |table, key: &[u8]| table == disk_tables::OBJECT && key.len() == keys::TOKEN_BYTES + keys::ID_BYTES;
    rows(tables).into_iter().filter(|((table, key), _)| !is_pack(*table, key)).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn a_transfer_removes_purged_actors_and_replaces_new_ones(
        phases in prop::collection::vec(prop::collection::vec((0..3_u8, 0..9_u8), 0..12), 3),
        interrupted_after in 0..12_usize,
        is_restarted in any::<bool>(),
        chunk_bytes in prop_oneof![Just(1), Just(2_000_usize)],
    ) {
        let limits = TransferLimits { chunk_bytes, ..TransferLimits::PRODUCTION };
        let mut shard = shard();
        let mut states = phases.iter().map(|changes| {
            changes.iter().for_each(|it| change(&mut shard, *it));
            shard.replica.tables.copy()
        });
        let [replica, middle, leader] = [(); 3].map(|()| states.next().unwrap());
        let old = rows(&replica);
        let new = || SnapshotAssembly::new(ALL, limits);
        let interrupted = transfer((&middle, &replica), new(), (&limits, interrupted_after));
        let is_whole = interrupted.is_none() || interrupted_after == 0;
        let assembly = interrupted.filter(|_| is_restarted).map_or_else(new, SnapshotAssembly::restart);
        prop_assert!(transfer((&leader, &replica), assembly, (&limits, usize::MAX)).is_none());
        prop_assert_eq!(common_rows(&replica), common_rows(&leader));
        for (actor, ..) in crate::stored_actors(&leader, ALL, None, usize::MAX).unwrap() {
            prop_assert!(crate::verify_actor(&replica, &actor.address().unwrap(), u64::MAX).unwrap().is_whole);
        }
        // Only packs of an interrupted transfer may stay, if their actor was purged and has a head again.
        let (extra, leader) = (rows(&replica).into_keys(), rows(&leader));
        let extra: Vec<_> = extra.filter(|key| !leader.contains_key(key)).collect();
        prop_assert!(extra.iter().all(|key| !is_whole && rows(&middle).contains_key(key) && !old.contains_key(key)));
    }
}
