//! Episodes with replicas whose records are damaged.

use gritmesh_runtime::{ShardId, Table};
use gritmesh_sharding::ReplicaId;
use gritmesh_testkit::{TableRows, pick};

use super::bench::{Bench, ms};
use super::ending::finish;
use super::removals::remove;
use super::site::Queue;
use super::steps::{Actor, fill, new_address};
use crate::disk_tables;
use crate::engine::Event;
use crate::shard::ShardEvent;

/// The fields of a replica's records that the episodes name. The first five describe a running replica.
const CONFIG: u8 = 5;
const TOMBSTONE: u8 = 6;
const PROMISE: u8 = 7;

fn field_key(bench: &Bench, field: u8) -> Vec<u8> {
    [&bench.shard.0.to_be_bytes()[..], &[field]].concat()
}

/// Damages a field of a replica, so that either the disk or the replica notices it.
fn damage_field(bench: &mut Bench, node: usize, field: u8) {
    let damaged = field_key(bench, field);
    match bench.rng.chance(0.5) {
        true => bench.disk(node).damage(|table, key| table == disk_tables::REPLICA && key == damaged),
        false => bench.disk(node).flip(disk_tables::REPLICA, &damaged),
    }
}

fn damage_log(bench: &Bench, node: usize) {
    let prefix = bench.shard.0.to_be_bytes();
    bench.disk(node).damage(|table, key| table == disk_tables::LOG && key.starts_with(&prefix));
}

/// The log and the other records of a replica, except for its promise never to vote again.
fn records(bench: &Bench, node: usize) -> TableRows {
    let (mut rows, promise) = (bench.disk(node).rows(), field_key(bench, PROMISE));
    let is_record = |table: Table| table == disk_tables::LOG || table == disk_tables::REPLICA;
    rows.retain(|(table, key), _| is_record(*table) && key.starts_with(&promise[..4]) && *key != promise);
    rows
}

pub(super) fn is_quarantined(bench: &Bench, node: usize) -> bool {
    bench.engine(node).quarantined().any(|shard| shard == bench.shard)
}

/// Ends an episode in which a node must get a new replica.
pub(super) fn finish_replaced(bench: &mut Bench, node: usize, before: Option<ReplicaId>) {
    finish(bench, &[0, 1, 2]);
    assert!(!is_quarantined(bench, node), "node {node} keeps a damaged replica beside the new one");
    assert_ne!(bench.replica_id(node), before, "the damaged replica on node {node} continues");
}

/// A replica that starts with damaged records keeps them until it is replaced. It repeats its report until then.
pub(super) fn at_start(bench: &mut Bench) {
    let voters = pick(&mut bench.rng, &[2, 3, 3]);
    bench.found(voters);
    fill(bench, 0, 2);
    let (node, field) =
        (bench.rng.below(voters as u64) as usize, pick(&mut bench.rng, &[0, 0, 1, 2, 3, 4, 5]));
    let before = bench.replica_id(node);
    bench.set_target(&[]);
    bench.advance(ms(3_000));
    // Nothing wakes a hibernating leader when a follower restarts unnoticed.
    match node {
        0 => bench.crash(node),
        _ => bench.sites[node].crash(),
    }
    match field {
        0 => damage_log(bench, node),
        _ => damage_field(bench, node, field),
    }
    let kept = records(bench, node);
    bench.isolated.insert(node);
    bench.start(node);
    bench.advance(ms(2_500));
    assert!(is_quarantined(bench, node), "the damage of field {field} is not noticed");
    assert!(records(bench, node) == kept, "a damaged replica loses its records before it is replaced");
    bench.isolated.clear();
    if field == 0 {
        let is_without = |bench: &Bench, other| {
            bench.serves(other)
                && bench.replica(other).is_some_and(|it| it.status.config.members.len() < voters)
        };
        bench.wait("a damaged voter is removed", 20_000, |bench| {
            (0..voters).any(|other| is_without(bench, other))
        });
    }
    finish_replaced(bench, node, before);
}

/// A replica that finds damage sends nothing before its promise is on the disk, and keeps that promise after a restart.
/// Its successor on the same node serves only after the old actors have left memory.
pub(super) fn while_running(bench: &mut Bench) {
    bench.found(3);
    let mut actor = Actor::create(bench, 0);
    actor.write(bench, 1);
    bench.advance(ms(300));
    let node = pick(&mut bench.rng, &[0, 0, 1, 2]);
    let before = bench.replica_id(node);
    if node != 0 && bench.rng.chance(0.5) {
        // After a restart, the head that the next entry needs must be read from the disk.
        bench.start(node);
        bench.disk(node).damage(|table, _| table == disk_tables::HEAD);
        bench.set_target(&[]);
        actor.write(bench, 1);
        bench.wait("a damaged head is noticed", 5_000, |bench| bench.sites[node].was_quarantined);
        return finish_replaced(bench, node, before);
    }
    bench.set_target(&[]);
    bench.hold(node, Queue::Batch);
    bench.hold(node, Queue::Eviction);
    let frames = bench.sites[node].frames;
    bench.tell_shard(node, ShardEvent::RecordsDamaged("a fault".to_owned()));
    bench.advance(ms(2_500));
    assert_eq!(bench.sites[node].frames, frames, "a damaged replica sends before its promise is on the disk");
    let restarts = bench.rng.chance(0.5);
    // The others would end the quarantine before the restart.
    bench.isolated.extend(restarts.then_some(node));
    bench.release(node, Queue::Batch);
    assert!(
        bench.sites[node].frames > frames,
        "a damaged replica does not report once its promise is on the disk"
    );
    if restarts {
        bench.start(node);
        assert!(is_quarantined(bench, node), "a replica that has promised silence runs after a restart");
        bench.isolated.clear();
    } else if node == 0 {
        bench.move_to(&[1, 0, 2]);
        bench.set_target(&[0, 1, 2]);
        bench.advance(ms(3_000));
        assert!(!bench.serves(0), "a new replica serves beside the actors of a damaged one");
    }
    finish_replaced(bench, node, before);
}

/// A replica that cannot apply an entry drops only its own writes. Another shard in the same batch loses nothing.
pub(super) fn beside_other_shard(bench: &mut Bench) {
    bench.found(3);
    let shard = bench.shard;
    bench.shard = ShardId(1 - shard.0);
    bench.move_to(&[0, 1, 2]);
    bench.advance(ms(300));
    bench.shard = shard;
    let (node, address) = (pick(&mut bench.rng, &[1, 2]), new_address(bench, false));
    let (mut actor, mut neighbour) = (Actor::create(bench, 0), Actor::load(bench, 0, address));
    actor.write(bench, 1);
    neighbour.write(bench, 1);
    bench.advance(ms(300));
    bench.start(node);
    bench.advance(ms(300));
    let (before, token) = (bench.replica_id(node), actor.address.token().0.to_be_bytes());
    bench.disk(node).damage(|table, key| table == disk_tables::HEAD && key.starts_with(&token));
    bench.set_target(&[]);
    bench.hold(node, Queue::Batch);
    let earlier = bench.rng.below(3);
    neighbour.write(bench, earlier);
    actor.write(bench, 1);
    for _ in 0..3 {
        neighbour.write(bench, 1);
        // A heartbeat tells the follower to apply the entry, while the neighbour's records wait in the next batch.
        bench.advance(ms(150));
        bench.work_on(node, Queue::Batch);
    }
    bench.release(node, Queue::Batch);
    bench.wait("a damaged head is noticed", 5_000, |bench| bench.sites[node].was_quarantined);
    bench.advance(ms(300));
    bench.start(node);
    let is_spared = bench.engine(node).quarantined().all(|damaged| damaged == shard);
    assert!(is_spared, "a damaged replica takes records of another shard with it");
    bench.advance(ms(300));
    finish_replaced(bench, node, before);
}

/// A replica that cannot apply an entry records nothing as applied that follows it, such as a change of the members.
pub(super) fn before_change(bench: &mut Bench) {
    bench.found(3);
    let (node, mut actor) = (pick(&mut bench.rng, &[1, 2]), Actor::create(bench, 0));
    actor.write(bench, 1);
    bench.advance(ms(600));
    let before = bench.replica_id(node);
    let members =
        |bench: &Bench| records(bench, node).remove(&(disk_tables::REPLICA, field_key(bench, CONFIG)));
    let kept = members(bench);
    bench.crash(node);
    actor.write(bench, 1);
    bench.set_target(&[0, 1, 2, 3]);
    bench.advance(ms(300));
    bench.set_target(&[]);
    bench.disk(node).damage(|table, _| table == disk_tables::HEAD);
    // The others would end the quarantine before the episode looks.
    bench.hold(node, Queue::Log);
    bench.start(node);
    bench.sites[node].held.clear();
    bench.interrupt_when("a damaged head is noticed", |bench| bench.sites[node].was_quarantined);
    bench.isolated.insert(node);
    bench.advance(ms(600));
    assert!(members(bench) == kept, "a replica records a change that follows an entry it has not applied");
    finish_replaced(bench, node, before);
}

/// The report of a damaged replica says that its disk is full. The bench checks that mark in every frame.
pub(super) fn on_full_disk(bench: &mut Bench) {
    bench.found(3);
    fill(bench, 0, 1);
    bench.advance(ms(300));
    let node = pick(&mut bench.rng, &[1, 2]);
    let (before, frames) = (bench.replica_id(node), bench.sites[node].frames);
    bench.disk(node).set_full(true);
    bench.tell_shard(node, ShardEvent::RecordsDamaged("a fault".to_owned()));
    bench
        .wait("a damaged replica with a full disk reports", 5_000, |bench| bench.sites[node].frames > frames);
    bench.disk(node).set_full(false);
    finish_replaced(bench, node, before);
}

/// A node whose tombstone is damaged still gets a new replica.
pub(super) fn of_tombstone(bench: &mut Bench) {
    bench.found(3);
    fill(bench, 0, 1);
    let node = pick(&mut bench.rng, &[1, 2]);
    let before = bench.replica_id(node);
    remove(bench, node);
    bench.crash(node);
    damage_field(bench, node, TOMBSTONE);
    finish_replaced(bench, node, before);
}

/// A sole voter continues despite damage. If all replicas are damaged at their start, all records stay.
pub(super) fn of_all_replicas(bench: &mut Bench) {
    let voters = pick(&mut bench.rng, &[1, 2, 3]);
    bench.found(voters);
    if voters == 1 {
        bench.tell_shard(0, ShardEvent::RecordsDamaged("a fault".to_owned()));
    }
    fill(bench, 0, 1);
    (0..voters).for_each(|node| bench.sites[node].crash());
    (0..voters).for_each(|node| damage_log(bench, node));
    let all = |bench: &Bench| (0..voters).map(|node| records(bench, node)).collect::<Vec<_>>();
    let kept = all(bench);
    (0..voters).for_each(|node| bench.start(node));
    let shards = bench.table.shards().to_vec();
    bench.tell(0, Event::FoundCluster(shards));
    bench.advance(ms(6_000));
    assert!(
        (0..voters).all(|node| is_quarantined(bench, node)),
        "a shard continues without an intact replica"
    );
    assert!(all(bench) == kept, "the last records of a shard are changed");
}
