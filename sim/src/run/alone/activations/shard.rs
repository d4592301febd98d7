//! The shard of the durable actors, in memory. It decides steps late, refuses some, and fails to read.

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_actor::{
    Collection, DedupResult, Draft, Entries, Flushed, InvocationSource, OnCommit, Outgoing, Persistence,
    ReminderInfo,
};
use gritmesh_runtime::{Failure, FailureCode};

use super::head::{Head, id};
use super::model::{Model, Pending, SharedModel, Step};
use super::script::{FAULT, pick};

pub(super) fn open(shared: &SharedModel, actor: usize) -> Result<Box<dyn Persistence>, Failure> {
    let model = &mut *shared.lock();
    let is_again = std::mem::replace(&mut model.actors[actor].life.has_opened, true);
    model.findings.require(!is_again, "a durable actor is loaded again without its node", &actor);
    if !model.leads {
        return Err(Failure::new(FailureCode::NotDelivered, FAULT));
    }
    model.fault(actor, 2.0)?;
    let known = &mut model.actors[actor];
    let head = Arc::clone(&known.committed);
    known.life.head = Some(Arc::clone(&head));
    Ok(Box::new(History { model: Arc::clone(shared), actor, life: known.life.number, head }))
}

/// Makes this node the leader again. Meanwhile, another leader has made a step of `actor`.
pub(super) fn lead(shared: &SharedModel, actor: usize) {
    let model = &mut *shared.lock();
    if !std::mem::replace(&mut model.leads, true) {
        model.versions += 1;
        Arc::make_mut(&mut model.actors[actor].committed).version = model.versions;
        model.calls.handle_commit(actor, model.versions, None);
    }
}

/// Commits or refuses the oldest pending step of an actor, or ends its oldest wait. Returns false if there is neither.
pub(super) fn decide(shared: &SharedModel, actor: usize) -> bool {
    let mut model = shared.lock();
    let Some(Pending { life, step, on_commit }) = model.actors[actor].pending.pop_front() else {
        return false;
    };
    let is_step = step.is_some();
    let result = outcome(&mut model, actor, life, step);
    if result.is_err() && is_step {
        model.actors[actor].broken.push(life);
    }
    if result.is_err() && model.actors[actor].life.number == life {
        model.actors[actor].life.is_disturbed = true;
        if is_step {
            model.handle_rollback(actor);
        }
    }
    drop(model);
    on_commit(result.map_err(|code| Failure::new(code, FAULT)));
    true
}

fn outcome(model: &mut Model, actor: usize, life: u64, step: Option<Step>) -> Result<(), FailureCode> {
    let fails = !model.leads || model.is_unlucky(2.0);
    let known = &mut model.actors[actor];
    if known.broken.contains(&life) || step.as_ref().is_some_and(|step| step.base != known.committed.version)
    {
        return Err(FailureCode::NotDelivered);
    }
    let Some(Step { head, run, sends, .. }) = step else {
        return if fails { Err(FailureCode::NotDelivered) } else { Ok(()) };
    };
    if fails && model.rng.chance(0.6) {
        let codes =
            [FailureCode::NotDelivered, FailureCode::Unknown, FailureCode::Overloaded, FailureCode::DiskFull];
        return Err(pick(&mut model.rng, &codes));
    }
    model.calls.handle_commit(actor, head.version, run);
    known.committed = head;
    model.outbox.extend(sends);
    if fails { Err(FailureCode::Unknown) } else { Ok(()) }
}

/// The stored data of an actor, as one activation sees it.
#[derive(Clone)]
struct History {
    model: SharedModel,
    actor: usize,
    life: u64,
    head: Arc<Head>,
}

impl Persistence for History {
    fn load(&self) -> Option<Arc<[u8]>> {
        self.head.fields.clone()
    }

    fn read(&self, field: &str) -> Result<Box<dyn Collection>, Failure> {
        let mut model = self.model.lock();
        model.fault(self.actor, 0.3)?;
        let root = self.head.roots.get(field).copied().flatten();
        let entries = root.map(|root| model.trees[&root].clone()).unwrap_or_default();
        Ok(Box::new(Tree { model: Arc::clone(&self.model), actor: self.actor, entries, is_changed: false }))
    }

    fn reminders(&self) -> Vec<ReminderInfo> {
        self.head.reminders.values().map(|reminder| reminder.info.clone()).collect()
    }

    fn snapshot(&self) -> Option<Box<dyn Persistence>> {
        Some(Box::new(self.clone()))
    }

    fn deduplicate(&mut self, origin: &InvocationSource) -> DedupResult {
        let result = self.head.deduplicate(origin);
        self.model.lock().handle_turn(self.actor, origin, result == DedupResult::Run);
        result
    }

    fn refusal(&mut self, _: &InvocationSource, _: &[Outgoing]) -> Option<Failure> {
        self.model.lock().fault(self.actor, 2.0).err()
    }

    fn why_no_letter(&mut self, _: &InvocationSource) -> Option<Failure> {
        self.model.lock().why_no_letter(self.actor)
    }

    fn commit(&mut self, draft: Option<Draft>, on_commit: OnCommit) {
        let mut model = self.model.lock();
        let step = draft.map(|draft| model.handle_step(self.actor, &self.head, draft));
        match &step {
            Some(step) => self.head = Arc::clone(&step.head),
            None => model.handle_no_step(self.actor),
        }
        let is_quick = model.rng.chance(if step.is_some() { 0.1 } else { 0.8 });
        let pending = &mut model.actors[self.actor].pending;
        let is_first = pending.is_empty();
        pending.push_back(Pending { life: self.life, step, on_commit });
        drop(model);
        if is_quick && is_first {
            decide(&self.model, self.actor);
        }
    }
}

struct Tree {
    model: SharedModel,
    actor: usize,
    entries: BTreeMap<Vec<u8>, Vec<u8>>,
    is_changed: bool,
}

impl Collection for Tree {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
        self.model.lock().fault(self.actor, 2.0)?;
        Ok(self.entries.get(key).cloned())
    }

    fn put(&mut self, key: &[u8], value: Vec<u8>) {
        self.entries.insert(key.to_vec(), value);
        self.is_changed = true;
    }

    fn remove(&mut self, key: &[u8]) {
        self.is_changed |= self.entries.remove(key).is_some();
    }

    fn len(&self) -> u64 {
        self.entries.len() as u64
    }

    fn range(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Entries, Failure> {
        self.model.lock().fault(self.actor, 0.5)?;
        let inside =
            self.entries.iter().filter(|(key, _)| from <= &key[..] && to.is_none_or(|to| &key[..] < to));
        Ok(inside.take(limit).map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn is_changed(&self) -> bool {
        self.is_changed
    }

    fn flush(&mut self) -> Result<Flushed, Failure> {
        let mut model = self.model.lock();
        model.fault(self.actor, 2.0)?;
        let root = id(model.trees.len() as u64);
        model.trees.insert(root, self.entries.clone());
        self.is_changed = false;
        Ok(Flushed { root: (!self.is_empty()).then_some(root), entries: self.len(), objects: Vec::new() })
    }
}
