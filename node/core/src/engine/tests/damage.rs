//! Replicas with damaged records: no node stops, no acknowledged step is lost, and an intact copy is used if there
//! is one.

use gritmesh_runtime::{Change, ShardId, Table};
use gritmesh_testkit::TableRows;

use super::world::{ActorWriter, ME, OTHER, Seen, THIRD, World, ZERO};
use crate::disk_tables;
use crate::engine::Event;
use crate::shard::ShardEvent;

const ALL: [gritmesh_runtime::NodeId; 3] = [ME, OTHER, THIRD];

/// Whether a row is a field of shard 0's replica. Field 1 is its identity, field 5 its configuration.
fn is_field(table: Table, key: &[u8], field: u8) -> bool {
    table == disk_tables::REPLICA && key == [0, 0, 0, 0, field]
}

/// The rows of a disk, without the promises of damaged replicas never to vote again.
fn rows(world: &World, site: usize) -> TableRows {
    let mut rows = world.sites[site].disk.rows();
    rows.retain(|(table, key), _| !is_field(*table, key, 7));
    rows
}

fn is_log(table: Table, _: &[u8]) -> bool {
    table == disk_tables::LOG
}

fn id(world: &World, site: usize) -> Option<gritmesh_sharding::ReplicaId> {
    world.replica(site).map(|status| status.replica)
}

fn quarantined(world: &World, site: usize) -> bool {
    world.sites[site].engine.quarantined().any(|shard| shard == ZERO)
}

/// The site starts without links, because the others would end its quarantine at once.
#[track_caller]
fn restart_into_quarantine(world: &mut World, site: usize) {
    world.isolate(site);
    world.restart(site);
    assert!(quarantined(world, site));
    world.heal();
}

fn is_fatal(seen: &Seen) -> bool {
    matches!(seen, Seen::Fatal(_))
}

/// A shard with some steps on three nodes, led by the first.
fn written() -> (World, ActorWriter) {
    let mut world = World::three();
    let mut writer = world.writer(0, "alice");
    for step in 0..10 {
        world.commit(0, &mut writer, &[step]);
    }
    // The tables are written a little later than the log.
    world.advance_ms(1_000);
    (world, writer)
}

/// Checks that the site has a new replica with a new id and all steps.
#[track_caller]
fn is_replaced(world: &mut World, site: usize, before: gritmesh_sharding::ReplicaId) {
    world.want(&ALL, world.table.shards()[0].leader.unwrap_or(ME));
    world.advance_ms(1_000);
    assert!(!world.take(site).iter().any(is_fatal));
    assert!(!quarantined(world, site));
    assert!(id(world, site).is_some_and(|id| id != before), "it is a new replica");
    let leader = world.leader().expect("the shard is served");
    assert_eq!(world.voters(leader), ALL);
    let counts = [0, 1, 2].map(|site| world.steps(site, "alice"));
    assert_eq!(counts, [counts[0]; 3]);
    assert!(counts[0] >= 10);
}

#[test]
fn a_follower_with_a_damaged_log_is_replaced() {
    let (mut world, _) = written();
    let before = id(&world, 2).unwrap();
    world.crash(2);
    world.sites[2].disk.damage(is_log);
    let rows_before = rows(&world, 2);
    world.isolate(2);
    world.restart(2);
    world.advance_ms(3_000);
    assert!(quarantined(&world, 2) && !world.take(2).iter().any(is_fatal));
    assert_eq!(rows(&world, 2), rows_before, "no record is removed before a new replica exists");
    world.heal();
    is_replaced(&mut world, 2, before);
}

#[test]
fn a_replica_with_any_damaged_field_is_replaced() {
    for (field, noticed) in (1..=5).flat_map(|field| [(field, true), (field, false)]) {
        let (mut world, _) = written();
        let before = id(&world, 2).unwrap();
        world.crash(2);
        match noticed {
            true => world.sites[2].disk.damage(|table, key| is_field(table, key, field)),
            false => world.sites[2].disk.flip(disk_tables::REPLICA, &[0, 0, 0, 0, field]),
        }
        restart_into_quarantine(&mut world, 2);
        is_replaced(&mut world, 2, before);
    }
}

#[test]
fn a_replica_that_lost_its_id_learns_it_from_its_leader() {
    let (mut world, _) = written();
    let before = id(&world, 2).unwrap();
    world.crash(2);
    world.sites[2].disk.damage(|table, key| is_field(table, key, 1) || is_field(table, key, 5));
    world.restart(2);
    assert!(quarantined(&world, 2));
    is_replaced(&mut world, 2, before);
}

/// The node was removed and added again, so it also has a tombstone. The tombstone is damaged too.
#[test]
fn a_replica_that_lost_its_id_and_its_tombstone_sends_nothing() {
    let (mut world, mut writer) = written();
    world.want(&[ME, OTHER], ME);
    world.advance_ms(6_000);
    world.want(&ALL, ME);
    world.crash(2);
    world.sites[2].disk.damage(|table, key| [1, 5, 6].iter().any(|field| is_field(table, key, *field)));
    let rows_before = rows(&world, 2);
    world.restart(2);
    world.sites[2].frames.clear();
    world.advance_ms(3_000);
    assert!(quarantined(&world, 2) && world.sites[2].frames.is_empty());
    assert!(!world.take(2).iter().any(is_fatal));
    assert_eq!(rows(&world, 2), rows_before);
    let results = world.commit(0, &mut writer, b"more");
    world.advance_ms(100);
    assert_eq!(*results.lock(), [Ok(())], "the other two replicas continue");
}

#[test]
fn a_damaged_tombstone_costs_one_replica_id() {
    let (mut world, _) = written();
    let before = id(&world, 2).unwrap();
    world.want(&[ME, OTHER], ME);
    world.advance_ms(6_000);
    assert_eq!(id(&world, 2), None);
    world.crash(2);
    world.sites[2].disk.damage(|table, key| is_field(table, key, 6));
    world.restart(2);
    is_replaced(&mut world, 2, before);
}

/// The node has reported the loss of a replica that it never started. Then damage erases that replica's id.
#[test]
fn a_damaged_tombstone_and_a_damaged_promise_cost_only_replica_ids() {
    let (mut world, _) = written();
    let before = id(&world, 2).unwrap();
    world.want(&[ME, OTHER], ME);
    world.advance_ms(6_000);
    world.crash(2);
    world.sites[2].disk.flip(disk_tables::REPLICA, &[0, 0, 0, 0, 6]);
    world.sites[2].disk.apply(&[Change::put(disk_tables::REPLICA, [0, 0, 0, 0, 7], &b"no record"[..])]);
    world.restart(2);
    assert!(quarantined(&world, 2));
    is_replaced(&mut world, 2, before);
}

#[test]
fn a_leader_with_damaged_records_is_replaced() {
    let (mut world, _) = written();
    let before = id(&world, 0).unwrap();
    world.crash(0);
    world.sites[0].disk.damage(is_log);
    world.restart(0);
    for site in [1, 2] {
        world.feed(site, [Event::PeerDown(ME)]);
    }
    world.sites[0].frames.clear();
    world.advance_ms(3_000);
    assert!(world.leader().is_some_and(|leader| leader != 0), "the others elect a leader");
    is_replaced(&mut world, 0, before);
}

/// An entry cannot be applied because a row that it depends on is damaged.
#[test]
fn damage_found_while_running_affects_only_its_replica() {
    for site in [1, 2] {
        let (mut world, _) = written();
        let before = id(&world, site).unwrap();
        // After a restart, the rows are no longer in memory and must be read from the disk.
        world.restart(site);
        world.advance_ms(1_000);
        assert_eq!(id(&world, site), Some(before));
        world.sites[site].disk.damage(|table, _| table == disk_tables::HEAD);
        let leader = world.leader().unwrap();
        let mut writer = world.writer(leader, "alice");
        let results = world.commit(leader, &mut writer, b"more");
        world.advance_ms(50);
        assert_eq!(*results.lock(), [Ok(())]);
        world.advance_ms(1_000);
        is_replaced(&mut world, site, before);
    }
}

#[test]
fn a_leader_that_finds_damage_loses_its_leadership() {
    let (mut world, _) = written();
    let before = id(&world, 0).unwrap();
    world.feed(0, [Event::Shard(ZERO, ShardEvent::RecordsDamaged("a head".into()))]);
    assert!(quarantined(&world, 0));
    world.advance_ms(3_000);
    assert!(world.leader().is_some_and(|leader| leader != 0));
    is_replaced(&mut world, 0, before);
}

#[test]
fn a_new_replica_serves_only_after_the_actors_of_the_damaged_one_have_left_memory() {
    let (mut world, _) = written();
    let before = id(&world, 0).unwrap();
    world.evicts = false;
    world.feed(0, [Event::Shard(ZERO, ShardEvent::RecordsDamaged("a head".into()))]);
    world.evicts = true;
    world.advance_ms(3_000);
    world.want(&ALL, OTHER);
    world.feed(1, [Event::Shard(ZERO, ShardEvent::SetTarget { voters: ALL.to_vec(), leader: ME })]);
    world.advance_ms(2_000);
    assert!(world.leads(0) && id(&world, 0) != Some(before));
    let serves = |world: &World| world.sites[0].engine.shards_here().iter().any(|(_, here)| here.serves);
    assert!(!serves(&world));
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Evicted)]);
    world.advance_ms(1_000);
    assert!(serves(&world));
}

#[test]
fn a_single_node_serves_its_other_shards_and_keeps_the_damaged_records() {
    let mut world = World::alone(2);
    let mut writer = world.writer_in(ZERO);
    world.commit(0, &mut writer, b"1");
    world.crash(0);
    world.sites[0].disk.damage(|table, key| is_log(table, key) && key[..4] == [0, 0, 0, 0]);
    let rows_of_zero = |world: &World| {
        let rows = world.sites[0].disk.rows();
        rows.into_iter().filter(|((_, key), _)| key[..4] == [0, 0, 0, 0]).collect::<Vec<_>>()
    };
    let before = rows_of_zero(&world);
    world.restart(0);
    world.advance_ms(5_000);
    assert!(!world.take(0).iter().any(is_fatal) && quarantined(&world, 0));
    let shards = world.sites[0].engine.shards_here();
    assert!(shards.iter().all(|(shard, here)| *shard == ShardId(1) && here.serves) && shards.len() == 1);
    let shards = world.table.shards().to_vec();
    world.feed(0, [Event::FoundCluster(shards)]);
    assert_eq!(
        rows_of_zero(&world),
        before,
        "founding the cluster again does not replace the damaged replica"
    );
}

#[test]
fn a_sole_voter_continues_with_damaged_records() {
    let mut world = World::alone(1);
    world.feed(0, [Event::Shard(ZERO, ShardEvent::RecordsDamaged("a head".into()))]);
    assert!(!quarantined(&world, 0) && world.leader() == Some(0));
}

/// A shard that grows from one voter to three. All have applied the joint configuration, and further writes wait.
fn growing() -> World {
    let mut world = World::new(3, 1);
    world.found();
    world.commit(0, &mut world.writer(0, "alice"), b"1");
    world.writes = false;
    world.feed(0, [Event::Shard(ZERO, ShardEvent::SetTarget { voters: ALL.to_vec(), leader: ME })]);
    while !(0..3).all(|site| world.replica(site).is_some_and(|status| status.config.joint)) {
        match world.sites.iter().rposition(|site| !site.writes.is_empty()) {
            Some(site) => world.finish(site),
            None => world.advance_ms(10),
        }
    }
    world
}

#[test]
fn the_only_old_voter_continues_with_damaged_records_until_others_can_replace_it() {
    let mut world = growing();
    let before = id(&world, 0).unwrap();
    let damage = || [Event::Shard(ZERO, ShardEvent::RecordsDamaged("a head".into()))];
    world.feed(0, damage());
    world.writes = true;
    world.advance_ms(3_000);
    assert_eq!(world.leader(), Some(0));
    world.feed(0, damage());
    world.advance_ms(3_000);
    world.want(&ALL, OTHER);
    assert!(id(&world, 0).is_some_and(|id| id != before), "it is a new replica");
    assert_eq!(world.steps(0, "alice"), 1);
}

/// The old voter has committed alone until it applied the joint configuration. The others cannot know that they
/// have all these entries.
#[test]
fn new_voters_do_not_continue_without_the_only_old_voter() {
    let mut world = growing();
    world.crash(0);
    world.sites[0].disk.damage(is_log);
    let before = rows(&world, 0);
    world.writes = true;
    world.restart(0);
    world.advance_ms(10_000);
    assert_eq!((world.leader(), rows(&world, 0)), (None, before));
}

#[test]
fn no_records_are_removed_if_all_replicas_are_damaged() {
    let (mut world, _) = written();
    let sites = [0, 1, 2];
    sites.iter().for_each(|site| world.crash(*site));
    sites.iter().for_each(|site| world.sites[*site].disk.damage(is_log));
    let before = sites.map(|site| rows(&world, site));
    sites.iter().for_each(|site| world.restart(*site));
    world.advance_ms(10_000);
    assert_eq!(world.leader(), None);
    assert_eq!(sites.map(|site| rows(&world, site)), before);
    assert!(sites.into_iter().all(|site| !world.take(site).iter().any(is_fatal)));
}

/// The damage must be found before the replica can send the pack to another replica.
#[test]
fn a_flipped_bit_in_a_pack_of_the_log_is_found_at_startup() {
    let (mut world, writer) = written();
    let before = id(&world, 1).unwrap();
    let head = gritmesh_shard::head(&world.sites[1].disk, &writer.address).unwrap().unwrap();
    let key = [&writer.address.token().0.to_be_bytes()[..], head.id.as_bytes()].concat();
    world.crash(1);
    world.sites[1].disk.flip(disk_tables::OBJECT, &key);
    restart_into_quarantine(&mut world, 1);
    is_replaced(&mut world, 1, before);
}

/// A shard on two nodes, led by the first.
fn on_two() -> World {
    let (mut world, _) = written();
    world.want(&[ME, OTHER], ME);
    world.advance_ms(1_000);
    world
}

/// With two voters, a majority normally needs both. The intact voter must still be able to replace the
/// damaged one.
#[test]
fn either_of_two_voters_can_be_replaced() {
    let damages: [fn(Table, &[u8]) -> bool; 3] = [
        is_log,
        |table, key| is_field(table, key, 2),
        |table, key| is_field(table, key, 1) || is_field(table, key, 5),
    ];
    for (site, damage) in [0, 1].into_iter().flat_map(|site| damages.map(|damage| (site, damage))) {
        let mut world = on_two();
        let before = id(&world, site).unwrap();
        world.crash(site);
        world.sites[site].disk.damage(damage);
        restart_into_quarantine(&mut world, site);
        world.feed(1 - site, [Event::PeerDown(ALL[site])]);
        world.advance_ms(10_000);
        assert_eq!(world.leader(), Some(1 - site), "the intact replica continues");
        is_replaced(&mut world, site, before);
    }
}

#[test]
fn no_records_are_removed_if_both_voters_are_damaged() {
    let mut world = on_two();
    let sites = [0, 1];
    sites.iter().for_each(|site| world.crash(*site));
    sites.iter().for_each(|site| world.sites[*site].disk.damage(is_log));
    let before = sites.map(|site| rows(&world, site));
    sites.iter().for_each(|site| world.restart(*site));
    world.advance_ms(10_000);
    assert_eq!(world.leader(), None);
    assert_eq!(sites.map(|site| rows(&world, site)), before);
}

/// The records are intact after the restart. But the other members may already have acted on the report that
/// the replica is lost.
#[test]
fn a_replica_that_reported_itself_lost_stays_in_quarantine() {
    let (mut world, _) = written();
    let before = id(&world, 2).unwrap();
    world.isolate(2);
    world.feed(2, [Event::Shard(ZERO, ShardEvent::RecordsDamaged("a head".into()))]);
    world.advance_ms(3_000);
    world.crash(2);
    world.restart(2);
    assert!(quarantined(&world, 2));
    world.crash(2);
    world.sites[2].disk.damage(|table, key| is_field(table, key, 7));
    world.restart(2);
    assert!(quarantined(&world, 2), "even if the promise is unreadable");
    world.heal();
    is_replaced(&mut world, 2, before);
    world.crash(2);
    world.restart(2);
    assert!(!quarantined(&world, 2) && id(&world, 2) != Some(before));
}

#[test]
fn the_promise_is_on_the_disk_before_members_are_notified() {
    let (mut world, _) = written();
    world.writes = false;
    world.sites[2].frames.clear();
    world.feed(2, [Event::Shard(ZERO, ShardEvent::RecordsDamaged("a head".into()))]);
    world.advance_ms(3_000);
    assert!(quarantined(&world, 2) && world.sites[2].frames.is_empty());
    world.writes = true;
    world.advance_ms(3_000);
    assert!(!world.sites[2].frames.is_empty());
}
