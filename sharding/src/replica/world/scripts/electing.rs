//! Scripts for a follower that has lost its leader: whom it asks and when, and ties with other candidates.

use gritmesh_runtime::Rng;
use gritmesh_testkit::pick;

use super::subject::{BASE, EPOCH, LEADER, ME, Subject, TERM, heartbeat, id, message};
use crate::replica::member::ReconfigureStep;
use crate::replica::message::Body;
use crate::replica::world::node;
use crate::replica::{Config, MemberRole, ReplicaId, ShardMember};

const PRE_VOTE_GRANTED: Body = Body::VoteAnswer { pre: true, reject: false, commit: 0, commit_term: 0 };

/// Of two candidates whose pre-votes cross, only the better one starts a term. A rival that does not win stops the
/// other candidate only once.
pub(super) fn tie(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    let (rival, index) = (it.some_peer(), pick(&mut it.rng, &[BASE - 1, BASE, BASE, BASE, BASE + 1]));
    // The ids decide between equal logs, so each candidate must sometimes have the greater one.
    let rival_id = ReplicaId(pick(&mut it.rng, &[id(ME).0 - 1, id(ME).0 + 1]));
    let mut config = it.replica.status().config;
    config.members[rival].replica = rival_id;
    it.restart_with(&config);
    let log_term = pick(&mut it.rng, &[TERM - 1, TERM, TERM]);
    let request = Body::Vote { pre: true, index, log_term, commit: 0, commit_term: 0, transfer: None };
    let is_better = (TERM, BASE, id(ME)) > (log_term, index, rival_id);
    assert_eq!(starts_term(&mut it, rival, &request), is_better, "a tie with {request:?}");
    assert!(is_better || starts_term(&mut it, rival, &request), "a rival stops a candidate twice");
}

/// Waits for the subject's next pre-vote. All voters grant it, but the rival's request arrives first.
fn starts_term(it: &mut Subject, rival: usize, request: &Body) -> bool {
    wait_for_pre_vote(it);
    let members = it.replica.status().config.members;
    let grants = (1..it.voters).map(|voter| (voter, PRE_VOTE_GRANTED));
    for (from, body) in std::iter::once((rival, request.clone())).chain(grants) {
        let mut message = message(from, TERM + 1, body);
        message.header.from = members[from].replica;
        assert_eq!(it.deliver(from, &message), Ok(()), "{message:?} is refused");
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

/// While a voter is in quarantine, both rounds of an election ask the voters that an unapplied change adds.
pub(super) fn future_voters(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    let voters: usize = pick(&mut it.rng, &[2, 2, 4]);
    let all = voters + 1 + it.rng.below(2) as usize;
    let role = |at| if at < voters { MemberRole::Voter } else { MemberRole::Learner };
    let members = (0..all).map(|at| ShardMember { node: node(at), replica: id(at), role: role(at) });
    it.restart_with(&Config { epoch: EPOCH, members: members.collect(), joint: false });
    let promote = (voters..all).map(id).collect();
    it.append_change(ReconfigureStep::EnterJoint { promote, remove: Vec::new() });
    it.receive(LEADER, 0, Body::Quarantined);
    wait_for_pre_vote(&mut it);
    let asks_all = |it: &Subject, is_pre: bool| {
        let asks = |body: &Body| matches!(body, Body::Vote { pre, .. } if *pre == is_pre);
        (LEADER + 1..all).all(|to| it.sent.iter().any(|sent| sent.to == to && asks(&sent.message.body)))
    };
    assert!(asks_all(&it, true), "a pre-vote omits one of {all} present and future voters");
    (LEADER + 1..all).for_each(|from| it.receive(from, TERM + 1, PRE_VOTE_GRANTED));
    assert!(asks_all(&it, false), "an election omits one of {all} present and future voters");
}

/// The target of a transfer campaigns at once, even if the same batch commits entries or a change of the members.
pub(super) fn transfer_with_commit(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    it.wait(it.span());
    let count = 1 + it.rng.below(3);
    let mut last = it.append(count, 8, false);
    if it.rng.chance(0.7) {
        last = it.append_change(ReconfigureStep::AddLearner { node: node(6), replica: id(6) });
    }
    it.sent.clear();
    for body in [heartbeat(last, 1), Body::TimeoutNow { round: 1 }] {
        let bytes = message(LEADER, TERM, body).encode();
        assert_eq!(it.replica.handle_message(it.now, node(LEADER), &bytes), Ok(()));
    }
    it.pump();
    assert!(it.has_campaigned(), "a transfer that arrives together with a commit is lost");
}

/// A candidate learns from a refusal what is committed, in both rounds. No leader may be left to tell it.
pub(super) fn commit_in_refusal(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    let (count, pre, peer) = (1 + it.rng.below(3), it.rng.chance(0.5), it.some_peer());
    let mut last = it.append(count, 8, false);
    if it.rng.chance(0.5) {
        last = it.append_change(ReconfigureStep::AddLearner { node: node(6), replica: id(6) });
    }
    wait_for_pre_vote(&mut it);
    if !pre {
        (1..it.voters).for_each(|from| it.receive(from, TERM + 1, PRE_VOTE_GRANTED));
    }
    let refusal = Body::VoteAnswer { pre, reject: true, commit: last, commit_term: TERM };
    it.receive(peer, TERM + u64::from(!pre), refusal);
    assert_eq!(it.replica.status().applied, last, "a candidate ignores the commit in a refusal, pre: {pre}");
}

/// While a voter is in quarantine, each round needs its own grants: those of two others among five or six voters.
pub(super) fn grants_of_each_round(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    let voters: usize = pick(&mut it.rng, &[5, 6]);
    let members =
        (0..voters).map(|at| ShardMember { node: node(at), replica: id(at), role: MemberRole::Voter });
    it.restart_with(&Config { epoch: EPOCH, members: members.collect(), joint: false });
    it.receive(LEADER, 0, Body::Quarantined);
    wait_for_pre_vote(&mut it);
    let mut intact: Vec<usize> = (LEADER + 1..voters).collect();
    for pre in [true, false] {
        it.rng.shuffle(&mut intact);
        for (from, is_enough) in [(intact[0], false), (intact[1], true)] {
            it.receive(from, TERM + 1, Body::VoteAnswer { pre, reject: false, commit: 0, commit_term: 0 });
            let leads = it.has_sent(|body| matches!(body, Body::Append { .. } | Body::Heartbeat { .. }));
            let has_won = if pre { it.replica.status().term > TERM } else { leads };
            assert_eq!(has_won, is_enough, "the result of a round among {voters} voters, pre: {pre}");
        }
    }
}
