//! Episodes about the node that leads next: what it inherits, and what must wait for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gritmesh_actor::{Chain, Draft, InvocationSource, Outgoing};
use gritmesh_sharding::{Hosting, Routing, RoutingMember};
use gritmesh_testkit::pick;

use super::super::conditions::{NODES, node_id};
use super::bench::{Bench, ms};
use super::ending::finish;
use super::site::Queue;
use super::steps::{Actor, call, fill, new_address};
use super::transfers::{has_caught_up, leave_behind};
use crate::engine::{Effect, Event, Routes, Run};
use crate::shard::ShardEvent;
use crate::shard::time::world::stored_time;

/// A new leader sends no more of a backlog than its window allows while nobody answers. In the end it sends all of it.
pub(super) fn with_backlog(bench: &mut Bench) {
    const RECEIVERS: usize = 10;
    let (window, per_receiver) = (pick(&mut bench.rng, &[2_usize, 5]), pick(&mut bench.rng, &[1_usize, 3]));
    (bench.limits.engine.backlog_window, bench.limits.engine.backlog_timeout) = (window as u64, ms(150));
    bench.found(3);
    let (node, mut actor, mut sends) = (pick(&mut bench.rng, &[1, 2]), Actor::create(bench, 0), Vec::new());
    for _ in 0..RECEIVERS {
        let to = new_address(bench, false);
        sends.extend((0..per_receiver).map(|_| Outgoing {
            from: actor.address.clone(),
            to: to.clone(),
            method: "take".into(),
            arguments: vec![0x90],
            durable: true,
        }));
    }
    let step = actor.commit(bench, Draft { sends, ..Draft::new("send".into(), InvocationSource::Call) });
    bench.advance(ms(300));
    assert!(step.is_ok(), "a step with messages fails");
    bench.move_to(&[node, 0, 3 - node]);
    bench.advance(ms(100));
    let sent = |bench: &Bench| {
        let messages = bench.sites[node].effects.iter().filter_map(|effect| match effect {
            Effect::Run(Run::Message { message, .. }) => Some((message.pair(), message.sequence)),
            _ => None,
        });
        messages.collect::<BTreeSet<_>>().len()
    };
    // A read is never split, so the last one may exceed the window.
    assert!(sent(bench) < window + per_receiver, "{} messages pass a window of {window}", sent(bench));
    bench.wait("a backlog is sent", 10_000, |bench| sent(bench) == RECEIVERS * per_receiver);
}

/// A new leader takes no snapshot before its tables have the entries of earlier terms.
pub(super) fn with_unwritten_tables(bench: &mut Bench) {
    let follower = leave_behind(bench, 3);
    let successor = 3 - follower;
    bench.set_target(&[]);
    bench.handle(0, Event::Shard(bench.shard, ShardEvent::HandOver { to: node_id(successor) }));
    bench.interrupt_when("a successor leads", |bench| {
        bench.engine(successor).shards_here().iter().any(|(shard, role)| *shard == bench.shard && role.leads)
    });
    bench.hold(successor, Queue::Batch);
    bench.start(follower);
    let pause = ms(pick(&mut bench.rng, &[400, 900]));
    bench.advance(pause);
    let has_snapshot = !bench.sites[successor].disk.pinned().is_empty();
    assert!(bench.serves(successor) || !has_snapshot, "a new leader offers tables that lack earlier entries");
    bench.release(successor, Queue::Batch);
    bench
        .wait("a follower gets a snapshot of written tables", 20_000, |bench| has_caught_up(bench, follower));
    finish(bench, &[0, 1, 2]);
}

/// A deposed leader is the only host of a type. Its calls wait exactly until its old actors have left memory.
pub(super) fn without_type(bench: &mut Bench) {
    bench.found(3);
    fill(bench, 0, 1);
    bench.set_target(&[]);
    bench.hold(0, Queue::Eviction);
    bench.isolated.insert(0);
    bench.wait("a successor serves", 30_000, |bench| bench.serves(1) || bench.serves(2));
    bench.isolated.clear();
    bench.wait("the old leader evicts its actors", 30_000, |bench| {
        bench.sites[0].waiting(Queue::Eviction) > 0
    });
    let member = |node: usize| {
        let hosted = if node == 0 { "t" } else { "other" };
        let types = Some(Arc::from([hosted.to_owned()]));
        RoutingMember { node: node_id(node), weight: 1, alive: true, types }
    };
    let table = bench.table.clone();
    let routing = Routing::new(&table, Arc::new(Hosting::new((0..NODES).map(member))));
    let routes = Routes { routing, table, cut_off: BTreeSet::new(), detours: BTreeMap::new() };
    bench.tell(0, Event::Routes(Arc::new(routes)));
    let calls = pick(&mut bench.rng, &[1_usize, 3]);
    for _ in 0..calls {
        let address = new_address(bench, true);
        assert!(!call(bench, 0, address, Chain::EMPTY), "a deposed leader serves a call");
    }
    let delivered = |bench: &Bench| {
        bench.sites[0].effects.iter().filter(|it| matches!(it, Effect::DeliverAsNonLeader { .. })).count()
    };
    assert_eq!(delivered(bench), 0, "calls run beside the actors of an ended leadership");
    bench.release(0, Queue::Eviction);
    assert_eq!(delivered(bench), calls, "the calls that run when an eviction ends");
}

/// A restarted follower may lead next, so its clock continues from the stored time even if the log brings no answer.
pub(super) fn after_restart(bench: &mut Bench) {
    bench.found(3);
    Actor::create(bench, 0).write(bench, 1);
    bench.advance(ms(1_500));
    let (follower, outage) = (pick(&mut bench.rng, &[1, 2]), ms(pick(&mut bench.rng, &[0, 4_000])));
    let stored = |bench: &Bench| {
        stored_time(bench.shard, bench.disk(follower)).expect("a replica with answers has a stored time")
    };
    bench.crash(follower);
    bench.advance(outage);
    let (before, started) = (stored(bench), bench.now);
    bench.start(follower);
    bench.tell_shard(0, ShardEvent::CheckLeadership);
    bench.wait("the clock of a restarted follower runs", 30_000, |bench| stored(bench) > before);
    assert!(ms(stored(bench) - before) <= bench.now - started, "the clock of a shard counts an outage");
}
