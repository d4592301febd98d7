//! Scripts for messages and requests that a replica must refuse without any effect.

use gritmesh_runtime::{Rng, ShardId};

use super::peers::Led;
use super::subject::{BASE, EPOCH, LEADER, ME, Subject, TERM, heartbeat, id, message};
use crate::replica::message::{Body, LogEntry, Message};
use crate::replica::world::node;

fn refuse(it: &mut Subject, from: usize, message: &Message) {
    let before = (it.replica.status(), it.sent.len());
    assert!(it.deliver(from, message).is_err(), "{message:?} of node {from} is accepted");
    assert_eq!((it.replica.status(), it.sent.len()), before, "{message:?} has an effect");
}

/// A follower refuses messages that are impossible, misdirected or forged, or that contradict its log or its leader.
pub(super) fn follower(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    let (last, mut config) = (it.append(2, 8, false), it.replica.status().config);
    let append = |index: u64, terms: &[u64], is_change: bool| {
        let entries = terms.iter().map(|term| LogEntry { term: *term, is_change, bytes: vec![7] }).collect();
        Body::Append { index, log_term: TERM, commit: BASE, entries }
    };
    let later_snapshot = Body::Snapshot { index: 100, log_term: TERM + 2, config: config.clone() };
    config.members.retain(|member| member.node != node(ME));
    for body in [
        append(0, &[TERM], false),
        append(last, &[TERM + 1, TERM], false),
        append(last, &[TERM + 2], false),
        append(last, &[TERM], true),
        heartbeat(BASE, u64::MAX),
        later_snapshot,
        Body::Snapshot { index: 100, log_term: TERM, config },
    ] {
        let term = TERM + it.rng.below(2);
        refuse(&mut it, LEADER, &message(LEADER, term, body));
    }
    for (from, named, term) in [(2, 2, TERM), (2, LEADER, TERM), (LEADER, LEADER, 0), (ME, ME, TERM + 1)] {
        refuse(&mut it, from, &message(named, term, heartbeat(BASE, 1)));
    }
    refuse(&mut it, LEADER, &Message::new(ShardId(999), EPOCH, id(LEADER), id(ME), TERM, heartbeat(last, 1)));
    assert!(it.replica.propose(vec![1]).is_err(), "a follower accepts a command");
}

/// A leader refuses a rival in its own term, the acknowledgement of an entry that it lacks, and invalid requests.
pub(super) fn leader(rng: Rng) {
    let mut it = Led::new(rng, |_| {}).it;
    let (status, peer) = (it.replica.status(), it.some_peer());
    let answer =
        Body::AppendAnswer { index: status.last + 1, commit: 0, reject: false, hint: 0, log_term: 0 };
    for body in [heartbeat(BASE, 1), answer] {
        refuse(&mut it, peer, &message(peer, status.term, body));
    }
    for voters in [Vec::new(), vec![node(ME), node(peer), node(peer)]] {
        assert!(it.replica.reconfigure(it.now, &voters).is_err(), "{voters:?} are accepted as voters");
    }
    for to in [ME, it.voters] {
        assert!(it.replica.transfer(it.now, node(to)).is_err(), "node {to} may take over");
    }
    assert!(it.replica.propose(Vec::new()).is_err(), "an empty command is accepted");
}
