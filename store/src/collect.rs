//! Finds the objects that a value in a tree adds to the objects of an earlier value.
//!
//! The search follows the nodes of trees, and blobs with their pieces. It leaves out messages.

use std::collections::BTreeSet;

use crate::chunks;
use crate::error::{GritError, ObjectError};
use crate::id::{ObjectId, ObjectKind};
use crate::map::{self, MapKind, SortedMap, Value};
use crate::objects::Objects;

/// Maximum depth of trees that contain other trees.
pub const TREE_DEPTH_MAX: usize = 32;

/// Maximum number of objects in one result: about the number that a change of a million entries creates.
pub const COLLECT_OBJECTS_MAX: usize = 1 << 20;

/// The ids of all objects that are reachable from the value `after` but not from the value `before`. Both are
/// values in a tree.
///
/// # Errors
/// If an object cannot be read, trees are nested too deeply, or there are more than [`COLLECT_OBJECTS_MAX`].
pub fn collect_value(
    objects: &dyn Objects,
    before: Option<&Value>,
    after: &Value,
) -> Result<BTreeSet<(ObjectId, ObjectKind)>, GritError> {
    let mut collector = Collector { objects, found: BTreeSet::new() };
    collector.value(before, after, TREE_DEPTH_MAX)?;
    Ok(collector.found)
}

struct Collector<'a> {
    objects: &'a dyn Objects,
    found: BTreeSet<(ObjectId, ObjectKind)>,
}

impl Collector<'_> {
    /// Adds an object. Returns whether it is new.
    fn add(&mut self, id: ObjectId, kind: ObjectKind) -> Result<bool, GritError> {
        let is_new = self.found.insert((id, kind));
        if self.found.len() > COLLECT_OBJECTS_MAX {
            let (size, limit) = (self.found.len() as u64, COLLECT_OBJECTS_MAX as u64);
            return Err(GritError::Argument(ObjectError::TooLarge { what: "a collection", size, limit }));
        }
        Ok(is_new)
    }

    fn tree(
        &mut self,
        before: Option<ObjectId>,
        after: Option<ObjectId>,
        depth: usize,
    ) -> Result<(), GritError> {
        if before == after {
            return Ok(());
        }
        for difference in self.map(MapKind::Tree, before, after)? {
            if let Some(after) = difference.after {
                self.value(difference.before.as_ref(), &after, depth)?;
            }
        }
        Ok(())
    }

    fn map(
        &mut self,
        kind: MapKind,
        before: Option<ObjectId>,
        after: Option<ObjectId>,
    ) -> Result<Vec<map::Difference>, GritError> {
        let before = SortedMap::new(self.objects, kind, before);
        let after = SortedMap::new(self.objects, kind, after);
        let compared = map::compare(&before, &after)?;
        for id in compared.new_nodes {
            self.add(id, kind.object_kind())?;
        }
        Ok(compared.differences)
    }

    fn value(&mut self, before: Option<&Value>, after: &Value, depth: usize) -> Result<(), GritError> {
        match (before, after) {
            (Some(before), after) if before == after => Ok(()),
            (_, Value::Bytes(_) | Value::Message { .. }) => Ok(()),
            (_, Value::Blob(id)) => self.blob(id),
            (before, Value::Tree(id)) => {
                let error = ObjectError::TooDeep { what: "a tree", limit: TREE_DEPTH_MAX };
                let depth = depth.checked_sub(1).ok_or(GritError::Object { id: *id, error })?;
                let before = match before {
                    Some(Value::Tree(before)) => Some(*before),
                    _ => None,
                };
                self.tree(before, Some(*id), depth)
            }
        }
    }

    /// Adds a blob with its pieces.
    fn blob(&mut self, id: &ObjectId) -> Result<(), GritError> {
        let mut waiting = vec![*id];
        while let Some(id) = waiting.pop() {
            // If a piece occurs twice, its own pieces are read only once.
            if self.add(id, ObjectKind::Blob)? {
                self.pieces(&id, &mut waiting)?;
            }
        }
        Ok(())
    }

    /// Adds the pieces of a blob. Leaves are listed but not read, because they contain most of the bytes.
    fn pieces(&mut self, id: &ObjectId, waiting: &mut Vec<ObjectId>) -> Result<(), GritError> {
        let (level, pieces) = chunks::pieces(self.objects, id)?;
        for piece in pieces {
            match level {
                1 => {
                    self.add(piece, ObjectKind::Blob)?;
                }
                _ => waiting.push(piece),
            }
        }
        Ok(())
    }
}
