//! Tests the routing of calls.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{Failure, FailureCode, ShardId};
use gritmesh_sharding::Version;

use super::world::{ME, OTHER, Seen, THIRD, World, ZERO, delivered, ended, location, sent_slot};
use crate::engine::Event;
use crate::limits::CallLimits;
use crate::machine::Machine;

const LIMITS: CallLimits = CallLimits::PRODUCTION;

/// An engine whose only shard is led by another node.
fn led_by_other() -> World {
    let mut world = World::new(1, 1);
    world.led_by(1, OTHER);
    world
}

#[test]
fn a_call_for_a_local_shard_is_delivered() {
    assert_eq!(World::alone(1).submit(1000), delivered());
}

#[test]
fn a_call_for_another_node_is_sent_and_answered_once() {
    let mut world = led_by_other();
    let slot = sent_slot(&world.submit(1000));
    assert_eq!(world.seen(0, Event::Reply { slot, result: Ok(vec![5]) }), [Seen::Ended(Ok(vec![5]))]);
    assert_eq!(world.seen(0, Event::Reply { slot, result: Ok(vec![5]) }), []);
    world.advance_ms(2000);
    assert_eq!(world.take(0), []);
}

#[test]
fn slots_are_not_reused_with_the_same_number() {
    let mut world = led_by_other();
    let first = sent_slot(&world.submit(1000));
    world.seen(0, Event::Reply { slot: first, result: Ok(vec![]) });
    let second = sent_slot(&world.submit(1000));
    assert_ne!(first, second);
    assert_eq!(world.seen(0, Event::Reply { slot: first, result: Ok(vec![]) }), []);
}

#[test]
fn no_answer_by_the_deadline_is_unknown() {
    let mut world = led_by_other();
    world.submit(1000);
    world.advance_ms(990);
    assert_eq!(world.take(0), []);
    world.advance_ms(10);
    assert_eq!(world.take(0), ended(FailureCode::Unknown));
}

#[test]
fn no_route_by_the_deadline_is_not_delivered() {
    let mut world = World::new(1, 1);
    assert_eq!(world.submit(50), []);
    world.advance_ms(50);
    assert_eq!(world.take(0), ended(FailureCode::NotDelivered));
}

#[test]
fn a_call_waits_until_the_node_has_joined_a_cluster() {
    let mut world = World::new(1, 1);
    assert_eq!(world.submit(1000), []);
    let shards = world.table.shards().to_vec();
    world.feed(0, [Event::Restore, Event::FoundCluster(shards)]);
    world.publish();
    let seen = world.take(0);
    assert!(seen.ends_with(&delivered()), "{seen:?}");
}

#[test]
fn after_a_lost_connection_only_unsent_calls_are_retried() {
    let mut world = led_by_other();
    world.submit(10_000);
    let unsent = sent_slot(&world.submit(10_000));
    assert_eq!(
        world.seen(0, Event::Lost { peer: OTHER, unsent: vec![unsent] }),
        ended(FailureCode::Unknown),
        "the sent call may have run, and the unsent one is rerouted"
    );
    assert!(matches!(world.led_by(2, THIRD)[..], [Seen::Sent(THIRD, _)]));
}

#[test]
fn a_call_that_the_network_rejected_is_retried() {
    let mut world = led_by_other();
    let slot = sent_slot(&world.submit(10_000));
    assert_eq!(world.seen(0, Event::NotSent { slot, failure: None }), []);
    world.advance_ms(30);
    assert_eq!(world.take(0), []);
    world.advance_ms(10);
    assert!(matches!(world.take(0)[..], [Seen::Sent(OTHER, _)]));
}

#[test]
fn a_failure_of_the_network_ends_the_call() {
    let mut world = led_by_other();
    let slot = sent_slot(&world.submit(10_000));
    let failure = Some(Failure::new(FailureCode::Overloaded, "full"));
    assert_eq!(world.seen(0, Event::NotSent { slot, failure }), ended(FailureCode::Overloaded));
}

#[test]
fn a_redirect_is_followed_and_reported_to_control() {
    let mut world = led_by_other();
    let slot = sent_slot(&world.submit(10_000));
    let seen = world.seen(0, Event::Redirect { slot, location: location(2, THIRD) });
    let version = Version { term: 2, epoch: gritmesh_runtime::Epoch(1) };
    assert!(
        matches!(&seen[..], [Seen::Learn(learnt, Some(THIRD)), Seen::Sent(THIRD, _)] if *learnt == version),
        "{seen:?}"
    );
}

#[test]
fn a_redirect_at_the_deadline_ends_the_call_as_not_delivered() {
    let mut world = led_by_other();
    let slot = sent_slot(&world.submit(1000));
    // The redirect arrives before the tick that would end the call.
    world.now += Duration::from_millis(1000);
    let seen = world.seen(0, Event::Redirect { slot, location: location(2, THIRD) });
    assert!(matches!(seen[..], [Seen::Learn(..), Seen::Ended(Err(FailureCode::NotDelivered))]), "{seen:?}");
    world.advance_ms(10);
    assert_eq!(world.take(0), []);
}

#[test]
fn a_call_with_too_many_redirects_is_parked() {
    let mut world = led_by_other();
    let mut slot = sent_slot(&world.submit(10_000));
    for round in 0..=LIMITS.redirects {
        let node = if round % 2 == 0 { THIRD } else { OTHER };
        let seen = world.seen(0, Event::Redirect { slot, location: location(1, node) });
        match &seen[..] {
            [Seen::Learn(..), Seen::Sent(_, next)] if round < LIMITS.redirects => slot = *next,
            [Seen::Learn(..)] if round == LIMITS.redirects => return,
            other => panic!("round {round}: {other:?}"),
        }
    }
    panic!("the redirects never end");
}

#[test]
fn a_call_from_a_peer_with_newer_routes_waits_for_the_update() {
    let mut world = led_by_other();
    assert_eq!(world.receive(1, false, 1), [Seen::Redirected(OTHER, 77, Some(OTHER))]);
    assert_eq!(world.receive(2, false, 1), [], "this node may be the next leader and not know it yet");
    let seen = world.led_by(2, THIRD);
    assert_eq!(seen, [Seen::Redirected(OTHER, 77, Some(THIRD))]);
}

#[test]
fn a_one_way_message_is_forwarded_a_limited_number_of_times() {
    let mut world = World::new(1, 1);
    world.led_by(1, THIRD);
    assert!(matches!(world.receive(1, true, 1)[..], [Seen::Sent(THIRD, 0)]));
    assert_eq!(world.receive(1, true, LIMITS.hops), ended(FailureCode::NotDelivered));
}

#[test]
fn an_unhosted_type_is_refused_at_once() {
    let mut world = World::alone(1);
    let envelope = world.envelope(1000, false, "nobody/x", "m");
    assert_eq!(world.seen(0, Event::Submit(envelope)), ended(FailureCode::UnknownType));
}

#[test]
fn administrative_calls_go_to_the_leader_even_if_it_does_not_host_the_type() {
    let mut world = World::alone(1);
    let envelope = world.envelope(1000, false, "nobody/x", "$log");
    assert_eq!(world.seen(0, Event::Submit(envelope)), [Seen::Administered("$log".into())]);
    let mut world = led_by_other();
    let envelope = world.envelope(1000, false, "nobody/x", "$log");
    assert!(matches!(world.seen(0, Event::Submit(envelope))[..], [Seen::Sent(OTHER, _)]));
}

#[test]
fn a_reminder_never_leaves_the_node() {
    let mut world = led_by_other();
    let mut envelope = world.envelope(1000, false, "t/x", "m");
    let origin = gritmesh_actor::InvocationSource::Reminder {
        name: "r".into(),
        due_unix_ms: 1,
        set_by: [0; 32],
        skip: false,
        refusals: 0,
    };
    envelope.header.origin = origin;
    assert_eq!(world.seen(0, Event::Submit(envelope)), ended(FailureCode::NotDelivered));
}

#[test]
fn a_call_from_before_the_shard_table_is_passed_to_the_right_engine() {
    let mut world = World::new(1, 1);
    let options = &mut world.sites[0].engine.shared.options;
    (options.index, options.engines) = (1, 2);
    assert_eq!(world.submit(1000), []);
    assert_eq!(world.led_by(1, ME), [Seen::Passed(ZERO)]);
}

#[test]
fn shards_without_a_majority_refuse_at_once() {
    let mut world = World::alone(1);
    let mut routes = world.routes();
    std::sync::Arc::get_mut(&mut routes).unwrap().cut_off.insert(ShardId(0));
    world.feed(0, [Event::Routes(routes)]);
    assert_eq!(world.submit(1000), ended(FailureCode::NoQuorum));
}

#[test]
fn nothing_waits_for_a_cluster_when_the_node_shuts_down() {
    let mut world = World::new(1, 1);
    world.feed(0, [Event::Draining(true)]);
    assert_eq!(world.submit(1000), ended(FailureCode::NotDelivered));
}

#[test]
fn the_number_of_waiting_calls_is_limited() {
    let mut world = World::new(1, 1);
    for _ in 0..LIMITS.parked {
        assert_eq!(world.submit(1000), []);
    }
    assert_eq!(world.submit(1000), ended(FailureCode::Overloaded));
    let mut world = led_by_other();
    for _ in 0..LIMITS.pending {
        world.submit(1000);
    }
    assert_eq!(world.submit(1000), ended(FailureCode::Overloaded));
    world.advance_ms(1000);
    assert_eq!(world.take(0).len(), LIMITS.pending);
    assert_eq!((world.sites[0].engine.pending(), world.sites[0].engine.next_deadline()), (0, None));
}

#[test]
fn the_size_of_parked_calls_is_limited() {
    let mut world = World::new(1, 1);
    world.argument_bytes = LIMITS.parked_bytes / 4;
    for _ in 0..4 {
        assert_eq!(world.submit(1000), []);
    }
    assert_eq!(world.submit(1000), ended(FailureCode::Overloaded));
    world.advance_ms(1000);
    assert_eq!(world.take(0).len(), 4, "they end at their deadline and make room for others");
    assert_eq!(world.submit(1000), []);
}

#[test]
fn later_calls_do_not_take_the_room_of_a_parked_call() {
    let mut world = World::new(1, 1);
    world.argument_bytes = 1;
    assert_eq!(world.submit(1000), []);
    // The later calls get other retry times, so the first call is retried while they are parked.
    world.advance_ms(10);
    world.argument_bytes = LIMITS.parked_bytes / 4;
    let refused: Vec<Seen> = (0..4).flat_map(|_| world.submit(2000)).collect();
    world.advance_ms(980);
    assert_eq!(world.take(0), [], "no retry is refused");
    assert_eq!(refused, ended(FailureCode::Overloaded), "the last call does not fit");
    world.advance_ms(10);
    assert_eq!(world.take(0), ended(FailureCode::NotDelivered));
}

#[test]
fn a_call_above_the_size_limit_is_parked_alone() {
    let mut world = World::new(1, 1);
    world.argument_bytes = LIMITS.parked_bytes + 1;
    assert_eq!(world.submit(1000), []);
    world.argument_bytes = 0;
    assert_eq!(world.submit(1000), ended(FailureCode::Overloaded));
    world.advance_ms(1000);
    assert_eq!(world.take(0), ended(FailureCode::NotDelivered));
}

#[test]
fn every_call_ends_exactly_once() {
    use proptest::prelude::*;
    proptest!(|(steps in prop::collection::vec((0u8..9, 0u64..40), 1..120), own in any::<bool>())| {
        let mut world = if own { World::alone(1) } else { World::new(1, 1) };
        let (mut made, mut finished, mut term) = (0usize, 0usize, 10);
        world.led_by(term, OTHER);
        let mut slots: BTreeMap<u64, ()> = BTreeMap::new();
        for (step, number) in steps {
            let some_slot = slots.keys().nth(number as usize % slots.len().max(1)).copied().unwrap_or(0);
            let node = [OTHER, THIRD, ME][number as usize % 3];
            let seen = match step {
                0 | 1 => { made += 1; world.submit(number * 20) }
                2 => world.seen(0, Event::Reply { slot: some_slot, result: Ok(vec![]) }),
                3 => world.seen(0, Event::Lost { peer: OTHER, unsent: vec![some_slot] }),
                4 => world.seen(0, Event::NotSent { slot: some_slot, failure: None }),
                5 => { term += 1; world.led_by(term, node) }
                6 => world.seen(0, Event::Redirect { slot: some_slot, location: location(number, node) }),
                7 => world.seen(0, Event::PeerDown(THIRD)),
                _ => { world.advance_ms(number * 10); world.take(0) }
            };
            for effect in seen {
                match effect {
                    Seen::Sent(_, slot) => { slots.insert(slot, ()); }
                    Seen::Delivered(_) | Seen::Ended(_) => finished += 1,
                    _ => {}
                }
            }
            prop_assert!(finished <= made);
        }
        let ends = |seen: &Seen| matches!(seen, Seen::Delivered(_) | Seen::Ended(_));
        world.advance_ms(2_000);
        finished += world.take(0).iter().filter(|seen| ends(seen)).count();
        prop_assert_eq!(finished, made);
        prop_assert_eq!((world.sites[0].engine.pending(), world.sites[0].engine.parked()), (0, 0));
    });
}
