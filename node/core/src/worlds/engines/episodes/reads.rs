//! Episodes in which one read of a disk fails.
//!
//! Damage concerns only one replica, which is then replaced. Any other error says nothing about the records. A node
//! that cannot do without the read halts, and its replica continues after a restart.

use gritmesh_actor::{Draft, InvocationSource, Outgoing};
use gritmesh_runtime::DiskError;
use gritmesh_sharding::ReplicaId;
use gritmesh_testkit::pick;

use super::bench::{Bench, ms};
use super::damage::{finish_replaced, is_quarantined};
use super::ending::finish;
use super::site::{Access, Queue};
use super::steps::{Actor, fill, new_address};
use super::transfers::{has_caught_up, leave_behind};
use crate::disk_tables;
use crate::engine::{Effect, Run};

/// A failed access to the disk of a node.
struct FailedRead {
    node: usize,
    is_damage: bool,
    /// The node's replica before the failure.
    replica: Option<ReplicaId>,
}

impl FailedRead {
    fn plan(bench: &mut Bench, node: usize, access: Access, spared: u64) -> Self {
        let is_damage = bench.rng.chance(0.4);
        let error =
            if is_damage { DiskError::Corrupt { detail: "a fault".to_owned() } } else { DiskError::Closed };
        bench.sites[node].disk.fail(access, spared, error);
        bench.sites[node].expects_errors = !is_damage;
        Self { node, is_damage, replica: bench.replica_id(node) }
    }

    fn has_happened(&self, bench: &Bench) -> bool {
        !bench.sites[self.node].disk.will_fail()
    }

    /// Checks what has become of the replica, and ends the episode.
    fn finish(self, bench: &mut Bench) {
        let Self { node, is_damage, replica } = self;
        assert_eq!(bench.sites[node].was_quarantined, is_damage, "whether a failed read counts as damage");
        if is_damage {
            return finish_replaced(bench, node, replica);
        }
        if bench.sites[node].has_halted() {
            let rows = bench.disk(node).rows();
            bench.advance(ms(300));
            assert!(bench.disk(node).rows() == rows, "a halted engine writes");
            bench.crash(node);
        }
        finish(bench, &[0, 1, 2]);
        assert_eq!(bench.replica_id(node), replica, "a failed read ends an intact replica");
    }
}

/// Whichever read fails while a node starts, the node does not run on as if it had no replica.
pub(super) fn at_start(bench: &mut Bench) {
    bench.found(3);
    fill(bench, 0, 1);
    let node = pick(&mut bench.rng, &[1, 2]);
    let before = bench.replica_id(node);
    bench.isolated.insert(node);
    bench.hold(node, Queue::Batch);
    for spared in 0.. {
        let read = FailedRead::plan(bench, node, Access::AnyRead, spared);
        bench.start(node);
        if !read.has_happened(bench) {
            break;
        }
        let is_damaged = is_quarantined(bench, node);
        assert!(read.is_damage || !is_damaged, "the failure of read {spared} counts as damage");
        assert!(
            is_damaged || bench.sites[node].has_halted() || bench.replica_id(node) == before,
            "a node starts without its replica after the failure of read {spared}"
        );
    }
    finish(bench, &[0, 1, 2]);
    assert_eq!(bench.replica_id(node), before, "a failed start ends an intact replica");
}

/// A follower cannot read the head that an entry needs.
pub(super) fn of_entry(bench: &mut Bench) {
    bench.found(3);
    let (node, mut actor) = (pick(&mut bench.rng, &[1, 2]), Actor::create(bench, 0));
    actor.write(bench, 1);
    bench.advance(ms(300));
    bench.start(node);
    bench.set_target(&[]);
    let read = FailedRead::plan(bench, node, Access::Read(disk_tables::HEAD), 0);
    actor.write(bench, 1);
    bench.wait("a follower reads a head", 5_000, |bench| read.has_happened(bench));
    assert!(read.is_damage || bench.sites[node].has_halted(), "a node runs on without a committed entry");
    read.finish(bench);
}

/// A new leader cannot read a pending message or its reminders. It must not lead on without them.
pub(super) fn of_new_leader(bench: &mut Bench) {
    bench.found(3);
    let (node, mut actor) = (pick(&mut bench.rng, &[1, 2]), Actor::create(bench, 0));
    let (from, to) = (actor.address.clone(), new_address(bench, false));
    let sends = vec![Outgoing { from, to, method: "take".into(), arguments: vec![0x90], durable: true }];
    let sent = actor.commit(bench, Draft { sends, ..Draft::new("send".into(), InvocationSource::Call) });
    bench.advance(ms(300));
    assert!(sent.is_ok(), "a step with a message fails");
    let (table, spared) = match bench.rng.below(5) {
        4 => (disk_tables::REMINDER, 0),
        spared => (disk_tables::OUTBOX, spared),
    };
    let read = FailedRead::plan(bench, node, Access::Read(table), spared);
    bench.set_target(&[node, 0, 3 - node]);
    bench.target.clear();
    let is_sent = |bench: &Bench| {
        bench.sites[node].effects.iter().any(|effect| matches!(effect, Effect::Run(Run::Message { .. })))
    };
    let has_ended = |bench: &Bench| bench.sites[node].was_quarantined || bench.sites[node].has_halted();
    bench.wait("a new leader sends its messages or gives up", 60_000, |bench| {
        is_sent(bench) || has_ended(bench)
    });
    if !read.has_happened(bench) {
        return finish(bench, &[0, 1, 2]);
    }
    assert!(table == disk_tables::OUTBOX || has_ended(bench), "a leader runs on without its reminders");
    read.finish(bench);
}

/// A leader that cannot take a snapshot tries again, unless its disk is damaged.
pub(super) fn of_snapshot(bench: &mut Bench) {
    let follower = leave_behind(bench, 3);
    bench.set_target(&[]);
    let read = FailedRead::plan(bench, 0, Access::Snapshot, 0);
    bench.sites[0].expects_errors = false;
    bench.start(follower);
    bench.wait("a leader takes a snapshot", 10_000, |bench| read.has_happened(bench));
    if !read.is_damage {
        bench.wait("a follower gets the next snapshot", 10_000, |bench| has_caught_up(bench, follower));
    }
    read.finish(bench);
}
