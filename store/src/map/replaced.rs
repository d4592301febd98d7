//! Compares a new map with an old map, and reads only a few nodes of the old map.
//!
//! **Problem.** A comparison of all nodes that differ is expensive if a large map was emptied or replaced: it
//! reads the whole old map.
//!
//! **Design.** The caller knows which nodes are new. The comparison reads only these nodes, and the old nodes above the
//! parts that both maps share. It returns the other parts of the old map without having read them.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::error::GritError;
use crate::id::{ObjectId, ObjectKind};
use crate::objects::Objects;

use super::node::Node;
use super::read::SortedMap;
use super::value::{Form, MapKind, Value, read_id};

/// The difference between an old map and a new one.
#[derive(Debug, Default)]
pub(crate) struct Replaced {
    /// The nodes of the new map that were read.
    pub(crate) new_nodes: Vec<ObjectId>,
    /// Nodes that the new map reuses, but that the old map lacks at the same position. They were not read, because
    /// `is_new` returned false for them.
    pub(crate) moved: Vec<ObjectId>,
    /// Nodes that only the old map has, each with the positions of the entries that the caller must skip. An entry is
    /// skipped if it is still in the new map, or if another element of `old` or `values` already reports it. All other
    /// entries of these nodes were removed, with everything below them.
    pub(crate) old: Vec<(ObjectId, Vec<u16>)>,
    /// Pairs of old and new value, for each blob or tree in the new leaves that were read. The old value is what the
    /// old map has under the same key.
    pub(crate) values: Vec<(Option<Value>, Value)>,
}

/// Compares two maps with different roots. `is_new` must return true for each node of the new map that may be missing
/// from the old map. Returns `None` if more than `nodes_max` nodes of the new map must be read.
///
/// # Errors
/// If a node cannot be read.
pub(crate) fn replaced(
    old: &SortedMap<'_>,
    new: &SortedMap<'_>,
    is_new: &dyn Fn(&ObjectId) -> bool,
    nodes_max: usize,
) -> Result<Option<Replaced>, GritError> {
    let mut search = Search {
        is_new,
        nodes_max,
        nodes: BTreeMap::new(),
        values: BTreeMap::new(),
        found: Replaced::default(),
    };
    if let Some(root) = new.root_node()? {
        search.add(new, &root)?;
    }
    if search.found.new_nodes.len() > nodes_max {
        return Ok(None);
    }
    let shares_nothing = search.nodes.is_empty() && search.values.is_empty();
    match old.root() {
        Some(root) if shares_nothing => search.found.old.push((root, Vec::new())),
        _ => {
            if let Some(root) = old.root_node()?
                && !search.take(root.last_key(), &root.id())
            {
                search.subtract(old, &root, None)?;
            }
        }
    }
    let Search { nodes, values, mut found, .. } = search;
    found.moved.extend(nodes.into_values().map(|(_, id)| id));
    found.values.extend(values.into_values().map(|value| (None, value)));
    Ok(Some(found))
}

/// A comparison that is running.
struct Search<'a> {
    is_new: &'a dyn Fn(&ObjectId) -> bool,
    nodes_max: usize,
    /// The level and id of each unread node of the new map, by its last key. The old map is expected to have
    /// these nodes, too.
    nodes: BTreeMap<Vec<u8>, (u8, ObjectId)>,
    /// The blobs and trees in the new leaves, by key.
    values: BTreeMap<Vec<u8>, Value>,
    found: Replaced,
}

impl Search<'_> {
    /// Reads a node of the new map, and the new nodes below it.
    fn add(&mut self, map: &SortedMap<'_>, node: &Node) -> Result<(), GritError> {
        self.found.new_nodes.push(node.id());
        for at in 0..node.len() {
            if self.found.new_nodes.len() > self.nodes_max {
                break;
            }
            match node.form(at) {
                Form::Child => {
                    let (_, id) = node.child(at);
                    if (self.is_new)(&id) {
                        let child = map.nodes.child(node, at)?;
                        self.add(map, &child)?;
                    } else {
                        self.nodes.insert(node.key(at).to_vec(), (node.level() - 1, id));
                    }
                }
                Form::Blob | Form::Tree => {
                    let (key, value) = node.entry(at);
                    self.values.insert(key, value);
                }
                Form::Bytes | Form::Message => {}
            }
        }
        Ok(())
    }

    /// Finds the parts of a node of the old map that the new map lacks. All keys of the node are greater than
    /// `after`.
    fn subtract(&mut self, map: &SortedMap<'_>, node: &Node, after: Option<&[u8]>) -> Result<(), GritError> {
        let (mut after, mut except) = (after, Vec::new());
        for at in 0..node.len() {
            let key = node.key(at);
            let is_excepted = match node.form(at) {
                Form::Child if self.take(key, &node.child(at).1) => true,
                Form::Child if self.has_shared(after, key, node.level() - 1) => {
                    let child = map.nodes.child(node, at)?;
                    self.subtract(map, &child, after)?;
                    true
                }
                Form::Blob | Form::Tree => match self.values.remove(key) {
                    Some(new) => {
                        self.found.values.push((Some(node.entry(at).1), new));
                        true
                    }
                    None => false,
                },
                Form::Child | Form::Bytes | Form::Message => false,
            };
            if is_excepted {
                except.push(at as u16);
            }
            after = Some(key);
        }
        self.found.old.push((node.id(), except));
        Ok(())
    }

    /// Whether the new map has the same node with this last key. If so, removes the node from `nodes`.
    fn take(&mut self, last_key: &[u8], id: &ObjectId) -> bool {
        let is_shared = self.nodes.get(last_key).is_some_and(|(_, shared)| shared == id);
        if is_shared {
            self.nodes.remove(last_key);
        }
        is_shared
    }

    /// Whether the new map may share a node or a value with the old subtree at this level and key range.
    fn has_shared(&self, after: Option<&[u8]>, last_key: &[u8], level: u8) -> bool {
        if after.is_some_and(|after| after >= last_key) {
            return false;
        }
        let keys = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Included(last_key));
        self.values.range::<[u8], _>(keys).next().is_some()
            || self.nodes.range::<[u8], _>(keys).any(|(_, (shared, _))| *shared < level)
    }
}

/// The objects to which the entries of a node refer directly, by position. `None` for an entry without an
/// object.
///
/// # Errors
/// If the node cannot be read.
pub(crate) fn references(
    objects: &dyn Objects,
    kind: MapKind,
    id: ObjectId,
) -> Result<Vec<Option<(ObjectId, ObjectKind)>>, GritError> {
    let Some(node) = SortedMap::new(objects, kind, Some(id)).root_node()? else { return Ok(Vec::new()) };
    let reference = |at| match node.form(at) {
        Form::Child => Some((node.child(at).1, kind.object_kind())),
        Form::Blob => Some((read_id(node.value(at)), ObjectKind::Blob)),
        Form::Tree => Some((read_id(node.value(at)), ObjectKind::Tree)),
        Form::Bytes | Form::Message => None,
    };
    Ok((0..node.len()).map(reference).collect())
}
