//! Episodes with disks that are full, overloaded or broken.

use gritmesh_runtime::{DiskError, DiskSpace, FailureCode};
use gritmesh_shard::{ActorKey, Command};
use gritmesh_testkit::pick;

use super::super::conditions::node_id;
use super::bench::{Bench, ms};
use super::ending::finish;
use super::site::Queue;
use super::steps::{Outcome, fill, new_address, observe, propose, try_step};
use crate::engine::Event;
use crate::shard::ShardEvent;

/// A leader refuses steps at once exactly if its own disk is full, or if no majority of the voters has room.
pub(super) fn full_replicas(bench: &mut Bench) {
    let voters = pick(&mut bench.rng, &[2, 3, 3, 3, 4]);
    bench.found(voters);
    for _ in 0..8 {
        let is_full = |node| bench.rng.chance(if node == 0 { 0.2 } else { 0.6 });
        let full: Vec<bool> = (0..voters).map(is_full).collect();
        full.iter().enumerate().for_each(|(node, is_full)| bench.disk(node).set_full(*is_full));
        let free_bytes = if full[0] { pick(&mut bench.rng, &[0, 499, 500, 799]) } else { 10_000 };
        *bench.sites[0].disk.space.lock() = Some(DiskSpace { free_bytes, reserve_bytes: 800 });
        // The followers report their disks with their answers.
        bench.tell_shard(0, ShardEvent::CheckLeadership);
        bench.advance(ms(300));
        let has_room = !full[0] && 2 * full.iter().filter(|is_full| !**is_full).count() > voters;
        let expected = |is_taken: bool| Some(if is_taken { Ok(()) } else { Err(FailureCode::DiskFull) });
        assert_eq!(observe(bench, 0).get(), Some(Ok(())), "a read with the full disks {full:?}");
        let command = Command::Resume { actor: ActorKey::of(&new_address(bench, true)) };
        // A refusal may move the shard, and the next round needs it on the first node.
        let with_room = full.iter().filter(|is_full| !**is_full).count();
        let moves = full[0] && 2 * with_room > voters;
        let freeing = propose(bench, 0, command, true).get();
        assert_eq!(
            freeing,
            expected(free_bytes >= 500),
            "a deletion with {free_bytes} of 800 reserved bytes"
        );
        if !moves || free_bytes >= 500 {
            assert_eq!(try_step(bench, 0).get(), expected(has_room), "a step with the full disks {full:?}");
        }
        bench.advance(bench.limits.engine.hand_over);
        assert_eq!(bench.serves(0), !moves, "whether the shard stays, with the full disks {full:?}");
        if moves {
            bench.disk(0).set_full(false);
            bench.wait("the shard returns to a node that has room again", 10_000, Bench::is_placed);
        }
    }
    // A hibernating shard sends nothing that would withdraw the reports, so they must expire.
    bench.set_target(&[]);
    bench.advance(ms(4_000));
    (0..voters).for_each(|node| bench.disk(node).set_full(false));
    bench.advance(bench.limits.engine.full_heard_for + ms(500));
    fill(bench, 0, 1);
    finish(bench, &[0, 1, 2]);
}

/// The steps that queue up behind a slow write are all committed, in entries that keep to the limit of their size.
pub(super) fn slow_batch(bench: &mut Bench) {
    // The answer of each step has 640 bytes.
    let (entry_bytes, steps_per_entry) = pick(&mut bench.rng, &[(1, 1), (2_000, 3)]);
    bench.limits.engine.entry_bytes = entry_bytes;
    bench.found(3);
    let last = |bench: &Bench| bench.replica(0).expect("the leader has a replica").status.last;
    bench.hold(0, Queue::Batch);
    let mut outcomes = vec![try_step(bench, 0)];
    let (before, steps) = (last(bench), 8 + bench.rng.below(4));
    outcomes.extend((0..steps).map(|_| try_step(bench, 0)));
    bench.release(0, Queue::Batch);
    bench.wait("the steps behind a slow write are committed", 5_000, |_| outcomes.iter().all(Outcome::is_ok));
    let entries = last(bench) - before;
    assert!(
        entries * steps_per_entry >= steps,
        "{entries} entries of {entry_bytes} bytes have {steps} steps"
    );
    finish(bench, &[0, 1, 2]);
}

/// One full node of three keeps its reserve, and the shard accepts steps, unless it needs that node.
pub(super) fn one_full_node(bench: &mut Bench) {
    bench.limits.replica.kept_entries = pick(&mut bench.rng, &[4, 4_096]);
    bench.limits.replica.cut_entries = 1;
    bench.found(3);
    let full = pick(&mut bench.rng, &[0, 1, 2]);
    bench.disk(full).set_full(true);
    bench.tell_shard(0, ShardEvent::CheckLeadership);
    let pause = ms(pick(&mut bench.rng, &[300, 4_000]));
    bench.advance(pause);
    if full == 0 {
        assert_eq!(try_step(bench, 0).get(), Some(Err(FailureCode::DiskFull)), "a step on a full leader");
    }
    let leader = |bench: &Bench| (0..3).find(|node| *node != full && bench.serves(*node));
    bench.wait("a node with room serves the shard", 1_000, |bench| leader(bench).is_some());
    let leader = leader(bench).expect("the shard is served");
    let last = |bench: &Bench, node| bench.replica(node).map(|replica| replica.status.last);
    fill(bench, leader, 1);
    let kept = last(bench, full);
    for _ in 0..4 {
        fill(bench, leader, 2);
        bench.advance(pause);
    }
    assert_eq!(last(bench, full), kept, "a full follower gets entries although the others are a majority");
    assert!(bench.replica(full).is_some_and(|it| it.pull.is_none()), "a full follower fetches a snapshot");
    if bench.limits.replica.kept_entries > 4 {
        match bench.rng.chance(0.7) {
            true => needs_full_node(bench, leader, full),
            false => leads_for_its_build(bench, leader, full),
        }
    }
    finish(bench, &[0, 1, 2]);
}

/// A leader that cannot write at all keeps its shard. After a failed transfer it could not serve queries again.
pub(super) fn leader_without_reserve(bench: &mut Bench) {
    bench.found(3);
    fill(bench, 0, 1);
    bench.sites[0].write_error = Some(DiskError::Full);
    let step = try_step(bench, 0);
    bench.disk(0).set_full(true);
    assert_eq!(try_step(bench, 0).get(), Some(Err(FailureCode::DiskFull)), "a step on a full leader");
    assert!(bench.serves(0), "a leader that cannot write begins a transfer");
    bench.disk(0).set_full(false);
    bench.sites[0].write_error = None;
    bench.wait("the step of a refused batch is committed", 1_000, |_| step.is_ok());
    bench.advance(bench.limits.engine.full_heard_for + ms(1_000));
    finish(bench, &[0, 1, 2]);
}

/// A full node takes over a shard whose calls need its build.
fn leads_for_its_build(bench: &mut Bench, leader: usize, full: usize) {
    bench.set_target(&[]);
    bench.tell_shard(leader, ShardEvent::HandOver { to: node_id(full) });
    bench.wait("a full node leads for its build", 2_000, |bench| bench.serves(full));
}

/// The only follower with room fails. The step in flight and deletions use the full follower, but no new steps.
fn needs_full_node(bench: &mut Bench, leader: usize, full: usize) {
    let other = 3 - leader - full;
    let space = |free_bytes| Some(DiskSpace { free_bytes, reserve_bytes: 800 });
    match bench.rng.chance(0.5) {
        true => bench.isolated.extend([other]),
        false => bench.hold(other, Queue::Batch),
    }
    *bench.sites[full].disk.space.lock() = space(449);
    let step = try_step(bench, leader);
    bench.advance(ms(1_000));
    assert_eq!(step.get(), None, "a follower uses the part of its reserve that it needs to restart");
    *bench.sites[full].disk.space.lock() = space(450);
    bench.wait("a full follower helps to commit the step in flight", 1_000, |_| step.is_ok());
    let refused = try_step(bench, leader).get();
    assert_eq!(refused, Some(Err(FailureCode::DiskFull)), "a step that needs a full follower");
    let command = Command::Resume { actor: ActorKey::of(&new_address(bench, true)) };
    assert!(propose(bench, leader, command, true).is_ok(), "a deletion that needs a full follower fails");
    bench.isolated.clear();
    bench.release(other, Queue::Batch);
    bench.advance(ms(1_000));
    fill(bench, leader, 1);
}

/// Makes one step whose batch is in flight, and one that waits behind it. The batch then fails.
fn fail_batch(bench: &mut Bench, error: DiskError) -> (Outcome, Outcome) {
    bench.found(1);
    bench.hold(0, Queue::Batch);
    let steps = (try_step(bench, 0), try_step(bench, 0));
    bench.sites[0].expects_errors = error.is_damage();
    bench.sites[0].write_error = Some(error);
    bench.release(0, Queue::Batch);
    steps
}

/// A refused batch is retried until it is written. Only a full disk makes the leader refuse other steps.
pub(super) fn refused_batch(bench: &mut Bench) {
    let is_full = bench.rng.chance(0.6);
    let (proposed, queued) = fail_batch(bench, if is_full { DiskError::Full } else { DiskError::Overloaded });
    let expected = is_full.then_some(Err(FailureCode::DiskFull));
    assert_eq!(queued.get(), expected, "a step that waits behind a refused batch");
    let pause = ms(bench.rng.below(2_000));
    bench.advance(pause);
    let later = try_step(bench, 0);
    assert_eq!(later.get(), expected, "a step while the disk refuses a batch");
    if is_full {
        let command = Command::Resume { actor: ActorKey::of(&new_address(bench, true)) };
        assert_eq!(propose(bench, 0, command, true).get(), expected, "a deletion while no batch fits");
    }
    assert_eq!(proposed.get(), None, "a step is decided although its entry is not on the disk");
    bench.sites[0].write_error = None;
    let is_done = |_: &Bench| proposed.is_ok() && (is_full || (queued.is_ok() && later.is_ok()));
    bench.wait("the steps of a refused batch are committed", 1_000, is_done);
    finish(bench, &[0]);
}

/// After a failure of the disk, an engine halts: it ends all commits, and writes nothing more.
pub(super) fn failed_batch(bench: &mut Bench) {
    let (proposed, queued) = fail_batch(bench, DiskError::Corrupt { detail: "a fault".to_owned() });
    assert!(bench.sites[0].has_halted(), "a node continues after a failure of its disk");
    assert_eq!(proposed.get(), Some(Err(FailureCode::Unknown)), "a step whose batch has failed");
    assert_eq!(queued.get(), Some(Err(FailureCode::NotDelivered)), "a step behind a failed batch");
    bench.hold(0, Queue::Batch);
    if bench.rng.chance(0.5) {
        bench.tell(0, Event::Stop);
    }
    for outcome in [try_step(bench, 0), observe(bench, 0)] {
        assert_eq!(outcome.get(), Some(Err(FailureCode::NotDelivered)), "a request to a halted engine");
    }
    bench.advance(ms(1_500));
    assert_eq!(bench.sites[0].waiting(Queue::Batch), 0, "a halted engine writes");
    bench.crash(0);
    finish(bench, &[0]);
}
