//! Cases of member lists, broadcasts, and the limits of their tables.

use std::time::Duration;

use gritmesh_runtime::{LossReason, Seed};

use super::bench::{Bench, CLUSTER, hello, introduce, observation, packet_receivers, sent};
use crate::identity::Identity;
use crate::membership::messages::STRANGER_KEPT;
use crate::message::{LISTED_MAX, Member as SwimMember, Message};
use crate::testing::info;
use crate::testing::world::millis;
use crate::{
    BROADCAST_BYTES_MAX, BROADCAST_KEYS_MAX, Broadcast, Effect, Event, MEMBERS_MAX, MembershipLimits,
    Options, swim,
};

cases! {
    the_member_list_is_requested_from_one_peer_at_a_time,
    lists_are_exchanged_only_if_they_differ,
    a_packet_that_cannot_be_written_is_counted,
    a_member_list_is_split_and_not_sent_too_often,
    the_member_table_is_limited,
    a_full_member_table_takes_no_further_member,
    a_full_table_of_broadcasts_takes_a_new_key_once_the_others_have_expired,
    an_oversized_broadcast_is_refused_and_an_old_one_ignored,
    the_network_forgets_a_lost_peer_unless_it_is_a_member,
}

fn the_member_list_is_requested_from_one_peer_at_a_time(seed: &Seed) {
    let effects = Bench::member(seed, 4).handle_tick();
    assert_eq!(sent(&effects).iter().filter(|(_, message)| *message == Message::Pull).count(), 1);
}

fn lists_are_exchanged_only_if_they_differ(seed: &Seed) {
    let (mut bench, other) = (Bench::member(seed, 2), Bench::member(seed, 1));
    let own = bench.list_hash();
    assert_eq!(bench.receive(2, &Message::Digest(own)), []);
    let effects = bench.receive(2, &Message::Digest(other.list_hash()));
    let kinds: Vec<bool> = sent(&effects).iter().map(|(_, m)| matches!(m, Message::Members { .. })).collect();
    assert_eq!(kinds, [false, true], "a pull and this node's list");
    let effects = Bench::without_probes(seed, 2).advance(Duration::from_secs(6));
    let compared = sent(&effects).iter().any(|(_, m)| matches!(m, Message::Digest(_)));
    assert!(compared, "lists are compared soon after a change");
}

fn a_packet_that_cannot_be_written_is_counted(seed: &Seed) {
    let mut options = Options::default();
    options.limits.packet_bytes = 10;
    let mut bench = Bench::member_with_options(seed, 1, options);
    assert_eq!(packet_receivers(&bench.advance(millis(10))), []);
    assert_eq!(bench.machine.counters().swim_errors, 1);
}

fn a_member_list_is_split_and_not_sent_too_often(seed: &Seed) {
    let mut bench = Bench::member(seed, 600);
    let effects = bench.receive(2, &Message::Pull);
    let sizes: Vec<(usize, bool)> = sent(&effects)
        .iter()
        .map(|(_, message)| match message {
            Message::Members { members, last } => (members.len(), *last),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(sizes, [(LISTED_MAX, false), (LISTED_MAX, false), (88, true)]);
    assert_eq!(bench.receive(2, &Message::Pull), []);
    assert_eq!(bench.machine.counters().throttled, 1);
}

fn the_member_table_is_limited(seed: &Seed) {
    let mut bench = Bench::member(seed, 1);
    let all: Vec<SwimMember> =
        (2..=5000).map(|number| SwimMember::alive(Identity::new(info(number)))).collect();
    for chunk in all.chunks(LISTED_MAX) {
        bench.receive(2, &Message::Members { members: chunk.to_vec(), last: true });
    }
    let members = bench.machine.view().members.len();
    assert!(members <= 1024 + 2, "{members} members, but only two have connected");
    assert!(bench.machine.counters().overflowed > 3000);
}

fn a_full_member_table_takes_no_further_member(seed: &Seed) {
    let mut bench = Bench::member(seed, 1);
    // Thousands of real members would make the test slow.
    let filler = SwimMember::alive(Identity::new(info(9)));
    let fillers = (100..).take(MEMBERS_MAX - 1).map(|number| (info(number).node_id, filler.clone()));
    bench.machine.context.swim.shared().lock().known.extend(fillers);
    bench.handle(Event::Connected(&hello(3, Some(CLUSTER))));
    bench.receive(3, &introduce(info(3)));
    bench.receive(2, &observation(SwimMember::alive(Identity::new(info(4)))));
    assert_eq!((bench.state(3), bench.state(4), bench.machine.counters().overflowed), (None, None, 2));
}

fn a_full_table_of_broadcasts_takes_a_new_key_once_the_others_have_expired(seed: &Seed) {
    let mut bench = Bench::member(seed, 1);
    let mut handler = swim::Broadcasts(bench.machine.context.swim.shared().clone());
    let mut take = |key, version| {
        let item = swim::encode_broadcast(key, version, b"x");
        foca::BroadcastHandler::receive_item(&mut handler, &item, None)
            .expect("the broadcast is valid")
            .is_some()
    };
    assert!((0..BROADCAST_KEYS_MAX as u64).all(|key| take(key, 1)));
    assert!(!take(u64::MAX, 1));
    assert!(take(0, 2), "a known key needs no room");
    assert_eq!(bench.machine.counters().overflowed, 1);
    bench.now += MembershipLimits::PRODUCTION.version_memory;
    bench.handle_tick();
    assert!(take(u64::MAX, 1));
}

fn an_oversized_broadcast_is_refused_and_an_old_one_ignored(seed: &Seed) {
    let mut bench = Bench::member(seed, 1);
    let big = vec![0; BROADCAST_BYTES_MAX + 1];
    bench.handle(Event::Broadcast(Broadcast { key: 1, version: 1, bytes: &big }));
    bench.handle(Event::Broadcast(Broadcast { key: 1, version: 3, bytes: b"new" }));
    bench.handle(Event::Broadcast(Broadcast { key: 1, version: 2, bytes: b"old" }));
    assert_eq!(bench.machine.counters().overflowed, 2);
}

fn the_network_forgets_a_lost_peer_unless_it_is_a_member(seed: &Seed) {
    let mut bench = Bench::without_probes(seed, 1);
    bench.handle(Event::Connected(&hello(3, None)));
    // A new connection replaces the first one of node 3. Its last loss is a failed attempt to connect.
    for (number, is_replaced, is_removed) in
        [(2, false, false), (3, true, false), (3, false, true), (3, false, false)]
    {
        let peer = info(number).node_id;
        let mut effects = bench.handle(Event::Lost { peer, reason: LossReason::Reset });
        if is_replaced {
            bench.handle(Event::Connected(&hello(number, None)));
        }
        effects.extend(bench.advance(STRANGER_KEPT));
        assert_eq!(effects.contains(&Effect::RemovePeer(peer)), is_removed, "node {number}");
    }
}
