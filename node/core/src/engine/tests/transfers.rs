//! Snapshot transfers and their disruptions: duplicate requests, unexpected senders, a full disk, removal.

use std::collections::BTreeSet;

use gritmesh_actor::{Draft, InvocationSource};
use gritmesh_runtime::{ActorAddress, Batch, Change, DiskError, ShardId, Table};
use gritmesh_shard::{Cursor, TransferRequest};
use gritmesh_sharding::ReplicaLimits;

use super::world::{ME, OTHER, Seen, THIRD, World, ZERO};
use crate::disk_tables;
use crate::engine::{Event, StreamId};
use crate::shard::ShardEvent;
use crate::wire::Bulk;

/// The size of each state. It is so large that the states of a few actors fill a chunk.
const STATE_BYTES: usize = 20_000;
const ACTORS: usize = 100;

/// Three nodes. The third has been down since before the log was compacted.
fn lagging() -> World {
    leave_behind(World::three_with(ReplicaLimits { kept_entries: 4, ..ReplicaLimits::default() }))
}

fn leave_behind(mut world: World) -> World {
    world.crash(2);
    for actor in 0..ACTORS {
        let mut writer = world.writer(0, &format!("a{actor}"));
        let results = world.commit(0, &mut writer, &[actor as u8; STATE_BYTES]);
        assert_eq!(*results.lock(), [Ok(())]);
    }
    world.advance_ms(700);
    world
}

/// Like [`lagging`], but the third node has restarted and is writing the first objects of a snapshot.
fn loading() -> World {
    begin_load(lagging())
}

fn begin_load(mut world: World) -> World {
    world.restart(2);
    world.writes = false;
    for _ in 0..400 {
        for site in [0, 1] {
            while !world.sites[site].writes.is_empty() {
                world.finish(site);
            }
        }
        if is_load(&world) {
            return world;
        }
        if !world.sites[2].writes.is_empty() {
            world.finish(2);
        }
        world.advance_ms(10);
    }
    panic!("the third node writes no objects");
}

/// Whether the next write of the third node contains only objects of a snapshot.
fn is_load(world: &World) -> bool {
    let is_object = |change: &Change| matches!(change, Change::Put { table: disk_tables::OBJECT, .. });
    world.sites[2].writes.front().is_some_and(|(_, batch)| batch.changes.iter().all(is_object))
}

fn rows(world: &World, site: usize) -> BTreeSet<(Table, Vec<u8>)> {
    let rows = world.sites[site].disk.rows();
    let of_actors = rows.keys().filter(|(table, _)| disk_tables::OF_ACTORS.contains(table));
    of_actors.cloned().collect()
}

fn assert_arrived(world: &mut World) {
    world.writes = true;
    world.settle();
    world.advance_ms(4_000);
    assert!(!world.take(2).iter().any(|seen| matches!(seen, Seen::Fatal(_))));
    assert_eq!(rows(world, 0), rows(world, 2));
    assert_eq!(world.steps(2, "a99"), 1);
}

/// The first snapshot request of the third node: index, stream, number of chunks, and the request. It is not
/// delivered.
fn asked(world: &mut World) -> (u64, u64, u32, TransferRequest) {
    world.bulk = Some(Vec::new());
    world.restart(2);
    world.advance_ms(300);
    let held = world.bulk.take().expect("it was set");
    let pull = held.into_iter().find_map(|bulk| match bulk {
        Bulk::Pull { index, stream, up_to, request, .. } => Some((index, stream, up_to, request)),
        _ => None,
    });
    let (index, stream, up_to, request) = pull.expect("the third node requests a snapshot");
    (index, stream, up_to, TransferRequest::decode(request.into()).unwrap())
}

#[test]
fn a_repeated_request_replaces_the_old_stream() {
    let mut world = lagging();
    let (index, stream, up_to, request) = asked(&mut world);
    assert_eq!(request.cursor, Cursor::Heads { from: request.tokens.0.0.to_be_bytes().to_vec() });
    let stream_id = StreamId { shard: ZERO, index, stream };
    let pull = || {
        Event::Shard(
            stream_id.shard,
            ShardEvent::SnapshotRequested { from: THIRD, stream_id, up_to, request: request.clone() },
        )
    };
    world.bulk = Some(Vec::new());
    world.handle(0, vec![pull(), pull()]);
    let sent = world.bulk.take().expect("it was set");
    let numbers = sent.iter().filter_map(|bulk| match bulk {
        Bulk::Chunk { number, .. } => Some(*number),
        _ => None,
    });
    let (first, second) = (vec![0], (0..up_to).collect::<Vec<_>>());
    assert_eq!(
        numbers.collect::<Vec<_>>(),
        [first, second].concat(),
        "one chunk of the first stream, then only chunks of the second"
    );
}

#[test]
fn chunks_after_a_gap_are_ignored() {
    let mut world = lagging();
    let (index, stream, up_to, request) = asked(&mut world);
    let stream_id = StreamId { shard: ZERO, index, stream };
    world.bulk = Some(Vec::new());
    world.handle(
        0,
        vec![Event::Shard(ZERO, ShardEvent::SnapshotRequested { from: THIRD, stream_id, up_to, request })],
    );
    for bulk in world.bulk.take().expect("it was set") {
        if let Bulk::Chunk { number, chunk, .. } = bulk
            && number != 1
        {
            world.feed(2, [Event::Chunk { from: ME, stream_id, number, chunk }]);
        }
    }
    assert_arrived(&mut world);
}

#[test]
fn only_the_sender_can_report_that_its_snapshot_is_gone() {
    let mut world = lagging();
    let (index, ..) = asked(&mut world);
    for (from, shard, index) in [(OTHER, ZERO, index), (ME, ZERO, index + 1), (ME, ShardId(7), index)] {
        world.feed(2, [Event::SnapshotGone { from, shard, index }]);
    }
    // The first request was lost, and the node repeats it after two seconds. If it had believed one of the
    // reports, it would wait for another snapshot instead.
    world.advance_ms(2_200);
    assert_eq!(rows(&world, 0), rows(&world, 2));
}

#[test]
fn a_leader_knows_that_it_has_sent_everything() {
    let sent = |world: &World| {
        let shards = world.sites[0].engine.followers();
        let mut followers = shards.iter().flat_map(|(_, followers)| followers);
        let lagging = followers.find(|follower| follower.needs_snapshot);
        lagging.map(|follower| (follower.node, follower.unsent))
    };
    let mut world = loading();
    assert_eq!(sent(&world), Some((THIRD, None)), "the third node is still writing the objects");
    assert_arrived(&mut world);
    assert_eq!(sent(&world), None);
}

#[test]
fn objects_are_written_once_the_disk_has_room() {
    let mut world = loading();
    for error in [DiskError::Full, DiskError::Overloaded, DiskError::Full] {
        assert!(is_load(&world));
        world.complete(2, Err(error));
        assert!(!is_load(&world), "the engine waits before it retries");
        world.advance_ms(600);
    }
    assert!(is_load(&world));
    assert_arrived(&mut world);
}

#[test]
fn a_crash_while_objects_are_written_is_harmless() {
    for is_done in [false, true] {
        let mut world = loading();
        if is_done {
            let (_, batch) = world.sites[2].writes.front().cloned().expect("objects are being written");
            world.sites[2].disk.apply(&batch.changes);
        }
        world.crash(2);
        world.writes = true;
        world.restart(2);
        assert_arrived(&mut world);
    }
}

#[test]
fn objects_written_after_the_removal_of_their_replica_are_deleted() {
    let mut world = loading();
    let load = world.sites[2].writes.pop_front().expect("objects are being written");
    world.writes = true;
    world.want(&[ME, OTHER], ME);
    world.advance_ms(6_000);
    assert!(world.take(2).contains(&Seen::Holds(ZERO, false)));
    assert_eq!(rows(&world, 2), BTreeSet::new());
    world.sites[2].writes.push_back(load);
    world.settle();
    assert_eq!(rows(&world, 2), BTreeSet::new(), "otherwise they would never be deleted");
}

#[test]
fn a_transfer_waits_for_the_objects_of_an_earlier_one() {
    let mut world = loading();
    let load = world.sites[2].writes.pop_front().expect("objects are being written");
    world.writes = true;
    world.want(&[ME, OTHER], ME);
    world.advance_ms(6_000);
    world.feed(0, [Event::Shard(ZERO, ShardEvent::SetTarget { voters: vec![ME, OTHER, THIRD], leader: ME })]);
    world.advance_ms(2_000);
    assert!(world.replica(2).is_some());
    assert_eq!(world.steps(2, "a99"), 0, "the late objects would overwrite newer rows");
    world.sites[2].writes.push_back(load);
    world.settle();
    world.want(&[ME, OTHER, THIRD], ME);
    assert_arrived(&mut world);
}

#[test]
fn entries_wait_for_the_objects_of_the_transfer_that_they_end() {
    let mut world = World::three_with(ReplicaLimits { kept_entries: 4, ..ReplicaLimits::default() });
    // The second node keeps its whole log. So as a leader it sends entries instead of a snapshot.
    world.limits.replica = ReplicaLimits::default();
    world.crash(1);
    world.restart(1);
    world.advance_ms(2_000);
    let mut world = begin_load(leave_behind(world));
    let load = world.sites[2].writes.pop_front().expect("objects are being written");
    world.writes = true;
    world.crash(0);
    world.advance_ms(6_000);
    assert_eq!(world.steps(2, "a0"), 0, "the late objects would overwrite newer rows");
    world.sites[2].writes.push_back(load);
    world.advance_ms(6_000);
    assert_eq!(rows(&world, 1), rows(&world, 2));
}

/// Like [`loading`], but the third node's replica is removed, and only then do the objects reach the disk. Returns the
/// number of their write, whose result the engine has not got yet.
fn loaded_after_removal() -> (World, u64) {
    let mut world = loading();
    let (number, load) = world.sites[2].writes.pop_front().expect("objects are being written");
    world.writes = true;
    world.want(&[ME, OTHER], ME);
    world.advance_ms(6_000);
    assert!(world.take(2).contains(&Seen::Holds(ZERO, false)));
    world.sites[2].disk.apply(&load.changes);
    (world, number)
}

#[test]
fn objects_of_a_removed_replica_are_deleted_after_a_crash() {
    let (mut world, _) = loaded_after_removal();
    world.restart(2);
    world.settle();
    assert_eq!(rows(&world, 2).len(), 0);
}

#[test]
fn late_objects_are_deleted_with_a_sync() {
    let (mut world, number) = loaded_after_removal();
    world.handle(2, vec![Event::Persisted { number, result: Ok(()) }]);
    let (_, deletion) = world.sites[2].writes.front().expect("the objects are being deleted");
    assert!(deletion.sync);
}

/// The size at which the third node of [`lagging_with_answers`] writes received rows. It is less than one chunk.
const LOAD_BYTES: usize = 100_000;

/// Three nodes. The third has just restarted, and lacks answers that fill many chunks. Its writes wait for the test.
fn lagging_with_answers() -> World {
    let mut world = World::three_with(ReplicaLimits { kept_entries: 4, ..ReplicaLimits::default() });
    world.crash(2);
    (0..ACTORS).for_each(|actor| commit_answer(&mut world, actor));
    world.advance_ms(700);
    (world.limits.pulls.load_bytes, world.limits.pulls.held_bytes) = (LOAD_BYTES, LOAD_BYTES);
    world.writes = false;
    world.restart(2);
    world
}

fn shard_of(world: &World, actor: usize) -> ShardId {
    world.table.shard_of(ActorAddress::new("t", &format!("a{actor}")).unwrap().token()).id
}

/// Commits a step whose large answer is kept for an idempotency key.
fn commit_answer(world: &mut World, actor: usize) {
    let source = InvocationSource::Keyed { key: b"key".as_slice().into(), request: None };
    let answer = Some(Ok(vec![actor as u8; STATE_BYTES]));
    let draft = Draft { answer, state: Some(vec![1]), ..Draft::new("set".into(), source) };
    let (commit, results) = world.writer(0, &format!("a{actor}")).draft(draft);
    world.feed(0, [Event::Shard(shard_of(world, actor), ShardEvent::Commit(commit))]);
    assert_eq!(*results.lock(), [Ok(())]);
}

fn answers_in(batch: &Batch) -> usize {
    let is_answer =
        |change: &&Change| matches!(change, Change::Put { table: disk_tables::IDEMPOTENCY_RECORD, .. });
    batch.changes.iter().filter(is_answer).count()
}

/// Completes all writes until the third node's next write contains answers. Returns the number of these answers,
/// or `None` if no such write follows.
fn next_answers(world: &mut World) -> Option<usize> {
    for _ in 0..400 {
        for site in [0, 1] {
            while !world.sites[site].writes.is_empty() {
                world.finish(site);
            }
        }
        match world.sites[2].writes.front().map(|(_, batch)| answers_in(batch)) {
            Some(0) => world.finish(2),
            Some(answers) => return Some(answers),
            None => world.advance_ms(10),
        }
    }
    None
}

#[test]
fn rows_are_written_while_they_arrive() {
    let mut world = lagging_with_answers();
    let chunk_answers = world.limits.shard.transfer.chunk_bytes / STATE_BYTES;
    let mut written = 0;
    while let Some(answers) = next_answers(&mut world) {
        let waiting: usize = world.sites[2].writes.iter().map(|(_, batch)| answers_in(batch)).sum();
        assert!(answers <= chunk_answers, "{answers} answers in one batch");
        assert!(waiting <= chunk_answers * world.limits.pulls.parts as usize, "{waiting} answers in memory");
        written += answers;
        world.finish(2);
    }
    assert_eq!(written, ACTORS);
    assert_arrived(&mut world);
}

#[test]
fn rows_are_written_once_the_disk_has_room() {
    let mut world = lagging_with_answers();
    for error in [DiskError::Full, DiskError::Overloaded] {
        next_answers(&mut world).expect("answers are being written");
        world.complete(2, Err(error));
    }
    assert_arrived(&mut world);
}

#[test]
fn rows_leave_the_reserve_of_the_disk_alone() {
    let mut world = lagging_with_answers();
    world.sites[2].disk.set_full(true);
    assert_eq!(next_answers(&mut world), None);
    world.sites[2].disk.set_full(false);
    assert_arrived(&mut world);
}

#[test]
fn a_crash_between_two_ranges_of_rows_is_harmless() {
    let mut world = lagging_with_answers();
    next_answers(&mut world).expect("answers are being written");
    world.finish(2);
    world.crash(2);
    let tables: BTreeSet<Table> = rows(&world, 2).into_iter().map(|(table, _)| table).collect();
    assert!(
        tables.contains(&disk_tables::IDEMPOTENCY_RECORD) && !tables.contains(&disk_tables::HEAD),
        "{tables:?}"
    );
    world.writes = true;
    world.restart(2);
    assert_arrived(&mut world);
}

/// Unlike a lost pack, a lost row leaves no trace in the chunks that follow.
#[test]
fn a_lost_chunk_of_rows_is_sent_again() {
    let mut world = lagging_with_answers();
    assert_arrived(&mut world);
    let chunks = u32::try_from(world.chunks).unwrap();
    let mut world = lagging_with_answers();
    // The rows fill the last nine chunks. `chunks` includes the chunks that were sent when the shard got its replicas.
    world.lost_chunk = Some(chunks - 6);
    assert_arrived(&mut world);
    assert_eq!(world.lost_chunk, None, "the chunk was lost");
}

#[test]
fn a_transfer_continues_when_the_installation_of_another_snapshot_frees_memory() {
    let mut world =
        World::with(3, 2, ReplicaLimits { kept_entries: 1, cut_entries: 1, ..ReplicaLimits::default() });
    world.found();
    let target = || ShardEvent::SetTarget { voters: vec![ME, OTHER, THIRD], leader: ME };
    world.feed(0, [ZERO, ShardId(1)].map(|shard| Event::Shard(shard, target())));
    world.advance_ms(2_000);
    world.crash(2);
    // The snapshot of shard 0 is one chunk. Its rows stay in memory until it is installed, and exceed the limit.
    let (few, many): (Vec<_>, Vec<_>) = (0..ACTORS).partition(|actor| shard_of(&world, *actor) == ZERO);
    few[..4].iter().chain(&many).for_each(|actor| commit_answer(&mut world, *actor));
    world.advance_ms(700);
    world.limits.pulls.held_bytes = 3 * STATE_BYTES;
    world.writes = false;
    world.restart(2);
    let mut first_load = None;
    for _ in 0..100 {
        world.advance_ms(10);
        while let Some(site) = world.sites.iter().position(|site| !site.writes.is_empty()) {
            match site == 2 && first_load.is_none() && is_load(&world) {
                true => first_load = world.sites[2].writes.pop_front(),
                false => world.finish(site),
            }
        }
    }
    let is_fetching =
        |world: &World| world.sites[2].engine.replicas().into_iter().map(|it| it.pull.is_some());
    assert!(is_fetching(&world).eq([true, true]));
    world.sites[2].writes.extend(first_load);
    world.writes = true;
    world.settle();
    assert!(is_fetching(&world).eq([false, false]), "no transfer waits for a timeout");
    assert_eq!(rows(&world, 0), rows(&world, 2));
}

/// The new leader cannot commit its first entry before the follower has the snapshot.
#[test]
fn a_new_leader_sends_a_snapshot_to_a_voter_that_its_majority_needs() {
    let mut world = lagging();
    world.crash(0);
    world.restart(2);
    world.advance_ms(4_000);
    assert_eq!(world.leader(), Some(1));
    assert_eq!(rows(&world, 1), rows(&world, 2));
}
