//! Scripts for the records of a replica: what a restart reads, and the quarantine if even the replica's id is lost.

use gritmesh_runtime::{Change, Epoch, Rng, ShardId};
use gritmesh_testkit::pick;
use raft::prelude::HardState;

use super::subject::{BASE, EPOCH, LEADER, ME, Subject, TERM, heartbeat, id, vote};
use crate::disk_tables;
use crate::replica::member::{Reconfiguration, ReconfigureStep};
use crate::replica::message::{Body, LogEntry, Message, MessageHeader};
use crate::replica::options::NUMBER_MAX;
use crate::replica::outbox::put_hard;
use crate::replica::record::{Field, put_field};
use crate::replica::world::{SHARD, node};
use crate::replica::{
    Config, QuarantineAction, QuarantinedReplica, ReplicaId, Stored, Tombstone, WholeCommands,
};
use crate::table::REPLICAS_MAX;

/// The key of one of the replica's fields.
pub(super) fn key_of(field: Field) -> Vec<u8> {
    [&SHARD.0.to_be_bytes()[..], &[field as u8]].concat()
}

/// A restart reads the whole log, and refuses records that contradict each other. A failed read is no damage.
pub(super) fn restart(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    let (count, has_change) = (pick(&mut it.rng, &[3, 3, 256, 300]), it.rng.chance(0.5));
    let last = it.append(count, 8, true);
    if has_change {
        let step = ReconfigureStep::AddLearner { node: node(6), replica: id(6) };
        let bytes = Reconfiguration { epoch: Epoch(EPOCH.0 + 1), step }.encode();
        let entries = vec![LogEntry { term: TERM, is_change: true, bytes }];
        it.receive(LEADER, TERM, Body::Append { index: last, log_term: TERM, commit: last, entries });
    }
    let read = || Stored::read(&it.disk, SHARD, &WholeCommands);
    let stored = read().expect("the records are intact").expect("the disk has a replica");
    let found = (stored.entries.len() as u64, stored.applied(), stored.has_unapplied_change());
    assert_eq!(found, (count + u64::from(has_change), last, has_change), "a restart reads another log");
    let kind = it.rng.below(6);
    let change = match kind {
        0 => put_field(SHARD, Field::Applied, |writer| writer.u64(BASE - 1).u64(TERM)),
        1 => put_field(SHARD, Field::Applied, |writer| writer.u64(last + 2).u64(TERM)),
        2 => put_field(SHARD, Field::Identity, |writer| writer.u64(id(6).0)),
        3 => Change::delete(disk_tables::REPLICA, key_of(Field::Hard)),
        4 => Change::delete(disk_tables::REPLICA, key_of(Field::Config)),
        _ => {
            it.disk.break_reading();
            return assert!(read().is_err_and(|error| !error.is_damage()), "a failed read counts as damage");
        }
    };
    it.disk.apply(&[change]);
    assert!(read().is_err_and(|error| error.is_damage()), "contradiction {kind} is not detected");
}

/// A restart accepts every index and term up to their limit, and takes a greater one for damage.
pub(super) fn large_numbers(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    for _ in 0..4 {
        let numbers = [BASE, 1 + it.rng.below(NUMBER_MAX), NUMBER_MAX, NUMBER_MAX + 1];
        let (index, term) = (pick(&mut it.rng, &numbers), pick(&mut it.rng, &numbers));
        it.disk.apply(&[
            put_field(SHARD, Field::Base, |writer| writer.u64(index).u64(term)),
            put_field(SHARD, Field::Applied, |writer| writer.u64(index).u64(term)),
            put_hard(SHARD, &HardState { term, vote: 0, commit: index }),
        ]);
        let read = Stored::read(&it.disk, SHARD, &WholeCommands).map_err(|error| error.is_damage());
        let expected = if index.max(term) <= NUMBER_MAX { Ok(Some((index, term))) } else { Err(true) };
        assert_eq!(read.map(|stored| stored.map(|it| it.applied)), expected, "index {index} in term {term}");
    }
}

/// Messages and changes survive their encoding, also in an old shard, and if a change replaces all replicas.
pub(super) fn encodings(mut rng: Rng) {
    for _ in 0..8 {
        let mut number = || {
            let numbers = [1 + rng.below(1_000), 1 + rng.below(NUMBER_MAX), NUMBER_MAX];
            pick(&mut rng, &numbers)
        };
        let (epoch, term, body) = (Epoch(number()), number(), heartbeat(number(), number()));
        let message = Message::new(ShardId(rng.next_u64() as u32), epoch, id(LEADER), id(ME), term, body);
        assert_eq!(Message::decode(&message.encode()).ok(), Some(message));
        let mut some = || -> Vec<ReplicaId> {
            (0..=rng.below(REPLICAS_MAX as u64)).map(|_| ReplicaId(rng.next_u64().max(1))).collect()
        };
        let step = ReconfigureStep::EnterJoint { promote: some(), remove: some() };
        let change = Reconfiguration { epoch, step };
        assert_eq!(Reconfiguration::decode(&change.encode()).ok(), Some(change));
    }
}

/// The header of a leader's or a candidate's message to the replica that was added in the epoch `added`.
fn header(leads: bool, added: u64, epoch: u64) -> MessageHeader {
    let body = if leads { heartbeat(0, 1) } else { vote(true, TERM, None) };
    let to = ReplicaId::of(node(ME), SHARD, Epoch(added));
    Message::new(SHARD, Epoch(epoch), id(LEADER), to, TERM, body).header
}

/// A replica without data never replaces the previous tombstone, not even an unreadable one. Any other replica does.
pub(super) fn previous_tombstone(mut rng: Rng) {
    let of = |added: u64| Tombstone {
        replica: ReplicaId::of(node(ME), SHARD, Epoch(added)),
        epoch: Epoch(added + 1),
        applied: (BASE, TERM),
    };
    let without_data = Tombstone { replica: ReplicaId(0), epoch: Epoch(0), applied: (0, 0) };
    let (has_data, has_previous, is_damaged) = (rng.chance(0.3), rng.chance(0.7), rng.chance(0.5));
    let it = Subject::new(rng, |_| {});
    if has_previous {
        // The last change writes the tombstone.
        it.disk.apply(of(1).destroy_replica(SHARD).pop().as_slice());
        if is_damaged {
            it.disk.flip(disk_tables::REPLICA, &key_of(Field::Tombstone));
        }
    }
    let before = Tombstone::read(&it.disk, SHARD).ok();
    let tombstone = if has_data { of(3) } else { without_data };
    it.disk.apply(&tombstone.destroy_running_replica(&it.disk, SHARD));
    let expected = if has_previous && !has_data { before } else { Some(Some(tombstone)) };
    assert_eq!(Tombstone::read(&it.disk, SHARD).ok(), expected, "{tombstone:?} follows {before:?}");
    assert_eq!(it.disk.rows().len(), 1, "a destroyed replica leaves more than a tombstone");
}

/// A node that has lost the id of its replica takes it only from a message that cannot be outdated.
pub(super) fn lost_id(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    let previous = ReplicaId::of(node(ME), SHARD, Epoch(2));
    let tombstone = Tombstone { replica: previous, epoch: Epoch(3), applied: (0, 0) }.destroy_replica(SHARD);
    let (has_tombstone, has_replica) = (it.rng.chance(0.6), it.rng.chance(0.7));
    // The last change writes the tombstone, and the others delete the replica.
    it.disk.apply(&tombstone[if has_replica { tombstone.len() - 1 } else { 0 }..]);
    let is_readable = has_replica && has_tombstone;
    let damaged =
        [(Field::Identity, has_replica), (Field::Config, has_replica), (Field::Tombstone, !is_readable)];
    for (field, _) in damaged.into_iter().filter(|(_, is_damaged)| *is_damaged) {
        it.disk.flip(disk_tables::REPLICA, &key_of(field));
    }
    let read = QuarantinedReplica::read(&it.disk, SHARD, node(ME)).expect("a disk in memory can be read");
    assert_eq!(read.is_none(), has_replica && !has_tombstone, "a quarantine without any id");
    let mut quarantined = read.unwrap_or_else(|| QuarantinedReplica::unknown(SHARD, node(ME)));
    let mut outdated = vec![header(true, 2, 3), header(false, 2, 3)];
    if is_readable {
        outdated.push(header(true, 2, EPOCH.0));
    } else if has_replica {
        outdated.push(header(false, 2, EPOCH.0));
    }
    for late in outdated {
        assert_eq!(quarantined.handle_header(node(LEADER), &late, EPOCH), QuarantineAction::Ignore);
        assert!(quarantined.promise().is_none(), "the id is taken from {late:?}");
    }
    let current = header(!is_readable || it.rng.chance(0.5), 5, EPOCH.0);
    assert_eq!(quarantined.handle_header(node(LEADER), &current, EPOCH), QuarantineAction::Ignore);
    assert_eq!(quarantined.promise().map(|(replica, _)| replica), Some(id(ME)), "the id of {current:?}");
    quarantined.handle_promised(previous);
    assert!(quarantined.reports().is_empty(), "the promise of another replica counts");
    quarantined.handle_promised(id(ME));
    assert!(quarantined.reports().iter().map(|(to, _)| *to).eq([node(LEADER)]), "the caller gets no report");
    let action = quarantined.handle_header(node(LEADER), &header(false, 12, 12), EPOCH);
    assert_eq!(action, QuarantineAction::Ignore, "a candidate replaces a replica");
}

/// A sole voter gives up its vote only after it has learned that there are other voters.
pub(super) fn damaged_sole_voter(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    let mut config: Config = it.replica.status().config;
    config.members.truncate(1);
    let mut quarantined = QuarantinedReplica::of(&it.setup, id(ME), &config);
    assert!(quarantined.promise().is_none(), "a sole voter gives up its shard");
    let contact = header(it.rng.chance(0.5), 5, EPOCH.0 + 2);
    assert_eq!(quarantined.handle_header(node(LEADER), &contact, EPOCH), QuarantineAction::Ignore);
    assert!(quarantined.promise().is_some(), "a former sole voter does not promise");
}
