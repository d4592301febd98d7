//! An actor in memory: its history, and the model of what the history must return.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use gritmesh_actor::{Collection, Draft, InvocationSource, Persistence};
use gritmesh_runtime::Rng;
use gritmesh_store::ObjectId;
use gritmesh_testkit::pick;

use super::leader::{Leader, ProposedStep};
use super::model::{ActorData, Fill, ModelStep, Place, address, entry_key, key};
use crate::disk_tables;
use crate::fixtures::on_commit;
use crate::worlds::violation::{Checked, demand, same};
use crate::{ActorKey, Command, Histories, HistoryLimits, ReminderRow, StepCommand, keys};

/// Collections have keys below this number.
pub(super) const KEYS: u64 = 20;

pub(super) struct Activation {
    pub(super) actor: usize,
    pub(super) history: Box<dyn Persistence>,
    /// The collections that stay open from one turn to the next.
    pub(super) collections: [Option<Box<dyn Collection>>; 2],
    /// The newest step, committed or not, with its number and its data.
    pub(super) newest: Option<ObjectId>,
    pub(super) number: usize,
    pub(super) data: ActorData,
    /// Whether the newest step has values. During a turn, `data` already has the changes of the next step.
    has_values: bool,
    /// Whether the history knows that the newest step has deleted the actor.
    is_deleted: bool,
    /// The rows that this activation has written or deleted, each with the number of its step.
    pub(super) rows: BTreeMap<Place, (usize, Option<Bytes>)>,
    /// The number of dead letters at load time plus those that this activation has made, and the limit of letters.
    pub(super) letters: (usize, usize),
    pub(super) is_broken: Rc<Cell<bool>>,
}

impl Activation {
    /// Loads an actor from the leader's disk.
    pub(super) fn open(actor: usize, leader: &Leader, limits: HistoryLimits) -> Checked<Self> {
        let histories = Histories::new(leader.store.replica.tables.clone(), leader.node.clone(), limits);
        let (address, steps) = (address(actor), &leader.written().histories[actor].steps);
        Ok(Self {
            actor,
            history: histories.open(&address)?,
            collections: [None, None],
            newest: steps.last().map(|step| step.id),
            number: steps.len(),
            data: steps.last().map(|step| step.data.clone()).unwrap_or_default(),
            has_values: steps.last().is_some_and(|step| step.data.has_values()),
            // At the first format level, a head does not record that the actor's first step is a deletion.
            is_deleted: steps.len() > 1 && steps.last().is_some_and(|step| step.deletes),
            rows: BTreeMap::new(),
            letters: (leader.written().letters(actor).len(), limits.letters),
            is_broken: Rc::default(),
        })
    }

    /// Lets a second activation propose a step, while steps of the first are in flight. Only one may win.
    pub(super) fn rival(actor: usize, leader: &mut Leader) -> Checked {
        if !leader.is_settled(actor) {
            let draft = Draft::new("rival".into(), InvocationSource::Call);
            Self::open(actor, leader, HistoryLimits::PRODUCTION)?
                .propose(draft, leader, |_, _| Vec::new())?;
        }
        Ok(())
    }

    /// Makes a step. The callback `rows` gets the step's id, completes the model's data, and returns the step's rows.
    pub(super) fn propose(
        &mut self,
        draft: Draft,
        leader: &mut Leader,
        rows: impl FnOnce(ObjectId, &mut ActorData) -> Vec<(Place, Option<Bytes>)>,
    ) -> Checked<Box<StepCommand>> {
        let (deletes, (on_commit, result)) = (draft.deletes || self.stays_deleted(&draft), on_commit());
        let volatile = draft.sends.iter().filter(|sent| !sent.durable).count();
        let caused_by = match &draft.origin {
            InvocationSource::Message { from, .. } if !draft.sends.is_empty() => Some(ActorKey::of(from)),
            _ => None,
        };
        self.history.commit(Some(draft), on_commit);
        same("the result of a step before its commit", result.lock().clone(), None)?;
        let proposal = leader.node.queue.lock().pop().ok_or("a step is not proposed")?;
        let Command::Step(step) = proposal.command.clone() else {
            return Err("a proposal is no step".into());
        };
        same("whether the step deletes the actor", step.deletes, deletes)?;
        same("whether a full disk accepts the step", proposal.frees_space, deletes && self.has_values)?;
        same("the cause of the messages", &proposal.caused_by, &caused_by)?;
        same("the messages to volatile actors", proposal.volatile.len(), volatile)?;
        self.has_values = self.data.has_values();
        self.is_deleted = deletes;
        let rows = rows(step.head, &mut self.data);
        self.number += 1;
        self.rows.extend(rows.iter().map(|(place, row)| (place.clone(), (self.number, row.clone()))));
        let (id, previous, data) = (step.head, self.newest.replace(step.head), self.data.clone());
        let model =
            Rc::new(ModelStep { id, previous, time_unix_ms: leader.now_unix_ms(), deletes, data, rows });
        let proposed =
            ProposedStep { model, on_commit: proposal.on_commit, is_broken: Rc::clone(&self.is_broken) };
        leader.propose(self.actor, proposal.command, Some(proposed));
        Ok(step)
    }

    /// Whether a deleted actor refuses a call or message, and does nothing else.
    fn stays_deleted(&self, draft: &Draft) -> bool {
        let is_refusal = draft.dead_letter.is_some() || matches!(draft.answer, Some(Err(_)));
        let rest = Draft { dead_letter: None, ..draft.clone() };
        self.is_deleted && !self.has_values && is_refusal && rest.is_empty()
    }

    /// Checks that the history makes no step after a refused one.
    pub(super) fn check_stopped(mut self, leader: &Leader) -> Checked {
        let (on_commit, result) = on_commit();
        self.history.commit(Some(Draft::new("late".into(), InvocationSource::Call)), on_commit);
        let is_stopped = matches!(*result.lock(), Some(Err(_))) && leader.node.queue.lock().is_empty();
        demand(is_stopped, || "a step builds on a refused one".into())
    }

    /// A row as the actor must see it: its own steps count before they are on disk.
    pub(super) fn row(&self, place: &Place, leader: &Leader) -> Option<Bytes> {
        match self.rows.get(place) {
            Some((step, row)) if *step > leader.written().histories[self.actor].steps.len() => row.clone(),
            _ => leader.written().rows.get(place).cloned(),
        }
    }

    pub(super) fn reminder_place(&self, name: &str) -> Place {
        (disk_tables::REMINDER, keys::reminder(&key(self.actor), name))
    }
}

pub(super) fn check_state(history: &dyn Persistence, data: &ActorData) -> Checked {
    same("the state", history.load().as_deref(), data.state.map(Fill::bytes).as_deref())
}

pub(super) fn check_reminders(history: &dyn Persistence, data: &ActorData) -> Checked {
    let found: Vec<_> =
        history.reminders().into_iter().map(|it| (it.name, it.due_unix_ms, it.every_ms)).collect();
    let expected = |(name, row): (&String, &ReminderRow)| (name.clone(), row.due_unix_ms, row.every_ms);
    same("the reminders", found, data.reminders.iter().map(expected).collect())
}

/// Reads an entry, a range, a page of keys and the length of a collection.
pub(super) fn check_collection(
    rng: &mut Rng,
    collection: &dyn Collection,
    field: usize,
    data: &ActorData,
) -> Checked {
    let [at, from, to] = [(); 3].map(|()| rng.below(KEYS) as u8);
    let entries = &data.collections[field];
    same("an entry", collection.get(&entry_key(field, at))?, entries.get(&at).map(|value| value.bytes()))?;
    let (to, limit) = (rng.chance(0.5).then(|| entry_key(field, to)), pick(rng, &[0, 1, 3, usize::MAX]));
    let expected = data.entries(field, from).take_while(|(key, _)| to.as_ref().is_none_or(|to| key < to));
    let found = collection.range(&entry_key(field, from), to.as_deref(), limit)?;
    same("a range", found, expected.take(limit).collect())?;
    let keys = entries.range(from..).take(limit).map(|(at, _)| entry_key(field, *at));
    same("a page of keys", collection.keys(&entry_key(field, from), limit)?, keys.collect())?;
    // A later page starts directly after the last key of the previous one, where no entry is.
    let after = [entry_key(field, at), vec![0]].concat();
    let keys = entries.range(at + 1..).take(limit).map(|(at, _)| entry_key(field, *at));
    same("a later page of keys", collection.keys(&after, limit)?, keys.collect())?;
    // `len` cannot return an error for a missing object, so the length is compared last.
    same("the length of a collection", collection.len(), entries.len() as u64)
}
