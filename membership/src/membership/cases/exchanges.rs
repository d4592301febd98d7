//! Cases of the exchange of member lists, and of members that are down: who contacts and who forgets them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use foca::State;
use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{Instant, NodeId, Seed};
use gritmesh_testkit::pick;

use super::bench::{Bench, CLUSTER, contacted, dialled, draw, introduce, observation, quiet, sent};
use crate::identity::Identity;
use crate::message::{Member as SwimMember, Message};
use crate::testing::info;
use crate::testing::world::{address, millis};
use crate::{Effect, Event, MemberState};

cases! {
    the_list_is_requested_until_its_end_arrives_and_again_after_the_node_was_alone,
    a_list_has_every_other_member_and_is_served_to_each_peer_after_a_pause,
    lists_are_compared_regularly_and_soon_after_each_change,
    one_comparison_repairs_both_lists_in_a_cluster_of_any_size,
    a_member_that_is_down_but_alive_for_a_peer_is_told_directly_and_through_the_peer,
    a_list_brings_restarts_and_leaves_that_the_node_has_missed,
    every_member_that_is_down_is_contacted_in_turn_and_none_that_has_left,
    each_healed_partition_makes_the_node_contact_all_members_that_are_down,
    a_member_that_is_gone_is_remembered_for_long_if_it_was_met_unless_the_operator_forgets_it,
    members_that_were_met_or_forgotten_leave_room_for_further_reports,
}

fn pulls(effects: &[Effect]) -> bool {
    sent(effects).iter().any(|(_, message)| *message == Message::Pull)
}

fn compares(effects: &[Effect]) -> bool {
    sent(effects).iter().any(|(_, message)| matches!(message, Message::Digest(_)))
}

fn alive(number: u16) -> SwimMember {
    SwimMember::alive(Identity::new(info(number)))
}

fn the_list_is_requested_until_its_end_arrives_and_again_after_the_node_was_alone(seed: &Seed) {
    let (mut rng, mut bench) = (seed.rng(), Bench::without_probes(seed, 1));
    for number in [2, 3] {
        assert!(bench.time_until(millis(10), pulls).is_some(), "the list is not requested");
        for _ in 0..rng.below(8) {
            if rng.chance(0.3) {
                bench.receive(number, &Message::Members { members: vec![alive(number)], last: false });
            }
            let took = bench.time_until(Duration::from_secs(5), pulls);
            assert!(took.is_some_and(|took| took >= millis(500)), "the request is repeated after {took:?}");
        }
        bench.receive(number, &Message::Members { members: vec![alive(number)], last: true });
        bench.receive(number, &Message::Members { members: vec![alive(number)], last: false });
        assert!(!pulls(&bench.advance(Duration::from_secs(11))), "the node has the list and requests it");
        bench.receive(number, &observation(SwimMember::down(Identity::new(info(number)).leaving())));
        bench.lose(number);
        bench.advance(millis(rng.below(1_000)));
        bench.connect(number + 1);
    }
}

fn a_list_has_every_other_member_and_is_served_to_each_peer_after_a_pause(seed: &Seed) {
    let (mut rng, mut options) = (seed.rng(), quiet());
    let (others, listed, pause) =
        (draw(&mut rng, 3, 9), usize::from(draw(&mut rng, 1, 5)), options.limits.serve_pause);
    options.limits.listed = listed;
    let mut bench = Bench::member_with_options(seed, others, options);
    bench.kill(4);
    let mut served: BTreeMap<u16, Instant> = BTreeMap::new();
    for _ in 0..12 {
        bench.advance(millis(rng.below(200)));
        let asker = draw(&mut rng, 2, 3);
        let effects = bench.receive(asker, &Message::Pull);
        let (mut all, mut ends) = (Vec::<(NodeId, State)>::new(), Vec::new());
        for (to, message) in sent(&effects) {
            let Message::Members { members, last } = message else { continue };
            assert!(to == info(asker).node_id && members.len() <= listed, "{members:?} goes to {to:?}");
            all.extend(members.iter().map(|member| (member.id().node_id(), member.state())));
            ends.push(last);
        }
        if served.get(&asker).is_some_and(|at| bench.now - *at < pause) {
            assert!(all.is_empty(), "a peer is served too often");
            continue;
        }
        served.insert(asker, bench.now);
        all.sort_by_key(|(node, _)| *node);
        let entry =
            |number: u16| (info(number).node_id, if number == 4 { State::Down } else { State::Alive });
        let expected: Vec<_> = (1..2 + others).filter(|number| *number != asker).map(entry).collect();
        assert_eq!(all, expected);
        assert!(ends.pop() == Some(true) && !ends.contains(&true), "the end of the list is marked wrongly");
    }
}

fn lists_are_compared_regularly_and_soon_after_each_change(seed: &Seed) {
    let (mut rng, mut bench) = (seed.rng(), Bench::without_probes(seed, 2));
    let period = quiet().limits.compare_period;
    for number in 4..7 {
        assert!(bench.time_until(millis(4_500), compares).is_some(), "no comparison follows a change");
        bench.advance(Duration::from_secs(5));
        if rng.chance(0.5) {
            assert!(bench.time_until(period * 3 / 2, compares).is_some(), "the comparisons end");
        }
        bench.connect(number);
    }
}

/// Two real machines, which are the nodes 1 and 2, know different members.
fn one_comparison_repairs_both_lists_in_a_cluster_of_any_size(seed: &Seed) {
    let (mut rng, mut options) = (seed.rng(), quiet());
    options.limits.small_members = pick(&mut rng, &[0, 2, 16]);
    let mut pair =
        [1, 2].map(|number| Bench::with_options(seed, number, Some(CLUSTER), &[], options.clone()));
    let infos = [0, 1].map(|index| pair[index].machine.hello().info);
    for (index, bench) in pair.iter_mut().enumerate() {
        let other = infos[1 - index].clone();
        bench.handle(Event::Connected(&Hello { cluster: Some(CLUSTER), ..Hello::new(other.clone()) }));
        bench.receive(2 - index as u16, &introduce(other));
        (3..6).for_each(|number| bench.connect(number));
    }
    let missed = draw(&mut rng, 0, 3);
    for number in 6..6 + missed {
        pair[rng.below(2) as usize].connect(number);
    }
    // Each node answers a hash with its own only once between two comparisons that it begins itself.
    let mut flying = vec![(1_usize, Message::Digest(pair[0].list_hash()).encode())];
    for _ in 0..20 {
        for (index, body) in std::mem::take(&mut flying) {
            let from = infos[1 - index].node_id;
            for effect in pair[index].handle(Event::Received { from, body: &body }) {
                if let Effect::Send { to, body } = effect
                    && to == from
                {
                    flying.push((1 - index, body));
                }
            }
        }
    }
    assert!(flying.is_empty(), "the nodes answer each other forever");
    let sizes = [0, 1].map(|index| pair[index].machine.view().active().count());
    assert_eq!(sizes, [usize::from(5 + missed); 2]);
}

fn a_member_that_is_down_but_alive_for_a_peer_is_told_directly_and_through_the_peer(seed: &Seed) {
    let (mut rng, mut bench) = (seed.rng(), Bench::without_probes(seed, 6));
    let down = 3..=draw(&mut rng, 3, 6);
    down.clone().for_each(|number| bench.kill(number));
    bench.advance(millis(rng.below(3_000)));
    let effects = bench.receive(2, &Message::Members { members: (2..8).map(alive).collect(), last: true });
    for number in 3..8 {
        let request = Message::Forward { member: SwimMember::down(Identity::new(info(number))) };
        let is_forwarded = sent(&effects).contains(&(info(2).node_id, request));
        let is_contacted = contacted(&effects).contains(&info(number).node_id);
        let is_down = bench.state(number) == Some(MemberState::Down);
        assert_eq!([is_forwarded, is_contacted, is_down], [down.contains(&number); 3], "node {number}");
    }
}

fn a_list_brings_restarts_and_leaves_that_the_node_has_missed(seed: &Seed) {
    let (mut rng, mut bench) = (seed.rng(), Bench::without_probes(seed, 2));
    let was_down = rng.chance(0.5);
    if was_down {
        bench.kill(3)
    } else {
        bench.lose(3)
    }
    let mut later = info(3);
    later.incarnation.0 += 1;
    let identity = Identity::new(later.clone());
    let (member, state) = match rng.below(3) {
        0 => (SwimMember::alive(identity), MemberState::Alive),
        1 => (SwimMember::down(identity), MemberState::Down),
        _ => (SwimMember::down(identity.leaving()), MemberState::Left),
    };
    bench.receive(2, &Message::Members { members: vec![member], last: rng.chance(0.5) });
    assert_eq!((&bench.seen(3).info, bench.seen(3).state), (&later, state));
    bench.receive(2, &Message::Members { members: vec![alive(3)], last: true });
    assert_eq!((&bench.seen(3).info, bench.seen(3).state), (&later, state), "an outdated list counts");
}

fn every_member_that_is_down_is_contacted_in_turn_and_none_that_has_left(seed: &Seed) {
    let mut rng = seed.rng();
    let last = draw(&mut rng, 5, 10);
    let mut bench = Bench::without_probes(seed, last - 1);
    (5..=last).for_each(|number| bench.kill(number));
    for number in [3, 4] {
        bench.receive(number, &observation(SwimMember::down(Identity::new(info(number)).leaving())));
    }
    // Node 4 stays connected, so it has not really left.
    bench.lose(3);
    let early = contacted(&bench.advance(Duration::from_secs(5)));
    assert!(!early.contains(&info(4).node_id), "a member is contacted while it leaves");
    // Chance alone omits a member in less than one of 10^12 runs.
    let all = contacted(&bench.advance(Duration::from_secs(120)));
    let expected: BTreeSet<NodeId> = (4..=last).map(|number| info(number).node_id).collect();
    assert_eq!(all.iter().copied().collect::<BTreeSet<_>>(), expected);
    assert!((150..=482).contains(&all.len()), "{} contacts in two minutes", all.len());
}

fn each_healed_partition_makes_the_node_contact_all_members_that_are_down(seed: &Seed) {
    let (mut rng, mut options) = (seed.rng(), quiet());
    options.announce_to_down_period = Duration::from_secs(3_600);
    options.limits.called_in_a_row = usize::from(draw(&mut rng, 1, 4));
    let last = draw(&mut rng, 5, 11);
    // The node's own id may be less or greater than those of the members that are down.
    let own: u16 = pick(&mut rng, &[1, 7, 20]);
    let members = |first: u16| (first..=last).filter(move |number| *number != own);
    let mut bench = Bench::with_options(seed, own, Some(CLUSTER), &[], options);
    bench.handle_tick();
    members(2).for_each(|number| bench.connect(number));
    members(3).for_each(|number| bench.kill(number));
    for returned in [3, 4] {
        let renewed = Identity::new(info(returned)).exceeding(0).expect("the renewals do not overflow");
        bench.receive(2, &observation(SwimMember::alive(renewed)));
        let expected: Vec<NodeId> = members(returned + 1).map(|number| info(number).node_id).collect();
        assert_eq!(contacted(&bench.advance(Duration::from_secs(3))), expected);
    }
}

fn a_member_that_is_gone_is_remembered_for_long_if_it_was_met_unless_the_operator_forgets_it(seed: &Seed) {
    let (mut rng, mut options) = (seed.rng(), quiet());
    let (short, long) = (Duration::from_secs(3 + rng.below(3)), Duration::from_secs(10 + rng.below(10)));
    (options.limits.unmet_remembered, options.limits.remembered) = (short, long);
    let mut bench = Bench::member_with_options(seed, 1, options);
    let (is_met, node, mut identity) = (rng.chance(0.6), info(3).node_id, Identity::new(info(3)));
    if !is_met || rng.chance(0.5) {
        bench.receive(2, &observation(alive(3)));
    }
    if is_met {
        bench.connect(3);
        bench.lose(3);
    }
    for _ in 0..rng.below(3) {
        identity = identity.exceeding(0).expect("the renewals do not overflow");
        let state = pick(&mut rng, &[State::Alive, State::Suspect]);
        bench.receive(2, &observation(SwimMember::new(identity.clone(), 0, state)));
        bench.handle(Event::Forget(node));
        bench.advance(millis(rng.below(1_000)));
    }
    let state = pick(&mut rng, &[MemberState::Down, MemberState::Left]);
    let last = if state == MemberState::Left { identity.leaving() } else { identity };
    bench.receive(2, &observation(SwimMember::down(last)));
    assert_eq!(bench.state(3), Some(state));
    let removes = |effects: &[Effect]| effects.contains(&Effect::RemovePeer(node));
    if rng.chance(0.4) {
        assert!(removes(&bench.handle(Event::Forget(node))), "a member that is {state:?} is not forgotten");
    } else {
        let kept = if is_met { long } else { short };
        let took = bench.time_until(kept + millis(1_500), removes);
        assert!(took.is_some_and(|took| took >= kept), "it is remembered for {took:?}, not {kept:?}");
    }
    assert_eq!(bench.state(3), None);
    bench.connect(3);
    bench.advance(long + Duration::from_secs(2));
    assert_eq!(bench.state(3), Some(MemberState::Alive), "a forgotten member returns as a new one");
}

fn members_that_were_met_or_forgotten_leave_room_for_further_reports(seed: &Seed) {
    let (mut rng, mut options) = (seed.rng(), quiet());
    let room = draw(&mut rng, 1, 3);
    options.limits.unmet = usize::from(room);
    let mut bench = Bench::member_with_options(seed, 1, options);
    for first in [10, 20, 30] {
        for number in first..=first + room {
            let effects = bench.receive(2, &observation(alive(number)));
            let is_taken = [bench.state(number).is_some(), dialled(&effects) == [address(number)]];
            assert_eq!(is_taken, [number < first + room; 2], "whether node {number} is added and dialled");
        }
        for number in first..first + room {
            if rng.chance(0.5) {
                bench.connect(number);
            } else {
                bench.kill(number);
                bench.handle(Event::Forget(info(number).node_id));
            }
        }
    }
}
