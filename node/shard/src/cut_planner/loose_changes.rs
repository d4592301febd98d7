//! The loose objects that a cut adds and deletes.
//!
//! **Problem.** A step can make millions of objects unnecessary, for example when it empties a collection. One
//! command cannot name them all, and one search for them would need too much time and memory.
//!
//! **Design.** A command adds all objects that become loose, and deletes as many unnecessary objects as fit. The
//! cut lists the rest as [`RemovedPart`]s, each of which stands for an object with everything below it. Later
//! commands work through this list. The list is stored in *pages*, which are loose objects themselves, so replicas
//! copy, check and repair pages like any other object. The head names the first page, and each page names the next.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use gritmesh_runtime::{Reads, Token};
use gritmesh_store::{
    BlobReader, Object, ObjectId, ObjectKind, Objects, OccurrenceChanges, RemovedPart, StateRoots, blob_of,
    occurrence_changes,
};

use super::CutLimits;
use crate::command::LooseEntry;
use crate::error::ShardStateError;
use crate::flat::{Reader, Write};
use crate::keys::ActorKey;
use crate::loose_object;
use crate::objects::{DiskObjects, StepObjects};
use crate::rows::HeadRow;
use crate::step_index::IndexedStep;

/// Size of a loose object in the command, without its content.
const LOOSE_ENTRY_BYTES: usize = 44;
/// A page of removed parts is full at this size. Its last part may add 7 KiB, and the page must fit into one object.
const PAGE_BYTES: usize = 48 * 1024;

/// The changes of loose objects that the search has found so far.
#[derive(Debug)]
pub(super) struct LooseChanges {
    token: Token,
    /// Whether the history has loose objects from earlier cuts.
    has_loose: bool,
    changes: OccurrenceChanges,
    /// The rows of all objects that may become loose.
    rows: BTreeMap<ObjectId, Bytes>,
    /// The page of removed parts that the search reads next. An earlier cut stored this page.
    next_page: Option<ObjectId>,
    /// The search for unnecessary objects ends when `changes` has counts for this many objects.
    counted_max: usize,
}

/// The part of a [`CutCommand`](crate::CutCommand) that adds and deletes loose objects.
pub(super) struct LooseEntries {
    pub(super) entries: Vec<LooseEntry>,
    /// The id of the first page that lists the removed parts which later commands must delete.
    pub(super) remainder: Option<ObjectId>,
    /// The approximate size of the deleted objects.
    pub(super) bytes: u64,
}

impl LooseChanges {
    /// Finds the changes of a cut that keeps the last of `steps` as the oldest step and deletes the rest of `steps`. If
    /// `head` is `None`, the changes are computed as if the history had never been cut, and the command deletes all
    /// loose objects of earlier cuts. Returns `None` if the new loose objects need more than `room` bytes.
    pub(super) fn find(
        reads: &dyn Reads,
        actor: &ActorKey,
        head: Option<&HeadRow>,
        steps: &[IndexedStep],
        (room, limits): (usize, &CutLimits),
    ) -> Result<Option<Self>, ShardStateError> {
        let token = actor.token();
        let oldest = steps.last().expect("a history has a step");
        let after = StepObjects::read(reads, actor, &oldest.id)?;
        let horizon = head.and_then(|head| head.horizon);
        let before = horizon.map(|horizon| StepObjects::read(reads, actor, &horizon.oldest)).transpose()?;
        let nothing = StateRoots { objects: &after, core: None, inbox: None, outbox: None };
        // `before` is the oldest step that the previous cut kept. An object that is in `after` but not in `before` was
        // added by a later step, so it is in that step's pack.
        let later = steps.iter().skip(usize::from(before.is_some()));
        let new: BTreeSet<&ObjectId> = later.flat_map(|step| &step.located).collect();
        let changes = occurrence_changes(
            &before.as_ref().map_or(nothing, roots),
            &roots(&after),
            &|id| new.contains(id),
            room / LOOSE_ENTRY_BYTES,
        );
        let explain = |error| after.explain(error);
        let Some(changes) = changes.map_err(explain)? else { return Ok(None) };
        let (mut rows, mut left) = (BTreeMap::new(), room);
        // Decides which rows the command must carry. It can omit the objects that were loose before this cut, because
        // every replica has them. It must carry all other loose objects, even if their rows are already on this disk:
        // such a row may come from a repair or an interrupted transfer, and then the other replicas lack it.
        let is_lacking = |id: &ObjectId| before.is_none() || new.contains(id);
        for (id, (kind, change)) in &changes.counts {
            if *change <= 0 || !is_lacking(id) {
                continue;
            }
            let object = Object::new(*kind, after.read(id).map_err(|error| explain(error.into()))?);
            if object.id() != *id {
                return Err(ShardStateError::Damaged { token, id: *id, missing: false });
            }
            let row = loose_object::encode(token, &object);
            let Some(rest) = left.checked_sub(LOOSE_ENTRY_BYTES + row.len()) else { return Ok(None) };
            left = rest;
            rows.insert(*id, row);
        }
        Ok(Some(Self {
            token,
            has_loose: before.is_some(),
            // The `+ 1` is for a page of removed parts, which the search reads and deletes. The command must also be
            // able to delete at least one other object.
            counted_max: changes.counts.len() + 1 + limits.unneeded.max(1),
            changes,
            rows,
            next_page: head.and_then(|head| head.remainder),
        }))
    }

    /// Searches the next removed parts for unnecessary objects. Returns whether to continue.
    pub(super) fn search(&mut self, reads: &dyn Reads, limits: &CutLimits) -> Result<bool, ShardStateError> {
        let objects = DiskObjects::new(reads, self.token);
        for _ in 0..limits.searched_objects.max(1) {
            if self.changes.counts.len() >= self.counted_max {
                return Ok(false);
            }
            if self.changes.removed.is_empty() {
                let Some(page) = self.next_page else { return Ok(false) };
                (self.next_page, self.changes.removed) = read_page(&objects, page)?;
                self.changes.add(page, ObjectKind::Blob, -1);
            }
            self.changes.subtract_next(&objects).map_err(|error| objects.explain(error))?;
        }
        Ok(true)
    }

    /// The entries of the command. The parts that were not searched yet are written to new pages.
    pub(super) fn finish(mut self, reads: &dyn Reads) -> Result<LooseEntries, ShardStateError> {
        const MALFORMED: ShardStateError =
            ShardStateError::Malformed { what: "the number of occurrences of an object" };
        let mut remainder = self.next_page;
        for page in pages(&self.changes.removed, remainder) {
            remainder = Some(page.id());
            self.changes.add(page.id(), page.kind(), 1);
            self.rows.insert(page.id(), loose_object::encode(self.token, &page));
        }
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for (id, (_, change)) in self.changes.counts.into_iter().filter(|(_, (_, change))| *change != 0) {
            let (known, known_bytes) = match self.has_loose {
                true => loose_object::occurrences_and_bytes(reads, self.token, &id)?,
                false => (0, 0),
            };
            let occurrences = known.checked_add_signed(change).ok_or(MALFORMED)?;
            bytes += if occurrences == 0 { known_bytes } else { 0 };
            let row = if change > 0 { self.rows.remove(&id) } else { None };
            entries.push(LooseEntry { id, occurrences, row });
        }
        Ok(LooseEntries { entries, remainder, bytes })
    }
}

/// The roots of the state after a step.
fn roots<'a>(objects: &'a StepObjects<'_>) -> StateRoots<'a> {
    let step = objects.step();
    StateRoots { objects, core: Some(step.core()), inbox: step.inbox(), outbox: step.outbox() }
}

/// Encodes removed parts as a linked list of pages. The list is built backwards: the first page that is created links
/// to `next`, the rest of an older list, and each further page links to the page that was created before it.
fn pages(parts: &[RemovedPart], mut next: Option<ObjectId>) -> Vec<Object> {
    let (mut pages, mut parts) = (Vec::new(), parts.iter().peekable());
    while parts.peek().is_some() {
        let mut page = Vec::with_capacity(PAGE_BYTES);
        page.u8(u8::from(next.is_some()));
        next.iter().for_each(|next| page.extend_from_slice(next.as_bytes()));
        while page.len() < PAGE_BYTES
            && let Some(RemovedPart { id, kind, except }) = parts.next()
        {
            page.u8(*kind as u8);
            page.extend_from_slice(id.as_bytes());
            page.u16(except.len() as u16);
            except.iter().for_each(|at| page.u16(*at));
        }
        let (id, objects) = blob_of(&page);
        pages.extend(objects);
        next = Some(id);
    }
    pages
}

/// Reads a page: the id of the next one, and the removed parts.
fn read_page(
    objects: &DiskObjects<'_>,
    page: ObjectId,
) -> Result<(Option<ObjectId>, Vec<RemovedPart>), ShardStateError> {
    let bytes = BlobReader::open(objects, page).and_then(|page| page.read_all());
    let bytes = bytes.map_err(|error| objects.explain(error))?;
    let mut page = Reader::new(bytes.into(), "a list of objects that no step needs");
    let next = if page.flag()? { Some(ObjectId::from_bytes(page.array()?)) } else { None };
    let mut parts = Vec::new();
    while !page.is_empty() {
        let kind = ObjectKind::from_number(page.u8()?).ok_or_else(|| page.malformed())?;
        let id = ObjectId::from_bytes(page.array()?);
        let except = (0..page.u16()?).map(|_| page.u16()).collect::<Result<_, _>>()?;
        parts.push(RemovedPart { id, kind, except });
    }
    Ok((next, parts))
}

#[cfg(test)]
mod tests {
    use crate::disk_tables;
    use gritmesh_runtime::Change;
    use gritmesh_testkit::MemoryDisk;

    use super::*;
    use crate::keys;

    #[test]
    fn the_pages_of_a_long_list_name_each_other() {
        let part = |number: u16| RemovedPart {
            id: ObjectId::of(ObjectKind::Tree, &number.to_le_bytes()),
            kind: if number.is_multiple_of(2) { ObjectKind::Tree } else { ObjectKind::Mailbox },
            except: (0..number % 5).collect(),
        };
        let older = ObjectId::from_bytes([7; 32]);
        let parts: Vec<RemovedPart> = (0..5_000).map(part).collect();
        let pages = pages(&parts, Some(older));
        let (tables, token) = (MemoryDisk::default(), Token(7));
        for page in &pages {
            let row = loose_object::encode(token, page);
            tables.apply(&[Change::put(
                disk_tables::OBJECT,
                keys::loose_object(token, &page.id()),
                row.as_ref(),
            )]);
        }
        assert!(pages.len() > 1);
        let (mut next, mut read) = (pages.last().map(Object::id), Vec::new());
        while let Some(page) = next.filter(|page| *page != older) {
            let mut found;
            (next, found) = read_page(&DiskObjects::new(&tables, token), page).unwrap();
            found.append(&mut read);
            read = found;
        }
        assert_eq!((next, read), (Some(older), parts));
    }
}
