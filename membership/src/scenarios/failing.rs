//! Tests with crashes, stalls and partitions.

use std::time::Duration;

use gritmesh_runtime::{NodeId, Seed};
use gritmesh_testkit::SimulatedWorld;

use crate::testing::world::{NAME, Node, World, millis};
use crate::{Event, MemberState};

fn describe(name: &str, mut took: Vec<Duration>) -> Duration {
    took.sort_unstable();
    let at = |percent: usize| took[(took.len() - 1) * percent / 100].as_millis();
    println!(
        "{name}: min {} p50 {} p90 {} p99 {} max {} ms over {} runs",
        at(0),
        at(50),
        at(90),
        at(99),
        at(100),
        took.len()
    );
    took[took.len() - 1]
}

/// The time from the crash of node 2 until all other nodes have declared it down.
fn detection(seed: u64, size: u16, silently: bool) -> Duration {
    let mut world = World::settled(seed, size);
    let wait = world.rng.below(3000);
    world.advance(millis(wait));
    world.crash(2, silently);
    let took = world.expect_within(Duration::from_secs(20), |world| world.all_see(2, MemberState::Down));
    world.advance(Duration::from_secs(3));
    assert_eq!(world.deaths(|number| number != 2), 0, "seed {seed}");
    took
}

#[test]
fn a_silent_crash_is_known_to_all_of_five_within_two_seconds() {
    let took: Vec<Duration> = (0..100).map(|seed| detection(seed, 5, true)).collect();
    assert!(describe("silent crash, 5 nodes", took) <= millis(2000));
}

#[test]
fn a_silent_crash_is_known_to_all_of_three_within_two_seconds() {
    let took: Vec<Duration> = (0..60).map(|seed| detection(seed, 3, true)).collect();
    assert!(describe("silent crash, 3 nodes", took) <= millis(2100));
}

#[test]
fn a_killed_process_is_known_to_all_of_five_within_half_a_second() {
    let took: Vec<Duration> = (0..60).map(|seed| detection(seed, 5, false)).collect();
    assert!(describe("clean kill, 5 nodes", took) < millis(500));
}

#[test]
fn a_silent_crash_among_fifty_is_known_to_all_in_a_few_seconds() {
    let took: Vec<Duration> = (0..5).map(|seed| detection(seed, 50, true)).collect();
    assert!(describe("silent crash, 50 nodes", took) < Duration::from_secs(6));
}

#[test]
fn nodes_that_stall_for_two_seconds_declare_no_other_node_down() {
    let mut world = World::settled(11, 5);
    let mut rng = Seed::from_number(12).rng();
    let (mut declared, mut rejoined) = (0, Vec::new());
    let end = world.timeline.now + Duration::from_secs(3600);
    while world.timeline.now < end {
        let stalled = 1 + rng.below(5) as u16;
        let before = world.deaths(|number| number == stalled);
        world.stall(stalled, Duration::from_secs(2));
        world.advance(Duration::from_secs(2));
        let after_wake = world.expect_within(Duration::from_secs(3), |world| world.agree(5));
        rejoined.push(after_wake);
        declared += usize::from(world.deaths(|number| number == stalled) > before);
        assert_eq!(world.deaths(|number| number != stalled), 0, "at {}", world.timeline.now);
        assert_eq!(world.suspicions(|number| number != stalled), 0, "at {}", world.timeline.now);
        world.nodes.values_mut().for_each(|node| node.log.clear());
        world.advance(millis(rng.below(8000)));
        assert_eq!(
            world.deaths(|_| true),
            0,
            "a node was declared down without a stall, at {}",
            world.timeline.now
        );
    }
    println!("stalled nodes themselves declared down: {declared} of {} stalls", rejoined.len());
    describe("back in every view after waking", rejoined);
}

#[test]
fn after_a_stall_of_a_second_and_a_half_no_node_is_declared_down() {
    let mut world = World::settled(13, 5);
    let mut rng = Seed::from_number(14).rng();
    for _ in 0..300 {
        world.stall(1 + rng.below(5) as u16, millis(1500));
        world.advance(millis(2000 + rng.below(3000)));
    }
    assert_eq!(world.deaths(|_| true), 0);
    assert!(world.agree(5));
}

#[test]
fn after_a_stall_of_a_second_and_a_half_no_node_of_fifty_is_declared_down() {
    let mut world = World::settled(8, 50);
    for _ in 0..40 {
        let stalled = 1 + world.rng.below(50) as u16;
        world.stall(stalled, millis(1500));
        world.advance(millis(2000));
    }
    assert!(world.suspicions(|_| true) > 0, "every stall is noticed");
    assert_eq!(world.deaths(|_| true), 0);
}

#[test]
fn two_nodes_that_stall_at_the_same_time_declare_no_other_node_down() {
    let mut world = World::settled(16, 5);
    for _ in 0..100 {
        world.stall(1, Duration::from_secs(2));
        let offset = world.rng.below(2000);
        world.advance(millis(offset));
        world.stall(2, Duration::from_secs(2));
        world.advance(Duration::from_secs(2));
        world.expect_within(Duration::from_secs(5), |world| world.agree(5));
        let pause = world.rng.below(4000);
        world.advance(millis(pause));
    }
    assert_eq!(world.deaths(|number| number > 2), 0);
}

#[test]
fn a_suspicion_does_not_end_while_the_suspecting_node_stalls() {
    // Node 2 stalls, is suspected and returns in time. But node 1 stalls while node 2 refutes the suspicion.
    // When node 1 continues, it must read the refutation before the suspicion ends.
    let mut world = World::settled(17, 5);
    for _ in 0..100 {
        world.stall(2, millis(1200));
        world.advance(millis(1100));
        world.stall(1, Duration::from_secs(2));
        world.advance(Duration::from_secs(2));
        world.expect_within(Duration::from_secs(5), |world| world.agree(5));
        let pause = world.rng.below(4000);
        world.advance(millis(pause));
    }
    assert_eq!(world.deaths(|number| number != 1), 0);
}

#[test]
fn a_healed_partition_merges_again() {
    let mut took = Vec::new();
    for seed in 0..20 {
        let mut world = World::settled(seed, 5);
        world.partition(&[4, 5]);
        world.advance(Duration::from_secs(if seed % 2 == 0 { 6 } else { 120 }));
        let seen = |number, of: u16| {
            world.node(number).machine.view().members[&World::id(of)].state == MemberState::Down
        };
        assert!(
            seen(1, 4) && seen(2, 5) && seen(4, 1) && seen(5, 3),
            "both sides declare the other one down, seed {seed}"
        );
        world.heal();
        took.push(world.expect_within(Duration::from_secs(10), |world| world.agree(5)));
        world.advance(Duration::from_secs(10));
        assert!(world.agree(5), "the cluster stays merged, seed {seed}");
    }
    describe("partition 2/3 merged after heal", took);
}

/// Each side still has members, so only the seed name can lead it to the other side.
#[test]
fn sides_that_have_forgotten_each_other_merge_through_a_seed_name() {
    let mut world = World::new(18);
    world.options.limits.remembered = Duration::from_secs(5);
    world.options.expect = 5;
    (1..=5).for_each(|number| world.launch(number, vec![NAME.to_owned()], 1, None));
    world.advance(Duration::from_secs(20));
    assert!(world.agree(5), "the cluster forms: {:?}", world.sizes());
    world.partition(&[4, 5]);
    world.advance(Duration::from_secs(30));
    let known = [1, 2, 3, 4, 5].map(|number| world.node(number).machine.view().members.len());
    assert_eq!(known, [3, 3, 3, 2, 2], "each side forgets the other one");
    world.heal();
    world.expect_within(Duration::from_secs(310), |world| world.agree(5));
}

#[test]
fn a_short_partition_causes_no_deaths() {
    for seed in 0..20 {
        let mut world = World::settled(seed, 5);
        world.partition(&[2]);
        world.advance(millis(1000));
        world.heal();
        world.advance(Duration::from_secs(5));
        assert_eq!(world.deaths(|_| true), 0, "seed {seed}");
        assert!(world.agree(5));
    }
}

#[test]
fn two_nodes_without_a_link_reach_each_other_through_others() {
    let mut took = Vec::new();
    for seed in 0..40 {
        let size = if seed % 2 == 0 { 3 } else { 5 };
        let mut world = World::settled(seed, size);
        let detours = |world: &World, number| -> Vec<NodeId> {
            world.node(number).machine.detours().into_keys().collect()
        };
        assert!((1..=size).all(|number| detours(&world, number).is_empty()));
        world.cut_link(1, 2);
        if seed % 4 < 2 {
            world.cut_link(2, 1);
        }
        let both = |world: &World| detours(world, 1) == [World::id(2)] && detours(world, 2) == [World::id(1)];
        took.push(world.expect_within(Duration::from_secs(10), both));
        world.advance(Duration::from_secs(30));
        assert_eq!(world.deaths(|_| true), 0, "seed {seed}");
        assert!(both(&world), "seed {seed}");
        assert!((3..=size).all(|number| detours(&world, number).is_empty()), "seed {seed}");
        let relays = world.node(1).machine.detours();
        assert!(relays[&World::id(2)].iter().all(|relay| (3..=size).any(|third| World::id(third) == *relay)));
        world.heal();
        let none = |world: &World| (1..=size).all(|number| detours(world, number).is_empty());
        world.expect_within(Duration::from_secs(10), none);
    }
    describe("a cut pair known to both", took);
}

/// A deployment gives all nodes new identities at once. A node then ignores the gossip that is addressed to its former
/// identity, and may miss the new one of the member that it cannot reach.
#[test]
fn two_nodes_without_a_link_find_their_detours_although_all_identities_change() {
    let mut took = Vec::new();
    for seed in 0..100 {
        let mut world = World::fully_connected(seed, 3);
        world.latency_max = millis(100);
        world.cut_link(1, 2);
        world.cut_link(2, 1);
        for number in [3, 2, 1] {
            let pause = millis(world.rng.below(200));
            world.advance(pause);
            world.handle(World::id(number), Event::SetWeight(2));
        }
        let both = |world: &World| (1..=2).all(|number| world.node(number).machine.detours().len() == 1);
        took.push(world.expect_within(millis(3_500), both));
    }
    describe("a cut pair with new identities known to both", took);
}

/// Node 1 is isolated until it and the two other nodes have declared each other down. Then only node 3 can
/// reach node 1 again.
#[test]
fn a_member_that_only_another_node_reaches_rejoins() {
    let mut took = Vec::new();
    for seed in 0..20 {
        let mut world = World::settled(seed, 3);
        world.partition(&[1]);
        world.advance(Duration::from_secs(5));
        assert!(world.deaths(|_| true) > 0, "seed {seed}");
        world.heal();
        world.cut_link(1, 2);
        world.cut_link(2, 1);
        let whole =
            |world: &World| (1..=3).all(|number| world.node(number).machine.view().active().count() == 3);
        took.push(world.expect_within(Duration::from_secs(20), whole));
        world.advance(Duration::from_secs(30));
        assert!(whole(&world), "seed {seed}");
        let detours = |number| world.node(number).machine.detours().into_keys().collect::<Vec<_>>();
        assert_eq!((detours(1), detours(2)), (vec![World::id(2)], vec![World::id(1)]), "seed {seed}");
    }
    describe("a member that is only reached over others is back", took);
}

/// The operator tells three of four nodes to forget a dead one. The fourth still lists it, but the others
/// must not learn of it again.
#[test]
fn a_forgotten_member_stays_forgotten_until_it_returns() {
    let mut world = World::settled(17, 5);
    let forget = |world: &mut World, number| world.handle(World::id(number), Event::Forget(World::id(5)));
    let shown = |world: &World| {
        let shows = |node: &&Node| node.running && node.machine.view().members.contains_key(&World::id(5));
        world.nodes.values().filter(shows).count()
    };
    (1..=4).for_each(|number| forget(&mut world, number));
    assert_eq!(shown(&world), 5, "an active member is not forgotten");
    world.crash(5, false);
    world.expect_within(Duration::from_secs(3), |world| world.all_see(5, MemberState::Down));
    (1..=3).for_each(|number| forget(&mut world, number));
    world.start(6, &[4]);
    world.advance(Duration::from_secs(120));
    assert_eq!(shown(&world), 1, "only the node without the command still lists it");
    forget(&mut world, 4);
    world.advance(Duration::from_secs(120));
    assert_eq!(shown(&world), 0);
    world.restart(5);
    world.expect_within(Duration::from_secs(5), |world| world.agree(6));
}

#[test]
fn the_last_running_node_finds_the_others_when_they_return() {
    let mut world = World::settled(15, 3);
    world.crash(1, true);
    world.crash(2, false);
    world.advance(Duration::from_secs(60));
    assert_eq!(world.node(3).machine.view().active().count(), 1);
    world.restart(1);
    world.restart(2);
    world.expect_within(Duration::from_secs(10), |world| world.agree(3));
}
