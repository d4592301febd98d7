//! Tests of the virtual time that an election takes. `--no-capture` shows its distribution.

use std::time::Duration;

use gritmesh_testkit::SimulatedWorld;

use crate::replica::world::{Plan, World, node, scripts};

const SEEDS: u64 = 1000;

/// The time for the messages and syncs of an election, its first entry and its first lease.
const ROUND_TRIPS: Duration = Duration::from_millis(250);

#[test]
fn two_followers_with_equal_logs_need_no_second_timeout() {
    let limit = 2 * Plan::default().options.election_timeout() + ROUND_TRIPS;
    assert_eq!(failovers_above(limit, Duration::MAX), 0);
}

#[test]
fn a_hibernating_shard_does_not_wait_for_a_lease_that_has_ended() {
    let limit = Plan::default().options.election_timeout() + ROUND_TRIPS;
    assert_eq!(failovers_above(limit, Duration::from_millis(200)), 0);
}

#[test]
fn a_replica_among_scripted_peers_keeps_the_rules() {
    (0..50).for_each(scripts::play);
}

fn failovers_above(limit: Duration, hibernate_after: Duration) -> usize {
    let mut times: Vec<Duration> = (0..SEEDS).map(|seed| fail_over(seed, hibernate_after)).collect();
    times.sort_unstable();
    let [p50, p99, max] = [50, 99, 100].map(|percent| times[times.len() * percent / 100 - 1]);
    println!("p50 {p50:?}, p99 {p99:?}, max {max:?}");
    times.iter().filter(|took| **took > limit).count()
}

/// Crashes the leader and tells its followers. Returns the time until one of them has a lease.
fn fail_over(seed: u64, hibernate_after: Duration) -> Duration {
    let latency = Duration::from_millis(10);
    let mut plan = Plan { chaos: false, proposals: false, loss: 0.0, latency, ..Plan::default() };
    plan.limits.hibernate_after = hibernate_after;
    let mut world = World::new(seed, 3, plan);
    world.target = vec![0, 1, 2];
    world.run_until(Duration::from_secs(10), World::is_settled).expect("the shard grows");
    world.rebalances = false;
    world.advance(Duration::from_secs(2));
    let leader = world.leader().expect("the shard has a leader");
    world.crash(leader);
    for at in (0..3).filter(|at| *at != leader) {
        world.with_replica(at, |replica, now| replica.handle_peer_down(now, node(leader)));
    }
    let took = world.run_until(Duration::from_secs(10), World::is_led).expect("a follower is elected");
    assert_eq!(world.timeline.result(), Ok(()), "seed {seed}");
    took
}
