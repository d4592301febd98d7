//! Tests of the hibernation of idle shards.

use std::time::Duration;

use gritmesh_testkit::SimulatedWorld;

use super::{World, three};
use crate::replica::{ReplicaLimits, ReplicaOptions};

fn hibernating(world: &World) -> usize {
    let sleeps = |at: &usize| world.replica(*at).is_some_and(|it| it.status().hibernating);
    (0..4).filter(sleeps).count()
}

fn with_hibernating_shard(seed: u64) -> World {
    let limits = ReplicaLimits { hibernate_after: Duration::from_secs(2), ..ReplicaLimits::default() };
    let mut world = three(seed, ReplicaOptions::default(), limits);
    world.rebalances = false;
    world.run_until(Duration::from_secs(5), |world| hibernating(world) == 3).expect("all hibernate");
    world
}

#[test]
fn a_hibernating_shard_sends_nothing_and_has_no_lease() {
    let mut world = with_hibernating_shard(1);
    let before = world.seen.messages;
    let leader = world.leader().expect("it still leads");
    world.advance(Duration::from_secs(60));
    assert_eq!(world.seen.messages, before);
    assert_eq!(world.leader(), Some(leader));
    assert_eq!(world.replica(leader).unwrap().lease(), None);
    assert_eq!(world.replica(leader).unwrap().next_deadline(), None);
}

#[test]
fn a_hibernating_shard_wakes_to_remove_a_voter() {
    let mut world = with_hibernating_shard(1);
    (world.target, world.rebalances) = (vec![0, 1], true);
    world.run_until(Duration::from_secs(1), World::is_settled).expect("the voter is removed");
}

#[test]
fn a_proposal_or_a_lease_request_wakes_the_shard() {
    let mut world = with_hibernating_shard(2);
    let leader = world.leader().expect("it still leads");
    world.advance(Duration::from_secs(10));
    world.with_replica(leader, |replica, now| replica.request_lease(now));
    world
        .run_until(Duration::from_millis(50), World::is_led)
        .expect("the leader has a lease after a round trip");
    assert_eq!(hibernating(&world), 0);
    world.run_until(Duration::from_secs(5), |world| hibernating(world) == 3).expect("all hibernate again");
    let terms = world.seen.leaders.len();
    assert!(world.propose(leader));
    world.run_until(Duration::from_millis(100), |world| !world.seen.acknowledged.is_empty()).unwrap();
    assert_eq!(world.seen.leaders.len(), terms);
}

#[test]
fn woken_followers_replace_a_failed_leader() {
    let mut world = with_hibernating_shard(3);
    let old = world.leader().expect("it still leads");
    world.crash(old);
    world.advance(Duration::from_secs(5));
    assert_eq!(hibernating(&world), 2, "the followers do not notice that the leader is gone");
    for at in (0..3).filter(|at| *at != old) {
        world.with_replica(at, |replica, now| replica.wake(now));
    }
    let took = world.run_until(Duration::from_secs(5), World::is_led).expect("another replica leads");
    assert!(took < Duration::from_millis(2_500), "{took:?}");
}
