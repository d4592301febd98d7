//! A run in which only some nodes start with empty disks, with any number of seed addresses.
//!
//! The rules for founding say exactly whether one of these nodes founds a cluster, which one, and when. The other
//! nodes start later, or they have a cluster behind a partition. In the end, all must be in one cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{ClusterId, Instant, Seed};
use gritmesh_testkit::{SimulatedWorld, pick};

use crate::Effect;
use crate::testing::world::{NAME, World, address, millis};

/// How long a node may need to notice that it may found a cluster. It looks up a host name only once a second.
const NOTICED: Duration = Duration::from_secs(2);

/// # Panics
/// If a cluster is founded against the rules or not at all, or the nodes do not agree afterwards.
pub(super) fn play(seed: u64) {
    let mut rng = Seed::from_number(seed).child("founding of a cluster").rng();
    let mut world = World::observed(seed);
    let size = 2 + rng.below(5) as u16;
    world.options.expect = size.into();
    let mut numbers: Vec<u16> = (1..=size).collect();
    rng.shuffle(&mut numbers);
    // Without seed nodes, the only seed address is the host name.
    let seeds = numbers[..rng.below(u64::from(size) + 1) as usize].to_vec();
    let addresses: Vec<String> =
        if seeds.is_empty() { vec![NAME.to_owned()] } else { seeds.iter().copied().map(address).collect() };
    rng.shuffle(&mut numbers);
    let (present, absent) = numbers.split_at(1 + rng.below(size.into()) as usize);

    let (mut starts, mut now) = (BTreeMap::new(), world.timeline.now);
    for number in present {
        now += millis(pick(&mut rng, &[0, 10, 400, 2_000]));
        starts.insert(*number, now);
    }
    let expected = expected_founder(&world, &seeds, &starts);
    if expected.is_none() && rng.chance(0.5) {
        world.partition(absent);
        absent.iter().for_each(|it| world.launch(*it, addresses.clone(), 1, Some(ClusterId([1; 16]))));
    }
    for number in present {
        world.advance(starts[number] - world.timeline.now);
        world.launch(*number, addresses.clone(), 1, None);
    }
    world.advance(world.options.found_after + NOTICED);
    let founders = founders(&world);
    let is_right = match (&founders[..], expected) {
        ([(founder, at)], Some((number, due))) => *founder == number && (due..=due + NOTICED).contains(at),
        (all, _) => all.is_empty() && expected.is_none(),
    };
    assert!(is_right, "{founders:?} found a cluster, not {expected:?}; seeds {seeds:?}, starts {starts:?}");

    world.heal();
    for number in absent {
        if !world.nodes.contains_key(&World::id(*number)) {
            world.launch(*number, addresses.clone(), 1, None);
        }
    }
    world.expect_within(Duration::from_secs(30), |world| world.agree(size.into()));
}

/// The node that must found a cluster, and the earliest time. `starts` has the nodes that can reach each other.
fn expected_founder(world: &World, seeds: &[u16], starts: &BTreeMap<u16, Instant>) -> Option<(u16, Instant)> {
    let found_after = world.options.found_after;
    let Some(first) = seeds.first() else {
        let last = *starts.values().max()?;
        return (starts.len() == world.options.expect).then_some((1, last + found_after));
    };
    let mut times: Vec<Instant> = seeds.iter().filter_map(|seed| starts.get(seed).copied()).collect();
    times.sort_unstable();
    let by_majority = (*starts.get(first)? + found_after).max(*times.get(seeds.len() / 2)?);
    Some((*first, times.get(seeds.len() - 1).map_or(by_majority, |by_all| by_majority.min(*by_all))))
}

/// The nodes that have begun to found a cluster, and when.
fn founders(world: &World) -> Vec<(u16, Instant)> {
    let effects = world.nodes.values().flat_map(|node| node.effects.iter().map(|entry| (node.number, entry)));
    effects
        .filter(|(_, (_, effect))| matches!(effect, Effect::PersistCluster { founded: true, .. }))
        .map(|(number, (at, _))| (number, *at))
        .collect()
}
