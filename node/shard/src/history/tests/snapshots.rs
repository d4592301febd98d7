//! Snapshots of a history, which queries read while later steps are made.

use gritmesh_actor::{Draft, InvocationSource, Persistence};
use gritmesh_runtime::FailureCode;

use super::ALICE;
use crate::CutLimits;
use crate::scenario::{Shard, on_commit, state_draft};

const KEYS: u32 = 5_000;

/// Makes a step that sets all entries to this value. They need several tree nodes.
fn fill(history: &mut dyn Persistence, value: u8) {
    let mut entries = history.read("entries").unwrap();
    (0..KEYS).for_each(|key| entries.put(&key.to_be_bytes(), vec![value; 50]));
    let collections = vec![("entries", entries.flush().unwrap())];
    let draft = Draft { collections, ..Draft::new("fill".into(), InvocationSource::Call) };
    history.commit(Some(draft), on_commit().0);
}

#[test]
fn a_snapshot_does_not_see_later_steps() {
    let mut shard = Shard::new();
    let mut history = shard.open(ALICE);
    assert_eq!(history.snapshot().unwrap().load(), None);
    history.commit(Some(state_draft(b"1")), on_commit().0);
    fill(&mut *history, 1);
    let snapshot = history.snapshot().unwrap();
    history.commit(Some(state_draft(b"2")), on_commit().0);
    fill(&mut *history, 2);
    shard.commit_proposals();
    assert_eq!(snapshot.load().as_deref(), Some(&b"1"[..]));
    let entries = snapshot.read("entries").unwrap();
    assert_eq!(entries.get(&7_u32.to_be_bytes()).unwrap(), Some(vec![1; 50]));
    assert_eq!(history.load().as_deref(), Some(&b"2"[..]));
}

#[test]
fn a_snapshot_of_a_refused_step_answers_nothing() {
    let mut shard = Shard::new();
    let mut history = shard.open(ALICE);
    shard.step(ALICE, b"other");
    history.commit(Some(state_draft(b"1")), on_commit().0);
    let mut snapshot = history.snapshot().unwrap();
    shard.commit_proposals();
    let (observing, observed) = on_commit();
    snapshot.commit(None, observing);
    let failure = observed.lock().clone().unwrap().unwrap_err();
    assert_eq!(failure.code, FailureCode::NotDelivered);
}

#[test]
fn objects_of_a_snapshot_that_a_cut_has_deleted_are_not_damaged() {
    let mut shard = Shard::new();
    fill(&mut *shard.open(ALICE), 1);
    shard.commit_proposals();
    let entries = shard.open(ALICE).snapshot().unwrap().read("entries").unwrap();
    fill(&mut *shard.open(ALICE), 2);
    shard.commit_proposals();
    shard.cut(1, &CutLimits::PRODUCTION);
    let failure = entries.get(&3_000_u32.to_be_bytes()).unwrap_err();
    assert_eq!(failure.code, FailureCode::NotDelivered, "{failure}");
    assert!(shard.node.damages.lock().is_empty());
}

#[test]
fn a_snapshot_does_not_see_later_reminders() {
    let mut shard = Shard::new();
    let snapshot = shard.open("tenant0:account/0").snapshot().unwrap();
    shard.varied_step(0, 2);
    assert_eq!(shard.open("tenant0:account/0").reminders().len(), 1);
    assert_eq!(snapshot.reminders(), []);
}
