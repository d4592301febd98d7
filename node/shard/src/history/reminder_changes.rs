//! The reminders of one actor, and the changes that a step makes to them.

use std::collections::BTreeMap;

use bytes::Bytes;
use gritmesh_actor::{
    MisfirePolicy, REMINDER_ARGUMENTS_BYTES_MAX, REMINDERS_MAX, ReminderChange, ReminderInfo, RetriedFiring,
};
use gritmesh_runtime::{Failure, FailureCode, NAME_BYTES_MAX, Reads};
use gritmesh_store::ObjectId;

use crate::command::{REMINDER_CHANGES_MAX, ReminderEntry};
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::keys::ActorKey;
use crate::outside::row::MARK;
use crate::reminders::next_due;
use crate::rows::ReminderRow;

/// The actor's reminders by name.
pub(super) type ReminderRows = BTreeMap<String, ReminderRow>;

/// Reads an actor's own reminders from disk.
pub(super) fn load(reads: &dyn Reads, actor: &ActorKey) -> Result<ReminderRows, ShardStateError> {
    let (mut from, to) = actor.rows();
    let prefix = from.len();
    // Rows of messages from outside sort first. They are not the actor's own reminders, so the read skips
    // them.
    from.push(MARK as u8 + 1);
    let rows = reads.scan(disk_tables::REMINDER, &from..&to, REMINDERS_MAX)?;
    let named = |(key, row): (Vec<u8>, Vec<u8>)| {
        let name = String::from_utf8(key[prefix..].to_vec());
        let name = name.map_err(|_| ShardStateError::Malformed { what: "the name of a reminder" })?;
        Ok((name, ReminderRow::decode(row)?))
    };
    rows.into_iter().map(named).collect()
}

/// Describes reminders for handlers and tools.
pub(super) fn infos(reminders: &ReminderRows) -> Vec<ReminderInfo> {
    let info = |(name, row): (&String, &ReminderRow)| ReminderInfo {
        name: name.clone(),
        due_unix_ms: row.due_unix_ms,
        every_ms: row.every_ms,
        misfire: row.misfire,
        method: row.method.clone(),
    };
    reminders.iter().map(info).collect()
}

/// Whether a firing is still valid, because its reminder has not been removed or set again since. The stored reminder
/// must have the firing's due time, and must have been set by the step `set_by`. A `set_by` of zeros matches any step.
pub(super) fn is_due(reminders: &ReminderRows, name: &str, due_unix_ms: u64, set_by: &[u8; 32]) -> bool {
    reminders.get(name).is_some_and(|row| {
        let is_set_so = *set_by == [0; 32] || set_by == row.set_by.as_bytes();
        is_set_so && due_unix_ms == row.due_unix_ms
    })
}

/// The changes that a step makes to reminders.
#[derive(Debug, Default)]
pub(super) struct ChangedReminders {
    rows: BTreeMap<String, Option<ReminderRow>>,
    /// The row of the reminder that caused the step, as it was when it fired.
    fired: Option<ReminderRow>,
}

impl ChangedReminders {
    /// Moves the reminder that caused the step to its next time, or removes it if there is no next time.
    pub(super) fn reschedule(&mut self, reminders: &ReminderRows, name: &str, now_unix_ms: u64) {
        let Some(row) = reminders.get(name) else { return };
        let next = next_due(row, row.due_unix_ms, now_unix_ms);
        let moved = next.map(|due_unix_ms| ReminderRow { due_unix_ms, ..row.clone() });
        self.rows.insert(name.to_owned(), moved);
        self.fired = Some(row.clone());
    }

    /// Adds the changes that the handler requested, in order.
    pub(super) fn add_requested(&mut self, changes: Vec<ReminderChange>) -> Result<(), Failure> {
        for change in changes {
            match change {
                ReminderChange::Cancel { name } => self.rows.insert(name, None),
                ReminderChange::RetryFiring { name } => {
                    let Some(fired) = &self.fired else { continue };
                    let row = ReminderRow { every_ms: None, misfire: MisfirePolicy::Once, ..fired.clone() };
                    self.rows.insert(name, Some(row))
                }
                ReminderChange::Set { reminder, arguments } => {
                    let ReminderInfo { name, due_unix_ms, every_ms, misfire, method } = reminder;
                    check(&name, &method, every_ms, &arguments)?;
                    let set_by = ObjectId::from_bytes([0; 32]);
                    let arguments = Bytes::from(arguments);
                    let row = ReminderRow { due_unix_ms, every_ms, misfire, set_by, method, arguments };
                    self.rows.insert(name, Some(row))
                }
            };
        }
        let bad = |detail: String| Err(Failure::new(FailureCode::BadArguments, detail));
        // One change is reserved: the step may also delete a message from outside, which is stored as a reminder.
        let most = REMINDER_CHANGES_MAX - 1;
        if self.rows.len() > most {
            return bad(format!("a step changes at most {most} reminders"));
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Fails if the actor would have too many reminders.
    pub(super) fn check_count(&self, reminders: &ReminderRows) -> Result<(), Failure> {
        let new = self.rows.iter().filter(|(name, row)| row.is_some() && !reminders.contains_key(*name));
        let gone = self.rows.iter().filter(|(name, row)| row.is_none() && reminders.contains_key(*name));
        if reminders.len() + new.count() - gone.count() <= REMINDERS_MAX {
            return Ok(());
        }
        let detail = format!("an actor has at most {REMINDERS_MAX} reminders");
        Err(Failure::new(FailureCode::BadArguments, detail))
    }

    /// Applies the changes to `reminders`, and returns them for the step's command.
    pub(super) fn apply(self, step: ObjectId, reminders: &mut ReminderRows) -> Vec<ReminderEntry> {
        let mut entries = Vec::with_capacity(self.rows.len());
        for (name, row) in self.rows {
            let key = Bytes::copy_from_slice(name.as_bytes());
            // A refused firing can be retried by a separate reminder. The handler must see the retry as the
            // same invocation, so the retry's row keeps the `set_by` of the recurring reminder.
            let is_retry = RetriedFiring::read(&name).is_some();
            let row = row.map(|row| if is_retry { row } else { ReminderRow { set_by: step, ..row } });
            entries.push(ReminderEntry { name: key, row: row.as_ref().map(|row| row.encode().into()) });
            match row {
                Some(row) => reminders.insert(name, row),
                None => reminders.remove(&name),
            };
        }
        entries
    }
}

/// Checks a reminder that a handler sets. Stored rows are not checked: an older build may have set larger ones.
fn check(name: &str, method: &str, every_ms: Option<u64>, arguments: &[u8]) -> Result<(), Failure> {
    let fits = |text: &str| !text.is_empty() && text.len() <= NAME_BYTES_MAX;
    let detail = match (fits(name) && !name.starts_with(MARK), fits(method), every_ms) {
        (false, ..) => {
            format!("a reminder's name has 1 to {NAME_BYTES_MAX} bytes, of which the first is not zero")
        }
        (_, false, _) => format!("a reminder's method has 1 to {NAME_BYTES_MAX} bytes"),
        (.., Some(0)) => "a reminder cannot recur every 0 ms".to_owned(),
        _ if arguments.len() > REMINDER_ARGUMENTS_BYTES_MAX => {
            format!("a reminder's arguments have at most {REMINDER_ARGUMENTS_BYTES_MAX} bytes")
        }
        _ => return Ok(()),
    };
    Err(Failure::new(FailureCode::BadArguments, detail))
}
