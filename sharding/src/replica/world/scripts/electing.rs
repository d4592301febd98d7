//! Scripts for a follower that has lost its leader: ties with other candidates, and the end of its hibernation.

use gritmesh_runtime::Rng;
use gritmesh_testkit::pick;

use super::subject::{BASE, LEADER, ME, Subject, TERM, id};
use crate::replica::message::Body;
use crate::replica::world::node;

/// Of two candidates whose pre-votes cross, only the better one starts a term. A rival that does not win stops the
/// other candidate only once.
pub(super) fn tie(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    let (rival, index) = (it.some_peer(), BASE - 1 + it.rng.below(3));
    let log_term = pick(&mut it.rng, &[TERM - 1, TERM, TERM]);
    let request = Body::Vote { pre: true, index, log_term, commit: 0, commit_term: 0, transfer: None };
    let is_better = (TERM, BASE, id(ME)) > (log_term, index, id(rival));
    assert_eq!(starts_term(&mut it, rival, &request), is_better, "a tie with {request:?}");
    assert!(is_better || starts_term(&mut it, rival, &request), "a rival stops a candidate twice");
}

/// Waits for the subject's next pre-vote. All voters grant it, but the rival's request arrives first.
fn starts_term(it: &mut Subject, rival: usize, request: &Body) -> bool {
    wait_for_pre_vote(it);
    it.receive(rival, TERM + 1, request.clone());
    for voter in 1..it.voters {
        it.receive(voter, TERM + 1, Body::VoteAnswer { pre: true, reject: false, commit: 0, commit_term: 0 });
    }
    it.replica.status().term > TERM
}

fn wait_for_pre_vote(it: &mut Subject) {
    it.sent.clear();
    let deadline = it.now + 2 * it.span();
    while !it.has_campaigned() {
        assert!(it.now < deadline, "a voter without a leader does not campaign");
        it.wait(it.setup.options.tick);
    }
}

/// A candidate asks again as soon as it hears from a rival that cannot win.
pub(super) fn outdated_rival(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    wait_for_pre_vote(&mut it);
    it.sent.clear();
    let request =
        Body::Vote { pre: true, index: BASE - 1, log_term: TERM, commit: 0, commit_term: 0, transfer: None };
    it.receive(2, TERM + 1, request);
    it.wait(it.setup.options.tick);
    assert!(it.has_campaigned(), "the candidate with the newest log waits for a second timeout");
}

/// A follower campaigns early only if its leader is down, and its promise has ended during the hibernation.
pub(super) fn death_during_hibernation(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    it.receive(LEADER, TERM, Body::Heartbeat { commit: BASE, round: 1, min_matched: 0, hibernate: true });
    let (is_free, peer) = (it.rng.chance(0.7), pick(&mut it.rng, &[LEADER, LEADER, 2]));
    if is_free {
        it.wait(it.span());
    }
    it.replica.handle_peer_down(it.now, node(peer));
    it.wait(it.span() - it.setup.options.tick);
    assert_eq!(it.has_campaigned(), is_free && peer == LEADER, "node {peer} is down, free: {is_free}");
    it.wait(it.span());
    assert!(it.has_campaigned(), "the death of a peer does not wake a follower");
}
