//! Cases in which the seeds are names: one that resolves to all nodes, or one for each node.

use std::net::SocketAddr;
use std::time::Duration;

use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{ClusterId, NodeId, NodeInfo, Seed};

use super::bench::{Bench, CLUSTER, dialled, hello, sent};
use crate::identity::Identity;
use crate::message::{Member as SwimMember, Message};
use crate::testing::info;
use crate::testing::world::{address, millis};
use crate::{Effect, Event, Options, Start};

cases! {
    all_addresses_are_dialled_and_must_answer_before_a_cluster_is_founded,
    only_the_node_with_the_lowest_address_founds,
    a_name_does_not_belong_to_a_node_that_finds_itself_behind_it,
    a_configured_name_belongs_to_this_node_alone_only_if_it_is_localhost,
    the_founder_waits_until_the_addresses_are_stable,
    the_name_must_have_the_expected_number_of_addresses,
    nodes_must_answer_again_once_the_addresses_are_stable,
    the_first_of_several_names_founds_only_with_a_majority,
    the_first_of_several_names_joins_the_cluster_of_the_others,
    several_names_of_this_node_count_once,
    a_name_lets_its_node_found_only_as_the_first_seed,
    a_spare_address_counts_unless_it_is_vacant_and_there_are_further_seeds,
}

/// Node `number`, whose only seed is a name.
fn named(seed: &Seed, number: u16, expect: usize) -> Bench {
    let options = Options { expect, ..Options::default() };
    let start = Start {
        info: info(number),
        types: Vec::new(),
        cluster: None,
        seeds: vec!["gm:7946".into()],
        own_addresses: vec![address(number)],
    };
    Bench::started(seed, options, start)
}

fn founds(effects: &[Effect]) -> bool {
    effects.iter().any(|effect| matches!(effect, Effect::PersistCluster { founded: true, .. }))
}

/// Runs the machine for this duration. Whenever it looks up the name, the name resolves to the nodes in
/// `shows`.
fn run(bench: &mut Bench, duration: Duration, shows: &[u16]) -> Vec<Effect> {
    let addresses: Vec<SocketAddr> = shows.iter().map(|number| info(*number).peer_address).collect();
    let end = bench.now + duration;
    let mut effects = Vec::new();
    while bench.now < end {
        let fresh = bench.advance(millis(50));
        let asks = dialled(&fresh).contains(&"gm:7946");
        effects.extend(fresh);
        if asks {
            effects.extend(bench.handle(Event::Resolved { name: "gm:7946", addresses: &addresses }));
        }
    }
    effects
}

fn answer(bench: &mut Bench, number: u16, cluster: Option<ClusterId>) -> Vec<Effect> {
    let member = SwimMember::alive(Identity::new(info(number)));
    bench.receive(number, &Message::Introduce { cluster, asks: false, member })
}

fn all_addresses_are_dialled_and_must_answer_before_a_cluster_is_founded(seed: &Seed) {
    let mut bench = named(seed, 1, 0);
    let effects = run(&mut bench, Duration::from_secs(5), &[2, 1, 3]);
    assert!(
        dialled(&effects).contains(&address(2).as_str()) && dialled(&effects).contains(&address(3).as_str())
    );
    assert!(!dialled(&effects).contains(&address(1).as_str()));
    bench.handle(Event::Connected(&hello(2, None)));
    assert!(!founds(&run(&mut bench, Duration::from_secs(60), &[2, 1, 3])), "node 3 has not answered");
    assert!(!founds(&bench.handle(Event::DialFailed { address: &address(3) })));
    bench.handle(Event::Connected(&hello(3, None)));
    answer(&mut bench, 2, None);
    assert!(founds(&run(&mut bench, Duration::from_secs(1), &[2, 1, 3])));
}

fn only_the_node_with_the_lowest_address_founds(seed: &Seed) {
    let mut bench = named(seed, 2, 0);
    bench.handle(Event::Connected(&hello(1, None)));
    bench.handle(Event::Connected(&hello(3, None)));
    assert!(!founds(&run(&mut bench, Duration::from_secs(60), &[3, 2, 1])));
    let effects = answer(&mut bench, 1, Some(CLUSTER));
    assert!(effects.contains(&Effect::PersistCluster { cluster: CLUSTER, founded: false }));
}

fn a_name_does_not_belong_to_a_node_that_finds_itself_behind_it(seed: &Seed) {
    let mut bench = named(seed, 1, 0);
    run(&mut bench, Duration::from_secs(1), &[1, 2]);
    for own in ["gm:7946", &address(1)] {
        assert!(!founds(&bench.handle(Event::OwnAddress { address: own })));
    }
    assert!(!founds(&run(&mut bench, Duration::from_secs(60), &[1, 2])));
}

fn a_configured_name_belongs_to_this_node_alone_only_if_it_is_localhost(seed: &Seed) {
    for (name, is_own) in [("gm:7946", false), ("localhost:7946", true), ("localhost.gm:7946", false)] {
        let (seeds, own_addresses) = (vec![name.to_owned()], vec![name.to_owned(), address(2)]);
        let start = Start { info: info(2), types: Vec::new(), cluster: None, seeds, own_addresses };
        let effects =
            run(&mut Bench::started(seed, Options::default(), start), Duration::from_secs(5), &[1, 2]);
        assert_eq!((founds(&effects), dialled(&effects).contains(&name)), (is_own, !is_own), "{name}");
    }
}

fn the_founder_waits_until_the_addresses_are_stable(seed: &Seed) {
    let mut bench = named(seed, 1, 0);
    for _ in 0..20 {
        assert!(!founds(&bench.advance(millis(500))));
        bench.handle(Event::DialFailed { address: "gm:7946" });
    }
    assert!(!founds(&run(&mut bench, Duration::from_secs(2), &[1])));
    assert!(!founds(&run(&mut bench, Duration::from_secs(20), &[1, 2])), "another address appeared in time");
    assert!(founds(&run(&mut bench, Duration::from_secs(9), &[1])), "the address has disappeared");
}

fn the_name_must_have_the_expected_number_of_addresses(seed: &Seed) {
    let mut bench = named(seed, 1, 2);
    assert!(!founds(&run(&mut bench, Duration::from_secs(60), &[1])));
    bench.handle(Event::Connected(&hello(2, None)));
    let mut effects = run(&mut bench, Duration::from_secs(3), &[1, 2]);
    answer(&mut bench, 2, None);
    assert!(!founds(&effects), "the addresses must be stable first");
    effects.extend(run(&mut bench, Duration::from_millis(1900), &[1, 2]));
    assert!(founds(&effects));
}

fn nodes_must_answer_again_once_the_addresses_are_stable(seed: &Seed) {
    let mut bench = named(seed, 1, 0);
    bench.handle(Event::Connected(&hello(2, None)));
    bench.now += millis(10);
    let effects = run(&mut bench, Duration::from_secs(10), &[1, 2]);
    assert!(!founds(&effects), "the answer is too old");
    let asks = |(to, message): &(NodeId, Message<'_>)| {
        *to == info(2).node_id && matches!(message, Message::Introduce { asks: true, .. })
    };
    assert!(sent(&effects).iter().any(asks));
    answer(&mut bench, 2, None);
    assert!(founds(&run(&mut bench, Duration::from_secs(1), &[1, 2])));
}

/// Node 1, whose seeds are these names. Each comes with the node to which it resolves.
fn listed(seed: &Seed, names: &[(&str, u16)]) -> Bench {
    let seeds = names.iter().map(|(name, _)| (*name).to_owned()).collect();
    let start =
        Start { info: info(1), types: Vec::new(), cluster: None, seeds, own_addresses: vec![address(1)] };
    Bench::started(seed, Options::default(), start)
}

/// Runs the machine for ten seconds, and returns whether it founds a cluster. The nodes in `answering` keep
/// reporting that they have none.
fn founds_with(bench: &mut Bench, names: &[(&str, u16)], answering: &[u16]) -> bool {
    let mut effects = Vec::new();
    for &number in answering {
        effects.extend(bench.handle(Event::Connected(&hello(number, None))));
    }
    for _ in 0..20 {
        for &(name, number) in names {
            effects.extend(bench.handle(Event::Resolved { name, addresses: &[info(number).peer_address] }));
        }
        for &number in answering {
            effects.extend(answer(bench, number, None));
        }
        effects.extend(bench.advance(millis(500)));
    }
    founds(&effects)
}

const THREE: [(&str, u16); 3] = [("a:7946", 1), ("b:7946", 2), ("c:7946", 3)];

fn the_first_of_several_names_founds_only_with_a_majority(seed: &Seed) {
    let mut bench = listed(seed, &THREE);
    assert!(!founds_with(&mut bench, &THREE[..1], &[]), "names without addresses count as seeds");
    assert!(!founds_with(&mut bench, &THREE, &[]), "the other seeds may have a cluster");
    assert!(!founds_with(&mut bench, &THREE, &[4]), "node 4 is no seed");
    assert!(founds_with(&mut bench, &THREE, &[3]));
}

fn a_name_lets_its_node_found_only_as_the_first_seed(seed: &Seed) {
    let (mut rng, addresses) = (seed.rng(), [address(2), address(3)]);
    for place in 0..3 {
        let others = THREE[1..].iter().zip(&addresses);
        let mut seeds: Vec<(&str, u16)> = others
            .map(|(&(name, number), address)| (if rng.chance(0.5) { name } else { address.as_str() }, number))
            .collect();
        seeds.insert(place, THREE[0]);
        assert_eq!(founds_with(&mut listed(seed, &seeds), &seeds, &[2, 3]), place == 0, "{seeds:?}");
    }
}

fn the_first_of_several_names_joins_the_cluster_of_the_others(seed: &Seed) {
    let mut bench = listed(seed, &THREE);
    assert!(!founds_with(&mut bench, &THREE, &[]));
    let mut effects = bench.handle(Event::Connected(&hello(2, Some(CLUSTER))));
    effects.extend(answer(&mut bench, 2, Some(CLUSTER)));
    assert!(effects.contains(&Effect::PersistCluster { cluster: CLUSTER, founded: false }));
}

fn several_names_of_this_node_count_once(seed: &Seed) {
    let names = [("a:7946", 1), ("alias:7946", 1), ("a:7946", 1), ("b:7946", 2)];
    assert!(founds_with(&mut listed(seed, &names[..3]), &names[..3], &[]), "there is no other seed");
    let mut bench = listed(seed, &names);
    assert!(!founds_with(&mut bench, &names, &[]), "one of two nodes is no majority");
    assert!(founds_with(&mut bench, &names, &[2]));
}

/// The node at the IPv6 address of the first name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Neighbour {
    Absent,
    Stalled,
    Answering,
}

/// An address that counts must answer, and is one of the expected addresses.
fn a_spare_address_counts_unless_it_is_vacant_and_there_are_further_seeds(seed: &Seed) {
    let (mut rng, six) = (seed.rng(), SocketAddr::from(([0xfd00, 0, 0, 0, 0, 0, 0, 1], 7946)));
    for count in [1, 2 + rng.below(2) as usize] {
        for neighbour in [Neighbour::Absent, Neighbour::Stalled, Neighbour::Answering] {
            let (is_spare, expect) = (rng.chance(0.8), rng.below(3) as usize);
            let spare_addresses = if is_spare { vec![six] } else { Vec::new() };
            let options = Options { spare_addresses, expect, ..Options::default() };
            let counts = !is_spare || count == 1 || neighbour != Neighbour::Absent;
            assert_eq!(
                founds_beside(seed, options, &THREE[..count], six, neighbour),
                if counts { neighbour == Neighbour::Answering } else { expect < 2 },
                "{count} seeds, {expect} expected addresses, {neighbour:?}, spare: {is_spare}"
            );
        }
    }
}

/// Whether node 1 founds a cluster within ten seconds. The first name also resolves to `six`. The nodes behind the
/// other names keep reporting that they have no cluster.
fn founds_beside(
    seed: &Seed,
    options: Options,
    names: &[(&str, u16)],
    six: SocketAddr,
    neighbour: Neighbour,
) -> bool {
    let seeds = names.iter().map(|(name, _)| (*name).to_owned()).collect();
    let start =
        Start { info: info(1), types: Vec::new(), cluster: None, seeds, own_addresses: vec![address(1)] };
    let (mut bench, mut effects) = (Bench::started(seed, options, start), Vec::new());
    let beside = NodeInfo { peer_address: six, ..info(4) };
    if neighbour != Neighbour::Absent {
        effects
            .extend(bench.handle(Event::Connected(&Hello { cluster: None, ..Hello::new(beside.clone()) })));
    }
    for &(_, number) in &names[1..] {
        effects.extend(bench.handle(Event::Connected(&hello(number, None))));
    }
    for _ in 0..20 {
        let addresses = [six, info(1).peer_address];
        effects.extend(bench.handle(Event::Resolved { name: names[0].0, addresses: &addresses }));
        for &(name, number) in &names[1..] {
            effects.extend(bench.handle(Event::Resolved { name, addresses: &[info(number).peer_address] }));
            effects.extend(answer(&mut bench, number, None));
        }
        if neighbour == Neighbour::Answering {
            let member = SwimMember::alive(Identity::new(beside.clone()));
            effects.extend(bench.receive(4, &Message::Introduce { cluster: None, asks: false, member }));
        }
        effects.extend(bench.advance(millis(500)));
    }
    let is_dialled = dialled(&effects).contains(&six.to_string().as_str());
    assert!(is_dialled || neighbour != Neighbour::Absent, "a node may start at {six}, but it is not dialled");
    founds(&effects)
}

#[test]
fn the_ipv6_address_of_this_machine_need_not_answer_if_there_are_further_seeds() {
    let six = |number: u16| SocketAddr::from(([0xfd00, 0, 0, 0, 0, 0, 0, number], 7946));
    // Every name has an address of each version. The first one has the IPv6 address of machine `first`.
    let founds_among = |names: &[(&str, u16)], first: u16, answering: Option<u16>| {
        let options = Options { spare_addresses: vec![six(1)], ..Options::default() };
        let seeds = names.iter().map(|(name, _)| (*name).to_owned()).collect();
        let start =
            Start { info: info(1), types: Vec::new(), cluster: None, seeds, own_addresses: vec![address(1)] };
        let mut bench = Bench::started(&Seed::from_number(1), options, start);
        let mut effects = Vec::new();
        for _ in 0..2 {
            for &(name, number) in names {
                let addresses = [six(if number == 1 { first } else { number }), info(number).peer_address];
                effects.extend(bench.handle(Event::Resolved { name, addresses: &addresses }));
            }
        }
        assert!(dialled(&effects).contains(&six(first).to_string().as_str()), "a node may listen there");
        founds_with(&mut bench, &[], answering.as_slice())
    };
    assert!(founds_among(&THREE, 1, Some(3)));
    assert!(!founds_among(&THREE, 1, None), "the other seeds may have a cluster");
    assert!(!founds_among(&THREE, 4, Some(3)), "the address of another machine must answer");
    assert!(!founds_among(&THREE[..1], 1, None), "a stopped node at that address may have a cluster");
}

#[test]
fn the_addresses_of_a_name_are_dialled_if_the_founder_does_not_wait() {
    let options = Options { found_after: Duration::ZERO, ..Options::default() };
    let (seeds, own_addresses) = (vec!["gm:7946".into()], vec![address(2)]);
    let start = Start { info: info(2), types: Vec::new(), cluster: None, seeds, own_addresses };
    let mut bench = Bench::started(&Seed::from_number(1), options, start);
    let other = info(1).peer_address;
    let effects = bench.handle(Event::Resolved { name: "gm:7946", addresses: &[other] });
    assert!(dialled(&effects).contains(&other.to_string().as_str()), "{effects:?}");
}
