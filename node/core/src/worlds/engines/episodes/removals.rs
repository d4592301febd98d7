//! Episodes in which a replica is removed, or must stand aside.

use gritmesh_runtime::{DiskError, Epoch};
use gritmesh_shard::{Command, FIRST_LEVEL, FORMAT_LEVEL};
use gritmesh_sharding::{Descriptor, Version};
use gritmesh_testkit::pick;

use super::super::conditions::{NODES, node_id};
use super::super::scene::routes;
use super::bench::{Bench, ms};
use super::ending::finish;
use super::site::{Access, Queue};
use super::steps::{fill, propose};
use super::transfers::leave_behind;
use crate::engine::{Effect, Event, Metric, Report};

/// Moves the shard away from a follower, and waits until its replica is gone.
pub(super) fn remove(bench: &mut Bench, follower: usize) {
    bench.move_to(&[0, 3 - follower]);
    bench.wait("a removed replica ends", 30_000, |bench| bench.replica(follower).is_none());
}

/// A replica that is removed before its node knows the routes leaves no rows, even if the node is added again.
pub(super) fn before_routes(bench: &mut Bench) {
    bench.found(3);
    fill(bench, 0, 2);
    let follower = pick(&mut bench.rng, &[1, 2]);
    bench.crash(follower);
    bench.hold(follower, Queue::Routes);
    bench.start(follower);
    fill(bench, 0, 1);
    remove(bench, follower);
    if bench.rng.chance(0.4) {
        bench.start(follower);
    }
    if bench.rng.chance(0.3) {
        return finish(bench, &[0, 3 - follower]);
    }
    bench.set_target(&[0, 1, 2]);
    bench.advance(ms(1_500));
    bench.hold(follower, Queue::Batch);
    bench.release(follower, Queue::Routes);
    bench.advance(ms(500));
    finish(bench, &[0, 1, 2]);
}

/// Objects that reach the disk after the removal of their replica are deleted, but not those of a new replica.
pub(super) fn during_load(bench: &mut Bench) {
    let follower = leave_behind(bench, 4);
    bench.hold(follower, Queue::Load);
    bench.start(follower);
    bench.wait("objects are being written", 5_000, |bench| bench.sites[follower].waiting(Queue::Load) > 0);
    remove(bench, follower);
    let returns = bench.rng.chance(0.4);
    if returns {
        bench.set_target(&[0, 1, 2]);
        bench.advance(ms(1_500));
    }
    if bench.rng.chance(0.4) {
        let written: Vec<_> = bench.sites[follower].unwritten(Queue::Load).cloned().collect();
        bench.disk(follower).apply(&written);
        bench.crash(follower);
    }
    let target = if returns { vec![0, 1, 2] } else { vec![0, 3 - follower] };
    finish(bench, &target);
}

/// Late messages neither bring a removed replica back nor disturb its successor. Malformed ones create no replica.
pub(super) fn before_late_messages(bench: &mut Bench) {
    bench.found(3);
    fill(bench, 0, 1);
    let follower = pick(&mut bench.rng, &[1, 2]);
    remove(bench, follower);
    if bench.rng.chance(0.5) {
        bench.start(follower);
    }
    let heard = std::mem::take(&mut bench.sites[follower].heard);
    if bench.rng.chance(0.5) {
        add_and_remove_without_data(bench, follower);
    }
    for (from, messages) in heard.clone() {
        if bench.rng.chance(0.3) {
            bench.sites[follower].disk.fail(Access::AnyRead, 0, DiskError::Closed);
        }
        bench.tell(follower, Event::Consensus { from, messages: messages.clone() });
        bench.sites[follower].disk.mend();
        bench.sites[follower].effects.clear();
        // The number of the shard follows the version and the kind of the message.
        let mut malformed = messages.into_iter().find(|it| !it.is_empty()).expect("a packet has a message");
        malformed[2..6].copy_from_slice(&pick(&mut bench.rng, &[[2, 0, 0, 0], [0, 0, 0, 2], [u8::MAX; 4]]));
        bench.tell(follower, Event::Consensus { from, messages: vec![vec![u8::MAX], malformed] });
        let is_counted = |effect: &&Effect| matches!(effect, Effect::Count(Metric::MalformedConsensus));
        assert_eq!(bench.sites[follower].effects.iter().filter(is_counted).count(), 2, "malformed messages");
        let engine = bench.engine(follower);
        assert!(engine.replicas().is_empty(), "a late or malformed message creates a replica");
        assert_eq!(engine.quarantined().count(), 0, "a failed read of a tombstone counts as damage");
    }
    bench.move_to(&[0, 1, 2]);
    let successor = bench.replica_id(follower);
    for (from, messages) in heard {
        bench.tell(follower, Event::Consensus { from, messages });
        assert_eq!(bench.replica_id(follower), successor, "a late message ends a new replica");
    }
    finish(bench, &[0, 1, 2]);
}

/// Gives a node a new replica, and removes it before its snapshot is on the disk.
fn add_and_remove_without_data(bench: &mut Bench, follower: usize) {
    bench.hold(follower, Queue::Load);
    bench.set_target(&[0, 1, 2]);
    bench.wait("objects are being written", 30_000, |bench| bench.sites[follower].waiting(Queue::Load) > 0);
    remove(bench, follower);
    bench.release(follower, Queue::Load);
    bench.advance(ms(500));
}

/// A replica that has missed its removal learns of it from a node in the routes, although all members that it knows
/// are gone. It does not matter whether these routes arrive before its start or later, or whether it hibernates.
pub(super) fn unnoticed(bench: &mut Bench) {
    bench.found(2);
    let has_routes_first = bench.rng.chance(0.6);
    if has_routes_first {
        let (mut table, version) = (bench.table.clone(), Version { term: 1_000, epoch: Epoch(1_000) });
        let (leader, replicas) = (Some(node_id(2)), vec![node_id(2)]);
        table.update(Descriptor { shard: bench.shard, version, leader, replicas });
        bench.tell(3, Event::Routes(routes(table)));
        bench.hold(3, Queue::Routes);
    }
    bench.move_to(&[0, 1, 3]);
    fill(bench, 0, 1);
    bench.set_target(&[]);
    let idle = ms(pick(&mut bench.rng, &[0, 4_000]));
    bench.advance(idle);
    bench.isolated.insert(3);
    bench.move_to(&[2]);
    bench.wait("removed replicas end", 30_000, |bench| (0..2).all(|node| bench.replica(node).is_none()));
    if !has_routes_first && bench.rng.chance(0.3) {
        bench.start(3);
    }
    bench.isolated.clear();
    bench.wait("a replica learns of its removal", 20_000, |bench| bench.replica(3).is_none());
    finish(bench, &[2]);
}

/// The learner of a move that Control no longer repeats is reported, stays for a while, and is then removed.
pub(super) fn of_forgotten_learner(bench: &mut Bench) {
    bench.found(3);
    bench.crash(3);
    let members = |bench: &Bench, node| bench.replica(node).map_or(0, |it| it.status.config.members.len());
    bench.set_target(&[0, 1, 2, 3]);
    bench.wait("a learner is added", 5_000, |bench| members(bench, 1) == 4);
    bench.set_target(&[]);
    if bench.rng.chance(0.5) {
        bench.crash(0);
        bench.start(0);
    }
    let is_report = |effect: &Effect| matches!(effect, Effect::Report(Report::HasLearner(_)));
    let is_reported = |bench: &Bench| bench.sites.iter().flat_map(|site| &site.effects).any(is_report);
    bench.wait("a learner without a target is reported", 15_000, is_reported);
    bench.advance(ms(5_000));
    assert_eq!(members(bench, 1), 4, "a learner is removed before Control could send its target");
    bench.wait("a learner without a target is removed", 20_000, |bench| members(bench, 1) == 3);
    finish(bench, &[0, 1, 2]);
}

/// A replica of an older release stands aside when it meets a newer format, and continues after its upgrade. It meets
/// that format in its log, in a snapshot, or on its own disk.
pub(super) fn older_release(bench: &mut Bench) {
    (bench.limits.replica.kept_entries, bench.limits.replica.cut_entries) =
        (pick(&mut bench.rng, &[2, 500]), 1);
    bench.sites.iter_mut().for_each(|site| site.format_level = FIRST_LEVEL);
    bench.found(3);
    fill(bench, 0, 1);
    let (follower, goes_back) = (pick(&mut bench.rng, &[1, 2]), bench.rng.chance(0.3));
    for node in (0..NODES).filter(|node| goes_back || *node != follower) {
        bench.sites[node].format_level = FORMAT_LEVEL;
        bench.crash(node);
        bench.start(node);
    }
    bench.move_to(&[0, 1, 2]);
    let before = bench.replica_id(follower);
    if !goes_back && bench.rng.chance(0.6) {
        bench.crash(follower);
    }
    let raised = propose(bench, 0, Command::SetLevel { level: FORMAT_LEVEL }, false);
    bench.wait("the format level is raised", 5_000, |_| raised.is_ok());
    fill(bench, 0, 4);
    if goes_back || bench.sites[follower].engine.is_none() {
        bench.sites[follower].format_level = FIRST_LEVEL;
        bench.start(follower);
    }
    bench.wait("an older release stands aside", 10_000, |bench| bench.engine(follower).standing_aside() == 1);
    let is_level =
        |effect: &Effect| matches!(effect, Effect::Report(Report::Level(level)) if *level > FIRST_LEVEL);
    assert!(
        [0, follower].iter().all(|node| bench.sites[*node].effects.iter().any(is_level)),
        "no level is reported"
    );
    let (rows, frames) = (bench.disk(follower).rows(), bench.sites[follower].frames);
    fill(bench, 0, 1);
    assert!(bench.disk(follower).rows() == rows, "a replica that stands aside changes its records");
    assert_eq!(bench.sites[follower].frames, frames, "a replica that stands aside sends messages");
    bench.sites[follower].format_level = FORMAT_LEVEL;
    bench.crash(follower);
    finish(bench, &[0, 1, 2]);
    assert_eq!(bench.replica_id(follower), before, "a replica does not continue after its upgrade");
}
