//! Tests calls between nodes that reach each other only through a third node.

use gritmesh_runtime::FailureCode;

use super::world::{OTHER, Seen, THIRD, World, ended, location, sent_slot};
use crate::engine::Event;
use crate::limits::CallLimits;

/// An engine that cannot reach the leader of its only shard. The third node can reach it.
fn cut_off() -> World {
    let mut world = World::new(1, 1);
    world.detours = [(OTHER, vec![THIRD])].into();
    world.led_by(1, OTHER);
    world
}

/// An engine that can act as a relay: its peer cannot reach the third node, which leads the shard.
fn between() -> World {
    let mut world = World::new(1, 1);
    world.led_by(1, THIRD);
    world
}

#[test]
fn a_call_is_sent_through_a_node_that_reaches_its_destination() {
    let mut world = cut_off();
    let seen = world.submit(1000);
    assert!(matches!(seen[..], [Seen::Sent(THIRD, _)]), "{seen:?}");
    let slot = sent_slot(&seen);
    assert_eq!(world.seen(0, Event::Reply { slot, result: Ok(vec![5]) }), [Seen::Ended(Ok(vec![5]))]);
}

#[test]
fn calls_are_sent_directly_again_after_the_partition() {
    let mut world = cut_off();
    world.detours.clear();
    world.publish();
    assert!(matches!(world.submit(1000)[..], [Seen::Sent(OTHER, _)]));
}

#[test]
fn calls_in_the_send_queue_are_rerouted_through_a_relay() {
    let mut world = World::new(1, 1);
    world.led_by(1, OTHER);
    let slot = sent_slot(&world.submit(1000));
    world.detours = [(OTHER, vec![THIRD])].into();
    world.publish();
    assert_eq!(world.seen(0, Event::NotSent { slot, failure: None }), []);
    world.advance_ms(40);
    assert!(matches!(world.take(0)[..], [Seen::Sent(THIRD, _)]));
}

#[test]
fn a_call_is_parked_after_too_many_redirects_by_a_relay() {
    let mut world = cut_off();
    let mut slot = sent_slot(&world.submit(1000));
    for _ in 0..CallLimits::PRODUCTION.redirects {
        let seen = world.seen(0, Event::Redirect { slot, location: location(1, OTHER) });
        let [Seen::Learn(..), Seen::Sent(THIRD, next)] = seen[..] else { panic!("{seen:?}") };
        slot = next;
    }
    let seen = world.seen(0, Event::Redirect { slot, location: location(1, OTHER) });
    assert!(matches!(seen[..], [Seen::Learn(..)]), "{seen:?}");
    world.advance_ms(990);
    let seen = world.take(0);
    assert!(matches!(seen.last(), Some(Seen::Sent(THIRD, _) | Seen::Ended(_))), "{seen:?}");
}

#[test]
fn a_relay_forwards_a_call_and_returns_the_answer() {
    let mut world = between();
    let slot = sent_slot(&world.receive_relayed(1));
    assert_eq!(world.seen(0, Event::Reply { slot, result: Ok(vec![5]) }), [Seen::Ended(Ok(vec![5]))]);
    // A call that the peer can send itself is redirected.
    assert_eq!(world.receive(1, false, 1), [Seen::Redirected(OTHER, 77, Some(THIRD))]);
}

#[test]
fn a_relay_reports_lost_calls_as_unknown() {
    let mut world = between();
    world.receive_relayed(1);
    assert_eq!(world.seen(0, Event::Lost { peer: THIRD, unsent: vec![] }), ended(FailureCode::Unknown));
    world.receive_relayed(1);
    world.advance_ms(1000);
    assert_eq!(world.take(0), ended(FailureCode::Unknown));
    // A call that was certainly not sent is retried.
    let slot = sent_slot(&world.receive_relayed(1));
    assert_eq!(world.seen(0, Event::Lost { peer: THIRD, unsent: vec![slot] }), []);
    world.advance_ms(40);
    assert!(matches!(world.take(0)[..], [Seen::Sent(THIRD, _)]));
}

#[test]
fn a_call_passes_at_most_one_relay() {
    let mut world = between();
    world.detours = [(THIRD, vec![OTHER])].into();
    world.publish();
    assert_eq!(world.receive_relayed(1), [Seen::Redirected(OTHER, 77, Some(THIRD))]);
    // A call is not relayed back to its sender.
    let mut world = World::new(1, 1);
    world.led_by(1, OTHER);
    assert_eq!(world.receive_relayed(1), [Seen::Redirected(OTHER, 77, Some(OTHER))]);
    // After a redirect to an unreachable node, a relayed call is not sent there either.
    let mut world = between();
    let slot = sent_slot(&world.receive_relayed(1));
    world.detours = [(OTHER, vec![THIRD])].into();
    world.publish();
    let seen = world.seen(0, Event::Redirect { slot, location: location(2, OTHER) });
    assert!(matches!(seen[..], [Seen::Learn(..)]), "{seen:?}");
}
