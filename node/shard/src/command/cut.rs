//! The command that cuts the oldest steps from an actor's history.

use bytes::Bytes;
use gritmesh_runtime::Change;
use gritmesh_store::ObjectId;

use crate::disk_tables;
use crate::error::ShardStateError;
use crate::flat::{Reader, Write};
use crate::horizon::{CutReason, Horizon};
use crate::keys::{self, ActorKey};
use crate::loose_object;

/// Deletes the oldest steps of an actor, and objects that no kept step needs. This is a compare-and-set: nothing
/// changes unless the history still begins at step number `from` and ends at `newest` or earlier, and the head's
/// `remainder` equals `remainders.0`.
///
/// The command names every row that changes. So all replicas get the same rows, whatever is on their disks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CutCommand {
    /// The actor whose history is cut.
    pub actor: ActorKey,
    /// The number of the oldest step before the cut.
    pub from: u64,
    /// The deleted steps, oldest first. The list is empty if the command only deletes objects that did not fit into the
    /// commands of earlier cuts.
    pub steps: Vec<ObjectId>,
    /// The oldest step that stays.
    pub oldest: ObjectId,
    /// The number of the newest step that the plan has considered. If the actor has a newer step, the cut does nothing.
    pub newest: u64,
    /// When the cut was made.
    pub time_unix_ms: u64,
    /// Why the steps are deleted.
    pub reason: CutReason,
    /// The ids of the deleted steps' objects that have a location row, in ascending order. A location row
    /// names the pack that contains an object. Each id is paired with a kept step whose pack also contains
    /// the object, or with `None` if no kept pack does.
    pub located: Vec<(ObjectId, Option<ObjectId>)>,
    /// The loose objects that change. If `reason` is `Deletion`, the command deletes all other loose objects of the
    /// actor.
    pub loose: Vec<LooseEntry>,
    /// The head's `remainder` before and after this command. If a cut has more objects to delete than fit into one
    /// command, it stores the rest for later commands in a linked list of pages. `remainder` is the id of the first
    /// page.
    pub remainders: (Option<ObjectId>, Option<ObjectId>),
}

/// A change of a loose object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LooseEntry {
    /// The id of the object, which is also in the key of its row.
    pub id: ObjectId,
    /// How often the object occurs in the state after the oldest kept step. Zero means that the object is deleted.
    pub occurrences: u64,
    /// The row of the object, if this cut turns it into a loose object.
    pub row: Option<Bytes>,
}

impl CutCommand {
    /// The number of the oldest step after this cut.
    pub fn oldest_number(&self) -> u64 {
        self.from.saturating_add(self.steps.len() as u64)
    }

    /// The horizon after this cut: the record that stands for all steps that were cut. `None` if the command
    /// deletes no step, so the horizon stays.
    pub fn horizon(&self) -> Option<Horizon> {
        let previous = *self.steps.last()?;
        let (oldest, number) = (self.oldest, self.oldest_number());
        Some(Horizon { oldest, number, previous, time_unix_ms: self.time_unix_ms, reason: self.reason })
    }

    /// Updates the command for a step that the actor made while the leader planned the cut. The step precedes the
    /// command in the log. `committed` is the step's id, or `None` if the step may still be refused. The caller must
    /// add steps in order, the committed ones first.
    ///
    /// After the cut, the step's pack may be the only one that contains an object of the deleted packs. The object's
    /// location row must then name this step. If such a step may still be refused, the function returns false, and the
    /// leader must plan the cut again.
    pub fn add_newer(&mut self, number: u64, committed: Option<ObjectId>, located: &[ObjectId]) -> bool {
        let mut is_found = true;
        for id in located {
            if let Ok(at) = self.located.binary_search_by_key(id, |(deleted, _)| *deleted)
                && self.located[at].1.is_none()
            {
                self.located[at].1 = committed;
                is_found &= committed.is_some();
            }
        }
        if self.newest.checked_add(1) == Some(number) {
            self.newest = number;
        }
        is_found
    }

    /// The rows that change, apart from the head.
    pub(crate) fn rows(&self) -> Vec<Change> {
        let token = self.actor.token();
        let mut rows = Vec::with_capacity(2 * (self.steps.len() + self.loose.len()) + self.located.len() + 1);
        if self.reason == CutReason::Deletion {
            // The command contains every loose object that the actor still needs, so all stored ones are deleted first.
            // Even a history that was never cut may have some, from a repair or an interrupted transfer.
            let (from, to) = keys::loose_objects(token);
            rows.push(Change::DeleteRange { table: disk_tables::OBJECT, from, to });
        }
        for (number, id) in (self.from..).zip(&self.steps) {
            rows.push(Change::delete(disk_tables::OBJECT, keys::object(token, id)));
            rows.push(Change::delete(disk_tables::OBJECT, keys::indexed_step(token, number)));
        }
        for (id, step) in &self.located {
            let key = keys::object(token, id);
            rows.push(match step {
                Some(step) => Change::put(disk_tables::OBJECT, key, step.as_bytes().as_slice()),
                None => Change::delete(disk_tables::OBJECT, key),
            });
        }
        for LooseEntry { id, occurrences, row } in &self.loose {
            let key = keys::loose_object(token, id);
            match row {
                Some(row) => rows.push(Change::put(disk_tables::OBJECT, key, row.as_ref())),
                None if *occurrences == 0 => rows.push(Change::delete(disk_tables::OBJECT, key)),
                None => {}
            }
            // A separate row stores the number of occurrences. A new loose object needs that row only if it
            // occurs more than once.
            if row.is_none() || *occurrences > 1 {
                rows.push(loose_object::put_occurrences(token, id, *occurrences));
            }
        }
        rows
    }

    /// The size of the encoded command, or a little more.
    pub fn size_hint(&self) -> usize {
        let loose = self.loose.iter().map(|entry| 44 + entry.row.as_ref().map_or(0, Bytes::len));
        232 + self.actor.as_bytes().len()
            + 32 * self.steps.len()
            + 65 * self.located.len()
            + loose.sum::<usize>()
    }

    pub(super) fn write(&self, body: &mut Vec<u8>) {
        let count = |count: usize| u32::try_from(count).expect("an entry is smaller than a frame");
        body.short(self.actor.as_bytes());
        body.u64(self.from);
        body.extend_from_slice(self.oldest.as_bytes());
        body.u64(self.newest);
        body.u64(self.time_unix_ms);
        body.u8(self.reason as u8);
        body.u32(count(self.steps.len()));
        self.steps.iter().for_each(|id| body.extend_from_slice(id.as_bytes()));
        body.u32(count(self.located.len()));
        for (id, step) in &self.located {
            body.extend_from_slice(id.as_bytes());
            body.u8(u8::from(step.is_some()));
            step.iter().for_each(|step| body.extend_from_slice(step.as_bytes()));
        }
        body.u32(count(self.loose.len()));
        for entry in &self.loose {
            body.extend_from_slice(entry.id.as_bytes());
            body.u64(entry.occurrences);
            body.long(entry.row.as_deref().unwrap_or_default());
        }
        let (before, after) = self.remainders;
        if before.is_some() || after.is_some() {
            body.u8(u8::from(before.is_some()) | u8::from(after.is_some()) << 1);
            before.iter().chain(&after).for_each(|page| body.extend_from_slice(page.as_bytes()));
        }
    }

    pub(super) fn read(body: &mut Reader) -> Result<Self, ShardStateError> {
        let (actor, from, oldest) = (body.actor()?, body.u64()?, body.id()?);
        let (newest, time_unix_ms) = (body.u64()?, body.u64()?);
        let reason = CutReason::from_number(body.u8()?).ok_or_else(|| body.malformed())?;
        // The lengths of the lists need no check: if one is too large, the reader fails at the end of the body.
        let steps: Vec<ObjectId> = (0..body.u32()?).map(|_| body.id()).collect::<Result<_, _>>()?;
        let (mut located, mut loose) = (Vec::new(), Vec::new());
        for _ in 0..body.u32()? {
            located.push((body.id()?, if body.flag()? { Some(body.id()?) } else { None }));
        }
        for _ in 0..body.u32()? {
            let (id, occurrences, row) = (body.id()?, body.u64()?, body.long()?);
            let is_sound = row.is_empty() || loose_object::decode(actor.token(), &id, &row).is_some();
            if !is_sound || (occurrences == 0 && !row.is_empty()) {
                return Err(body.malformed());
            }
            loose.push(LooseEntry { id, occurrences, row: (!row.is_empty()).then_some(row) });
        }
        let pages = if body.is_empty() { 0 } else { body.u8()? };
        if pages > 3 || from == 0 || from.checked_add(steps.len() as u64).is_none() {
            return Err(body.malformed());
        }
        let mut page = |flag: u8| if pages & flag == 0 { Ok(None) } else { body.id().map(Some) };
        let remainders = (page(1)?, page(2)?);
        Ok(Self { actor, from, steps, oldest, newest, time_unix_ms, reason, located, loose, remainders })
    }
}
