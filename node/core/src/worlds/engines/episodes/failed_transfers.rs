//! Episodes in which a transfer of a snapshot meets an error.

use std::collections::VecDeque;

use gritmesh_runtime::{Change, DiskError, Reads, Table};
use gritmesh_shard::{Damage, ShardStateError};
use gritmesh_testkit::pick;

use super::super::conditions::{node_id, node_of};
use super::bench::{Bench, ms};
use super::damage::finish_replaced;
use super::ending::finish;
use super::site::{Queue, Work};
use super::steps::stored_head;
use super::transfers::{fetch, has_caught_up, leave_behind};
use crate::engine::{BulkTask, Effect, Event, Metric, Outbound, StreamId};
use crate::shard::ShardEvent;
use crate::wire::Bulk;

fn is_fetching(bench: &Bench, follower: usize) -> bool {
    bench.replica(follower).is_some_and(|replica| replica.pull.is_some())
}

fn verifies_objects(bench: &Bench) -> bool {
    bench.sites[0].tasks().any(|task| matches!(task, BulkTask::SendChunk { verify: true, .. }))
}

/// After a failed check of a chunk, another transfer follows. Only damage on its own disk ends the follower's replica.
pub(super) fn with_bad_chunk(bench: &mut Bench) {
    let follower = leave_behind(bench, 10);
    let chunks = pick(&mut bench.rng, &[1, 1, 3, 6]);
    bench.set_target(&[]);
    fetch(bench, follower, chunks);
    let (before, site) = (bench.replica_id(follower), &mut bench.sites[follower]);
    let Some(&BulkTask::Check { shard, pull, .. }) = site.tasks().next() else {
        panic!("a follower has a chunk, but checks none")
    };
    site.queues.remove(&Queue::Task);
    site.expects_errors = true;
    let (error, is_own_damage) = match bench.rng.below(4) {
        0 => (ShardStateError::Disk(DiskError::Corrupt { detail: "a fault".to_owned() }), true),
        1 => (ShardStateError::Disk(DiskError::Closed), false),
        _ => (ShardStateError::Malformed { what: "a chunk" }, false),
    };
    bench.handle(follower, Event::Checked { shard, pull, result: Box::new(Err(error)) });
    let site = &bench.sites[follower];
    let is_counted = site.effects.iter().any(|effect| matches!(effect, Effect::Count(Metric::BadTransfer)));
    assert!(is_counted && !site.has_halted(), "a bad chunk is not counted, or halts its receiver");
    assert_eq!(site.was_quarantined, is_own_damage, "whether a bad chunk counts as damage");
    if is_own_damage {
        return finish_replaced(bench, follower, before);
    }
    if chunks == 1 {
        bench.interrupt_when("a leader checks the objects that it sends again", |bench| {
            verifies_objects(bench)
        });
    }
    bench.wait("a transfer follows a bad chunk", 20_000, |bench| has_caught_up(bench, follower));
    finish(bench, &[0, 1, 2]);
}

/// A follower ignores all chunks but the next one of its stream, and the results of other transfers.
pub(super) fn with_stray_chunks(bench: &mut Bench) {
    let follower = leave_behind(bench, 6);
    bench.hold(follower, Queue::Transfer);
    fetch(bench, follower, 0);
    bench.run();
    while let Some(Work::Event(event)) =
        bench.sites[follower].queues.get(&Queue::Transfer).and_then(VecDeque::front)
    {
        let Event::Chunk { from, stream_id, number, .. } = **event else { break };
        let StreamId { shard, index, stream } = stream_id;
        for (from, stream_id, number) in [
            (node_id(3 - follower), stream_id, number),
            (from, StreamId { index: index + 1, ..stream_id }, number),
            (from, StreamId { stream: stream + 1, ..stream_id }, number),
            (from, stream_id, number + 1),
            (from, stream_id, number.wrapping_sub(1)),
        ] {
            bench.tell(follower, Event::Chunk { from, stream_id, number, chunk: vec![u8::MAX] });
        }
        let result = Box::new(Err(ShardStateError::Malformed { what: "a chunk" }));
        bench.tell(follower, Event::Checked { shard, pull: u64::MAX, result });
        bench.work_on(follower, Queue::Transfer);
        bench.run();
    }
    bench.release(follower, Queue::Transfer);
    bench.wait("a transfer ends despite stray chunks", 1_000, |bench| has_caught_up(bench, follower));
    finish(bench, &[0, 1, 2]);
}

/// A follower gives up a transfer after its retries, whose timeouts double, or if no snapshot replaces one that is gone.
pub(super) fn without_answers(bench: &mut Bench) {
    let asks = pick(&mut bench.rng, &[1, 2, 3]);
    (bench.limits.pulls.again, bench.limits.pulls.asks) = (ms(200), asks);
    let follower = leave_behind(bench, 12);
    fetch(bench, follower, 1);
    bench.isolated.insert(follower);
    bench.run();
    let mut patience = ms(200) * (2_u32.pow(asks + 1) - 1);
    if bench.rng.chance(0.4) {
        let index = bench.replica(follower).and_then(|replica| replica.pull).map_or(0, |pull| pull.index);
        bench.tell(follower, Event::SnapshotGone { from: node_id(0), shard: bench.shard, index });
        patience = bench.limits.pulls.kept;
    }
    bench.advance(patience.saturating_sub(ms(100)));
    assert!(is_fetching(bench, follower), "a follower gives up its transfer before {patience:?}");
    bench.wait("a transfer without answers ends", 300, |bench| !is_fetching(bench, follower));
    finish(bench, &[0, 1, 2]);
}

/// A node that has lost its replica tells a follower at once that the snapshot is gone.
pub(super) fn from_lost_replica(bench: &mut Bench) {
    let follower = leave_behind(bench, 3);
    bench.hold(0, Queue::Transfer);
    fetch(bench, follower, 0);
    bench.run();
    let followers = bench.engine(0).followers().into_iter().flat_map(|(_, followers)| followers);
    let needing: Vec<usize> = followers.filter(|it| it.needs_snapshot).map(|it| node_of(it.node)).collect();
    assert_eq!(needing, [follower], "the followers that are reported to need a snapshot");
    let (before, gone) = (bench.replica_id(0), bench.sites[0].gone);
    bench.tell_shard(0, ShardEvent::RecordsDamaged("a fault".to_owned()));
    bench.release(0, Queue::Transfer);
    assert!(bench.sites[0].gone > gone, "a request for the snapshot of a lost replica gets no answer");
    finish_replaced(bench, 0, before);
}

/// A node halts if its disk fails while it writes a part of a snapshot. It tries again if the disk is only overloaded.
pub(super) fn with_failed_write(bench: &mut Bench) {
    let (follower, is_broken) = (leave_behind(bench, 4), bench.rng.chance(0.6));
    bench.hold(follower, Queue::Load);
    bench.start(follower);
    bench.wait("objects are being written", 5_000, |bench| bench.sites[follower].waiting(Queue::Load) > 0);
    bench.sites[follower].write_error =
        Some(if is_broken { DiskError::Closed } else { DiskError::Overloaded });
    bench.sites[follower].expects_errors = is_broken;
    bench.work_on(follower, Queue::Load);
    bench.sites[follower].write_error = None;
    assert_eq!(bench.sites[follower].has_halted(), is_broken, "whether a node halts after a failed write");
    if is_broken {
        bench.crash(follower);
    }
    finish(bench, &[0, 1, 2]);
}

/// A leader with a damaged object requests it from all other replicas, and writes the copy. It drops its snapshots,
/// and checks the objects of the next one.
pub(super) fn with_damaged_object(bench: &mut Bench) {
    let follower = leave_behind(bench, 10);
    fetch(bench, follower, 1);
    bench.hold(follower, Queue::Task);
    bench.run();
    let (address, pinned) = (bench.actors[0].0.clone(), bench.sites[0].disk.pinned());
    let (token, id) = (address.token(), stored_head(bench, 0, &address).expect("the actor has steps").id);
    bench.handle(0, Event::Shard(bench.shard, ShardEvent::ObjectDamaged(Damage { token, id })));
    assert!(
        pinned.iter().all(|it| it.strong_count() == 0),
        "a leader keeps a snapshot with a damaged object"
    );
    let wanted = (bench.shard.0, token.0, *id.as_bytes());
    let asked = bench.sites[0].effects.iter().filter_map(|effect| match effect {
        Effect::Send(Outbound::Bulk { to, bulk: Bulk::Fetch { shard, token, id } }) => {
            ((*shard, *token, *id) == wanted).then(|| node_of(*to))
        }
        _ => None,
    });
    let mut asked: Vec<usize> = asked.collect();
    asked.sort_unstable();
    assert_eq!(asked, [1, 2], "the nodes that are asked for a damaged object");
    let copy = vec![Change::put(Table::NODE, b"copy".to_vec(), vec![1_u8])];
    bench.tell_shard(0, ShardEvent::ObjectRepaired(copy));
    assert_eq!(bench.disk(0).get(Table::NODE, b"copy"), Ok(Some(vec![1])), "the rows of a repaired object");
    bench.sites[follower].held.clear();
    bench.interrupt_when("a leader with damage checks the objects that it sends", |bench| {
        verifies_objects(bench)
    });
    finish(bench, &[0, 1, 2]);
}
