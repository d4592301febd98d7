//! Complete runs of the simulation: a shard gets more replicas, survives random faults and recovers.

use std::time::Duration;

use gritmesh_testkit::SimulatedWorld;

use super::calm::{simulate_calm, simulate_leaving_leader};
use super::idle::simulate_idle;
use super::outdated::simulate_outdated_voter;
use super::recovery::recover;
use super::{Plan, World};
use crate::replica::ReplicaLimits;

/// The greatest latency of one direction of a link at which a shard must make progress.
const LIVE_LATENCY_MAX: Duration = Duration::from_millis(90);

/// The greatest latency of one direction of a link during faults. A round trip can then take as long as the election
/// timeout, so that no leader can hold a lease.
const LATENCY_MAX: Duration = Duration::from_millis(300);

/// Maximum additional latency of messages, by seed. Half of the seeds simulate a local network.
pub(in crate::replica) fn latency_of(seed: u64) -> Duration {
    [Duration::ZERO, Duration::ZERO, Duration::from_millis(20), LIVE_LATENCY_MAX][(seed % 4) as usize]
}

/// Simulates one shard on five nodes.
///
/// # Errors
/// Describes the violation: two leaders in one term, two leases at once, a lost acknowledged command, or replicas
/// that do not converge.
pub fn play(seed: u64) -> Result<(), String> {
    let mut world = simulate_drawn(seed, latency_of(seed), None);
    if world.timeline.violations.is_empty() {
        match digit(seed, 10, 4) {
            1 => world = simulate_outdated_voter(seed),
            2 => world = simulate_calm(seed),
            3 => world = simulate_leaving_leader(seed),
            _ => world = simulate_idle(seed),
        }
    }
    world.timeline.result().map_err(|wrong| format!("{wrong}; {}", world.describe()))
}

/// Simulates one shard on five nodes whose links take up to 300 ms in each direction during the faults.
///
/// # Errors
/// Describes the violation, as [`play`] does.
pub fn play_distant(seed: u64) -> Result<(), String> {
    let world = simulate_drawn(seed, LIVE_LATENCY_MAX, Some(LATENCY_MAX));
    world.timeline.result().map_err(|wrong| format!("{wrong}; {}", world.describe()))
}

/// A number below `of`, which follows from the seed's hexadecimal digits from `place` on.
const fn digit(seed: u64, place: u32, of: u64) -> u64 {
    (seed >> (4 * place)) % of
}

/// Simulates a shard with the limits and faults that the seed draws.
fn simulate_drawn(seed: u64, latency: Duration, latency_in_chaos: Option<Duration>) -> World {
    let draw = |place: u32, of: u64| digit(seed, place, of);
    let kept_entries = [40, 40, 1000][draw(1, 3) as usize];
    let limits = ReplicaLimits { kept_entries, ..Plan::default().limits };
    let is_narrow = draw(6, 3) == 2;
    let limits = match is_narrow {
        // With these limits a follower needs many messages to catch up.
        true => ReplicaLimits { message_bytes: 500, inflight: 2, caught_up_entries: 40, ..limits },
        false => limits,
    };
    let floods = draw(12, 3) == 1;
    let limits = match floods && latency.is_zero() && !is_narrow {
        // A short log makes a replica need a snapshot after a short absence.
        true => ReplicaLimits { kept_entries: 10, cut_entries: 3, committed_bytes: 100, ..limits },
        false => limits,
    };
    let hibernates = draw(14, 3) == 1;
    let hibernate_after = if hibernates { Duration::from_millis(200) } else { limits.hibernate_after };
    let limits = ReplicaLimits { hibernate_after, ..limits };
    let plan = Plan {
        floods,
        full_disks: seed % 5 == 4,
        wakes: hibernates,
        // Bursts are smaller with small messages, a short log or a high latency. Otherwise no follower could catch up.
        burst: match (is_narrow, latency > Duration::ZERO) {
            (true, true) => 1,
            (false, false) if limits.kept_entries >= 1000 => 20,
            _ => 3,
        },
        limits,
        latency,
        latency_in_chaos,
        // A follower falls many entries behind during a fetch of one second, and the log must still have them
        // afterwards. So only runs with a high `kept_entries` have such slow fetches.
        fetch: match is_narrow && kept_entries >= 1000 {
            true => Duration::from_secs(1),
            false => Plan::default().fetch,
        },
        drift_ppm: [500, 4_500][draw(2, 2) as usize],
        bad_disk: (draw(3, 3) == 0).then(|| draw(4, 5) as usize),
        idles: hibernates || draw(8, 3) == 1,
        ..Plan::default()
    };
    // Some runs have faults from the start, so that the sole voter can crash while the first other replicas
    // join. A bad disk would make the shard unrecoverable then.
    let is_young = plan.bad_disk.is_none() && draw(5, 3) == 0;
    let mut world = if is_young { simulate_from_bootstrap(seed, plan) } else { simulate(seed, plan) };
    if world.timeline.violations.is_empty() {
        check_transfer(&mut world);
    }
    world
}

/// Lets the shard grow to three replicas, causes faults, and checks that it recovers.
pub(in crate::replica) fn simulate(seed: u64, plan: Plan) -> World {
    let mut world = World::new(seed, 5, Plan { chaos: false, ..plan });
    world.target = vec![0, 1, 2];
    let has_grown = world.run_until(Duration::from_secs(20), World::has_target_members).is_some();
    world.timeline.demand(has_grown, || "the shard did not grow".into());
    // Until all members know the new configuration, they need the first node's vote for an election. That
    // node's disk may be the one that damages records, so faults begin only after all members know it.
    let all_know = world.run_until(Duration::from_secs(10), World::all_know_members).is_some();
    world.timeline.demand(all_know, || "not all members know the new configuration".into());
    // The members must also have the new configuration on disk.
    world.flush();
    world.plan.chaos = true;
    world.advance(Duration::from_secs(6));
    recover(&mut world);
    world
}

/// Lets a shard grow to three replicas while faults occur from the start, and checks that it recovers.
fn simulate_from_bootstrap(seed: u64, plan: Plan) -> World {
    let mut world = World::new(seed, 5, plan);
    world.target = vec![0, 1, 2];
    world.advance(Duration::from_secs(4));
    recover(&mut world);
    world
}

/// Checks that the leader can transfer leadership after all faults have ended, with any latency.
fn check_transfer(world: &mut World) {
    world.rebalances = false;
    world.advance(Duration::from_secs(1));
    // A stalled node gets its postponed events only at the planned end of the stall, even if all faults were
    // ended earlier. The leader may be silent until then, so wait until all voters follow it.
    let is_followed = |world: &World| {
        let leader = world.leader().map(super::node);
        // A voter in quarantine has no running replica, so it is skipped.
        world.target.iter().filter_map(|at| world.replica(*at)).all(|it| it.status().leader == leader)
    };
    world.run_until(Duration::from_secs(3), is_followed);
    let Some(leader) = world.leader() else { return };
    let Some(next) = world.target.iter().copied().find(|at| *at != leader) else { return };
    let begun = world.with_replica(leader, |replica, now| replica.transfer(now, super::node(next)));
    let patience = Duration::from_millis(100) + 5 * world.plan.latency;
    let has_moved = |world: &World| world.leader() == Some(next);
    let is_done = begun.is_err() || world.run_until(patience, has_moved).is_some();
    world.timeline.demand(is_done, || {
        format!("node {leader} did not transfer leadership to {next} within {patience:?}")
    });
}
