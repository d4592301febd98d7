//! One turn of an actor: a cause that may be a duplicate, some reads, and the changes of a step.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use gritmesh_actor::{
    DedupResult, Draft, InvocationSource, MisfirePolicy, Outgoing, ReminderChange, ReminderInfo,
};
use gritmesh_runtime::{Failure, FailureCode, Rng};
use gritmesh_store::ObjectId;
use gritmesh_testkit::pick;

use super::activation::{Activation, KEYS, check_collection, check_reminders, check_state};
use super::leader::Leader;
use super::model::{ACTORS, COLLECTIONS, Fill, Place, address, entry_key, key};
use super::values::{any_value, value};
use crate::disk_tables;
use crate::worlds::violation::{Checked, demand, same};
use crate::{DeadLetterRow, IdempotencyRow, ReminderRow, StepCommand, keys, replay_key};

const REMINDERS: [&str; 2] = ["r", "r2"];

/// Runs a turn and returns its step. Returns `None` if the call, message or firing must not run, for example because it
/// is a duplicate. With `is_failing`, most turns make or replay a dead letter.
pub(super) fn run(
    rng: &mut Rng,
    activation: &mut Activation,
    leader: &mut Leader,
    is_failing: bool,
) -> Checked<Option<Box<StepCommand>>> {
    check_state(&*activation.history, &activation.data)?;
    if rng.chance(0.1) {
        check_reminders(&*activation.history, &activation.data)?;
    }
    let draft = Draft::new("turn".into(), InvocationSource::Call);
    let mut turn = ModelTurn { rng, activation, leader, draft, rows: Vec::new(), reminders: BTreeSet::new() };
    let letter_chance = if is_failing { 0.9 } else { 0.3 };
    let runs = match turn.rng.below(if is_failing { 6 } else { 10 }) {
        0..3 => turn.keyed_call(letter_chance)?,
        3..6 => turn.message(letter_chance)?,
        6 => turn.firing()?,
        _ => true,
    };
    if !runs {
        return Ok(None);
    }
    turn.change_data()?;
    turn.send();
    turn.change_reminder();
    let ModelTurn { draft, mut rows, reminders, .. } = turn;
    let places: Vec<_> = reminders.into_iter().map(|name| (name, activation.reminder_place(name))).collect();
    let step = activation.propose(draft, leader, |id, data| {
        for (name, place) in places {
            let row = data.reminders.get_mut(name).map(|row| {
                row.set_by = id;
                row.encode().into()
            });
            rows.push((place, row));
        }
        rows
    });
    step.map(Some)
}

/// A turn that makes the same changes to its draft and to the model of its actor.
struct ModelTurn<'a> {
    rng: &'a mut Rng,
    activation: &'a mut Activation,
    leader: &'a Leader,
    draft: Draft,
    rows: Vec<(Place, Option<Bytes>)>,
    /// The reminders that the step changes. Their rows need the id of the step.
    reminders: BTreeSet<&'static str>,
}

impl ModelTurn<'_> {
    fn deduplicate(&mut self, origin: InvocationSource) -> DedupResult {
        self.draft.origin = origin;
        self.activation.history.deduplicate(&self.draft.origin)
    }

    /// A call with an idempotency key, which may replay a dead letter. Returns whether it runs.
    fn keyed_call(&mut self, letter_chance: f64) -> Checked<bool> {
        let actor = self.activation.actor;
        let mut letters = self.leader.written().letters(actor);
        self.rng.shuffle(&mut letters);
        let letter = letters.pop().filter(|_| self.rng.chance(letter_chance)).cloned();
        // Most replays have a new key, and other calls often repeat one. Long keys are stored as hashes.
        let own = self.rng.below(if letter.is_some() { 50 } else { 5 }).to_string();
        let own = own.repeat(pick(self.rng, &[1, 200]));
        let place =
            (disk_tables::IDEMPOTENCY_RECORD, key(actor).with(&keys::idempotency_suffix(own.as_bytes())));
        let key = match &letter {
            Some(letter) => {
                let (_, sender, sequence) = keys::read_dead_letter(&letter.clone().into())?;
                replay_key(Some(&sender.address()?), sequence, &own)
            }
            None => own,
        };
        let letter = letter.map(|letter| (disk_tables::DEAD_LETTER, letter));
        let request = pick(self.rng, &[None, Some([1; 16]), Some([1; 16]), Some([2; 16])]);
        let verdict = self.deduplicate(InvocationSource::Keyed { key: key.as_bytes().into(), request });
        // An answer that has expired may still be in the memory of the activation that gave it.
        let remembered = self.activation.rows.get(&place).and_then(|(_, row)| row.clone());
        let is_cached = verdict != DedupResult::Run && !is_gone(&verdict);
        if let Some(row) =
            self.activation.row(&place, self.leader).or_else(|| remembered.filter(|_| is_cached))
        {
            let first = IdempotencyRow::decode(row)?;
            let is_other_call = first.request.zip(request).is_some_and(|(first, request)| first != request);
            let is_first_answer = verdict == DedupResult::CachedReply(first.answer);
            demand(is_cached && is_first_answer != is_other_call, || {
                format!("a repeated call gets {verdict:?}")
            })?;
            return Ok(false);
        }
        if letter.as_ref().is_some_and(|letter| self.activation.row(letter, self.leader).is_none()) {
            return demand(is_gone(&verdict), || format!("a second replay gets {verdict:?}")).map(|()| false);
        }
        same("the verdict about a new call", verdict, DedupResult::Run)?;
        let time_unix_ms = self.leader.now_unix_ms();
        let answer =
            if self.rng.chance(0.8) { Ok(time_unix_ms.to_le_bytes().to_vec()) } else { Err(refusal()) };
        self.rows.extend(letter.filter(|_| answer.is_ok()).map(|letter| (letter, None)));
        self.draft.answer = Some(answer.clone());
        self.rows.push((place, Some(IdempotencyRow { time_unix_ms, request, answer }.encode().into())));
        Ok(true)
    }

    /// A message that is a duplicate, in order or too early, and may become a dead letter. Returns whether it runs.
    fn message(&mut self, letter_chance: f64) -> Checked<bool> {
        let (actor, peer) = (self.activation.actor, self.rng.below(ACTORS as u64) as usize);
        let last = self.activation.data.received[peer];
        let sequence = (last + pick(self.rng, &[0, 1, 1, 1, 1, 2])).max(1);
        // The actor does not wait for messages that the sender no longer has.
        let held_from = pick(self.rng, &[1, 1, sequence]);
        let (from, id, arguments) = (address(peer), [sequence as u8; 32], value(self.rng).bytes());
        let sent = Some(Arc::from(arguments.as_slice()));
        let origin = InvocationSource::Message {
            from,
            sequence,
            id,
            refusals: 0,
            held_from,
            log_index: 0,
            arguments: sent,
        };
        let expected = match sequence {
            _ if sequence <= last => DedupResult::Duplicate,
            _ if sequence == last + 1 || sequence == held_from => DedupResult::Run,
            _ => DedupResult::OutOfOrder,
        };
        same("the verdict about a message", &self.deduplicate(origin), &expected)?;
        if expected != DedupResult::Run {
            return Ok(false);
        }
        if self.rng.chance(letter_chance) {
            if !self.has_room_for_letter()? {
                return Ok(false);
            }
            let (id, time_unix_ms, method) =
                (ObjectId::from_bytes(id), self.leader.now_unix_ms(), "turn".into());
            let arguments = Some(arguments.into());
            let row =
                DeadLetterRow { id, time_unix_ms, method, failure: refusal(), arguments, reminder: None };
            let place = (disk_tables::DEAD_LETTER, keys::dead_letter(&key(actor), &key(peer), sequence));
            self.rows.push((place, Some(row.encode().into())));
            self.draft.dead_letter = Some(refusal());
            self.activation.letters.0 += 1;
        }
        self.activation.data.received[peer] = sequence;
        Ok(true)
    }

    /// Asks the history whether it has room for another dead letter, and checks the answer. The history may still
    /// count deleted letters, but it must count all existing letters.
    fn has_room_for_letter(&mut self) -> Checked<bool> {
        let has_room = self.activation.history.why_no_letter(&self.draft.origin).is_none();
        let Self { activation, leader, .. } = self;
        let written = leader.written().letters(activation.actor).into_iter();
        let own = activation.rows.keys().filter(|(table, _)| *table == disk_tables::DEAD_LETTER).cloned();
        let places: BTreeSet<Place> =
            written.map(|key| (disk_tables::DEAD_LETTER, key.clone())).chain(own).collect();
        let letters = places.iter().filter(|place| activation.row(place, leader).is_some()).count();
        let (ever, limit) = activation.letters;
        let is_right = if has_room { letters < limit } else { ever >= limit };
        demand(is_right, || {
            format!("with {letters} of {limit} letters, the room for another is {has_room}")
        })?;
        Ok(has_room)
    }

    /// A firing of a reminder, perhaps an outdated one. Returns whether it runs.
    fn firing(&mut self) -> Checked<bool> {
        let name = pick(self.rng, &REMINDERS);
        let row = self.activation.data.reminders.get(name).cloned();
        let (due, set_by) =
            row.as_ref().map_or((1, [1; 32]), |row| (row.due_unix_ms, *row.set_by.as_bytes()));
        let fired = pick(self.rng, &[(due, set_by), (due, set_by), (due + 1, set_by), (due, [2; 32])]);
        let (due_unix_ms, skip) = (fired.0, false);
        let origin =
            InvocationSource::Reminder { name: name.into(), due_unix_ms, set_by: fired.1, skip, refusals: 0 };
        let row = row.filter(|_| fired == (due, set_by));
        let expected = if row.is_some() { DedupResult::Run } else { DedupResult::Duplicate };
        same("the verdict about a firing", self.deduplicate(origin), expected)?;
        let Some(row) = row else { return Ok(false) };
        self.set_reminder(name, row.every_ms.map(|every| ReminderRow { due_unix_ms: due + every, ..row }));
        Ok(true)
    }

    fn set_reminder(&mut self, name: &'static str, row: Option<ReminderRow>) {
        self.reminders.insert(name);
        match row {
            Some(row) => self.activation.data.reminders.insert(name.into(), row),
            None => self.activation.data.reminders.remove(name),
        };
    }

    fn change_reminder(&mut self) {
        let name = pick(self.rng, &REMINDERS);
        match self.rng.below(12) {
            0 => {
                self.draft.reminders.push(ReminderChange::Cancel { name: name.into() });
                self.set_reminder(name, None);
            }
            1..4 => {
                let (due_unix_ms, every_ms) = (self.rng.below(3), pick(self.rng, &[None, Some(7)]));
                let (misfire, method, arguments) =
                    (MisfirePolicy::CatchUp, "ring", vec![self.rng.below(9) as u8]);
                let reminder =
                    ReminderInfo { name: name.into(), due_unix_ms, every_ms, misfire, method: method.into() };
                self.draft.reminders.push(ReminderChange::Set { reminder, arguments: arguments.clone() });
                let (set_by, method, arguments) =
                    (ObjectId::from_bytes([0; 32]), method.into(), arguments.into());
                self.set_reminder(
                    name,
                    Some(ReminderRow { due_unix_ms, every_ms, misfire, set_by, method, arguments }),
                );
            }
            _ => {}
        }
    }

    fn send(&mut self) {
        let actor = self.activation.actor;
        for _ in 0..pick(self.rng, &[0, 0, 0, 1, 3]) {
            let (peer, durable) = (self.rng.below(ACTORS as u64) as usize, self.rng.chance(0.9));
            let arguments = if self.rng.chance(0.2) { any_value(self.rng).bytes() } else { vec![peer as u8] };
            if durable {
                self.activation.data.sent[peer] += 1;
                let key = keys::outbox(&key(actor), &key(peer), self.activation.data.sent[peer]);
                self.rows.push(((disk_tables::OUTBOX, key), Some(arguments.clone().into())));
            }
            let (from, to) = (address(actor), address(peer));
            self.draft.sends.push(Outgoing { from, to, method: "pay".into(), arguments, durable });
        }
    }

    /// Deletes the actor or changes its collections, and perhaps sets its state.
    fn change_data(&mut self) -> Checked {
        self.draft.deletes = self.rng.chance(0.03);
        if self.draft.deletes {
            let Activation { data, collections, .. } = &mut *self.activation;
            (data.state, data.collections, *collections) = Default::default();
        }
        for field in 0..COLLECTIONS.len() {
            if !self.draft.deletes && self.rng.chance(0.3) {
                self.change_collection(field)?;
            }
        }
        if self.rng.chance(0.5) {
            self.activation.data.state = Some(any_value(self.rng));
            self.draft.state = self.activation.data.state.map(Fill::bytes);
        }
        Ok(())
    }

    fn change_collection(&mut self, field: usize) -> Checked {
        let (Self { rng, activation, .. }, name) = (&mut *self, COLLECTIONS[field].0);
        let open = activation.collections[field].take().filter(|_| rng.chance(0.7));
        let mut collection = open.map_or_else(|| activation.history.read(name), Ok)?;
        let (at, fill) = (rng.below(KEYS) as u8, value(rng));
        let (keys, puts) = match rng.below(10) {
            0 => (0..KEYS as u8, false),
            1 => (0..at, false),
            2 => (0..pick(rng, &[8, KEYS as u8]), true),
            3..6 => (at..at + 1, false),
            _ => (at..at + 1, true),
        };
        let is_varied = rng.chance(0.5);
        for at in keys {
            let entries = &mut activation.data.collections[field];
            if puts {
                let fill = Fill { byte: if is_varied { at } else { fill.byte }, ..fill };
                collection.put(&entry_key(field, at), fill.bytes());
                entries.insert(at, fill);
            } else {
                collection.remove(&entry_key(field, at));
                entries.remove(&at);
            }
        }
        check_collection(rng, &*collection, field, &activation.data)?;
        let flushed = collection.flush()?;
        same("the flushed entries", flushed.entries, activation.data.collections[field].len() as u64)?;
        activation.collections[field] = Some(collection);
        self.draft.collections.push((name, flushed));
        Ok(())
    }
}

fn refusal() -> Failure {
    Failure::new(FailureCode::ActorError, "no")
}

/// Whether a replay is refused because its letter no longer exists.
fn is_gone(verdict: &DedupResult) -> bool {
    matches!(verdict, DedupResult::CachedReply(Err(failure)) if failure.code == FailureCode::NotFound)
}
