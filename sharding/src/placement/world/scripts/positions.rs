//! Scripts that put shards into drawn positions, and check the targets and reports that follow from them.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{Epoch, NodeId, Rng, Seed, ShardId};
use gritmesh_testkit::pick;

use super::subject::{ME, Subject, candidate, node, report};
use crate::placement::{Candidate, Effect, Event, Missing, Move, OTHER_MOVES_PATIENCE, Options, Placement};
use crate::proposal::propose_replicas;
use crate::ring::RingMember;
use crate::table::{Descriptor, ShardTable, TERM_JUMP_MAX, TERM_MAX, Version};

/// Reports a new term of a shard, as its leader would.
fn place(it: &mut Subject, shard: ShardId, leader: Option<NodeId>, voters: &[NodeId]) {
    let term = it.table().shard(shard).expect("the table has the shard").term + 1;
    let mut descriptor = Descriptor { leader, replicas: voters.to_vec(), ..report(shard, term, ME) };
    descriptor.replicas.sort_unstable();
    if leader == Some(ME) {
        return it.handle(Event::OwnReport(descriptor));
    }
    it.handle(Event::LostLeadership(shard));
    it.handle(Event::Descriptor(descriptor));
}

/// A node waits for leaders, for missing voters and for its own leaderships, but for no other difference to the ring.
pub(super) fn awaited_moves(mut rng: Rng) {
    let options = Options::default();
    let mut it = Subject::new(&mut rng, &options, 5, 5);
    let members: Vec<RingMember> =
        (0..5).map(|number| RingMember { node: node(number), weight: 1, zone: String::new() }).collect();
    let proposal = propose_replicas(it.table().shards().iter().map(|it| (it.id, it.start)), members, 3);
    for (shard, voters) in &proposal {
        place(&mut it, *shard, Some(voters[0]), voters);
    }
    it.wait(options.settle_moves);
    for (shard, voters) in proposal.clone() {
        assert!(it.machine.is_settled(|_| false) && it.machine.moves().count() == 0, "a placed shard moves");
        let surplus: Vec<NodeId> = (0..5).map(node).collect();
        let (missing, leader, replicas, is_awaited) = match rng.below(4) {
            0 => (Missing::Leader, pick(&mut rng, &[None, Some(node(9))]), &voters[..], true),
            1 => (Missing::Voters, Some(voters[0]), &voters[..2], true),
            2 => (Missing::Handover, Some(voters[1]), &voters[..], voters[0] == ME),
            _ => (Missing::Removal, Some(voters[0]), &surplus[..], false),
        };
        place(&mut it, shard, leader, replicas);
        let moves: Vec<_> = it.machine.moves().map(|it| (it.shard, it.missing, it.successor)).collect();
        assert_eq!(moves, [(shard, missing, voters[0])], "the moves");
        assert_eq!(it.machine.is_settled(|_| false), !is_awaited, "whether a node is settled with {moves:?}");
        place(&mut it, shard, Some(voters[0]), &voters);
    }
    check_replacements(&mut it, &proposal, true);
    it.wait(OTHER_MOVES_PATIENCE + options.summary_period * 2);
    check_replacements(&mut it, &proposal, false);
    // The replacement of a voter that has died or drains counts without a time limit.
    let drains = rng.chance(0.5);
    it.view.insert(4, Candidate { alive: drains, weight: u16::from(!drains), ..candidate(4) });
    it.show_view();
    it.wait(options.replace_after + options.summary_period);
    let is_repair = |planned: &Move| planned.missing == Missing::Voters && planned.from.contains(&node(4));
    let repairs = it.machine.moves().filter(is_repair).count();
    assert_eq!(it.machine.awaited().filter(is_repair).count(), repairs, "the repairs that a node awaits");
}

/// Without patience, a node waits only for its own new replicas and for shards with too few voters.
fn check_replacements(it: &mut Subject, proposal: &BTreeMap<ShardId, Vec<NodeId>>, is_patient: bool) {
    for (shard, voters) in proposal {
        let spare = (0..5).map(node).find(|other| !voters.contains(other)).expect("two nodes are no voters");
        place(it, *shard, Some(voters[0]), &voters[..2]);
        assert!(!it.machine.is_settled(|_| false), "a node is settled although {shard} lacks a voter");
        for (stays, newcomer) in [(voters[1], voters[2]), (voters[2], voters[1])] {
            place(it, *shard, Some(voters[0]), &[voters[0], stays, spare]);
            let is_awaited = is_patient || newcomer == ME;
            assert_eq!(
                it.machine.is_settled(|_| false),
                !is_awaited,
                "whether a node is settled as {shard} moves"
            );
        }
        place(it, *shard, Some(voters[0]), voters);
    }
}

/// No target endangers a shard, whichever of its voters and of the other nodes have just died, stop or drain.
pub(super) fn safe_targets(mut rng: Rng) {
    let options = Options::default();
    let mut it = Subject::new(&mut rng, &options, 6, 6);
    for _ in 0..4 {
        for number in 1..6 {
            let kind = rng.below(9);
            let (alive, stops, weight) = (kind > 1, kind == 1 || kind == 2, u16::from(kind != 3));
            it.view.insert(number, Candidate { alive, stops, weight, ..candidate(number) });
        }
        it.show_view();
        for shard in (0..6).map(ShardId) {
            let mut voters: Vec<NodeId> = (0..6).map(node).collect();
            rng.shuffle(&mut voters);
            voters.truncate(pick(&mut rng, &[1, 2, 3, 3, 3, 4]));
            place(&mut it, shard, Some(voters[0]), &voters);
        }
        it.wait(options.settle_moves);
        it.machine.moves().for_each(|planned| check_target(&it, &planned));
    }
}

fn check_target(it: &Subject, planned: &Move) {
    let Move { from, to, successor, .. } = planned;
    let known = |voter: &NodeId| &it.view[&voter.0[0]];
    let stays = |voter: &&NodeId| !known(voter).stops && known(voter).weight > 0;
    let takes = |voter: &&NodeId| known(voter).alive && stays(voter);
    let kept = |voter: &NodeId| to.contains(voter);
    let added: Vec<&NodeId> = to.iter().filter(|voter| !from.contains(voter)).collect();
    let dead: Vec<&NodeId> = from.iter().filter(|voter| !known(voter).alive && !known(voter).stops).collect();
    let alive = to.iter().filter(|voter| known(voter).alive).count();
    let can_wait = 2 * from.iter().filter(takes).count() > from.len();
    let has_leader = from.iter().filter(takes).any(kept);
    let rules = [
        ("only nodes that take shards are added", added.iter().all(takes)),
        ("most new voters are alive", to == from || 2 * alive > to.len()),
        ("a dead voter stays in its grace period", dead.iter().copied().all(kept)),
        ("deaths remove no voters", to.len() >= from.iter().filter(stays).count().min(3)),
        (
            "no living voter is replaced while a dead one is awaited",
            dead.is_empty() || added.is_empty() || from.iter().filter(takes).all(kept),
        ),
        (
            "a stopping voter stays if the others are a majority",
            !can_wait || from.iter().filter(|voter| known(voter).stops).all(kept),
        ),
        ("the successor is one of the new voters", kept(successor)),
        ("the successor can lead now", !has_leader || (known(successor).alive && from.contains(successor))),
    ];
    for (rule, holds) in rules {
        assert!(holds, "it is not true that {rule}: {planned:?} among {:?}", it.view);
    }
}

/// A leader overrides a false entry with a huge term, even in its first table. Its later reports still count.
pub(super) fn false_terms(mut rng: Rng) {
    let options = Options::default();
    let mut it = Subject::new(&mut rng, &options, 1, 4);
    it.machine = Placement::new(ME, options, Seed::from_number(rng.next_u64()).rng());
    it.show_view();
    let shard = ShardId(0);
    let mut table = ShardTable::initial(1).expect("the number of shards is within the limit");
    table.update_own(report(
        shard,
        pick(&mut rng, &[7, 5_000, TERM_MAX]),
        pick(&mut rng, &[node(1), node(9)]),
    ));
    let mut events = [Event::Table(table), Event::OwnReport(report(shard, 5, ME))];
    rng.shuffle(&mut events);
    for event in events {
        it.handle(event);
    }
    it.wait(Duration::from_secs(2));
    for (term, epoch, voters) in [(5, 1, 3), (5, 2, 4), (6, 2, 2)] {
        let (version, replicas) = (Version { term, epoch: Epoch(epoch) }, (0..voters).map(node).collect());
        let own = Descriptor { shard, version, leader: Some(ME), replicas };
        it.handle(Event::OwnReport(own.clone()));
        let entry = it.table().shards()[0].descriptor();
        assert!(entry.agrees_with(&own), "the table has {entry:?} although the leader reports {own:?}");
        assert!(entry.version.term < 2 * TERM_JUMP_MAX, "a false report has used up the terms");
        assert!(it.take().contains(&Effect::Broadcast(entry)), "peers do not learn of {own:?}");
    }
}
