//! A simulated world from one seed: steps are proposed, committed and refused while cuts are planned.
//!
//! The result of a plan may arrive at any time, also after the plan was discarded. The world demands:
//!
//! * A cut names only committed steps as the locations of objects, and deletes no location that a newer step needs.
//! * A cut has no effect if its plan has missed a step. Otherwise it covers all steps that precede it in the log.
//! * A plan is accepted exactly if it is the actor's present plan, and is safe whichever steps are refused.
//! * A plan begins exactly if the actor has none, and the limit for its length of history has room.
//!
//! **Deliberately absent.** Real histories and the planner. The world of `histories` has both.

use std::collections::VecDeque;

use bytes::Bytes;
use gritmesh_runtime::{ActorAddress, Rng, Seed};
use gritmesh_shard::{ActorKey, CutCommand, CutLimits, CutReason, StepCommand};
use gritmesh_store::ObjectId;
use gritmesh_testkit::{Checked, pick, require};

use super::PlannedCuts;

/// The number of events in one run.
const EVENTS: u64 = 500;
const ACTORS: u64 = 3;
/// The number of objects that steps choose from. It is small, so that new steps often repeat deleted objects.
const OBJECTS: u64 = 5;
/// The number of an old step that every cut keeps. The numbers of objects are lower, and those of new steps higher.
const KEPT: u64 = OBJECTS;

/// Simulates the steps that actors make while cuts of their histories are planned.
///
/// # Errors
/// If a cut could lose an object of a kept step, or a safe cut is rejected.
pub fn play(seed: u64) -> Result<(), String> {
    let mut world = World::new(seed);
    (0..EVENTS).try_for_each(|event| world.step(event).map_err(|wrong| format!("event {event}: {wrong}")))
}

struct World {
    rng: Rng,
    limits: CutLimits,
    cuts: PlannedCuts,
    actors: Vec<Actor>,
    /// The actors and numbers of the plans whose results have not arrived, including the discarded ones.
    running: Vec<(usize, u64)>,
}

struct Actor {
    key: ActorKey,
    /// The number of the last committed step.
    head: u64,
    /// The steps that are neither committed nor refused yet.
    undecided: VecDeque<StepCommand>,
    plan: Option<Plan>,
}

struct Plan {
    number: u64,
    is_long: bool,
    /// The number of the newest step in the plan's snapshot.
    newest: u64,
    /// Whether a step that was proposed before the plan is not in the snapshot, and has not been refused.
    misses_step: bool,
    /// The steps that were proposed since the plan began, and whether they are committed.
    newer: Vec<(StepCommand, bool)>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Seed::from_number(seed).rng();
        let limits = CutLimits {
            planned: pick(&mut rng, &[1, 2]),
            planned_short: pick(&mut rng, &[1, 2]),
            short_steps: 3,
            steps_meanwhile: pick(&mut rng, &[1, 3, 100]),
            ..CutLimits::default()
        };
        let actor = |number: u64| {
            let address = ActorAddress::new("counter", &number.to_string()).expect("the name is valid");
            Actor { key: ActorKey::of(&address), head: 2, undecided: VecDeque::new(), plan: None }
        };
        let actors = (0..ACTORS).map(actor).collect();
        Self { rng, limits, cuts: PlannedCuts::new(limits), actors, running: Vec::new() }
    }

    fn step(&mut self, event: u64) -> Checked {
        let at = self.rng.below(ACTORS) as usize;
        match self.rng.below(24) {
            0..=7 => self.propose(at, id(KEPT + 1 + event)),
            8..=14 => self.commit(at),
            15 | 16 => self.refuse(at),
            17..=20 => self.begin(at, event)?,
            21 | 22 => self.end()?,
            _ => {
                self.cuts.discard(&self.actors[at].key);
                self.actors[at].plan = None;
            }
        }
        let is_right = |actor: &Actor| self.cuts.is_planning(&actor.key) == actor.plan.is_some();
        require(self.actors.iter().all(is_right), || "a plan is lost, or has outlived its end".into())
    }

    fn propose(&mut self, at: usize, head: ObjectId) {
        let located = (0..OBJECTS).filter(|_| self.rng.chance(0.25)).map(id).collect();
        let actor = &mut self.actors[at];
        let step = StepCommand {
            actor: actor.key.clone(),
            expected: None,
            number: actor.head + actor.undecided.len() as u64 + 1,
            head,
            time_unix_ms: 0,
            epoch: 1,
            located,
            outbox: Vec::new(),
            reminders: Vec::new(),
            answer: None,
            dead_letter: None,
            deletes: false,
            pack: Bytes::new(),
        };
        self.cuts.handle_proposed(&step);
        if let Some(plan) = &mut actor.plan {
            plan.newer.push((step.clone(), false));
            if plan.newer.len() > self.limits.steps_meanwhile {
                actor.plan = None;
            }
        }
        actor.undecided.push_back(step);
    }

    fn commit(&mut self, at: usize) {
        let actor = &mut self.actors[at];
        let Some(step) = actor.undecided.pop_front() else { return };
        self.cuts.handle_committed(&step);
        actor.head = step.number;
        for (newer, is_committed) in actor.plan.iter_mut().flat_map(|plan| &mut plan.newer) {
            *is_committed |= newer.head == step.head;
        }
    }

    /// Refuses the next step, and so all steps that build on it. Nothing reports this to the plans.
    fn refuse(&mut self, at: usize) {
        let actor = &mut self.actors[at];
        actor.undecided.clear();
        if let Some(plan) = &mut actor.plan {
            plan.misses_step &= actor.head > plan.newest;
        }
    }

    fn begin(&mut self, at: usize, number: u64) -> Checked {
        let steps = pick(&mut self.rng, &[2, 3, 4, 50]);
        let is_long = steps > self.limits.short_steps;
        let plans = self.actors.iter().filter_map(|actor| actor.plan.as_ref());
        let alike = plans.filter(|plan| plan.is_long == is_long).count();
        let limit = if is_long { self.limits.planned } else { self.limits.planned_short };
        let actor = &mut self.actors[at];
        let begins = actor.plan.is_none() && alike < limit;
        require(self.cuts.begin(&actor.key, number, steps) == begins, || {
            format!("whether a plan begins must be {begins}")
        })?;
        if begins {
            let misses_step = !actor.undecided.is_empty();
            actor.plan = Some(Plan { number, is_long, newest: actor.head, misses_step, newer: Vec::new() });
            self.running.push((at, number));
        }
        Ok(())
    }

    /// Delivers the result of any running plan.
    fn end(&mut self) -> Checked {
        if self.running.is_empty() {
            return Ok(());
        }
        let (at, number) = self.running.swap_remove(self.rng.below(self.running.len() as u64) as usize);
        let actor = &mut self.actors[at];
        let plan = actor.plan.take_if(|plan| plan.number == number);
        let newest = plan.as_ref().map_or(actor.head, |plan| plan.newest);
        let planned = planned_cut(&mut self.rng, &actor.key, newest);
        let (mut command, has_command) = (planned.clone(), self.rng.chance(0.9));
        let is_accepted = self.cuts.end(&actor.key, number, has_command.then_some(&mut command));
        let Some(plan) = plan else { return require(!is_accepted, || "a discarded plan is accepted".into()) };
        if !has_command {
            return require(is_accepted, || "a plan without a cut is rejected".into());
        }
        if !is_accepted {
            return require(plan.is_unsafe(&planned), || "a safe cut is rejected".into());
        }
        plan.check_locations(&planned, &command)?;
        let last = actor.head + actor.undecided.len() as u64;
        let is_right = if plan.misses_step { command.newest == newest } else { command.newest >= last };
        require(is_right, || format!("a cut of the steps up to {newest} covers {} of {last}", command.newest))
    }
}

impl Plan {
    /// The newer steps whose packs contain an object, and whether they are committed.
    fn steps_with(&self, object: ObjectId) -> Vec<(ObjectId, bool)> {
        let steps = self.newer.iter().filter(|(step, _)| step.located.contains(&object));
        steps.map(|(step, is_committed)| (step.head, *is_committed)).collect()
    }

    /// Whether a cut would leave some object only in the packs of steps that are not committed.
    fn is_unsafe(&self, planned: &CutCommand) -> bool {
        planned.located.iter().any(|(object, kept)| {
            let steps = self.steps_with(*object);
            kept.is_none() && !steps.is_empty() && steps.iter().all(|(_, is_committed)| !is_committed)
        })
    }

    /// Checks that an accepted cut leaves a valid location for each object that a remaining step contains.
    fn check_locations(&self, planned: &CutCommand, accepted: &CutCommand) -> Checked {
        require(planned.located.len() == accepted.located.len(), || "a cut changes other objects".into())?;
        planned.located.iter().zip(&accepted.located).try_for_each(|((object, kept), (same, location))| {
            let steps = self.steps_with(*object);
            let is_valid = match location {
                Some(step) => location == kept || steps.contains(&(*step, true)),
                None => kept.is_none() && steps.is_empty(),
            };
            require(object == same && is_valid, || {
                format!("a cut locates {object:?} in {location:?}, but it is in {kept:?} and {steps:?}")
            })
        })
    }
}

/// A cut as the planner makes it from a snapshot. Some objects of the deleted packs are also in a kept pack.
fn planned_cut(rng: &mut Rng, actor: &ActorKey, newest: u64) -> CutCommand {
    let mut located = Vec::new();
    for object in (0..OBJECTS).map(id) {
        if rng.chance(0.6) {
            located.push((object, rng.chance(0.3).then(|| id(KEPT))));
        }
    }
    located.sort_unstable();
    CutCommand {
        actor: actor.clone(),
        from: 1,
        steps: vec![id(u64::MAX)],
        oldest: id(KEPT),
        newest,
        time_unix_ms: 0,
        reason: CutReason::Retention,
        located,
        loose: Vec::new(),
        remainders: (None, None),
    }
}

fn id(number: u64) -> ObjectId {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&number.to_be_bytes());
    ObjectId::from_bytes(bytes)
}

#[cfg(test)]
mod tests {
    #[test]
    fn cuts_keep_the_objects_of_newer_steps() {
        for seed in 0..25 {
            assert_eq!(super::play(seed), Ok(()), "seed {seed}");
        }
    }
}
