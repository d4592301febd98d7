//! Scripts for the choice of moves: which ones are urgent, which ones are outdated, and which ones a build requires.

use std::collections::BTreeSet;
use std::time::Duration;

use gritmesh_runtime::{NodeId, Rng, ShardId};
use gritmesh_testkit::pick;

use super::subject::{ME, Subject, VOTERS, candidate, node, report};
use crate::placement::{Candidate, Effect, Event, Missing, Options};
use crate::table::Descriptor;

/// The shards and voters that the machine has requested since the last call.
fn requested(it: &mut Subject) -> Vec<(ShardId, Vec<NodeId>)> {
    let target = |effect| match effect {
        Effect::SetTarget { shard, voters, .. } => Some((shard, voters)),
        _ => None,
    };
    it.take().into_iter().filter_map(target).collect()
}

/// The shard with the fewest living replicas moves first. A drain waits neither for the view nor for a busy node.
pub(super) fn urgent_moves(mut rng: Rng) {
    let mut options = Options::default();
    let is_repair = rng.chance(0.5);
    options.limits.moves_at_once = if is_repair { 1 } else { 4 };
    let mut it = Subject::new(&mut rng, &options, 4, 5);
    it.handle(Event::Busy(true));
    if is_repair {
        let weakest = ShardId(pick(&mut rng, &[1, 2, 3]));
        it.handle(Event::OwnReport(Descriptor { replicas: vec![ME, node(1)], ..report(weakest, 6, ME) }));
        it.wait(options.settle_moves);
        let first = requested(&mut it).first().map(|(shard, _)| *shard);
        assert_eq!(first, Some(weakest), "the first shard that moves");
        assert!(!it.machine.is_settled(|_| false), "a node is settled although a shard lacks a voter");
        return assert!(it.machine.is_settled(|_| true), "a node waits for impossible moves");
    }
    let draining = pick(&mut rng, &[0, 1]);
    it.view.insert(draining, Candidate { weight: 0, ..candidate(draining) });
    it.show_view();
    if node(draining) == ME {
        it.handle(Event::Drain);
    } else {
        it.wait(options.settle_moves);
    }
    let moves = requested(&mut it);
    let replaces = |voters: &[NodeId]| voters.len() == 3 && !voters.contains(&node(draining));
    assert!(moves.len() == 4 && moves.iter().all(|(_, to)| replaces(to)), "a drain begins with {moves:?}");
}

/// A move to a node that has left is called off.
pub(super) fn changed_target(mut rng: Rng) {
    let options = Options::default();
    let mut it = Subject::new(&mut rng, &options, 8, 4);
    it.wait(options.settle_moves + Duration::from_millis(rng.below(700)));
    let mut outdated = requested(&mut it);
    outdated.retain(|(_, voters)| voters.contains(&node(3)));
    let lacking = it.machine.awaited().filter(|it| it.missing == Missing::Voters).map(|it| it.shard);
    assert!(lacking.eq(outdated.iter().map(|(shard, _)| *shard)), "the node does not await {outdated:?}");
    it.view.remove(&3);
    it.show_view();
    it.wait(options.settle_moves);
    let renewed = requested(&mut it);
    for (shard, _) in outdated {
        assert!(renewed.contains(&(shard, VOTERS.to_vec())), "the move of {shard} is not called off");
    }
    // Only transfers to other nodes are left.
    assert!(it.machine.is_settled(|_| false), "a node with all its voters is not settled");
    let shard = ShardId(pick(&mut rng, &[0, 3, 7]));
    it.handle(Event::LostLeadership(shard));
    let lacks_leader = it.machine.awaited().any(|it| it.shard == shard && it.missing == Missing::Leader);
    assert!(lacks_leader, "a deposed leader still counts");
}

/// A shard has an additional voter while the need lasts, the limit has room, and the node takes shards.
pub(super) fn needs(mut rng: Rng) {
    let mut options = Options { replication: 1, ..Options::default() };
    (options.limits.needed, options.limits.needed_for) = (1, Duration::from_secs(2));
    let mut it = Subject::new(&mut rng, &options, 1, 5);
    let shard = ShardId(0);
    let target = |it: &Subject| it.machine.moves().next().expect("the shard has too many voters").to;
    let proposed = target(&it);
    let others: Vec<u8> = (1..5).filter(|number| !proposed.contains(&node(*number))).collect();
    let (first, second) = (node(others[0]), node(others[1]));
    for _ in 0..=rng.below(3) {
        it.handle(Event::Needed { shard, node: first });
        it.handle(Event::Needed { shard, node: second });
        it.wait(Duration::from_millis(1_500));
        let voters = target(&it);
        assert!(voters.contains(&first) && voters.len() == 2, "{voters:?} for a need of {first:?}");
    }
    if rng.chance(0.5) {
        it.wait(Duration::from_millis(600));
    } else {
        // The node may return with another build.
        let restarting = Candidate { stops: true, ..candidate(others[0]) };
        for state in [restarting, candidate(others[0])] {
            it.view.insert(others[0], state);
            it.show_view();
        }
    }
    assert_eq!(target(&it), proposed, "a need does not end");
    it.handle(Event::Needed { shard, node: second });
    assert!(target(&it).contains(&second), "a need that has ended still takes room");
}

/// Each shard has exactly the additional voters that it needs itself, and each need ends at its own time.
pub(super) fn separate_needs(mut rng: Rng) {
    let mut options = Options::default();
    options.limits.needed_for = Duration::from_secs(2);
    let mut it = Subject::new(&mut rng, &options, 4, 5);
    // The view has both the lowest and the highest id of a node.
    it.view.insert(u8::MAX, candidate(u8::MAX));
    it.show_view();
    let target = |it: &Subject, shard: ShardId| {
        let planned = it.machine.moves().find(|planned| planned.shard == shard);
        BTreeSet::from_iter(planned.map_or_else(|| VOTERS.to_vec(), |planned| planned.to))
    };
    let shards = [0, 1, 2, 3].map(ShardId);
    let (proposed, mut needs) = (shards.map(|shard| target(&it, shard)), Vec::new());
    for _ in 0..8 {
        let (shard, needed) = (pick(&mut rng, &shards), node(pick(&mut rng, &[0, 1, 2, 3, 4, u8::MAX])));
        it.handle(Event::Needed { shard, node: needed });
        needs.push((shard, needed, it.now + options.limits.needed_for));
        it.wait(Duration::from_millis(pick(&mut rng, &[0, 300, 900])));
        needs.retain(|(_, _, until)| *until > it.now);
        for (shard, mut expected) in shards.into_iter().zip(proposed.clone()) {
            expected.extend(needs.iter().filter(|(of, _, _)| *of == shard).map(|(_, needed, _)| *needed));
            assert_eq!(target(&it, shard), expected, "the voters of {shard} with the needs {needs:?}");
        }
    }
}

/// Shards move as soon as the view has settled, or has kept changing for five times as long. Changes before an earlier
/// calm do not count.
pub(super) fn changing_view(mut rng: Rng) {
    let mut options = Options::default();
    options.limits.moves_at_once = 8;
    let (mut it, settle) = (Subject::new(&mut rng, &options, 8, 3), options.settle_moves);
    it.wait(settle + Duration::from_millis(rng.below(3_000)));
    it.view.insert(3, candidate(3));
    it.show_view();
    let first = it.now;
    for change in 0..rng.below(12) {
        it.wait(settle * pick(&mut rng, &[1, 5, 9]) / 10);
        it.view.insert(9, Candidate { weight: 0, alive: change % 2 == 0, ..candidate(9) });
        it.show_view();
    }
    let due = (it.now + settle).min(first + settle * 5);
    it.wait(settle);
    let adds =
        |effect: &Effect| matches!(effect, Effect::SetTarget { voters, .. } if voters.contains(&node(3)));
    let begun = it.effects.iter().find(|(_, effect)| adds(effect)).map(|(at, _)| *at);
    assert_eq!(begun, Some(due), "the first move to a node that has joined at {first}");
}

/// A node that holds no shard and is dead or stops changes no target, because other nodes may not know of it.
pub(super) fn absent_stranger(mut rng: Rng) {
    let nodes = pick(&mut rng, &[3, 4, 6]);
    let mut it = Subject::new(&mut rng, &Options::default(), 16, nodes);
    let before: Vec<_> = it.machine.moves().collect();
    let (alive, stops) = pick(&mut rng, &[(false, false), (false, true), (true, true)]);
    it.view.insert(9, Candidate { alive, stops, ..candidate(9) });
    it.show_view();
    assert_eq!(it.machine.moves().collect::<Vec<_>>(), before, "the moves with {:?}", it.view[&9]);
}

/// A voter that the view has never shown gets the usual grace period, also from a leader that drains.
pub(super) fn unseen_voter(mut rng: Rng) {
    let options = Options { replace_after: Duration::from_secs(3), ..Options::default() };
    let (mut it, unseen) = (Subject::new(&mut rng, &options, 4, 5), node(9));
    if rng.chance(0.5) {
        it.handle(Event::Drain);
    }
    it.wait(Duration::from_millis(rng.below(5_000)));
    for shard in (0..4).map(ShardId) {
        let mut own = report(shard, 6, ME);
        own.version.epoch.0 += 1;
        own.replicas = vec![ME, node(1), unseen];
        it.handle(Event::OwnReport(own));
    }
    for expected in [0, 4] {
        it.wait(options.replace_after * 3 / 4);
        let replaced = it.machine.moves().filter(|it| !it.to.contains(&unseen)).count();
        assert_eq!(replaced, expected, "shards without a voter that was never seen, at {}", it.now);
    }
}
