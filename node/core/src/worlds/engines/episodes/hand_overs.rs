//! Episodes in which the leadership is transferred.

use gritmesh_actor::Chain;
use gritmesh_testkit::pick;

use super::super::conditions::node_id;
use super::bench::{Bench, ms};
use super::ending::finish;
use super::site::Queue;
use super::steps::{Actor, Outcome, call, delivered, fill, new_address, try_step};
use crate::engine::{Effect, Event, Outbound};
use crate::shard::ShardEvent;

/// Asks the first node to transfer the leadership: because of placement, or because of another build.
fn ask(bench: &mut Bench, to: usize) {
    if bench.rng.chance(0.5) {
        bench.set_target(&[to, 0, 3 - to]);
        bench.target.clear();
    } else {
        bench.tell_shard(0, ShardEvent::HandOver { to: node_id(to) });
    }
}

/// Begins a transfer that waits for the eviction of the actors. Returns the successor.
fn begin(bench: &mut Bench) -> usize {
    bench.found(3);
    let (to, idle) = (pick(&mut bench.rng, &[1, 2]), ms(pick(&mut bench.rng, &[0, 4_000])));
    bench.set_target(&[]);
    bench.advance(idle);
    bench.hold(0, Queue::Eviction);
    ask(bench, to);
    bench.wait("a transfer begins at the first request", 1_200, |bench| !bench.serves(0));
    to
}

/// Submits a call for which a few actors wait. Returns whether one of them is in the shard, and whether it is
/// delivered.
fn call_from_handlers(bench: &mut Bench) -> (bool, bool) {
    let (mut chain, mut is_awaited) = (Chain::EMPTY, false);
    for _ in 0..bench.rng.below(5) {
        let is_inside = bench.rng.chance(0.3);
        (chain, is_awaited) = (chain.then(new_address(bench, is_inside)), is_awaited || is_inside);
    }
    let address = new_address(bench, true);
    (is_awaited, call(bench, 0, address, chain))
}

/// During a transfer, exactly those calls are delivered for which a handler of the shard waits. Their actors leave
/// memory too, and their last steps are committed, before the shard moves. The other calls follow the shard.
pub(super) fn with_running_handlers(bench: &mut Bench) {
    let (to, mut parked) = (begin(bench), 0);
    // Handlers may take longer than the timeout of a transfer.
    let running = pick(&mut bench.rng, &[ms(0), bench.limits.engine.hand_over + ms(500)]);
    bench.advance(running);
    for _ in 0..3 {
        let before = delivered(bench, 0);
        for _ in 0..6 {
            let (is_awaited, is_delivered) = call_from_handlers(bench);
            assert_eq!(is_delivered, is_awaited, "whether a call is delivered during a transfer");
            parked += usize::from(!is_delivered);
        }
        Actor::create(bench, 0).write(bench, 1);
        if delivered(bench, 0) == before {
            break;
        }
        bench.work_on(0, Queue::Eviction);
        bench.advance(ms(100));
        let is_evicting = bench.sites[0].waiting(Queue::Eviction) == 1 && !bench.serves(to);
        assert!(is_evicting, "a shard moves although a call has loaded an actor during its eviction");
    }
    bench.hold(0, Queue::Batch);
    let last_steps: Vec<_> = (0..bench.rng.below(5)).map(|_| try_step(bench, 0)).collect();
    bench.release(0, Queue::Eviction);
    bench.release(0, Queue::Batch);
    let id = node_id(to);
    let is_sent = |it: &&Effect| matches!(it, Effect::Send(Outbound::Call { to, .. }) if *to == id);
    let has_moved =
        |bench: &Bench| bench.serves(to) && bench.sites[0].effects.iter().filter(is_sent).count() == parked;
    bench.wait("the waiting calls follow the shard", 1_000, has_moved);
    assert!(last_steps.iter().all(Outcome::is_ok), "a transfer does not wait for the last steps");
    finish(bench, &[to, 0, 3 - to]);
}

/// After a failed transfer, the shard is served again as soon as its actors have left memory and its log takes steps.
pub(super) fn failing(bench: &mut Bench) {
    let (to, address) = (begin(bench), new_address(bench, true));
    assert!(!call(bench, 0, address, Chain::EMPTY), "a new call is delivered during a transfer");
    let within_ms = match bench.rng.below(3) {
        0 => {
            bench.tell(0, Event::PeerDown(node_id(to)));
            bench.advance(bench.limits.engine.hand_over + ms(500));
            assert!(
                (0..3).all(|node| !bench.serves(node)),
                "a shard is served before its eviction has ended"
            );
            bench.release(0, Queue::Eviction);
            0
        }
        way => {
            bench.isolated.insert(to);
            bench.release(0, Queue::Eviction);
            let (caller, address) = (new_address(bench, true), new_address(bench, true));
            let is_delivered = call(bench, 0, address, Chain::EMPTY.then(caller));
            assert!(!is_delivered, "a call is delivered after the successor was asked to lead");
            if way == 1 {
                bench.tell(0, Event::PeerDown(node_id(to)));
            }
            1_500
        }
    };
    let is_served =
        |bench: &Bench| bench.serves(0) && delivered(bench, 0) > 0 && bench.engine(0).parked() == 0;
    bench.wait("a shard is served again after a failed transfer", within_ms, is_served);
    let takes_steps = bench.replica(0).is_some_and(|it| it.status.transferring.is_none());
    assert!(takes_steps, "a shard is served while its log still refuses steps");
    fill(bench, 0, 1);
    finish(bench, &[0, 1, 2]);
}

/// No calls wait for a transfer to a node that is unreachable or has just restarted. A leader that must leave takes
/// another successor.
pub(super) fn to_unable_node(bench: &mut Bench) {
    bench.found(3);
    let to = pick(&mut bench.rng, &[1, 2]);
    let (other, way) = (3 - to, bench.rng.below(4));
    if way == 0 {
        bench.crash(to);
        bench.advance(ms(500));
        bench.start(to);
    } else {
        bench.isolated.insert(to);
        bench.advance(ms(1_500));
    }
    bench.tell(0, Event::Draining(way == 2));
    let target = if way == 3 { vec![to, other] } else { vec![to, 0, other] };
    bench.set_target(&target);
    for _ in 0..40 {
        bench.advance(ms(100));
        assert!(
            (0..3).any(|node| bench.serves(node)),
            "calls wait for a transfer to a node that cannot lead"
        );
    }
    let expected = [to, 0, other, other][way as usize];
    assert!(bench.serves(expected), "node {expected} does not serve after a move to the unable node {to}");
    finish(bench, &[to, other]);
}

/// A node that lags gets the shard only after it has caught up. A request for another build expires meanwhile.
pub(super) fn to_lagging_node(bench: &mut Bench) {
    bench.limits.replica.caught_up_entries = 2;
    bench.found(3);
    let (to, is_for_build, is_late) =
        (pick(&mut bench.rng, &[1, 2]), bench.rng.chance(0.7), bench.rng.chance(0.4));
    bench.set_target(&[]);
    bench.hold(to, Queue::Batch);
    fill(bench, 0, 3);
    assert_eq!([0, to].map(|node| bench.engine(node).replica_lag()), [6, 0], "the lag that nodes report");
    match is_for_build {
        true => bench.tell_shard(0, ShardEvent::HandOver { to: node_id(to) }),
        false => bench.set_target(&[to, 0, 3 - to]),
    }
    let end = bench.now + if is_late { bench.limits.engine.hand_over + ms(300) } else { ms(1_000) };
    while bench.now < end {
        assert!(bench.serves(0), "calls wait for a transfer to a node that lags");
        bench.advance(ms(100));
    }
    bench.release(to, Queue::Batch);
    bench.advance(ms(1_500));
    let expected = if is_for_build && is_late { 0 } else { to };
    assert!(bench.serves(expected), "node {expected} does not serve after node {to} has caught up");
    finish(bench, &[0, 1, 2]);
}

/// A shard hibernates while its next leader has a full disk. When that report expires, the leader wakes and the shard
/// moves, although no call or message arrives.
pub(super) fn after_hibernation(bench: &mut Bench) {
    bench.found(3);
    let to = pick(&mut bench.rng, &[1, 2]);
    let target = [to, 0, 3 - to];
    bench.set_target(&[]);
    bench.disk(to).set_full(true);
    bench.tell_shard(0, ShardEvent::CheckLeadership);
    let hibernates = |bench: &Bench| bench.replica(0).is_some_and(|it| it.status.hibernating);
    bench.wait("a shard with a full follower hibernates", 10_000, hibernates);
    bench.disk(to).set_full(false);
    // Control does not repeat the target, because each repetition would make the leader send its heartbeats.
    bench.set_target(&target);
    bench.target.clear();
    bench.interrupt_when("a leader wakes for its move", |bench| !hibernates(bench));
    bench.wait("a leader that has woken for a move hands its shard over", 1_500, |bench| bench.serves(to));
    finish(bench, &target);
}
