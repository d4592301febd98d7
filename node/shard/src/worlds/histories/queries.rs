//! Queries: each reads a snapshot of an activation some time after it was taken, and then waits for its answer.

use std::cell::Cell;
use std::rc::Rc;

use gritmesh_actor::Persistence;
use gritmesh_runtime::{Failure, FailureCode, Rng};
use gritmesh_store::ObjectId;

use super::activation::{Activation, check_collection, check_reminders, check_state};
use super::leader::Leader;
use super::model::{ActorData, COLLECTIONS};
use crate::fixtures::{CommitResult, on_commit};
use crate::worlds::violation::{Checked, demand};

/// The step that a query reads.
struct ReadStep {
    actor: usize,
    id: Option<ObjectId>,
    /// Whether a step of its activation was refused.
    is_broken: Rc<Cell<bool>>,
}

#[derive(Default)]
pub(super) struct Queries {
    snapshots: Vec<(ReadStep, Box<dyn Persistence>, ActorData)>,
    waiting: Vec<(ReadStep, CommitResult)>,
}

impl Queries {
    pub(super) fn begin(&mut self, activation: &Activation) -> Checked {
        let snapshot = activation.history.snapshot().ok_or("a history has no snapshot")?;
        let is_broken = Rc::clone(&activation.is_broken);
        let step = ReadStep { actor: activation.actor, id: activation.newest, is_broken };
        self.snapshots.push((step, snapshot, activation.data.clone()));
        Ok(())
    }

    /// Reads one of the snapshots, and registers the callback that releases the query's answer.
    pub(super) fn read(&mut self, rng: &mut Rng, leader: &mut Leader) -> Checked {
        if self.snapshots.is_empty() {
            return Ok(());
        }
        let (step, mut snapshot, data) =
            self.snapshots.remove(rng.below(self.snapshots.len() as u64) as usize);
        check_state(&*snapshot, &data)?;
        check_reminders(&*snapshot, &data)?;
        // A snapshot may lose objects if its step was cut or refused. The query then fails, and can be repeated.
        let was_cut = step.id.is_some_and(|id| leader.written().histories[step.actor].was_cut(id));
        for (field, (name, _)) in COLLECTIONS.iter().enumerate() {
            let collection = snapshot.read(name).map_err(Into::into);
            let Err(wrong) = collection.and_then(|it| check_collection(rng, &*it, field, &data)) else {
                continue;
            };
            let is_outdated =
                wrong.downcast_ref::<Failure>().is_some_and(|it| it.code == FailureCode::NotDelivered);
            return if is_outdated && (was_cut || step.is_broken.get()) { Ok(()) } else { Err(wrong) };
        }
        let (on_commit, result) = on_commit();
        snapshot.commit(None, on_commit);
        leader.queue_observers();
        self.waiting.push((step, result));
        Ok(())
    }

    /// Checks the queries that got their answer since the last call.
    pub(super) fn check_answers(&mut self, leader: &Leader) -> Checked {
        for (step, result) in self.waiting.extract_if(.., |(_, result)| result.lock().is_some()) {
            if matches!(*result.lock(), Some(Ok(()))) {
                let steps = &leader.committed().histories[step.actor].steps;
                let is_committed = step.id.is_none_or(|id| steps.iter().any(|step| step.id == id));
                demand(is_committed, || "a query is answered from a step that is not committed".into())?;
            } else {
                demand(step.is_broken.get(), || "a query fails although no step was refused".into())?;
            }
        }
        Ok(())
    }

    pub(super) fn are_answered(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn drop_snapshots(&mut self) {
        self.snapshots.clear();
    }
}
