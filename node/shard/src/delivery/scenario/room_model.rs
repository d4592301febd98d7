//! Checks which steps find room in the outbox.

use std::ops::RangeInclusive;

use bytes::Bytes;
use gritmesh_runtime::{ActorAddress, Instant, Rng};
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

    /// Asks for room for a step with these messages. The last argument counts the pending messages of the pair and of
    /// its sender.
    pub(super) fn check(
        &mut self,
        (rng, now): (&mut Rng, Instant),
        delivery: &mut Delivery,
        (pair, sequences): (&PairName, RangeInclusive<u64>),
        (of_pair, of_sender): (u64, u64),
    ) -> Checked {
        let (limits, step) = (self.limits, step(pair, sequences));
        let exceeds = |waiting, limit| waiting > 0 && waiting + step.outbox.len() as u64 > limit;
        let is_full = |share, uncommitted| {
            exceeds(of_pair, share * limits.per_pair)
                || exceeds(of_sender + uncommitted, share * limits.per_sender)
        };
        let found = delivery.why_full(&pair.sender, &vec![&pair.receiver; step.outbox.len()], &limits);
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
        same("whether a step is refused", found.is_some(), is_refused)
    }
}

fn step(pair: &PairName, sequences: RangeInclusive<u64>) -> StepCommand {
    let entry =
        |sequence| OutboxEntry { receiver: ActorKey::of(&pair.receiver), sequence, row: Bytes::new() };
    sending_step(&pair.sender, sequences.map(entry).collect())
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
