//! Scripts in which a follower runs on an old copy of its disk, and lacks entries that it has acknowledged.

use gritmesh_runtime::Rng;

use super::peers::{Health, Led};
use super::subject::{BASE, LEADER, Subject, TERM, heartbeat, message};
use crate::replica::MessageError;
use crate::replica::message::Body;
use crate::replica::world::node;

const fn report(last: u64, log_term: u64) -> Body {
    Body::AppendAnswer { index: 0, commit: 0, reject: true, hint: last, log_term }
}

/// A follower commits neither entries that it lacks nor entries that may differ from the leader's. It reports its log.
pub(super) fn follower(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    let last = it.append(3, 8, false);
    let take_reports = |it: &mut Subject, term: u64| {
        let sent = std::mem::take(&mut it.sent);
        sent.iter().filter(|it| it.message.term == term && it.message.body == report(last, TERM)).count()
    };
    it.receive(LEADER, TERM, heartbeat(BASE + 1, 1));
    assert_eq!((it.replica.status().applied, take_reports(&mut it, TERM)), (BASE + 1, 0), "an intact log");
    let term = TERM + it.rng.below(2);
    let refused = it.deliver(LEADER, &message(LEADER, term, heartbeat(last + 1, 2)));
    assert!(it.has_sent(|body| matches!(body, Body::HeartbeatAnswer { round: 2, .. })), "no answer");
    assert_eq!(refused, Err(MessageError::EntriesLost { acknowledged: last + 1, last }));
    assert_eq!((it.replica.status().applied, take_reports(&mut it, term)), (BASE + 1, 1), "a short log");
    // The original has replaced these entries by those of the next leader.
    let commit = last - it.rng.below(2);
    it.receive(2, TERM + 2, heartbeat(commit, 1));
    assert_eq!((it.replica.status().applied, take_reports(&mut it, TERM + 2)), (BASE + 1, 1), "an old log");
    it.receive(LEADER, TERM, heartbeat(last + 1, 3));
    assert_eq!(take_reports(&mut it, TERM), 0, "the reports to a deposed leader");
    // A short log can be fully applied, and still must not end the heartbeats.
    let mut it = Subject::new(it.rng, |_| {});
    let announcement = Body::Heartbeat { commit: BASE + 1, round: 1, min_matched: 0, hibernate: true };
    assert!(it.deliver(LEADER, &message(LEADER, TERM, announcement)).is_err());
    assert!(!it.replica.status().hibernating, "a follower hibernates although it lacks entries");
}

/// A leader sends entries again if a follower's report contradicts its acknowledgements, and only then.
pub(super) fn leader(rng: Rng) {
    let mut led = Led::new(rng, |limits| limits.cut_entries = 1_000);
    led.write(5);
    led.until_applied();
    let (status, peer) = (led.it.replica.status(), led.it.some_peer());
    let is_append = |body: &Body| matches!(body, Body::Append { .. } | Body::Snapshot { .. });
    let answer = || Body::HeartbeatAnswer { commit: 0, round: 0, hibernating: false };
    for (term, last) in [(status.term, status.last), (status.term - 1, BASE)] {
        led.it.receive(peer, term, report(last, term));
        led.it.receive(peer, status.term, answer());
        assert!(!led.it.has_sent(is_append), "a true or outdated report makes a leader send entries again");
    }
    // The copy ends early, or with entries of an earlier leader.
    let (last, log_term) = match led.it.rng.chance(0.5) {
        true => (status.last - 1 - led.it.rng.below(4), status.term),
        false => (status.last + led.it.rng.below(3), TERM),
    };
    (led.peers[peer].has, led.peers[peer].health) = (last.min(status.last - 1), Health::Well);
    led.it.receive(peer, status.term, report(last, log_term));
    led.until("a follower never gets the entries that it has lost", |led| led.peers[peer].has == status.last);
}

/// The reports of a transfer's target do not prolong the transfer, during which the shard accepts no command.
pub(super) fn target_of_transfer(rng: Rng) {
    let mut led = Led::new(rng, |limits| limits.cut_entries = 1_000);
    led.write(5);
    led.until_applied();
    let (status, target, span) = (led.it.replica.status(), led.it.some_peer(), led.it.span());
    assert_eq!(led.it.replica.transfer(led.it.now, node(target)), Ok(()));
    let begun = led.it.now;
    led.until("a transfer to an old copy never ends", |led| {
        // The target answers appends, but never campaigns.
        led.it.receive(target, status.term, report(status.last - 1, status.term));
        led.it.replica.keeps_lead()
    });
    let took = led.it.now - begun;
    assert!(took < 2 * span, "a transfer to an old copy ends after {took:?}");
}
