//! The rows that a committed step writes beside its head.

use gritmesh_runtime::Change;

use crate::command::{ReminderEntry, StepCommand};
use crate::disk_tables;
use crate::keys::{self, ActorKey};
use crate::step_index::{IndexedStep, location_rows};

/// Adds the rows for the objects and the outputs of a step to `changes`. The step's pack is already on disk.
pub(super) fn outputs(step: &StepCommand, changes: &mut Vec<Change>) {
    let actor = &step.actor;
    let indexed = IndexedStep {
        number: step.number,
        time_unix_ms: step.time_unix_ms,
        id: step.head,
        located: step.located.clone(),
    };
    changes.push(indexed.row(actor.token()));
    // Most steps have no such rows, and then need not allocate the value that the rows share.
    if !indexed.located.is_empty() {
        changes.extend(location_rows(actor.token(), &step.head, indexed.located));
    }
    for sent in &step.outbox {
        let key = keys::outbox(actor, &sent.receiver, sent.sequence);
        changes.push(Change::put(disk_tables::OUTBOX, key, sent.row.as_ref()));
    }
    changes.extend(step.reminders.iter().map(|entry| reminder(actor, entry)));
    if let Some((key, row)) = &step.answer {
        changes.push(Change::put(disk_tables::IDEMPOTENCY_RECORD, actor.with(key), row.as_ref()));
    }
    if let Some(letter) = &step.dead_letter {
        let key = keys::dead_letter(actor, &letter.sender, letter.sequence);
        changes.push(match &letter.row {
            Some(row) => Change::put(disk_tables::DEAD_LETTER, key, row.as_ref()),
            None => Change::delete(disk_tables::DEAD_LETTER, key),
        });
    }
}

pub(super) fn reminder(actor: &ActorKey, entry: &ReminderEntry) -> Change {
    let key = actor.with(&entry.name);
    match &entry.row {
        Some(row) => Change::put(disk_tables::REMINDER, key, row.as_ref()),
        None => Change::delete(disk_tables::REMINDER, key),
    }
}
