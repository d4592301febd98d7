//! A shard on three nodes: replication, snapshot transfer, removal, and malformed input from peers.

use std::collections::BTreeSet;

use gritmesh_runtime::{FailureCode, NodeId, ShardId, Table};
use gritmesh_sharding::{MessageHeader, ReplicaLimits, Tombstone};

use super::world::{ME, OTHER, Seen, THIRD, World, ZERO};
use crate::disk_tables;
use crate::engine::{Event, StreamId};
use crate::shard::ShardEvent;
use crate::wire::LogMessages;

/// Limits that compact logs early, so that lagging replicas need a snapshot.
fn short_logs() -> ReplicaLimits {
    ReplicaLimits { kept_entries: 4, ..ReplicaLimits::default() }
}

fn rows(world: &World, site: usize) -> Vec<(Table, Vec<u8>)> {
    let rows = world.sites[site].disk.rows();
    let of_actors = rows.keys().filter(|(table, _)| disk_tables::OF_ACTORS.contains(table));
    of_actors.cloned().collect()
}

#[test]
fn steps_are_on_all_replicas() {
    let mut world = World::three();
    let mut writer = world.writer(0, "alice");
    for step in 0..10 {
        let results = world.commit(0, &mut writer, &[step]);
        assert_eq!(*results.lock(), [Ok(())]);
    }
    world.advance_ms(700);
    assert_eq!([0, 1, 2].map(|site| world.steps(site, "alice")), [10, 10, 10]);
    assert_eq!(rows(&world, 0), rows(&world, 1));
    assert_eq!(rows(&world, 0), rows(&world, 2));
}

#[test]
fn a_new_leader_reports_the_learner_of_an_unfinished_move() {
    let mut world = World::new(2, 1);
    world.found();
    world.isolate(1);
    world.feed(0, [Event::Shard(ZERO, ShardEvent::SetTarget { voters: vec![ME, OTHER], leader: ME })]);
    world.advance_ms(500);
    assert!(!world.take(0).contains(&Seen::HasLearner(ZERO)), "the first leader knows the target");
    world.crash(0);
    world.restart(0);
    world.advance_ms(3_000);
    assert_eq!(world.take(0).iter().filter(|seen| **seen == Seen::HasLearner(ZERO)).count(), 1);
}

/// Control does not repeat a target that the voters match. So a learner that is left over would stay for a long
/// time, and delay the drain of its node.
#[test]
fn a_move_that_is_cancelled_while_its_learner_is_proposed_leaves_no_learner() {
    for leader in [ME, OTHER] {
        let mut world = World::new(3, 1);
        world.found();
        world.want(&[ME, OTHER], ME);
        let target = |voters| Event::Shard(ZERO, ShardEvent::SetTarget { voters, leader });
        world.feed(0, [target(vec![ME, OTHER, THIRD]), target(vec![ME, OTHER])]);
        world.advance_ms(1_000);
        let status = world.replica(0).unwrap();
        assert_eq!((status.config.members.len(), status.leader), (2, Some(leader)));
    }
}

#[test]
fn a_leader_reports_the_old_voters_or_the_new_ones_and_never_only_those_that_stay() {
    let mut world = World::three();
    world.want(&[ME, OTHER], ME);
    world.reported_voters.clear();
    world.want(&[ME, THIRD], ME);
    world.reported_voters.dedup();
    assert_eq!(world.reported_voters, [[ME, OTHER], [ME, THIRD]]);
}

#[test]
fn a_replica_that_lags_gets_no_leadership() {
    let mut world = World::three();
    let mut writer = world.writer(0, "alice");
    // The second node answers heartbeats, but its disk completes no writes.
    world.writes = false;
    for step in 0..=ReplicaLimits::default().caught_up_entries {
        world.commit(0, &mut writer, &step.to_le_bytes());
        for site in [0, 2, 0] {
            while !world.sites[site].writes.is_empty() {
                world.finish(site);
            }
        }
    }
    world.take(0);
    let target = ShardEvent::SetTarget { voters: vec![ME, OTHER, THIRD], leader: OTHER };
    world.feed(0, [Event::Shard(ZERO, target)]);
    assert!(
        !world.take(0).contains(&Seen::Evict(ZERO, true)),
        "the shard has stopped for a transfer that must fail"
    );
    world.writes = true;
    world.settle();
    world.want(&[ME, OTHER, THIRD], OTHER);
}

#[test]
fn shards_share_one_frame_for_each_peer() {
    let mut world = World::new(3, 4);
    world.found();
    for shard in 0..4 {
        for _ in 0..30 {
            let want = Event::Shard(
                ShardId(shard),
                ShardEvent::SetTarget { voters: vec![ME, OTHER, THIRD], leader: ME },
            );
            world.feed(0, [want]);
            world.advance_ms(50);
        }
    }
    world.advance_ms(1_000);
    let commits = (0..4).map(|shard| {
        let (commit, _) = world.writer_in(ShardId(shard)).step(b"1");
        Event::Shard(ShardId(shard), ShardEvent::Commit(commit))
    });
    let commits: Vec<_> = commits.collect();
    world.sites[0].frames.clear();
    world.handle(0, commits);
    let frames = &world.sites[0].frames;
    assert_eq!(frames.len(), 2, "one for each peer");
    for (_, body) in frames {
        let shards = LogMessages::read(body).map(|message| MessageHeader::read(message).unwrap().shard);
        assert_eq!(shards.collect::<BTreeSet<_>>().len(), 4);
    }
}

#[test]
fn a_follower_acknowledges_only_entries_on_its_disk() {
    let mut world = World::three();
    world.writes = false;
    let mut writer = world.writer(0, "alice");
    let results = world.commit(0, &mut writer, b"1");
    world.advance_ms(50);
    assert_eq!(world.sites.iter().map(|site| site.writes.len()).collect::<Vec<_>>(), [1, 1, 1]);
    assert_eq!(*results.lock(), []);
    world.finish(0);
    assert_eq!(*results.lock(), [], "one disk is no majority");
    world.finish(1);
    assert_eq!(*results.lock(), [Ok(())]);
}

#[test]
fn the_leader_notifies_callers_only_of_entries_on_its_own_disk() {
    let mut world = World::three();
    world.writes = false;
    let mut writer = world.writer(0, "alice");
    let results = world.commit(0, &mut writer, b"1");
    world.finish(1);
    world.finish(2);
    assert_eq!(
        *results.lock(),
        [],
        "the leader applies only entries on its own disk, even if others are a majority"
    );
    world.finish(0);
    assert_eq!(*results.lock(), [Ok(())]);
}

#[test]
fn acknowledged_steps_survive_the_death_of_the_leader() {
    let mut world = World::three();
    let mut writer = world.writer(0, "alice");
    for step in 0..5 {
        world.commit(0, &mut writer, &[step]);
    }
    world.crash(0);
    for site in [1, 2] {
        world.feed(site, [Event::PeerDown(ME)]);
    }
    world.advance_ms(3_000);
    let leader = world.leader().expect("one of the others leads");
    let mut writer = world.writer(leader, "alice");
    assert_eq!(world.steps(leader, "alice"), 5);
    let results = world.commit(leader, &mut writer, b"6");
    assert_eq!(*results.lock(), [Ok(())]);
    world.restart(0);
    world.advance_ms(2_000);
    assert_eq!(world.steps(0, "alice"), 6, "the old leader has caught up");
}

#[test]
fn a_replica_behind_the_log_fetches_a_snapshot() {
    let mut world = World::three_with(short_logs());
    let mut writer = world.writer(0, "alice");
    world.commit(0, &mut writer, b"0");
    world.advance_ms(200);
    world.crash(2);
    let before = world.chunks;
    for step in 0..200 {
        let results = world.commit(0, &mut writer, &[step]);
        assert_eq!(*results.lock(), [Ok(())]);
    }
    for other in 0..50 {
        let mut writer = world.writer(0, &format!("b{other}"));
        world.commit(0, &mut writer, b"new");
    }
    // The log is compacted after the tables are written.
    world.advance_ms(600);
    world.restart(2);
    world.advance_ms(4_000);
    assert!(world.chunks > before);
    assert_eq!(world.steps(2, "alice"), 201);
    assert_eq!(rows(&world, 0), rows(&world, 2));
    let results = world.commit(0, &mut writer, b"more");
    world.advance_ms(700);
    assert_eq!((results.lock().clone(), world.steps(2, "alice")), (vec![Ok(())], 202));
}

#[test]
fn a_crash_at_any_batch_of_a_snapshot_transfer_is_harmless() {
    for crash_at in 0..6 {
        let mut world = World::three_with(short_logs());
        world.crash(2);
        let mut writer = world.writer(0, "alice");
        for step in 0..150 {
            world.commit(0, &mut writer, &[step]);
        }
        world.restart(2);
        world.writes = false;
        let mut completed = 0;
        for _ in 0..400 {
            for site in [0, 1] {
                while !world.sites[site].writes.is_empty() {
                    world.finish(site);
                }
            }
            if !world.sites[2].writes.is_empty() && completed < crash_at {
                world.finish(2);
                completed += 1;
            }
            world.advance_ms(10);
        }
        world.crash(2);
        world.writes = true;
        world.restart(2);
        world.advance_ms(6_000);
        assert!(!world.take(2).iter().any(|seen| matches!(seen, Seen::Fatal(_))), "crash after {crash_at}");
        assert_eq!(rows(&world, 0), rows(&world, 2), "crash after {crash_at}");
    }
}

#[test]
fn a_removed_replica_leaves_only_its_tombstone() {
    let mut world = World::three();
    let mut writer = world.writer(0, "alice");
    world.commit(0, &mut writer, b"1");
    world.want(&[ME, OTHER], ME);
    world.advance_ms(6_000);
    assert!(world.take(2).contains(&Seen::Holds(ZERO, false)));
    assert_eq!(rows(&world, 2), []);
    assert_eq!(world.sites[2].disk.rows_of(disk_tables::LOG), 0);
    assert!(Tombstone::read(&world.sites[2].disk, ZERO).unwrap().is_some());
    world.restart(2);
    assert!(world.sites[2].engine.shards_here().is_empty());
    world.want(&[ME, OTHER, THIRD], ME);
    world.advance_ms(500);
    assert_eq!(rows(&world, 0), rows(&world, 2), "the node can get a new replica");
}

#[test]
fn a_replica_joins_again_only_after_the_old_one_is_deleted_from_the_disk() {
    let mut world = World::three();
    let mut writer = world.writer(0, "alice");
    for step in 0..20 {
        world.commit(0, &mut writer, &[step]);
    }
    world.advance_ms(200);
    // Between the removal of the third node's replica and round 500, the third disk completes no writes.
    let (mut removed, mut joined) = (false, false);
    for round in 0..600 {
        world.writes = false;
        let voters = if removed { vec![ME, OTHER, THIRD] } else { vec![ME, OTHER] };
        if let Some(leader) = world.leader() {
            world.feed(leader, [Event::Shard(ZERO, ShardEvent::SetTarget { voters, leader: ME })]);
        }
        for site in [0, 1] {
            while !world.sites[site].writes.is_empty() {
                world.finish(site);
            }
        }
        world.advance_ms(10);
        removed |= world.replica(2).is_none();
        joined |= removed && world.replica(2).is_some();
        let stuck = removed && round < 500;
        if !stuck && !world.sites[2].writes.is_empty() {
            world.finish(2);
        }
        assert!(!joined || !stuck, "it joined before its removal was on the disk");
    }
    world.writes = true;
    world.settle();
    world.want(&[ME, OTHER, THIRD], ME);
    world.advance_ms(3_000);
    assert!(removed && world.voters(0).contains(&THIRD));
    assert_eq!(rows(&world, 0), rows(&world, 2));
    assert!(gritmesh_shard::verify_actor(&world.sites[2].disk, &writer.address, u64::MAX).is_ok());
}

#[test]
fn a_lost_object_is_restored_from_a_peer() {
    let mut world = World::three();
    let mut writer = world.writer(0, "alice");
    world.commit(0, &mut writer, b"1");
    world.advance_ms(700);
    let head = gritmesh_shard::head(&world.sites[0].disk, &writer.address).unwrap().unwrap();
    let token = writer.address.token();
    let key = [&token.0.to_be_bytes()[..], head.id.as_bytes()].concat();
    world.sites[0].disk.alter(|rows| rows.remove(&(disk_tables::OBJECT, key)));
    let damage = gritmesh_shard::Damage { token, id: head.id };
    world.feed(0, [Event::Shard(ZERO, ShardEvent::ObjectDamaged(damage))]);
    assert!(gritmesh_shard::verify_actor(&world.sites[0].disk, &writer.address, u64::MAX).is_ok());
}

#[test]
fn a_leader_refuses_when_the_disks_of_a_majority_are_full() {
    let mut world = World::three();
    let mut writer = world.writer(0, "alice");
    world.sites[1].disk.set_full(true);
    let results = world.commit(0, &mut writer, b"1");
    world.advance_ms(50);
    let one_more = world.commit(0, &mut writer, b"2");
    world.advance_ms(50);
    assert_eq!(
        (results.lock().clone(), one_more.lock().clone()),
        (vec![Ok(())], vec![Ok(())]),
        "two of three disks have room"
    );
    world.sites[2].disk.set_full(true);
    let results = world.commit(0, &mut writer, b"3");
    world.advance_ms(50);
    assert_eq!(*results.lock(), [Ok(())], "the leader does not know yet that the second disk is full");
    let results = world.commit(0, &mut writer, b"4");
    assert_eq!(*results.lock(), [Err(FailureCode::DiskFull)]);
    world.sites[2].disk.set_full(false);
    world.advance_ms(5_100);
    let mut writer = world.writer(0, "bob");
    let results = world.commit(0, &mut writer, b"1");
    world.advance_ms(50);
    assert_eq!(*results.lock(), [Ok(())]);
}

#[test]
fn hostile_input_changes_nothing() {
    let mut world = World::three();
    let mut writer = world.writer(0, "alice");
    world.commit(0, &mut writer, b"1");
    let recorded = world.sites[1].frames.clone();
    let mut messages: Vec<Vec<u8>> = vec![Vec::new(), vec![0; 3], vec![1; 60], vec![0xff; 200]];
    for (_, body) in recorded.iter().rev().take(20) {
        for message in LogMessages::read(body) {
            messages.extend((0..message.len()).map(|at| {
                let mut flipped = message.to_vec();
                flipped[at] ^= 0x80;
                flipped
            }));
        }
    }
    for from in [OTHER, THIRD, NodeId([9; 32])] {
        let garbage = messages.clone();
        // The engine may answer garbage. The test ignores these answers.
        world.handle(0, vec![Event::Consensus { from, messages: garbage }]);
        for index in [0, 7, u64::MAX] {
            let (shard, request) = (ShardId(index as u32), vec![3; 40]);
            let stream_id = StreamId { shard, index, stream: index };
            world.handle(
                0,
                vec![
                    Event::Chunk { from, stream_id, number: 0, chunk: vec![1, 2, 3] },
                    Event::Shard(
                        stream_id.shard,
                        ShardEvent::ChunksRequested { from, stream_id, up_to: u32::MAX },
                    ),
                    Event::Shard(shard, ShardEvent::ChunkSent { to: from, sender: 1, next: None }),
                    Event::SnapshotGone { from, shard, index },
                    Event::Shard(ShardId(70_000), ShardEvent::Evicted),
                    Event::Shard(ShardId(70_000), ShardEvent::SetTarget { voters: vec![], leader: from }),
                ],
            );
            assert!(gritmesh_shard::TransferRequest::decode(request.into()).is_err());
        }
    }
    let shards: Vec<ShardId> =
        world.sites[0].engine.shards_here().into_iter().map(|(shard, _)| shard).collect();
    assert_eq!(shards, [ZERO], "messages cannot create replicas of unknown shards");
    world.settle();
    world.advance_ms(4_000);
    let leader = world.leader().expect("the shard is served");
    let mut writer = world.writer(leader, "bob");
    let results = world.commit(leader, &mut writer, b"1");
    world.advance_ms(100);
    assert_eq!(*results.lock(), [Ok(())]);
}
