//! Tests that a replica removes the packs that no history contains, and no others.

use std::collections::BTreeSet;

use gritmesh_runtime::{Change, Reads, Token};
use gritmesh_shard::keys::{self, token_range};
use gritmesh_shard::{
    Command, DiskObjects, PackRemoval, ReadLimits, StepCommand, check_page, repair, verify_actor,
};
use gritmesh_sharding::{ReplicaLimits, SnapshotMeta};
use gritmesh_store::Objects;

use super::world::{ME, OTHER, THIRD, World, ZERO};
use crate::disk_tables;
use crate::engine::Event;
use crate::shard::{Commit, ShardEvent};

/// Three nodes whose logs keep few entries.
fn three() -> World {
    World::three_with(ReplicaLimits { kept_entries: 4, cut_entries: 1, ..ReplicaLimits::default() })
}

/// The next step of an actor. Its state is so long that it is an object with a location row.
fn step(world: &World, actor: &str, state: u8) -> Box<StepCommand> {
    match world.writer(0, actor).step(&[state; 3_000]).0.command {
        Command::Step(step) => step,
        other => panic!("{other:?} is no step"),
    }
}

fn propose(step: &StepCommand) -> Event {
    Event::Shard(ZERO, ShardEvent::Commit(Commit::of(Command::Step(Box::new(step.clone())), None)))
}

/// Proposes a step, and waits until its changes are on the disks.
fn commit(world: &mut World, step: &StepCommand) {
    world.feed(world.leader().unwrap(), [propose(step)]);
    world.advance_ms(700);
}

/// Commits steps of other actors, so that the logs lose their older entries.
fn fill_log(world: &mut World, name: &str) {
    for number in 0..8 {
        let step = step(world, &format!("{name}{number}"), number);
        world.feed(world.leader().unwrap(), [propose(&step)]);
    }
    world.advance_ms(1_400);
}

/// Writes a pack with its location rows, as a transfer or a repair does.
fn store(world: &World, site: usize, step: &StepCommand) {
    let disk = &world.sites[site].disk;
    disk.apply(&repair(disk, step.actor.token(), &step.head, &step.pack).unwrap());
}

/// Plans the removal of packs as the scrubber does, for the whole disk.
fn plan_up_to(world: &World, site: usize, steps_max: u64) -> Event {
    let (disk, range) = (&world.sites[site].disk, token_range(Token(0), Token(u64::MAX)));
    let limits = ReadLimits { portion_bytes: usize::MAX, ..ReadLimits::PRODUCTION };
    let packs = check_page(disk, disk_tables::OBJECT, &range.start..&range.end, &limits).unwrap().packs;
    let applied = SnapshotMeta::read(disk, ZERO).unwrap().unwrap().index;
    Event::RemovePacks((ZERO, PackRemoval::plan(disk, applied, &packs, steps_max, u64::MAX)))
}

fn plan(world: &World, site: usize) -> Event {
    plan_up_to(world, site, u64::MAX)
}

fn scrub(world: &mut World, site: usize) {
    world.feed(site, [plan(world, site)]);
}

fn has(world: &World, site: usize, step: &StepCommand) -> bool {
    let key = keys::object(step.actor.token(), &step.head);
    world.sites[site].disk.get(disk_tables::OBJECT, &key).unwrap().is_some()
}

fn objects(world: &World, site: usize) -> BTreeSet<Vec<u8>> {
    let rows = world.sites[site].disk.rows().into_keys();
    rows.filter(|(table, _)| *table == disk_tables::OBJECT).map(|(_, key)| key).collect()
}

/// Checks that the step's history is whole, and that its objects can be found.
fn assert_kept(world: &World, site: usize, step: &StepCommand) {
    let disk = &world.sites[site].disk;
    assert!(verify_actor(disk, &step.actor.address().unwrap(), u64::MAX).unwrap().is_whole);
    assert!(has(world, site, step) && !step.located.is_empty());
    for id in &step.located {
        DiskObjects::new(disk, step.actor.token()).read(id).unwrap();
    }
}

/// The first node has appended a step while it was cut off, and now follows a new leader.
fn with_lost_step(meanwhile: impl FnOnce(&mut World)) -> (World, Box<StepCommand>) {
    let mut world = three();
    let lost = step(&world, "alice", 1);
    world.isolate(0);
    world.feed(0, [propose(&lost)]);
    scrub(&mut world, 0);
    assert!(has(&world, 0, &lost), "its entry may still be committed");
    world.advance_ms(5_000);
    assert!(world.leader().is_some_and(|leader| leader != 0));
    meanwhile(&mut world);
    world.heal();
    world.advance_ms(4_000);
    assert!(has(&world, 0, &lost) && world.steps(0, "alice") == 0);
    (world, lost)
}

#[test]
fn the_pack_of_an_overwritten_entry_is_removed() {
    let (mut world, lost) = with_lost_step(|_| ());
    scrub(&mut world, 0);
    assert!(!has(&world, 0, &lost));
}

#[test]
fn the_pack_of_an_entry_that_a_snapshot_has_replaced_is_removed() {
    let (mut world, _) = with_lost_step(|world| fill_log(world, "a"));
    assert!(world.chunks > 2, "the first node has fetched a snapshot");
    scrub(&mut world, 0);
    assert_eq!(objects(&world, 0), objects(&world, 1));
}

#[test]
fn the_pack_of_a_refused_step_stays_until_the_log_has_lost_its_entry() {
    let mut world = three();
    let [first, refused] = [1, 2].map(|state| step(&world, "alice", state));
    world.feed(0, [propose(&first), propose(&refused)]);
    world.advance_ms(700);
    world.crash(1);
    world.restart(1);
    world.crash(2);
    // The log keeps the following entries for the third node.
    let later = step(&world, "bob", 3);
    let stale = step(&world, "bob", 4);
    world.feed(0, [propose(&later), propose(&stale)]);
    world.advance_ms(700);
    scrub(&mut world, 1);
    assert!(has(&world, 1, &stale) && !has(&world, 1, &refused));
    world.crash(1);
    world.restart(1);
    assert!(world.replica(1).is_some(), "the log is not damaged");
    world.advance_ms(2_000);
    fill_log(&mut world, "a");
    scrub(&mut world, 1);
    assert!(!has(&world, 1, &stale));
    [first, later].iter().for_each(|step| assert_kept(&world, 1, step));
}

#[test]
fn a_step_that_is_committed_after_the_plan_stays() {
    let meanwhile: [fn(&mut World); 3] =
        [|_| (), |world| world.advance_ms(700), |world| fill_log(world, "a")];
    for meanwhile in meanwhile {
        let (mut world, lost) = with_lost_step(|_| ());
        let removal = plan(&world, 0);
        world.feed(world.leader().unwrap(), [propose(&lost)]);
        meanwhile(&mut world);
        world.feed(0, [removal]);
        world.advance_ms(700);
        assert_kept(&world, 0, &lost);
    }
}

#[test]
fn a_step_that_is_proposed_in_the_batch_of_its_removal_stays() {
    for is_proposed_first in [false, true] {
        let (mut world, lost) = with_lost_step(|_| ());
        world.want(&[ME, OTHER, THIRD], ME);
        let mut events = [plan(&world, 0), propose(&lost)];
        events.rotate_left(usize::from(is_proposed_first));
        world.feed(0, events);
        world.advance_ms(700);
        assert_kept(&world, 0, &lost);
    }
}

/// A committed step, and another step with the same state that was never proposed.
fn rivals(world: &mut World) -> (Box<StepCommand>, Box<StepCommand>) {
    let rival = step(world, "alice", 2);
    commit(world, &step(world, "alice", 1));
    let kept = step(world, "alice", 2);
    assert_eq!(kept.located, rival.located);
    (kept, rival)
}

#[test]
fn an_object_whose_location_names_a_removed_pack_is_found_in_a_kept_one() {
    let mut world = three();
    let (kept, rival) = rivals(&mut world);
    commit(&mut world, &kept);
    store(&world, 1, &rival);
    world.feed(1, [plan_up_to(&world, 1, 1)]);
    assert!(has(&world, 1, &rival), "the history is too long for a search");
    scrub(&mut world, 1);
    assert_eq!(objects(&world, 0), objects(&world, 1));
    assert_kept(&world, 1, &kept);
}

#[test]
fn a_location_that_a_step_writes_after_the_plan_stays() {
    let mut world = three();
    let (kept, rival) = rivals(&mut world);
    // The log keeps the following entries for the third node.
    world.crash(2);
    store(&world, 1, &rival);
    let removal = plan(&world, 1);
    commit(&mut world, &kept);
    world.feed(1, [removal]);
    assert_kept(&world, 1, &kept);
}

#[test]
fn nothing_is_removed_from_a_history_that_lacks_a_row() {
    for lacks_pack in [false, true] {
        let mut world = three();
        let (kept, rival) = rivals(&mut world);
        commit(&mut world, &kept);
        fill_log(&mut world, "a");
        store(&world, 1, &rival);
        let token = kept.actor.token();
        let key = if lacks_pack { keys::object(token, &kept.head) } else { keys::indexed_step(token, 2) };
        world.sites[1].disk.apply(&[Change::delete(disk_tables::OBJECT, key)]);
        let before = objects(&world, 1);
        scrub(&mut world, 1);
        assert_eq!(objects(&world, 1), before);
    }
}

#[test]
fn the_index_of_another_history_condemns_no_pack() {
    let (mut world, mut other) = (three(), three());
    let [kept, foreign] = [1, 2].map(|state| step(&world, "alice", state));
    commit(&mut world, &kept);
    commit(&mut other, &foreign);
    fill_log(&mut world, "a");
    let key = keys::indexed_step(kept.actor.token(), 1);
    let row = other.sites[1].disk.get(disk_tables::OBJECT, &key).unwrap().unwrap();
    world.sites[1].disk.apply(&[Change::put(disk_tables::OBJECT, key, row)]);
    scrub(&mut world, 1);
    assert!(has(&world, 1, &kept));
}

/// Commits a step of one actor for each state.
fn history(world: &mut World, states: &[u8]) -> Vec<StepCommand> {
    let mut steps = Vec::new();
    for state in states {
        let next = step(world, "alice", *state);
        commit(world, &next);
        steps.push(*next);
    }
    steps
}

/// Overwrites a row of the step index, as a late write of a transfer from the other world would.
fn copy_index_row(other: &World, world: &World, token: Token, number: u64) {
    let key = keys::indexed_step(token, number);
    let row = other.sites[1].disk.get(disk_tables::OBJECT, &key).unwrap().unwrap();
    world.sites[1].disk.apply(&[Change::put(disk_tables::OBJECT, key, row)]);
}

#[test]
fn older_index_rows_of_another_history_cost_no_pack() {
    for steps_max in [1, 2, 3, u64::MAX] {
        let (mut world, mut other) = (three(), three());
        let token = history(&mut world, &[1, 2, 3])[0].actor.token();
        fill_log(&mut world, "a");
        for (number, foreign) in (1..).zip(history(&mut other, &[4, 5])) {
            store(&world, 1, &foreign);
            copy_index_row(&other, &world, token, number);
        }
        let before = objects(&world, 1);
        world.feed(1, [plan_up_to(&world, 1, steps_max)]);
        assert_eq!(objects(&world, 1), before);
    }
}

#[test]
fn a_recent_step_that_was_never_committed_is_removed_from_a_long_history() {
    let mut world = three();
    history(&mut world, &[1, 2, 3]);
    // Its state is that of a kept step.
    let lost = step(&world, "alice", 1);
    let kept = history(&mut world, &[4, 5]);
    let key = keys::object(lost.actor.token(), &lost.head);
    world.sites[1].disk.apply(&[Change::put(disk_tables::OBJECT, key, &lost.pack[..])]);
    world.feed(1, [plan_up_to(&world, 1, 1)]);
    assert!(has(&world, 1, &lost), "it is too far from the head");
    world.feed(1, [plan_up_to(&world, 1, 2)]);
    assert_eq!(objects(&world, 0), objects(&world, 1));
    assert_kept(&world, 1, &kept[1]);
}

#[test]
fn a_pack_stays_while_a_loose_copy_of_its_object_is_damaged() {
    let mut world = three();
    let (_, rival) = rivals(&mut world);
    fill_log(&mut world, "a");
    store(&world, 1, &rival);
    let key = keys::loose_object(rival.actor.token(), &rival.located[0]);
    world.sites[1].disk.apply(&[Change::put(disk_tables::OBJECT, key.clone(), vec![0; 50])]);
    scrub(&mut world, 1);
    assert!(has(&world, 1, &rival));
    world.sites[1].disk.apply(&[Change::delete(disk_tables::OBJECT, key)]);
    scrub(&mut world, 1);
    assert!(!has(&world, 1, &rival));
}

/// The third node was down while a step was committed, and has its pack from an interrupted transfer.
fn after_interrupted_transfer() -> (World, Box<StepCommand>) {
    let mut world = three();
    world.advance_ms(700);
    world.crash(2);
    let missed = step(&world, "alice", 1);
    commit(&mut world, &missed);
    fill_log(&mut world, "a");
    store(&world, 2, &missed);
    world.isolate(2);
    world.restart(2);
    (world, missed)
}

#[test]
fn the_packs_of_an_interrupted_transfer_are_removed_and_fetched_again() {
    let (mut world, missed) = after_interrupted_transfer();
    scrub(&mut world, 2);
    assert_eq!(objects(&world, 2), BTreeSet::new());
    world.heal();
    world.advance_ms(4_000);
    assert_kept(&world, 2, &missed);
}

#[test]
fn a_removal_at_any_time_during_a_transfer_is_harmless() {
    // The removal is planned before the transfer, and arrives after this number of pauses and writes.
    for (turns, is_overtaken) in (0..8).flat_map(|turns| [(turns, false), (turns, true)]) {
        let (mut world, missed) = after_interrupted_transfer();
        let removal = plan(&world, 2);
        world.heal();
        world.writes = false;
        for _ in 0..turns {
            match world.sites[2].writes.is_empty() {
                true => world.advance_ms(300),
                false => world.finish(2),
            }
        }
        world.feed(2, [removal]);
        world.advance_ms(300);
        // The disk may write the objects of a transfer and a batch in either order.
        if is_overtaken {
            world.sites[2].writes.make_contiguous().reverse();
        }
        world.writes = true;
        world.advance_ms(6_000);
        assert_kept(&world, 2, &missed);
    }
}
