//! Checks that the table Object has exactly the rows that the kept steps of an actor need.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::{Reads, Token};
use gritmesh_store::{ObjectId, Pack, StateRoots, occurrence_changes};

use crate::disk_tables;
use crate::keys::{self, ActorKey, ID_BYTES, TOKEN_BYTES};
use crate::loose_object;
use crate::objects::StepObjects;
use crate::state::read_head;
use crate::step_index::indexed_steps;
use crate::worlds::violation::{Checked, demand, same};

fn rows_of(reads: &dyn Reads, token: Token) -> Checked<BTreeMap<Vec<u8>, Vec<u8>>> {
    let range = keys::token_range(token, token);
    Ok(reads.scan(disk_tables::OBJECT, &range.start..&range.end, usize::MAX)?.into_iter().collect())
}

/// The step that a pack belongs to, or that a location row names. `None` for other rows.
pub(super) fn step_of(key: &[u8], row: &[u8]) -> Option<ObjectId> {
    let id: [u8; ID_BYTES] = key.get(TOKEN_BYTES..)?.try_into().ok()?;
    Some(ObjectId::from_bytes(row.try_into().unwrap_or(id)))
}

/// The packs that the index of the history does not name.
pub(crate) fn stray_packs(reads: &dyn Reads, token: Token) -> Checked<BTreeSet<ObjectId>> {
    let rows = rows_of(reads, token)?;
    let packs = rows.iter().filter(|(_, row)| row.len() != ID_BYTES);
    let mut packs: BTreeSet<_> = packs.filter_map(|(key, row)| step_of(key, row)).collect();
    for step in indexed_steps(reads, token, 0, usize::MAX)? {
        packs.remove(&step.id);
    }
    Ok(packs)
}

/// Checks the rows of an actor. The packs of `strays` and their location rows may exist, too.
pub(crate) fn check_object_rows(reads: &dyn Reads, actor: &ActorKey, strays: &BTreeSet<ObjectId>) -> Checked {
    let (token, head) = (actor.token(), read_head(actor, reads)?);
    let (rows, mut needed) = (rows_of(reads, token)?, BTreeSet::new());
    let steps = indexed_steps(reads, token, 0, usize::MAX)?;
    let numbers = head.iter().flat_map(|head| head.oldest()..=head.number).collect();
    same("the index", steps.iter().map(|step| step.number).collect::<Vec<_>>(), numbers)?;
    for step in steps {
        needed.insert(keys::indexed_step(token, step.number));
        needed.extend(step.located.iter().chain([&step.id]).map(|id| keys::object(token, id)));
    }
    // Until the last command of a cut, objects that no step needs still exist and add to the occurrence counts.
    let is_partly_cut = head.is_some_and(|head| head.remainder.is_some());
    if let Some(horizon) = head.and_then(|head| head.horizon) {
        let oldest = StepObjects::read(reads, actor, &horizon.oldest)?;
        let step = oldest.step();
        let nothing = StateRoots { objects: &oldest, core: None, inbox: None, outbox: None };
        let all =
            StateRoots { core: Some(step.core()), inbox: step.inbox(), outbox: step.outbox(), ..nothing };
        let changes = occurrence_changes(&nothing, &all, &|_| true, usize::MAX)?;
        for (id, (_, count)) in changes.ok_or("the search has no limit")?.counts {
            let (found, count) = (loose_object::occurrences(reads, token, &id)?, count as u64);
            demand(found == count || (is_partly_cut && found > count), || {
                format!("the loose object {id:?} occurs {count} times, but its rows say {found}")
            })?;
            needed.insert(keys::loose_object(token, &id));
            needed.extend((count > 1).then(|| keys::occurrences(token, &id)));
        }
    }
    same("a missing row of the table Object", needed.iter().find(|key| !rows.contains_key(*key)), None)?;
    let (first_loose, mut packs) = (keys::indexed_step(token, u64::MAX), BTreeMap::new());
    for (key, row) in &rows {
        let step = step_of(key, row);
        let may_stay =
            step.is_some_and(|step| strays.contains(&step)) || (is_partly_cut && *key > first_loose);
        demand(may_stay || needed.contains(key), || {
            format!("no step of {actor:?} needs the row of {} bytes at {key:02x?}", row.len())
        })?;
        if let Some(step) = step.filter(|_| row.len() == ID_BYTES) {
            let pack = rows.get(&keys::object(token, &step)).ok_or("a location row names a missing pack")?;
            if let Entry::Vacant(unopened) = packs.entry(step) {
                let pack = Pack::open(pack.as_slice(), false)?;
                unopened
                    .insert(pack.iter().map(|entry| keys::object(token, &entry.id())).collect::<Vec<_>>());
            }
            demand(packs[&step].contains(key), || "a location row names a pack without its object".into())?;
        }
    }
    Ok(())
}
