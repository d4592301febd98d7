//! Cases in which members fail, or seem to fail.

use std::time::Duration;

use foca::State;
use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{LossReason, NodeId, NodeInfo, Seed};

use super::bench::{Bench, CLUSTER, dialled, hello, introduce, observation, packet_receivers, sent};
use crate::identity::Identity;
use crate::message::{Member as SwimMember, Message};
use crate::testing::info;
use crate::testing::world::{address, millis};
use crate::{ClusterEvent, Effect, Event, MemberState, Options};

cases! {
    a_reset_and_two_failed_dials_prove_a_death,
    a_death_is_proven_whatever_happens_to_another_lost_connection,
    two_simultaneous_failed_dials_count_once,
    failed_dials_long_after_a_reset_prove_nothing,
    only_answers_to_the_current_identity_begin_and_end_a_detour,
    a_member_that_differs_only_in_its_id_is_not_mistaken_for_this_node,
    a_reset_with_a_successful_dial_proves_nothing,
    simultaneous_resets_by_most_members_prove_nothing,
    a_stall_shifts_every_deadline,
    a_restarted_member_is_active_as_soon_as_it_introduces_itself,
    a_member_that_introduces_itself_is_contacted_only_if_it_is_down,
    after_a_failed_probe_peers_are_asked_for_the_refutation_in_time,
    a_peer_learns_of_a_refutation_even_if_the_member_is_suspected_again,
    a_death_in_a_member_list_only_causes_a_suspicion,
    a_node_that_is_falsely_declared_down_renews_its_identity,
    news_is_sent_immediately_and_more_news_after_a_pause,
    all_down_members_are_contacted_when_one_of_them_returns,
    dead_members_are_forgotten_after_a_while,
    a_new_identity_of_this_node_does_not_prolong_a_suspicion,
}

fn a_reset_and_two_failed_dials_prove_a_death(seed: &Seed) {
    let mut bench = Bench::member(seed, 4);
    let lost = Event::Lost { peer: info(3).node_id, reason: LossReason::Reset };
    assert_eq!(dialled(&bench.handle(lost)), [address(3)]);
    assert_eq!(bench.handle(Event::DialFailed { address: &address(3) }), []);
    let effects = bench.advance(millis(160));
    assert_eq!(dialled(&effects), [address(3)]);
    bench.handle(Event::DialFailed { address: &address(3) });
    let effects = bench.advance(millis(1));
    assert_eq!(bench.state(3), Some(MemberState::Down));
    assert!(effects.contains(&Effect::Notify(ClusterEvent::NodeDown(info(3)))));
    let told = sent(&effects).iter().filter(|(_, m)| matches!(m, Message::Observation { .. })).count();
    assert_eq!(told, 3, "all other members are notified");
}

fn a_death_is_proven_whatever_happens_to_another_lost_connection(seed: &Seed) {
    let options = Options::default();
    for fate in ["returns", "dies", "expires"] {
        let mut bench = Bench::without_probes(seed, 4);
        bench.handle(Event::Lost { peer: info(4).node_id, reason: LossReason::Reset });
        if fate == "expires" {
            bench.advance(options.reset_window - options.redial_after / 2);
        }
        bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Reset });
        bench.handle(Event::DialFailed { address: &address(3) });
        match fate {
            "returns" => bench.connect(4),
            "dies" => bench.kill(4),
            _ => {}
        }
        bench.advance(options.redial_after);
        bench.handle(Event::DialFailed { address: &address(3) });
        bench.advance(millis(1));
        assert_eq!(bench.state(3), Some(MemberState::Down), "another lost connection {fate}");
    }
}

fn two_simultaneous_failed_dials_count_once(seed: &Seed) {
    let mut bench = Bench::member(seed, 4);
    bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Reset });
    bench.handle(Event::DialFailed { address: &address(3) });
    bench.handle(Event::DialFailed { address: &address(3) });
    bench.advance(millis(10));
    assert_eq!(bench.state(3), Some(MemberState::Alive));
}

fn failed_dials_long_after_a_reset_prove_nothing(seed: &Seed) {
    let mut bench = Bench::without_probes(seed, 4);
    bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Reset });
    bench.advance(Options::default().reset_window);
    for _ in 0..2 {
        bench.handle(Event::DialFailed { address: &address(3) });
        bench.advance(millis(160));
    }
    assert_eq!(bench.state(3), Some(MemberState::Alive));
}

fn only_answers_to_the_current_identity_begin_and_end_a_detour(seed: &Seed) {
    let mut bench = Bench::member(seed, 2);
    let (current, former) = (bench.identity(), bench.identity().unmatched());
    let forwarded = || foca::Message::ForwardedAck { origin: Identity::new(info(3)), probe_number: 1 };
    bench.receive_packet(2, former.clone(), forwarded());
    assert!(!bench.advance(millis(600)).contains(&Effect::DetoursChanged));
    bench.receive_packet(2, current.clone(), forwarded());
    assert!(bench.advance(millis(600)).contains(&Effect::DetoursChanged));
    bench.receive_packet(3, former, foca::Message::Ack(1));
    assert_eq!(bench.machine.detours(), [(info(3).node_id, vec![info(2).node_id])].into());
    bench.receive_packet(3, current, foca::Message::Ack(1));
    assert!(bench.machine.detours().is_empty());
}

/// A node on a replaced disk has a new id, but may have the same address and name as its predecessor.
fn a_member_that_differs_only_in_its_id_is_not_mistaken_for_this_node(seed: &Seed) {
    let mut bench = Bench::member(seed, 1);
    let target = Identity::new(NodeInfo { node_id: info(3).node_id, ..bench.machine.hello().info });
    let request = foca::Message::PingReq { target, probe_number: 1 };
    assert_eq!(packet_receivers(&bench.receive_packet(2, bench.identity(), request)), [info(3).node_id]);
}

fn a_reset_with_a_successful_dial_proves_nothing(seed: &Seed) {
    let mut bench = Bench::member(seed, 4);
    bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Reset });
    bench.handle(Event::DialFailed { address: &address(3) });
    bench.handle(Event::Connected(&hello(3, Some(CLUSTER))));
    bench.handle(Event::DialFailed { address: &address(3) });
    bench.advance(millis(100));
    assert_eq!(bench.state(3), Some(MemberState::Alive));
}

fn simultaneous_resets_by_most_members_prove_nothing(seed: &Seed) {
    let mut bench = Bench::member(seed, 4);
    for number in [2, 3, 4] {
        bench.handle(Event::Lost { peer: info(number).node_id, reason: LossReason::Reset });
    }
    for _ in 0..2 {
        for number in [2, 3, 4] {
            bench.handle(Event::DialFailed { address: &address(number) });
        }
        bench.advance(millis(160));
    }
    assert!([2, 3, 4].iter().all(|number| bench.state(*number) == Some(MemberState::Alive)));
}

fn a_stall_shifts_every_deadline(seed: &Seed) {
    let [mut bench, mut unstalled] = [(); 2].map(|()| Bench::member(seed, 4));
    bench.advance(millis(50));
    unstalled.advance(millis(50));
    let due = bench.machine.next_deadline().expect("a member has periodic work");
    bench.now = due + Duration::from_secs(2);
    let effects = bench.handle_tick();
    assert_eq!(effects, [], "no deadline fires before the queued messages are read");
    let grace = Options::default().stall_grace;
    assert_eq!(bench.machine.next_deadline(), Some(bench.now + grace));
    assert_eq!(bench.machine.counters().stalls, 1);
    let shifted = bench.machine.context.take_alarms();
    for (earlier, _) in unstalled.machine.context.take_alarms() {
        let expected = earlier + (bench.now + grace - due);
        assert!(shifted.iter().any(|(at, _)| *at == expected), "the alarm for {earlier:?} is not shifted");
    }
}

fn a_restarted_member_is_active_as_soon_as_it_introduces_itself(seed: &Seed) {
    let mut bench = Bench::member(seed, 2);
    bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Unreachable });
    let dead = SwimMember::down(Identity::new(info(3)));
    bench.receive(2, &Message::Observation { members: vec![dead] });
    assert_eq!(bench.state(3), Some(MemberState::Down));
    let mut restarted = info(3);
    restarted.incarnation.0 += 1;
    bench.handle(Event::Connected(&Hello { info: restarted.clone(), ..hello(3, Some(CLUSTER)) }));
    bench.receive(3, &introduce(restarted));
    assert_eq!(bench.state(3), Some(MemberState::Alive));
}

fn a_member_that_introduces_itself_is_contacted_only_if_it_is_down(seed: &Seed) {
    let mut bench = Bench::member(seed, 2);
    assert_eq!(packet_receivers(&bench.receive(3, &introduce(info(3)))), []);
    bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Unreachable });
    bench.receive(2, &observation(SwimMember::down(Identity::new(info(3)))));
    bench.handle(Event::Connected(&hello(3, Some(CLUSTER))));
    assert_eq!(packet_receivers(&bench.receive(3, &introduce(info(3)))), [info(3).node_id]);
}

fn after_a_failed_probe_peers_are_asked_for_the_refutation_in_time(seed: &Seed) {
    let (mut bench, suspect) = (Bench::member(seed, 3), Identity::new(info(3)));
    let asks = |(_, message): &(NodeId, Message<'_>)| match message {
        Message::Forward { member } => *member.id() == suspect,
        _ => false,
    };
    for _question in 0..2 {
        assert!((0..1_000).any(|_| sent(&bench.advance(Duration::from_millis(10))).iter().any(asks)));
    }
    assert_eq!(bench.state(3), Some(MemberState::Unreachable));
    bench.receive(2, &observation(SwimMember::new(suspect, 1, State::Alive)));
    assert_eq!(bench.state(3), Some(MemberState::Alive));
}

fn a_peer_learns_of_a_refutation_even_if_the_member_is_suspected_again(seed: &Seed) {
    let member = |incarnation, state| SwimMember::new(Identity::new(info(3)), incarnation, state);
    for known in [member(1, State::Alive), member(1, State::Suspect)] {
        let mut bench = Bench::without_probes(seed, 3);
        bench.receive(4, &observation(known.clone()));
        let effects = bench.receive(2, &Message::Forward { member: member(0, State::Suspect) });
        assert!(sent(&effects).contains(&(info(2).node_id, observation(known))));
    }
}

fn a_death_in_a_member_list_only_causes_a_suspicion(seed: &Seed) {
    let mut bench = Bench::member(seed, 3);
    let dead = SwimMember::down(Identity::new(info(3)));
    bench.receive(2, &Message::Members { members: vec![dead.clone()], last: true });
    assert_eq!(bench.state(3), Some(MemberState::Unreachable));
    bench.receive(2, &Message::Observation { members: vec![dead] });
    assert_eq!(bench.state(3), Some(MemberState::Down), "an observation is believed");
}

fn a_node_that_is_falsely_declared_down_renews_its_identity(seed: &Seed) {
    let mut bench = Bench::member(seed, 3);
    let own = bench.machine.context.swim.own().clone();
    bench.receive(2, &Message::Observation { members: vec![SwimMember::down(own.clone())] });
    assert_ne!(bench.machine.context.swim.own(), &own);
    assert_eq!(bench.machine.counters().rejoins, 1);
    assert_eq!(bench.state(1), Some(MemberState::Alive));
}

fn news_is_sent_immediately_and_more_news_after_a_pause(seed: &Seed) {
    let mut bench = Bench::without_probes(seed, 4);
    // The next regular gossip is 150 ms away.
    bench.advance(millis(1050));
    let suspect = |number| observation(SwimMember::new(Identity::new(info(number)), 0, State::Suspect));
    bench.receive(2, &suspect(3));
    assert_eq!(packet_receivers(&bench.handle_tick()).len(), 3);
    bench.receive(2, &suspect(4));
    bench.receive(2, &suspect(5));
    assert_eq!(packet_receivers(&bench.advance(millis(9))), []);
    assert_eq!(packet_receivers(&bench.advance(millis(1))).len(), 3, "both changes share the packets");
}

fn all_down_members_are_contacted_when_one_of_them_returns(seed: &Seed) {
    let mut bench = Bench::without_probes(seed, 24);
    for number in 3..=25 {
        bench.handle(Event::Lost { peer: info(number).node_id, reason: LossReason::Unreachable });
        bench.receive(2, &observation(SwimMember::down(Identity::new(info(number)))));
    }
    bench.handle_tick();
    let renewed = Identity::new(info(3)).exceeding(0).expect("the renewals do not overflow");
    bench.receive(2, &observation(SwimMember::alive(renewed)));
    let contacted = packet_receivers(&bench.advance(millis(200)));
    assert!((4..=25).all(|number| contacted.contains(&info(number).node_id)), "{contacted:?}");
}

fn dead_members_are_forgotten_after_a_while(seed: &Seed) {
    let mut bench = Bench::member(seed, 2);
    let dead = SwimMember::down(Identity::new(info(3)));
    bench.receive(2, &Message::Observation { members: vec![dead] });
    bench.machine.context.options.limits.remembered = Duration::from_secs(5);
    let effects = bench.advance(Duration::from_secs(8));
    assert!(effects.contains(&Effect::RemovePeer(info(3).node_id)));
    assert_eq!(bench.state(3), None);
}

fn a_new_identity_of_this_node_does_not_prolong_a_suspicion(seed: &Seed) {
    let types = ["c".to_owned()];
    let changes =
        [None, Some(Event::SetWeight(5)), Some(Event::SetTypes { types: &types, build: "", decision: 1 })];
    let deaths = changes.map(|change| {
        let mut bench = Bench::member(seed, 1);
        let sees =
            |event: ClusterEvent| move |effects: &[Effect]| effects.contains(&Effect::Notify(event.clone()));
        bench.time_until(millis(1_000), sees(ClusterEvent::NodeUnreachable(info(2)))).expect("a probe fails");
        bench.advance(millis(1_300));
        if let Some(change) = change {
            bench.handle(change);
        }
        bench.time_until(millis(10_000), sees(ClusterEvent::NodeDown(info(2)))).expect("the member is silent")
    });
    assert_eq!(deaths, [deaths[0]; 3]);
}
