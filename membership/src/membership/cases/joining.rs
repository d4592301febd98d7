//! Cases of starting, founding, joining and leaving.

use std::time::Duration;

use gritmesh_runtime::{ClusterId, Instant, NodeId, Seed};

use super::bench::{Bench, CLUSTER, hello, introduce, sent};
use crate::identity::Identity;
use crate::message::{Member as SwimMember, Message};
use crate::testing::info;
use crate::testing::world::{address, millis};
use crate::{ClusterEvent, Effect, Event, MemberState, Membership, Options, Start};

cases! {
    a_new_node_sets_its_hello_and_dials_every_other_seed,
    a_member_announces_its_build_and_format_level_with_its_types,
    a_running_member_announces_other_types_and_its_last_decision,
    a_single_founder_writes_the_cluster_id_before_it_sends_it,
    a_founder_waits_for_the_answers_of_all_seeds,
    a_founder_joins_if_a_seed_has_a_cluster,
    a_founder_may_join_another_cluster_until_its_own_id_is_written,
    peers_of_another_cluster_are_ignored,
    a_late_message_without_a_cluster_is_ignored,
    a_peer_with_an_unknown_cluster_is_asked,
    a_node_without_a_cluster_does_not_ask_its_peers,
    a_node_cannot_introduce_another_one,
    the_address_of_a_new_member_is_stored_immediately,
    a_node_that_left_does_nothing,
    invalid_options_are_named,
}

fn a_new_node_sets_its_hello_and_dials_every_other_seed(seed: &Seed) {
    let mut bench = Bench::new(seed, 1, None, &[2, 1, 3]);
    assert_eq!(bench.machine.next_deadline(), Some(bench.now));
    let expected = [
        Effect::SetHello(bench.machine.hello()),
        Effect::Dial { address: address(2) },
        Effect::Dial { address: address(3) },
    ];
    assert_eq!(bench.handle_tick(), expected);
    assert_eq!(bench.machine.hello().types, ["a", "b"]);
}

fn a_member_announces_its_build_and_format_level_with_its_types(seed: &Seed) {
    let start = Start {
        info: info(2),
        types: vec!["b".into(), "a".into()],
        cluster: Some(CLUSTER),
        seeds: vec![],
        own_addresses: vec![],
    };
    let options = Options { build: "1.4.2+ab".into(), format_level: 3, ..Options::default() };
    let other = Membership::new(Instant::ZERO, seed.rng(), options, start).expect("the options are valid");
    let mut bench = Bench::new(seed, 1, Some(CLUSTER), &[]);
    bench.handle_tick();
    bench.handle(Event::Connected(&other.hello()));
    bench.receive(2, &introduce(other.hello().info));
    for machine in [&other, &bench.machine] {
        let member = &machine.view().members[&info(2).node_id];
        assert_eq!((member.build.as_deref(), member.format_level), (Some("1.4.2+ab"), Some(3)));
        assert_eq!(member.types.as_deref(), Some(&["a".to_owned(), "b".to_owned()][..]));
    }
    let own = &bench.machine.view().members[&info(1).node_id];
    assert_eq!((own.build.as_deref(), own.types.as_ref().expect("the types are known").len()), (None, 2));
    assert_eq!(own.format_level, Some(1), "a member that announces no level supports the first one");
}

fn a_running_member_announces_other_types_and_its_last_decision(seed: &Seed) {
    let mut bench = Bench::new(seed, 1, Some(CLUSTER), &[]);
    bench.handle_tick();
    let types = ["a".to_owned(), "c".to_owned()];
    bench.handle(Event::SetTypes { types: &types, build: "2+cd", decision: 7 });
    let own = &bench.machine.view().members[&info(1).node_id];
    assert_eq!((own.types.as_deref(), own.build.as_deref()), (Some(&types[..]), Some("2+cd")));
    let hello = bench.machine.hello();
    let mut other = Bench::new(seed, 2, Some(CLUSTER), &[]);
    other.handle_tick();
    other.handle(Event::Connected(&hello));
    other.receive(1, &introduce(hello.info));
    let member = &other.machine.view().members[&info(1).node_id];
    assert_eq!((member.types.as_deref(), member.decision), (Some(&types[..]), 7));
}

fn a_single_founder_writes_the_cluster_id_before_it_sends_it(seed: &Seed) {
    let mut bench = Bench::new(seed, 1, None, &[]);
    let effects = bench.handle_tick();
    let Effect::PersistCluster { cluster, founded: true } = effects[1] else { panic!("{effects:?}") };
    assert_eq!(bench.machine.cluster(), None);
    let effects = bench.handle(Event::ClusterPersisted);
    assert_eq!(effects, [Effect::SetHello(bench.machine.hello()), Effect::Founded(cluster)]);
    assert_eq!(bench.machine.hello().cluster, Some(cluster));
    assert_eq!(bench.handle(Event::ClusterPersisted), [], "another confirmation has no effect");
}

fn a_founder_waits_for_the_answers_of_all_seeds(seed: &Seed) {
    let mut bench = Bench::new(seed, 1, None, &[1, 2, 3]);
    bench.handle_tick();
    let persists = |effects: &[Effect]| effects.iter().any(|e| matches!(e, Effect::PersistCluster { .. }));
    assert!(!persists(&bench.handle(Event::Connected(&hello(2, None)))));
    assert!(!persists(&bench.handle(Event::Connected(&hello(4, None)))), "not a seed");
    assert!(persists(&bench.handle(Event::Connected(&hello(3, None)))));
}

fn a_founder_joins_if_a_seed_has_a_cluster(seed: &Seed) {
    let mut bench = Bench::new(seed, 1, None, &[1, 2, 3]);
    bench.handle_tick();
    bench.handle(Event::Connected(&hello(2, None)));
    let effects = bench.handle(Event::Connected(&hello(3, Some(CLUSTER))));
    assert!(effects.contains(&Effect::PersistCluster { cluster: CLUSTER, founded: false }));
    let effects = bench.handle(Event::ClusterPersisted);
    assert_eq!(effects[1], Effect::Joined(CLUSTER));
    let told: Vec<NodeId> = sent(&effects).iter().map(|(to, _)| *to).collect();
    assert_eq!(told, [info(2).node_id, info(3).node_id], "the peer without a cluster also gets the message");
    let effects = bench.handle_tick();
    assert!(sent(&effects).contains(&(info(3).node_id, Message::Pull)), "{effects:?}");
}

fn a_founder_may_join_another_cluster_until_its_own_id_is_written(seed: &Seed) {
    let mut bench = Bench::new(seed, 1, None, &[]);
    bench.handle_tick();
    let effects = bench.handle(Event::Connected(&hello(2, Some(CLUSTER))));
    assert!(effects.contains(&Effect::PersistCluster { cluster: CLUSTER, founded: false }));
    assert_eq!(bench.handle(Event::ClusterPersisted), [], "this confirms the write of its own id");
    assert!(bench.handle(Event::ClusterPersisted).contains(&Effect::Joined(CLUSTER)));
}

fn peers_of_another_cluster_are_ignored(seed: &Seed) {
    let mut bench = Bench::new(seed, 1, Some(CLUSTER), &[]);
    bench.handle_tick();
    assert_eq!(bench.handle(Event::Connected(&hello(2, Some(ClusterId([8; 16]))))), []);
    assert_eq!(bench.receive(2, &introduce(info(2))), []);
    assert_eq!(bench.machine.counters().unexpected, 2);
    // Two nodes connect without a cluster. Then each gets its own.
    let mut founder = Bench::new(seed, 1, None, &[]);
    founder.handle_tick();
    founder.handle(Event::Connected(&hello(2, None)));
    founder.handle(Event::ClusterPersisted);
    assert!(founder.machine.cluster().is_some_and(|own| own != CLUSTER));
    founder.receive(2, &introduce(info(2)));
    assert_eq!(founder.state(2), None, "a node of another cluster is a member");
    founder.receive(2, &Message::Pull);
    assert_eq!(founder.machine.counters().unexpected, 2, "the introduction and the request");
}

fn a_late_message_without_a_cluster_is_ignored(seed: &Seed) {
    let mut bench = Bench::new(seed, 1, Some(CLUSTER), &[]);
    bench.handle_tick();
    bench.handle(Event::Connected(&hello(2, None)));
    bench.receive(2, &introduce(info(2)));
    let earlier =
        Message::Introduce { cluster: None, asks: false, member: SwimMember::alive(Identity::new(info(2))) };
    bench.receive(2, &earlier);
    bench.receive(2, &Message::Digest(1));
    assert_eq!(bench.machine.counters().unexpected, 0, "the peer still belongs to the cluster");
}

fn a_peer_with_an_unknown_cluster_is_asked(seed: &Seed) {
    let mut bench = Bench::new(seed, 1, Some(CLUSTER), &[]);
    bench.handle_tick();
    bench.handle(Event::Connected(&hello(2, None)));
    let asked = |effects: &[Effect]| {
        let asks = |message: &Message<'_>| matches!(message, Message::Introduce { asks: true, .. });
        sent(effects).iter().filter(|(_, message)| asks(message)).count()
    };
    assert_eq!(asked(&bench.advance(millis(1200))), 2, "the question is repeated");
    let Message::Introduce { cluster, member, .. } = introduce(info(2)) else {
        unreachable!("it returns an introduction")
    };
    let effects = bench.receive(2, &Message::Introduce { cluster, asks: true, member });
    let answers = sent(&effects);
    assert!(answers.iter().any(|(_, message)| matches!(message, Message::Introduce { asks: false, .. })));
    assert_eq!(asked(&bench.advance(millis(1200))), 0, "the cluster is known now");
}

fn a_node_without_a_cluster_does_not_ask_its_peers(seed: &Seed) {
    let mut bench = Bench::new(seed, 2, None, &[1, 2]);
    bench.handle_tick();
    bench.handle(Event::Connected(&hello(3, None)));
    assert_eq!(sent(&bench.advance(Duration::from_secs(2))), []);
}

fn a_node_cannot_introduce_another_one(seed: &Seed) {
    let mut bench = Bench::member(seed, 1);
    let effects = bench.receive(2, &introduce(info(3)));
    assert_eq!((effects, bench.machine.counters().malformed), (vec![], 1));
    assert_eq!(bench.state(3), None);
}

fn the_address_of_a_new_member_is_stored_immediately(seed: &Seed) {
    let mut bench = Bench::member(seed, 0);
    bench.handle(Event::Connected(&hello(2, Some(CLUSTER))));
    let effects = bench.receive(2, &introduce(info(2)));
    let expected = [
        Effect::Notify(ClusterEvent::NodeUp(info(2))),
        Effect::AddPeer(info(2)),
        Effect::ViewChanged,
        Effect::Notify(ClusterEvent::MembershipChanged { version: 1, members: 2 }),
    ];
    assert_eq!(effects, expected);
}

fn a_node_that_left_does_nothing(seed: &Seed) {
    let mut bench = Bench::member(seed, 2);
    let effects = bench.handle(Event::Leave);
    let told = sent(&effects).iter().filter(|(_, m)| matches!(m, Message::Observation { .. })).count();
    assert_eq!((told, bench.state(1)), (2, Some(MemberState::Left)));
    assert_eq!(bench.advance(Duration::from_secs(1)), [Effect::Left]);
    assert_eq!(bench.receive(2, &Message::Pull), []);
    bench.advance(Duration::from_secs(60));
    assert_eq!(bench.machine.next_deadline(), None);
}

fn invalid_options_are_named(seed: &Seed) {
    let start = Start { info: info(1), types: vec![], cluster: None, seeds: vec![], own_addresses: vec![] };
    let new = |options, start| {
        Membership::new(Instant::ZERO, seed.rng(), options, start).expect_err("the options are invalid")
    };
    let options = Options { probe_timeout: millis(150), ..Options::default() };
    assert!(new(options, start.clone()).to_string().contains("probe_timeout"));
    let mut named = start;
    named.info.name = "n".repeat(65);
    assert!(new(Options::default(), named).to_string().contains("name"));
}
