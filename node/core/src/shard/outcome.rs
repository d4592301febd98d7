//! What the leader of a shard does after a command is committed.

use gritmesh_runtime::ShardId;
use gritmesh_shard::{Outcome, PairName, ShardStateError};

use super::outputs::Outputs;
use crate::engine::context::Context;
use crate::engine::effect::{BulkTask, Effect, Metric, Run};
use crate::watcher::Mark;

/// Performs the effects of a committed command that this leader has proposed. `outputs` is `None` until the leader
/// serves the shard.
pub(super) fn perform(
    shard: ShardId,
    outputs: Option<&mut Outputs>,
    outcome: &Outcome,
    context: &mut Context<'_>,
) -> Result<(), ShardStateError> {
    match outcome {
        Outcome::Stepped(step) => {
            if step.number.is_multiple_of(context.shared.options.limits.cut.look_after_steps) {
                let task = BulkTask::CheckHistory { actor: step.actor.address()?, newest: step.number };
                context.out.push(Run::Bulk(Box::new(task)));
            }
            if step.deletes {
                // A deleted actor leaves memory before its commit. A call that was admitted just before may have
                // loaded the old state again, and queries would go on reading it.
                context.out.push(Run::EvictActor(step.actor.address()?));
            }
            return outputs.map_or(Ok(()), |it| it.handle_committed(step, context));
        }
        Outcome::Paused { actor, .. } => context.out.push(Run::EvictActor(actor.address()?)),
        Outcome::Purged { actor, is_done: true } => {
            // A call may have loaded the tombstone just before the purge was proposed, so evict that activation.
            context.out.push(Run::EvictActor(actor.address()?));
            context.out.push(Effect::Reach(shard, Mark::Purges));
        }
        Outcome::Acknowledged { sender, receiver, up_to } => {
            let pair = PairName { sender: sender.address()?, receiver: receiver.address()? };
            if let Some(outputs) = outputs {
                outputs.handle_pruned(pair, *up_to, context);
            }
        }
        Outcome::IdempotencyRecordsExpired { count } => {
            context.out.push(Effect::Count(Metric::Forgotten(*count as u64)));
            context.out.push(Effect::Reach(shard, Mark::ForgetsAnswers));
        }
        Outcome::OutsideMessage { actor, message } => {
            return outputs.map_or(Ok(()), |outputs| outputs.handle_reminder_change(actor, message, context));
        }
        Outcome::Refused { .. } | Outcome::Resumed { .. } | Outcome::DeadLetterDropped { .. } => {}
        Outcome::LevelSet { .. } | Outcome::HistoryCut { .. } | Outcome::Purged { .. } | Outcome::Fenced => {}
    }
    Ok(())
}
