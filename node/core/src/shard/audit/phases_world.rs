//! Checks what a leader accepts in each phase, and when its hand-over ends.

use std::time::Duration;

use bytes::Bytes;
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant, NodeId, Rng, ShardId};
use gritmesh_shard::{ActorKey, Command, IdempotencyRow, OutsideMessage, StepCommand};
use gritmesh_sharding::{ProposeError, ReplicaId};
use gritmesh_store::ObjectId;
use gritmesh_testkit::MemoryDisk;

use crate::engine::Effects;
use crate::engine::context::Context;
use crate::engine::context::world::shared_with;
use crate::limits::NodeLimits;
use crate::options::Sabotage;
use crate::shard::Shard;
use crate::shard::commits::{Commit, Proposing};
use crate::shard::serving::{Admission, Evicted, Phase, Serving};
use crate::shard::time::ShardTime;
use crate::shard::time::world::step_with_answer;

/// The state of a leader that has just reached this phase.
fn leader_in(phase: Phase) -> Serving {
    let mut serving = Serving::after(0);
    serving.start_leading(0);
    if phase != Phase::Activating {
        serving.activate();
    }
    if phase == Phase::Draining {
        serving.hand_over(NodeId([2; 32]));
    }
    serving
}

/// Only old actors run before a leader serves, so it refuses their reads and steps. Later it accepts both, and each
/// answer gets the time of the shard's clock.
pub(crate) fn check_accepted_work(rng: &mut Rng) {
    let (mut shared, mut out, now) = (shared_with(&NodeLimits::default()), Effects::new(), Instant::ZERO);
    let context = &mut Context { now, shared: &mut shared, out: &mut out };
    for (phase, accepts) in [(Phase::Activating, false), (Phase::Active, true), (Phase::Draining, true)] {
        let mut shard = Shard::bootstrap(ShardId(0), now, &context.shared.options);
        shard.serving = leader_in(phase);
        shard.observe(Box::new(|_| {}), context);
        assert_eq!(!shard.commits.is_empty(), accepts, "whether a read is accepted in {phase:?}");
        let time = shard.time.at(now, shard.id, 1_000, &*context.shared.options.disk);
        let step = step_with_answer(10_000 + rng.below(1_000_000));
        shard.commit(Commit::of(Command::Step(Box::new(step)), None), context);
        let mut stamped = None;
        let log = |commands: &[Command]| -> Result<(u64, u64), ProposeError> {
            if let [Command::Step(step)] = commands {
                stamped = step.answer.as_ref().and_then(|(_, row)| IdempotencyRow::time_of(row));
            }
            Ok((1, 1))
        };
        shard.commits.propose(
            Proposing { entry_bytes: usize::MAX, sabotage: Sabotage::None },
            log,
            context.out,
        );
        assert_eq!(stamped, time.filter(|_| accepts), "the time of an answer in {phase:?}");
    }
}

/// A full queue refuses step 2, behind a read or behind step 1. Step 3 finds room, but must stay out of the log.
pub(crate) fn check_overload(rng: &mut Rng) {
    let mut limits = NodeLimits::default();
    limits.engine.waiting = 1;
    let (mut shared, mut out, now) = (shared_with(&limits), Effects::new(), Instant::ZERO);
    let context = &mut Context { now, shared: &mut shared, out: &mut out };
    let mut shard = Shard::bootstrap(ShardId(0), now, &context.shared.options);
    shard.serving = leader_in(Phase::Active);
    let step = |number: u8| {
        let [parent, head] = [number - 1, number].map(|it| ObjectId::from_bytes([it; 32]));
        let step = StepCommand { expected: Some(parent), head, ..step_with_answer(1_000) };
        Commit::of(Command::Step(Box::new(step)), None)
    };
    let (has_first, mut logged) = (rng.chance(0.5), 0);
    match has_first {
        true => shard.commit(step(1), context),
        false => shard.observe(Box::new(|_| {}), context),
    }
    for number in [2, 3] {
        shard.commit(step(number), context);
        let log = |commands: &[Command]| -> Result<(u64, u64), ProposeError> {
            logged += commands.len();
            Ok((1, 1))
        };
        let proposing = Proposing { entry_bytes: usize::MAX, sabotage: Sabotage::None };
        shard.commits.propose(proposing, log, context.out);
        shard.commits.next_proposed(context.out);
    }
    assert_eq!(logged, usize::from(has_first), "the steps in the log after an overload");
}

/// The first eviction fixes the deadline of a hand-over. The hand-over ends with the leadership, begun or not.
pub(crate) fn check_hand_over(rng: &mut Rng) {
    let until = Instant::ZERO + Duration::from_secs(1);
    for begins in [false, true] {
        let mut serving = leader_in(Phase::Draining);
        for round in 0..2 + rng.below(3) {
            assert_eq!(serving.admit(|| true), Admission::Deliver, "a call for which an eviction waits");
            let evicted = serving.handle_evicted(until + Duration::from_millis(round));
            assert_eq!((evicted, serving.transfer_deadline()), (Evicted::Again, Some(until)), "a hand-over");
        }
        serving.handle_evicted(until);
        if begins {
            serving.begin_transfer();
        }
        serving.stop_leading();
        serving.handle_evicted(until);
        serving.expire_transfer(until, 0, false);
        let found = (serving.admit(|| true), serving.is_handing_over());
        assert_eq!(found, (Admission::Elsewhere, false), "a leader that was deposed during a hand-over");
    }
}

/// A new dead letter keeps the time of its failure, unless the shard's clock is further.
pub(crate) fn check_letter_times(rng: &mut Rng) {
    let (mut shared, mut out, now) = (shared_with(&NodeLimits::default()), Effects::new(), Instant::ZERO);
    let context = &mut Context { now, shared: &mut shared, out: &mut out };
    let (mut shard, shard_ms) = (Shard::bootstrap(ShardId(0), now, &context.shared.options), 500_000);
    shard.serving = leader_in(Phase::Active);
    shard.time.at(now, shard.id, shard_ms, &*context.shared.options.disk);
    let actor = ActorKey::of(&ActorAddress::new("counter", "1").expect("the name is valid"));
    let (key, method, arguments) = ("key".into(), "take".into(), Bytes::new());
    let kept = OutsideMessage { arrived_ns: 1, key, delay_ms: 0, method, arguments }.keep(actor.clone());
    let Command::OutsideMessage { message, .. } = kept else { panic!("a message is not kept as one") };
    let message = message.pending(&actor).ok().flatten().expect("a kept message waits");
    let letter = |time_ms| message.to_dead_letter(&Failure::new(FailureCode::ActorError, "no"), time_ms);
    for _ in 0..4 {
        let (failed_ms, mut logged) = (rng.below(2 * shard_ms), Vec::new());
        shard.commit(Commit::of(letter(failed_ms), None), context);
        let log = |commands: &[Command]| -> Result<(u64, u64), ProposeError> {
            logged.extend_from_slice(commands);
            Ok((1, 1))
        };
        let proposing = Proposing { entry_bytes: usize::MAX, sabotage: Sabotage::None };
        shard.commits.propose(proposing, log, context.out);
        assert_eq!(logged, [letter(failed_ms.max(shard_ms))], "a letter of {failed_ms} at {shard_ms}");
    }
}

/// No caller can retry while a shard has no leader, so its clock stands still after a restart.
pub(crate) fn check_clock_without_leader(rng: &mut Rng) {
    let (mut shared, mut out, now) = (shared_with(&NodeLimits::default()), Effects::new(), Instant::ZERO);
    let context = &mut Context { now, shared: &mut shared, out: &mut out };
    let (id, disk, stored_ms) = (ShardId(0), MemoryDisk::default(), 1 + rng.below(1_000_000));
    disk.apply(ShardTime::default().handle_replaced(now, id, Some(stored_ms)).as_slice());
    let mut shard = Shard::join(id, ReplicaId(2), now, context.shared);
    shard.time = ShardTime::restored(id, &disk);
    for _ in 0..3 {
        shard.advance_time(u64::MAX, context);
        context.now += Duration::from_secs(1 + rng.below(100_000));
    }
    let shown = shard.time.at(context.now, id, u64::MAX, &disk);
    assert_eq!(shown, Some(stored_ms), "the clock of a shard that has had no leader since its restart");
}

/// A time without a leader lasts from the first notice to the next leader, however many elections fail.
pub(crate) fn check_leaderless_times(rng: &mut Rng) {
    let (mut serving, mut now) = (Serving::after(0), Instant::ZERO);
    for _ in 0..4 {
        let (began, notices) = (now, rng.below(4));
        for _ in 0..notices {
            let found = (serving.record_leader(now, false), serving.leaderless_since());
            assert_eq!(found, (None, Some(began)), "a shard without a leader");
            now += Duration::from_millis(1 + rng.below(2_000));
        }
        let found = (serving.record_leader(now, true), serving.leaderless_since());
        assert_eq!(found, ((notices > 0).then(|| now - began), None), "the time without a leader");
    }
}
