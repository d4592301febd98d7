//! After a cut, the kept steps have all their objects, and nothing else stays on the disk.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_actor::{Draft, InvocationSource, Persistence};
use gritmesh_runtime::{Change, Token};
use gritmesh_store::blob_of;
use gritmesh_testkit::MemoryDisk;
use proptest::prelude::*;

use super::*;
use crate::disk_tables;
use crate::scenario::{ALL, Replica, Shard, on_commit, plan_cut, state_draft};
use crate::worlds::histories::object_rows::check_object_rows;
use crate::{Command, Outcome, StateAtStep, loose_object, stored_actors, verify_actor};

const LIMITS: CutLimits = CutLimits::PRODUCTION;

fn alice() -> ActorKey {
    ActorKey::of(&"account/alice".parse().unwrap())
}

/// Makes each kept step the newest one for a moment, and verifies all objects that it refers to.
fn verify_kept_steps(tables: &MemoryDisk, actor: &ActorKey, expected: &BTreeMap<ObjectId, StateAtStep>) {
    let (address, head) = (actor.address().unwrap(), read_head(actor, tables).unwrap().unwrap());
    let steps = crate::log(tables, &address, None, usize::MAX).unwrap();
    assert_eq!(steps.len() as u64, head.steps());
    assert_eq!(steps.last().unwrap().horizon, head.horizon);
    for step in steps {
        assert_eq!(crate::show(tables, &address, Some(step.id)).unwrap(), expected[&step.id]);
        let past = tables.copy();
        let head = HeadRow { id: step.id, number: step.number, ..head };
        past.apply(&[Change::put(disk_tables::HEAD, actor.as_bytes(), head.encode())]);
        assert!(verify_actor(&past, &address, u64::MAX).unwrap().is_whole);
    }
}

/// Compares the rows of a token in the table Object with those that the kept steps need.
fn verify_rows(tables: &MemoryDisk, actor: &ActorKey) {
    assert_eq!(read_head(actor, tables).unwrap().unwrap().remainder, None);
    check_object_rows(tables, actor, &BTreeSet::new()).unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn kept_steps_have_all_their_objects_and_nothing_else_stays(
        steps in prop::collection::vec((0..3_u8, prop_oneof![0..40_u16, any::<u16>()]), 1..50),
        cuts in prop::collection::vec(prop::option::weighted(0.2, 1..8_u64), 50),
        (at_once, command_bytes) in (1..20_usize, prop_oneof![Just(1), Just(3_000), Just(LIMITS.command_bytes)]),
        unneeded in prop_oneof![Just(1), Just(10), Just(LIMITS.unneeded)],
    ) {
        let limits =
            CutLimits { steps: at_once, command_bytes, unneeded, searched_steps: 3, searched_objects: 2, ..LIMITS };
        let mut shard = Shard::new();
        let mut expected = BTreeMap::new();
        for ((of, seed), kept) in steps.into_iter().zip(cuts) {
            shard.varied_step(of, seed);
            let tables = &*shard.replica.tables;
            for (actor, ..) in stored_actors(tables, ALL, None, 100).unwrap() {
                let shown = crate::show(tables, &actor.address().unwrap(), None).unwrap();
                expected.insert(shown.id, shown);
            }
            if let Some(kept) = kept {
                shard.cut(kept, &limits);
            }
        }
        let tables = &*shard.replica.tables;
        for (actor, ..) in stored_actors(tables, ALL, None, 100).unwrap() {
            verify_kept_steps(tables, &actor, &expected);
            verify_rows(tables, &actor);
        }
    }
}

/// Commits one step for each of these values. Each state is long, so it is an object of its own.
fn write(shard: &mut Shard, states: &[u8]) {
    states.iter().for_each(|state| shard.step("account/alice", &[*state; 3_000]));
}

#[test]
fn a_step_that_is_made_during_a_cut_keeps_its_objects() {
    let mut shard = Shard::new();
    write(&mut shard, &[1, 2, 3]);
    let planned = plan_cut(&*shard.replica.tables, &alice(), 1, &LIMITS).unwrap();
    // The next step sets the state of the first step again, so its pack has the same object.
    let mut history = shard.open("account/alice");
    history.commit(Some(state_draft(&[1; 3_000])), on_commit().0);
    let Command::Step(step) = shard.node.queue.lock().pop().unwrap().command else { panic!("it is a step") };
    let cut = |command: &CutCommand| Command::CutHistory(Box::new(command.clone()));
    let mut aware = planned.command.clone();
    assert!(!planned.command.clone().add_newer(step.number, None, &step.located), "it may still be refused");
    assert!(aware.add_newer(step.number, Some(step.head), &step.located));
    let step = Command::Step(step);
    for (commands, deleted) in [
        (vec![step.clone(), cut(&planned.command)], None),
        (vec![step.clone(), cut(&aware)], Some(2)),
        (vec![cut(&aware), step.clone()], Some(2)),
        (vec![cut(&planned.command), step], Some(2)),
    ] {
        let mut replica = Replica::on(shard.replica.tables.copy().into(), shard.replica.state.applied());
        let outcomes = replica.commit(&commands);
        let cut = outcomes.iter().find(|outcome| matches!(outcome, Outcome::HistoryCut { .. }));
        assert_eq!(cut, Some(&Outcome::HistoryCut { actor: alice(), steps: deleted }));
        let proof = verify_actor(&*replica.tables, &alice().address().unwrap(), u64::MAX).unwrap();
        assert_eq!((proof.steps, proof.is_whole), (4 - deleted.unwrap_or(0), true));
    }
}

#[test]
fn a_cut_does_not_depend_on_the_location_rows_of_a_replica() {
    let mut shard = Shard::new();
    write(&mut shard, &[1, 2, 3]);
    let mut command = plan_cut(&*shard.replica.tables, &alice(), 1, &LIMITS).unwrap().command;
    // The next step sets the state of the first step again, so its pack has the same object. The step after
    // it only refers to the object.
    write(&mut shard, &[1]);
    let mut history = shard.open("account/alice");
    history.commit(Some(Draft::new("look".into(), InvocationSource::Call)), on_commit().0);
    shard.commit_proposals();
    let (tables, token) = (&*shard.replica.tables, alice().token());
    let steps = indexed_steps(tables, token, 1, 9).unwrap();
    assert!(steps[3..].iter().all(|step| command.add_newer(step.number, Some(step.id), &step.located)));
    // If a replica got both packs with the object in a transfer, the object's location row may name either of
    // them.
    tables.apply(&[Change::put(
        disk_tables::OBJECT,
        keys::object(token, &steps[0].located[0]),
        steps[0].id.as_bytes().as_slice(),
    )]);
    shard.replica.commit(&[Command::CutHistory(Box::new(command))]);
    assert_eq!(shard.open("account/alice").load().as_deref(), Some(&[1; 3_000][..]));
}

#[test]
fn an_object_that_is_loose_only_on_the_leader_reaches_the_other_replicas() {
    let mut shard = Shard::new();
    write(&mut shard, &[1, 2, 3]);
    let mut history = shard.open("account/alice");
    history.commit(Some(Draft::new("look".into(), InvocationSource::Call)), on_commit().0);
    shard.commit_proposals();
    // A transfer that was interrupted has left the object on the disk of the leader.
    let (leader, token, (id, objects)) = (shard.replica.tables.copy(), alice().token(), blob_of(&[3; 3_000]));
    let row = loose_object::encode(token, &objects[0]);
    leader.apply(&[Change::put(disk_tables::OBJECT, keys::loose_object(token, &id), row.as_ref())]);
    let planned = plan_cut(&leader, &alice(), 1, &LIMITS).unwrap();
    shard.replica.commit(&[Command::CutHistory(Box::new(planned.command))]);
    assert_eq!(shard.open("account/alice").load().as_deref(), Some(&[3; 3_000][..]));
}

#[test]
fn only_one_of_two_equal_cuts_happens() {
    let mut shard = Shard::new();
    write(&mut shard, &[1, 2, 3]);
    let planned = plan_cut(&*shard.replica.tables, &alice(), 1, &LIMITS).unwrap();
    let cut = Command::CutHistory(Box::new(planned.command));
    let deleted = shard.replica.commit(&[cut.clone(), cut]);
    let outcome = |steps| Outcome::HistoryCut { actor: alice(), steps };
    assert_eq!(deleted, [outcome(Some(2)), outcome(None)]);
}

#[test]
fn a_plan_is_refused_while_the_newest_step_was_not_searched() {
    let mut shard = Shard::new();
    // The newest step has the same object as the first one, so the cut must not delete it.
    write(&mut shard, &[1, 2, 1]);
    let (tables, kept) = (&*shard.replica.tables, KeptHistory { steps: Some(1), age: None });
    let planner = CutPlanner::begin(tables, &alice(), &kept, 1_000, &LIMITS).unwrap().unwrap();
    assert!(matches!(planner.finish(tables), Err(ShardStateError::Malformed { .. })));
}

#[test]
fn a_plan_says_whether_further_steps_may_be_cut() {
    let mut shard = Shard::new();
    write(&mut shard, &[1, 2, 3]);
    let has_more = |steps| {
        plan_cut(&*shard.replica.tables, &alice(), 1, &CutLimits { steps, ..LIMITS }).unwrap().has_more
    };
    assert_eq!([1, 2, 3].map(has_more), [true, false, false]);
}

/// The head of a history with ten steps.
fn tenth_step() -> HeadRow {
    let id = ObjectId::from_bytes([1; 32]);
    HeadRow { id, number: 10, epoch: 1, horizon: None, deleted: 0, remainder: None }
}

#[test]
fn steps_go_by_number_and_by_age() {
    let head = tenth_step();
    let step = |number: u64| IndexedStep {
        number,
        time_unix_ms: 1_000 * number,
        id: ObjectId::from_bytes([2; 32]),
        located: Vec::new(),
    };
    let kept = |steps, seconds: Option<u64>| {
        let kept = KeptHistory { steps, age: seconds.map(Duration::from_secs) };
        (1..=10).filter(|number| !may_go(&step(*number), &head, &kept, 12_000)).collect::<Vec<u64>>()
    };
    assert_eq!(kept(None, None).len(), 10);
    assert_eq!(kept(Some(3), None), [8, 9, 10]);
    assert_eq!(kept(None, Some(5)), [7, 8, 9, 10]);
    assert_eq!(kept(Some(3), Some(5)), [8, 9, 10]);
    assert_eq!(kept(Some(0), Some(0)), [10], "the newest step always stays");
}

#[test]
fn a_step_may_go_as_soon_as_it_is_older_than_the_kept_age() {
    let step = IndexedStep { number: 1, time_unix_ms: 1_000, id: tenth_step().id, located: Vec::new() };
    let kept = KeptHistory { steps: None, age: Some(Duration::from_secs(5)) };
    assert_eq!([6_000, 6_001].map(|now| may_go(&step, &tenth_step(), &kept, now)), [false, true]);
}

#[test]
fn all_steps_before_a_deletion_go_whatever_the_actor_keeps() {
    let mut shard = Shard::new();
    write(&mut shard, &[1, 2, 3]);
    let mut history = shard.open("account/alice");
    let deletion = Draft { deletes: true, ..Draft::new("leave".into(), InvocationSource::Call) };
    history.commit(Some(deletion), on_commit().0);
    shard.commit_proposals();
    assert_eq!(shard.open("account/alice").load(), None, "the next call begins with nothing");
    write(&mut shard, &[4, 5]);
    let head = |shard: &Shard| read_head(&alice(), &*shard.replica.tables).unwrap().unwrap();
    let due = |shard: &Shard| {
        cut_due_unix_ms(&*shard.replica.tables, &alice(), &head(shard), &KeptHistory::FOREVER)
    };
    assert_eq!(due(&shard).unwrap(), Some(0));
    shard.cut(u64::MAX, &LIMITS);
    let horizon = head(&shard).horizon.unwrap();
    assert_eq!((horizon.number, horizon.reason, head(&shard).deleted), (4, CutReason::Deletion, 0));
    assert_eq!(due(&shard).unwrap(), None);
    assert_eq!(shard.open("account/alice").load().as_deref(), Some(&[5; 3_000][..]));
    verify_rows(&shard.replica.tables, &alice());
}

#[test]
fn the_state_of_a_deleted_actor_goes_without_being_read() {
    let mut shard = Shard::new();
    write(&mut shard, &[1, 2]);
    shard.cut(1, &LIMITS);
    let mut history = shard.open("account/alice");
    let deletion = Draft { deletes: true, ..Draft::new("leave".into(), InvocationSource::Call) };
    history.commit(Some(deletion), on_commit().0);
    shard.commit_proposals();
    // The pack of the oldest kept step is lost, so the state before the deletion cannot be read. The cut must
    // not need it.
    let horizon = read_head(&alice(), &*shard.replica.tables).unwrap().unwrap().horizon.unwrap();
    let pack = (disk_tables::OBJECT, keys::object(alice().token(), &horizon.oldest));
    shard.replica.tables.alter(|rows| drop(rows.remove(&pack)));
    shard.cut(u64::MAX, &LIMITS);
    verify_rows(&shard.replica.tables, &alice());
}

/// Commits a step that adds or removes many entries of a collection. Each has a blob.
fn fill(shard: &mut Shard, keys: std::ops::Range<u16>, value: Option<u8>) {
    let mut history = shard.open("account/alice");
    let mut map = history.read("map").unwrap();
    for key in keys {
        match value {
            Some(value) => {
                map.put(&key.to_be_bytes(), [vec![value; 1_100], key.to_be_bytes().into()].concat())
            }
            None => map.remove(&key.to_be_bytes()),
        }
    }
    let collections = vec![("map", map.flush().unwrap())];
    let draft = Draft { collections, ..Draft::new("fill".into(), InvocationSource::Call) };
    history.commit(Some(draft), on_commit().0);
    shard.commit_proposals();
}

#[test]
fn further_commands_delete_the_objects_of_a_collection_that_was_emptied() {
    let limits = CutLimits { unneeded: 100, searched_objects: 10, ..LIMITS };
    let mut shard = Shard::new();
    (0..4).for_each(|part| fill(&mut shard, part * 500..part * 500 + 500, Some(7)));
    shard.cut(1, &limits);
    fill(&mut shard, 0..1_990, None);
    write(&mut shard, &[1]);
    let mut commands = 0;
    while let Some(planned) = plan_cut(&*shard.replica.tables, &alice(), 1, &limits) {
        assert!(planned.command.loose.len() < 150, "no command names all objects");
        assert!(planned.bytes > 0);
        let head = read_head(&alice(), &*shard.replica.tables).unwrap().unwrap();
        assert_eq!(head.remainder.is_some(), commands > 0);
        let cut = Command::CutHistory(Box::new(planned.command));
        let outcomes = shard.replica.commit(&[cut.clone(), cut]);
        let done = |at: usize| matches!(outcomes[at], Outcome::HistoryCut { steps: Some(_), .. });
        assert!(done(0) && !done(1), "the second of two equal commands has no effect");
        let proof = verify_actor(&*shard.replica.tables, &alice().address().unwrap(), u64::MAX).unwrap();
        assert!(proof.is_whole);
        commands += 1;
        if commands == 3 {
            write(&mut shard, &[2]);
        }
    }
    assert!(commands > 10, "{commands}");
    verify_rows(&shard.replica.tables, &alice());
}

#[test]
fn collections_that_were_swapped_are_not_written_again() {
    const NAMES: [&str; 2] = ["one", "two"];
    let mut shard = Shard::new();
    let set = |shard: &mut Shard, mut history: Box<dyn Persistence>, collections| {
        let draft = Draft { collections, ..Draft::new("set".into(), InvocationSource::Call) };
        history.commit(Some(draft), on_commit().0);
        shard.commit_proposals();
    };
    for name in NAMES {
        let history = shard.open("account/alice");
        let mut map = history.read(name).unwrap();
        for key in 0..300_u16 {
            map.put(&key.to_be_bytes(), [name.as_bytes().repeat(400), key.to_be_bytes().into()].concat());
        }
        let written = map.flush().unwrap();
        set(&mut shard, history, vec![(name, written)]);
    }
    shard.cut(1, &LIMITS);
    let history = shard.open("account/alice");
    let [one, two] = NAMES.map(|name| history.read(name).unwrap().flush().unwrap());
    set(&mut shard, history, vec![(NAMES[0], two), (NAMES[1], one)]);
    write(&mut shard, &[1]);
    let planned = plan_cut(&*shard.replica.tables, &alice(), 1, &LIMITS).unwrap();
    assert_eq!((planned.command.steps.len(), planned.command.loose.len()), (2, 1), "only the state is new");
    shard.cut(1, &LIMITS);
    let proof = verify_actor(&*shard.replica.tables, &alice().address().unwrap(), u64::MAX).unwrap();
    assert_eq!((proof.steps, proof.is_whole), (1, true));
    verify_rows(&shard.replica.tables, &alice());
}

#[test]
fn a_cut_waits_until_it_deletes_many_steps() {
    let mut shard = Shard::new();
    let is_due = |shard: &Shard, steps| {
        let (tables, kept) = (&*shard.replica.tables, KeptHistory { steps: Some(steps), age: None });
        let head = read_head(&alice(), tables).unwrap().unwrap();
        let (excess, bytes) = excess_history(tables, &alice(), &head, &kept, 1_000).unwrap();
        assert_eq!(bytes > 0, excess > 0);
        (cut_due_unix_ms(tables, &alice(), &head, &kept).unwrap() == Some(0), excess)
    };
    write(&mut shard, &[1; 10]);
    assert_eq!(
        (is_due(&shard, 10), is_due(&shard, 8), is_due(&shard, 4)),
        ((false, 0), (false, 2), (true, 6))
    );
    shard.cut(4, &LIMITS);
    assert_eq!(is_due(&shard, 4), (false, 0));
}

#[test]
fn actors_with_the_same_token_keep_their_histories() {
    let mut shard = Shard::new();
    write(&mut shard, &[1, 2, 3]);
    let other = ActorKey::at(&"account/bob".parse().unwrap(), alice().token());
    shard.replica.tables.apply(&[Change::put(disk_tables::HEAD, other.as_bytes(), tenth_step().encode())]);
    assert_eq!(plan_cut(&*shard.replica.tables, &alice(), 1, &LIMITS), None);
    assert!(is_alone(&*shard.replica.tables, Token(1)).unwrap());
}
