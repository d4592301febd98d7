//! Properties of placement that every simulated run must have.

use proptest::prelude::*;

use super::*;

fn grown(seed: u64, count: usize) -> World {
    let mut world = World::new(seed, 6);
    world.advance(Duration::from_secs(2));
    for number in 1..count {
        world.start(number);
    }
    world.advance(Duration::from_secs(10));
    world.check_converged();
    world
}

#[test]
fn no_seed_violates_a_rule() {
    (0..20).for_each(play);
}

#[test]
fn joining_copies_little() {
    for seed in 0..10 {
        let mut world = World::new(seed, 6);
        world.advance(Duration::from_secs(2));
        world.check_converged();
        for number in 1..6 {
            let before = world.copies;
            world.start(number);
            world.advance(Duration::from_secs(6));
            world.check_converged();
            let copies = world.copies - before;
            let needed = if number < 3 { 16 } else { (3 * SHARDS as usize).div_ceil(number + 1) };
            assert!(copies <= needed + 8, "{copies} copies where {needed} are needed");
        }
    }
}

#[test]
fn a_drained_node_holds_no_shards() {
    for seed in 0..10 {
        for count in [2, 3, 5] {
            let mut world = grown(seed, count);
            world.drain(1);
            world.advance(Duration::from_secs(5));
            assert!(world.nodes[1].as_ref().unwrap().observer.is_drained);
            assert!(world.shards.iter().all(|shard| !shard.voters.contains(&1)));
            world.check_converged();
            world.crash(1);
            world.advance(Duration::from_secs(5));
            world.check_converged();
        }
    }
}

#[test]
fn a_node_that_returns_within_the_grace_period_causes_no_copies() {
    for seed in 0..10 {
        let mut world = grown(seed, 5);
        let before = world.copies;
        world.crash(1);
        world.advance(Duration::from_secs(25));
        assert!(world.shards.iter().all(|shard| shard.leader.is_some_and(|leader| leader != 1)));
        world.start(1);
        world.advance(Duration::from_secs(10));
        world.check_converged();
        assert_eq!(world.copies, before);
    }
}

#[test]
fn a_node_that_stays_away_is_replaced_and_may_return() {
    for seed in 0..10 {
        let mut world = grown(seed, 5);
        world.crash(1);
        world.advance(Duration::from_secs(29));
        assert!(world.shards.iter().any(|shard| shard.voters.contains(&1)));
        world.advance(Duration::from_secs(11));
        world.check_converged();
        assert!(world.shards.iter().all(|shard| !shard.voters.contains(&1) && shard.voters.len() == 3));
        world.start(1);
        world.advance(Duration::from_secs(10));
        world.check_converged();
    }
}

#[test]
fn dead_nodes_stay_voters_if_no_other_node_can_replace_them() {
    for seed in 0..10 {
        let mut world = grown(seed, 3);
        world.crash(1);
        world.advance(Duration::from_secs(100));
        assert!(world.shards.iter().all(|shard| shard.voters.len() == 3 && shard.leader.is_some()));
        for number in [0, 2] {
            assert!(world.machine(number).is_settled(|_| false));
        }
        world.start(3);
        world.advance(Duration::from_secs(10));
        world.check_converged();
    }
}

#[test]
fn the_minority_side_of_a_partition_changes_nothing_and_converges_afterwards() {
    for seed in 0..10 {
        let mut world = grown(seed, 5);
        world.partition(&[0, 0, 0, 1, 1]);
        world.advance(Duration::from_secs(60));
        world.partition(&[0; 5]);
        world.advance(Duration::from_secs(15));
        world.check_converged();
    }
}

#[test]
fn a_restart_of_all_nodes_causes_no_copies() {
    for seed in 0..10 {
        let mut world = grown(seed, 5);
        let before = world.copies;
        (0..5).for_each(|number| world.crash(number));
        world.advance(Duration::from_secs(100));
        for number in [3, 1, 4, 0, 2] {
            world.start(number);
            world.advance(Duration::from_secs(2));
        }
        world.advance(Duration::from_secs(10));
        world.check_converged();
        assert_eq!(world.copies, before);
    }
}

#[derive(Clone, Debug)]
enum Act {
    Start(usize),
    Crash(usize),
    Partition(Vec<u8>),
    Drain(usize),
    Wait(u64),
}

fn acts() -> impl Strategy<Value = Vec<Act>> {
    let act = prop_oneof![
        3 => (0..6usize).prop_map(Act::Start),
        2 => (0..6usize).prop_map(Act::Crash),
        1 => prop::collection::vec(0..2u8, 6).prop_map(Act::Partition),
        1 => Just(Act::Partition(vec![0; 6])),
        1 => (1..6usize).prop_map(Act::Drain),
        6 => (0..2000u64).prop_map(Act::Wait),
        1 => Just(Act::Wait(35_000)),
    ];
    prop::collection::vec(act, 0..40)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn after_all_faults_every_shard_reaches_its_target(
        seed in any::<u64>(),
        acts in acts(),
        loss in prop_oneof![Just(0.0), Just(0.3), Just(1.0)],
        skew in prop_oneof![Just(1u64), Just(50), Just(700)],
    ) {
        let mut world = World::new(seed, 6);
        world.broadcast_loss = loss;
        world.view_skew = Duration::from_millis(skew);
        world.advance(Duration::from_secs(1));
        for act in acts {
            match act {
                Act::Start(number) => world.start(number),
                Act::Crash(number) => world.crash(number),
                Act::Partition(sides) => world.partition(&sides),
                Act::Drain(number) => world.drain(number),
                Act::Wait(millis) => world.advance(Duration::from_millis(millis)),
            }
        }
        world.partition(&[0; 6]);
        // Stopped voters start again. Otherwise a shard might never have a quorum again.
        for number in 0..6 {
            if number == 0 || world.shards.iter().any(|shard| shard.voters.contains(&number)) {
                world.start(number);
            }
        }
        world.advance(Duration::from_secs(60));
        world.check_converged();
        let before = (world.copies, world.elections);
        world.advance(Duration::from_secs(60));
        prop_assert_eq!(before, (world.copies, world.elections), "shards move in a stable view");
    }
}
