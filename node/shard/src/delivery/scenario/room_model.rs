//! Checks which steps find room in the outbox.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use gritmesh_runtime::{ActorAddress, FailureCode, Instant, Rng};
use gritmesh_store::{ObjectId, ObjectKind};
use gritmesh_testkit::pick;

use crate::command::{OutboxEntry, StepCommand};
use crate::delivery::{Delivery, OutboxLimits, PairName};
use crate::keys::ActorKey;
use crate::worlds::violation::{Checked, same};

pub(super) struct RoomModel {
    limits: OutboxLimits,
    /// When the next step that handles a message may exceed the limits.
    exceeds_at: Option<Instant>,
}

impl RoomModel {
    pub(super) const fn new(limits: OutboxLimits) -> Self {
        Self { limits, exceeds_at: None }
    }

    /// Asks for room for a step with these messages, and with a few to other receivers. `waiting` has the pending
    /// messages of the sender.
    pub(super) fn check(
        &mut self,
        (rng, now): (&mut Rng, Instant),
        delivery: &mut Delivery,
        (pair, sequences): (&PairName, RangeInclusive<u64>),
        waiting: &BTreeMap<&ActorAddress, Range<u64>>,
    ) -> Checked {
        let mut sent: Vec<(&ActorAddress, u64)> = sequences.map(|at| (&pair.receiver, at)).collect();
        for (to, pending) in waiting.iter().filter(|(to, _)| ***to != pair.receiver) {
            sent.extend((pending.end..pending.end + pending.end % 3).map(|at| (*to, at)));
        }
        sent.sort_by_key(|(_, sequence)| *sequence);
        let outbox = sent.iter().map(|&(to, sequence)| OutboxEntry {
            receiver: ActorKey::of(to),
            sequence,
            row: Bytes::new(),
        });
        let (limits, step) = (self.limits, sending_step(&pair.sender, outbox.collect()));
        let receivers: Vec<&ActorAddress> = sent.iter().map(|(to, _)| *to).collect();
        let of_sender: u64 = waiting.values().map(|pending| pending.end - pending.start).sum();
        let exceeds = |waiting: u64, new: usize, limit: u64| waiting > 0 && waiting + new as u64 > limit;
        let is_full = |share: u64, uncommitted: u64| {
            receivers.iter().any(|to| {
                // Only the messages to the receiver of `pair` can be answers.
                let share = if **to == pair.receiver { share } else { share.min(2) };
                let of_pair = waiting.get(to).map_or(0, |pending| pending.end - pending.start);
                exceeds(
                    of_pair,
                    receivers.iter().filter(|other| *other == to).count(),
                    share * limits.per_pair,
                ) || exceeds(of_sender + uncommitted, sent.len(), share * limits.per_sender)
            })
        };
        let found = delivery.why_full(&pair.sender, &receivers, &limits);
        same("whether the outbox is full", found.is_some(), is_full(1, 0))?;
        let (third, receiver) = (ActorKey::of(&pair.sender), ActorKey::of(&pair.receiver));
        let (share, caused_by) = pick(rng, &[(1, None), (2, Some(&third)), (3, Some(&receiver))]);
        let uncommitted = pick(rng, &[0, 0, 3]);
        let mut is_refused = is_full(share, uncommitted);
        if is_refused && caused_by.is_some() && self.exceeds_at.is_none_or(|at| at <= now) {
            let pause = limits.exceeded_every * step.outbox.len() as u32;
            is_refused = self.exceeds_at.replace(now + pause).is_none();
        }
        let found = delivery.refusal(now, &step, caused_by, uncommitted, &limits);
        let found = found.map(|failure| (failure.code, failure.retry_after_ms > 0));
        same("the refusal of a step", found, is_refused.then_some((FailureCode::Overloaded, true)))
    }
}

/// A step that only sends these messages.
pub(in crate::delivery) fn sending_step(sender: &ActorAddress, outbox: Vec<OutboxEntry>) -> StepCommand {
    StepCommand {
        actor: ActorKey::of(sender),
        expected: None,
        number: 1,
        head: ObjectId::of(ObjectKind::Step, b""),
        time_unix_ms: 0,
        epoch: 1,
        located: Vec::new(),
        outbox,
        reminders: Vec::new(),
        answer: None,
        dead_letter: None,
        deletes: false,
        pack: Bytes::new(),
    }
}
