//! Tracks the steps that an actor makes while the leader plans a *cut*: the deletion of the actor's oldest steps.
//!
//! **Problem.** It takes long to plan a cut, so the plan is made from a snapshot of the disk. Meanwhile the
//! actor makes steps, and the plan must not delete what they need.
//!
//! **Design.** While it plans a cut, the leader collects each step that it proposes for the actor. At the end, it adds
//! these steps to the plan. The planning waits until all earlier steps are on the disk. If the snapshot still lacks a
//! step, the cut's command finds a newer head than it expects, and changes nothing. The cut is then planned again
//! later. See [`CutPlanner`](gritmesh_shard::CutPlanner) for the proof.
//!
//! The command compares only step numbers, which restart after a purge. So a purge discards its actor's plan. Each
//! plan has a number, so that the result of a discarded plan is not mistaken for the result of a later plan.

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use gritmesh_actor::OnCommit;
use gritmesh_shard::{ActorKey, CutCommand, CutLimits, StepCommand};
use gritmesh_store::ObjectId;

use crate::engine::effect::{Effects, Run};

/// The steps that were proposed since the plan of a cut began, for each actor with such a plan.
pub(in crate::shard) struct PlannedCuts {
    limits: CutLimits,
    /// For each actor, the number that identifies its plan, and the steps proposed since the plan began.
    actors: BTreeMap<ActorKey, (u64, Vec<NewerStep>)>,
    /// The keys of `actors` whose histories are long.
    long: BTreeSet<ActorKey>,
    /// The plans that wait until the changes of a log entry are on the disk, by ascending index of the entry.
    waiting: VecDeque<(u64, OnCommit)>,
}

/// A step that was proposed since the plan of a cut began.
#[derive(Debug)]
struct NewerStep {
    number: u64,
    id: ObjectId,
    /// The objects in the step's pack that later steps may refer to.
    located: Vec<ObjectId>,
    is_committed: bool,
}

impl PlannedCuts {
    pub(super) const fn new(limits: CutLimits) -> Self {
        Self { limits, actors: BTreeMap::new(), long: BTreeSet::new(), waiting: VecDeque::new() }
    }

    /// Starts to collect the steps of an actor. Returns false if a cut of its history is already being
    /// planned, or if too many other cuts are. `steps` is the length of the history.
    pub(in crate::shard) fn begin(&mut self, actor: &ActorKey, plan: u64, steps: u64) -> bool {
        let is_long = steps > self.limits.short_steps;
        let is_full = match is_long {
            true => self.long.len() >= self.limits.planned,
            false => self.actors.len() - self.long.len() >= self.limits.planned_short,
        };
        if is_full || self.is_planning(actor) {
            return false;
        }
        self.long.extend(is_long.then(|| actor.clone()));
        self.actors.insert(actor.clone(), (plan, Vec::new()));
        true
    }

    pub(in crate::shard) fn is_planning(&self, actor: &ActorKey) -> bool {
        self.actors.contains_key(actor)
    }

    /// Lets a plan wait until the changes of all log entries up to `index` are on the disk.
    pub(in crate::shard) fn wait_for_disk(&mut self, index: u64, on_written: OnCommit) {
        self.waiting.push_back((index, on_written));
    }

    /// Records that the changes of all log entries up to `index` are on the disk.
    pub(in crate::shard) fn handle_persisted(&mut self, index: u64, out: &mut Effects) {
        while let Some((_, on_commit)) = self.waiting.pop_front_if(|(awaited, _)| *awaited <= index) {
            out.push(Run::Notify { on_commit, result: Ok(()) });
        }
    }

    /// Adds a step that is proposed now.
    pub(super) fn handle_proposed(&mut self, step: &StepCommand) {
        let Some((_, steps)) = self.actors.get_mut(&step.actor) else { return };
        if steps.len() < self.limits.steps_meanwhile {
            let (number, id, located) = (step.number, step.head, step.located.clone());
            steps.push(NewerStep { number, id, located, is_committed: false });
        } else {
            // The actor has made too many steps during the planning.
            self.discard(&step.actor);
        }
    }

    /// Makes [`Self::end`] reject the present plan of an actor.
    pub(super) fn discard(&mut self, actor: &ActorKey) {
        self.actors.remove(actor);
        self.long.remove(actor);
    }

    /// Records that a step is committed.
    pub(super) fn handle_committed(&mut self, step: &StepCommand) {
        let newer = self.actors.get_mut(&step.actor).into_iter().flat_map(|(_, steps)| steps);
        if let Some(newer) = newer.rev().find(|newer| newer.id == step.head) {
            newer.is_committed = true;
        }
    }

    /// Ends the planning for an actor, and adds the collected steps to `command`. Returns false if the plan was
    /// discarded. Also returns false if the cut is unsafe: afterwards, the only copy of some object would be in the
    /// pack of a step that is not committed yet and may still be refused.
    pub(in crate::shard) fn end(
        &mut self,
        actor: &ActorKey,
        plan: u64,
        command: Option<&mut CutCommand>,
    ) -> bool {
        if self.actors.get(actor).is_some_and(|(present, _)| *present != plan) {
            return false;
        }
        self.long.remove(actor);
        let Some((_, steps)) = self.actors.remove(actor) else { return false };
        let Some(command) = command else { return true };
        let (committed, others): (Vec<_>, Vec<_>) = steps.iter().partition(|step| step.is_committed);
        committed
            .into_iter()
            .chain(others)
            .all(|step| command.add_newer(step.number, step.is_committed.then_some(step.id), &step.located))
    }
}

#[cfg(test)]
mod tests {
    use gritmesh_shard::CutReason;

    use super::*;

    fn actor() -> ActorKey {
        ActorKey::of(&"t/a".parse().unwrap())
    }

    fn id(number: u8) -> ObjectId {
        ObjectId::from_bytes([number; 32])
    }

    fn cut() -> CutCommand {
        CutCommand {
            actor: actor(),
            from: 1,
            steps: vec![id(1)],
            oldest: id(2),
            newest: 5,
            time_unix_ms: 0,
            reason: CutReason::Retention,
            located: vec![(id(6), None), (id(7), None)],
            loose: Vec::new(),
            remainders: (None, None),
        }
    }

    fn step(number: u64, located: Vec<ObjectId>) -> StepCommand {
        StepCommand {
            actor: actor(),
            expected: None,
            number,
            head: id(9),
            time_unix_ms: 0,
            epoch: 1,
            located,
            outbox: Vec::new(),
            reminders: Vec::new(),
            answer: None,
            dead_letter: None,
            deletes: false,
            pack: bytes::Bytes::new(),
        }
    }

    #[test]
    fn a_cut_knows_the_steps_that_were_made_during_its_plan() {
        let (mut cuts, mut command) = (PlannedCuts::new(CutLimits::default()), cut());
        cuts.handle_proposed(&step(5, vec![id(6)]));
        assert!(cuts.begin(&actor(), 1, 5));
        assert!(!cuts.begin(&actor(), 1, 5), "the history is being cut already");
        cuts.handle_proposed(&step(6, vec![id(7)]));
        cuts.handle_committed(&step(6, vec![id(7)]));
        cuts.handle_proposed(&step(7, Vec::new()));
        assert!(cuts.end(&actor(), 1, Some(&mut command)));
        assert_eq!((command.newest, command.located), (7, vec![(id(6), None), (id(7), Some(id(9)))]));
        assert!(!cuts.end(&actor(), 1, Some(&mut cut())), "the plan has ended");
    }

    #[test]
    fn a_plan_is_ignored_if_a_step_that_may_be_refused_has_a_deleted_object_again() {
        let mut cuts = PlannedCuts::new(CutLimits::default());
        assert!(cuts.begin(&actor(), 1, 5));
        cuts.handle_proposed(&step(6, vec![id(7)]));
        assert!(!cuts.end(&actor(), 1, Some(&mut cut())));
    }

    #[test]
    fn a_discarded_plan_does_not_end_in_place_of_a_later_one() {
        let mut cuts = PlannedCuts::new(CutLimits::default());
        assert!(cuts.begin(&actor(), 1, 5));
        cuts.discard(&actor());
        assert!(cuts.begin(&actor(), 2, 5));
        assert_eq!([1, 2].map(|plan| cuts.end(&actor(), plan, Some(&mut cut()))), [false, true]);
    }

    #[test]
    fn long_histories_leave_room_for_many_short_ones() {
        let limits = CutLimits::default();
        let mut cuts = PlannedCuts::new(limits);
        let mut begun = |steps: u64| {
            let actors = (0..1_000).map(|id| ActorKey::of(&format!("t/{steps}-{id}").parse().unwrap()));
            actors.filter(|actor| cuts.begin(actor, 1, steps)).count()
        };
        assert_eq!([begun(5_000), begun(2), begun(3)], [limits.planned, limits.planned_short, 0]);
    }

    #[test]
    fn a_plan_that_takes_too_long_is_ignored() {
        let mut cuts = PlannedCuts::new(CutLimits { steps_meanwhile: 1, ..CutLimits::default() });
        assert!(cuts.begin(&actor(), 1, 5));
        (6..8).for_each(|number| cuts.handle_proposed(&step(number, Vec::new())));
        assert!(!cuts.end(&actor(), 1, Some(&mut cut())));
    }
}
