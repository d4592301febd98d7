//! Cases of when a node dials its seed addresses, and what it learns from the dials.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use gritmesh_runtime::admission::{Hello, Refusal};
use gritmesh_runtime::{ClusterId, Instant, LossReason, NodeInfo, Rng, Seed};
use gritmesh_testkit::pick;

use super::bench::{Bench, CLUSTER, dialled, draw, hello, observation, quiet};
use crate::identity::Identity;
use crate::message::Member as SwimMember;
use crate::testing::info;
use crate::testing::world::{NAME, address, millis};
use crate::{Effect, Event, Fatal, MemberState, Options, Start};

cases! {
    a_seed_that_only_resembles_the_own_address_is_still_dialled,
    an_address_is_dialled_with_growing_pauses_whenever_it_is_not_connected,
    the_address_of_a_dead_seed_is_dialled_more_often_than_a_founder_waits,
    every_dead_seed_is_dialled_until_a_node_starts_there,
    a_name_is_looked_up_often_without_members_or_after_a_failure_and_rarely_otherwise,
    the_addresses_of_a_name_are_dialled_unless_they_are_connected_or_long_gone,
    a_node_that_learns_its_own_address_stops_dialling_it_and_founds_if_it_is_first,
    a_seed_that_leads_back_neither_blocks_the_founder_nor_votes,
    a_later_incarnation_is_searched_for_at_most_once_a_second_until_it_is_found,
    refusals_as_a_duplicate_do_not_add_up_across_a_stall_or_a_long_pause,
    dials_that_fail_locally_prove_no_death,
}

fn dials(text: &str) -> impl Fn(&[Effect]) -> bool {
    move |effects: &[Effect]| dialled(effects).contains(&text)
}

fn founds(effects: &[Effect]) -> bool {
    effects.iter().any(|effect| matches!(effect, Effect::PersistCluster { founded: true, .. }))
}

/// Node 1 before its first tick.
fn with_seeds(seed: &Seed, options: Options, cluster: Option<ClusterId>, seeds: Vec<String>) -> Bench {
    let start = Start { info: info(1), types: Vec::new(), cluster, seeds, own_addresses: vec![address(1)] };
    Bench::started(seed, options, start)
}

/// Lets a dial end without a connection, in any of the possible ways.
fn fail(bench: &mut Bench, rng: &mut Rng, address: &str) {
    bench.handle(match rng.below(4) {
        0 => Event::DialFailed { address },
        1 => Event::LedBack { address },
        2 => Event::DialFailedLocally { address },
        _ => Event::Refused { address: Some(address), by_us: false, refusal: &Refusal::WrongSecret },
    });
}

fn an_address_is_dialled_with_growing_pauses_whenever_it_is_not_connected(seed: &Seed) {
    let (mut rng, target) = (seed.rng(), address(2));
    let (first, longest) = quiet().dial_retry;
    let mut seeds = vec![address(1), address(2), address(3)];
    rng.shuffle(&mut seeds);
    let mut bench = with_seeds(seed, quiet(), Some(CLUSTER), seeds);
    assert!(dials(&target)(&bench.handle_tick()), "the seed is not dialled at the start");
    if rng.chance(0.5) {
        bench.connect(3);
    }
    for _ in 0..2 {
        let mut pause = first;
        for _ in 0..draw(&mut rng, 1, 8) {
            if rng.chance(0.8) {
                fail(&mut bench, &mut rng, &target);
            }
            let took = bench.time_until(pause * 11 / 10, dials(&target));
            assert!(took.is_some_and(|took| took >= pause), "a pause of {pause:?} takes {took:?}");
            pause = longest.min(pause * 2);
        }
        bench.connect(2);
        let effects = bench.advance(longest * 2 + millis(rng.below(5_000)));
        assert!(!dials(&target)(&effects), "a connected seed is dialled");
        assert!(!dials(&address(1))(&effects), "the node dials itself");
        bench.lose(2);
        assert!(bench.time_until(longest, dials(&target)).is_some(), "a lost seed is not dialled");
    }
}

fn the_address_of_a_dead_seed_is_dialled_more_often_than_a_founder_waits(seed: &Seed) {
    let (mut rng, target) = (seed.rng(), address(3));
    let first = if rng.chance(0.5) { NAME.to_owned() } else { target.clone() };
    let mut bench = with_seeds(seed, quiet(), Some(CLUSTER), vec![first, "all:1".to_owned()]);
    bench.handle_tick();
    (2..=5).for_each(|number| bench.connect(number));
    bench.handle(Event::Resolved { name: NAME, addresses: &[info(3).peer_address] });
    bench.handle(Event::Resolved { name: "all:1", addresses: &[info(2).peer_address, info(4).peer_address] });
    (3..=5).for_each(|number| bench.kill(number));
    let effects = bench.advance(Duration::from_secs(20));
    assert!(!dials(&address(4))(&effects), "the node dials behind a name that still leads to a member");
    assert!(!dials(&address(5))(&effects), "the node dials an address that is no seed");
    for _ in 0..10 {
        let took = bench.time_until(quiet().found_after / 2, dials(&target));
        assert!(took.is_some(), "a new node at the address has time to found a cluster");
    }
    let replacement = Hello::new(NodeInfo { peer_address: info(3).peer_address, ..info(9) });
    bench.handle(Event::Connected(&replacement));
    assert!(!dials(&target)(&bench.advance(Duration::from_secs(10))), "a connected seed is dialled");
}

fn every_dead_seed_is_dialled_until_a_node_starts_there(seed: &Seed) {
    let mut rng = seed.rng();
    // Each seed comes with the nodes to which it leads.
    let mut dead = vec![(NAME.to_owned(), vec![3, 4])];
    for number in 5..=draw(&mut rng, 5, 7) {
        let text = if rng.chance(0.5) { format!("host{number}:1") } else { address(number) };
        dead.push((text, vec![number]));
    }
    let mut seeds: Vec<String> =
        dead.iter().map(|(text, _)| text.clone()).chain([1, 2].map(address)).collect();
    rng.shuffle(&mut seeds);
    let mut bench = with_seeds(seed, quiet(), Some(CLUSTER), seeds);
    bench.handle_tick();
    let all: Vec<u16> = dead.iter().flat_map(|(_, numbers)| numbers).copied().collect();
    bench.connect(2);
    all.iter().for_each(|number| bench.connect(*number));
    for (name, numbers) in dead.iter().filter(|(text, _)| text.parse::<SocketAddr>().is_err()) {
        let addresses: Vec<SocketAddr> = numbers.iter().map(|number| info(*number).peer_address).collect();
        bench.handle(Event::Resolved { name, addresses: &addresses });
    }
    all.iter().for_each(|number| bench.kill(*number));
    bench.advance(Duration::from_secs(20));
    rng.shuffle(&mut dead);
    while let Some((_, next)) = dead.last() {
        for _ in 0..3 {
            let effects = bench.advance(quiet().found_after / 2);
            for number in &all {
                let is_vacant = dead.iter().any(|(_, numbers)| numbers.contains(number));
                assert_eq!(dials(&address(*number))(&effects), is_vacant, "node {number}, among {dead:?}");
            }
        }
        let number = pick(&mut rng, next);
        let replacement = NodeInfo { peer_address: info(number).peer_address, ..info(10 + number) };
        bench.handle(Event::Connected(&Hello::new(replacement)));
        dead.pop();
    }
}

fn a_name_is_looked_up_often_without_members_or_after_a_failure_and_rarely_otherwise(seed: &Seed) {
    let (mut rng, mut options) = (seed.rng(), quiet());
    let (refresh, longest) = (Duration::from_secs(15 + rng.below(30)), options.dial_retry.1);
    options.limits.name_refresh = refresh;
    let mut bench = with_seeds(seed, options, Some(CLUSTER), vec![NAME.to_owned()]);
    assert!(dials(NAME)(&bench.handle_tick()), "the name is not looked up at the start");
    for _ in 0..rng.below(6) {
        assert!(bench.time_until(millis(1_100), dials(NAME)).is_some(), "a lone node stops its lookups");
    }
    bench.connect(2);
    for _ in 0..rng.below(4) {
        fail(&mut bench, &mut rng, NAME);
        assert!(bench.time_until(millis(1_100), dials(NAME)).is_some(), "a failed lookup is not repeated");
    }
    for _ in 0..3 {
        let took = bench.time_until(refresh + longest * 2, dials(NAME));
        assert!(took.is_some_and(|took| took >= refresh), "a refresh of {refresh:?} takes {took:?}");
        if rng.chance(0.5) {
            fail(&mut bench, &mut rng, NAME);
        }
    }
    bench.advance(millis(rng.below(5_000)));
    bench.handle(Event::Lost { peer: info(2).node_id, reason: LossReason::Reset });
    for _ in 0..2 {
        bench.handle(Event::DialFailed { address: &address(2) });
        bench.advance(millis(160));
    }
    assert_eq!(bench.state(2), Some(MemberState::Down));
    assert!(
        bench.time_until(longest, dials(NAME)).is_some(),
        "a node that is alone again waits for a refresh"
    );
}

fn the_addresses_of_a_name_are_dialled_unless_they_are_connected_or_long_gone(seed: &Seed) {
    let mut rng = seed.rng();
    let mut seeds = vec![NAME.to_owned(), "other:1".to_owned(), address(9)];
    rng.shuffle(&mut seeds);
    let mut bench = with_seeds(seed, quiet(), Some(CLUSTER), seeds);
    bench.handle_tick();
    let connected = draw(&mut rng, 2, 5);
    bench.connect(connected);
    let mut shown: BTreeMap<u16, Instant> = BTreeMap::new();
    for _ in 0..12 {
        bench.advance(millis(rng.below(2_500)));
        let numbers: Vec<u16> = (1..=6).filter(|_| rng.chance(0.4)).collect();
        shown.extend(numbers.iter().map(|number| (*number, bench.now)));
        let addresses: Vec<SocketAddr> = numbers.iter().map(|number| info(*number).peer_address).collect();
        let effects = bench.handle(Event::Resolved { name: NAME, addresses: &addresses });
        for number in 1..=6 {
            let counts = shown.get(&number).is_some_and(|at| bench.now - *at < quiet().found_after);
            let is_wanted = counts && ![1, connected].contains(&number);
            assert_eq!(dials(&address(number))(&effects), is_wanted, "whether node {number} is dialled");
        }
    }
}

fn a_node_that_learns_its_own_address_stops_dialling_it_and_founds_if_it_is_first(seed: &Seed) {
    let (mut rng, own) = (seed.rng(), address(7));
    let (is_first, cluster) = (rng.chance(0.6), rng.chance(0.2).then_some(CLUSTER));
    let seeds = if is_first { vec![own.clone(), address(2)] } else { vec![address(2), own.clone()] };
    let mut bench = with_seeds(seed, quiet(), cluster, seeds);
    let mut effects = bench.advance(millis(rng.below(5_000)));
    let mut steps = [true, false];
    rng.shuffle(&mut steps);
    for is_own in steps {
        assert!(!founds(&effects), "a cluster is founded early");
        let peer = hello(2, None);
        effects =
            bench.handle(if is_own { Event::OwnAddress { address: &own } } else { Event::Connected(&peer) });
    }
    let later = bench.advance(Duration::from_secs(12));
    assert_eq!(founds(&effects), is_first && cluster.is_none(), "whether the node founds a cluster");
    assert!(!founds(&later) && !dials(&own)(&later), "{later:?}");
}

fn a_seed_that_leads_back_neither_blocks_the_founder_nor_votes(seed: &Seed) {
    let mut rng = seed.rng();
    let (others, back) = (draw(&mut rng, 0, 4), address(9));
    let agreeing = draw(&mut rng, 0, others);
    let seeds = (1..=others + 1).chain([9]).map(address).collect();
    let mut bench = with_seeds(seed, quiet(), None, seeds);
    let mut effects = bench.handle_tick();
    for number in 2..2 + agreeing {
        effects.extend(bench.handle(Event::Connected(&hello(number, None))));
    }
    let began = bench.now;
    while bench.now - began < Duration::from_secs(12) {
        assert!(!founds(&effects) || bench.now - began >= quiet().found_after, "a cluster is founded early");
        let fresh = bench.advance(millis(50));
        if dials(&back)(&fresh) {
            effects.extend(bench.handle(Event::LedBack { address: &back }));
        }
        effects.extend(fresh);
    }
    assert_eq!(founds(&effects), 2 * (agreeing + 1) > others + 1, "{agreeing} of {others} other seeds agree");
}

fn a_later_incarnation_is_searched_for_at_most_once_a_second_until_it_is_found(seed: &Seed) {
    let (mut rng, mut bench) = (seed.rng(), Bench::without_probes(seed, 2));
    bench.advance(Duration::from_secs(pick(&mut rng, &[0, 40])));
    let mut later = NodeInfo { peer_address: info(9).peer_address, ..info(1) };
    later.incarnation.0 += 1 + rng.below(3);
    let (report, target) = (observation(SwimMember::alive(Identity::new(later))), address(9));
    let mut searched: Option<Instant> = None;
    for _ in 0..draw(&mut rng, 3, 20) {
        let is_due = searched.is_none_or(|at| bench.now - at >= Duration::from_secs(1));
        let effects = bench.receive(draw(&mut rng, 2, 3), &report);
        assert_eq!(dials(&target)(&effects), is_due, "whether the node searches after {searched:?}");
        if is_due {
            searched = Some(bench.now);
            let refusal = &Refusal::WrongSecret;
            let effects = bench.handle(Event::Refused { address: Some(&target), by_us: false, refusal });
            assert_eq!(effects, [], "another node has this address");
        }
        bench.advance(millis(rng.below(2_000)));
    }
    let effects = bench.handle(Event::OwnIdentity { address: &target });
    assert_eq!(effects, [Effect::Fatal(Fatal::Superseded { address: info(9).peer_address })]);
}

fn refusals_as_a_duplicate_do_not_add_up_across_a_stall_or_a_long_pause(seed: &Seed) {
    let (mut rng, mut bench) = (seed.rng(), Bench::without_probes(seed, 1));
    let stops = |bench: &mut Bench| {
        let refusal = &Refusal::DuplicateIdentity;
        let effects = bench.handle(Event::Refused { address: Some(&address(9)), by_us: false, refusal });
        effects.contains(&Effect::Fatal(Fatal::DuplicateIdentity))
    };
    assert!(!stops(&mut bench), "the first refusal stops the node");
    if rng.chance(0.5) {
        bench.now += millis(3_000 + rng.below(2_000));
    } else {
        bench.advance(millis(6_100 + rng.below(5_000)));
    }
    let began = bench.now;
    while bench.now - began < quiet().duplicate_patience {
        assert!(!stops(&mut bench), "the node stops {:?} after the interruption", bench.now - began);
        bench.advance(millis(100 + rng.below(2_000)));
    }
    assert!(stops(&mut bench), "the node does not stop");
}

fn a_seed_that_only_resembles_the_own_address_is_still_dialled(seed: &Seed) {
    let (own, others) = ("10.0.0.7:700", ["10.0.0.7:70", "10.0.0.7:7001", "110.0.0.7:700"]);
    let seeds = others.into_iter().chain([own]).map(String::from).collect();
    let mut bench = with_seeds(seed, quiet(), Some(CLUSTER), seeds);
    bench.handle_tick();
    bench.handle(Event::OwnAddress { address: own });
    let effects = bench.advance(quiet().dial_retry.1 * 2);
    for other in others {
        assert!(dials(other)(&effects), "{other} is taken for {own}");
    }
}

fn dials_that_fail_locally_prove_no_death(seed: &Seed) {
    let mut bench = Bench::without_probes(seed, 4);
    bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Reset });
    for _ in 0..4 {
        bench.handle(Event::DialFailedLocally { address: &address(3) });
        bench.advance(millis(160));
    }
    assert_eq!(bench.state(3), Some(MemberState::Alive));
}
