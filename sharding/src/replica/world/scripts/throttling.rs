//! Scripts for a leader whose load is higher than its learners can follow, or than a follower has room for.

use gritmesh_runtime::{NodeId, Rng};
use gritmesh_testkit::pick;

use super::moving::reconfigure_until;
use super::peers::{Health, Led, NODES};
use super::subject::ME;
use crate::replica::message::{Body, Message};
use crate::replica::world::{SHARD, node};
use crate::replica::{ProposeError, Reconfigured};

const SLOW: usize = NODES - 1;
const FAST: usize = NODES - 2;

/// The commands that arrive in each tick, and the entries that the slow learner writes in each tick.
const LOAD: usize = 6;
const PACE: u64 = 3;

/// A sole voter slows down until its learners can vote. No other leader slows down, and none does so without success.
pub(super) fn outrun_learners(rng: Rng) {
    let mut led = Led::new(rng, |limits| {
        limits.throttle_elections = 8;
        limits.caught_up_entries = 5;
    });
    let has_one_voter = led.it.rng.chance(0.8);
    let voters: Vec<NodeId> = (0..if has_one_voter { 1 } else { 2 }).map(node).collect();
    reconfigure_until(&mut led, &voters, &Reconfigured::Done);
    let target: Vec<NodeId> = voters.iter().copied().chain([node(FAST), node(SLOW)]).collect();
    add_learners(&mut led, &target);
    if !has_one_voter {
        return never_refuses(&mut led, PACE, "a leader with a follower");
    }
    match pick(&mut led.it.rng, &["catches up", "stops", "lags too far"]) {
        "catches up" => catches_up(&mut led, &target),
        "stops" => {
            led.until("a sole voter outruns its learner", |led| load(led, PACE) < LOAD);
            let checks = led.it.setup.limits.throttle_failed_checks;
            stall(&mut led, checks + 1);
            never_refuses(&mut led, 0, "a leader whose learner has stopped");
        }
        _ => {
            led.write(200);
            never_refuses(&mut led, PACE, "a leader whose learner is too far behind");
        }
    }
}

/// Adds both learners, and lets them get the whole log. From then on, only [`load`] answers for the slow one.
fn add_learners(led: &mut Led, target: &[NodeId]) {
    led.peers[SLOW].health = Health::Down;
    reconfigure_until(led, target, &Reconfigured::CatchingUp(vec![node(SLOW)]));
    led.peers[SLOW].health = Health::Well;
    led.until("a healthy learner does not catch up", |led| {
        led.write(1);
        led.peers[SLOW].has == led.it.replica.status().last
    });
    led.peers[SLOW].health = Health::Stalled;
}

fn catches_up(led: &mut Led, target: &[NodeId]) {
    led.until("a sole voter outruns its learner", |led| load(led, PACE) < LOAD);
    if led.it.rng.chance(0.5) {
        let accepted = stall(led, 2);
        assert!(accepted < LOAD, "a short stall of a learner lets {accepted} commands pass");
    }
    let (begin, mut accepted, mut ticks) = (led.it.now, 0, 0);
    while led.it.replica.reconfigure(led.it.now, target) != Ok(Reconfigured::Proposed) {
        assert!(led.it.now - begin < 8 * led.it.span(), "a learner never catches up: {:?}", led.it.replica);
        accepted += load(led, PACE);
        ticks += 1;
    }
    assert!(accepted >= ticks, "a leader accepts only {accepted} commands in {ticks} ticks");
    led.peers[SLOW].health = Health::Well;
    reconfigure_until(led, target, &Reconfigured::Done);
    led.write(20);
}

/// Stalls the slow learner for this many election timeouts. Returns how many commands the leader accepts meanwhile.
fn stall(led: &mut Led, timeouts: u32) -> usize {
    (0..timeouts * led.it.setup.options.election_ticks).map(|_| load(led, 0)).sum()
}

fn never_refuses(led: &mut Led, pace: u64, who: &str) {
    let end = led.it.now + 3 * led.it.span();
    while led.it.now < end {
        assert_eq!(load(led, pace), LOAD, "{who} refuses commands");
    }
}

/// Lets a tick pass, in which the slow learner writes `pace` entries. Returns how many commands the leader accepts.
fn load(led: &mut Led, pace: u64) -> usize {
    let results: Vec<_> = (0..LOAD).map(|_| led.propose(8)).collect();
    assert!(results.iter().all(|it| matches!(it, Ok(()) | Err(ProposeError::Full))), "{results:?}");
    led.step();
    let status = led.it.replica.status();
    let id = |at| status.config.on(node(at)).expect("the node has a replica").replica;
    let index = status.last.min(led.peers[SLOW].has + pace);
    led.peers[SLOW].has = index;
    let body = Body::AppendAnswer { index, commit: 0, reject: false, hint: 0, log_term: 0 };
    let answer = Message::new(SHARD, status.config.epoch, id(SLOW), id(ME), status.term, body);
    assert_eq!(led.it.deliver(SLOW, &answer), Ok(()), "{answer:?} is refused");
    results.iter().filter(|it| it.is_ok()).count()
}

/// A follower with a full disk gets no further entries, whatever is under way. It catches up once it has room.
pub(super) fn full_follower(rng: Rng) {
    let mut led = Led::new(rng, |_| {});
    let full = led.it.some_peer();
    // The acknowledgements of these entries arrive after the disk has become full.
    for _ in 0..led.it.rng.below(3) {
        assert_eq!(led.propose(8), Ok(()));
        led.it.pump();
    }
    let sent = led.it.replica.status().last;
    led.it.replica.set_disk_full(node(full), true);
    for _ in 0..5 {
        let count = led.it.rng.below(3);
        led.write(count);
        assert!(led.peers[full].has <= sent, "a full follower gets entries after {sent}: {:?}", led.peers);
    }
    // Each answer arrives only after the next command, so the majority keeps up but never has the whole log.
    for _ in 0..2 * led.it.setup.options.election_ticks {
        let under_way = std::mem::take(&mut led.it.sent);
        assert_eq!(led.propose(8), Ok(()));
        led.it.pump();
        for message in &under_way {
            led.answer(message);
        }
        led.it.wait(led.it.setup.options.tick);
        let is_spared = led.peers[full].has <= sent && !led.it.replica.needs_full_followers();
        assert!(is_spared, "a steady load uses a full follower: {:?}", led.peers);
    }
    led.it.replica.set_disk_full(node(full), false);
    led.until("a follower with room stays behind", |led| led.peers[full].has == led.it.replica.status().last);
}
