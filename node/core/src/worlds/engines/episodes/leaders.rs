//! Episodes about the duties of a leader: messages from outside, pauses, the expiry of answers, and its own stop.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{Chain, Draft, InvocationSource, Outgoing};
use gritmesh_runtime::{Failure, FailureCode, UnixTime};
use gritmesh_shard::{ActorKey, Command, OutsideMessage, PausedRow, PendingReminder};
use gritmesh_testkit::pick;

use super::super::conditions::{node_id, unix_ms};
use super::bench::{Bench, ms};
use super::ending::finish;
use super::site::Queue;
use super::steps::{Actor, Outcome, call, delivered, new_address, observe, propose, try_step};
use super::transfers::leave_behind;
use crate::disk_tables;
use crate::engine::{Effect, Event, Run};
use crate::shard::ShardEvent;

pub(super) fn firing(bench: &Bench, node: usize) -> Option<Arc<PendingReminder>> {
    bench.sites[node].effects.iter().find_map(|effect| match effect {
        Effect::Run(Run::Fire { reminder, .. }) => Some(Arc::clone(reminder)),
        _ => None,
    })
}

/// Lets the first node store a message from outside for a new actor.
pub(super) fn keep_outside_message(bench: &mut Bench) {
    let address = new_address(bench, true);
    let message = OutsideMessage {
        arrived_ns: 1_000_000 * unix_ms(bench.now),
        key: "key".to_owned(),
        delay_ms: 0,
        method: "pay".to_owned(),
        arguments: vec![0x90_u8].into(),
    };
    assert!(
        propose(bench, 0, message.keep(ActorKey::of(&address)), false).is_ok(),
        "a message is not stored"
    );
}

/// A message from outside is retried, also by the next leader, until it has run or has become a dead letter.
pub(super) fn run_outside_message(bench: &mut Bench) {
    bench.found(3);
    let mut leader = 0;
    keep_outside_message(bench);
    let next_attempt = |bench: &mut Bench, leader: usize| {
        bench.wait("a message from outside is attempted", 30_000, |bench| firing(bench, leader).is_some());
        let attempt = firing(bench, leader).expect("the message is attempted");
        bench.sites[leader].effects.clear();
        attempt
    };
    for _ in 0..bench.rng.below(4) {
        let reminder = next_attempt(bench, leader);
        let codes = [
            FailureCode::ActorError,
            FailureCode::Unknown,
            FailureCode::NotDelivered,
            FailureCode::Overloaded,
        ];
        let result = Err(Failure::new(pick(&mut bench.rng, &codes), "no"));
        bench.tell_shard(leader, ShardEvent::Fired { reminder, result });
        if bench.rng.chance(0.3) {
            leader = 1 - leader;
            bench.sites[leader].effects.clear();
            bench.move_to(&[leader, 1 - leader, 2]);
        }
    }
    let (message, has_run) = (next_attempt(bench, leader), bench.rng.chance(0.5));
    let letter = message.to_dead_letter(&Failure::new(FailureCode::ActorError, "no"), unix_ms(bench.now));
    let given_up = || ShardEvent::GivenUp {
        message: Arc::clone(&message),
        letter: letter.clone(),
        on_commit: Box::new(drop),
    };
    let ran = || ShardEvent::Fired { reminder: Arc::clone(&message), result: Ok(()) };
    // The end of a message may use the reserve of a full disk.
    let is_full = bench.rng.chance(0.5);
    bench.disk(leader).set_full(is_full);
    // The outcome of a second attempt changes nothing.
    for event in if has_run { [ran(), given_up()] } else { [given_up(), ran()] } {
        bench.tell_shard(leader, event);
    }
    finish(bench, &[2, 0, 1]);
    assert!((0..3).all(|node| firing(bench, node).is_none()), "a message is attempted after its end");
    assert_eq!(
        bench.engine(2).letters_from_outside(),
        usize::from(!has_run),
        "the dead letters of a message"
    );
}

/// Two attempts give up on a message while the disk stalls. Only the first commits a letter, so there is one report.
pub(super) fn give_up_twice(bench: &mut Bench) {
    bench.found(1);
    keep_outside_message(bench);
    bench.wait("a message from outside is attempted", 5_000, |bench| firing(bench, 0).is_some());
    let message = firing(bench, 0).expect("the message is attempted");
    bench.hold(0, Queue::Batch);
    if bench.rng.chance(0.5) {
        // The disk is then busy, so the first letter is not even proposed.
        try_step(bench, 0);
    }
    let outcomes = [Outcome::default(), Outcome::default()];
    for outcome in &outcomes {
        let letter = message.to_dead_letter(&Failure::new(FailureCode::ActorError, "no"), unix_ms(bench.now));
        let (message, on_commit) = (Arc::clone(&message), outcome.callback());
        bench.tell_shard(0, ShardEvent::GivenUp { message, letter, on_commit });
    }
    assert_eq!(outcomes[0].get(), None, "a letter is committed while the disk stalls");
    finish(bench, &[0]);
    assert_eq!(outcomes.map(|it| it.get()), [Some(Ok(())), None], "the commits of one letter");
    assert_eq!(bench.engine(0).letters_from_outside(), 1, "the dead letters of a message");
}

/// The limit of an outbox counts the messages of all earlier steps, whether or not these are committed yet.
pub(super) fn send_burst(bench: &mut Bench) {
    let limit = 2 + bench.rng.below(4);
    bench.limits.shard.outbox.per_sender = limit;
    bench.found(1);
    let (mut actor, committed) = (Actor::create(bench, 0), bench.rng.below(limit));
    let mut outcomes = Vec::new();
    for sent in 0..=limit {
        if sent == committed {
            bench.hold(0, Queue::Batch);
        }
        let (from, to) = (actor.address.clone(), new_address(bench, false));
        let sends = vec![Outgoing { from, to, method: "take".into(), arguments: vec![0x90], durable: true }];
        outcomes
            .push(actor.commit(bench, Draft { sends, ..Draft::new("send".into(), InvocationSource::Call) }));
    }
    bench.release(0, Queue::Batch);
    bench.wait("all steps are decided", 5_000, |_| outcomes.iter().all(|it| it.get().is_some()));
    let accepted = outcomes.iter().filter(|it| it.is_ok()).count() as u64;
    assert_eq!(accepted, limit, "the messages in an outbox, of which {committed} were committed first");
    finish(bench, &[0]);
}

/// A paused actor leaves memory. Calls load it only after its pause, or the end of its pause, is on the disk.
pub(super) fn pause_actor(bench: &mut Bench) {
    let voters = pick(&mut bench.rng, &[1, 3]);
    bench.found(voters);
    let address = new_address(bench, true);
    let (actor, row) = (ActorKey::of(&address), PausedRow { time_unix_ms: 1, reason: "a fault".to_owned() });
    for (command, rows) in [(Command::Pause { actor: actor.clone(), row }, 1), (Command::Resume { actor }, 0)]
    {
        if bench.rng.chance(0.5) {
            bench.hold(0, Queue::Batch);
        }
        let outcome = propose(bench, 0, command, false);
        bench.hold(0, Queue::Batch);
        let (before, other) = (delivered(bench, 0), new_address(bench, true));
        assert!(call(bench, 0, other, Chain::EMPTY), "a call waits for the pause of another actor");
        call(bench, 0, address.clone(), Chain::EMPTY);
        bench.sites[0].held.clear();
        let since = bench.now;
        bench.interrupt_when("a call reaches a paused actor", |bench| delivered(bench, 0) == before + 2);
        assert_eq!(
            bench.rows(0, disk_tables::PAUSED).len(),
            rows,
            "the pauses on the disk when an actor is loaded"
        );
        assert!(outcome.is_ok() && bench.now == since, "a call waits although the disk is free");
        bench.run();
    }
    let is_evicted =
        bench.sites[0].effects.iter().any(|effect| matches!(effect, Effect::Run(Run::EvictActor(_))));
    assert!(is_evicted, "a paused actor stays in memory");
    finish(bench, &[0, 1, 2]);
}

/// Answers are kept for a day and not much longer, even by a leader whose wall clock is ahead, and that has got them
/// with a snapshot or has restarted.
pub(super) fn expire_answers(bench: &mut Bench) {
    let follower = leave_behind(bench, 3);
    let answers = |bench: &Bench| bench.rows(follower, disk_tables::IDEMPOTENCY_RECORD).len();
    let target = pick(&mut bench.rng, &[[follower, 0, 3 - follower], [0, 1, 2]]);
    bench.start(follower);
    bench.move_to(&target);
    bench.wait("a follower has all answers", 10_000, |bench| answers(bench) == 10);
    if bench.rng.chance(0.4) {
        (0..3).for_each(|node| bench.start(node));
    }
    let pass = |bench: &mut Bench, hours: u64| {
        bench.move_to(&target);
        bench.advance(ms(3_000));
        bench.now += Duration::from_secs(hours * 60 * 60);
        bench.tell(target[0], Event::WallClock(UnixTime(1_000 * unix_ms(bench.now))));
        bench.advance(ms(2_000));
    };
    pass(bench, 23);
    assert_eq!(answers(bench), 10, "answers expire early");
    (0..2).for_each(|_| pass(bench, 2));
    assert_eq!(answers(bench), 0, "answers do not expire");
    finish(bench, &target);
}

/// An engine that stops or is deposed ends proposed steps as unknown, and the others as not delivered.
pub(super) fn stop(bench: &mut Bench) {
    bench.found(3);
    bench.set_target(&[]);
    bench.isolated.insert(0);
    bench.hold(0, Queue::Batch);
    let (proposed, queued, read) = (try_step(bench, 0), try_step(bench, 0), observe(bench, 0));
    let stops = bench.rng.chance(0.5);
    match stops {
        true => bench.tell(0, Event::Stop),
        false => bench.wait("an isolated leader resigns", 10_000, |bench| !bench.serves(0)),
    }
    assert_eq!(proposed.get(), Some(Err(FailureCode::Unknown)), "a proposed step of a former leader");
    assert!(read.get().is_some_and(|result| result.is_err()), "a read of a former leader does not fail");
    for outcome in [queued, try_step(bench, 0), observe(bench, 0)] {
        assert_eq!(outcome.get(), Some(Err(FailureCode::NotDelivered)), "a request that was not proposed");
    }
    if stops {
        let is_told = bench.sites[0].effects.iter().any(|effect| matches!(effect, Effect::Run(Run::Stopped)));
        assert!(is_told, "a stopped engine leaves its actors in memory");
        let (frames, address) = (bench.sites[0].frames, new_address(bench, true));
        call(bench, 0, address, Chain::EMPTY);
        let is_refusal = |effect: &Effect| matches!(effect, Effect::Answer(_, Err(_)));
        assert!(bench.sites[0].effects.iter().any(is_refusal), "a stopped engine keeps a call");
        bench.work_on(0, Queue::Batch);
        bench.advance(ms(1_000));
        let is_silent = bench.sites[0].frames == frames && bench.sites[0].waiting(Queue::Batch) == 0;
        assert!(is_silent, "a stopped engine sends or writes");
        bench.crash(0);
    }
    finish(bench, &[0, 1, 2]);
}

/// A stalled leader learns in one batch that its step is committed and that it is deposed. Only its successor sends the
/// step's message.
pub(super) fn deposed_while_committing(bench: &mut Bench) {
    let sends_message = |bench: &Bench, node: usize| {
        bench.sites[node].effects.iter().any(|effect| matches!(effect, Effect::Run(Run::Message { .. })))
    };
    bench.found(3);
    bench.set_target(&[]);
    bench.hold(0, Queue::Log);
    bench.sites[0].heard.clear();
    let mut actor = Actor::create(bench, 0);
    let (from, to) = (actor.address.clone(), new_address(bench, true));
    let sends = vec![Outgoing { from, to, method: "take".into(), arguments: vec![0x90], durable: true }];
    actor.commit(bench, Draft { sends, ..Draft::new("send".into(), InvocationSource::Call) });
    // Without its engine, the node gets no ticks. It still notes the packets that arrive.
    let stalled = bench.sites[0].engine.take();
    bench.wait("a successor sends a message", 30_000, |bench| (1..3).any(|node| sends_message(bench, node)));
    let from = node_id(if sends_message(bench, 1) { 1 } else { 2 });
    bench.sites[0].engine = stalled;
    let heard = std::mem::take(&mut bench.sites[0].heard).into_iter().filter(|(sender, _)| *sender == from);
    let messages = heard.flat_map(|(_, messages)| messages).collect();
    bench.tell(0, Event::Consensus { from, messages });
    assert!(!bench.serves(0), "a leader serves although it has heard from its successor");
    assert!(!sends_message(bench, 0), "a deposed leader sends a message beside its successor");
}
