//! Scripts for the end of a replica: its removal, and its quarantine.

use std::collections::BTreeSet;

use gritmesh_runtime::{Epoch, NodeId, Rng};
use gritmesh_testkit::pick;

use super::records::key_of;
use super::subject::{BASE, EPOCH, LEADER, ME, Subject, TERM, heartbeat, id, message, vote};
use crate::disk_tables;
use crate::replica::member::{Reconfiguration, ReconfigureStep};
use crate::replica::message::{Body, LogEntry, Message};
use crate::replica::record::{Field, delete_entries};
use crate::replica::world::damage::flip_bit;
use crate::replica::world::{SHARD, node};
use crate::replica::{
    QuarantineAction, QuarantinedReplica, ReplicaId, SnapshotMeta, Stored, Tombstone, WholeCommands,
};

/// A node that is not in the subject's configuration.
const STRANGER: usize = 6;

/// A heartbeat of a leader with this epoch, to the replica that the subject's node got in the epoch `added`.
fn heartbeat_to(added: u64, epoch: u64) -> Message {
    let to = ReplicaId::of(node(ME), SHARD, Epoch(added));
    Message::new(SHARD, Epoch(epoch), id(LEADER), to, TERM, heartbeat(0, 1))
}

/// A replica believes in its removal only on the word of a newer epoch, and tells only former members of theirs.
pub(super) fn removal_reports(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    let known = EPOCH.0 + it.rng.below(2);
    assert_eq!(it.deliver(LEADER, &heartbeat_to(5, known)), Ok(()));
    for _ in 0..8 {
        let (from, epoch) = (pick(&mut it.rng, &[LEADER, STRANGER]), EPOCH.0 - 2 + it.rng.below(5));
        let is_mine = it.rng.chance(0.5);
        let to = if is_mine { id(ME) } else { ReplicaId::of(node(ME), SHARD, Epoch(epoch)) };
        let (term, body) = match it.rng.below(4) {
            0 if !is_mine => (TERM, heartbeat(0, 1)),
            1 => (TERM + 1, vote(true, TERM, None)),
            2 => (0, Body::RemovalQuery),
            _ => (0, Body::Removed { commit: BASE + 7, commit_term: TERM }),
        };
        let is_proof = match body {
            Body::Heartbeat { .. } => true,
            Body::Removed { .. } => is_mine,
            _ => false,
        };
        let asks = matches!(body, Body::Vote { .. } | Body::RemovalQuery);
        let report = Message::new(SHARD, Epoch(epoch), id(from), to, term, body);
        it.sent.clear();
        let _may_be_misdirected = it.deliver(from, &report);
        assert_eq!(it.is_removed, is_proof && epoch > known, "removal in epoch {known} by {report:?}");
        let is_former = asks && from == STRANGER && epoch < EPOCH.0;
        let is_notified = it.has_sent(|body| matches!(body, Body::Removed { .. }));
        assert_eq!(is_notified, is_former, "the answer to {report:?}");
        if it.is_removed {
            assert_eq!(it.replica.next_deadline(), None, "a removed replica ticks");
            return check_tombstone(&it, it.replica.tombstone(), known + 1);
        }
    }
}

/// Destroys the subject. Only the replica that was added in the epoch `next` may join then.
fn check_tombstone(it: &Subject, tombstone: Tombstone, next: u64) {
    it.disk.apply(&tombstone.destroy_replica(SHARD));
    assert!(matches!(Stored::read(&it.disk, SHARD, &WholeCommands), Ok(None)), "a replica is left over");
    assert_eq!(it.disk.rows().len(), 1, "a destroyed replica leaves more than its tombstone");
    let read = Tombstone::read(&it.disk, SHARD).expect("the tombstone is intact");
    assert_eq!(read, Some(tombstone));
    let joins = [(2, 4), (5, next + 1), (next, next), (next, next + 1)]
        .map(|(added, epoch)| heartbeat_to(added, epoch).header.may_join(read));
    assert_eq!(joins, [false, false, true, true], "who may join after {tombstone:?}");
    let to = ReplicaId::of(node(ME), SHARD, Epoch(next));
    let request = Message::new(SHARD, Epoch(next), id(LEADER), to, TERM + 1, vote(false, TERM, None));
    assert!(!request.header.may_join(read), "a candidate creates a replica");
}

/// A move removes the subject. Its tombstone tells a candidate that the end of the move is committed, because the
/// remaining voters may have no other way to learn that.
pub(super) fn end_of_move(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    let enter = ReconfigureStep::EnterJoint { promote: Vec::new(), remove: vec![id(ME), id(2)] };
    append_change(&mut it, EPOCH.0 + 1, enter);
    let commands = 1 + it.rng.below(3);
    it.append(commands, 8, true);
    let end = append_change(&mut it, EPOCH.0 + 2, ReconfigureStep::LeaveJoint);
    assert!(!it.is_removed, "a replica leaves before the end of its move is committed");
    // The subject applies the entry itself, or a member reports it.
    let mut news = match it.rng.chance(0.7) {
        true => message(LEADER, TERM, heartbeat(end, 1)),
        false => message(LEADER, 0, Body::Removed { commit: end, commit_term: TERM }),
    };
    news.header.epoch = Epoch(EPOCH.0 + 2);
    assert_eq!(it.deliver(LEADER, &news), Ok(()));
    assert!(it.is_removed, "a replica stays after {news:?}");
    let tombstone = it.replica.tombstone();
    check_tombstone(&it, tombstone, EPOCH.0 + 3);
    for pre in [true, false] {
        let body = Body::Vote {
            pre,
            index: end,
            log_term: TERM,
            commit: end - 1,
            commit_term: TERM,
            transfer: None,
        };
        let answer = tombstone.answer(&message(LEADER, TERM + 1, body).encode());
        let answer = answer.map(|bytes| Message::decode(&bytes).expect("the answer is valid").body);
        let expected = Body::VoteAnswer { pre, reject: true, commit: end, commit_term: TERM };
        assert_eq!(answer, Some(expected), "the answer of {tombstone:?} to a candidate");
    }
}

/// The notice to a former member names an entry that proves its removal. A replica in quarantine trusts the epoch of
/// the notice, so it gets none from a member that has heard of a later epoch than it has applied.
pub(super) fn removal_notices(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    let enter = ReconfigureStep::EnterJoint { promote: Vec::new(), remove: vec![id(2)] };
    append_change(&mut it, EPOCH.0 + 1, enter);
    let end = append_change(&mut it, EPOCH.0 + 2, ReconfigureStep::LeaveJoint);
    let (commands, lags) = (1 + it.rng.below(3), it.rng.chance(0.5));
    let last = it.append(commands, 8, true);
    assert_eq!(it.deliver(LEADER, &heartbeat_to(5, EPOCH.0 + 2 + u64::from(lags))), Ok(()));
    for (question, is_answered) in [(Body::RemovalQuery, true), (Body::Quarantined, !lags)] {
        it.sent.clear();
        it.receive(2, 0, question.clone());
        let proves = it.sent.iter().find_map(|sent| match sent.message.body {
            Body::Removed { commit, commit_term } => {
                Some((end..=last).contains(&commit) && commit_term == TERM)
            }
            _ => None,
        });
        assert_eq!(proves, is_answered.then_some(true), "the answer to {question:?}, lags: {lags}");
    }
}

/// The first leader appends a change, and reports all entries before it as committed. Returns the change's index.
fn append_change(it: &mut Subject, epoch: u64, step: ReconfigureStep) -> u64 {
    let (index, bytes) = (it.replica.status().last, Reconfiguration { epoch: Epoch(epoch), step }.encode());
    let entries = vec![LogEntry { term: TERM, is_change: true, bytes }];
    it.receive(LEADER, TERM, Body::Append { index, log_term: TERM, commit: index, entries });
    index + 1
}

/// A replica without a leader asks all who could know of its removal, again and again. A blank one gives up.
pub(super) fn removal_queries(mut rng: Rng) {
    let elections = pick(&mut rng, &[2, 3]);
    let mut it = Subject::new(rng, |limits| limits.ask_after_elections = elections);
    let (is_empty, has_heard) = (it.rng.chance(0.6), it.rng.chance(0.7));
    if is_empty {
        it.join();
    }
    let holders: Vec<NodeId> = [ME, STRANGER, STRANGER + 1].into_iter().map(node).collect();
    it.replica.set_holders(&holders);
    for round in (1..10).filter(|_| has_heard) {
        it.receive(LEADER, TERM, heartbeat(0, round));
        it.wait(it.span() / 2);
    }
    assert!(!it.has_sent(|body| *body == Body::RemovalQuery), "a replica with a leader asks");
    let mut expected = BTreeSet::from([STRANGER, STRANGER + 1]);
    expected.extend(1..if is_empty { 2 } else { it.voters });
    let is_blank = is_empty && !has_heard;
    for _ in 0..2 {
        it.sent.clear();
        it.wait(elections * it.span() + 2 * it.setup.options.tick);
        let queries = || it.sent.iter().filter(|sent| sent.message.body == Body::RemovalQuery);
        let asked: BTreeSet<usize> = queries().map(|sent| sent.to).collect();
        assert_eq!(it.is_removed, is_blank, "a replica without a leader, empty: {is_empty}");
        assert!(
            if is_blank { asked.is_empty() } else { asked == expected },
            "{asked:?} of {expected:?} asked"
        );
        assert!(queries().count() <= 2 * expected.len(), "a replica asks too often");
    }
    if is_empty && has_heard {
        it.receive(LEADER, TERM + 1, vote(false, TERM, None));
        assert!(!it.has_voted(), "a replica without a log votes");
    }
    let mut report = message(STRANGER, 0, Body::Removed { commit: BASE + 7, commit_term: TERM });
    report.header.epoch = Epoch(EPOCH.0 + 2);
    assert_eq!(it.deliver(STRANGER, &report), Ok(()));
    assert!(it.is_removed, "the answer of a holder is ignored");
    let may_return = heartbeat_to(5, EPOCH.0 + 3).header.may_join(Some(it.replica.tombstone()));
    assert_eq!(may_return, is_empty, "exactly a replica without data may join again");
}

/// Any damage is detected. A replica in quarantine never runs again, reports only after its promise is durable, and
/// gives way only to a later replica.
pub(super) fn quarantine(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    let last = it.append(4, 8, true);
    let is_refused =
        |it: &Subject| Stored::read(&it.disk, SHARD, &WholeCommands).is_err_and(|it| it.is_damage());
    let read = |it: &Subject| {
        let read = QuarantinedReplica::read(&it.disk, SHARD, node(ME)).expect("a disk in memory can be read");
        read.expect("one damaged record leaves the id readable")
    };
    let mut quarantined = if it.rng.chance(0.5) {
        // The damage is in rows that the replica does not read itself.
        it.replica.quarantined()
    } else {
        if it.rng.chance(0.3) {
            let lost = last - it.rng.below(4);
            it.disk.apply(&[delete_entries(SHARD, lost, lost)]);
        } else {
            flip_bit(&it.disk, it.rng.below(100) as usize, it.rng.below(10_000) as usize);
        }
        assert!(is_refused(&it), "a replica runs with a damaged or missing record");
        read(&it)
    };
    let handle = |quarantined: &mut QuarantinedReplica, added, epoch| {
        quarantined.handle_header(node(LEADER), &heartbeat_to(added, epoch).header, EPOCH)
    };
    let (replica, promise) = quarantined.promise().expect("one of several voters promises at once");
    assert_eq!(replica, id(ME), "the promise names another replica");
    let early = (handle(&mut quarantined, 5, EPOCH.0), quarantined.reports().len());
    assert_eq!(early, (QuarantineAction::Ignore, 0), "a quarantine is reported before it is durable");
    it.disk.apply(&[promise]);
    quarantined.handle_promised(replica);
    if it.rng.chance(0.5) {
        it.disk.flip(disk_tables::REPLICA, &key_of(Field::Quarantine));
    }
    assert!(is_refused(&it), "a replica runs again after its promise");
    if it.rng.chance(0.5) {
        quarantined = read(&it);
        if let Some((replica, promise)) = quarantined.promise() {
            it.disk.apply(&[promise]);
            quarantined.handle_promised(replica);
        }
    }
    let answer = handle(&mut quarantined, 5, EPOCH.0);
    assert!(matches!(answer, QuarantineAction::Answer(_)), "a leader gets {answer:?}");
    let told: Vec<NodeId> = quarantined.reports().into_iter().map(|(to, _)| to).collect();
    let others: Vec<NodeId> = (1..it.voters).map(node).collect();
    // Without a readable configuration, the replica knows only the leader.
    let knows_members = SnapshotMeta::read(&it.disk, SHARD).is_ok();
    assert!(told == others || (!knows_members && told == [node(LEADER)]), "the reports go to {told:?}");
    for epoch in [3, EPOCH.0] {
        assert_eq!(handle(&mut quarantined, 2, epoch), QuarantineAction::Ignore, "an earlier replica");
    }
    check_removal(&quarantined);
    let next = EPOCH.0 + 3;
    let action = handle(&mut quarantined, next, next + it.rng.below(3));
    let QuarantineAction::Replace(tombstone) = action else { panic!("a later replica gets {action:?}") };
    check_tombstone(&it, tombstone, next);
}

/// A quarantine ends on the word of a member that knew the replica. The tombstone then tells candidates what is committed.
fn check_removal(quarantined: &QuarantinedReplica) {
    let notify = |added, epoch| {
        let body = Body::Removed { commit: BASE + 70, commit_term: TERM };
        let to = ReplicaId::of(node(ME), SHARD, Epoch(added));
        quarantined.removal(&Message::new(SHARD, Epoch(epoch), id(LEADER), to, 0, body).encode())
    };
    assert_eq!([notify(5, 4), notify(2, EPOCH.0 + 1)], [None, None], "an outdated notice ends a quarantine");
    let tombstone = notify(5, EPOCH.0 + 1).expect("a removed replica leaves quarantine");
    assert_eq!(tombstone.applied, (BASE + 70, TERM), "the entry that has removed a quarantined replica");
    let joins =
        [5, EPOCH.0 + 2].map(|added| heartbeat_to(added, EPOCH.0 + 2).header.may_join(Some(tombstone)));
    assert_eq!(joins, [false, true], "who may join after {tombstone:?}");
}
