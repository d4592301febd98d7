//! A run in which a voter restarts with an outdated configuration, and meets only former voters.
//!
//! This scenario needs four faults in the right order, so random faults almost never cause it. The usual checks apply.

use std::time::Duration;

use gritmesh_testkit::SimulatedWorld;

use super::recovery::recover;
use super::{Plan, World};
use crate::replica::Replica;

/// Changes the voters of a shard. One voter has these changes in its log, but restarts before it has applied them.
/// It must not be elected by the old voters, because the new ones have committed more commands since.
pub(in crate::replica) fn simulate_outdated_voter(seed: u64) -> World {
    let (first, outdated, added) = (0, 1, 4);
    let mut world =
        World::new(seed, 5, Plan { chaos: false, proposals: false, loss: 0.0, ..Plan::default() });
    let voters = 2 + world.rng.below(3) as usize;
    // With an even number of voters, one voter gets a bad disk. Its quarantine lets half of the voters elect a leader.
    world.plan.bad_disk = voters.is_multiple_of(2).then_some(first);
    world.target = (0..voters).collect();
    wait_for(&mut world, "the shard did not grow", |world| world.is_settled() && world.all_know_members());
    world.flush();
    let older = world.image(outdated);

    // With only two voters, the voter is not isolated, because a configuration change needs both acknowledgements.
    world.isolate(outdated, voters > 2);
    // The isolated voter later gets all that it has missed in one batch. Commands may begin and end that batch.
    let mut rng = world.seed.child("missed commands").rng();
    let mut propose_some = |world: &mut World| {
        let commands = if voters > 2 { rng.below(3) } else { 0 };
        for _ in 0..commands {
            world.propose(first);
        }
    };
    propose_some(&mut world);
    world.target = vec![first, outdated, added];
    wait_for(&mut world, "the voters did not change", World::has_target_members);
    // The removed voters do not learn that their removal is committed.
    (2..voters).for_each(|removed| world.isolate(removed, true));
    propose_some(&mut world);
    world.isolate(outdated, false);
    wait_for(&mut world, "a voter did not catch up", |world| has_log_of(world, outdated, first));
    if !world.timeline.violations.is_empty() {
        return world;
    }
    for other in [first, added] {
        world.cut_link(outdated, other, true);
        world.cut_link(other, outdated, true);
    }
    if voters == 2 {
        world.lose_state(outdated, &older);
    } else {
        world.crash(outdated);
        world.restart(outdated);
    }

    world.propose(first);
    world.advance(Duration::from_millis(50));
    if let Some(bad) = world.plan.bad_disk {
        world.damage(bad);
    }
    // The outdated voter now reaches the removed voters and the damaged one, but no intact current voter.
    let is_old = |at: usize| at != added && (at != first || voters.is_multiple_of(2));
    for (from, to) in (0..5).flat_map(|from| (0..5).map(move |to| (from, to))) {
        world.isolate(from, false);
        world.cut_link(from, to, is_old(from) != is_old(to));
    }
    world.advance(Duration::from_secs(2));
    recover(&mut world);
    world
}

/// Whether a replica's durable log is as long as that of another one.
fn has_log_of(world: &World, at: usize, other: usize) -> bool {
    let last = |at: usize| world.replica(at).map(|replica| replica.consensus.log().last());
    last(at) == last(other) && world.replica(at).is_some_and(Replica::is_persisted)
}

/// Runs until a condition holds. Each step is shorter than a disk sync, so the run stops before another sync ends.
fn wait_for(world: &mut World, otherwise: &str, holds: impl Fn(&World) -> bool) {
    let has_held = (0..10_000).any(|_| {
        world.advance(Duration::from_micros(900));
        holds(world)
    });
    world.timeline.demand(has_held, || otherwise.into());
}
