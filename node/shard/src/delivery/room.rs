//! Limits the messages that wait in the outbox.
//!
//! **Problem.** A receiver that processes nothing must not let the outboxes of its senders grow until their
//! disks are full. But if every step at the limit were refused, two actors with full outboxes could wait for
//! each other forever: each actor may have to send an answer when it processes a message from its peer.
//!
//! **Design.** A step is refused before it is proposed if its messages exceed the limit. The limit depends on
//! the cause of the step:
//!
//! | the step | may fill the outbox up to |
//! |---|---|
//! | handles a call, a reminder or a message from outside | the limit |
//! | handles a message of a durable actor, and sends to others | twice the limit |
//! | answers a message of a durable actor with messages to that actor | three times the limit |
//!
//! Suppose that an actor answers each message with at most one message. Then answers do not increase the total number
//! of messages between two actors: each answer replaces the message that it answers. The total grows only through other
//! messages, which are refused once the sender's outbox has twice the limit. At that moment, the other outbox has at
//! most three times the limit, so the total never exceeds five times the limit. Therefore the two outboxes cannot both
//! reach three times the limit, and at least one of the two actors can always answer.
//!
//! Three actors that send messages around a cycle can still fill all their outboxes, if other durable actors
//! send to them, too. So can two actors whose leaders ran an earlier release without limits. A leader cannot
//! tell such a cycle from a receiver that is stuck. So now and then, a step that handles a message of a
//! durable actor may exceed all limits. This exception lets a cycle continue, and otherwise costs little space.
//!
//! A step is never refused if it sends nothing, or if its actor has no waiting messages. So a step with more
//! messages than the limit only has to wait until the actor's outbox is empty.
//!
//! **Deliberately absent.** An exact limit per receiver. The limit applies only while the pair is in memory.
//! A pair is not in memory before the first of its new messages is committed, nor on a new leader that has
//! not read the pair's outbox rows yet.

use std::time::Duration;

use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant, limits};

use super::message::PairName;
use super::shard_outbox::ShardOutbox;
use crate::command::{OutboxEntry, StepCommand};
use crate::keys::ActorKey;

limits! {
    /// Limits of the outbox.
    pub struct OutboxLimits in "outbox" {
        /// Maximum number of unacknowledged messages from one sender to one receiver. A healthy receiver processes this
        /// many in a few seconds at most. If more are waiting, the receiver is stuck or slower than its sender.
        per_pair: u64 = 10_000, small ["1", "4"];
        /// Maximum number of unacknowledged messages of one sender to all receivers. Messages are usually shorter than
        /// a kilobyte, so one actor occupies at most some hundred megabytes of each replica's disk.
        per_sender: u64 = 100_000, small ["2", "16"];
        /// The average interval at which a shard lets one more message exceed the outbox limits. Only a step that
        /// handles a message may use this exception. That makes 86,400 extra messages a day, and a message usually has
        /// less than a kilobyte. So the outboxes of a shard with stuck receivers usually grow by less than 100 MB a
        /// day.
        exceeded_every: Duration = Duration::from_secs(1), small ["5ms"];
    }
}

/// How long callers should wait before a retry, in milliseconds. Outboxes empty more slowly than mailboxes.
const RETRY_AFTER_MS: u32 = 1_000;

impl ShardOutbox {
    /// See [`Delivery::refusal`](super::Delivery::refusal).
    pub(super) fn refusal(
        &mut self,
        now: Instant,
        step: &StepCommand,
        caused_by: Option<&ActorKey>,
        uncommitted: u64,
        limits: &OutboxLimits,
    ) -> Option<Failure> {
        if step.outbox.is_empty() {
            return None;
        }
        let sender = step.actor.address().ok()?;
        let waiting = self.pending_of(&sender) + uncommitted;
        let all = waiting + step.outbox.len() as u64;
        if waiting == 0 || all <= limits.per_pair.min(limits.per_sender) {
            return None;
        }
        let full = step.outbox.iter().find_map(|sent| {
            let receiver = sent.receiver.address().ok()?;
            let limit = limits.per_pair.saturating_mul(share(caused_by, sent));
            let waiting = self.waiting_before(step, sent, &sender, &receiver, limit)?;
            Some(format!("{receiver} has not processed {waiting} messages of {sender} yet"))
        });
        let least = step.outbox.iter().min_by_key(|sent| share(caused_by, sent))?;
        let is_full = all > limits.per_sender.saturating_mul(share(caused_by, least));
        let too_many = || {
            let receiver = least.receiver.address().ok()?;
            Some(format!("{sender} cannot send to {receiver}, because {waiting} of its messages wait"))
        };
        let reason = full.or_else(|| is_full.then(too_many).flatten())?;
        let pause = limits.exceeded_every.saturating_mul(step.outbox.len() as u32);
        let may_exceed = caused_by.is_some() && self.may_exceed(now, pause);
        (!may_exceed).then(|| overloaded(&sender, &reason))
    }

    /// See [`Delivery::why_full`](super::Delivery::why_full).
    pub(super) fn why_full(
        &self,
        sender: &ActorAddress,
        to: &[&ActorAddress],
        limits: &OutboxLimits,
    ) -> Option<Failure> {
        let (waiting, new) = (self.pending_of(sender), to.len() as u64);
        if waiting == 0 || waiting + new <= limits.per_pair.min(limits.per_sender) {
            return None;
        }
        let full = to.iter().find_map(|receiver| {
            let pair = PairName { sender: sender.clone(), receiver: (*receiver).clone() };
            let waiting = self.pending_of_pair(&pair);
            let own = || to.iter().filter(|other| *other == receiver).count() as u64;
            let is_full = waiting > 0 && waiting + new > limits.per_pair && waiting + own() > limits.per_pair;
            is_full.then(|| format!("{receiver} has not processed {waiting} messages of {sender} yet"))
        });
        let too_many = || format!("{waiting} messages of {sender} wait");
        let reason = full.or_else(|| (waiting + new > limits.per_sender).then(too_many))?;
        Some(overloaded(sender, &reason))
    }

    /// If the message `sent` exceeds the limit of its pair, returns how many messages of the pair were
    /// already waiting before the step. `None` if `sent` is within the limit, or if no message was waiting.
    fn waiting_before(
        &self,
        step: &StepCommand,
        sent: &OutboxEntry,
        sender: &ActorAddress,
        receiver: &ActorAddress,
        limit: u64,
    ) -> Option<u64> {
        let first = self.first_pending(&PairName { sender: sender.clone(), receiver: receiver.clone() })?;
        if sent.sequence.saturating_sub(first) < limit {
            return None;
        }
        let own = step.outbox.iter().find(|other| other.receiver == sent.receiver)?;
        own.sequence.checked_sub(first).filter(|waiting| *waiting > 0)
    }
}

fn overloaded(sender: &ActorAddress, reason: &str) -> Failure {
    let detail = format!("{reason}: `gritmesh stuck` and `gritmesh actor outbox {sender}` show why");
    Failure { retry_after_ms: RETRY_AFTER_MS, ..Failure::new(FailureCode::Overloaded, detail) }
}

/// The factor by which the limits are multiplied for a message, depending on the cause of the step.
fn share(caused_by: Option<&ActorKey>, sent: &OutboxEntry) -> u64 {
    match caused_by {
        None => 1,
        Some(from) if *from != sent.receiver => 2,
        Some(_) => 3,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use gritmesh_runtime::{Instant, Seed, ShardId};

    use super::*;
    use crate::delivery::scenario::room_model::sending_step;
    use crate::delivery::scenario::{address, message};
    use crate::{BackoffLimits, Delivery, DeliveryLimits};

    const LIMITS: OutboxLimits = OutboxLimits { per_pair: 10, per_sender: 25, ..OutboxLimits::PRODUCTION };

    /// Numbered actors and their outboxes.
    struct Actors {
        now: Instant,
        delivery: Delivery,
        /// The last message that each pair has sent, and the last one that was acknowledged.
        pairs: BTreeMap<PairName, (u64, u64)>,
        uncommitted: u64,
    }

    fn pair(from: u64, to: u64) -> PairName {
        PairName { sender: address("t", from), receiver: address("t", to) }
    }

    impl Actors {
        fn new() -> Self {
            let delivery = Delivery::new(ShardId(0), DeliveryLimits::PRODUCTION, BackoffLimits::PRODUCTION);
            Self { now: Instant::ZERO, delivery, pairs: BTreeMap::new(), uncommitted: 0 }
        }

        /// Commits a step in which actor `from` sends one message to each actor in `to`, if there is room.
        fn step(&mut self, from: u64, to: &[u64], caused_by: Option<u64>) -> Result<(), Failure> {
            let mut pairs = self.pairs.clone();
            let number = |to: &u64| {
                let (last, _) = pairs.entry(pair(from, *to)).or_default();
                *last += 1;
                (pair(from, *to), *last)
            };
            let messages: Vec<(PairName, u64)> = to.iter().map(number).collect();
            let entry = |(pair, sequence): &(PairName, u64)| {
                let receiver = ActorKey::of(&pair.receiver);
                OutboxEntry { receiver, sequence: *sequence, row: Bytes::new() }
            };
            let step = sending_step(&address("t", from), messages.iter().map(entry).collect());
            let caused_by = caused_by.map(|number| ActorKey::of(&address("t", number)));
            let caused_by = caused_by.as_ref();
            let refusal = self.delivery.refusal(self.now, &step, caused_by, self.uncommitted, &LIMITS);
            if let Some(failure) = refusal {
                return Err(failure);
            }
            for (pair, sequence) in &messages {
                self.delivery.handle_committed(Instant::ZERO, message(pair, *sequence), &mut Vec::new());
            }
            self.pairs = pairs;
            Ok(())
        }

        fn acknowledge(&mut self, from: u64, to: u64, count: u64) {
            let (_, acknowledged) = self.pairs.get_mut(&pair(from, to)).unwrap();
            *acknowledged += count;
            self.delivery.handle_acknowledged(Instant::ZERO, &pair(from, to), *acknowledged, &mut Vec::new());
        }

        fn waiting(&self, from: u64, to: u64) -> u64 {
            self.pairs.get(&pair(from, to)).map_or(0, |(last, acknowledged)| last - acknowledged)
        }

        /// Makes `actor` answer the next message from `other`. Returns whether an answer was sent.
        fn answer(&mut self, actor: u64, other: u64) -> bool {
            let answered = self.waiting(other, actor) > 0 && self.step(actor, &[other], Some(other)).is_ok();
            if answered {
                self.acknowledge(other, actor, 1);
            }
            answered
        }
    }

    #[test]
    fn new_work_stops_first_and_answers_stop_last() {
        let mut actors = Actors::new();
        for caused_by in [None, Some(3), Some(2)] {
            (0..10).for_each(|_| actors.step(1, &[2], caused_by).unwrap());
            let refused = actors.step(1, &[2], caused_by).unwrap_err();
            assert_eq!((refused.code, refused.retry_after_ms), (FailureCode::Overloaded, 1_000));
            let waiting = actors.waiting(1, 2);
            let reason = format!("t/2 has not processed {waiting} messages of t/1 yet: `gritmesh stuck`");
            assert!(refused.detail.starts_with(&reason), "{refused}");
        }
        assert_eq!(actors.step(1, &[], None), Ok(()), "a step that sends nothing needs no room");
        actors.acknowledge(1, 2, 21);
        assert_eq!(actors.step(1, &[2], None), Ok(()));
    }

    /// Three actors form a cycle. For each message from the previous actor, an actor must send one to the
    /// next actor.
    #[test]
    fn a_cycle_whose_outboxes_are_full_continues() {
        let mut actors = Actors::new();
        let cycle = [(1, 2), (2, 3), (3, 1)];
        for (from, to) in cycle {
            while actors.step(from, &[to], Some(4)).is_ok() {}
        }
        let pass_on = |actors: &mut Actors| {
            cycle.iter().any(|(from, to)| {
                let before = if *from == 1 { 3 } else { from - 1 };
                let passed = actors.step(*from, &[*to], Some(before)).is_ok();
                if passed {
                    actors.acknowledge(before, *from, 1);
                }
                passed
            })
        };
        assert!(!pass_on(&mut actors), "all outboxes are full");
        actors.now += LIMITS.exceeded_every;
        assert!(pass_on(&mut actors));
        assert!(pass_on(&mut actors), "the first message has made room");
        assert!(actors.step(1, &[2], None).is_err(), "new work still has to wait");
    }

    #[test]
    fn the_messages_to_all_receivers_are_limited_together() {
        let mut actors = Actors::new();
        (0..5).for_each(|_| actors.step(1, &[2, 3, 4, 5, 6], None).unwrap());
        let refused = actors.step(1, &[7], None).unwrap_err();
        let reason = "t/1 cannot send to t/7, because 25 of its messages wait: `gritmesh stuck`";
        assert!(refused.detail.starts_with(reason), "{refused}");
        assert_eq!(actors.step(2, &[7], None), Ok(()), "other senders have room");
        actors.acknowledge(1, 2, 1);
        assert_eq!(actors.step(1, &[7], None), Ok(()));
        actors.uncommitted = 25;
        assert!(actors.step(8, &[7], None).is_err(), "messages of undecided steps count");
    }

    #[test]
    fn a_step_with_more_messages_than_the_limit_runs_when_nothing_waits() {
        let mut actors = Actors::new();
        assert_eq!(actors.step(1, &[2; 40], None), Ok(()));
        assert!(actors.step(1, &[2], None).is_err());
        actors.acknowledge(1, 2, 40);
        assert_eq!(actors.step(1, &[2; 40], None), Ok(()));
    }

    #[test]
    fn a_receiver_that_has_processed_everything_may_get_more_messages_than_its_limit() {
        let mut actors = Actors::new();
        actors.step(1, &[2, 3], None).unwrap();
        actors.acknowledge(1, 2, 1);
        assert_eq!(actors.step(1, &[2; 15], None), Ok(()));
    }

    #[test]
    fn of_two_actors_that_answer_each_other_one_always_has_room() {
        for seed in 0..20 {
            let (mut actors, mut rng) = (Actors::new(), Seed::from_number(seed).rng());
            let mut most = 0;
            for _ in 0..300 {
                for _ in 0..rng.below(6) {
                    // New work, or a message of a third actor. Some of it is refused.
                    let (from, to) = if rng.chance(0.5) { (1, 2) } else { (2, 1) };
                    let _ = actors.step(from, &[to], rng.chance(0.5).then_some(3));
                }
                let (first, second) = if rng.chance(0.8) { (1, 2) } else { (2, 1) };
                let waiting = actors.waiting(1, 2) + actors.waiting(2, 1);
                let answered = actors.answer(first, second) || actors.answer(second, first);
                assert!(answered || waiting == 0, "seed {seed}: {waiting} messages wait forever");
                most = waiting.max(most);
            }
            assert!(most >= 4 * LIMITS.per_pair, "seed {seed}: at most {most} messages waited");
        }
    }
}
