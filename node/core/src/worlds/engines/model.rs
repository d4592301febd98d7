//! All steps that actors have proposed, and what is known about their fates.
//!
//! A step is known to be committed once an engine has acknowledged it, or has made it a head on a disk. Everything
//! else that engines do is checked against this knowledge.

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_store::ObjectId;
use gritmesh_testkit::{Checked, require};

use super::conditions::ACTORS;

/// The index of a step in the model. The step's messages contain it.
pub(super) type Tag = usize;

/// An actor after a step.
#[derive(Clone, Default)]
pub(super) struct ActorData {
    /// The number of steps so far, and the newest of them.
    pub(super) number: usize,
    pub(super) newest: Option<Tag>,
    pub(super) state: Option<Arc<[u8]>>,
    /// The sequence numbers of the last messages to and from each actor.
    pub(super) sent: [u64; ACTORS],
    pub(super) received: [u64; ACTORS],
    /// The due time of each reminder.
    pub(super) reminders: BTreeMap<Arc<str>, u64>,
    /// The number of answers that were stored for idempotency keys.
    pub(super) answers: usize,
}

pub(super) struct Step {
    pub(super) actor: usize,
    pub(super) id: ObjectId,
    pub(super) previous: Option<Tag>,
    pub(super) data: ActorData,
    /// The number of the step's volatile messages that have not left yet.
    pub(super) volatile: usize,
    pub(super) is_refused: bool,
}

#[derive(Default)]
pub(super) struct Model {
    pub(super) steps: Vec<Step>,
    tags: BTreeMap<ObjectId, Tag>,
    /// The committed steps of each actor, oldest first.
    histories: [Vec<Tag>; ACTORS],
    before_first: ActorData,
}

impl Model {
    pub(super) fn add(&mut self, step: Step) {
        self.tags.insert(step.id, self.steps.len());
        self.steps.push(step);
    }

    pub(super) fn tag_of(&self, id: &ObjectId) -> Checked<Tag> {
        self.tags.get(id).copied().ok_or_else(|| format!("no actor has made the step {id}"))
    }

    pub(super) fn after(&self, step: Option<Tag>) -> &ActorData {
        step.map_or(&self.before_first, |tag| &self.steps[tag].data)
    }

    /// An actor after its newest committed step.
    pub(super) fn committed(&self, actor: usize) -> &ActorData {
        self.after(self.histories[actor].last().copied())
    }

    fn is_committed(&self, tag: Tag) -> bool {
        let Step { actor, data, .. } = &self.steps[tag];
        self.histories[*actor].get(data.number - 1) == Some(&tag)
    }

    /// Checks that something that depends on a step happens only after the step's commit.
    pub(super) fn require_committed(&self, tag: Tag, what: &str) -> Checked {
        require(self.is_committed(tag), || format!("{what} depends on step {tag}, which is not committed"))
    }

    /// Records that a step is committed, and with it all steps that it builds on.
    pub(super) fn handle_committed(&mut self, newest: Tag) -> Checked {
        let earlier = std::iter::successors(Some(newest), |tag| self.steps[*tag].previous);
        let new: Vec<Tag> = earlier.take_while(|tag| !self.is_committed(*tag)).collect();
        for tag in new.into_iter().rev() {
            let Step { actor, previous, data, is_refused, .. } = &self.steps[tag];
            let before = self.committed(*actor);
            require(!is_refused, || format!("the refused step {tag} is committed"))?;
            require(before.newest == *previous, || format!("step {tag} forks the history of actor {actor}"))?;
            let is_in_order = |from: usize| data.received[from].wrapping_sub(before.received[from]) <= 1;
            require((0..ACTORS).all(is_in_order), || format!("step {tag} runs a message out of order"))?;
            self.histories[*actor].push(tag);
        }
        Ok(())
    }

    /// Records that the caller of a step has learned that it certainly has no effect.
    pub(super) fn handle_refused(&mut self, tag: Tag) -> Checked {
        self.steps[tag].is_refused = true;
        require(!self.is_committed(tag), || format!("the committed step {tag} is reported as refused"))
    }

    /// Checks a message that leaves the outbox. Its sender says that all messages before `held_from` have run.
    pub(super) fn check_message(&self, tag: Tag, to: usize, sequence: u64, held_from: u64) -> Checked {
        self.require_committed(tag, "a message")?;
        let Step { actor, previous, data, .. } = &self.steps[tag];
        let of_step = self.after(*previous).sent[to] + 1..=data.sent[to];
        require(of_step.contains(&sequence), || format!("step {tag} has not sent message {sequence}"))?;
        self.require_received(*actor, to, held_from.saturating_sub(1))
    }

    /// Checks that a sender forgets only messages that have run.
    pub(super) fn require_received(&self, from: usize, to: usize, up_to: u64) -> Checked {
        require(up_to <= self.committed(to).received[from], || {
            format!("message {up_to} from actor {from} to {to} counts as processed, but has not run")
        })
    }

    pub(super) fn handle_forwarded(&mut self, tag: Tag) -> Checked {
        self.require_committed(tag, "a volatile message")?;
        let left = &mut self.steps[tag].volatile;
        *left = left.checked_sub(1).ok_or("a volatile message is sent twice")?;
        Ok(())
    }

    /// Checks that all messages of committed steps have run, and all their reminders have fired.
    pub(super) fn check_finished(&self) -> Checked {
        for actor in 0..ACTORS {
            let ActorData { sent, reminders, .. } = self.committed(actor);
            require(reminders.is_empty(), || format!("actor {actor} still waits for {reminders:?}"))?;
            for (to, sent) in sent.iter().enumerate() {
                let received = self.committed(to).received[actor];
                require(received == *sent, || {
                    format!("{received} of {sent} messages from {actor} to {to} ran")
                })?;
            }
        }
        Ok(())
    }
}

/// The step whose message has these arguments.
pub(super) fn tag_in(arguments: &[u8]) -> Checked<Tag> {
    let tag = arguments.first_chunk().ok_or("a message has lost its arguments")?;
    Ok(Tag::from_le_bytes(*tag))
}
