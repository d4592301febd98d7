//! Tests with damaged replicas, for several numbers of voters.

use std::time::Duration;

use gritmesh_testkit::SimulatedWorld;

use super::super::world::{Plan, World};
use super::super::{Replica, Role};
use super::{SEEDS, simulate};

/// A shard on the nodes `target`. The only fault in the simulation is the disk of one node.
fn settled(seed: u64, target: &[usize], bad: usize) -> World {
    let plan = Plan { chaos: false, proposals: false, loss: 0.0, bad_disk: Some(bad), ..Plan::default() };
    let mut world = World::new(seed, 5, plan);
    world.target = target.to_vec();
    world.run_until(Duration::from_secs(10), World::is_settled).expect("the shard grows");
    for _ in 0..20 {
        let leader = world.leader().expect("the shard has a leader");
        assert!(world.propose(leader));
        world.advance(Duration::from_millis(20));
    }
    world
}

#[test]
fn a_damaged_voter_is_replaced_if_enough_voters_are_intact() {
    for voters in 2..=5 {
        for (seed, bad) in (0..20).flat_map(|seed| (0..voters).map(move |bad| (seed, bad))) {
            let target: Vec<usize> = (0..voters).collect();
            let mut world = settled(seed, &target, bad);
            world.damage(bad);
            assert!(world.is_damaged(bad), "seed {seed}");
            let is_whole = |world: &World| !world.is_damaged(bad) && world.is_settled() && world.is_led();
            let took = world.run_until(Duration::from_secs(15), is_whole);
            assert!(took.is_some(), "seed {seed}, {bad} of {voters}: {}", world.describe());
            world.check_end();
            assert_eq!(world.timeline.violations, Vec::<String>::new(), "seed {seed}, {bad} of {voters}");
        }
    }
}

#[test]
fn the_last_voter_survives_a_crash_after_the_removal_of_a_damaged_one() {
    for seed in 0..60 {
        let mut world = settled(seed, &[0, 1], 1);
        world.damage(1);
        world.target = vec![0];
        let left = world.run_until(Duration::from_secs(15), |world| !world.is_damaged(1));
        assert!(left.is_some(), "seed {seed}: {}", world.describe());
        // The crash may lose the record that the removal is committed.
        world.crash(0);
        world.restart(0);
        let led = world.run_until(Duration::from_secs(5), World::is_led);
        assert!(led.is_some(), "seed {seed}: {}", world.describe());
        assert_eq!(world.timeline.violations, Vec::<String>::new(), "seed {seed}");
    }
}

#[test]
fn acknowledged_commands_survive_a_bad_disk_with_every_seed() {
    let seeds = std::env::var("REPLICA_SEEDS").map_or(SEEDS, |it| it.parse().unwrap());
    let (mut acknowledged, mut replaced) = (0, 0);
    for seed in 0..seeds {
        let bad_disk = Some(seed as usize % 5);
        let world = simulate(seed, Plan { bad_disk, ..Plan::default() });
        assert_eq!(world.timeline.violations, Vec::<String>::new(), "seed {seed}: {}", world.describe());
        acknowledged += world.seen.acknowledged.len() as u64;
        replaced += world.seen.replaced as u64;
    }
    println!("{acknowledged} acknowledged, {replaced} replaced");
    assert!(acknowledged > 100 * seeds && replaced > seeds, "the simulation commits and replaces enough");
}

/// One of three voters is damaged, and another is isolated. The third voter must not lead alone, because the
/// last entries may only be on the disks of the other two.
#[test]
fn one_of_three_voters_alone_decides_nothing() {
    for seed in 0..10 {
        let mut world = settled(seed, &[0, 1, 2], 1);
        world.isolate(2, true);
        world.damage(1);
        world.advance(Duration::from_secs(10));
        assert!(!world.is_led(), "seed {seed}: {}", world.describe());
        world.heal();
        assert!(world.run_until(Duration::from_secs(10), World::is_settled).is_some(), "seed {seed}");
        world.check_end();
        assert_eq!(world.timeline.violations, Vec::<String>::new(), "seed {seed}");
    }
}

/// A removed voter still believes that there are two voters. It must not decide alone, because the other
/// voter has committed entries since.
#[test]
fn a_removed_voter_decides_nothing_alone() {
    for seed in 0..20 {
        let mut world = settled(seed, &[0, 1], 0);
        world.target = vec![0];
        let is_sole =
            |world: &World| world.replica(0).is_some_and(|it| it.status().config.is_sole_voter(it.id()));
        // The removed voter received the proposal to remove it, but does not know that it is committed.
        let steps = (0..100_000).find(|_| {
            world.advance(Duration::from_micros(100));
            is_sole(&world)
        });
        assert!(steps.is_some(), "seed {seed}");
        world.isolate(1, true);
        for _ in 0..5 {
            assert!(world.propose(0));
            world.advance(Duration::from_millis(20));
        }
        world.crash(1);
        world.restart(1);
        world.damage(0);
        world.isolate(1, false);
        world.advance(Duration::from_secs(10));
        assert!(!world.is_led(), "seed {seed}: {}", world.describe());
        assert_eq!(world.timeline.violations, Vec::<String>::new(), "seed {seed}");
    }
}

/// A voter returns with an old configuration. Its log contains a change that added another voter, but the change
/// is not applied. It must ask the added voter, which may have committed entries together with the damaged voter.
#[test]
fn voters_added_after_the_last_applied_entry_must_agree() {
    let (bad, old, newer) = (0, 1, 2);
    for seed in 0..20 {
        let mut world = settled(seed, &[bad, old], bad);
        let state = world.image(old);
        world.target = vec![bad, old, newer];
        assert!(world.run_until(Duration::from_secs(10), World::is_settled).is_some(), "seed {seed}");
        world.isolate(old, true);
        for _ in 0..5 {
            assert!(world.propose(bad));
            world.advance(Duration::from_millis(20));
        }
        world.isolate(newer, true);
        world.lose_state(old, &state);
        world.damage(bad);
        world.isolate(old, false);
        world.advance(Duration::from_secs(10));
        assert!(!world.is_led(), "seed {seed}: {}", world.describe());
        world.heal();
        assert!(world.run_until(Duration::from_secs(10), World::is_settled).is_some(), "seed {seed}");
        world.check_end();
        assert_eq!(world.timeline.violations, Vec::<String>::new(), "seed {seed}");
    }
}

/// One of two voters is damaged while the change that promotes a third member is in the log but not
/// committed. The third member's vote is needed, although it is not a voter yet.
#[test]
fn a_member_that_is_being_promoted_must_agree() {
    let (leader, bad, learner) = (0, 1, 2);
    let status = |world: &World, at| world.replica(at).map(Replica::status);
    let mut found = 0;
    for seed in 0..20 {
        let mut world = settled(seed, &[leader, bad], bad);
        world.target = vec![leader, bad, learner];
        let learns = |world: &World| {
            let known = status(world, leader).filter(|it| matches!(it.role, Role::Leader { .. }));
            known.is_some_and(|it| it.config.members.len() == 3 && !it.config.joint)
        };
        let is_pending = |world: &World| {
            let (Some(one), Some(other)) = (status(world, leader), status(world, learner)) else {
                return false;
            };
            one.last > one.applied && one.last == other.last
        };
        if !soon(&mut world, learns) {
            continue;
        }
        world.isolate(bad, true);
        if !soon(&mut world, is_pending) {
            continue;
        }
        found += 1;
        world.crash(leader);
        world.damage(bad);
        world.isolate(bad, false);
        world.restart(leader);
        let is_whole = |world: &World| !world.is_damaged(bad) && world.is_settled() && world.is_led();
        let took = world.run_until(Duration::from_secs(15), is_whole);
        assert!(took.is_some(), "seed {seed}: {}", world.describe());
        world.check_end();
        assert_eq!(world.timeline.violations, Vec::<String>::new(), "seed {seed}");
    }
    assert!(found > 5, "only {found} seeds reached this state");
}

/// Runs until a condition holds, for at most a second. The condition is checked often, so that the simulation
/// stops right after the event.
fn soon(world: &mut World, is: impl Fn(&World) -> bool) -> bool {
    (0..10_000).any(|_| {
        world.advance(Duration::from_micros(100));
        is(world)
    })
}
