//! Remembers refused steps, so that the steps that build on them stay out of the log. The state would refuse those
//! too, but would count them as a conflict between two leaders.

use gritmesh_runtime::Failure;
use gritmesh_shard::{ActorKey, Command};
use gritmesh_store::ObjectId;

use super::entry::{Commit, stepping};
use super::{Commits, Queued, notify};
use crate::engine::effect::Effects;

impl Commits {
    /// Refuses a command without waiting for the next proposal. A step may stay even in a full queue, behind an earlier
    /// step of its actor. The actor's limit of outstanding steps bounds this excess, because the refusal ends its
    /// activation, and the next one waits for the queued steps.
    pub(in super::super) fn refuse_at_once(
        &mut self,
        mut commit: Commit,
        failure: Failure,
        out: &mut Effects,
    ) {
        notify(commit.on_commit.take(), Err(failure.clone()), out);
        let Command::Step(step) = &commit.command else { return };
        let is_of_actor = |queued: &Queued| match queued {
            Queued::Commit(earlier, _) => stepping(&earlier.command) == Some(&step.actor),
            Queued::Observer(_) => false,
        };
        match self.unpersisted.contains_key(&step.actor) && self.queued.iter().any(is_of_actor) {
            // The proposal of the earlier step would erase the record of this one, so it is made afterwards.
            true => self.queue(commit, Some(failure)),
            false => self.remember_command(commit.command, failure),
        }
    }

    /// Remembers a command that is refused between two proposals, if it is a step.
    pub(super) fn remember_command(&mut self, command: Command, failure: Failure) {
        if let Command::Step(step) = command {
            self.remember_refused(step.actor, step.head, failure);
            self.forget_refused();
        }
    }

    pub(super) fn remember_refused(&mut self, actor: ActorKey, step: ObjectId, failure: Failure) {
        self.refused_order.push_back((actor.clone(), step));
        self.refused.insert(actor, (step, failure));
    }

    /// Forgets the oldest refused steps until the limit is met.
    pub(super) fn forget_refused(&mut self) {
        while self.refused.len() > self.refused_max || self.refused_order.len() > 2 * self.refused_max {
            let Some((actor, step)) = self.refused_order.pop_front() else { break };
            // `refused` may already hold a later step of the actor. That step stays until its own entry is popped.
            if self.refused.get(&actor).is_some_and(|(last, _)| *last == step) {
                self.refused.remove(&actor);
            }
        }
    }
}
