//! Tests the state after a crash and a restart.

use gritmesh_shard::verify_actor;
use gritmesh_sharding::ReplicaLimits;
use gritmesh_testkit::MemoryDisk;

use super::world::{ME, OTHER, Seen, THIRD, World, ZERO};
use crate::disk_tables;
use crate::engine::Event;
use crate::shard::ShardEvent;

/// Copies of an engine's disk after each batch, with the number of steps acknowledged by then.
fn history() -> Vec<(MemoryDisk, usize)> {
    let mut world = World::new(1, 2);
    world.writes = false;
    world.found();
    let mut images = vec![(world.sites[0].disk.copy(), 0)];
    let (mut writer, mut callbacks) = (None, Vec::new());
    for round in 0..40 {
        if !world.sites[0].writes.is_empty() {
            world.finish(0);
            let acknowledged = callbacks
                .iter()
                .filter(|on_commit: &&super::world::Results| *on_commit.lock() == [Ok(())])
                .count();
            images.push((world.sites[0].disk.copy(), acknowledged));
        }
        let actor_writer = match &mut writer {
            None if world.leader().is_some() => writer.insert(world.writer_in(ZERO)),
            None => continue,
            Some(actor_writer) => actor_writer,
        };
        if round < 30 {
            callbacks.push(world.commit(0, actor_writer, &[round]));
        }
    }
    assert!(callbacks.len() > 20 && callbacks.iter().all(|on_commit| *on_commit.lock() == [Ok(())]));
    images
}

#[test]
fn acknowledged_steps_survive_a_crash_at_any_batch() {
    let mut founded = 0;
    for (number, (disk, acknowledged)) in history().into_iter().enumerate() {
        let mut world = World::new(1, 2);
        world.sites[0].disk = disk;
        world.restart(0);
        let seen = world.take(0);
        assert!(!seen.iter().any(|seen| matches!(seen, Seen::Fatal(_))), "batch {number}: {seen:?}");
        if world.leader().is_none() {
            assert_eq!(acknowledged, 0);
            continue;
        }
        founded += 1;
        let mut writer = world.writer_in(ZERO);
        let id = writer.address.id().to_owned();
        let steps = world.steps(0, &id);
        assert!(steps >= acknowledged as u64, "batch {number}: {steps} steps, {acknowledged} acknowledged");
        let again = world.commit(0, &mut writer, b"again");
        assert_eq!(*again.lock(), [Ok(())], "batch {number}");
        world.advance_ms(500);
        assert_eq!(world.steps(0, &id), steps + 1);
    }
    assert!(founded > 20);
}

/// Copies of the disk of a leader that compacts its log as early as possible. If the followers `are_late`,
/// they acknowledge entries only while the leader writes its tables.
fn cut_early(are_late: bool) -> Vec<MemoryDisk> {
    let limits = ReplicaLimits { kept_entries: 0, cut_entries: 1, ..ReplicaLimits::default() };
    let mut world = World::three_with(limits);
    world.writes = false;
    let (mut writer, mut images) = (world.writer(0, "alice"), Vec::new());
    let mut lead = |world: &mut World| {
        if !world.sites[0].writes.is_empty() {
            world.finish(0);
            images.push(world.sites[0].disk.copy());
        }
    };
    let follow = |world: &mut World| {
        for follower in [1, 2] {
            while !world.sites[follower].writes.is_empty() {
                world.finish(follower);
            }
        }
    };
    for round in 0..120 {
        world.commit(0, &mut writer, &[round]);
        if are_late {
            lead(&mut world);
        }
        for _ in 0..10 {
            world.advance_ms(10);
            if !are_late {
                follow(&mut world);
            }
        }
        follow(&mut world);
        lead(&mut world);
    }
    assert!(
        world.steps(0, "alice") > 50 && images.last().unwrap().rows_of(disk_tables::LOG) < 50,
        "the log was compacted"
    );
    images
}

#[test]
fn each_step_is_in_the_log_or_in_the_tables_after_compaction() {
    for are_late in [false, true] {
        for (number, disk) in cut_early(are_late).into_iter().enumerate() {
            let mut world = World::new(1, 1);
            world.sites[0].disk = disk;
            world.restart(0);
            assert_eq!(world.sites[0].engine.quarantined().count(), 0, "late: {are_late}, batch {number}");
            assert!(world.replica(0).is_some(), "late: {are_late}, batch {number}");
        }
    }
}

#[test]
fn founding_a_cluster_continues_after_a_crash() {
    for completed in 0..2 {
        let mut world = World::new(1, 3);
        world.writes = false;
        world.found();
        (0..completed).for_each(|_| world.finish(0));
        world.crash(0);
        world.writes = true;
        world.restart(0);
        let shards = world.table.shards().to_vec();
        world.feed(0, [Event::FoundCluster(shards)]);
        assert!(world.take(0).contains(&Seen::Founded), "after {completed} batches");
        assert_eq!(world.sites[0].engine.shards_here().iter().filter(|(_, here)| here.serves).count(), 3);
    }
}

#[test]
fn founding_is_reported_only_when_it_is_durable() {
    let mut world = World::new(1, 3);
    world.writes = false;
    world.found();
    assert!(!world.take(0).contains(&Seen::Founded));
    let (_, batch) = &world.sites[0].writes[0];
    assert!(batch.sync);
    world.finish(0);
    assert!(world.take(0).contains(&Seen::Founded));
}

#[test]
fn restored_shards_are_served_once_their_token_ranges_are_known() {
    let mut world = World::alone(2);
    world.crash(0);
    let routes = world.routes();
    world.gossips = false;
    world.restart_without_routes(0);
    assert_eq!((world.leads(0), world.leader()), (true, None));
    world.feed(0, [Event::Routes(routes)]);
    assert_eq!(world.leader(), Some(0));
}

/// Three nodes with one actor. The third has restarted, and has lost its replica before it has learned the routes.
fn removed_without_routes() -> World {
    let mut world = World::three();
    let mut alice = world.writer(0, "alice");
    world.commit(0, &mut alice, b"one");
    world.advance_ms(700);
    assert_eq!(world.steps(2, "alice"), 1);
    world.gossips = false;
    world.restart_without_routes(2);
    world.want(&[ME, OTHER], ME);
    world.advance_ms(6_000);
    assert!(world.take(2).contains(&Seen::Holds(ZERO, false)));
    world
}

#[test]
fn a_replica_that_is_removed_before_the_routes_arrive_leaves_no_rows() {
    for restarts in [false, true] {
        let mut world = removed_without_routes();
        if restarts {
            world.restart_without_routes(2);
        }
        world.publish();
        world.advance_ms(700);
        let mut rows = world.sites[2].disk.rows().into_keys();
        assert_eq!(rows.find(|(table, _)| disk_tables::OF_ACTORS.contains(table)), None);
    }
}

#[test]
fn no_replica_joins_beside_the_rows_of_a_removed_one() {
    let mut world = removed_without_routes();
    let voters = vec![ME, OTHER, THIRD];
    world.feed(0, [Event::Shard(ZERO, ShardEvent::SetTarget { voters: voters.clone(), leader: ME })]);
    world.advance_ms(500);
    assert!(world.replica(2).is_none());
    world.gossips = true;
    world.publish();
    world.want(&voters, ME);
    world.advance_ms(700);
    let alice = world.writer(0, "alice").address;
    assert!(verify_actor(&world.sites[2].disk, &alice, u64::MAX).unwrap().is_whole);
}
