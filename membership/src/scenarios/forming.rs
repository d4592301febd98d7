//! Tests of founding, joining and leaving a cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use gritmesh_runtime::ClusterId;
use gritmesh_testkit::SimulatedWorld;

use crate::testing::world::{World, address, millis};
use crate::{Broadcast, ClusterEvent, Effect, Event, MemberState};

fn clusters(world: &World) -> BTreeSet<Option<ClusterId>> {
    world.nodes.values().map(|node| node.machine.cluster()).collect()
}

#[test]
fn nodes_that_start_in_any_order_form_one_cluster() {
    for seed in 0..60 {
        let mut world = World::new(seed);
        let mut order: Vec<u16> = (1..=5).collect();
        world.rng.shuffle(&mut order);
        let gap = [0, 1, 50, 1500][(seed % 4) as usize];
        for number in order {
            world.start(number, &[1, 2, 3]);
            let pause = world.rng.below(gap + 1);
            world.advance(millis(pause));
        }
        let took = world.expect_within(Duration::from_secs(9), |world| world.agree(5));
        assert_eq!(clusters(&world).len(), 1, "seed {seed}");
        if gap == 0 {
            assert!(took < millis(1500), "seed {seed}: all nodes started at once, but it took {took:?}");
        }
        let founded = world.nodes.values().flat_map(|node| &node.effects);
        let founded = founded.filter(|(_, effect)| matches!(effect, Effect::Founded(_))).count();
        assert_eq!(founded, 1, "seed {seed}");
    }
}

#[test]
fn the_first_seed_founds_with_a_majority_of_the_seeds() {
    let mut world = World::new(1);
    world.start(1, &[1, 2, 3]);
    world.advance(Duration::from_secs(60));
    assert_eq!(world.node(1).machine.cluster(), None, "the other seeds may have a cluster");
    world.start(3, &[1, 2, 3]);
    let took = world.expect_within(Duration::from_secs(10), |world| world.agree(2));
    assert!(took < Duration::from_secs(6), "{took:?}");
}

#[test]
fn the_first_seed_waits_only_for_a_limited_time_for_a_missing_one() {
    let mut world = World::new(1);
    world.start(1, &[1, 2, 3]);
    world.start(2, &[1, 2, 3]);
    world.advance(millis(2900));
    assert_eq!(world.node(1).machine.cluster(), None);
    world.advance(millis(200));
    assert!(world.node(1).machine.cluster().is_some());
}

#[test]
fn an_isolated_first_seed_with_an_empty_disk_founds_no_second_cluster() {
    let mut world = World::settled(3, 5);
    let before = clusters(&world);
    world.crash(1, false);
    world.partition(&[1]);
    world.launch(1, vec![address(1), address(2), address(3)], 2, None);
    world.advance(Duration::from_secs(20));
    assert_eq!(world.node(1).machine.cluster(), None);
    world.heal();
    world.expect_within(Duration::from_secs(10), |world| world.agree(5));
    assert_eq!(clusters(&world), before);
}

#[test]
fn a_node_that_is_not_first_never_founds() {
    let mut world = World::new(1);
    world.start(2, &[1, 2, 3]);
    world.start(3, &[1, 2, 3]);
    world.advance(Duration::from_secs(60));
    assert_eq!(clusters(&world), BTreeSet::from([None]));
    assert_eq!(world.node(2).machine.view().members.len(), 1, "a node without a cluster knows only itself");
}

#[test]
fn a_first_seed_with_an_empty_disk_joins_its_former_cluster() {
    // The first seed node returns with an empty disk. The other nodes still know the cluster.
    let mut world = World::settled(3, 5);
    let before = clusters(&world);
    world.crash(1, false);
    world.advance(Duration::from_secs(5));
    world.launch(1, vec![address(1), address(2), address(3)], 2, None);
    world.expect_within(Duration::from_secs(5), |world| world.agree(5));
    assert_eq!(clusters(&world), before);
}

#[test]
fn a_cluster_forms_again_after_a_restart_of_all_nodes() {
    let mut world = World::settled(4, 5);
    let before = clusters(&world);
    (1..=5).for_each(|number| world.crash(number, false));
    world.advance(Duration::from_secs(2));
    (1..=5).for_each(|number| world.restart(number));
    let took = world.expect_within(Duration::from_secs(10), |world| world.agree(5));
    assert!(took < Duration::from_secs(2), "{took:?}");
    assert_eq!(clusters(&world), before);
}

#[test]
fn all_nodes_learn_the_types_of_all_others() {
    let world = World::settled(5, 9);
    for node in world.nodes.values() {
        for (id, member) in &node.machine.view().members {
            let expected = [String::from("common"), format!("type-{}", world.nodes[id].number % 3)];
            assert_eq!(member.types.as_deref(), Some(&expected[..]));
        }
    }
}

#[test]
fn all_nodes_know_that_a_member_left_on_purpose() {
    let mut world = World::settled(6, 5);
    world.handle(World::id(3), Event::Leave);
    let took = world.expect_within(millis(500), |world| world.all_see(3, MemberState::Left));
    assert!(took <= millis(10), "{took:?}");
    world.advance(millis(200));
    assert!(world.node(3).effects.iter().any(|(_, effect)| *effect == Effect::Left));
    world.crash(3, false);
    world.advance(Duration::from_secs(5));
    assert_eq!(world.deaths(|_| true), 0, "a node that left is not declared down");
    assert!(world.all_see(3, MemberState::Left));
    world.restart(3);
    world.expect_within(Duration::from_secs(3), |world| world.agree(5));
}

#[test]
fn a_changed_weight_reaches_all_at_once_and_without_a_death() {
    let mut world = World::settled(7, 5);
    for weight in [0, 1, 0] {
        world.handle(World::id(2), Event::SetWeight(weight));
        let known = |world: &World| {
            world.nodes.values().all(|node| node.machine.view().members[&World::id(2)].info.weight == weight)
        };
        world.expect_within(millis(10), known);
        world.advance(Duration::from_secs(5));
        assert!(world.agree(5) && known(&world));
    }
    assert_eq!(world.deaths(|_| true), 0);
}

#[test]
fn a_restarted_node_replaces_its_former_incarnation_immediately() {
    let mut world = World::settled(8, 5);
    world.crash(4, false);
    world.advance(millis(20));
    world.restart(4);
    let renewed = |world: &World| {
        world.nodes.values().all(|node| {
            let member = &node.machine.view().members[&World::id(4)];
            member.info.incarnation.0 == 2 && member.state == MemberState::Alive
        })
    };
    let took = world.expect_within(Duration::from_secs(3), renewed);
    assert!(took < millis(800), "{took:?}");
    let log = &world.node(1).log;
    let of_four = log.iter().filter_map(|(_, event)| match event {
        ClusterEvent::NodeDown(info) if info.node_id == World::id(4) => Some(('-', info.incarnation.0)),
        ClusterEvent::NodeUp(info) if info.node_id == World::id(4) => Some(('+', info.incarnation.0)),
        _ => None,
    });
    assert_eq!(of_four.collect::<Vec<_>>(), [('+', 1), ('-', 1), ('+', 2)]);
}

#[test]
fn the_newest_broadcast_reaches_all_once() {
    let mut world = World::settled(9, 20);
    for version in [1, 2] {
        let bytes = &[version as u8; 100][..];
        world.handle(World::id(5), Event::Broadcast(Broadcast { key: 7, version, bytes }));
    }
    world.advance(Duration::from_secs(3));
    for node in world.nodes.values().filter(|node| node.number != 5) {
        let seen: Vec<u64> = node
            .effects
            .iter()
            .filter_map(|(_, effect)| match effect {
                Effect::Broadcast { key: 7, version, bytes } if bytes.len() == 100 => Some(*version),
                _ => None,
            })
            .collect();
        assert_eq!(seen, [2], "node {}", node.number);
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let run = || {
        let mut world = World::settled(10, 5);
        world.crash(2, true);
        world.advance(Duration::from_secs(5));
        let mut text = String::new();
        for node in world.nodes.values() {
            text += &format!("{:?} {:?} {}\n", node.log, node.effects, node.bytes_sent);
        }
        text
    };
    assert_eq!(run(), run());
}

#[test]
fn two_nodes_that_change_at_the_same_time_learn_of_each_other() {
    for seed in 0..10 {
        let mut world = World::new(seed);
        // In a large cluster, a node notifies only some members directly. Here it notifies none.
        world.options.limits.told = 0;
        [1, 2].into_iter().for_each(|number| world.start(number, &[1, 2]));
        world.advance(Duration::from_secs(10));
        [1, 2].into_iter().for_each(|number| world.handle(World::id(number), Event::SetWeight(7)));
        world.advance(millis(500));
        for number in [1, 2] {
            let members = world.node(number).machine.view().members.values();
            let seen: Vec<_> = members.map(|member| (member.state, member.info.weight)).collect();
            assert_eq!(seen, [(MemberState::Alive, 7); 2], "seed {seed}, node {number}");
        }
    }
}
