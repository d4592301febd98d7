//! Scripts for a follower: its promises, its log, snapshots and hibernation.

use std::time::Duration;

use gritmesh_runtime::{Instant, Rng};
use gritmesh_testkit::pick;

use super::subject::{BASE, LEADER, ME, Subject, TERM, heartbeat, message, vote};
use crate::replica::message::{Body, HeartbeatRound};
use crate::replica::world::node;
use crate::replica::{InstallError, KeptCommands, ProposeError, SnapshotMeta};

/// A follower votes and campaigns only if no lease can rest on it, and it does if none can.
pub(super) fn promises(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    let (mut silent, mut promised) = (it.now + it.span(), Instant::ZERO);
    // The leader's last round, and the last one that the follower has seen since its start.
    let (mut round, mut seen) = (5, 0);
    for _ in 0..it.rng.below(12) {
        match it.rng.below(8) {
            0..3 => {
                round += 1;
                it.receive(LEADER, TERM, heartbeat(BASE, round));
                (seen, promised) = (round, it.now + it.span());
            }
            3..5 => {
                it.append(1, 8, true);
                promised = it.now + it.span();
            }
            5 if it.rng.chance(0.5) => {
                it.restart();
                (silent, promised, seen) = (it.now + it.span(), Instant::ZERO, 0);
            }
            _ => {}
        }
        let pause = pick(&mut it.rng, &[0, 40, 200, 330, 590, 750]);
        it.wait(Duration::from_millis(pause));
        let is_early = it
            .sent
            .iter()
            .any(|sent| matches!(sent.message.body, Body::Vote { .. }) && sent.at < silent.max(promised));
        assert!(!is_early, "a follower campaigns during its promise");
        it.sent.clear();
    }
    let named = round - it.rng.below(2);
    let (is_current, is_silent) = (named >= seen, it.now < silent);
    let state = format!("round {named} of {seen}, at {}, silent to {silent}, bound to {promised}", it.now);
    if it.rng.chance(0.3) {
        let follows = it.replica.status().leader.is_some();
        it.receive(LEADER, TERM, Body::TimeoutNow { round: named });
        assert_eq!(it.has_campaigned(), follows && is_current && !is_silent, "a transfer in {state}");
        return;
    }
    let transfer = it.rng.chance(0.7).then_some(HeartbeatRound { term: TERM, round: named });
    let is_released = transfer.is_some() && is_current;
    let pre = transfer.is_none() && it.rng.chance(0.5);
    it.receive(2, TERM + 1, vote(pre, TERM, transfer));
    if is_silent || (it.now < promised && !is_released) {
        assert!(!it.has_voted(), "a follower breaks its promise: {transfer:?}, {state}");
        assert_eq!(it.replica.status().term, TERM, "a refused candidate deposes the leader");
    } else if is_released || it.now >= promised + 2 * it.setup.options.tick {
        assert!(it.has_voted(), "a free follower does not vote: {transfer:?}, {state}");
    }
    if it.has_voted() && !pre {
        it.restart();
        it.wait(it.span());
        it.sent.clear();
        it.receive(LEADER, TERM + 1, vote(false, TERM, None));
        assert!(!it.has_voted(), "a follower votes twice in one term");
    }
}

/// A follower with a stalled disk answers heartbeats, but acknowledges and takes over only after the write. It does
/// not take over if the leader has given up meanwhile.
pub(super) fn transfer_to_slow_disk(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    it.wait(it.span());
    it.is_stalled = true;
    let mut last = BASE;
    for _ in 0..=it.rng.below(3) {
        let commits = it.rng.chance(0.5);
        last = it.append(2, 8, commits);
    }
    it.sent.clear();
    it.receive(LEADER, TERM, heartbeat(BASE, 1));
    assert!(it.has_sent(|body| matches!(body, Body::HeartbeatAnswer { round: 1, .. })), "no answer");
    check_refusals(&mut it);
    it.receive(LEADER, TERM, Body::TimeoutNow { round: 1 });
    let is_given_up = it.rng.chance(0.5);
    if is_given_up {
        it.receive(LEADER, TERM, heartbeat(BASE, 2));
    }
    assert!(!it.has_campaigned() && !has_acknowledged(&it, last), "a follower acts before its write");
    it.is_stalled = false;
    it.pump();
    assert!(has_acknowledged(&it, last), "a durable entry is not acknowledged");
    assert_eq!(it.has_campaigned(), !is_given_up, "a transfer that waited for the disk");
}

/// A follower refuses commands, and messages that cannot be true.
fn check_refusals(it: &mut Subject) {
    let (before, leader) = (it.replica.status(), Some(node(LEADER)));
    assert_eq!(it.replica.propose(vec![1]), Err(ProposeError::NotLeader { leader }));
    let lies =
        [(2, message(2, TERM, heartbeat(BASE, 9))), (2, message(LEADER, TERM + 1, heartbeat(BASE, 9)))];
    for (from, lie) in lies {
        assert!(it.deliver(from, &lie).is_err(), "{lie:?} of node {from} is accepted");
    }
    it.receive(2, TERM, Body::TimeoutNow { round: 9 });
    assert_eq!(it.replica.status(), before, "a false message has an effect");
}

fn has_acknowledged(it: &Subject, last: u64) -> bool {
    it.has_sent(|body| matches!(body, Body::AppendAnswer { index, reject: false, .. } if *index >= last))
}

/// A follower keeps the entries that another member lacks, but only within the limits.
pub(super) fn short_log(mut rng: Rng) {
    let (kept, cut, bytes) = (5 + rng.below(20), 1 + rng.below(4), pick(&mut rng, &[8, 8, 2_000]));
    let mut it = Subject::new(rng, |limits| {
        (limits.kept_entries, limits.cut_entries, limits.kept_bytes) = (kept as usize, cut, 9_000);
    });
    // Four of the large commands fit into the bytes.
    let kept = if bytes > 8 { 4 } else { kept };
    let mut min_matched = 0;
    for round in 1..10 {
        let count = 1 + it.rng.below(12);
        let last = it.append(count, bytes, true);
        if it.rng.chance(0.2) {
            min_matched = last - it.rng.below(count);
        }
        it.receive(LEADER, TERM, Body::Heartbeat { commit: last, round, min_matched, hibernate: false });
        // The effects of the newest entries may not be on the disk yet.
        let written = last - pick(&mut it.rng, &[0, 0, 1]);
        it.replica.compact(written);
        it.pump();
        let truncated = it.replica.status().truncated;
        let state = format!("{truncated} of {last}, {written} written, all have {min_matched}, {kept} kept");
        let useless = min_matched.min(written);
        assert!(truncated <= useless.max(last - kept.min(last)).max(BASE), "too much is cut: {state}");
        assert!(truncated + cut > useless.max(written.saturating_sub(kept)), "too little is cut: {state}");
        let commands = KeptCommands::of(&it.replica).expect("the log is at rest");
        assert!(commands.iter().map(|(index, _)| index).eq(truncated + 1..=last), "wrong commands: {state}");
        let continues = [truncated - 1, truncated, last, last + 1].map(|index| commands.continue_from(index));
        assert_eq!(continues, [false, true, true, false], "{state}");
    }
    let before = it.replica.status();
    it.restart();
    let after = it.replica.status();
    assert_eq!((after.truncated, after.applied, after.last), (before.truncated, before.applied, before.last));
}

/// A few large entries are enough for a truncation, but not each of them causes one.
pub(super) fn large_entries(rng: Rng) {
    let mut it = Subject::new(rng, |limits| limits.kept_bytes = 9_000);
    let (is_member_absent, mut truncations) = (it.rng.chance(0.5), 0);
    for round in 1..20 {
        let last = it.append(1, 2_000, true);
        // Four commands fit into the bytes. As many may wait for the next truncation.
        let (min_matched, length_max) = if is_member_absent { (0, 8) } else { (last, 4) };
        it.receive(LEADER, TERM, Body::Heartbeat { commit: last, round, min_matched, hibernate: false });
        truncations += u64::from(it.replica.compact(last));
        it.pump();
        let length = last - it.replica.status().truncated;
        assert!(length <= length_max, "the log keeps {length} large entries");
    }
    assert!(truncations <= 3, "the log is truncated {truncations} times");
}

/// A follower installs only a snapshot that it needs, and works as before afterwards, however its disk groups the
/// writes.
pub(super) fn snapshot(rng: Rng) {
    let mut it = Subject::new(rng, |limits| (limits.kept_entries, limits.cut_entries) = (2, 1));
    let config = it.replica.status().config;
    it.wait(it.span());
    let offer = |index| Body::Snapshot { index, log_term: TERM, config: config.clone() };
    if it.rng.chance(0.3) {
        it.join();
    } else {
        let last = it.append(3, 8, false);
        it.receive(LEADER, TERM, offer(last - 1));
        assert_eq!((&it.install, it.replica.status().last), (&None, last), "a useless snapshot counts");
    }
    let meta = SnapshotMeta { index: 50 + it.rng.below(50), term: TERM, config: config.clone() };
    it.receive(LEADER, TERM, offer(meta.index));
    assert_eq!(it.install, Some((node(LEADER), meta.clone())), "an offered snapshot is not fetched");
    let mut foreign = meta.clone();
    foreign.config.members.remove(ME);
    assert_eq!(it.replica.install(it.now, foreign), Err(InstallError::NotMember));
    // After the long fetch, the follower has given up its leader.
    let fetch = pick(&mut it.rng, &[0, 300, 1_500]);
    it.wait(Duration::from_millis(fetch));
    it.sent.clear();
    it.is_stalled = true;
    assert_eq!(it.replica.install(it.now, meta.clone()), Ok(()));
    assert!(KeptCommands::of(&it.replica).is_none(), "a log that is being replaced counts as kept");
    it.pump();
    for _ in 0..it.rng.below(3) {
        it.append(4, 8, true);
    }
    assert!(!it.replica.compact(u64::MAX), "the log is cut while a snapshot is being written");
    if it.rng.chance(0.3) {
        it.wait(3 * it.span());
    }
    assert!(!has_acknowledged(&it, meta.index), "a snapshot is acknowledged before it is durable");
    assert_eq!(it.replica.status().term, TERM, "the term changes during an installation");
    it.is_stalled = false;
    it.pump();
    assert_eq!(it.replica.install(it.now, meta.clone()), Err(InstallError::NotNeeded));
    let last = it.append(5, 8, true);
    assert!(has_acknowledged(&it, last), "entries after a snapshot are not acknowledged");
    assert!(it.committed.iter().map(|it| it.index).filter(|it| *it > BASE + 3).eq(meta.index + 1..=last));
    assert!(it.replica.compact(u64::MAX), "the log is never cut after a snapshot");
    it.sent.clear();
    it.wait(3 * it.span());
    assert!(it.has_campaigned(), "a replica never campaigns after a snapshot");
    it.restart();
    assert_eq!((it.replica.status().applied, it.replica.status().config), (last, config));
}

/// A follower hibernates only with a log that is durable and applied, and wakes at each sign that it lacks a leader.
pub(super) fn hibernation(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    let announce = |commit| Body::Heartbeat { commit, round: 1, min_matched: 0, hibernate: true };
    it.is_stalled = it.rng.chance(0.5);
    let last = it.append(2, 8, false);
    for _ in 0..2 {
        let commit = if it.is_stalled { last } else { last - 1 };
        it.receive(LEADER, TERM, announce(commit));
        assert!(it.replica.next_deadline().is_some(), "a follower hibernates with work to do");
    }
    it.is_stalled = false;
    for _ in 0..3 {
        it.receive(LEADER, TERM, announce(last));
    }
    it.receive(2, 0, Body::RemovalQuery);
    assert_eq!(it.replica.next_deadline(), None, "an idle follower does not hibernate");
    assert!(it.has_sent(|body| matches!(body, Body::HeartbeatAnswer { hibernating: true, .. })));
    it.wait(20 * it.span());
    it.sent.clear();
    let cause = it.rng.below(5);
    match cause {
        0 => it.receive(LEADER, 0, Body::Quarantined),
        1 => it.receive(LEADER, TERM, heartbeat(last, 2)),
        2 => it.receive(2, TERM + 1, vote(true, TERM, None)),
        3 => assert_eq!(it.append(1, 8, false), it.replica.status().last),
        _ => it.replica.wake(it.now),
    }
    it.wait(3 * it.span());
    assert!(it.has_campaigned(), "a follower without a leader stays in hibernation after cause {cause}");
    assert!(!it.has_sent(|body| *body == Body::RemovalQuery), "hibernation counts as time without a leader");
}
