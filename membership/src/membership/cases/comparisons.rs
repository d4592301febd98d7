//! Cases of the comparison of member lists in clusters that are not small.

use gritmesh_runtime::{NodeId, Seed};

use super::bench::{Bench, sent};
use crate::MembershipLimits;
use crate::identity::Identity;
use crate::message::{Member as SwimMember, Message};
use crate::testing::info;

cases! {
    every_other_member_is_selected_sooner_or_later,
    a_peer_that_lacks_one_member_gets_only_that_member,
    another_difference_gets_one_hash_in_answer_and_then_the_whole_list,
}

/// The smallest number of other members at which a cluster is not small.
const OTHERS: u16 = MembershipLimits::PRODUCTION.small_members as u16;

/// What a node sends in answer to a hash of node 2: a word for each message.
fn answer(bench: &mut Bench, hash: u64) -> Vec<String> {
    let effects = bench.receive(2, &Message::Digest(hash));
    let word = |(_, message): (NodeId, Message<'_>)| match message {
        Message::Members { members, .. } => format!("{} members", members.len()),
        Message::Digest(hash) if hash == bench.list_hash() => "hash".to_owned(),
        other => format!("{other:?}"),
    };
    sent(&effects).into_iter().map(word).collect()
}

fn a_peer_that_lacks_one_member_gets_only_that_member(seed: &Seed) {
    let (mut bench, behind) = (Bench::without_probes(seed, OTHERS + 1), Bench::without_probes(seed, OTHERS));
    let effects = bench.receive(2, &Message::Digest(behind.list_hash()));
    let members = vec![SwimMember::alive(Identity::new(info(OTHERS + 2)))];
    let expected = [Message::Members { members, last: false }, Message::Digest(bench.list_hash())];
    assert_eq!(sent(&effects), expected.map(|message| (info(2).node_id, message)));
    assert_eq!(answer(&mut bench, behind.list_hash()), ["1 members"]);
}

fn another_difference_gets_one_hash_in_answer_and_then_the_whole_list(seed: &Seed) {
    let (mut bench, ahead) = (Bench::without_probes(seed, OTHERS), Bench::without_probes(seed, OTHERS + 1));
    let own = bench.list_hash();
    assert!(answer(&mut bench, own).is_empty());
    for _ in 0..2 {
        assert_eq!(answer(&mut bench, ahead.list_hash()), ["hash"]);
        assert_eq!(answer(&mut bench, ahead.list_hash()), ["Pull".to_owned(), format!("{OTHERS} members")]);
        // The node begins a comparison of its own in this time.
        bench.advance(2 * MembershipLimits::PRODUCTION.compare_period);
    }
}

fn every_other_member_is_selected_sooner_or_later(seed: &Seed) {
    let mut machine = Bench::without_probes(seed, OTHERS).machine;
    let limit = 1 + seed.rng().below(3) as usize;
    for number in 2..2 + OTHERS {
        let wanted = info(number).node_id;
        // A fair selection misses a member this often less than once in 10^20 runs.
        let is_selected = (0..50 * OTHERS)
            .any(|_| machine.members.other_active(limit, &mut machine.context).contains(&wanted));
        assert!(is_selected, "node {number} is never among {limit} selected members");
    }
}
