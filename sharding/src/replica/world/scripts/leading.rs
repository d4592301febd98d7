//! Scripts for a leader: its lease, transfers, changes of the voters, proposals, snapshots and hibernation.

use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId, Rng};
use gritmesh_testkit::pick;

use super::peers::{Health, Led, NODES};
use super::subject::{BASE, ME, Sent, heartbeat, vote};
use crate::replica::message::{Body, HeartbeatRound};
use crate::replica::world::node;
use crate::replica::{ProposeError, ReconfigureError, Reconfigured, TransferError};

/// The lease follows from the heartbeats that a majority has answered, however late and in whatever order. The leader
/// votes for nobody during its lease.
pub(super) fn lease(rng: Rng) {
    let mut led = Led::new(rng, |_| {});
    let (span, term) = (led.it.span(), led.it.replica.status().term);
    let (speed, mut late) = (pick(&mut led.it.rng, &[0.1, 0.3, 0.7]), 0);
    for _ in 0..20 {
        let pause = Duration::from_millis(led.it.rng.below(150));
        led.it.wait(pause);
        if !led.it.replica.keeps_lead() {
            return assert_eq!(led.it.replica.lease(), None, "a follower has a lease");
        }
        let sent = std::mem::take(&mut led.it.sent);
        let (due, delayed): (Vec<Sent>, Vec<Sent>) = sent.into_iter().partition(|_| led.it.rng.chance(speed));
        led.it.sent = delayed;
        for sent in due.iter().rev() {
            let is_heartbeat = matches!(sent.message.body, Body::Heartbeat { .. });
            late += u64::from(is_heartbeat && led.it.now - sent.at > span / 2);
            led.answer(sent);
        }
        assert_eq!(led.it.replica.late_answers(), late, "the count of answers that came late");
        let mut answered: Vec<Instant> = led.peers[1..led.it.voters].iter().map(|it| it.answered).collect();
        answered.sort_unstable();
        let confirmed = answered[answered.len() - led.it.voters / 2];
        let end = led.it.replica.lease().unwrap_or(Instant::ZERO);
        // Two clocks may differ by one percent.
        assert!(end <= confirmed + span * 99 / 100, "the lease ends at {end}, confirmed at {confirmed}");
        let least = confirmed + span * 9 / 10;
        assert!(end >= least || least <= led.it.now, "the lease ends at {end}, confirmed at {confirmed}");
        if end > led.it.now {
            let transfer = led.it.rng.chance(0.5).then_some(HeartbeatRound { term, round: 0 });
            led.it.receive(1, term + 1, vote(false, term, transfer));
            assert!(led.it.replica.keeps_lead(), "a leader gives way during its lease to {transfer:?}");
        }
    }
}

/// A transfer that fails stops the shard only once: the leader continues, and avoids a target that cannot write.
pub(super) fn failed_transfer(rng: Rng) {
    let mut led = Led::new(rng, |_| {});
    let (target, span) = (led.it.some_peer(), led.it.span());
    let can_transfer = |led: &mut Led| led.it.replica.can_transfer_to(led.it.now, node(target));
    for to in [node(ME), node(NODES - 1)] {
        assert_eq!(led.it.replica.transfer(led.it.now, to), Err(TransferError::NotVoter { node: to }));
    }
    for _ in 0..2 {
        led.until("a healthy voter cannot get the leadership", can_transfer);
        // A healthy target gets the last message of the transfer, but never campaigns.
        let health = pick(&mut led.it.rng, &[Health::Stalled, Health::Stalled, Health::Down, Health::Well]);
        led.peers[target].health = health;
        assert_eq!(led.propose(8), Ok(()));
        if led.it.rng.chance(0.5) {
            led.step();
        }
        assert_eq!(led.it.replica.transfer(led.it.now, node(target)), Ok(()));
        let begun = led.it.now;
        led.until("a failed transfer never ends", |led| {
            let has_ended = led.it.replica.keeps_lead();
            if !has_ended {
                led.it.replica.request_lease(led.it.now);
                assert_eq!(led.it.replica.lease(), None, "a lease during a transfer");
                assert_eq!(led.propose(8), Err(ProposeError::Transferring));
                let change = led.it.replica.reconfigure(led.it.now, &[node(ME)]);
                assert_eq!(change, Err(ReconfigureError::NotLeader), "a change during a transfer");
            }
            has_ended
        });
        let took = led.it.now - begun;
        assert!(span / 2 < took && took < 2 * span, "a transfer to a {health:?} voter ends after {took:?}");
        led.until_leased();
        for _ in 0..6 {
            led.step();
            assert!(health == Health::Well || !can_transfer(&mut led), "a {health:?} voter is tried again");
        }
        led.until_applied();
        led.peers[target].health = Health::Well;
    }
}

/// The voters change exactly if a majority of the new ones can commit.
pub(super) fn change_with_sick_voters(rng: Rng) {
    let mut led = Led::new(rng, |_| {});
    let (voters, span) = (led.it.voters, led.it.span());
    let sick = 1..=(voters - 1) / 2;
    for at in sick.clone() {
        led.peers[at].health = pick(&mut led.it.rng, &[Health::Stalled, Health::Stalled, Health::Down]);
    }
    led.write(2);
    led.run(3 * span);
    let is_wanted = |at: &usize| *at == ME || led.it.rng.chance(if sick.contains(at) { 0.8 } else { 0.25 });
    let wanted: Vec<usize> = (0..NODES).filter(is_wanted).collect();
    let target: Vec<NodeId> = wanted.iter().copied().map(node).collect();
    for invalid in [&[][..], &[node(ME), node(ME)][..]] {
        let refused = Err(ReconfigureError::Target { count: invalid.len() });
        assert_eq!(led.it.replica.reconfigure(led.it.now, invalid), refused);
    }
    let mut is_done = |led: &mut Led| {
        // A command of the same batch must keep its place before the change.
        assert_eq!(led.propose(8), Ok(()));
        led.it.replica.reconfigure(led.it.now, &target) == Ok(Reconfigured::Done)
    };
    if 2 * wanted.iter().filter(|at| sick.contains(*at)).count() >= wanted.len() {
        for _ in 0..15 {
            assert!(!is_done(&mut led), "a move to {wanted:?} ends with {:?}", led.peers);
            led.step();
            let config = led.it.replica.status().config;
            let is_unchanged = config.voters().map(|it| it.node).eq((0..voters).map(node));
            assert!(is_unchanged, "a move to {wanted:?} needs sick voters: {:?}", led.peers);
        }
        led.set_all(Health::Well);
    }
    led.until("a move to a healthy majority does not end", &mut is_done);
    led.until_applied();
    let config = led.it.replica.status().config;
    assert!(config.members.iter().map(|it| it.node).eq(target.iter().copied()), "{config:?} for {wanted:?}");
}

/// Commands of a leader that is deposed are lost, or keep their place. They do not return in its next term.
pub(super) fn deposed_with_proposals(rng: Rng) {
    let mut led = Led::new(rng, |_| {});
    for _ in 0..2 {
        for _ in 0..=led.it.rng.below(3) {
            assert_eq!(led.propose(8), Ok(()));
            if led.it.rng.chance(0.2) {
                led.it.pump();
            }
        }
        let (successor, term) = (led.it.some_peer(), led.it.replica.status().term);
        led.it.receive(successor, term + 1, heartbeat(0, 1));
        assert_eq!(led.propose(8), Err(ProposeError::NotLeader { leader: Some(node(successor)) }));
        assert_eq!(led.it.replica.lease(), None, "a deposed leader has a lease");
        led.it.sent.clear();
        led.until_leased();
        led.write(1);
        led.until_applied();
    }
}

/// A leader accepts commands exactly while its uncommitted bytes are within the limit.
pub(super) fn full_log(rng: Rng) {
    let mut led = Led::new(rng, |limits| (limits.uncommitted_bytes, limits.message_bytes) = (1_000, 300));
    assert_eq!(led.it.replica.propose(Vec::new()), Err(ProposeError::Size { bytes: 0 }));
    for _ in 0..2 {
        led.set_all(Health::Stalled);
        let mut uncommitted = 0;
        for _ in 0..10 {
            let bytes = pick(&mut led.it.rng, &[50, 100, 100, 250, 400, 1_200]);
            // A single command may exceed the limit. Otherwise it could never be committed.
            let fits = uncommitted == 0 || uncommitted + bytes <= 1_000;
            let expected = if fits { Ok(()) } else { Err(ProposeError::Full) };
            assert_eq!(led.propose(bytes), expected, "{bytes} bytes after {uncommitted}");
            uncommitted += if fits { bytes } else { 0 };
            if led.it.rng.chance(0.3) {
                led.step();
            }
        }
        led.set_all(Health::Well);
        led.until_applied();
    }
}

/// The log is limited while a follower is absent. One snapshot is enough for that follower, however slow it is.
pub(super) fn slow_snapshot(mut rng: Rng) {
    let (kept, cut) = (5 + rng.below(10), 1 + rng.below(3));
    let mut led = Led::new(rng, |limits| {
        (limits.kept_entries, limits.cut_entries, limits.caught_up_entries) = (kept as usize, cut, 5);
    });
    let slow = led.it.some_peer();
    let length = |led: &Led| led.it.replica.status().applied - led.it.replica.status().truncated;
    led.peers[slow].health = Health::Down;
    (0..4).for_each(|_| led.write(10));
    assert!((kept..kept + cut).contains(&length(&led)), "{} entries of {kept} are kept", length(&led));
    (led.peers[slow].health, led.failing_snapshots) = (Health::Fetching, led.it.rng.below(3));
    led.until("no snapshot is offered", |led| !led.peers[slow].offers.is_empty());
    if led.it.rng.chance(0.3) {
        led.write(1);
        led.it.replica.withdraw_offer_unless(|_| false);
        led.peers[slow].offers.clear();
        led.until("no snapshot follows a withdrawn one", |led| !led.peers[slow].offers.is_empty());
    }
    let index = led.peers[slow].offers[0];
    let check_kept = |led: &Led| {
        let (truncated, offers) = (led.it.replica.status().truncated, &led.peers[slow].offers);
        assert!(truncated <= index, "the log is cut at {truncated}, after the snapshot at {index}");
        assert!(offers.iter().all(|it| *it == index), "a slow follower must begin again: {offers:?}");
    };
    // The follower may be silent for a moment just when the offer is due again.
    let silence = 20..20 + pick(&mut led.it.rng, &[0, 8, 9, 10]);
    for tick in 0..35 {
        led.peers[slow].health = if silence.contains(&tick) { Health::Down } else { Health::Fetching };
        led.it.replica.withdraw_offer_unless(|offered| offered == index);
        led.write(1);
        check_kept(&led);
        let status = led.it.replica.status();
        let follower = &status.followers[slow - 1];
        assert!(
            follower.needs_snapshot && !follower.caught_up && status.offered == Some(index),
            "{status:?}"
        );
    }
    assert!((2..5).contains(&led.peers[slow].offers.len()), "the offers are {:?}", led.peers[slow].offers);
    // The installation of a large snapshot keeps the follower silent for several election timeouts.
    led.peers[slow].health = Health::Down;
    for _ in 0..pick(&mut led.it.rng, &[0, 60]) {
        led.write(1);
        check_kept(&led);
    }
    if led.it.rng.chance(0.3) {
        led.it.replica.handle_peer_down(led.it.now, node(slow));
        return led.until("the log is kept for a dead follower", |led| {
            // A node drops a snapshot that nobody fetches.
            led.it.replica.withdraw_offer_unless(|_| false);
            length(led) < kept + cut
        });
    }
    let installed = Body::AppendAnswer { index, commit: index, reject: false, hint: 0, log_term: 0 };
    (led.peers[slow].health, led.peers[slow].has) = (Health::Stalled, index);
    let term = led.it.replica.status().term;
    led.it.receive(slow, term, installed);
    for _ in 0..=led.it.rng.below(5) {
        led.write(1);
        check_kept(&led);
    }
    led.peers[slow].health = Health::Well;
    led.until("entries or a snapshot are kept for nobody", |led| {
        length(led) < cut && led.it.replica.status().offered.is_none()
    });
    assert!(led.peers[slow].offers.iter().all(|it| *it == index), "a follower needs a second snapshot");
    led.peers[slow].health = Health::Down;
    (0..3).for_each(|_| led.write(10));
    assert!(length(&led) < kept + cut, "a follower that has caught up still counts as fetching");
}

/// The log is kept for a follower that is silent while it installs a snapshot, but only up to its limit of bytes.
pub(super) fn slow_installation(rng: Rng) {
    let mut led = Led::new(rng, |limits| {
        (limits.kept_entries, limits.cut_entries) = (5, 1);
        // That is room for almost 200 of the entries below.
        (limits.kept_bytes, limits.kept_while_pulling) = (10_000, 2);
    });
    let (slow, span) = (led.it.some_peer(), led.it.span());
    led.peers[slow].health = Health::Down;
    (0..4).for_each(|_| led.write(10));
    led.peers[slow].health = Health::Fetching;
    led.until("no snapshot is offered", |led| !led.peers[slow].offers.is_empty());
    led.run(span);
    let index = led.peers[slow].offers[0];
    led.peers[slow].health = Health::Down;
    let (is_withdrawn, seems_dead) = pick(&mut led.it.rng, &[(true, false), (false, true), (true, true)]);
    led.it.replica.withdraw_offer_unless(|_| !is_withdrawn);
    if seems_dead {
        led.it.replica.handle_peer_down(led.it.now, node(slow));
    }
    (0..60).for_each(|_| led.write(1));
    let is_cut = led.it.replica.status().truncated > index;
    assert_eq!(is_cut, is_withdrawn && seems_dead, "whether the entries after the snapshot are truncated");
    if is_cut || led.it.rng.chance(0.5) {
        (0..20).for_each(|_| led.write(10));
        let status = led.it.replica.status();
        assert!(status.applied - status.truncated < 10, "a silent follower keeps a long log: {status:?}");
        return;
    }
    let installed = Body::AppendAnswer { index, commit: index, reject: false, hint: 0, log_term: 0 };
    (led.peers[slow].health, led.peers[slow].has) = (Health::Well, index);
    let term = led.it.replica.status().term;
    led.it.receive(slow, term, installed);
    led.until("a follower does not catch up", |led| led.peers[slow].has == led.it.replica.status().last);
    assert!(led.peers[slow].offers.iter().all(|it| *it == index), "a follower needs a second snapshot");
}

/// A leader hibernates only if all followers have its log. It wakes for all that needs it, and still leads then.
pub(super) fn hibernation(rng: Rng) {
    let idle = Duration::from_millis(300);
    let mut led = Led::new(rng, |limits| limits.hibernate_after = idle);
    let (peer, term) = (led.it.some_peer(), led.it.replica.status().term);
    let hibernates = |led: &mut Led| led.it.replica.next_deadline().is_none();
    led.run(idle / 2);
    assert!(!led.peers[peer].hibernates, "the time before an election counts as idle");
    withdraw_announcement(&mut led, peer);
    led.peers[peer].stays_awake = true;
    led.run(3 * idle);
    assert!(!hibernates(&mut led), "a leader hibernates although a follower stays awake");
    // Another follower wakes just before the last one hibernates.
    let other = if peer == 1 { 2 } else { 1 };
    (led.peers[other].stays_awake, led.peers[peer].stays_awake) = (true, false);
    led.it.receive(other, term, Body::HeartbeatAnswer { commit: 0, round: 0, hibernating: false });
    led.run(2 * idle);
    assert!(!hibernates(&mut led), "a leader hibernates although a follower has woken");
    led.peers[other].stays_awake = false;
    led.peers[peer].health = pick(&mut led.it.rng, &[Health::Stalled, Health::Down]);
    led.write(1);
    led.run(3 * idle);
    assert!(!hibernates(&mut led), "a leader hibernates although a follower lacks an entry");
    let is_hidden = led.peers.iter().any(|it| it.min_matched > led.peers[peer].has);
    assert!(!is_hidden, "a follower may truncate an entry that another one lacks: {:?}", led.peers);
    led.peers[peer].health = Health::Well;
    for _ in 0..3 {
        led.until("an idle leader does not hibernate", hibernates);
        assert!(led.peers[peer].has > BASE + 1, "a follower is left behind");
        assert_eq!(led.it.replica.lease(), None, "a hibernating leader has a lease");
        let pause = pick(&mut led.it.rng, &[0, 5_000]);
        led.it.wait(Duration::from_millis(pause));
        let cause = led.it.rng.below(5);
        match cause {
            0 => assert_eq!(led.propose(8), Ok(())),
            1 => led.it.replica.request_lease(led.it.now),
            2 => assert!(!led.it.replica.can_transfer_to(led.it.now, node(peer)), "old answers count"),
            3 => led.it.receive(peer, term + 1, vote(true, term, None)),
            _ => {
                led.peers[peer].health = Health::Down;
                led.it.receive(peer, 0, Body::Quarantined);
            }
        }
        assert!(!hibernates(&mut led), "cause {cause} does not wake a leader");
        led.until_leased();
        assert_eq!(led.it.replica.status().term, term, "a leader steps down after cause {cause}");
        if cause == 4 {
            assert!(led.it.replica.has_quarantined_members(), "a quarantine is ignored");
            let refused = Err(TransferError::NotVoter { node: node(peer) });
            return assert_eq!(led.it.replica.transfer(led.it.now, node(peer)), refused);
        }
    }
}

/// A leader that is woken after it has announced hibernation wakes its followers at once, not with its next tick.
fn withdraw_announcement(led: &mut Led, peer: usize) {
    led.until("an idle leader announces no hibernation", |led| led.peers[peer].hibernates);
    let cause = led.it.rng.below(4);
    match cause {
        0 => assert_eq!(led.propose(8), Ok(())),
        1 => led.it.replica.request_lease(led.it.now),
        2 => led.it.replica.check_leadership(led.it.now),
        _ => led.it.replica.wake(led.it.now),
    }
    led.it.pump();
    let wakes = led.it.has_sent(|body| matches!(body, Body::Heartbeat { hibernate: false, .. }));
    assert!(wakes, "cause {cause} does not withdraw the announcement of hibernation");
    led.until_applied();
}
