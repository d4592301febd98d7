//! Tests of replicas in a simulation with faults.

mod bytes;
mod election;
mod exchange;
mod hibernation;
mod quarantine;
mod transfer;

use std::time::Duration;

use gritmesh_testkit::SimulatedWorld;

use super::world::calm::{simulate_calm, simulate_leaving_leader};
use super::world::idle::simulate_idle;
use super::world::life::{latency_of, play, play_distant, simulate};
use super::world::outdated::simulate_outdated_voter;
use super::world::{Plan, World};
use super::{ReplicaId, ReplicaLimits, ReplicaOptions, Role};
use crate::sabotage::ShardingSabotage;

/// Number of seeds in a test run. The environment variable `REPLICA_SEEDS` overrides it.
const SEEDS: u64 = 300;

/// The tests must detect a deliberate bug within this many seeds.
const SEEDS_TO_CATCH: u64 = 200;

#[test]
fn no_seed_violates_a_rule() {
    let seeds = std::env::var("REPLICA_SEEDS").map_or(SEEDS, |it| it.parse().unwrap());
    let (mut acknowledged, mut snapshots, mut removed, mut leaders) = (0, 0, 0, 0);
    for seed in 0..seeds {
        let world = simulate(seed, Plan { latency: latency_of(seed), ..Plan::default() });
        assert_eq!(world.timeline.violations, Vec::<String>::new(), "seed {seed}: {}", world.describe());
        acknowledged += world.seen.acknowledged.len() as u64;
        snapshots += world.seen.snapshots;
        removed += world.seen.removed;
        leaders += world.seen.leaders.len() as u64;
    }
    println!(
        "{acknowledged} acknowledged, {snapshots} snapshots fetched, {removed} removed, {leaders} terms"
    );
    assert!(acknowledged > 100 * seeds && leaders > 3 * seeds, "the simulation commits and elects enough");
    assert!(
        snapshots as u64 > seeds && removed as u64 > seeds / 2,
        "the simulation fetches snapshots and removes replicas often enough"
    );
}

#[test]
fn distant_replicas_keep_the_rules() {
    (0..20).for_each(|seed| assert_eq!(play_distant(seed), Ok(()), "seed {seed}"));
}

/// Regression test: removed voters elected a voter that had forgotten its commit index in a crash.
#[test]
fn a_voter_with_an_outdated_configuration_is_not_elected() {
    for seed in 0..100 {
        let world = simulate_outdated_voter(seed);
        assert_eq!(world.timeline.result(), Ok(()), "seed {seed}: {}", world.describe());
    }
}

#[test]
fn a_shard_works_while_a_majority_is_intact() {
    for seed in 0..50 {
        let world = simulate_calm(seed);
        assert_eq!(world.timeline.result(), Ok(()), "seed {seed}: {}", world.describe());
    }
}

#[test]
fn a_hibernating_shard_handles_any_single_request_or_fault() {
    for seed in 0..50 {
        let world = simulate_idle(seed);
        assert_eq!(world.timeline.result(), Ok(()), "seed {seed}: {}", world.describe());
    }
}

/// Regression test: a leaving leader repeated its transfer to a successor that had died.
#[test]
fn a_leaving_leader_replaces_a_successor_that_dies() {
    for seed in 0..20 {
        let world = simulate_leaving_leader(seed);
        assert_eq!(world.timeline.result(), Ok(()), "seed {seed}: {}", world.describe());
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let run = |seed| simulate(seed, Plan::default()).describe();
    assert_eq!(run(11), run(11));
    assert_ne!(run(11), run(12));
}

/// The first seed for which the simulation finds an error, and the error.
fn caught(plan: &Plan) -> (u64, String) {
    let wrong = |seed| Some((seed, simulate(seed, plan.clone()).timeline.violations.first()?.clone()));
    (0..SEEDS_TO_CATCH).find_map(wrong).expect("the bug is detected")
}

#[test]
fn a_disk_that_does_not_sync_is_detected() {
    let (seed, wrong) = caught(&Plan { lying_disk: true, ..Plan::default() });
    println!("seed {seed}: {wrong}");
}

/// One follower has not heard from the leader for a long time, and the other one restarts. Then the two are
/// connected, while the leader is isolated but still holds its lease. They must not elect another leader
/// before the lease ends.
fn restart_during_lease(seed: u64, sabotage: ShardingSabotage) -> Vec<String> {
    let mut world =
        three(seed, ReplicaOptions { sabotage, ..ReplicaOptions::default() }, ReplicaLimits::default());
    let leader = world.leader().expect("the shard has a leader");
    let (cut_off, restarted) = ((leader + 1) % 3, (leader + 2) % 3);
    world.isolate(cut_off, true);
    world.advance(Duration::from_millis(1_500 + seed * 13));
    world.crash(restarted);
    world.isolate(leader, true);
    world.isolate(cut_off, false);
    world.restart(restarted);
    world.advance(Duration::from_secs(3));
    let go_on = world.is_led() && world.leader() != Some(leader);
    let is_caught = !world.timeline.violations.is_empty();
    assert!(go_on || is_caught, "the two elect a leader after the lease has ended");
    world.timeline.violations
}

#[test]
fn a_promise_forgotten_in_a_restart_is_detected() {
    let seeds = 0..50;
    assert!(seeds.clone().all(|seed| restart_during_lease(seed, ShardingSabotage::None).is_empty()));
    let wrong = seeds.flat_map(|seed| restart_during_lease(seed, ShardingSabotage::VoteAfterRestart)).next();
    assert!(wrong.expect("the bug is detected").contains("lease"));
}

/// One follower no longer hears from the leader and asks the other follower for its vote. The other follower
/// still hears from the leader, and must refuse.
fn request_vote_during_lease(seed: u64, sabotage: ShardingSabotage) -> Vec<String> {
    let mut world =
        three(seed, ReplicaOptions { sabotage, ..ReplicaOptions::default() }, ReplicaLimits::default());
    let leader = world.leader().expect("the shard has a leader");
    let cut_off = (leader + 1) % 3;
    world.cut_link(leader, cut_off, true);
    world.cut_link(cut_off, leader, true);
    world.advance(Duration::from_secs(3));
    world.timeline.violations
}

#[test]
fn a_follower_without_promises_is_detected() {
    let seeds = 0..50;
    assert!(seeds.clone().all(|seed| request_vote_during_lease(seed, ShardingSabotage::None).is_empty()));
    let wrong =
        seeds.flat_map(|seed| request_vote_during_lease(seed, ShardingSabotage::PromiseNothing)).next();
    assert!(wrong.expect("the bug is detected").contains("lease"));
}

#[test]
fn a_lease_that_is_too_long_is_detected() {
    let options = ReplicaOptions { sabotage: ShardingSabotage::LeaseTooLong, ..Plan::default().options };
    let (seed, wrong) = caught(&Plan { options, ..Plan::default() });
    println!("seed {seed}: {wrong}");
    assert!(wrong.contains("lease"), "{wrong}");
}

/// A shard with three replicas, in a simulation without faults.
fn three(seed: u64, options: ReplicaOptions, limits: ReplicaLimits) -> World {
    let plan = Plan { options, limits, chaos: false, proposals: false, loss: 0.0, ..Plan::default() };
    let mut world = World::new(seed, 4, plan);
    world.target = vec![0, 1, 2];
    world.run_until(Duration::from_secs(5), World::is_settled).expect("the shard grows");
    // Until the other nodes know the new configuration, an election needs the first node's vote. So wait.
    world.advance(Duration::from_millis(50));
    world
}

#[test]
fn a_shard_grows_quickly_and_works_without_its_first_node() {
    let mut world = three(1, ReplicaOptions::default(), Plan::default().limits);
    world.target = vec![1, 2, 3];
    let took = world.run_until(Duration::from_secs(5), World::is_settled).expect("the shard moves");
    assert!(took < Duration::from_secs(2), "{took:?}");
    assert!(world.replica(0).is_none());
    assert!(world.run_until(Duration::from_secs(1), World::is_led).is_some());
}

/// Regression test: a living voter was removed and a dead one stayed, so the shard had no majority any more.
#[test]
fn a_voter_stays_while_the_others_have_no_answering_majority() {
    let mut world = three(1, ReplicaOptions::default(), Plan::default().limits);
    assert_eq!(world.leader(), Some(0));
    world.isolate(2, true);
    world.advance(Duration::from_secs(2));
    world.target = vec![0, 2];
    world.advance(Duration::from_secs(5));
    assert!(world.is_led(), "{}", world.describe());
    world.heal();
    world.run_until(Duration::from_secs(5), World::is_settled).expect("the voter is removed later");
}

#[test]
fn a_silent_learner_does_not_become_the_second_voter() {
    let mut world = World::new(1, 3, Plan { chaos: false, proposals: false, loss: 0.0, ..Plan::default() });
    // The first learner catches up, and waits for the second one.
    world.isolate(2, true);
    world.target = vec![0, 1, 2];
    world.advance(Duration::from_secs(3));
    world.isolate(1, true);
    world.advance(Duration::from_secs(2));
    world.target = vec![0, 1];
    world.advance(Duration::from_secs(5));
    assert!(world.is_led(), "{}", world.describe());
    world.heal();
    world.run_until(Duration::from_secs(5), World::is_settled).expect("the learner is promoted later");
}

#[test]
fn a_leadership_transfer_takes_a_few_round_trips() {
    let mut world = three(2, ReplicaOptions::default(), Plan::default().limits);
    let leader = world.leader().expect("the shard has a leader");
    let next = (leader + 1) % 3;
    world.with_replica(leader, |replica, now| replica.transfer(now, super::world::node(next))).unwrap();
    assert_eq!(world.replica(leader).unwrap().lease(), None, "the lease ends immediately");
    let took =
        world.run_until(Duration::from_secs(1), |world| world.leader() == Some(next) && world.is_led());
    assert!(took.expect("the other replica leads") < Duration::from_millis(100), "{took:?}");
    assert!(matches!(world.replica(leader).unwrap().status().role, Role::Follower { .. }));
}

#[test]
fn a_leader_requests_no_lease_during_a_transfer() {
    let mut world = three(2, ReplicaOptions::default(), Plan::default().limits);
    let leader = world.leader().expect("the shard has a leader");
    let next = (leader + 1) % 3;
    world.isolate(next, true);
    world.with_replica(leader, |replica, now| replica.transfer(now, super::world::node(next))).unwrap();
    let before = world.seen.messages;
    for _ in 0..100 {
        world.with_replica(leader, |replica, now| replica.request_lease(now));
        world.advance(Duration::from_millis(2));
    }
    let sent = world.seen.messages - before;
    assert!(sent < 50, "{sent} messages within 200 ms");
}

/// A simulation in which the leader has just offered a snapshot to a follower, which fetches it within `fetch`.
/// Also returns the numbers of the leader and the follower.
fn with_offered_snapshot(fetch: Duration) -> (World, usize, usize) {
    let limits = ReplicaLimits { cut_entries: 1, ..Plan::default().limits };
    let mut world = three(2, ReplicaOptions::default(), limits);
    world.plan.fetch = fetch;
    let leader = world.leader().expect("the shard has a leader");
    let behind = (leader + 1) % 3;
    world.isolate(behind, true);
    for _ in 0..400 {
        world.propose(leader);
        world.advance(Duration::from_millis(5));
    }
    world.heal();
    let is_offered = |world: &World| offered(world, leader).is_some();
    world.run_until(Duration::from_secs(5), is_offered).expect("a snapshot is offered");
    (world, leader, behind)
}

/// The index of the snapshot that a leader offers.
fn offered(world: &World, leader: usize) -> Option<u64> {
    world.replica(leader)?.consensus.log().offered().map(|meta| meta.index)
}

#[test]
fn a_withdrawn_snapshot_is_no_longer_offered() {
    let (mut world, leader, _) = with_offered_snapshot(Plan::default().fetch);
    world.with_replica(leader, |replica, _| replica.withdraw_offer_unless(|_| true));
    assert!(offered(&world, leader).is_some());
    world.with_replica(leader, |replica, _| replica.withdraw_offer_unless(|_| false));
    assert_eq!(offered(&world, leader), None);
    let has_caught_up = |world: &World| world.seen.snapshots > 0 && world.is_settled();
    world.run_until(Duration::from_secs(5), has_caught_up).expect("another snapshot is offered and fetched");
}

#[test]
fn the_same_snapshot_is_offered_until_it_is_fetched() {
    let (mut world, leader, behind) = with_offered_snapshot(Plan::default().fetch);
    let first = offered(&world, leader);
    world.isolate(behind, true);
    for _ in 0..100 {
        world.propose(leader);
        world.advance(Duration::from_millis(100));
        assert_eq!(
            offered(&world, leader),
            first,
            "with another snapshot the follower would have to start again"
        );
    }
    world.heal();
    world.run_until(Duration::from_secs(5), World::is_settled).expect("the snapshot is fetched");
    world.advance(Duration::from_secs(1));
    assert_eq!(offered(&world, leader), None, "no follower needs it");
}

#[test]
fn a_follower_needs_its_snapshot_also_while_the_offer_is_repeated() {
    // The follower would need days, so it fetches during the whole test.
    let (mut world, leader, behind) = with_offered_snapshot(Duration::from_secs(1_000_000));
    let needs_snapshot = |world: &World| {
        let followers = world.replica(leader).expect("the leader runs").status().followers;
        let behind = super::world::node(behind);
        followers.iter().any(|follower| follower.node == behind && follower.needs_snapshot)
    };
    for _ in 0..500 {
        assert!(needs_snapshot(&world), "{}", world.describe());
        world.advance(Duration::from_millis(10));
    }
}

#[test]
fn a_leadership_transfer_works_with_high_latency() {
    let latency = Duration::from_millis(140);
    for seed in 0..20 {
        let plan = Plan { chaos: false, proposals: false, loss: 0.0, latency, ..Plan::default() };
        let mut world = World::new(seed, 3, plan);
        world.target = vec![0, 1, 2];
        world.run_until(Duration::from_secs(20), World::is_settled).expect("the shard grows");
        world.advance(Duration::from_secs(1));
        world.rebalances = false;
        let leader = world.leader().expect("the shard has a leader");
        let (next, terms) = ((leader + 1) % 3, world.seen.leaders.len());
        world.with_replica(leader, |replica, now| replica.transfer(now, super::world::node(next))).unwrap();
        let took = world.run_until(Duration::from_secs(5), |world| world.leader() == Some(next));
        let took = took.unwrap_or_else(|| panic!("seed {seed}: {}", world.describe()));
        // A transfer takes three one-way trips: the message that ends the old leadership, the vote request
        // and its answer.
        assert!(took < 4 * latency, "seed {seed}: {took:?}");
        assert_eq!(world.seen.leaders.len(), terms + 1, "seed {seed}: no other replica is elected");
    }
}

#[test]
fn an_isolated_leader_is_replaced_and_causes_no_election_when_it_returns() {
    let mut world = three(3, ReplicaOptions::default(), Plan::default().limits);
    let old = world.leader().expect("the shard has a leader");
    world.isolate(old, true);
    let is_replaced = |world: &World| world.leader().is_some_and(|at| at != old) && world.is_led();
    let took = world.run_until(Duration::from_secs(5), is_replaced).expect("another replica leads");
    assert!(took < Duration::from_millis(2_500), "{took:?}");
    assert_eq!(world.replica(old).unwrap().lease(), None);
    world.advance(Duration::from_secs(3));
    let terms = world.seen.leaders.len();
    world.heal();
    world.advance(Duration::from_secs(3));
    assert_eq!(world.seen.leaders.len(), terms);
}

#[test]
fn commits_per_second_without_a_disk() {
    let plan = Plan { lying_disk: true, ..Plan::default() };
    let mut world = three(4, plan.options.clone(), plan.limits);
    world.plan = Plan { chaos: false, loss: 0.0, proposals: false, ..plan };
    let leader = world.leader().expect("the shard has a leader");
    let (commands, together) = (20_000, 64);
    #[expect(clippy::disallowed_methods, reason = "this measures, and decides nothing")]
    let start = std::time::Instant::now();
    for _ in 0..commands / together {
        for _ in 0..together {
            assert!(world.with_replica_only(leader, |replica| replica.propose(vec![7; 264])).is_ok());
        }
        world.advance(Duration::from_millis(5));
    }
    let took = start.elapsed();
    let rate = f64::from(commands) / took.as_secs_f64();
    println!(
        "{rate:.0} commits/s of three replicas, {together} at a time, including the cost of the simulation"
    );
}

#[test]
fn the_last_voter_learns_from_removed_replicas_that_it_is_alone() {
    for seed in 0..60 {
        let mut world = World::new(seed, 3, Plan { chaos: false, proposals: false, ..Plan::default() });
        world.target = vec![0, 1, 2];
        world.run_until(Duration::from_secs(10), World::is_settled).expect("the shard grows");
        world.target = vec![0];
        let are_gone = |world: &World| [1, 2].iter().all(|at| world.replica(*at).is_none());
        world.run_until(Duration::from_secs(10), are_gone).expect("the others are removed");
        // The crash may lose unsynced writes, including the record that the last entry is committed.
        world.crash(0);
        world.restart(0);
        let led = world.run_until(Duration::from_secs(5), World::is_led);
        assert!(led.is_some(), "seed {seed}: {}", world.describe());
        assert_eq!(world.timeline.violations, Vec::<String>::new(), "seed {seed}");
    }
}

/// A replica is added, and its node crashes before the replica knows any member. No leader contacts it again,
/// so it must remove itself.
#[test]
fn a_new_replica_without_contact_removes_itself() {
    let mut found = 0;
    for seed in 0..40 {
        let mut world = three(seed, ReplicaOptions::default(), ReplicaLimits::default());
        world.target = vec![0, 1, 3];
        let called = (0..20_000).any(|_| {
            world.advance(Duration::from_micros(100));
            world.replica(3).is_some()
        });
        assert!(called, "seed {seed}");
        world.advance(Duration::from_millis(seed % 5));
        world.target = vec![0, 1, 2];
        world.crash(3);
        world.isolate(3, true);
        world.restart(3);
        let is_blank = world.replica(3).is_some_and(|replica| replica.tombstone().replica == ReplicaId(0));
        if is_blank {
            found += 1;
            let gone = world.run_until(Duration::from_secs(20), |world| world.replica(3).is_none());
            assert!(gone.is_some(), "seed {seed}: {}", world.describe());
            // If the node is added again, its replica starts empty.
            world.isolate(3, false);
            world.target = vec![0, 1, 3];
            assert!(world.run_until(Duration::from_secs(10), World::is_settled).is_some(), "seed {seed}");
        }
    }
    assert!(found > 0, "no node crashed before its replica knew a member");
}

/// A removed replica knows only former replicas of the other nodes. Their current replicas have ids that it
/// does not know.
#[test]
fn a_removed_replica_that_knows_only_former_replicas_learns_of_its_removal() {
    for seed in 0..10 {
        let mut world = three(seed, ReplicaOptions::default(), ReplicaLimits::default());
        world.isolate(2, true);
        for target in [vec![0, 1, 3], vec![0, 3], vec![3], vec![0, 1, 3]] {
            world.target = target;
            let settled = world.run_until(Duration::from_secs(20), World::is_settled);
            assert!(settled.is_some(), "seed {seed}: {}", world.describe());
        }
        assert!(world.replica(2).is_some(), "seed {seed}");
        world.isolate(2, false);
        let gone = world.run_until(Duration::from_secs(20), |world| world.replica(2).is_none());
        assert!(gone.is_some(), "seed {seed}: {}", world.describe());
    }
}

/// A member knows only former replicas of the other nodes. It must not conclude that it was removed itself.
#[test]
fn a_member_that_knows_only_former_replicas_stays_a_member() {
    for seed in 0..10 {
        let mut world = three(seed, ReplicaOptions::default(), ReplicaLimits::default());
        world.isolate(2, true);
        for target in [vec![0, 2, 3], vec![3, 2, 1], vec![1, 2, 0]] {
            world.target = target;
            let moved = world.run_until(Duration::from_secs(20), World::has_target_members);
            assert!(moved.is_some(), "seed {seed}: {}", world.describe());
        }
        let id = world.replica(2).expect("the node has a replica").id();
        world.isolate(2, false);
        let settled = world.run_until(Duration::from_secs(20), World::is_settled);
        assert!(settled.is_some(), "seed {seed}: {}", world.describe());
        assert_eq!(world.replica(2).expect("the node has a replica").id(), id, "seed {seed}");
    }
}

/// No node that the removed replica knows still holds the shard. It learns from the shard table which nodes
/// do.
#[test]
fn a_replica_also_asks_the_nodes_of_the_shard_table() {
    let mut world = three(1, ReplicaOptions::default(), ReplicaLimits::default());
    world.isolate(2, true);
    for target in [vec![0, 1, 3], vec![3]] {
        world.target = target;
        world.run_until(Duration::from_secs(20), World::is_settled).expect("the shard moves");
    }
    let are_gone = |world: &World| [0, 1].iter().all(|at| world.replica(*at).is_none());
    world.run_until(Duration::from_secs(20), are_gone).expect("the others are removed");
    world.isolate(2, false);
    world.advance(Duration::from_secs(20));
    assert!(world.replica(2).is_some(), "the replica knows no node that holds the shard");
    world.with_replica(2, |replica, _| replica.set_holders(&[super::world::node(3)]));
    let gone = world.run_until(Duration::from_secs(20), |world| world.replica(2).is_none());
    assert!(gone.is_some(), "{}", world.describe());
}

/// Regression test for a bug in the simulation: with this seed, a node let a new replica join before the old
/// one was deleted from its disk.
#[test]
fn a_node_that_is_added_again_immediately_answers_only_for_its_new_replica() {
    assert_eq!(play(11_501_700_501_472_331_860), Ok(()));
}

/// Regression test for a bug in the check of new voters: with this seed, the check mistook a new leader's first
/// entry for the promotion, which was 800 entries earlier.
#[test]
fn a_promotion_is_committed_by_the_next_leader() {
    assert_eq!(play(16_205_260_212_244_443_733), Ok(()));
}

/// Regression test for a bug in the simulation: with this seed, it began a transfer while the leader was stalled.
#[test]
fn the_last_transfer_waits_for_the_end_of_a_stall() {
    assert_eq!(play(12_076_890_906_924_037_746), Ok(()));
}

/// Regression test for a bug in the simulation: with this seed, a snapshot had a batch but lacked earlier ones.
#[test]
fn a_snapshot_just_after_a_stall_has_all_earlier_batches() {
    assert_eq!(play(10_130_719_459_701_879_592), Ok(()));
}

/// When another replica reports a removal, the removed replica also learns which entry proves it. The removed
/// replica can pass this entry on to a candidate, even if the reporting replica has lost its records since.
#[test]
fn a_removed_replica_names_the_entry_that_removed_it() {
    for seed in [6_612_002_765_330_608_803, 5_337_344_853_677_395_560] {
        assert_eq!(play(seed), Ok(()), "seed {seed}");
    }
}
