//! Each test checks one rule: it passes events to one machine, and compares all effects.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{Epoch, Seed, ShardId};

use super::*;
use crate::proposal::propose_replicas;
use crate::ring::RingMember;
use crate::table::{Descriptor, Version};

const SHARDS: u32 = 4;

fn node(byte: u8) -> NodeId {
    NodeId([byte; 32])
}

fn nodes(bytes: &[u8]) -> Vec<NodeId> {
    bytes.iter().map(|byte| node(*byte)).collect()
}

fn candidate(byte: u8) -> Candidate {
    Candidate { node: node(byte), weight: 1, zone: String::new(), alive: true, stops: false }
}

fn dead(byte: u8) -> Candidate {
    Candidate { alive: false, ..candidate(byte) }
}

fn draining(byte: u8) -> Candidate {
    Candidate { weight: 0, ..candidate(byte) }
}

fn stopping(byte: u8) -> Candidate {
    Candidate { stops: true, ..candidate(byte) }
}

fn stopped(byte: u8) -> Candidate {
    Candidate { stops: true, ..dead(byte) }
}

fn view(bytes: &[u8]) -> Event {
    Event::Candidates(bytes.iter().map(|byte| candidate(*byte)).collect())
}

fn described(shard: u32, term: u64, epoch: u64, leader: u8, replicas: &[u8]) -> Descriptor {
    let version = Version { term, epoch: Epoch(epoch) };
    Descriptor { shard: ShardId(shard), version, leader: Some(node(leader)), replicas: nodes(replicas) }
}

/// The ring's proposal for these members: the voters of each shard, leader first.
fn proposed(bytes: &[u8]) -> Vec<Vec<NodeId>> {
    let table = ShardTable::initial(SHARDS).unwrap();
    let members = bytes.iter().map(|byte| RingMember { node: node(*byte), weight: 1, zone: String::new() });
    let shards = table.shards().iter().map(|shard| (shard.id, shard.start));
    propose_replicas(shards, members, 3).into_values().collect()
}

fn want(shard: u32, voters: &[u8], leader: u8) -> Effect {
    Effect::SetTarget { shard: ShardId(shard), voters: nodes(voters), leader: node(leader) }
}

fn byte(node: NodeId) -> u8 {
    node.0[0]
}

/// A machine and its current time.
struct Fixture {
    machine: Placement,
    now: Instant,
}

impl Fixture {
    fn new(me: u8) -> Self {
        Self::with(me, Options::default())
    }

    fn with(me: u8, options: Options) -> Self {
        let options = Options { summary_period: Duration::from_secs(36_000), ..options };
        let rng = Seed::from_number(1).rng();
        Self { machine: Placement::new(node(me), options, rng), now: Instant::ZERO }
    }

    /// The node `me`, which leads every shard. `replicas` are the voters of every shard, and `members` are in
    /// the view.
    fn leading(me: u8, replicas: &[u8], members: &[u8]) -> Self {
        let mut fixture = Self::new(me);
        fixture.handle(Event::Table(ShardTable::initial(SHARDS).unwrap()));
        for shard in 0..SHARDS {
            fixture.handle(Event::Holds { shard: ShardId(shard), holds: true });
            fixture.handle(Event::OwnReport(described(shard, 1, 1, me, replicas)));
        }
        fixture.handle(view(members));
        fixture
    }

    fn handle(&mut self, event: Event) -> Vec<Effect> {
        let mut out = Vec::new();
        self.machine.handle(self.now, event, &mut out);
        assert!(
            self.machine.next_deadline().is_none_or(|due| due > self.now),
            "the next deadline is in the past"
        );
        out.retain(|effect| !matches!(effect, Effect::SendSummary { .. }));
        out
    }

    /// Lets this time pass, with a tick at every deadline.
    fn after(&mut self, millis: u64) -> Vec<Effect> {
        let end = self.now + Duration::from_millis(millis);
        let mut effects = Vec::new();
        while let Some(due) = self.machine.next_deadline().filter(|due| *due <= end) {
            self.now = due;
            effects.extend(self.handle(Event::Tick));
        }
        self.now = end;
        effects
    }

    fn shard(&self, shard: u32) -> &Shard {
        self.machine.table().unwrap().shard(ShardId(shard)).unwrap()
    }
}

fn wants(effects: Vec<Effect>) -> BTreeMap<u32, (Vec<u8>, u8)> {
    let of = |effect| match effect {
        Effect::SetTarget { shard, voters, leader } => {
            (shard.0, (voters.into_iter().map(byte).collect(), byte(leader)))
        }
        other => panic!("{other:?}"),
    };
    effects.into_iter().map(of).collect()
}

#[test]
fn the_report_of_a_local_replica_is_stored_and_broadcast() {
    let mut fixture = Fixture::new(1);
    let early = described(2, 1, 0, 1, &[1]);
    assert_eq!(fixture.handle(Event::OwnReport(early.clone())), [Effect::Broadcast(early)]);
    fixture.handle(Event::Table(ShardTable::initial(SHARDS).unwrap()));
    assert_eq!(fixture.shard(2).leader, Some(node(1)), "the report that arrived before the table counts");
    let own = described(0, 1, 0, 1, &[1]);
    let expected = [Effect::Broadcast(own.clone()), Effect::TableChanged];
    assert_eq!(fixture.handle(Event::OwnReport(own.clone())), expected);
    assert_eq!(fixture.handle(Event::OwnReport(own)), []);
    assert_eq!(fixture.shard(0).replicas, [node(1)]);
    // Gossip reports a leader of a later term, so the next local report is outdated. The local replica has
    // lost the leadership, so it does not contradict the gossip.
    fixture.handle(Event::LostLeadership(ShardId(0)));
    assert_eq!(fixture.handle(Event::Descriptor(described(0, 3, 0, 2, &[1, 2]))), [Effect::TableChanged]);
    assert_eq!(
        fixture.handle(Event::OwnReport(described(0, 2, 0, 1, &[1, 2]))),
        [Effect::CheckLeadership(ShardId(0))]
    );
    assert_eq!(fixture.shard(0).leader, Some(node(2)));
    assert_eq!(fixture.handle(Event::LostLeadership(ShardId(0))), []);
    assert_eq!(fixture.after(10_000), []);
    assert_eq!(fixture.handle(Event::OwnReport(described(99, 2, 0, 1, &[1, 2]))), []);
}

#[test]
fn a_single_node_needs_no_moves() {
    let mut fixture = Fixture::leading(1, &[1], &[1]);
    assert_eq!(fixture.after(100_000), []);
    assert!(fixture.machine.is_settled(|_| false));
    fixture.handle(Event::LostLeadership(ShardId(3)));
    let missing: Vec<_> = fixture.machine.moves().map(|shard| (shard.shard.0, shard.missing)).collect();
    assert_eq!(missing, [(3, Missing::Leader)]);
}

#[test]
fn shards_get_more_voters_once_the_view_is_stable_and_then_other_leaders() {
    let mut fixture = Fixture::leading(1, &[1], &[1, 2, 3]);
    assert_eq!(fixture.after(199), []);
    let expected: Vec<Effect> = (0..SHARDS).map(|shard| want(shard, &[1, 2, 3], 1)).collect();
    assert_eq!(fixture.after(1), expected);
    assert!(!fixture.machine.is_settled(|_| false));
    assert_eq!(fixture.after(999), []);
    assert_eq!(fixture.after(1), expected, "an incomplete move is requested again");
    for (shard, voters) in (0..SHARDS).zip(proposed(&[1, 2, 3])) {
        let grown = described(shard, 1, 2, 1, &[1, 2, 3]);
        let mut expected = vec![Effect::Broadcast(grown.clone()), Effect::TableChanged];
        if voters[0] != node(1) {
            expected.insert(1, want(shard, &[1, 2, 3], byte(voters[0])));
        }
        assert_eq!(fixture.handle(Event::OwnReport(grown)), expected);
        // The proposed node is elected.
        if voters[0] != node(1) {
            fixture.handle(Event::LostLeadership(ShardId(shard)));
        }
        fixture.handle(Event::Descriptor(described(shard, 2, 2, byte(voters[0]), &[1, 2, 3])));
    }
    assert_eq!(fixture.after(10_000), []);
    assert!(fixture.machine.is_settled(|_| false));
}

#[test]
fn only_leaders_get_targets() {
    let mut fixture = Fixture::new(1);
    let mut table = ShardTable::initial(SHARDS).unwrap();
    table.update(described(0, 1, 1, 2, &[1, 2]));
    // After a restart, the table may name node 1 as a leader. But node 1 leads only after its own replica
    // has reported the leadership.
    table.update(described(1, 1, 1, 1, &[1, 2]));
    fixture.handle(Event::Table(table));
    fixture.handle(view(&[1, 2, 3]));
    assert_eq!(fixture.after(10_000), []);
    assert!(!fixture.machine.is_settled(|_| false));
    let own = described(1, 2, 1, 1, &[1, 2]);
    // If the ring proposes node 3 as the leader, node 1 leads until node 3 is a voter.
    let leader = Some(byte(proposed(&[1, 2, 3])[1][0])).filter(|leader| *leader != 3).unwrap_or(1);
    let expected = [Effect::Broadcast(own.clone()), want(1, &[1, 2, 3], leader), Effect::TableChanged];
    assert_eq!(fixture.handle(Event::OwnReport(own)), expected);
}

#[test]
fn a_dead_voter_is_replaced_after_the_grace_period_if_another_node_exists() {
    let mut fixture = Fixture::leading(1, &[1, 2, 3], &[1, 2, 3]);
    fixture.after(10_000);
    fixture.handle(Event::Candidates(vec![candidate(1), candidate(2), dead(3)]));
    let late = wants(fixture.after(100_000));
    assert!(
        late.values().all(|(voters, leader)| voters == &[1, 2, 3] && *leader != 3),
        "no other node can replace it"
    );

    let mut fixture = Fixture::leading(1, &[1, 2, 3], &[1, 2, 3]);
    fixture.after(10_000);
    let view = vec![candidate(1), candidate(2), dead(3), candidate(4)];
    fixture.handle(Event::Candidates(view));
    let before = wants(fixture.after(29_999));
    assert!(before.values().all(|(voters, _)| voters == &[1, 2, 3]), "{before:?}");
    let replaced = wants(fixture.after(1_001));
    assert_eq!(replaced.len(), SHARDS as usize);
    assert!(replaced.values().all(|(voters, _)| voters == &[1, 2, 4]), "{replaced:?}");
}

#[test]
fn a_voter_that_returns_within_the_grace_period_stays() {
    let mut fixture = Fixture::leading(1, &[1, 2, 3], &[1, 2, 3]);
    fixture.after(10_000);
    fixture.handle(Event::Candidates(vec![candidate(1), candidate(2), dead(3)]));
    fixture.after(29_000);
    fixture.handle(view(&[1, 2, 3]));
    fixture.after(10_000);
    fixture.handle(Event::Candidates(vec![candidate(1), candidate(2), dead(3), candidate(4)]));
    let wants = wants(fixture.after(29_000));
    assert!(wants.values().all(|(voters, _)| voters.contains(&3)), "each death starts a new grace period");
}

#[test]
fn a_voter_that_left_is_removed_immediately_and_an_unknown_voter_after_the_grace_period() {
    let mut fixture = Fixture::leading(1, &[1, 2, 3], &[1, 2, 3]);
    fixture.after(10_000);
    fixture.handle(view(&[1, 2]));
    let left = wants(fixture.after(200));
    assert!(left.len() == SHARDS as usize && left.values().all(|(voters, _)| voters == &[1, 2]));

    let mut fixture = Fixture::leading(1, &[1, 2, 9], &[1, 2, 4]);
    let before = wants(fixture.after(29_999));
    assert!(before.values().all(|(voters, _)| voters.contains(&9)), "{before:?}");
    let after = wants(fixture.after(1_001));
    assert!(after.len() == SHARDS as usize && after.values().all(|(voters, _)| voters == &[1, 2, 4]));
}

#[test]
fn a_dead_node_that_the_view_forgets_did_not_leave() {
    let mut fixture = Fixture::leading(1, &[1, 2, 3], &[1, 2, 3]);
    fixture.after(10_000);
    fixture.handle(Event::Candidates(vec![candidate(1), candidate(2), dead(3)]));
    fixture.after(1_000);
    fixture.handle(view(&[1, 2]));
    assert!(wants(fixture.after(100_000)).values().all(|(voters, _)| voters == &[1, 2, 3]));
}

#[test]
fn dead_nodes_without_shards_are_ignored() {
    let mut fixture = Fixture::leading(1, &[1], &[1]);
    let mut members: Vec<Candidate> = (100..130).map(dead).collect();
    members.insert(0, candidate(1));
    fixture.handle(Event::Candidates(members));
    assert!(
        fixture.machine.is_settled(|_| false),
        "the dead nodes hold no shards, so a peer may have invented them"
    );
    // During the grace period, a dead node that holds a shard stays a voter.
    let mut fixture = Fixture::leading(1, &[1, 2, 3], &[1, 2, 3]);
    fixture.after(1_000);
    fixture.handle(Event::Candidates(vec![candidate(1), candidate(2), dead(3), candidate(4)]));
    assert!(fixture.after(20_000).iter().all(|effect| match effect {
        Effect::SetTarget { voters, .. } => voters.contains(&node(3)),
        _ => true,
    }));
}

#[test]
fn a_dead_node_does_not_become_a_voter() {
    let mut fixture = Fixture::leading(1, &[1], &[1, 2, 3]);
    fixture.handle(Event::Candidates(vec![candidate(1), candidate(2), dead(3)]));
    let wants = wants(fixture.after(20_000));
    assert!(wants.len() == SHARDS as usize && wants.values().all(|(voters, _)| voters == &[1, 2]));
}

#[test]
fn a_move_that_would_lose_the_quorum_is_not_requested() {
    // Node 3 drains while node 2 is dead. Without node 3, only one of two voters would be alive.
    let mut fixture = Fixture::leading(1, &[1, 2, 3], &[1, 2, 3]);
    fixture.after(10_000);
    fixture.handle(Event::Candidates(vec![candidate(1), dead(2), draining(3)]));
    assert!(wants(fixture.after(100_000)).values().all(|(voters, _)| voters == &[1, 2, 3]));
}

#[test]
fn the_number_of_simultaneous_moves_is_limited() {
    let mut fixture = Fixture::with(
        1,
        Options {
            limits: PlacementLimits { moves_at_once: 2, ..PlacementLimits::PRODUCTION },
            ..Options::default()
        },
    );
    fixture.handle(Event::Table(ShardTable::initial(SHARDS).unwrap()));
    for shard in 0..SHARDS {
        let replicas: &[u8] = if shard == 3 { &[1] } else { &[1, 2] };
        fixture.handle(Event::OwnReport(described(shard, 1, 1, 1, replicas)));
    }
    fixture.handle(view(&[1, 2, 3]));
    let first: Vec<u32> = wants(fixture.after(200)).into_keys().collect();
    assert_eq!(first, [0, 3], "the shard with the fewest replicas comes first");
    fixture.handle(Event::Descriptor(described(3, 2, 2, 2, &[1, 2, 3])));
    let effects = fixture.handle(Event::LostLeadership(ShardId(3)));
    assert!(matches!(&effects[0], Effect::SetTarget { shard: ShardId(1), .. }), "the next move starts");
    // A move that never ends does not block the others forever.
    let asked: BTreeSet<u32> = wants(fixture.after(59_000)).into_keys().collect();
    assert_eq!(asked, BTreeSet::from([0, 1]));
    let asked: BTreeSet<u32> = wants(fixture.after(2_000)).into_keys().collect();
    assert_eq!(asked, BTreeSet::from([0, 1, 2]));
}

#[test]
fn a_busy_node_replaces_voters_at_intervals_unless_that_is_urgent() {
    let busy = |voters: &[u8], candidates: Vec<Candidate>| {
        let mut fixture = Fixture::with(1, Options::default());
        fixture.handle(Event::Table(ShardTable::initial(SHARDS).unwrap()));
        for shard in 0..SHARDS {
            fixture.handle(Event::OwnReport(described(shard, 1, 1, 1, voters)));
        }
        fixture.handle(Event::Busy(true));
        fixture.handle(view(voters));
        fixture.handle(Event::Candidates(candidates));
        fixture
    };
    let (all, nodes) = (SHARDS as usize, || vec![candidate(1), candidate(2), candidate(4)]);
    let mut fixture = busy(&[1, 2, 3], nodes());
    assert_eq!([200, 1_000].map(|ms| wants(fixture.after(ms)).len()), [1, 2]);
    fixture.handle(Event::Busy(false));
    assert_eq!(wants(fixture.after(1_000)).len(), all);

    assert_eq!(wants(busy(&[1, 2], nodes()).after(200)).len(), all, "the shards have too few voters");
    let with_drain = vec![candidate(1), candidate(2), draining(3), candidate(4)];
    assert_eq!(wants(busy(&[1, 2, 3], with_drain).after(200)).len(), all);
}

#[test]
fn a_declined_move_does_not_block_other_shards() {
    let limits = PlacementLimits { moves_at_once: 1, ..PlacementLimits::PRODUCTION };
    let mut fixture = Fixture::with(1, Options { limits, ..Options::default() });
    fixture.handle(Event::Table(ShardTable::initial(SHARDS).unwrap()));
    for shard in 0..SHARDS {
        fixture.handle(Event::OwnReport(described(shard, 1, 1, 1, &[1])));
    }
    fixture.handle(view(&[1, 2, 3]));
    assert_eq!(wants(fixture.after(200)).into_keys().collect::<Vec<_>>(), [0]);
    let next = fixture.handle(Event::Declined(ShardId(0)));
    assert_eq!(wants(next).into_keys().collect::<Vec<_>>(), [1]);
    let asked = wants(fixture.after(1_000));
    assert_eq!(asked.into_keys().collect::<Vec<_>>(), [0, 1], "the declined move is requested again");
}

#[test]
fn a_move_that_an_earlier_leader_began_does_not_wait_for_other_moves() {
    let limits = PlacementLimits { moves_at_once: 1, ..PlacementLimits::PRODUCTION };
    let mut fixture = Fixture::with(1, Options { limits, ..Options::default() });
    fixture.handle(Event::Table(ShardTable::initial(SHARDS).unwrap()));
    for shard in 0..3 {
        fixture.handle(Event::OwnReport(described(shard, 1, 1, 1, &[1])));
    }
    fixture.handle(view(&[1, 2, 3]));
    assert_eq!(wants(fixture.after(200)).into_keys().collect::<Vec<_>>(), [0]);
    assert_eq!(wants(fixture.handle(Event::HasLearner(ShardId(2)))).into_keys().collect::<Vec<_>>(), [2]);
    // The report of a learner is valid only until the leadership ends.
    fixture.handle(Event::HasLearner(ShardId(3)));
    fixture.handle(Event::LostLeadership(ShardId(3)));
    fixture.handle(Event::OwnReport(described(3, 1, 1, 1, &[1])));
    assert_eq!(wants(fixture.after(1_000)).into_keys().collect::<Vec<_>>(), [0, 2]);
}

#[test]
fn a_move_is_cancelled_when_its_reason_is_gone() {
    let mut fixture = Fixture::leading(1, &[1], &[1, 2]);
    assert_eq!(fixture.after(200).len(), SHARDS as usize);
    fixture.handle(Event::Candidates(vec![candidate(1), dead(2)]));
    let off = fixture.after(200);
    assert_eq!(off, (0..SHARDS).map(|shard| want(shard, &[1], 1)).collect::<Vec<_>>());
    assert_eq!(fixture.after(10_000), []);
}

#[test]
fn a_drain_gives_all_shards_away_and_ends_when_the_node_holds_none() {
    let mut fixture = Fixture::leading(1, &[1, 2, 3], &[1, 2, 3]);
    fixture.after(10_000);
    let effects = wants(fixture.handle(Event::Drain));
    assert!(effects.values().all(|(voters, leader)| voters == &[2, 3] && *leader != 1));
    assert_eq!(effects.len(), SHARDS as usize);
    for shard in 0..SHARDS {
        fixture.handle(Event::LostLeadership(ShardId(shard)));
        let effects = fixture.handle(Event::Holds { shard: ShardId(shard), holds: false });
        assert_eq!(effects.contains(&Effect::Drained), shard == SHARDS - 1);
    }
    assert_eq!(fixture.handle(Event::Drain), []);
}

/// The node `me`, which leads only the shards that the ring proposes for it. Nodes 1, 2 and 3 hold every shard.
fn settled(me: u8) -> Fixture {
    let mut fixture = Fixture::new(me);
    fixture.handle(Event::Table(ShardTable::initial(SHARDS).unwrap()));
    fixture.handle(view(&[1, 2, 3]));
    for (shard, order) in (0..).zip(proposed(&[1, 2, 3])) {
        fixture.handle(Event::Holds { shard: ShardId(shard), holds: true });
        let descriptor = described(shard, 1, 1, byte(order[0]), &[1, 2, 3]);
        let is_own = order[0] == node(me);
        fixture.handle(if is_own { Event::OwnReport(descriptor) } else { Event::Descriptor(descriptor) });
    }
    assert_eq!(fixture.after(10_000), []);
    fixture
}

#[test]
fn a_stopping_node_hands_over_its_leaderships_and_keeps_its_replicas() {
    let mut fixture = settled(1);
    fixture.handle(Event::Candidates(vec![stopping(1), candidate(2), candidate(3)]));
    let targets = wants(fixture.handle(Event::Drain));
    assert!(!targets.is_empty());
    assert!(targets.values().all(|(voters, leader)| voters == &[1, 2, 3] && *leader != 1), "{targets:?}");
    for shard in targets.keys() {
        assert!(!fixture.handle(Event::LostLeadership(ShardId(*shard))).contains(&Effect::Drained));
    }
    let learn = |shard: &u32| fixture.handle(Event::Descriptor(described(*shard, 2, 1, 2, &[1, 2, 3])));
    let ends: Vec<bool> = targets.keys().map(learn).map(|out| out.contains(&Effect::Drained)).collect();
    assert_eq!(ends.iter().position(|ends| *ends), Some(targets.len() - 1));
}

#[test]
fn a_stopping_node_waits_for_its_leader_also_if_the_table_names_another_one() {
    let mut fixture = Fixture::new(1);
    fixture.handle(Event::Table(ShardTable::initial(SHARDS).unwrap()));
    fixture.handle(Event::Holds { shard: ShardId(0), holds: true });
    fixture.handle(Event::Descriptor(described(0, 3, 1, 2, &[1, 2, 3])));
    fixture.handle(Event::OwnReport(described(0, 2, 1, 1, &[1, 2, 3])));
    fixture.handle(Event::Candidates(vec![stopping(1), candidate(2), candidate(3)]));
    assert!(!fixture.handle(Event::Drain).contains(&Effect::Drained));
    assert!(fixture.handle(Event::LostLeadership(ShardId(0))).contains(&Effect::Drained));
}

#[test]
fn a_stopped_node_stays_a_voter_for_the_grace_period_or_until_it_is_forgotten() {
    for is_forgotten in [false, true] {
        let mut fixture = settled(1);
        fixture.handle(Event::Candidates(vec![candidate(1), candidate(2), stopped(3)]));
        assert_eq!(fixture.after(20_000), []);
        if is_forgotten {
            fixture.handle(view(&[1, 2]));
        }
        let targets = wants(fixture.after(if is_forgotten { 500 } else { 10_500 }));
        assert!(!targets.is_empty() && targets.values().all(|(voters, _)| voters == &[1, 2]), "{targets:?}");
    }
}

#[test]
fn a_shard_without_a_majority_of_staying_voters_removes_those_that_stop() {
    let mut fixture = settled(1);
    fixture.handle(Event::Candidates(vec![stopping(1), candidate(2), stopped(3)]));
    let targets = wants(fixture.handle(Event::Drain));
    assert!(!targets.is_empty() && targets.values().all(|target| *target == (vec![2], 2)), "{targets:?}");
    for shard in targets.keys() {
        assert!(!fixture.handle(Event::LostLeadership(ShardId(*shard))).contains(&Effect::Drained));
    }
    for shard in 0..SHARDS {
        let effects = fixture.handle(Event::Holds { shard: ShardId(shard), holds: false });
        assert_eq!(effects.contains(&Effect::Drained), shard == SHARDS - 1);
    }
}

#[test]
fn a_cancelled_drain_keeps_the_shards_and_can_start_again() {
    let mut fixture = Fixture::leading(1, &[1, 2, 3], &[1, 2, 3]);
    fixture.after(10_000);
    let given = wants(fixture.handle(Event::Drain));
    assert_eq!(given.len(), SHARDS as usize);
    let kept = wants(fixture.handle(Event::Undrain));
    assert!(kept.values().all(|(voters, _)| voters.contains(&1)), "{kept:?}");
    assert_eq!(kept.len(), SHARDS as usize, "every leader gets a new target that includes this node");
    assert_eq!(fixture.handle(Event::Undrain), []);
    assert_eq!(wants(fixture.handle(Event::Drain)), given);
}

#[test]
fn a_drain_ends_immediately_if_no_other_node_can_take_the_shards() {
    let mut alone = Fixture::leading(1, &[1], &[1]);
    assert_eq!(alone.handle(Event::Drain), [Effect::Drained]);
    let mut fresh = Fixture::new(1);
    assert_eq!(fresh.handle(Event::Drain), [Effect::Drained]);
    let mut all = Fixture::leading(1, &[1, 2, 3], &[1, 2, 3]);
    all.after(10_000);
    all.handle(Event::Drain);
    let everybody = vec![draining(1), draining(2), draining(3)];
    let effects = all.handle(Event::Candidates(everybody));
    assert!(effects.contains(&Effect::Drained));
    let called_off = wants(effects.into_iter().filter(|effect| *effect != Effect::Drained).collect());
    assert!(called_off.values().all(|(voters, leader)| voters == &[1, 2, 3] && *leader == 1));
    assert_eq!(all.after(10_000), []);
}

/// Returns, for shard 0: the proposed leader, the proposed voters, these voters with one additional member,
/// and the event that makes the member needed.
fn with_additional_voter(members: &[u8]) -> (u8, Vec<u8>, Vec<u8>, Event) {
    let mut voters: Vec<u8> = proposed(members)[0].iter().copied().map(byte).collect();
    let leader = voters[0];
    voters.sort_unstable();
    let needed = *members.iter().find(|member| !voters.contains(member)).unwrap();
    let mut more = voters.clone();
    more.push(needed);
    more.sort_unstable();
    (leader, voters, more, Event::Needed { shard: ShardId(0), node: node(needed) })
}

#[test]
fn a_node_that_a_shard_needs_is_an_additional_voter_for_a_while() {
    let members = [1, 2, 3, 4, 5, 6];
    let (me, voters, more, need) = with_additional_voter(&members);
    let mut fixture = Fixture::new(me);
    fixture.handle(Event::Table(ShardTable::initial(SHARDS).unwrap()));
    fixture.handle(Event::OwnReport(described(0, 1, 1, me, &voters)));
    fixture.handle(view(&members));
    assert_eq!(fixture.after(10_000), []);
    assert_eq!(fixture.handle(need.clone()), [want(0, &more, me)]);
    fixture.handle(Event::OwnReport(described(0, 1, 2, me, &more)));
    assert_eq!(fixture.after(1_000), []);
    assert_eq!(fixture.handle(need), [], "the shard has the voter already, and keeps it for longer");
    assert_eq!(fixture.after(599_999), []);
    assert_eq!(fixture.after(1), [want(0, &voters, me)]);
}

#[test]
fn a_needed_node_that_stops_is_no_longer_needed() {
    let members = [1, 2, 3, 4, 5, 6];
    let (me, _, more, need) = with_additional_voter(&members);
    let Event::Needed { node: needed, .. } = need else { panic!("{need:?}") };
    let mut fixture = Fixture::new(me);
    fixture.handle(Event::Table(ShardTable::initial(SHARDS).unwrap()));
    fixture.handle(view(&members));
    fixture.handle(need);
    fixture.handle(Event::OwnReport(described(0, 1, 1, me, &more)));
    assert_eq!(fixture.after(10_000), []);
    let stopping = |member: &u8| if node(*member) == needed { draining(*member) } else { candidate(*member) };
    for event in [Event::Candidates(members.iter().map(stopping).collect()), view(&members)] {
        fixture.handle(event);
        let wants = wants(fixture.after(2_000));
        assert!(!wants.is_empty() && wants.values().all(|(voters, _)| !voters.contains(&byte(needed))));
    }
}

#[test]
fn other_nodes_do_not_wait_for_the_removal_of_additional_voters() {
    let members = [1, 2, 3, 4, 5];
    let leaders: Vec<u8> = proposed(&members).iter().map(|voters| byte(voters[0])).collect();
    let me = *members.iter().find(|member| !leaders.contains(member)).unwrap();
    let mut fixture = Fixture::new(me);
    fixture.handle(Event::Table(ShardTable::initial(SHARDS).unwrap()));
    for (shard, leader) in (0..SHARDS).zip(leaders) {
        fixture.handle(Event::Descriptor(described(shard, 1, 1, leader, &members)));
    }
    fixture.handle(view(&members));
    let missing: Vec<Missing> = fixture.machine.moves().map(|it| it.missing).collect();
    assert_eq!(missing, [Missing::Removal; SHARDS as usize]);
    assert!(fixture.machine.is_settled(|_| false));
}

#[test]
fn a_flapping_view_delays_moves_only_for_a_limited_time() {
    let mut fixture = Fixture::leading(1, &[1], &[1]);
    fixture.after(10_000);
    let start = fixture.now;
    let mut effects = Vec::new();
    while effects.is_empty() && fixture.now - start < Duration::from_secs(10) {
        let weight = 1 + u16::from((fixture.now.as_nanos() / 100_000_000).is_multiple_of(2));
        let other = Candidate { weight, ..candidate(2) };
        effects = fixture.handle(Event::Candidates(vec![candidate(1), other]));
        effects.extend(fixture.after(100));
    }
    assert!(matches!(effects[0], Effect::SetTarget { .. }));
    let waited = fixture.now - start;
    assert!(waited >= Duration::from_millis(1000) && waited <= Duration::from_millis(1100), "{waited:?}");
}

#[test]
fn a_node_that_wrongly_claims_leadership_gets_the_current_descriptor() {
    let mut fixture = Fixture::leading(2, &[1, 2], &[1, 2]);
    let newer = described(0, 4, 1, 2, &[1, 2]);
    fixture.handle(Event::OwnReport(newer.clone()));
    let told = fixture.handle(Event::Descriptor(described(0, 3, 1, 1, &[1, 2])));
    assert_eq!(told, [Effect::SendDescriptor { to: node(1), descriptor: newer }]);
    assert_eq!(fixture.handle(Event::Descriptor(described(0, 3, 1, 7, &[1, 2]))), []);
}

#[test]
fn different_tables_are_exchanged_until_they_are_equal() {
    let mut fixture = Fixture::leading(1, &[1], &[1, 2]);
    let hash = fixture.machine.table().unwrap().hash();
    assert_eq!(fixture.handle(Event::Summary { from: node(2), hash }), []);
    let asked = fixture.handle(Event::Summary { from: node(2), hash: 7 });
    assert_eq!(asked, [Effect::SendTable { to: node(2), table: fixture.machine.table().unwrap().clone() }]);
    // A table is large, so a second summary within 100 ms gets no answer. A node outside the view never gets
    // one.
    assert_eq!(fixture.handle(Event::Summary { from: node(2), hash: 7 }), []);
    assert_eq!(fixture.handle(Event::Summary { from: node(9), hash: 7 }), []);
    fixture.after(100);
    let mut theirs = ShardTable::initial(SHARDS).unwrap();
    theirs.update(described(2, 5, 1, 2, &[2]));
    let effects = fixture.handle(Event::TableFrom { from: node(2), table: theirs });
    let send = Effect::SendTable { to: node(2), table: fixture.machine.table().unwrap().clone() };
    assert_eq!(effects, [Effect::CheckLeadership(ShardId(2)), send]);
    assert_eq!(fixture.handle(Event::LostLeadership(ShardId(2))), [Effect::TableChanged]);
    assert_eq!(fixture.shard(2).leader, Some(node(2)));
}

#[test]
fn tables_are_compared_at_random_times_around_the_period() {
    let options = Options { summary_period: Duration::from_secs(4), ..Options::default() };
    let mut machine = Placement::new(node(1), options, Seed::from_number(1).rng());
    let (mut now, mut seconds) = (Instant::ZERO, BTreeSet::new());
    for _ in 0..50 {
        machine.handle(now, Event::Tick, &mut Vec::new());
        let due = machine.next_deadline().unwrap();
        seconds.insert((due - now).as_secs());
        now = due;
    }
    assert_eq!(seconds, BTreeSet::from([3, 4]));
}

#[test]
fn tables_with_other_ranges_and_unknown_shards_change_nothing() {
    let mut fixture = Fixture::leading(1, &[1], &[1, 2]);
    let table = ShardTable::initial(7).unwrap();
    assert_eq!(fixture.handle(Event::TableFrom { from: node(2), table: table.clone() }), []);
    assert_eq!(fixture.handle(Event::Table(table)), []);
    for event in [
        Event::Descriptor(described(6, 9, 1, 2, &[2])),
        Event::LostLeadership(ShardId(77)),
        Event::Holds { shard: ShardId(77), holds: false },
    ] {
        assert_eq!(fixture.handle(event), []);
    }
    let mut fresh = Fixture::new(1);
    assert_eq!(fresh.handle(Event::Descriptor(described(0, 1, 1, 2, &[2]))), []);
    assert_eq!(fresh.handle(Event::Summary { from: node(2), hash: 1 }), []);
}

mod lies;

#[test]
fn a_leader_that_returns_within_one_series_of_reports_gets_its_target_again() {
    let mut fixture = Fixture::leading(1, &[1], &[1, 2, 3]);
    assert_eq!(wants(fixture.after(200)).len(), SHARDS as usize);
    let (own, mut out) = (described(0, 2, 1, 1, &[1]), Vec::new());
    for report in [Event::LostLeadership(ShardId(0)), Event::OwnReport(own.clone())] {
        fixture.machine.record(fixture.now, report, &mut out);
    }
    assert_eq!(out, [Effect::Broadcast(own)]);
    assert_eq!(fixture.handle(Event::Tick), [want(0, &[1, 2, 3], 1), Effect::TableChanged]);
}
