//! Cases in which one peer sends false reports about members.

use std::time::Duration;

use foca::State;
use gritmesh_runtime::{LossReason, NodeId, NodeInfo, Seed};

use super::bench::{Bench, CLUSTER, dialled, hello, introduce, observation, sent};
use crate::identity::Identity;
use crate::message::{Member as SwimMember, Message};
use crate::testing::info;
use crate::testing::world::{address, millis};
use crate::{Effect, Event, MemberState, swim};

cases! {
    a_later_incarnation_of_a_connected_member_is_rejected,
    a_later_incarnation_of_a_connected_suspect_is_rejected,
    a_connection_overrides_reports_about_the_member,
    a_packet_of_the_member_overrides_reports_about_it_immediately,
    a_report_of_a_dead_later_incarnation_does_not_change_the_stored_address,
    invented_members_are_dialled_suspected_and_forgotten,
    repeated_reports_of_invented_members_do_not_queue_more_dials,
    an_unverified_member_has_more_time_to_refute_if_many_peers_are_connected,
    an_unknown_suspect_is_added_only_after_its_refutation,
    unknown_dead_members_are_ignored,
    a_connected_member_is_declared_down_only_if_it_does_not_answer,
    a_reported_leave_of_a_member_that_answers_is_not_believed,
    a_node_renews_its_identity_beyond_false_reports,
    the_only_connected_peer_cannot_stop_a_node_whose_only_member_is_another_one,
    a_report_with_very_many_renewals_is_rejected,
    a_member_may_raise_its_renewals_only_up_to_the_limit,
    a_member_overrides_a_report_with_very_many_renewals,
    a_member_is_told_what_others_report_about_it,
    a_broadcast_with_the_highest_version_suppresses_others_only_for_a_while,
    a_peer_can_correct_false_reports_about_itself,
    a_verified_identity_is_not_replaced_by_an_earlier_suspicion,
    a_member_with_forwarded_answers_is_not_down,
    false_reports_do_not_use_up_the_renewals_of_a_node,
}

fn alive(info: NodeInfo) -> SwimMember {
    SwimMember::alive(Identity::new(info))
}

fn later(number: u16) -> NodeInfo {
    let mut info = info(number);
    info.incarnation.0 += 1000;
    info.peer_address = "10.7.7.7:7".parse().expect("the address is valid");
    info
}

fn in_both_messages(member: &SwimMember) -> [Message<'static>; 2] {
    [
        Message::Members { members: vec![member.clone()], last: true },
        Message::Observation { members: vec![member.clone()] },
    ]
}

fn repeated_reports_of_invented_members_do_not_queue_more_dials(seed: &Seed) {
    let mut bench = Bench::without_probes(seed, 2);
    for round in 0..3 {
        let invented = |number| {
            let mut info = info(number);
            info.incarnation.0 += round;
            alive(info)
        };
        bench.receive(2, &Message::Members { members: (100..200).map(invented).collect(), last: true });
    }
    let effects = bench.advance(Duration::from_secs(1));
    let mut addresses = dialled(&effects);
    addresses.sort();
    assert!(
        !addresses.is_empty() && addresses.array_windows().all(|[one, next]| one != next),
        "{addresses:?}"
    );
}

fn a_later_incarnation_of_a_connected_member_is_rejected(seed: &Seed) {
    for message in in_both_messages(&alive(later(3))) {
        let mut bench = Bench::member(seed, 3);
        bench.receive(2, &message);
        assert_eq!(bench.machine.view().members[&info(3).node_id].info, info(3));
    }
}

fn a_later_incarnation_of_a_connected_suspect_is_rejected(seed: &Seed) {
    for message in in_both_messages(&alive(later(3))) {
        let mut bench = Bench::member(seed, 3);
        let suspect = SwimMember::new(Identity::new(info(3)), u16::MAX, State::Suspect);
        bench.receive(2, &Message::Observation { members: vec![suspect] });
        assert_eq!(bench.state(3), Some(MemberState::Unreachable));
        bench.receive(2, &message);
        assert_eq!(bench.machine.view().members[&info(3).node_id].info, info(3));
    }
}

fn a_connection_overrides_reports_about_the_member(seed: &Seed) {
    for message in in_both_messages(&alive(later(3))) {
        let mut bench = Bench::member(seed, 3);
        bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Unreachable });
        let effects = bench.receive(2, &message);
        assert_eq!(dialled(&effects), ["10.7.7.7:7"], "the member may have restarted");
        assert_eq!(bench.machine.view().members[&info(3).node_id].info, later(3));
        bench.handle(Event::Connected(&hello(3, Some(CLUSTER))));
        let effects = bench.receive(3, &introduce(info(3)));
        assert!(!sent(&effects).iter().any(|(_, message)| matches!(message, Message::Observation { .. })));
        assert_eq!(bench.machine.view().members[&info(3).node_id].info, info(3));
        assert_eq!(bench.state(3), Some(MemberState::Alive));
    }
}

fn a_packet_of_the_member_overrides_reports_about_it_immediately(seed: &Seed) {
    let mut bench = Bench::member(seed, 3);
    bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Unreachable });
    bench.receive(2, &observation(alive(later(3))));
    bench.handle(Event::Connected(&hello(3, Some(CLUSTER))));
    let effects = bench.receive_packet(3, bench.identity(), foca::Message::Gossip);
    assert!(effects.contains(&Effect::AddPeer(info(3))), "{effects:?}");
    assert_eq!(bench.machine.view().members[&info(3).node_id].info, info(3));
}

/// The report of a later incarnation may be false. Then the member still runs at its known address, where
/// this node must contact it again.
fn a_report_of_a_dead_later_incarnation_does_not_change_the_stored_address(seed: &Seed) {
    let mut bench = Bench::member(seed, 3);
    bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Unreachable });
    let dead = SwimMember::down(Identity::new(later(3)));
    let effects = bench.receive(2, &Message::Observation { members: vec![dead] });
    assert_eq!(bench.state(3), Some(MemberState::Down));
    assert!(!effects.iter().any(|effect| matches!(effect, Effect::AddPeer(_))), "{effects:?}");
}

fn invented_members_are_dialled_suspected_and_forgotten(seed: &Seed) {
    let mut bench = Bench::without_probes(seed, 3);
    let members: Vec<SwimMember> = (100..343).map(|number| alive(info(number))).collect();
    let mut effects = bench.receive(2, &Message::Members { members, last: true });
    for _ in 0..20 {
        effects.extend(bench.advance(millis(500)));
        [2, 3, 4].iter().for_each(|number| drop(bench.receive(*number, &introduce(info(*number)))));
    }
    assert!((100..343).all(|number| dialled(&effects).contains(&address(number).as_str())));
    let active = bench.machine.view().active().count();
    assert_eq!(active, 4, "the invented members are down after ten seconds");
    for _ in 0..160 {
        bench.advance(millis(500));
        [2, 3, 4].iter().for_each(|number| drop(bench.receive(*number, &introduce(info(*number)))));
    }
    assert_eq!(
        bench.machine.view().members.len(),
        4,
        "the invented members are forgotten after a minute and a half"
    );
}

fn an_unverified_member_has_more_time_to_refute_if_many_peers_are_connected(seed: &Seed) {
    for (peers, state) in [(3, MemberState::Down), (31, MemberState::Unreachable)] {
        let mut bench = Bench::without_probes(seed, peers);
        bench.receive(2, &observation(alive(info(100))));
        // The member has three seconds to connect. Then the suspicion begins.
        bench.advance(Duration::from_secs(5));
        assert_eq!(bench.state(100), Some(state));
        bench.advance(millis(500));
        assert_eq!(bench.state(100), Some(MemberState::Down));
    }
}

fn an_unknown_suspect_is_added_only_after_its_refutation(seed: &Seed) {
    let stranger = |incarnation, state| SwimMember::new(Identity::new(info(9)), incarnation, state);
    for message in in_both_messages(&stranger(0, State::Suspect)) {
        let mut bench = Bench::member(seed, 3);
        bench.receive(2, &message);
        assert_eq!(bench.state(9), None);
        bench.receive(2, &observation(stranger(1, State::Alive)));
        assert_eq!(bench.state(9), Some(MemberState::Alive));
    }
}

fn unknown_dead_members_are_ignored(seed: &Seed) {
    let mut bench = Bench::member(seed, 2);
    for message in in_both_messages(&SwimMember::down(Identity::new(info(50)))) {
        bench.receive(2, &message);
    }
    assert_eq!(bench.machine.context.swim.members().count(), 2);
}

fn a_connected_member_is_declared_down_only_if_it_does_not_answer(seed: &Seed) {
    let left = Identity::new(info(3)).leaving();
    for claim in [SwimMember::down(Identity::new(info(3))), SwimMember::down(left)] {
        for answers in [true, false] {
            let mut bench = Bench::without_probes(seed, 3);
            bench.advance(millis(100));
            bench.receive(3, &Message::Digest(bench.list_hash()));
            let effects = bench.receive(2, &Message::Observation { members: vec![claim.clone()] });
            let asked = |(to, message): &(NodeId, Message<'_>)| {
                *to == info(3).node_id && matches!(message, Message::Introduce { asks: true, .. })
            };
            assert!(sent(&effects).iter().any(asked), "{effects:?}");
            assert_eq!(bench.state(3), Some(MemberState::Alive));
            bench.advance(millis(100));
            if answers {
                bench.receive(3, &introduce(info(3)));
            }
            bench.advance(millis(201));
            assert_eq!(bench.state(3) == Some(MemberState::Alive), answers, "{claim:?}");
        }
        let mut bench = Bench::member(seed, 3);
        bench.receive(2, &Message::Observation { members: vec![claim] });
        bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Closed });
        assert_ne!(bench.state(3), Some(MemberState::Alive), "the connection was lost too");
    }
}

/// A leaving identity says that the member is gone, whatever state the report gives it.
fn a_reported_leave_of_a_member_that_answers_is_not_believed(seed: &Seed) {
    let (node, leaving) = (info(3).node_id, Identity::new(info(3)).leaving());
    for state in [State::Alive, State::Suspect, State::Down] {
        for message in in_both_messages(&SwimMember::new(leaving.clone(), 0, state)) {
            let mut bench = Bench::without_probes(seed, 3);
            let effects = bench.receive(2, &message);
            let asks = |(to, message): &(NodeId, Message<'_>)| {
                *to == node && matches!(message, Message::Introduce { asks: true, .. })
            };
            assert!(sent(&effects).iter().any(asks), "the member is not asked after {message:?}");
            bench.receive(3, &introduce(info(3)));
            bench.advance(millis(400));
            assert_eq!(bench.machine.context.known(node), Some(alive(info(3))), "{message:?}");
        }
    }
}

fn a_node_renews_its_identity_beyond_false_reports(seed: &Seed) {
    let mut drained = info(1);
    drained.weight = 0;
    let claimed = Identity::new(info(1)).changed(drained).expect("the renewals do not overflow");
    for claim in [SwimMember::alive(claimed.clone()), SwimMember::down(claimed.leaving())] {
        for message in in_both_messages(&claim) {
            let mut bench = Bench::member(seed, 3);
            bench.receive(2, &message);
            let own = bench.machine.context.swim.own();
            assert!(foca::Identity::win_addr_conflict(own, claim.id()), "{own:?} {claim:?}");
            assert_eq!((own.info().weight, bench.state(1)), (1, Some(MemberState::Alive)));
        }
    }
}

fn the_only_connected_peer_cannot_stop_a_node_whose_only_member_is_another_one(seed: &Seed) {
    let mut bench = Bench::without_probes(seed, 1);
    bench.handle(Event::Lost { peer: info(2).node_id, reason: LossReason::Unreachable });
    bench.handle(Event::Connected(&hello(3, Some(CLUSTER))));
    assert!(bench.state(2).is_some_and(MemberState::is_active) && bench.state(3).is_none());
    let restarted = NodeInfo { peer_address: info(1).peer_address, ..later(1) };
    let effects = bench.receive(3, &observation(alive(restarted)));
    assert!(!effects.iter().any(|effect| matches!(effect, Effect::Fatal(_))), "{effects:?}");
}

fn a_report_with_very_many_renewals_is_rejected(seed: &Seed) {
    let mut bench = Bench::member(seed, 3);
    let mut far = info(3);
    far.weight = 0;
    let far = Identity::new(far).exceeding(u64::MAX - 1).expect("the renewals do not overflow");
    for message in in_both_messages(&SwimMember::alive(far)) {
        bench.receive(2, &message);
    }
    assert_eq!(bench.machine.view().members[&info(3).node_id].info.weight, 1);
}

fn a_member_may_raise_its_renewals_only_up_to_the_limit(seed: &Seed) {
    for (renewals, weight) in [(swim::RENEWALS_JUMP_MAX, 0), (swim::RENEWALS_JUMP_MAX + 1, 1)] {
        let mut bench = Bench::member(seed, 1);
        let drained = Identity::new(NodeInfo { weight: 0, ..info(2) })
            .exceeding(renewals - 1)
            .expect("the renewals do not overflow");
        bench.receive(2, &observation(SwimMember::alive(drained)));
        assert_eq!(bench.machine.view().members[&info(2).node_id].info.weight, weight);
    }
}

fn a_member_overrides_a_report_with_very_many_renewals(seed: &Seed) {
    let mut far = info(5);
    far.weight = 0;
    let far = Identity::new(far).exceeding(u64::MAX / 2).expect("the renewals do not overflow");
    for message in in_both_messages(&SwimMember::alive(far)) {
        let mut bench = Bench::member(seed, 3);
        bench.receive(2, &message);
        assert_eq!(
            bench.machine.view().members[&info(5).node_id].info.weight,
            0,
            "there is no other information about it"
        );
        bench.handle(Event::Connected(&hello(5, Some(CLUSTER))));
        bench.receive(5, &introduce(info(5)));
        assert_eq!(bench.machine.view().members[&info(5).node_id].info, info(5));
        assert_eq!(bench.state(5), Some(MemberState::Alive));
    }
}

fn a_member_is_told_what_others_report_about_it(seed: &Seed) {
    let mut bench = Bench::member(seed, 3);
    let mut drained = info(3);
    drained.weight = 0;
    let drained = Identity::new(info(3)).changed(drained).expect("the renewals do not overflow");
    bench.receive(2, &Message::Observation { members: vec![SwimMember::alive(drained.clone())] });
    bench.now += millis(500);
    let effects = bench.receive(3, &introduce(info(3)));
    let told = Message::Observation { members: vec![SwimMember::alive(drained)] };
    assert!(sent(&effects).contains(&(info(3).node_id, told)), "{effects:?}");
}

fn a_broadcast_with_the_highest_version_suppresses_others_only_for_a_while(seed: &Seed) {
    let mut bench = Bench::member(seed, 2);
    let broadcast = |version| {
        let mut packet = Vec::new();
        packet.extend_from_slice(&swim::encode_broadcast(7, version, b"x"));
        packet
    };
    let mut handler = swim::Broadcasts(bench.machine.context.swim.shared().clone());
    let mut take = |bench: &mut Bench, version| {
        bench.machine.context.swim.shared().lock().now = bench.now;
        let from = Identity::new(info(2));
        foca::BroadcastHandler::receive_item(&mut handler, &broadcast(version), Some(&from))
            .expect("the broadcast is valid")
            .is_some()
    };
    assert!(take(&mut bench, u64::MAX));
    assert!(!take(&mut bench, 5));
    bench.now += Duration::from_secs(31);
    assert!(take(&mut bench, 5));
}

fn a_peer_can_correct_false_reports_about_itself(seed: &Seed) {
    let mut far = info(3);
    far.weight = 0;
    for claim in
        [later(3), info(3)].map(Identity::new).into_iter().chain(Identity::new(far).exceeding(1 << 30))
    {
        let mut bench = Bench::member(seed, 3);
        let before = bench.machine.view().members[&info(3).node_id].info.clone();
        for message in in_both_messages(&SwimMember::alive(claim.clone())) {
            bench.receive(3, &message);
        }
        // If the false report names the peer's current incarnation, the peer corrects it with its true
        // information. Otherwise the peer repeats the false incarnation, which must be ignored.
        let told = if claim.info().incarnation == before.incarnation { &before } else { claim.info() };
        bench.receive(3, &introduce(told.clone()));
        assert_eq!(bench.machine.view().members[&info(3).node_id].info, before, "{claim:?}");
    }
}

fn a_verified_identity_is_not_replaced_by_an_earlier_suspicion(seed: &Seed) {
    for silent in [200, 600, 1_000, 1_400] {
        let mut bench = Bench::member(seed, 3);
        bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Unreachable });
        bench.receive(2, &Message::Observation { members: vec![alive(later(3))] });
        bench.advance(millis(silent));
        assert_eq!(
            bench.machine.view().members[&info(3).node_id].info,
            later(3),
            "the later incarnation is still assumed"
        );
        bench.handle(Event::Connected(&hello(3, Some(CLUSTER))));
        for _ in 0..100 {
            [2, 3, 4].iter().for_each(|number| drop(bench.receive(*number, &introduce(info(*number)))));
            assert_eq!(bench.machine.view().members[&info(3).node_id].info, info(3), "after {silent} ms");
            bench.advance(millis(100));
        }
    }
}

fn a_member_with_forwarded_answers_is_not_down(seed: &Seed) {
    for forwarded in [true, false] {
        let mut bench = Bench::member(seed, 3);
        bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Unreachable });
        for _ in 0..20 {
            if forwarded {
                let answer = (info(3).node_id, Some(info(2).node_id));
                bench.machine.context.swim.shared().lock().answers.push(answer);
            }
            [2, 4].iter().for_each(|number| drop(bench.receive(*number, &introduce(info(*number)))));
            bench.advance(millis(500));
        }
        assert_eq!(bench.state(3) != Some(MemberState::Down), forwarded);
    }
}

fn false_reports_do_not_use_up_the_renewals_of_a_node(seed: &Seed) {
    let mut bench = Bench::member(seed, 1);
    // Half a million false reports drive the node this far, to just below 2^32.
    let driven = bench.identity().exceeding(4_294_967_293).expect("the renewals do not overflow");
    let claimed = driven.exceeding(0).expect("the renewals do not overflow");
    bench.machine.context.swim.change(driven);
    bench.handle_tick();
    bench.receive(2, &observation(SwimMember::down(claimed.clone())));
    assert!(bench.identity().renewals() > claimed.renewals());
}
