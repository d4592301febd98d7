//! Tests that all replicas delete the same steps from a history, even if they were down during the cut.

use std::collections::BTreeSet;
use std::time::Duration;

use gritmesh_actor::KeptHistory;
use gritmesh_shard::{ActorKey, verify_actor};
use gritmesh_sharding::ReplicaLimits;

use super::world::{ActorWriter, FOURTH, ME, OTHER, THIRD, World, ZERO};
use crate::disk_tables;
use crate::engine::Event;
use crate::shard::{DueCut, ShardEvent};

fn begin(cut: DueCut, wall_ms: u64) -> Event {
    Event::Shard(ZERO, ShardEvent::BeginCut { cut: Box::new(cut), wall_ms, on_full: Box::new(drop) })
}

/// Commits steps with long states, so that each state is an object of its own.
fn write(world: &mut World, writer: &mut ActorWriter, states: std::ops::Range<u8>) {
    for state in states {
        assert_eq!(*world.commit(0, writer, &[state; 3_000]).lock(), [Ok(())]);
    }
    world.advance_ms(700);
}

/// Cuts the history to the two newest steps.
fn cut(world: &mut World, writer: &ActorWriter) {
    let (actor, kept) = (ActorKey::of(&writer.address), KeptHistory { steps: Some(2), age: None });
    let cut = begin(DueCut { actor, steps: 100, kept, due_unix_ms: 0 }, 1_000);
    world.feed(0, [cut]);
    world.advance_ms(700);
}

fn objects(world: &World, site: usize) -> BTreeSet<Vec<u8>> {
    let rows = world.sites[site].disk.rows().into_keys();
    rows.filter(|(table, _)| *table == disk_tables::OBJECT).map(|(_, key)| key).collect()
}

fn assert_cut(world: &World, writer: &ActorWriter) {
    for site in 0..3 {
        let proof = verify_actor(&world.sites[site].disk, &writer.address, u64::MAX).unwrap();
        assert_eq!((proof.steps, proof.is_whole), (2, true), "site {site}");
        assert_eq!(objects(world, 0), objects(world, site), "site {site}");
    }
}

#[test]
fn all_replicas_delete_the_same_steps() {
    let mut world = World::three();
    let mut writer = world.writer(0, "alice");
    write(&mut world, &mut writer, 0..5);
    cut(&mut world, &writer);
    assert_cut(&world, &writer);
    write(&mut world, &mut writer, 5..8);
    cut(&mut world, &writer);
    assert_cut(&world, &writer);
}

#[test]
fn a_wall_clock_that_is_wrong_at_first_makes_no_steps_old() {
    const HOUR: Duration = Duration::from_secs(60 * 60);
    let mut world = World::alone(1);
    let mut writer = world.writer(0, "alice");
    write(&mut world, &mut writer, 0..5);
    // The steps were made at 1,000 ms. By the first wall-clock time, they are older than the limit. By the
    // second time, they are not.
    for (wall_ms, passed) in [(1_000 + 100 * HOUR.as_millis() as u64, 2 * HOUR), (1_000, HOUR)] {
        let (actor, kept) = (ActorKey::of(&writer.address), KeptHistory { steps: None, age: Some(HOUR) });
        world.feed(0, [begin(DueCut { actor, steps: 100, kept, due_unix_ms: 0 }, wall_ms)]);
        world.advance_ms(700);
        assert_eq!(verify_actor(&world.sites[0].disk, &writer.address, u64::MAX).unwrap().steps, 5);
        world.now += passed;
    }
}

#[test]
fn a_cut_begins_only_when_it_is_due_by_the_shards_clock() {
    const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
    let mut world = World::alone(1);
    let mut writer = world.writer(0, "alice");
    write(&mut world, &mut writer, 0..5);
    let kept = KeptHistory { steps: Some(5), age: Some(Duration::from_millis(DAY_MS)) };
    let steps_after = |world: &mut World, kept, due_unix_ms, wall_ms| {
        let actor = ActorKey::of(&writer.address);
        world.feed(0, [begin(DueCut { actor, steps: 100, kept, due_unix_ms }, wall_ms)]);
        world.advance_ms(700);
        verify_actor(&world.sites[0].disk, &writer.address, u64::MAX).unwrap().steps
    };
    assert_eq!(steps_after(&mut world, kept, 0, 1_000), 5, "this starts the shard's clock");
    world.now += Duration::from_secs(2 * 60 * 60);
    // With this limit, every planned cut deletes steps. So the number of steps shows whether a cut was planned.
    let kept = KeptHistory { steps: Some(2), ..kept };
    assert_eq!(steps_after(&mut world, kept, DAY_MS, 9 * DAY_MS), 5, "only the wall clock is that far");
    assert_eq!(steps_after(&mut world, kept, DAY_MS / 24, 9 * DAY_MS), 2);
}

#[test]
fn a_replica_that_was_away_gets_the_log_with_the_cut() {
    let mut world = World::three();
    let mut writer = world.writer(0, "alice");
    write(&mut world, &mut writer, 0..3);
    world.crash(2);
    write(&mut world, &mut writer, 3..8);
    cut(&mut world, &writer);
    world.restart(2);
    world.advance_ms(4_000);
    assert_cut(&world, &writer);
}

#[test]
fn a_replica_that_was_away_gets_a_snapshot_after_the_cut() {
    let mut world = World::three_with(ReplicaLimits { kept_entries: 4, ..ReplicaLimits::default() });
    let mut writer = world.writer(0, "alice");
    write(&mut world, &mut writer, 0..3);
    world.crash(2);
    write(&mut world, &mut writer, 3..30);
    cut(&mut world, &writer);
    world.restart(2);
    world.advance_ms(4_000);
    assert_cut(&world, &writer);
}

/// Four nodes, of which the last is an isolated learner without any state. The second node has just crashed. Its tables
/// list steps that it got without their packs, because they were cut. The cut is only in its log.
fn with_unapplied_cut() -> (World, ActorWriter) {
    let limits = ReplicaLimits { message_bytes: 1, inflight: 1, ..ReplicaLimits::default() };
    let mut world = World::with(4, 1, limits);
    world.found();
    world.want(&[ME, OTHER, THIRD], ME);
    world.isolate(3);
    let voters = vec![ME, OTHER, THIRD, FOURTH];
    world.feed(0, [Event::Shard(ZERO, ShardEvent::SetTarget { voters, leader: ME })]);
    world.advance_ms(700);
    world.crash(1);
    let mut writer = world.writer(0, "alice");
    write(&mut world, &mut writer, 0..5);
    cut(&mut world, &writer);
    // After a restart, the packs of cut steps are no longer in memory.
    world.restart(0);
    world.restart(2);
    world.advance_ms(3_000);
    world.writes = false;
    world.restart(1);
    while world.steps(1, "alice") == 0 {
        world.advance_ms(500);
        world.finish(1);
    }
    // Without a pause, the rest of the log arrives before the tables are written again.
    world.writes = true;
    world.settle();
    world.crash(1);
    assert!(verify_actor(&world.sites[1].disk, &writer.address, u64::MAX).is_err(), "a pack is missing");
    (world, writer)
}

/// Makes the second node win an election in place of the first. Writes wait from then on, so it has committed nothing.
fn elect_second(world: &mut World) {
    world.crash(0);
    world.restart(1);
    world.restart(2);
    world.heal();
    world.writes = false;
    while world.replica(1).is_some_and(|status| status.leader != Some(OTHER)) {
        if let Some(site) = [1, 2].into_iter().find(|site| !world.sites[*site].writes.is_empty()) {
            world.finish(site);
        } else {
            world.now += Duration::from_millis(50);
            world.feed(1, [Event::Tick]);
        }
    }
}

/// Keeps the new leader from committing for a while: the disk of the third node stalls.
fn delay_first_commit(world: &mut World, ms: u64) {
    for _ in 0..ms / 10 {
        world.advance_ms(10);
        while let Some(site) = [1, 3].into_iter().find(|site| !world.sites[*site].writes.is_empty()) {
            world.finish(site);
        }
    }
    assert!(!world.leads(1));
    world.writes = true;
}

#[test]
fn a_new_leader_offers_no_snapshot_that_lacks_the_packs_of_cut_steps() {
    let (mut world, writer) = with_unapplied_cut();
    elect_second(&mut world);
    delay_first_commit(&mut world, 300);
    assert_eq!(world.replica(1).unwrap().offered, None);
    world.advance_ms(500);
    assert_eq!(world.steps(3, "alice"), 5);
    assert_eq!(verify_actor(&world.sites[3].disk, &writer.address, u64::MAX).unwrap().steps, 2);
}

#[test]
fn a_snapshot_from_before_the_first_commit_of_a_leader_is_replaced() {
    let (mut world, writer) = with_unapplied_cut();
    elect_second(&mut world);
    delay_first_commit(&mut world, 2_000);
    assert!(world.replica(1).unwrap().offered.is_some());
    world.advance_ms(3_000);
    assert_eq!(world.steps(3, "alice"), 5);
    assert_eq!(verify_actor(&world.sites[3].disk, &writer.address, u64::MAX).unwrap().steps, 2);
}
