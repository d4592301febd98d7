//! Cases in which two processes have the same identity.

use std::time::Duration;

use gritmesh_runtime::admission::{Hello, Refusal};
use gritmesh_runtime::{NodeInfo, Seed};

use super::bench::{Bench, CLUSTER, dialled, hello, introduce, observation, sent};
use crate::identity::Identity;
use crate::message::{Member as SwimMember, Message};
use crate::testing::info;
use crate::testing::world::{address, millis};
use crate::{Effect, Event, Fatal, MemberState};

cases! {
    a_second_process_with_the_same_identity_stops_after_a_while,
    a_process_stops_if_it_reaches_a_later_incarnation_of_itself,
    a_node_that_refuses_the_copy_of_a_peer_does_not_stop,
    a_copy_at_another_address_or_long_after_the_search_proves_no_later_incarnation,
    a_process_on_an_old_data_directory_stops_if_most_peers_know_a_later_incarnation,
    an_outdated_process_that_introduces_itself_learns_of_the_later_incarnation,
    gossip_does_not_help_an_outdated_process_to_displace_the_later_incarnation,
    a_packet_of_an_outdated_process_is_answered_only_with_the_later_incarnation,
    an_outdated_process_does_not_keep_the_later_incarnation_alive,
    an_outdated_process_stops_if_the_later_incarnation_at_another_address_is_gone,
}

/// Node 3 connects as a later incarnation, which is returned, and then as its first one.
fn with_outdated_peer(seed: &Seed) -> (Bench, NodeInfo) {
    let mut bench = Bench::without_probes(seed, 2);
    let mut later = info(3);
    later.incarnation.0 = 5;
    bench.handle(Event::Connected(&Hello { info: later.clone(), ..hello(3, Some(CLUSTER)) }));
    bench.receive(3, &introduce(later.clone()));
    bench.handle(Event::Connected(&hello(3, Some(CLUSTER))));
    (bench, later)
}

fn a_second_process_with_the_same_identity_stops_after_a_while(seed: &Seed) {
    let mut bench = Bench::new(seed, 1, Some(CLUSTER), &[2]);
    let refused = |bench: &mut Bench, address| {
        bench.handle(Event::Refused { address, by_us: false, refusal: &Refusal::DuplicateIdentity })
    };
    let seed = address(2);
    assert_eq!(refused(&mut bench, Some(&seed)), []);
    bench.advance(millis(2900));
    assert_eq!(refused(&mut bench, Some(&seed)), []);
    bench.advance(millis(200));
    assert_eq!(refused(&mut bench, None), [], "the other process has dialled, so it may be the later one");
    assert_eq!(refused(&mut bench, Some(&seed)), [Effect::Fatal(Fatal::DuplicateIdentity)]);
    bench.advance(Duration::from_secs(60));
    assert_eq!(refused(&mut bench, Some(&seed)), [], "this process started first");
}

fn a_process_stops_if_it_reaches_a_later_incarnation_of_itself(seed: &Seed) {
    let mut later = info(1);
    later.incarnation.0 = 2;
    later.peer_address = "10.9.9.9:1".parse().expect("the address is valid");
    let members = vec![SwimMember::alive(Identity::new(later.clone()))];
    let mut bench = Bench::member(seed, 2);
    let effects = bench.receive(2, &Message::Observation { members });
    assert_eq!(effects, [Effect::Dial { address: "10.9.9.9:1".into() }]);
    let (address, refusal) = (Some("10.9.9.9:1"), &Refusal::DuplicateIdentity);
    assert_eq!(bench.handle(Event::Refused { address, by_us: false, refusal }), [], "a peer may lie");
    let effects = bench.handle(Event::OwnIdentity { address: "10.9.9.9:1" });
    assert_eq!(effects, [Effect::Fatal(Fatal::Superseded { address: later.peer_address })]);
}

fn a_node_that_refuses_the_copy_of_a_peer_does_not_stop(seed: &Seed) {
    let mut bench = Bench::new(seed, 1, Some(CLUSTER), &[2]);
    let (copy, refusal) = (address(2), &Refusal::DuplicateIdentity);
    for _ in 0..10 {
        assert_eq!(bench.handle(Event::Refused { address: Some(&copy), by_us: true, refusal }), []);
        bench.advance(Duration::from_secs(1));
    }
}

fn a_copy_at_another_address_or_long_after_the_search_proves_no_later_incarnation(seed: &Seed) {
    let mut later = NodeInfo { peer_address: info(9).peer_address, ..info(1) };
    later.incarnation.0 = 2;
    for (number, wait) in [(8, 0), (9, 11)] {
        let mut bench = Bench::without_probes(seed, 2);
        let effects = bench.receive(2, &observation(SwimMember::alive(Identity::new(later.clone()))));
        assert_eq!(dialled(&effects), [address(9)]);
        bench.advance(Duration::from_secs(wait));
        assert_eq!(bench.handle(Event::OwnIdentity { address: &address(number) }), []);
    }
}

fn a_process_on_an_old_data_directory_stops_if_most_peers_know_a_later_incarnation(seed: &Seed) {
    let mut later = info(1);
    later.incarnation.0 = 2;
    let verdict = Message::Observation { members: vec![SwimMember::alive(Identity::new(later.clone()))] };
    let fatal = Fatal::StaleIncarnation { ours: info(1).incarnation, seen: later.incarnation };
    let mut bench = Bench::member(seed, 2);
    assert_eq!(bench.receive(2, &verdict), []);
    assert_eq!(bench.receive(2, &verdict), [], "several reports of one peer count once");
    assert_eq!(bench.receive(3, &verdict), [Effect::Fatal(fatal.clone())]);
    let mut bench = Bench::member(seed, 1);
    assert_eq!(bench.receive(2, &verdict), [Effect::Fatal(fatal)], "it is the only peer");
    let mut bench = Bench::member(seed, 1);
    bench.receive(2, &Message::Observation { members: vec![SwimMember::alive(Identity::new(info(3)))] });
    assert_eq!(bench.receive(2, &verdict), [], "another member is up, although it is not connected");
    let mut bench = Bench::member(seed, 2);
    bench.advance(Duration::from_secs(31));
    let is_fatal = |effects: Vec<Effect>| effects.iter().any(|effect| matches!(effect, Effect::Fatal(_)));
    for number in [2, 3] {
        assert!(!is_fatal(bench.receive(number, &verdict)), "this process has been running for long");
    }
    let mut bench = Bench::member(seed, 2);
    for number in [2, 3, 2, 3] {
        assert!(!is_fatal(bench.receive(number, &verdict)), "reports at different times do not add up");
        bench.advance(Duration::from_secs(6));
    }
}

fn an_outdated_process_that_introduces_itself_learns_of_the_later_incarnation(seed: &Seed) {
    let (mut bench, later) = with_outdated_peer(seed);
    let effects = bench.receive(3, &introduce(info(3)));
    let members = vec![SwimMember::alive(Identity::new(later))];
    assert_eq!(sent(&effects), [(info(3).node_id, Message::Observation { members })]);
}

fn gossip_does_not_help_an_outdated_process_to_displace_the_later_incarnation(seed: &Seed) {
    let (mut bench, later) = with_outdated_peer(seed);
    bench.receive(2, &observation(SwimMember::new(Identity::new(later.clone()), 1, foca::State::Alive)));
    bench.receive(3, &introduce(info(3)));
    assert_eq!(bench.seen(3).info, later);
}

fn a_packet_of_an_outdated_process_is_answered_only_with_the_later_incarnation(seed: &Seed) {
    let (mut bench, later) = with_outdated_peer(seed);
    bench.advance(millis(100));
    let effects = bench.receive_packet(3, bench.identity(), foca::Message::Ping(1));
    assert_eq!(bench.seen(3).info, later);
    assert_eq!(sent(&effects), [(info(3).node_id, observation(SwimMember::alive(Identity::new(later))))]);
}

fn an_outdated_process_does_not_keep_the_later_incarnation_alive(seed: &Seed) {
    let (mut bench, later) = with_outdated_peer(seed);
    bench.receive(2, &observation(SwimMember::down(Identity::new(later))));
    for _ in 0..10 {
        bench.receive(3, &introduce(info(3)));
        bench.advance(millis(100));
    }
    assert_eq!(bench.state(3), Some(MemberState::Down));
}

fn an_outdated_process_stops_if_the_later_incarnation_at_another_address_is_gone(seed: &Seed) {
    let mut later = NodeInfo { peer_address: info(9).peer_address, ..info(1) };
    later.incarnation.0 = 2;
    let fatal = Effect::Fatal(Fatal::StaleIncarnation { ours: info(1).incarnation, seen: later.incarnation });
    let report = observation(SwimMember::down(Identity::new(later)));
    let mut bench = Bench::without_probes(seed, 2);
    for (number, wait_ms, stops) in [(2, 0, false), (3, 2_900, false), (2, 200, false), (3, 0, true)] {
        bench.advance(millis(wait_ms));
        assert_eq!(bench.receive(number, &report).contains(&fatal), stops, "the report of node {number}");
    }
}
