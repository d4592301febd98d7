//! Tests of leadership transfers to followers that lag.

use std::time::Duration;

use gritmesh_testkit::SimulatedWorld;

use super::super::world::{Plan, World, node};
use super::super::{FollowerStatus, ProposeError, ReplicaLimits, ReplicaOptions};
use super::three;

/// A follower as its leader sees it.
fn follower(world: &World, leader: usize, at: usize) -> FollowerStatus {
    let followers = world.replica(leader).unwrap().status().followers;
    followers.into_iter().find(|follower| follower.node == node(at)).unwrap()
}

#[test]
fn a_follower_that_lacks_a_truncated_entry_has_not_caught_up() {
    let limits = ReplicaLimits { cut_entries: 1, ..Plan::default().limits };
    let mut world = three(2, ReplicaOptions::default(), limits);
    let leader = world.leader().expect("the shard has a leader");
    let behind = (leader + 1) % 3;
    world.advance(Duration::from_millis(200));
    world.isolate(behind, true);
    // The follower first lacks exactly the entries that the leader keeps, and then one more.
    for (commands, can_take_over) in [(limits.kept_entries, true), (1, false)] {
        (0..commands).for_each(|_| assert!(world.propose(leader)));
        world.advance(Duration::from_millis(200));
        assert_eq!(follower(&world, leader, behind).caught_up, can_take_over, "{}", world.describe());
    }
    assert!(!world.with_replica(leader, |replica, now| replica.can_transfer_to(now, node(behind))));
    world.heal();
    world.expect_within(Duration::from_secs(5), |world| follower(world, leader, behind).caught_up);
}

#[test]
fn a_target_that_catches_up_late_has_a_whole_election_timeout() {
    let options = ReplicaOptions::default();
    let mut world = three(2, options.clone(), Plan::default().limits);
    let leader = world.leader().expect("the shard has a leader");
    let next = (leader + 1) % 3;
    world.isolate(next, true);
    assert!(world.propose(leader));
    world.with_replica(leader, |replica, now| replica.transfer(now, node(next))).unwrap();
    world.advance(Duration::from_millis(400));
    world.isolate(next, false);
    let last = world.replica(leader).unwrap().status().last;
    let has_caught_up = (0..4_000).any(|_| {
        world.advance(Duration::from_micros(50));
        follower(&world, leader, next).matched == last
    });
    assert!(has_caught_up, "{}", world.describe());
    // The message that tells the target to take over is lost.
    world.isolate(next, true);
    world.advance(options.election_timeout() - Duration::from_millis(1));
    let refused = world.with_replica(leader, |replica, _| replica.propose(vec![7; 8]));
    assert_eq!(refused, Err(ProposeError::Transferring));
    world.advance(2 * options.tick);
    assert!(world.propose(leader), "the transfer ends");
    assert_eq!(world.timeline.result(), Ok(()));
}
