//! Cases of what a member announces about itself, and how fast the others learn it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use gritmesh_runtime::{NodeId, NodeInfo, Seed};
use gritmesh_testkit::{SimulatedWorld, pick};

use super::bench::{Bench, CLUSTER, draw, introduce, observation, quiet, sent};
use crate::identity::Identity;
use crate::message::{Member as SwimMember, Message, digest_of};
use crate::testing::info;
use crate::testing::world::{World, millis};
use crate::{BROADCAST_BYTES_MAX, Broadcast, Effect, Event, MemberState, Options, TYPES_MAX};

cases! {
    a_weight_and_a_stop_reach_every_member_at_once,
    a_stop_goes_directly_to_all_active_members_of_a_large_cluster,
    a_weight_goes_directly_to_a_limited_number_of_active_members_and_a_leave_to_all,
    a_packet_to_a_former_identity_still_brings_the_new_identity_of_its_sender,
    all_information_about_a_member_arrives_unchanged,
    a_member_keeps_its_types_until_its_next_list_arrives_however_often_it_deploys,
    the_newest_version_of_each_broadcast_arrives_once_and_does_not_return,
}

fn a_weight_and_a_stop_reach_every_member_at_once(seed: &Seed) {
    let mut rng = seed.rng();
    let size = draw(&mut rng, 5, 8);
    let mut world = World::settled(rng.next_u64(), size);
    let (id, weight) = (World::id(draw(&mut rng, 1, size)), draw(&mut rng, 2, 1_000));
    let mut expect = |event: Event<'_>, expected: (u16, Option<u16>)| {
        world.handle(id, event);
        world.advance(millis(2));
        for node in world.nodes.values() {
            let member = &node.machine.view().members[&id];
            assert_eq!((member.info.weight, member.weight_before_stop), expected, "on node {}", node.number);
            assert_eq!(member.types.as_ref().map(|types| types.len()), Some(2));
        }
        world.advance(millis(300));
    };
    expect(Event::SetWeight(weight), (weight, None));
    let drains = rng.chance(0.2);
    if drains {
        expect(Event::SetWeight(0), (0, None));
    }
    for _ in 0..2 {
        expect(Event::AnnounceStop, (0, (!drains).then_some(weight)));
    }
}

/// An idle node leaves before a member could ask for the list that announces the stop.
fn a_stop_goes_directly_to_all_active_members_of_a_large_cluster(seed: &Seed) {
    let (mut rng, mut options) = (seed.rng(), quiet());
    let others = draw(&mut rng, 3, 8);
    options.limits.told = 1;
    let mut bench = Bench::member_with_options(seed, others, options);
    bench.kill(3);
    let effects = bench.handle(Event::AnnounceStop);
    let messages = sent(&effects);
    for number in 2..2 + others {
        let mut received = messages.iter().filter(|(to, _)| *to == info(number).node_id);
        let has_both = received.any(|(_, it)| matches!(it, Message::Observation { .. }))
            && received.any(|(_, it)| matches!(it, Message::Types(_)));
        assert_eq!(has_both, number != 3, "whether node {number} gets the identity and then the list");
    }
}

fn a_weight_goes_directly_to_a_limited_number_of_active_members_and_a_leave_to_all(seed: &Seed) {
    let (mut rng, mut options) = (seed.rng(), quiet());
    let (others, told, linger) = (draw(&mut rng, 3, 8), draw(&mut rng, 1, 8), options.leave_linger);
    options.limits.told = usize::from(told);
    let mut bench = Bench::member_with_options(seed, others, options);
    bench.kill(3);
    let active: BTreeSet<NodeId> =
        (2..2 + others).filter(|number| *number != 3).map(|number| info(number).node_id).collect();
    let receivers = |effects: &[Effect], member: SwimMember| -> BTreeSet<NodeId> {
        let news = observation(member);
        sent(effects).into_iter().filter(|(_, it)| *it == news).map(|(to, _)| to).collect()
    };
    let effects = bench.handle(Event::SetWeight(7));
    let some = receivers(&effects, SwimMember::alive(bench.identity()));
    assert!(some.len() == usize::from(told.min(others - 1)) && some.is_subset(&active), "{some:?}");
    let gone = SwimMember::down(bench.identity().leaving());
    assert_eq!(receivers(&bench.handle(Event::Leave), gone), active);
    let took = bench.time_until(Duration::from_secs(1), |effects| effects.contains(&Effect::Left));
    assert_eq!(took, Some(linger));
}

fn a_packet_to_a_former_identity_still_brings_the_new_identity_of_its_sender(seed: &Seed) {
    let (mut rng, mut bench) = (seed.rng(), Bench::without_probes(seed, 2));
    let (former, weight) = (bench.identity(), draw(&mut rng, 2, 100));
    bench.handle(Event::SetWeight(7));
    let renewed = Identity::new(NodeInfo { weight, ..info(2) }).exceeding(rng.below(5));
    let renewed = renewed.expect("the renewals do not overflow");
    let to = if rng.chance(0.7) { former.clone() } else { bench.identity() };
    let message = if rng.chance(0.5) { foca::Message::Ping(1) } else { foca::Message::Gossip };
    bench.receive_packet_of(renewed, to, message);
    assert_eq!((bench.seen(2).info.weight, bench.seen(2).state), (weight, MemberState::Alive));
    bench.receive_packet(2, former, foca::Message::Gossip);
    assert_eq!(bench.seen(2).info.weight, weight, "an older packet replaces the identity");
}

fn all_information_about_a_member_arrives_unchanged(seed: &Seed) {
    let (mut rng, mut bench) = (seed.rng(), Bench::without_probes(seed, 1));
    for number in 3..12 {
        let mut socket = || {
            let (last, port) = (draw(&mut rng, 1, 2), draw(&mut rng, 1, u16::MAX));
            let (old, new) = (([10, 0, 0, last as u8], port), ([0xfd00_u16, 0, 0, 0, 0, 0, 0, last], port));
            if rng.chance(0.5) { SocketAddr::from(old) } else { SocketAddr::from(new) }
        };
        let (peer_address, http) = (socket(), socket());
        let mut member = NodeInfo {
            peer_address,
            http_address: rng.chance(0.8).then_some(http),
            name: "n".repeat(pick(&mut rng, &[0, 5, crate::LABEL_BYTES_MAX])),
            zone: "z".repeat(pick(&mut rng, &[0, 5, crate::LABEL_BYTES_MAX])),
            weight: pick(&mut rng, &[0, 127, 128, 256, u16::MAX]),
            wire_version: pick(&mut rng, &[1, 2, 300]),
            ..info(number)
        };
        member.incarnation.0 = 1 << rng.below(64);
        let effects = bench.receive(2, &observation(SwimMember::alive(Identity::new(member.clone()))));
        assert!(effects.contains(&Effect::AddPeer(member.clone())), "{member:?} becomes {effects:?}");
    }
}

/// Node 2 is a real machine, too. It deploys more often than node 1 can store lists.
fn a_member_keeps_its_types_until_its_next_list_arrives_however_often_it_deploys(seed: &Seed) {
    let mut rng = seed.rng();
    let level = pick(&mut rng, &[1, 2, 200]);
    let mut bench = Bench::without_probes(seed, 0);
    let mut peer =
        Bench::with_options(seed, 2, Some(CLUSTER), &[], Options { format_level: level, ..quiet() });
    bench.handle(Event::Connected(&peer.machine.hello()));
    bench.receive(2, &introduce(peer.machine.hello().info));
    for decision in 1..=pick(&mut rng, &[5, 5, 280]) {
        let (before, old) = (bench.seen(2).clone(), peer.machine.hello().types);
        let count = if rng.chance(0.005) { TYPES_MAX - 3 } else { rng.below(4) as usize };
        let types: Vec<String> = (0..count).map(|index| format!("type-{index:04}")).collect();
        let build = format!("build-{}", rng.below(3));
        peer.handle(Event::SetTypes { types: &types, build: &build, decision });
        bench.receive(2, &observation(SwimMember::alive(peer.identity())));
        bench.receive(2, &Message::Types(old));
        let member = bench.seen(2);
        assert_eq!((&member.types, &member.build), (&before.types, &before.build));
        assert_eq!((member.format_level, member.decision), (Some(level), 0));
        let effects = bench.receive(2, &Message::Types(peer.machine.hello().types));
        assert!(effects.contains(&Effect::ViewChanged), "list {decision} changes nothing");
        for member in [bench.seen(2), peer.seen(2)] {
            assert_eq!(
                (member.types.as_deref(), member.build.as_deref()),
                (Some(&types[..]), Some(&build[..]))
            );
            assert_eq!((member.format_level, member.decision), (Some(level), decision));
        }
    }
    let mut restarted =
        NodeInfo { types: digest_of(&["new".to_owned()]).expect("the list is sorted"), ..info(2) };
    restarted.incarnation.0 += 1;
    bench.lose(2);
    bench.connect(3);
    bench.receive(3, &observation(SwimMember::alive(Identity::new(restarted))));
    let member = bench.seen(2);
    assert!(member.types.is_none() && member.build.is_none() && member.format_level.is_none(), "{member:?}");
}

/// With only two nodes, gossip cannot miss the receiver.
fn the_newest_version_of_each_broadcast_arrives_once_and_does_not_return(seed: &Seed) {
    let mut rng = seed.rng();
    let mut world = World::settled(rng.next_u64(), 2);
    let mut newest: BTreeMap<u64, (u64, Vec<u8>)> = BTreeMap::new();
    for _ in 0..4 {
        world.nodes.values_mut().for_each(|node| node.effects.clear());
        let mut expected = BTreeMap::new();
        for _ in 0..draw(&mut rng, 1, 5) {
            let (key, version) = (pick(&mut rng, &[0, 1, u64::MAX]), rng.below(8) << 30);
            let bytes = vec![rng.below(256) as u8; pick(&mut rng, &[0, 100, BROADCAST_BYTES_MAX])];
            world.handle(World::id(1), Event::Broadcast(Broadcast { key, version, bytes: &bytes }));
            if newest.get(&key).is_none_or(|(known, _)| *known < version) {
                newest.insert(key, (version, bytes.clone()));
                expected.insert(key, Effect::Broadcast { key, version, bytes });
            }
        }
        world.advance(Duration::from_secs(2));
        let arrived = |number: u16| -> Vec<&Effect> {
            let effects = world.node(number).effects.iter().map(|(_, effect)| effect);
            effects.filter(|effect| matches!(effect, Effect::Broadcast { .. })).collect()
        };
        let is_right =
            arrived(2).len() == expected.len() && expected.values().all(|it| arrived(2).contains(&it));
        assert!(
            is_right && arrived(1).is_empty(),
            "{} of {} broadcasts arrive",
            arrived(2).len(),
            expected.len()
        );
    }
}
