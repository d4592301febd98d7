//! Episodes in which a follower fetches a snapshot.

use gritmesh_runtime::Change;
use gritmesh_shard::keys::token_range;
use gritmesh_shard::{PackRemoval, ReadLimits, check_page};
use gritmesh_testkit::pick;

use super::super::conditions::node_id;
use super::super::disk_checks::applied;
use super::bench::{Bench, ms};
use super::ending::finish;
use super::site::Queue;
use super::steps::{Actor, fill};
use crate::disk_tables;
use crate::engine::Event;

/// Founds a shard with three voters. Returns a follower that is down, and lacks entries that no log has.
pub(super) fn leave_behind(bench: &mut Bench, actors: u64) -> usize {
    (bench.limits.replica.kept_entries, bench.limits.replica.cut_entries) = (2, 1);
    bench.found(3);
    let (follower, mut old) = (pick(&mut bench.rng, &[1, 2]), Actor::create(bench, 0));
    old.write(bench, 2);
    bench.advance(ms(300));
    bench.crash(follower);
    old.write(bench, 2);
    fill(bench, 0, actors);
    follower
}

/// Starts a follower, and stops when it has got this many chunks.
pub(super) fn fetch(bench: &mut Bench, follower: usize, chunks: u64) {
    bench.hold(follower, Queue::Log);
    bench.start(follower);
    bench.sites[follower].held.remove(&Queue::Log);
    bench.interrupt_when("a follower fetches a snapshot", |bench| {
        bench.replica(follower).and_then(|replica| replica.pull).is_some_and(|pull| pull.chunks >= chunks)
    });
    let is_listed = bench.engine(follower).shards_here().iter().any(|(shard, _)| *shard == bench.shard);
    assert!(is_listed, "a node does not list a replica that fetches a snapshot");
}

pub(super) fn has_caught_up(bench: &Bench, follower: usize) -> bool {
    bench.rows(follower, disk_tables::HEAD).len() == bench.actors.len()
}

/// A transfer survives any one disturbance at any point.
pub(super) fn disturbed(bench: &mut Bench) {
    bench.limits.pulls.held_bytes = pick(&mut bench.rng, &[3_000, 1 << 20]);
    let follower = leave_behind(bench, 10);
    let (other, chunks) = (3 - follower, bench.rng.below(7));
    fetch(bench, follower, chunks);
    let pause = ms(pick(&mut bench.rng, &[100, 2_500, 7_000]));
    let queue = pick(&mut bench.rng, &[Queue::Transfer, Queue::Load, Queue::Batch, Queue::Task]);
    match bench.rng.below(7) {
        0 => bench.crash(follower),
        1 => bench.disk(follower).set_full(true),
        2 => bench.isolated.extend([follower]),
        3 => {
            bench.crash(0);
            bench.set_target(&[]);
            // The new leader cannot commit its first entry before the follower has its snapshot.
            bench.wait("two voters serve the shard", 20_000, |bench| {
                bench.serves(other) || bench.serves(follower)
            });
        }
        4 => {
            bench.hold(follower, queue);
            bench.move_to(&[other, 0, follower]);
            fill(bench, other, 3);
        }
        5 => {
            bench.hold(follower, queue);
            fill(bench, 0, 3);
        }
        _ => {
            // Only the sender knows that its snapshot is gone.
            let (shard, pull) = (bench.shard, bench.replica(follower).and_then(|replica| replica.pull));
            let index = pull.map_or(0, |pull| pull.index);
            for (from, index) in [(node_id(other), index), (node_id(0), index + 1)] {
                bench.handle(follower, Event::SnapshotGone { from, shard, index });
            }
            bench.wait("a transfer without faults ends at once", 0, |bench| has_caught_up(bench, follower));
        }
    }
    bench.advance(pause);
    finish(bench, &[0, 1, 2]);
}

/// A new leader still has the entries that a follower lacks. They end its transfer, whose rows no longer fit.
/// They wait for a write of the transfer that is in flight, because it could overwrite their rows.
pub(super) fn overtaken(bench: &mut Bench) {
    let long_log = bench.limits.replica;
    (bench.limits.replica.kept_entries, bench.limits.replica.cut_entries) = (2, 1);
    bench.found(3);
    let follower = pick(&mut bench.rng, &[1, 2]);
    let (other, chunks) = (3 - follower, bench.rng.below(4));
    bench.limits.replica = long_log;
    bench.crash(other);
    bench.start(other);
    bench.advance(ms(1_500));
    bench.crash(follower);
    fill(bench, 0, 12);
    let is_writing = bench.rng.chance(0.6);
    bench.sites[follower].held.extend(is_writing.then_some(Queue::Load));
    fetch(bench, follower, chunks);
    bench.interrupt_when("objects are being written", |bench| {
        !is_writing || bench.sites[follower].waiting(Queue::Load) > 0
    });
    bench.hold(follower, Queue::Transfer);
    bench.run();
    let applied = |bench: &Bench| bench.replica(follower).map(|replica| replica.status.applied);
    let is_fetching = |bench: &Bench| bench.replica(follower).is_some_and(|replica| replica.pull.is_some());
    let before = applied(bench);
    assert!(is_fetching(bench), "the episode needs a transfer that runs");
    bench.set_target(&[other, 0, follower]);
    if is_writing {
        bench.wait("a new leader serves", 10_000, |bench| bench.serves(other));
        bench.advance(ms(1_000));
        assert_eq!(applied(bench), before, "a follower applies entries while a snapshot is being written");
        bench.release(follower, Queue::Load);
    }
    bench.wait("a follower applies the log of a new leader", 10_000, |bench| applied(bench) > before);
    assert!(!is_fetching(bench), "a transfer continues although its follower has applied further entries");
    bench.release(follower, Queue::Transfer);
    finish(bench, &[0, 1, 2]);
}

/// Plans the removal of unreachable packs, as the scrubber does.
fn plan_removal(bench: &Bench, node: usize) -> PackRemoval {
    let (disk, (first, last)) = (bench.disk(node), bench.tokens());
    let (range, limits) =
        (token_range(first, last), ReadLimits { portion_bytes: usize::MAX, ..ReadLimits::PRODUCTION });
    let page = check_page(disk, disk_tables::OBJECT, &range.start..&range.end, &limits)
        .expect("the packs are intact");
    let applied = applied(disk, bench.shard).expect("the records are intact");
    PackRemoval::plan(disk, applied, &page.packs, u64::MAX, u64::MAX)
}

/// The scrubber removes the packs of an interrupted transfer, but none that a running transfer needs.
pub(super) fn scrubbed(bench: &mut Bench) {
    let follower = leave_behind(bench, 6);
    let (shard, before) = (bench.shard, bench.rows(follower, disk_tables::OBJECT).len());
    let mut late = None;
    fetch(bench, follower, 0);
    if bench.rng.chance(0.5) {
        bench
            .interrupt_when("packs arrive", |bench| bench.rows(follower, disk_tables::OBJECT).len() > before);
        bench.crash(follower);
        late = Some(plan_removal(bench, follower));
        bench.isolated.insert(follower);
        bench.start(follower);
        if bench.rng.chance(0.5) {
            bench.tell(follower, Event::RemovePacks((shard, plan_removal(bench, follower))));
            assert!(plan_removal(bench, follower).is_empty(), "the packs of an interrupted transfer stay");
        } else {
            // The next transfer must not rely on packs that this batch is about to remove.
            bench.hold(follower, Queue::Batch);
            bench.tell(follower, Event::RemovePacks((shard, plan_removal(bench, follower))));
        }
        bench.isolated.clear();
        if bench.sites[follower].held.remove(&Queue::Batch) && bench.rng.chance(0.7) {
            bench.hold(follower, Queue::Batch);
            bench.advance(ms(1_500));
            bench.sites[follower].held.clear();
        }
    }
    bench.interrupt_when("a transfer ends beside the scrubber", |bench| {
        if bench.rng.chance(0.15) {
            let removal = late.replace(plan_removal(bench, follower));
            removal
                .into_iter()
                .for_each(|removal| bench.handle(follower, Event::RemovePacks((shard, removal))));
        }
        has_caught_up(bench, follower)
    });
    late.into_iter().for_each(|removal| bench.tell(follower, Event::RemovePacks((shard, removal))));
    finish(bench, &[0, 1, 2]);
}

/// A snapshot leaves the reserve of a full disk alone, and is written when there is room.
pub(super) fn onto_full_disk(bench: &mut Bench) {
    let follower = leave_behind(bench, 8);
    let answers = |bench: &Bench| bench.rows(follower, disk_tables::IDEMPOTENCY_RECORD).len();
    let before = answers(bench);
    // A leader offers no snapshot to a follower that is full already.
    fetch(bench, follower, 1);
    bench.disk(follower).set_full(true);
    let pause = ms(pick(&mut bench.rng, &[100, 1_200, 5_000]));
    bench.advance(pause);
    assert_eq!(answers(bench), before, "the rows of a snapshot use the reserve of a full disk");
    bench.disk(follower).set_full(false);
    bench.wait("a transfer ends once the disk has room", 15_000, |bench| has_caught_up(bench, follower));
    finish(bench, &[0, 1, 2]);
}

/// A leader releases the snapshot of a follower that has died during its transfer.
pub(super) fn abandoned(bench: &mut Bench) {
    let follower = leave_behind(bench, 12);
    let chunks = bench.rng.below(5);
    fetch(bench, follower, chunks);
    let pinned = bench.sites[0].disk.pinned();
    assert!(!pinned.is_empty(), "a follower fetches a snapshot that its leader does not keep");
    bench.crash(follower);
    let is_released = |_: &Bench| pinned.iter().all(|snapshot| snapshot.strong_count() == 0);
    bench.wait("the snapshot of a dead follower is released", 10_000, is_released);
    finish(bench, &[0, 3 - follower, 3]);
}

/// A leader keeps a snapshot as long as its transfer makes progress, and sends only the requested chunks.
pub(super) fn over_slow_link(bench: &mut Bench) {
    let follower = leave_behind(bench, 12);
    bench.hold(follower, Queue::Transfer);
    fetch(bench, follower, 0);
    let (pause, gone) = (ms(pick(&mut bench.rng, &[400, 900])), bench.sites[0].gone);
    for _ in 0..60 {
        bench.advance(pause);
        if has_caught_up(bench, follower) {
            break;
        }
        let in_flight = bench.sites[follower].waiting(Queue::Transfer);
        assert!(in_flight <= bench.limits.pulls.parts as usize, "{in_flight} chunks are in flight");
        bench.work_on(follower, Queue::Transfer);
    }
    assert_eq!(bench.sites[0].gone, gone, "a leader drops a snapshot that is being fetched");
    assert!(has_caught_up(bench, follower), "a transfer over a slow link does not end");
    finish(bench, &[0, 1, 2]);
}

/// A follower whose disk is slow requests no more than fits into its memory, and continues without a timeout.
pub(super) fn onto_slow_disk(bench: &mut Bench) {
    (bench.limits.pulls.held_bytes, bench.limits.pulls.parts) = (4_000, 2);
    bench.limits.shard.transfer.chunk_bytes = 2_000;
    let follower = leave_behind(bench, 16);
    fetch_while_writes_wait(bench, follower);
}

/// The limit of the memory also holds if each stream is so short that the follower never has to ask for more chunks.
pub(super) fn in_short_streams(bench: &mut Bench) {
    (bench.limits.replica.kept_entries, bench.limits.replica.cut_entries) = (2, 1);
    (bench.limits.pulls.held_bytes, bench.limits.pulls.parts) = (4_000, 4);
    (bench.limits.shard.transfer.chunk_bytes, bench.limits.shard.transfer.window_heads) = (4_000, 2);
    bench.found(3);
    let follower = pick(&mut bench.rng, &[1, 2]);
    let mut actors: Vec<Actor> = (0..40).map(|_| Actor::create(bench, 0)).collect();
    for actor in &mut actors {
        actor.write(bench, 1);
    }
    bench.advance(ms(300));
    bench.crash(follower);
    for actor in &mut actors {
        actor.write(bench, 1);
    }
    fill(bench, 0, 1);
    fetch_while_writes_wait(bench, follower);
}

/// Starts a follower whose disk writes no objects for a while. Its limit is 4,000 bytes.
fn fetch_while_writes_wait(bench: &mut Bench, follower: usize) {
    bench.hold(follower, Queue::Load);
    fetch(bench, follower, 1);
    bench.advance(ms(500));
    let bytes_of = |change: &Change| if let Change::Put { value, .. } = change { value.len() } else { 0 };
    let held: usize = bench.sites[follower].unwritten(Queue::Load).map(bytes_of).sum();
    // The chunks that were requested below the limit still arrive.
    assert!(held <= 4_000 + 4 * 4_000, "{held} bytes of a snapshot wait for the disk");
    assert!(!has_caught_up(bench, follower), "a snapshot is installed before its objects are written");
    bench.release(follower, Queue::Load);
    bench.wait("a transfer continues when its objects are written", 500, |bench| {
        has_caught_up(bench, follower)
    });
    finish(bench, &[0, 1, 2]);
}
