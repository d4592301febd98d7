//! Tests with malformed messages and damaged records.

use std::sync::Arc;

use gritmesh_runtime::{Epoch, Instant, Reads, ShardId};
use gritmesh_testkit::MemoryDisk;
use proptest::prelude::*;

use super::super::member::{Reconfiguration, ReconfigureStep};
use super::super::message::{Body, HeartbeatRound, LogEntry, Message};
use super::super::record::{Field, put_field};
use super::super::world::{SHARD, flip_bit, node};
use super::super::{
    AppliedRecord, Config, MemberRole, MessageError, MessageHeader, Replica, ReplicaId, ReplicaLimits,
    ReplicaOptions, ReplicaSetup, RestoreError, ShardMember, Stored, Tombstone, WholeCommands,
};
use crate::disk_tables;

pub(super) fn setup() -> ReplicaSetup {
    ReplicaSetup {
        shard: SHARD,
        me: node(0),
        options: ReplicaOptions::default(),
        limits: ReplicaLimits::default(),
        seed: gritmesh_runtime::Seed::from_number(1),
        codec: Arc::new(WholeCommands),
    }
}

pub(super) fn at(millis: u64) -> Instant {
    Instant::from_nanos(millis * 1_000_000)
}

/// Performs all writes of a replica immediately.
fn pump(replica: &mut Replica, disk: &MemoryDisk, now: Instant) {
    while let Some(progress) = replica.advance(now) {
        disk.apply(&progress.changes);
        disk.apply(progress.applied.map(AppliedRecord::change).as_slice());
        if let Some(number) = progress.number {
            replica.handle_persisted(now, number);
        }
    }
}

/// A leader with a learner, and the leader's disk.
fn leading() -> (Replica, MemoryDisk) {
    let (mut replica, disk) = (Replica::bootstrap(setup(), at(1)), MemoryDisk::default());
    pump(&mut replica, &disk, at(1));
    for number in 0..20 {
        replica.propose(vec![number; 40]).unwrap();
    }
    pump(&mut replica, &disk, at(1));
    replica.reconfigure(at(2), &[node(0), node(1)]).unwrap();
    pump(&mut replica, &disk, at(2));
    (replica, disk)
}

/// A replica that has just been added.
fn joined() -> Replica {
    Replica::join(setup(), ReplicaId(9), at(1))
}

fn numbers() -> impl Strategy<Value = u64> {
    prop_oneof![0u64..40, any::<u64>().prop_map(|it| it >> 8), any::<u64>()]
}

fn configs() -> impl Strategy<Value = Config> {
    let role = prop_oneof![
        Just(MemberRole::Voter),
        Just(MemberRole::Learner),
        Just(MemberRole::Entering),
        Just(MemberRole::Leaving)
    ];
    let member = (0usize..9, 1u64..12, role).prop_map(|(at, replica, role)| ShardMember {
        node: node(at),
        replica: ReplicaId(replica),
        role,
    });
    (0u64..20, prop::collection::vec(member, 0..6), any::<bool>()).prop_map(|(epoch, mut members, joint)| {
        members.sort_unstable();
        Config { epoch: Epoch(epoch), members, joint }
    })
}

fn steps() -> impl Strategy<Value = ReconfigureStep> {
    let ids = || prop::collection::vec((1u64..12).prop_map(ReplicaId), 0..4);
    prop_oneof![
        (0usize..9, 1u64..12)
            .prop_map(|(at, id)| ReconfigureStep::AddLearner { node: node(at), replica: ReplicaId(id) }),
        (1u64..12).prop_map(|id| ReconfigureStep::RemoveLearner { replica: ReplicaId(id) }),
        (ids(), ids()).prop_map(|(promote, remove)| ReconfigureStep::EnterJoint { promote, remove }),
        Just(ReconfigureStep::LeaveJoint),
    ]
}

fn entries() -> impl Strategy<Value = Vec<LogEntry>> {
    let bytes = prop_oneof![
        prop::collection::vec(any::<u8>(), 0..20).prop_map(|bytes| (false, bytes)),
        (0u64..9, steps())
            .prop_map(|(epoch, step)| (true, Reconfiguration { epoch: Epoch(epoch), step }.encode())),
    ];
    let entry = (0u64..9, bytes).prop_map(|(term, (is_change, bytes))| LogEntry { term, is_change, bytes });
    prop::collection::vec(entry, 0..5)
}

fn bodies() -> impl Strategy<Value = Body> {
    prop_oneof![
        (numbers(), numbers(), numbers(), entries())
            .prop_map(|(index, log_term, commit, entries)| Body::Append { index, log_term, commit, entries }),
        (numbers(), numbers(), any::<bool>(), numbers(), numbers()).prop_map(
            |(index, commit, reject, hint, log_term)| {
                Body::AppendAnswer { index, commit, reject, hint, log_term }
            }
        ),
        (numbers(), numbers(), numbers(), any::<bool>()).prop_map(
            |(commit, round, min_matched, hibernate)| Body::Heartbeat {
                commit,
                round,
                min_matched,
                hibernate
            }
        ),
        (numbers(), numbers(), any::<bool>())
            .prop_map(|(commit, round, hibernating)| Body::HeartbeatAnswer { commit, round, hibernating }),
        (any::<bool>(), numbers(), numbers(), numbers(), numbers(), prop::option::of((numbers(), numbers())))
            .prop_map(|(pre, index, log_term, commit, commit_term, transfer)| Body::Vote {
                pre,
                index,
                log_term,
                commit,
                commit_term,
                transfer: transfer.map(|(term, round)| HeartbeatRound { term, round }),
            }),
        (any::<bool>(), any::<bool>(), numbers(), numbers()).prop_map(
            |(pre, reject, commit, commit_term)| Body::VoteAnswer { pre, reject, commit, commit_term }
        ),
        (numbers(), numbers(), configs()).prop_map(|(index, log_term, config)| Body::Snapshot {
            index,
            log_term,
            config
        }),
        numbers().prop_map(|round| Body::TimeoutNow { round }),
        Just(Body::RemovalQuery),
        (numbers(), numbers()).prop_map(|(commit, commit_term)| Body::Removed { commit, commit_term }),
        Just(Body::Quarantined),
    ]
}

/// A well-formed message with arbitrary content.
fn false_messages() -> impl Strategy<Value = (usize, u64, u64, u64, Body)> {
    (0usize..4, 0u64..9, 0u64..12, prop_oneof![1u64..12, numbers()], bodies())
}

/// Sends many false messages to a replica while time passes, and checks that it does not panic.
fn send_all(replica: &mut Replica, false_messages: Vec<(usize, u64, u64, u64, Body)>) {
    let (disk, mut now) = (MemoryDisk::default(), 10);
    for (sender, epoch, from, term, body) in false_messages {
        now += 70;
        let status = replica.status();
        let member = status.config.on(node(sender)).map(|member| member.replica);
        let from = member.unwrap_or_else(|| ReplicaId(from.max(1)));
        let message = Message::new(SHARD, Epoch(epoch), from, replica.id(), term, body);
        let _may_refuse = replica.handle_message(at(now), node(sender), &message.encode());
        replica.handle_tick(at(now));
        while let Some(progress) = replica.advance(at(now)) {
            disk.apply(&progress.changes);
            disk.apply(progress.applied.map(AppliedRecord::change).as_slice());
            if let Some(number) = progress.number {
                replica.handle_persisted(at(now), number);
            }
            if let Some((_, meta)) = progress.install {
                let _may_refuse = replica.install(at(now), meta);
            }
        }
    }
}

proptest! {
    #[test]
    fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..120)) {
        let _any = MessageHeader::read(&bytes);
        prop_assert!(joined().handle_message(at(5), node(1), &bytes).is_err());
    }

    #[test]
    fn damaged_messages_never_panic(
        (sender, epoch, from, term, body) in false_messages(),
        place in any::<prop::sample::Index>(),
        value in any::<u8>(),
        cut in any::<prop::sample::Index>(),
    ) {
        let message = Message::new(SHARD, Epoch(epoch), ReplicaId(from + 20), ReplicaId(9), term, body);
        let mut bytes = message.encode();
        let place = place.index(bytes.len());
        bytes[place] = value;
        let _any = joined().handle_message(at(5), node(sender), &bytes);
        let cut = cut.index(bytes.len());
        prop_assert!(matches!(
            joined().handle_message(at(5), node(sender), &bytes[..cut]),
            Err(MessageError::Malformed(_) | MessageError::Misdirected)
        ));
    }

    #[test]
    fn a_new_replica_survives_false_messages(messages in prop::collection::vec(false_messages(), 0..40)) {
        send_all(&mut joined(), messages);
    }

    #[test]
    fn a_leader_survives_false_messages(messages in prop::collection::vec(false_messages(), 0..40)) {
        send_all(&mut leading().0, messages);
    }

    #[test]
    fn messages_round_trip((_, epoch, from, term, body) in false_messages()) {
        let message = Message::new(SHARD, Epoch(epoch), ReplicaId(from + 20), ReplicaId(9), term, body);
        let bytes = message.encode();
        prop_assert_eq!(MessageHeader::read(&bytes), Ok(message.header));
        if let Ok(read) = Message::decode(&bytes) {
            prop_assert_eq!(read, message);
        }
    }

    #[test]
    fn every_change_leads_to_a_valid_configuration(made in prop::collection::vec(steps(), 0..60)) {
        let mut config = Config::bootstrap(node(0), SHARD);
        for step in made {
            let epoch = Epoch(config.epoch.0 + 1);
            let change = Reconfiguration { epoch, step };
            prop_assert_eq!(Reconfiguration::decode(&change.encode()), Ok(change.clone()));
            if let Some(next) = config.after(&change) {
                prop_assert_eq!(next.epoch, epoch);
                prop_assert!(next.voters().count() > 0);
                prop_assert!(next.after(&change).is_none(), "the same change has no effect a second time");
                config = next;
            }
        }
    }

    #[test]
    fn a_flipped_bit_on_the_disk_is_detected(place in 0usize..1000, bit in 0usize..100_000) {
        let (_, disk) = leading();
        let whole = Stored::read(&disk, SHARD, &WholeCommands).unwrap().unwrap();
        prop_assert_eq!(whole.applied(), whole.applied().max(25));
        flip_bit(&disk, place, bit);
        let damaged = matches!(
            Stored::read(&disk, SHARD, &WholeCommands),
            Err(RestoreError::Damaged { .. } | RestoreError::Inconsistent { .. })
        );
        prop_assert!(damaged);
    }
}

#[test]
fn a_restored_replica_has_the_same_state() {
    let (replica, disk) = leading();
    let stored = Stored::read(&disk, SHARD, &WholeCommands).unwrap().unwrap();
    let before = replica.status();
    assert_eq!(
        (stored.config(), stored.applied(), stored.replica()),
        (&before.config, before.applied, before.replica)
    );
    let restored = Replica::restore(setup(), stored, at(50)).status();
    assert_eq!(
        (before.config, before.applied, before.truncated),
        (restored.config, restored.applied, restored.truncated)
    );
    assert!(Stored::read(&disk, ShardId(8), &WholeCommands).unwrap().is_none());
}

#[test]
fn a_replica_that_has_only_joined_is_restored() {
    let disk = MemoryDisk::default();
    pump(&mut joined(), &disk, at(1));
    assert_eq!(Stored::read(&disk, SHARD, &WholeCommands).unwrap().unwrap().replica(), ReplicaId(9));
}

#[test]
fn a_restored_sole_voter_may_vote_immediately() {
    let stored = Stored::read(&leading().1, SHARD, &WholeCommands).unwrap().unwrap();
    assert!(Replica::restore(setup(), stored, at(50)).lease.may_vote(at(50), None));
}

#[test]
fn an_applied_index_outside_of_the_log_is_detected() {
    let (replica, disk) = leading();
    let status = replica.status();
    for applied in [status.truncated - 1, status.last + 1] {
        disk.apply(&[put_field(SHARD, Field::Applied, |writer| writer.u64(applied).u64(status.term))]);
        let read = Stored::read(&disk, SHARD, &WholeCommands);
        assert!(matches!(read, Err(RestoreError::Inconsistent { .. })), "{applied}: {read:?}");
    }
}

#[test]
fn only_a_change_after_the_applied_entry_is_unapplied() {
    // The last entry adds the learner.
    let mut stored = Stored::read(&leading().1, SHARD, &WholeCommands).unwrap().unwrap();
    assert!(!stored.has_unapplied_change());
    stored.applied.0 -= 2;
    assert!(stored.has_unapplied_change());
    stored.entries.pop();
    assert!(!stored.has_unapplied_change(), "the unapplied entry is a command");
}

#[test]
fn a_snapshot_with_an_impossible_index_or_term_is_malformed() {
    for (index, log_term, is_valid) in [(5, 4, true), (0, 4, false), (5, 0, false), (5, 5, false)] {
        let body = Body::Snapshot { index, log_term, config: Config::bootstrap(node(0), SHARD) };
        let bytes = Message::new(SHARD, Epoch(1), ReplicaId(1), ReplicaId(2), 4, body).encode();
        assert_eq!(Message::decode(&bytes).is_ok(), is_valid, "{index} {log_term}");
    }
}

/// Without this check, a short message could make the replica allocate memory for many entries.
#[test]
fn the_number_of_entries_is_checked_before_they_are_read() {
    let entries = vec![LogEntry { term: 1, is_change: false, bytes: Vec::new() }; 3];
    let body = Body::Append { index: 5, log_term: 1, commit: 5, entries };
    let mut bytes = Message::new(SHARD, Epoch(1), ReplicaId(1), ReplicaId(9), 1, body).encode();
    bytes.pop();
    let refusal = MessageError::Malformed("it has fewer entries than it announces");
    assert_eq!(joined().handle_message(at(5), node(1), &bytes), Err(refusal));
}

#[test]
fn a_destroyed_replica_does_not_join_again() {
    let (replica, disk) = leading();
    let tombstone = replica.tombstone();
    disk.apply(&tombstone.destroy_replica(SHARD));
    assert!(Stored::read(&disk, SHARD, &WholeCommands).unwrap().is_none());
    let found = Tombstone::read(&disk, SHARD).unwrap();
    assert_eq!(found, Some(tombstone));
    let heartbeat = Body::Heartbeat { commit: 0, round: 0, min_matched: 0, hibernate: false };
    let header = |epoch: u64, to: ReplicaId, body: &Body| {
        let bytes = Message::new(SHARD, Epoch(epoch), ReplicaId(3), to, 4, body.clone()).encode();
        MessageHeader::read(&bytes).unwrap()
    };
    let newer = tombstone.epoch.0 + 1;
    assert!(header(newer, ReplicaId(5), &heartbeat).may_join(found));
    assert!(!header(newer - 1, ReplicaId(5), &heartbeat).may_join(found), "sent before the removal");
    assert!(
        !header(newer, tombstone.replica, &heartbeat).may_join(found),
        "addressed to the destroyed replica"
    );
    assert!(!header(newer, ReplicaId(5), &Body::RemovalQuery).may_join(found), "not from a leader");
}

#[test]
fn formats_are_pinned() {
    // If the expected bytes change, the format has changed and needs a new version number.
    let config = Config::bootstrap(node(0), SHARD);
    let message = Message::new(
        SHARD,
        Epoch(3),
        ReplicaId(1),
        ReplicaId(2),
        4,
        Body::Snapshot { index: 5, log_term: 1, config },
    );
    let hash = |bytes: &[u8]| blake3::hash(bytes).to_hex()[..16].to_owned();
    assert_eq!(hash(&message.encode()), PINNED_MESSAGE);
    let (_, disk) = leading();
    let records = disk.scan(disk_tables::REPLICA, &[0][..]..&[255][..], 100).unwrap();
    let log = disk.scan(disk_tables::LOG, &[0][..]..&[255][..], 100).unwrap();
    let all: Vec<u8> =
        records.into_iter().chain(log).flat_map(|(key, value)| [key, value].concat()).collect();
    assert_eq!(hash(&all), PINNED_RECORDS);
}

const PINNED_MESSAGE: &str = "fe5cd33952bed5da";
const PINNED_RECORDS: &str = "8d6f90ed35f29a82";
