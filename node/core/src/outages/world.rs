//! Episodes in which a node must log an outage, or must stay silent.

mod levels;

use std::collections::BTreeSet;
use std::time::Duration;

use gritmesh_membership::ClusterEvent;
use gritmesh_runtime::{Instant, NodeId, NodeInfo, Rng, ShardId};
use gritmesh_testkit::pick;

use super::record::Change;
use super::{
    Event, LeaderChanges, Observation, Outages, Record, STARTING_TIME, ShardObservation, UNSERVED_TIME,
};

const ME: NodeId = NodeId([1; 32]);
const TWO: NodeId = NodeId([2; 32]);
const THREE: NodeId = NodeId([3; 32]);
const SHARDS: u32 = 8;

/// Runs one of the longer episodes, and a short one.
pub(crate) fn check_outages(rng: &mut Rng) {
    let episodes: &[fn(&mut Rng)] = &[
        a_healthy_cluster_logs_nothing_while_shards_move,
        a_lost_majority_and_its_return_are_logged_with_the_number_of_shards,
        a_starting_node_has_some_time_to_find_the_others,
        an_unready_node_logs_the_reason_and_its_return,
        a_leaving_node_logs_no_outages,
        lost_and_taken_over_leaderships_are_logged_together,
        taking_over_from_a_node_that_left_is_no_warning,
        one_shard_of_many_that_changes_its_leader_is_no_outage,
        an_unserved_shard_is_logged_after_some_time,
        the_death_and_the_return_of_a_member_are_logged,
        flapping_members_do_not_fill_the_log,
        random_events_do_not_fill_the_log,
    ];
    let episode = pick(rng, episodes);
    episode(rng);
    short_outages_do_not_add_up(rng);
    shards_that_shrink_to_one_voter_are_logged(rng);
    a_node_that_has_always_been_alone_warns_once(rng);
    levels::check();
}

/// A node that reports its state every second, in virtual time.
struct Watch {
    outages: Outages,
    now: Instant,
    observation: Observation,
}

impl Watch {
    /// A node of a healthy cluster of three. Each node leads about a third of the shards.
    fn new(rng: &mut Rng) -> Self {
        let leader = |shard: u32| [ME, TWO, THREE][shard as usize % 3];
        let shard = |shard| ShardObservation {
            shard: ShardId(shard),
            leader: Some(leader(shard)),
            voters: 3,
            cut_off: false,
            serves: leader(shard) == ME,
        };
        let observation = Observation {
            me: ME,
            waits_for: None,
            is_leaving: false,
            active: [ME, TWO, THREE].into(),
            left: BTreeSet::new(),
            shards: (0..SHARDS).map(shard).collect(),
        };
        Self { outages: Outages::default(), now: Instant::ZERO + secs(rng.below(100)), observation }
    }

    /// Lets some seconds pass and returns the records.
    fn seconds(&mut self, seconds: u64) -> Vec<Record> {
        let mut logged = Vec::new();
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            self.outages.handle(self.now, Event::Observed(self.observation.clone()), &mut logged);
        }
        logged
    }

    fn member(&mut self, event: &ClusterEvent) -> Vec<Record> {
        let mut logged = Vec::new();
        self.outages.handle(self.now, Event::Member(event), &mut logged);
        logged
    }

    fn led_by(&mut self, from: NodeId, to: Option<NodeId>) {
        for shard in self.observation.shards.iter_mut().filter(|shard| shard.leader == Some(from)) {
            shard.leader = to;
            shard.serves = to == Some(ME);
        }
    }

    fn set_voters(&mut self, voters: usize) {
        for shard in &mut self.observation.shards {
            shard.voters = voters;
        }
    }

    fn cut_off(&mut self, shards: usize) {
        for (index, shard) in self.observation.shards.iter_mut().enumerate() {
            shard.cut_off = index < shards;
        }
    }
}

fn info(node: NodeId) -> NodeInfo {
    NodeInfo { name: "two".into(), ..NodeInfo::new(node, ([127, 0, 0, 1], 7946)) }
}

fn changes(records: &[Record]) -> Vec<Change> {
    let change = |record: &Record| match record {
        Record::Member { change, .. } => Some(*change),
        _ => None,
    };
    records.iter().filter_map(change).collect()
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn a_healthy_cluster_logs_nothing_while_shards_move(rng: &mut Rng) {
    let mut watch = Watch::new(rng);
    assert_eq!(watch.seconds(100), []);
    watch.led_by(ME, Some(TWO));
    assert_eq!(watch.seconds(100), [], "an orderly handover is not logged");
    watch.led_by(TWO, Some(ME));
    assert_eq!(watch.seconds(100), [], "and back");
}

fn a_lost_majority_and_its_return_are_logged_with_the_number_of_shards(rng: &mut Rng) {
    let mut watch = Watch::new(rng);
    watch.seconds(5);
    let (first, then) = (pick(rng, &[1, 3, 7]), pick(rng, &[2, 8]));
    watch.cut_off(first);
    let of = SHARDS as usize;
    assert_eq!(watch.seconds(5), [Record::MajorityLost { shards: first, of, lasted: secs(1) }]);
    watch.cut_off(then);
    assert_eq!(watch.seconds(8), [Record::MajorityLost { shards: then, of, lasted: secs(11) }]);
    assert_eq!(watch.seconds(60), [Record::MajorityLost { shards: then, of, lasted: secs(71) }]);
    watch.cut_off(0);
    assert_eq!(
        watch.seconds(5),
        [Record::MajorityRegained { shards: first.max(then), of, lasted: secs(73) }]
    );
    watch.cut_off(1);
    assert_eq!(watch.seconds(6), [Record::MajorityLost { shards: 1, of, lasted: secs(5) }]);
    watch.cut_off(0);
    assert_eq!(watch.seconds(1), [Record::MajorityRegained { shards: 1, of, lasted: secs(6) }]);
    assert_eq!(watch.seconds(300), []);
}

fn a_starting_node_has_some_time_to_find_the_others(rng: &mut Rng) {
    let mut watch = Watch::new(rng);
    watch.observation.waits_for = Some("a cluster".into());
    watch.cut_off(SHARDS as usize);
    assert_eq!(watch.seconds(30), []);
    watch.cut_off(0);
    watch.observation.waits_for = None;
    assert_eq!(watch.seconds(30), [], "the node has started in time");
    let mut late = Watch::new(rng);
    late.observation.waits_for = Some("a cluster".into());
    late.cut_off(2);
    let logged = late.seconds(40);
    assert_eq!(logged, [Record::MajorityLost { shards: 2, of: SHARDS as usize, lasted: STARTING_TIME }]);
}

fn an_unready_node_logs_the_reason_and_its_return(rng: &mut Rng) {
    let mut watch = Watch::new(rng);
    watch.seconds(5);
    watch.observation.waits_for = Some("leaders of 2 of 8 shards".into());
    assert_eq!(watch.seconds(2), [], "an election may take that long");
    let waits_for = "leaders of 2 of 8 shards".to_owned();
    assert_eq!(watch.seconds(2), [Record::NotReady { waits_for, lasted: secs(2) }]);
    watch.observation.waits_for = None;
    assert_eq!(watch.seconds(1), [Record::ReadyAgain { lasted: secs(4) }]);
}

fn short_outages_do_not_add_up(rng: &mut Rng) {
    let mut watch = Watch::new(rng);
    watch.seconds(5);
    for _ in 0..3 {
        watch.observation.waits_for = Some("leaders of 2 of 8 shards".into());
        assert_eq!(watch.seconds(2), [], "each election may take that long");
        watch.observation.waits_for = None;
        assert_eq!(watch.seconds(1 + rng.below(5)), []);
    }
}

fn shards_that_shrink_to_one_voter_are_logged(rng: &mut Rng) {
    let (mut watch, of) = (Watch::new(rng), SHARDS as usize);
    watch.set_voters(2);
    assert_eq!(watch.seconds(5), [], "two voters write each step to two disks");
    watch.set_voters(1);
    let warnings = [0, 60].map(|seconds| Record::SoleVoters { shards: of, of, lasted: secs(seconds) });
    assert_eq!(watch.seconds(61), warnings);
    watch.set_voters(3);
    assert_eq!(watch.seconds(5), [Record::ReplicatedAgain { shards: of, lasted: secs(61) }]);
}

fn a_node_that_has_always_been_alone_warns_once(rng: &mut Rng) {
    let (mut watch, of) = (Watch::new(rng), SHARDS as usize);
    watch.set_voters(1);
    assert_eq!(watch.seconds(30), [], "other nodes may still join a new cluster");
    assert_eq!(watch.seconds(70), [Record::SoleVoters { shards: of, of, lasted: STARTING_TIME }]);
}

fn a_leaving_node_logs_no_outages(rng: &mut Rng) {
    let mut watch = Watch::new(rng);
    watch.seconds(5);
    watch.observation.is_leaving = true;
    watch.observation.waits_for = Some("`gritmesh node undrain` or a restart: the node is draining".into());
    watch.cut_off(SHARDS as usize);
    watch.led_by(ME, None);
    assert_eq!(watch.seconds(100), []);
}

fn lost_and_taken_over_leaderships_are_logged_together(rng: &mut Rng) {
    let mut watch = Watch::new(rng);
    watch.seconds(5);
    watch.led_by(ME, None);
    let of = SHARDS as usize;
    assert_eq!(watch.seconds(5), [Record::LeadershipLost { shards: 3, of }]);
    watch.led_by(TWO, None);
    watch.observation.active.remove(&TWO);
    for shard in &mut watch.observation.shards {
        if shard.leader.is_none() {
            (shard.leader, shard.serves) = (Some(ME), true);
        }
    }
    let won = [Record::LeadershipWon { shards: 3, of }, Record::LeadershipRegained { shards: 3, of }];
    assert_eq!(watch.seconds(5), won);
    assert_eq!(watch.seconds(100), []);
}

fn taking_over_from_a_node_that_left_is_no_warning(rng: &mut Rng) {
    let mut watch = Watch::new(rng);
    watch.seconds(5);
    watch.observation.active.remove(&TWO);
    watch.observation.left.insert(TWO);
    watch.led_by(TWO, Some(ME));
    watch.observation.active.remove(&THREE);
    watch.led_by(THREE, Some(ME));
    let of = SHARDS as usize;
    let logged = [Record::LeadershipWon { shards: 2, of }, Record::LeadershipInherited { shards: 3, of }];
    assert_eq!(watch.seconds(5), logged, "one of the two has died");
}

fn one_shard_of_many_that_changes_its_leader_is_no_outage(rng: &mut Rng) {
    let mut changes = LeaderChanges::default();
    assert_eq!(changes.add(Instant::ZERO, pick(rng, &[1, 2, 3]), 64), None);
    assert_eq!(changes.add(Instant::ZERO + secs(3), 0, 64), None);
    assert_eq!(changes.add(Instant::ZERO + secs(4), 0, 64), None, "a few changes are dropped");
    assert_eq!(changes.add(Instant::ZERO + secs(5), 1, 1), None);
    assert_eq!(changes.add(Instant::ZERO + secs(7), 0, 1), Some(1), "with one shard, one change is enough");
}

fn an_unserved_shard_is_logged_after_some_time(rng: &mut Rng) {
    let mut watch = Watch::new(rng);
    watch.seconds(5);
    // The shard has no leader, a dead one, or this node, which does not serve it.
    watch.observation.shards[1].leader = pick(rng, &[None, Some(NodeId([9; 32])), Some(ME)]);
    assert_eq!(watch.seconds(20), []);
    let stuck =
        Record::Unserved { shards: 1, of: SHARDS as usize, named: vec![ShardId(1)], lasted: UNSERVED_TIME };
    assert_eq!(watch.seconds(5), [stuck]);
    watch.observation.shards[1].leader = Some(TWO);
    let logged = watch.seconds(5);
    assert_eq!(logged, [Record::ServedAgain { shards: 1, lasted: secs(25) }]);
}

fn the_death_and_the_return_of_a_member_are_logged(rng: &mut Rng) {
    let mut watch = Watch::new(rng);
    let logged = [
        ClusterEvent::NodeUp(info(TWO)),
        ClusterEvent::NodeUnreachable(info(TWO)),
        ClusterEvent::NodeDown(info(TWO)),
        ClusterEvent::MembershipChanged { version: 3, members: 1 },
        ClusterEvent::NodeUp(info(TWO)),
        ClusterEvent::NodeLeft(info(TWO)),
        ClusterEvent::NodeUp(info(TWO)),
    ];
    let logged: Vec<Record> = logged.iter().flat_map(|event| watch.member(event)).collect();
    use Change::{Back, Down, Left, Unreachable, Up};
    assert_eq!(changes(&logged), [Up, Unreachable, Down, Back, Left, Up]);
}

fn flapping_members_do_not_fill_the_log(rng: &mut Rng) {
    let mut watch = Watch::new(rng);
    let events = [ClusterEvent::NodeUnreachable(info(TWO)), ClusterEvent::NodeReachable(info(TWO))];
    // Each change is either logged or counted, and only in its own period.
    for count in [200, pick(rng, &[1, 16]), 17, 1] {
        let lines = events.iter().cycle().take(count).flat_map(|event| watch.member(event)).count();
        assert_eq!(lines, count.min(16), "the lines for {count} changes");
        let summary = (count > lines).then_some(Record::MembersSuppressed { changes: count - lines });
        assert_eq!(watch.seconds(15), Vec::from_iter(summary), "the end of a period with {count} changes");
    }
}

fn random_events_do_not_fill_the_log(rng: &mut Rng) {
    let mut watch = Watch::new(rng);
    let mut logged = 0;
    for _ in 0..300 {
        watch.observation.waits_for = (rng.below(2) == 0).then(|| "anything".into());
        watch.cut_off(rng.below(u64::from(SHARDS)) as usize);
        let nodes = [None, Some(ME), Some(TWO), Some(THREE)];
        for shard in &mut watch.observation.shards {
            shard.leader = nodes[rng.below(4) as usize];
        }
        logged += watch.seconds(1).len();
    }
    // Every ten seconds, at most five kinds of lines and the ends of three conditions are logged.
    assert!(logged < 300, "{logged} lines in five minutes");
}
