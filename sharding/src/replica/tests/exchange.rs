//! Tests of one replica, in which the test writes the messages of the other replicas.

use std::time::Duration;

use gritmesh_runtime::{Epoch, Instant};
use gritmesh_testkit::MemoryDisk;
use raft::prelude::HardState;

use super::super::member::{Reconfiguration, ReconfigureStep};
use super::super::message::{Body, LogEntry, Message};
use super::super::world::{SHARD, node};
use super::super::{
    COMMAND_BYTES_MAX, Config, MemberRole, MessageError, ProposeError, ReconfigureError, Replica, ReplicaId,
    ReplicaLimits, ReplicaSetup, ShardMember, SnapshotMeta, Stored, Tombstone,
};
use super::bytes::{at, setup};
use crate::disk_tables;

/// The replica on node 0, and its current time. The other voters are on the nodes 1 and 2.
struct Fixture {
    replica: Replica,
    now: Instant,
}

fn id(number: usize) -> ReplicaId {
    ReplicaId(number as u64 + 1)
}

fn encode(from: usize, term: u64, body: Body) -> Vec<u8> {
    Message::new(SHARD, Epoch(1), id(from), id(0), term, body).encode()
}

fn heartbeat(commit: u64, hibernate: bool) -> Body {
    Body::Heartbeat { commit, round: 0, min_matched: 0, hibernate }
}

fn heartbeat_answer(round: u64) -> Body {
    Body::HeartbeatAnswer { commit: 0, round, hibernating: false }
}

/// Appends the entry 6 to the log of a follower, but does not commit it.
fn append() -> Body {
    let entries = vec![LogEntry { term: 1, is_change: false, bytes: vec![1] }];
    Body::Append { index: 5, log_term: 1, commit: 5, entries }
}

impl Fixture {
    /// A follower in term 1, which has applied and truncated its log up to the entry 5.
    fn following(limits: ReplicaLimits) -> Self {
        let voter = |number| ShardMember { node: node(number), replica: id(number), role: MemberRole::Voter };
        let config = Config { epoch: Epoch(1), members: (0..3).map(voter).collect(), joint: false };
        let hard = HardState { term: 1, vote: 0, commit: 5 };
        let stored = Stored { replica: id(0), hard, base: (5, 1), applied: (5, 1), config, entries: vec![] };
        Self { replica: Replica::restore(ReplicaSetup { limits, ..setup() }, stored, at(0)), now: at(1_000) }
    }

    /// The leader of term 2. It has sent its first heartbeat round, and has never heard from node 2.
    fn leading(limits: ReplicaLimits) -> Self {
        let mut fixture = Self::following(limits);
        fixture.replica.consensus.campaign();
        for pre in [true, false] {
            fixture.handle(1, 2, Body::VoteAnswer { pre, reject: false, commit: 0, commit_term: 0 });
        }
        fixture.commit();
        fixture
    }

    fn receive(&mut self, from: usize, term: u64, body: Body) -> Result<(), MessageError> {
        self.replica.handle_message(self.now, node(from), &encode(from, term, body))
    }

    /// Receives a valid message, and performs the resulting actions.
    fn handle(&mut self, from: usize, term: u64, body: Body) -> Vec<Body> {
        self.receive(from, term, body).unwrap();
        self.pump()
    }

    /// Confirms all writes immediately, and returns the messages that the replica sends.
    fn pump(&mut self) -> Vec<Body> {
        let mut sent = Vec::new();
        while let Some(progress) = self.replica.advance(self.now) {
            sent.extend(progress.messages.iter().map(|(_, bytes)| Message::decode(bytes).unwrap().body));
            if let Some(number) = progress.number {
                self.replica.handle_persisted(self.now, number);
            }
        }
        sent
    }

    /// Lets node 1 acknowledge the whole log of the leader.
    fn commit(&mut self) {
        self.pump();
        let index = self.replica.status().last;
        self.handle(1, 2, Body::AppendAnswer { index, commit: 0, reject: false, hint: 0, log_term: 0 });
    }

    /// Commits 50 commands of 10 kB and truncates the log. Returns how many entries the log keeps.
    fn commit_and_compact(&mut self) -> u64 {
        for _ in 0..50 {
            self.replica.propose(vec![7; 10_000]).unwrap();
        }
        self.commit();
        self.replica.compact(u64::MAX);
        self.pump();
        let status = self.replica.status();
        status.last - status.truncated
    }
}

#[test]
fn a_leader_keeps_more_entries_only_while_a_follower_fetches_a_snapshot() {
    let limits = ReplicaLimits { kept_while_pulling: 4, cut_entries: 1, ..ReplicaLimits::default() };
    for (limits, kept) in [
        (ReplicaLimits { kept_entries: 10, ..limits }, 60),
        (ReplicaLimits { kept_bytes: 101_000, ..limits }, 40),
    ] {
        let mut leader = Fixture::leading(limits);
        assert_eq!(leader.commit_and_compact(), 10);
        leader.handle(2, 2, heartbeat_answer(1));
        let status = leader.replica.status();
        leader.replica.handle_snapshot_taken(status.applied, status.term, status.config);
        assert_eq!(leader.commit_and_compact(), kept, "only the limit of bytes applies");
    }
}

#[test]
fn a_leader_keeps_the_entries_after_a_snapshot_until_the_follower_has_them() {
    let limits = ReplicaLimits {
        kept_entries: 10,
        kept_while_pulling: 20,
        cut_entries: 1,
        ..ReplicaLimits::default()
    };
    let mut leader = Fixture::leading(ReplicaLimits { caught_up_entries: 5, ..limits });
    leader.commit_and_compact();
    leader.handle(2, 2, heartbeat_answer(1));
    let status = leader.replica.status();
    leader.replica.handle_snapshot_taken(status.applied, status.term, status.config);
    leader.commit_and_compact();
    let has = |index| Body::AppendAnswer { index, commit: index, reject: false, hint: 0, log_term: 0 };
    leader.handle(2, 2, has(status.applied));
    assert_eq!(leader.commit_and_compact(), 100, "the follower has only the snapshot");
    leader.handle(2, 2, has(leader.replica.status().last));
    leader.replica.compact(u64::MAX);
    assert_eq!(leader.commit_and_compact(), 10);
}

#[test]
fn a_snapshot_is_requested_as_soon_as_a_follower_needs_one_and_again_after_a_failure() {
    let limits = ReplicaLimits { kept_entries: 10, cut_entries: 1, ..ReplicaLimits::default() };
    let mut leader = Fixture::leading(limits);
    leader.commit_and_compact();
    for _ in 0..2 {
        leader.receive(2, 2, heartbeat_answer(1)).unwrap();
        assert_eq!(leader.replica.advance(leader.now).unwrap().snapshot_wanted, [node(2)]);
        leader.replica.handle_snapshot_failed(node(2));
    }
}

#[test]
fn an_empty_or_too_large_command_is_refused() {
    let mut leader = Fixture::leading(ReplicaLimits::default());
    for bytes in [0, COMMAND_BYTES_MAX + 1] {
        assert_eq!(leader.replica.propose(vec![0; bytes]), Err(ProposeError::Size { bytes }));
    }
}

#[test]
fn a_target_without_nodes_or_with_a_repeated_node_is_refused() {
    let mut leader = Fixture::leading(ReplicaLimits::default());
    for target in [vec![], vec![node(0), node(1), node(1)]] {
        let refusal = ReconfigureError::Target { count: target.len() };
        assert_eq!(leader.replica.reconfigure(leader.now, &target), Err(refusal));
    }
}

#[test]
fn a_change_that_names_the_wrong_members_or_removes_all_voters_has_no_effect() {
    let config = Fixture::following(ReplicaLimits::default()).replica.status().config;
    let after = |promote, remove| {
        config.after(&Reconfiguration {
            epoch: Epoch(2),
            step: ReconfigureStep::EnterJoint { promote, remove },
        })
    };
    assert!(after(vec![], vec![id(2)]).is_some());
    assert_eq!(after(vec![id(1)], vec![id(2)]), None, "only a learner can be promoted");
    assert_eq!(after(vec![], vec![id(2), id(3)]), None, "only a voter can be removed");
    assert_eq!(after(vec![], vec![id(0), id(1), id(2)]), None);
}

#[test]
fn an_answer_from_an_earlier_term_gives_no_lease() {
    let mut leader = Fixture::leading(ReplicaLimits::default());
    leader.handle(1, 1, heartbeat_answer(1));
    assert_eq!(leader.replica.lease(), None);
    leader.handle(1, 2, heartbeat_answer(1));
    assert!(leader.replica.lease().is_some());
}

#[test]
fn a_lease_request_sends_heartbeats_unless_recent_ones_are_unanswered() {
    let mut leader = Fixture::leading(ReplicaLimits::default());
    leader.handle(1, 2, heartbeat_answer(1));
    for (millis, heartbeats) in [(10, 2), (10, 0), (100, 2)] {
        leader.now += Duration::from_millis(millis);
        leader.replica.request_lease(leader.now);
        assert_eq!(leader.pump().len(), heartbeats);
    }
}

#[test]
fn a_snapshot_also_deletes_the_entries_after_it() {
    let mut fixture = Fixture::following(ReplicaLimits::default());
    let entries = vec![LogEntry { term: 1, is_change: false, bytes: vec![1] }; 5];
    fixture.receive(1, 1, Body::Append { index: 5, log_term: 1, commit: 5, entries }).unwrap();
    let disk = MemoryDisk::default();
    let write = |replica: &mut Replica| {
        while let Some(progress) = replica.advance(at(1_000)) {
            disk.apply(&progress.changes);
            progress.number.into_iter().for_each(|number| replica.handle_persisted(at(1_000), number));
        }
        disk.rows_of(disk_tables::LOG)
    };
    assert_eq!(write(&mut fixture.replica), 5);
    // The leader of the next term has other entries, and its snapshot ends before the old log does.
    let config = fixture.replica.consensus.config().clone();
    fixture.handle(2, 2, Body::Snapshot { index: 7, log_term: 2, config: config.clone() });
    fixture.replica.install(fixture.now, SnapshotMeta { index: 7, term: 2, config }).unwrap();
    assert_eq!(write(&mut fixture.replica), 0);
}

#[test]
fn a_follower_refuses_a_second_leader_in_one_term() {
    let mut follower = Fixture::following(ReplicaLimits::default());
    follower.handle(1, 1, heartbeat(5, false));
    assert!(matches!(follower.receive(2, 1, append()), Err(MessageError::Contradiction { .. })));
    assert_eq!(follower.replica.status().leader, Some(node(1)));
}

#[test]
fn a_leadership_transfer_waits_until_the_log_is_durable() {
    let mut follower = Fixture::following(ReplicaLimits::default());
    follower.receive(1, 1, append()).unwrap();
    follower.receive(1, 1, Body::TimeoutNow { round: 0 }).unwrap();
    assert_eq!(follower.replica.status().term, 1);
    follower.pump();
    assert_eq!(follower.replica.status().term, 2);
}

/// A newer heartbeat round shows that the leader has given up the transfer, and may hold a lease again.
#[test]
fn a_leadership_transfer_from_before_the_newest_heartbeat_is_ignored() {
    let mut follower = Fixture::following(ReplicaLimits::default());
    follower.handle(1, 1, Body::Heartbeat { commit: 5, round: 4, min_matched: 0, hibernate: false });
    for (round, term) in [(3, 1), (4, 2)] {
        follower.handle(1, 1, Body::TimeoutNow { round });
        assert_eq!(follower.replica.status().term, term);
    }
}

#[test]
fn a_follower_hibernates_only_after_it_has_applied_its_whole_log() {
    let mut follower = Fixture::following(ReplicaLimits::default());
    follower.handle(1, 1, append());
    // The last entry is applied only after the first heartbeat that commits it.
    for (commit, hibernating) in [(5, false), (6, false), (6, true)] {
        follower.handle(1, 1, heartbeat(commit, true));
        assert_eq!(follower.replica.status().hibernating, hibernating);
    }
}

#[test]
fn a_removal_query_does_not_wake_a_follower() {
    let mut follower = Fixture::following(ReplicaLimits::default());
    follower.handle(1, 1, heartbeat(5, true));
    follower.handle(2, 1, Body::RemovalQuery);
    assert!(follower.replica.status().hibernating);
}

#[test]
fn an_empty_replica_removes_itself_unless_a_leader_has_contacted_it() {
    for (body, is_removed) in [(Body::RemovalQuery, true), (heartbeat(0, false), false)] {
        let mut empty = Fixture { replica: Replica::join(setup(), id(0), at(0)), now: at(0) };
        empty.handle(2, 1, body);
        empty.now = at(60_000);
        empty.replica.handle_tick(empty.now);
        assert_eq!(empty.replica.removal.is_removed(), is_removed);
    }
}

#[test]
fn a_tombstone_answers_only_candidates_that_know_fewer_committed_entries() {
    let tombstone = Tombstone { replica: id(0), epoch: Epoch(2), applied: (9, 1) };
    let vote =
        |commit| Body::Vote { pre: true, index: 9, log_term: 1, commit, commit_term: 1, transfer: None };
    assert!(tombstone.answer(&encode(1, 2, vote(8))).is_some());
    assert_eq!(tombstone.answer(&encode(1, 2, vote(9))), None);
}

#[test]
fn a_quarantined_replica_reports_to_the_other_members_without_being_asked() {
    let mut quarantined = Fixture::following(ReplicaLimits::default()).replica.quarantined();
    let (replica, _) = quarantined.promise().unwrap();
    quarantined.handle_promised(replica);
    let receivers: Vec<_> = quarantined.reports().into_iter().map(|(to, _)| to).collect();
    assert_eq!(receivers, [node(1), node(2)]);
}
