//! Format levels: the replicas of an older release stand aside, and continue after its upgrade.

use gritmesh_shard::{Command, stored_level};
use gritmesh_sharding::SnapshotMeta;

use super::world::{ME, OTHER, Results, Seen, THIRD, World, ZERO, on_commit};
use crate::disk_tables;
use crate::engine::Event;
use crate::shard::{Commit, ShardEvent};

const ALL: [gritmesh_runtime::NodeId; 3] = [ME, OTHER, THIRD];

/// Starts a node with a release that supports formats up to this level.
fn start(world: &mut World, site: usize, format_level: u8) {
    world.crash(site);
    world.sites[site].format_level = format_level;
    world.restart(site);
    world.advance_ms(3_000);
}

/// A shard with some steps, led by the first of three nodes. The nodes support these format levels, but the
/// shard still has level 1.
fn upgraded(levels: [u8; 3]) -> World {
    let mut world = World::three();
    let mut writer = world.writer(0, "alice");
    world.commit(0, &mut writer, b"a");
    for (site, level) in levels.into_iter().enumerate() {
        start(&mut world, site, level);
    }
    world.want(&ALL, ME);
    world
}

/// Raises the level of the shard, which the first node leads.
fn raise(world: &mut World, level: u8) -> Results {
    let (on_commit, results) = on_commit();
    let commit = Commit::of(Command::SetLevel { level }, Some(on_commit));
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Commit(commit))]);
    world.advance_ms(1_000);
    results
}

fn level(world: &World, site: usize) -> u8 {
    stored_level(&world.sites[site].disk, ZERO).unwrap()
}

#[track_caller]
fn stands_aside(world: &mut World, site: usize) {
    let engine = &world.sites[site].engine;
    assert_eq!((engine.standing_aside(), engine.quarantined().count()), (1, 0));
    assert!(!world.take(site).iter().any(|seen| matches!(seen, Seen::Fatal(_))));
    let mut writer = world.writer(0, "alice");
    let results = world.commit(0, &mut writer, b"b");
    world.advance_ms(100);
    assert_eq!(*results.lock(), [Ok(())], "the other two replicas continue");
}

/// Checks that the replica `before` continues, and gets all log entries that it has missed.
#[track_caller]
fn continues(world: &mut World, site: usize, before: gritmesh_sharding::ReplicaId) {
    start(world, site, 2);
    assert_eq!(world.sites[site].engine.standing_aside(), 0);
    assert_eq!(world.replica(site).map(|status| status.replica), Some(before));
    assert_eq!([0, 1, 2].map(|site| (world.steps(site, "alice"), level(world, site))), [(2, 2); 3]);
}

#[test]
fn a_replica_that_meets_a_newer_level_in_its_log_stands_aside_until_its_node_is_upgraded() {
    let mut world = upgraded([2, 2, 1]);
    let before = world.replica(2).unwrap().replica;
    assert_eq!(*raise(&mut world, 2).lock(), [Ok(())]);
    assert_eq!([0, 1, 2].map(|site| level(&world, site)), [2, 2, 1]);
    stands_aside(&mut world, 2);
    continues(&mut world, 2, before);
}

#[test]
fn a_replica_that_stands_aside_before_the_first_routes_leaves_rows_that_match_its_log() {
    let mut world = upgraded([2, 2, 1]);
    world.gossips = false;
    world.crash(2);
    world.restart_without_routes(2);
    world.advance_ms(3_000);
    let applied = |world: &World| SnapshotMeta::read(&world.sites[2].disk, ZERO).unwrap().unwrap().index;
    let before = applied(&world);
    let mut writer = world.writer(0, "alice");
    world.commit(0, &mut writer, b"b");
    raise(&mut world, 2);
    assert_eq!(world.sites[2].engine.standing_aside(), 1);
    assert_eq!(world.steps(2, "alice") > 1, applied(&world) > before);
}

#[test]
fn a_node_that_goes_back_to_an_older_release_leaves_its_records_as_they_are() {
    let mut world = upgraded([2, 2, 2]);
    raise(&mut world, 2);
    let before = world.replica(2).unwrap().replica;
    let rows = world.sites[2].disk.rows();
    start(&mut world, 2, 1);
    stands_aside(&mut world, 2);
    assert_eq!(world.sites[2].disk.rows(), rows);
    continues(&mut world, 2, before);
}

#[test]
fn a_level_is_never_lowered_and_new_replicas_learn_it() {
    let mut world = upgraded([3, 3, 3]);
    for level in [3, 2] {
        assert_eq!(*raise(&mut world, level).lock(), [Ok(())]);
    }
    world.want(&[ME, OTHER], ME);
    world.advance_ms(6_000);
    assert_eq!([0, 1, 2].map(|site| level(&world, site)), [3, 3, 1]);
    world.want(&ALL, ME);
    world.advance_ms(1_000);
    assert_eq!(level(&world, 2), 3);
}

#[test]
fn an_older_release_restarts_without_reading_the_log_behind_a_newer_level() {
    let mut world = upgraded([2, 2, 2]);
    let (before, known) = (world.replica(2).unwrap().replica, world.sites[2].disk.rows());
    world.crash(2);
    raise(&mut world, 2);
    let mut writer = world.writer(0, "alice");
    world.commit(0, &mut writer, b"b");
    start(&mut world, 2, 1);
    let rows = world.sites[2].disk.rows().into_keys();
    let newer: Vec<_> = rows.filter(|row| row.0 == disk_tables::OBJECT && !known.contains_key(row)).collect();
    assert!(!newer.is_empty(), "the log has the step behind the new level");
    // Objects of a newer format look damaged to this release, so the test flips a bit in each of them.
    let flip = |world: &World| newer.iter().for_each(|(table, key)| world.sites[2].disk.flip(*table, key));
    flip(&world);
    start(&mut world, 2, 1);
    let engine = &world.sites[2].engine;
    assert_eq!((engine.standing_aside(), engine.quarantined().count()), (1, 0));
    flip(&world);
    continues(&mut world, 2, before);
}
