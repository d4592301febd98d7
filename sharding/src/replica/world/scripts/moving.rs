//! Scripts for the members of a leader: learners, voters in quarantine, and the loss of the majority.

use std::time::Duration;

use gritmesh_runtime::{NodeId, Rng};
use gritmesh_testkit::pick;

use super::peers::{Health, Led, NODES};
use super::subject::{ME, Subject};
use crate::replica::message::Body;
use crate::replica::world::node;
use crate::replica::{MemberRole, Reconfigured};
use crate::table::REPLICAS_MAX;

/// Takes steps towards the voters until the result is the expected one.
pub(super) fn reconfigure_until(led: &mut Led, target: &[NodeId], expected: &Reconfigured) {
    led.until(&format!("a move to {target:?} never is {expected:?}"), |led| {
        led.it.replica.reconfigure(led.it.now, target).as_ref() == Ok(expected)
    });
}

/// A learner gets no vote before it has caught up, and is removed if it is no longer wanted. A leader stays a voter.
pub(super) fn slow_learner(rng: Rng) {
    let mut led = Led::new(rng, |limits| limits.cut_entries = 1);
    let (learner, voters) = (NODES - 1, (0..led.it.voters).map(node).collect::<Vec<NodeId>>());
    let target: Vec<NodeId> = voters[1..].iter().copied().chain([node(learner)]).collect();
    led.peers[learner].health = pick(&mut led.it.rng, &[Health::Fetching, Health::Stalled, Health::Down]);
    assert_eq!(led.it.replica.reconfigure(led.it.now, &target), Ok(Reconfigured::Proposed));
    assert_eq!(led.it.replica.reconfigure(led.it.now, &target), Ok(Reconfigured::Waiting), "two changes");
    let role = |led: &Led, at: usize| led.it.replica.status().config.on(node(at)).map(|it| it.role);
    for _ in 0..5 {
        led.write(1);
        reconfigure_until(&mut led, &target, &Reconfigured::CatchingUp(vec![node(learner)]));
        assert!(led.it.replica.transfer(led.it.now, node(learner)).is_err(), "a learner may lead");
    }
    if led.it.rng.chance(0.5) {
        reconfigure_until(&mut led, &voters, &Reconfigured::Done);
        return assert_eq!(role(&led, learner), None, "an unwanted learner stays");
    }
    led.peers[learner].health = Health::Well;
    reconfigure_until(&mut led, &target, &Reconfigured::TransferFirst);
    assert_eq!([role(&led, ME), role(&led, learner)], [Some(MemberRole::Voter); 2], "the roles after a move");
}

/// A leader keeps its lease and commits exactly with a majority, or with half of the voters if one is in quarantine.
pub(super) fn quorum(rng: Rng) {
    let mut led = Led::new(rng, |_| {});
    let (voters, has_quarantine) = (led.it.voters, led.it.rng.chance(0.6));
    let working = 1 + led.it.rng.below(voters as u64 - 1) as usize;
    // A node that was not scheduled for a while must not blame the others for the silence.
    led.it.now += 5 * led.it.span();
    led.run(2 * led.it.span());
    assert!(led.it.replica.keeps_lead(), "a leader steps down because its own node has stalled");
    led.peers[working..].iter_mut().for_each(|peer| peer.health = Health::Down);
    if has_quarantine {
        led.it.receive(voters - 1, 0, Body::Quarantined);
    }
    led.write(1);
    led.run(3 * led.it.span());
    let has_quorum = 2 * working + usize::from(has_quarantine) > voters;
    let (replica, status) = (&led.it.replica, led.it.replica.status());
    let found = [replica.keeps_lead(), replica.lease().is_some(), status.applied == status.last];
    assert_eq!(found, [has_quorum; 3], "{working} of {voters} work, quarantine: {has_quarantine}");
    if has_quorum && has_quarantine {
        // The replica is removed although its node is still wanted.
        let (target, damaged) = ((0..voters).map(node).collect::<Vec<NodeId>>(), node(voters - 1));
        reconfigure_until(&mut led, &target, &Reconfigured::CatchingUp(vec![damaged]));
        assert!(!led.it.replica.has_quarantined_members(), "a replaced member stays in quarantine");
    }
}

/// Requests for a lease cause one round of heartbeats at once, and no more while that round is on its way.
pub(super) fn lease_requests(rng: Rng) {
    let mut led = Led::new(rng, |_| {});
    led.write(3);
    led.until_applied();
    // The new round must be later than the last one that was answered.
    led.it.wait(Duration::from_micros(1));
    let last = led.it.replica.status().last;
    for _ in 0..=led.it.rng.below(4) {
        led.it.replica.request_lease(led.it.now);
        led.it.pump();
    }
    let is_heartbeat =
        |body: &Body| matches!(body, Body::Heartbeat { min_matched, .. } if *min_matched == last);
    let heartbeats = led.it.sent.iter().filter(|sent| is_heartbeat(&sent.message.body)).count();
    assert_eq!(heartbeats, led.it.voters - 1, "heartbeats that say that all have the log");
}

/// A learner whose disk stalls after it has caught up does not count for the new majority.
pub(super) fn stalled_learner(rng: Rng) {
    let mut led = Led::new(rng, |_| {});
    let learner = NODES - 1;
    let target = [node(ME), node(learner)];
    assert_eq!(led.it.replica.reconfigure(led.it.now, &target), Ok(Reconfigured::Proposed));
    led.until("a healthy learner does not catch up", |led| {
        led.write(1);
        led.peers[learner].has == led.it.replica.status().last
    });
    led.peers[learner].health = Health::Stalled;
    led.write(2);
    led.run(3 * led.it.span());
    let step = led.it.replica.reconfigure(led.it.now, &target);
    assert_eq!(step, Ok(Reconfigured::Waiting), "the new majority needs a stalled learner");
    led.peers[learner].health = Health::Well;
    led.write(1);
    reconfigure_until(&mut led, &target, &Reconfigured::Done);
}

/// A leader that is elected in the middle of a move ends the move itself, whether it is an old voter or a new one.
pub(super) fn inherited_move(rng: Rng) {
    let mut it = Subject::new(rng, |_| {});
    let (mut config, leaving) = (it.replica.status().config, it.some_peer());
    config.members[ME].role = pick(&mut it.rng, &[MemberRole::Voter, MemberRole::Entering]);
    (config.members[leaving].role, config.joint) = (MemberRole::Leaving, true);
    it.restart_with(&config);
    let mut led = Led::of(it);
    led.until("a leader that stays does not end a move", |led| !led.it.replica.status().config.joint);
}

/// A shard may have the greatest number of voters, and replace them in one move. It may not have more.
pub(super) fn most_voters(rng: Rng) {
    let mut led = Led::new(rng, |_| {});
    let empty = led.peers[NODES - 1].clone();
    led.peers.resize(2 * REPLICAS_MAX, empty);
    let too_many: Vec<NodeId> = (0..=REPLICAS_MAX).map(node).collect();
    assert!(led.it.replica.reconfigure(led.it.now, &too_many).is_err(), "too many voters are accepted");
    for replaced in [0, 1 + led.it.rng.below(REPLICAS_MAX as u64 - 1) as usize] {
        let others = replaced + 1..replaced + REPLICAS_MAX;
        let target: Vec<NodeId> = std::iter::once(ME).chain(others).map(node).collect();
        reconfigure_until(&mut led, &target, &Reconfigured::Done);
    }
}
