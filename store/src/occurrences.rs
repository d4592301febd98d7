//! Counts how often each object occurs in the state of an actor.
//!
//! **Problem.** An object can be deleted when no stored state contains it any more. A comparison of two
//! states shows where an object has disappeared. But equal content is stored as one object, so the state may
//! still contain the object at another place, for example as the value of another key. And a step can remove
//! millions of objects, for example when it empties a collection.
//!
//! **Design.** [`occurrence_changes`] computes how the number of occurrences of each object changes from one state to
//! another. An object whose number of occurrences falls to 0 is no longer in the state. The function reads only the
//! objects that are new, and a few next to them. If a whole subtree has disappeared, it returns the subtree unread.
//! [`OccurrenceChanges::subtract_next`] then counts the objects of these subtrees, one by one.

use std::collections::BTreeMap;

use crate::chunks;
use crate::error::GritError;
use crate::id::{ObjectId, ObjectKind};
use crate::map::{self, Difference, MapKind, SortedMap, Value};
use crate::objects::Objects;

/// The state of an actor after a step: the roots of its maps, and a source of their nodes.
#[derive(Clone, Copy)]
pub struct StateRoots<'a> {
    /// The source of all objects of the state.
    pub objects: &'a dyn Objects,
    /// The core; `None` before the first step.
    pub core: Option<ObjectId>,
    /// The mailbox with the last processed message of each sender.
    pub inbox: Option<ObjectId>,
    /// The mailbox with the last sent message to each receiver.
    pub outbox: Option<ObjectId>,
}

/// How often each object occurs in a new state, minus how often it occurs in an old one.
#[derive(Clone, Debug, Default)]
pub struct OccurrenceChanges {
    /// The objects that were counted. The change may be 0.
    pub counts: BTreeMap<ObjectId, (ObjectKind, i64)>,
    /// Parts of the old state whose objects are still to be subtracted.
    pub removed: Vec<RemovedPart>,
}

/// An object that has disappeared from one place in a state, with everything below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovedPart {
    /// The id of the object at the top of the removed part.
    pub id: ObjectId,
    /// The kind of the object: a blob, or a node of a tree or mailbox.
    pub kind: ObjectKind,
    /// If the object is a node: the sorted positions of its entries that do not belong to this removed part. Such an
    /// entry is still in the state, or belongs to another removed part.
    pub except: Vec<u16>,
}

/// Compares two states. `is_new` must return true for each object that may be missing from the state `before`. The
/// result omits the nodes of the core itself, because each step has its own core. Returns `None` if more than
/// `added_max` objects were added.
///
/// # Errors
/// If an object cannot be read.
pub fn occurrence_changes(
    before: &StateRoots<'_>,
    after: &StateRoots<'_>,
    is_new: &dyn Fn(&ObjectId) -> bool,
    added_max: usize,
) -> Result<Option<OccurrenceChanges>, GritError> {
    let mut comparison = Comparison {
        before: before.objects,
        after: after.objects,
        is_new,
        left: Some(added_max),
        found: OccurrenceChanges::default(),
    };
    let mut cores = map::diff(
        &SortedMap::tree(before.objects, before.core),
        &SortedMap::tree(after.objects, after.core),
    )?;
    comparison.pair_moved_trees(&mut cores)?;
    for difference in cores {
        comparison.value(difference.before, difference.after)?;
    }
    for (old, new) in [(before.inbox, after.inbox), (before.outbox, after.outbox)] {
        comparison.map(MapKind::Mailbox, old, new)?;
    }
    Ok(comparison.left.map(|_| comparison.found))
}

impl OccurrenceChanges {
    /// Subtracts the next object of the removed parts. Returns false if there is none.
    ///
    /// # Errors
    /// If the object cannot be read.
    pub fn subtract_next(&mut self, objects: &dyn Objects) -> Result<bool, GritError> {
        let Some(RemovedPart { id, kind, except }) = self.removed.pop() else { return Ok(false) };
        self.add(id, kind, -1);
        let kind_of_map = match kind {
            ObjectKind::Tree => MapKind::Tree,
            ObjectKind::Mailbox => MapKind::Mailbox,
            ObjectKind::Blob | ObjectKind::Message | ObjectKind::Step => {
                let (level, pieces) = chunks::pieces(objects, &id)?;
                for piece in pieces {
                    // Leaves have no pieces, and contain most of the bytes, so they are not read.
                    match level {
                        1 => self.add(piece, ObjectKind::Blob, -1),
                        _ => self.remove(piece, ObjectKind::Blob),
                    }
                }
                return Ok(true);
            }
        };
        let below = map::references(objects, kind_of_map, id)?;
        for (at, reference) in below.into_iter().enumerate() {
            if let Some((id, kind)) = reference
                && except.binary_search(&(at as u16)).is_err()
            {
                self.remove(id, kind);
            }
        }
        Ok(true)
    }

    /// Changes the number of occurrences of an object.
    pub fn add(&mut self, id: ObjectId, kind: ObjectKind, change: i64) {
        self.counts.entry(id).or_insert((kind, 0)).1 += change;
    }

    fn remove(&mut self, id: ObjectId, kind: ObjectKind) {
        self.removed.push(RemovedPart { id, kind, except: Vec::new() });
    }
}

/// A comparison of two states that is running.
struct Comparison<'a> {
    before: &'a dyn Objects,
    after: &'a dyn Objects,
    is_new: &'a dyn Fn(&ObjectId) -> bool,
    /// How many more objects may be added. `None` if there were too many.
    left: Option<usize>,
    found: OccurrenceChanges,
}

impl Comparison<'_> {
    fn add(&mut self, id: ObjectId, kind: ObjectKind) {
        self.left = self.left.and_then(|left| left.checked_sub(1));
        self.found.add(id, kind, 1);
    }

    /// Pairs each new tree with the old tree from which it was derived. An actor can move a collection to
    /// another field, or swap two collections. Without the pairing, all objects of a moved collection would
    /// count as removed and added again.
    fn pair_moved_trees(&self, fields: &mut [Difference]) -> Result<(), GritError> {
        for at in 0..fields.len() {
            let Some(Value::Tree(new)) = fields[at].after else { continue };
            let is_old_tree = |other: &usize| matches!(fields[*other].before, Some(Value::Tree(_)));
            let others: Vec<usize> =
                (0..fields.len()).filter(|other| *other != at).filter(is_old_tree).collect();
            if others.is_empty() || self.is_made_from(new, fields[at].before.as_ref())? {
                continue;
            }
            for other in others {
                if self.is_made_from(new, fields[other].before.as_ref())? {
                    let old = fields[other].before.take();
                    fields[other].before = std::mem::replace(&mut fields[at].before, old);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Whether the tree `new` derives from `old`: every node that `new` reuses is at the same position in `old`.
    fn is_made_from(&self, new: ObjectId, old: Option<&Value>) -> Result<bool, GritError> {
        let old = old.and_then(|value| if let Value::Tree(root) = value { Some(*root) } else { None });
        if old == Some(new) {
            return Ok(true);
        }
        let (old, new) = (SortedMap::tree(self.before, old), SortedMap::tree(self.after, Some(new)));
        // If the tree has too many new nodes, this result does not matter: `occurrence_changes` returns `None`.
        let replaced = map::replaced(&old, &new, self.is_new, self.left.unwrap_or(0))?;
        Ok(replaced.is_none_or(|replaced| replaced.moved.is_empty()))
    }

    fn map(&mut self, kind: MapKind, old: Option<ObjectId>, new: Option<ObjectId>) -> Result<(), GritError> {
        let Some(left) = self.left.filter(|_| old != new) else { return Ok(()) };
        let (old, new) = (SortedMap::new(self.before, kind, old), SortedMap::new(self.after, kind, new));
        let Some(replaced) = map::replaced(&old, &new, self.is_new, left)? else {
            self.left = None;
            return Ok(());
        };
        replaced.new_nodes.into_iter().for_each(|id| self.add(id, kind.object_kind()));
        let part = |(id, except)| RemovedPart { id, kind: kind.object_kind(), except };
        self.found.removed.extend(replaced.old.into_iter().map(part));
        for (old, new) in replaced.values {
            self.value(old, Some(new))?;
        }
        for moved in replaced.moved {
            self.map(kind, None, Some(moved))?;
        }
        Ok(())
    }

    fn value(&mut self, old: Option<Value>, new: Option<Value>) -> Result<(), GritError> {
        if old == new {
            return Ok(());
        }
        if let (Some(Value::Tree(old)), Some(Value::Tree(new))) = (&old, &new) {
            return self.map(MapKind::Tree, Some(*old), Some(*new));
        }
        match old {
            Some(Value::Tree(id)) => self.found.remove(id, ObjectKind::Tree),
            Some(Value::Blob(id)) => self.found.remove(id, ObjectKind::Blob),
            _ => {}
        }
        match new {
            Some(Value::Tree(id)) => self.map(MapKind::Tree, None, Some(id)),
            Some(Value::Blob(id)) => self.blob(id),
            _ => Ok(()),
        }
    }

    /// Adds a blob and its pieces.
    fn blob(&mut self, id: ObjectId) -> Result<(), GritError> {
        if self.left.is_none() {
            return Ok(());
        }
        self.add(id, ObjectKind::Blob);
        let (level, pieces) = chunks::pieces(self.after, &id)?;
        for piece in pieces {
            match level {
                1 => self.add(piece, ObjectKind::Blob),
                _ => self.blob(piece)?,
            }
        }
        Ok(())
    }
}

impl std::fmt::Debug for StateRoots<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StateRoots").field("core", &self.core).finish_non_exhaustive()
    }
}
