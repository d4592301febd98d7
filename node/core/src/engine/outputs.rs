//! Performs the effects of message delivery and reminders.

use gritmesh_runtime::Instant;
use gritmesh_shard::{ATTEMPTS_BEFORE_PAUSE, ActorKey, Command, DeliveryEffect, ReminderEffect};

use super::agenda::Agenda;
use super::context::Context;
use super::effect::{Effect, Effects, Run};
use super::recovery::{OutboxRead, RecoveryTurns};
use crate::shard::{Commit, Shards};
use crate::watcher::Mark;

/// Performs an effect of message delivery.
pub(super) fn perform_delivery_effect(
    effect: DeliveryEffect,
    shards: &mut Shards,
    context: &mut Context<'_>,
) {
    match effect {
        DeliveryEffect::Send { shard, message, refusals, held_from, log_index } => {
            context.out.push(Effect::Reach(shard, Mark::SendsMessage));
            context.out.push(Run::Message { shard, message, refusals, held_from, log_index });
        }
        DeliveryEffect::Prune { shard, pair, up_to } => {
            context.out.push(Effect::Reach(shard, Mark::ForgetsMessage));
            let (sender, receiver) = (ActorKey::of(&pair.sender), ActorKey::of(&pair.receiver));
            if let Some(shard) = shards.get_mut(&shard) {
                let command = Command::Acknowledged { sender, receiver, up_to };
                shard.commit_in_background(Commit::of(command, None), context);
            }
        }
        DeliveryEffect::Load { shard, pair, from_sequence, limit } => {
            // Messages that still wait in write-behind are not on the disk, so the read may miss them. The writer
            // therefore flushes them early, and delivery repeats its request.
            context.shared.writer.flush_soon();
            context.shared.recovery.queue_read(OutboxRead { shard, pair, from_sequence, limit });
        }
        DeliveryEffect::Failing { shard, pair, method, attempts, failure, .. } => {
            context.out.push(Effect::Reach(shard, Mark::RepeatsMessage));
            if attempts >= ATTEMPTS_BEFORE_PAUSE {
                let (actor, method) = (pair.receiver, method.to_string());
                context.out.push(Run::Pause { actor, method, reason: failure.detail });
            }
        }
    }
}

impl Context<'_> {
    /// Performs the effects of reminders.
    pub(crate) fn perform_reminder_effects(&mut self) {
        for effect in std::mem::take(&mut self.shared.reminders) {
            perform_reminder_effect(effect, &mut self.shared.recovery, self.out);
        }
    }
}

fn perform_reminder_effect(effect: ReminderEffect, recovery: &mut RecoveryTurns, out: &mut Effects) {
    match effect {
        ReminderEffect::Fire { shard, reminder, skip, refusals, streak, .. } => {
            if recovery.fires_first(shard) {
                out.push(Effect::Reach(shard, Mark::FiresAfterTakeover));
            }
            out.push(Effect::Reach(shard, Mark::Fires));
            out.push(Run::Fire { shard, reminder, skip, refusals, streak });
        }
        ReminderEffect::Failing { shard, reminder, method, attempts, failure } => {
            out.push(Effect::Reach(shard, Mark::FiresAgain));
            if attempts >= ATTEMPTS_BEFORE_PAUSE {
                out.push(Run::Pause { actor: reminder.actor, method, reason: failure.detail });
            }
        }
    }
}

/// When the next message or reminder needs a tick.
pub(super) fn next_output_deadline(agenda: &Agenda, shards: &Shards) -> Option<Instant> {
    let next = agenda.next_output_deadline();
    let mut deadlines = shards.values().filter_map(|shard| shard.outputs()?.next_deadline());
    debug_assert!(deadlines.all(|due| next.is_some_and(|next| next <= due)), "a deadline was not recorded");
    next
}
