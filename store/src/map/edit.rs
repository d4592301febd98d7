//! Edits a map, level by level from the leaves up.
//!
//! In each level, the edit rewrites the changed nodes, and the nodes after them until a new boundary is also
//! an old boundary. The removed and added nodes are the changes for the level above.

use std::collections::BTreeMap;
use std::iter::Peekable;

use crate::chunks;
use crate::error::{GritError, ObjectError};
use crate::id::ObjectId;
use crate::object::Object;

use super::boundary::GrowingNode;
use super::node::{self, Node};
use super::read::SortedMap;
use super::value::{Form, INLINE_VALUE_BYTES_MAX, MapKind, Value, check_key, numbered, read_numbered};

/// The new values by key; `None` removes the key.
pub type Changes = BTreeMap<Vec<u8>, Option<Value>>;

/// The result of an edit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edited {
    /// The root of the new map; `None` if it is empty.
    pub root: Option<ObjectId>,
    /// The nodes that only the new map has, and a blob for each long value among the changes. The old map may already
    /// have such a blob.
    pub new: Vec<Object>,
}

impl SortedMap<'_> {
    /// Sets one value.
    ///
    /// # Errors
    /// Like [`Self::edit`].
    pub fn put(&self, key: &[u8], value: Value) -> Result<Edited, GritError> {
        self.edit(Changes::from([(key.to_vec(), Some(value))]))
    }

    /// Removes one key, if it exists.
    ///
    /// # Errors
    /// Like [`Self::edit`].
    pub fn remove(&self, key: &[u8]) -> Result<Edited, GritError> {
        self.edit(Changes::from([(key.to_vec(), None)]))
    }

    /// Applies many changes at once, which costs much less than one edit for each change. The original map is
    /// unchanged.
    ///
    /// # Errors
    /// If a node cannot be read, a key or value is too long, or a value is not allowed in a map of this kind.
    pub fn edit(&self, changes: Changes) -> Result<Edited, GritError> {
        let mut new = NewObjects::default();
        let mut level_changes = Vec::with_capacity(changes.len());
        for (key, value) in changes {
            check_key(&key).map_err(GritError::Argument)?;
            let entry = match value {
                Some(value) => Some(new.parts(self.kind(), value)?),
                None => None,
            };
            level_changes.push(Change { key, entry });
        }
        let root = self.rebuild(level_changes, &mut new)?;
        Ok(Edited { root, new: new.into_objects() })
    }

    /// Applies changes from the leaves up to the root.
    fn rebuild(&self, mut changes: Vec<Change>, new: &mut NewObjects) -> Result<Option<ObjectId>, GritError> {
        let old_root = self.root_node()?;
        for level in 0..=node::LEVELS_MAX {
            if changes.is_empty() {
                return Ok(self.root());
            }
            let edited = self.edit_level(level, changes, new)?;
            if old_root.as_ref().is_some_and(|root| level < root.level()) {
                changes = edited.into_changes();
                continue;
            }
            match &edited.added[..] {
                [] => return Ok(None),
                [only] if level == 0 => return Ok(Some(only.id)),
                [only] => return self.lowest_root(only.id, new).map(Some),
                _ => changes = edited.added.into_iter().map(Change::put_child).collect(),
            }
        }
        unreachable!(
            "each level has at most half the nodes of the one below, and fewer than 2^64 leaves exist"
        )
    }

    /// Writes the changed parts of one level as new nodes.
    fn edit_level(
        &self,
        level: u8,
        changes: Vec<Change>,
        new: &mut NewObjects,
    ) -> Result<LevelEdit, GritError> {
        let last_key = self.root_node()?.map(|root| root.last_key().to_vec());
        let mut changes = changes.into_iter().peekable();
        let mut edited = LevelEdit::default();
        while let Some(first) = changes.peek() {
            let mut writer = NodeWriter::new(self.kind(), level, &mut edited.added, new);
            let mut old = self.node_at(level, &first.key)?;
            while let Some(node) = old {
                let is_last = last_key.as_deref() == Some(node.last_key());
                writer.merge(&node, &mut changes, is_last);
                edited.removed.push(ChildEntry::of(&node));
                old = match writer.is_between_nodes() || is_last {
                    true => None,
                    false => self.node_after(level, node.last_key())?,
                };
            }
            if self.has_no_level(level)? {
                changes.by_ref().for_each(|change| writer.apply(change));
            }
            writer.end_node();
        }
        edited.removed.iter().for_each(|child| new.forget(child, &edited.added));
        Ok(edited)
    }

    fn has_no_level(&self, level: u8) -> Result<bool, GritError> {
        Ok(self.root_node()?.is_none_or(|root| root.level() < level))
    }

    /// Finds the root, which is the lowest node that covers all entries. Nodes with a single child are
    /// skipped.
    fn lowest_root(&self, mut id: ObjectId, new: &mut NewObjects) -> Result<ObjectId, GritError> {
        loop {
            let old;
            let node = match new.node(self.kind(), &id) {
                Some(node) => node,
                None => {
                    old = self.nodes.open(&id)?;
                    (*old).clone()
                }
            };
            if node.level() == 0 || node.len() > 1 {
                return Ok(id);
            }
            new.nodes.remove(&id);
            (_, id) = node.child(0);
        }
    }
}

/// Computes the root of a map with these entries, which must be in order.
pub(super) fn root_of(
    kind: MapKind,
    entries: impl Iterator<Item = Result<(Vec<u8>, Value), GritError>>,
) -> Result<Option<ObjectId>, GritError> {
    let mut children = Vec::new();
    let mut new = NewObjects::default();
    let mut writer = NodeWriter::new(kind, 0, &mut children, &mut new);
    for entry in entries {
        let (key, value) = entry?;
        let (form, value) = value.into_parts();
        writer.push(&key, form, &value, false);
        writer.new.nodes.clear();
    }
    writer.end_node();
    let mut level = 0;
    while children.len() > 1 {
        level += 1;
        let below = std::mem::take(&mut children);
        let mut writer = NodeWriter::new(kind, level, &mut children, &mut new);
        below.into_iter().for_each(|child| writer.apply(Change::put_child(child)));
        writer.end_node();
    }
    Ok(children.first().map(|child| child.id))
}

/// The new value of a key in one level.
#[derive(Debug)]
struct Change {
    key: Vec<u8>,
    entry: Option<(Form, Vec<u8>)>,
}

impl Change {
    fn put_child(child: ChildEntry) -> Self {
        Self { entry: Some((Form::Child, numbered(child.count, &child.id))), key: child.last_key }
    }
}

/// The entry of a node in the level above the node.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ChildEntry {
    last_key: Vec<u8>,
    id: ObjectId,
    count: u64,
}

impl ChildEntry {
    fn of(node: &Node) -> Self {
        Self { last_key: node.last_key().to_vec(), id: node.id(), count: node.count() }
    }
}

/// The removed and added nodes of one level, both in order.
#[derive(Debug, Default)]
struct LevelEdit {
    removed: Vec<ChildEntry>,
    added: Vec<ChildEntry>,
}

impl LevelEdit {
    /// The changes for the level above. Nodes that were removed and added again unchanged are left out.
    fn into_changes(self) -> Vec<Change> {
        let mut changes: BTreeMap<Vec<u8>, Change> = BTreeMap::new();
        for child in &self.removed {
            changes.insert(child.last_key.clone(), Change { key: child.last_key.clone(), entry: None });
        }
        for child in self.added {
            if contains(&self.removed, &child) {
                changes.remove(&child.last_key);
            } else {
                changes.insert(child.last_key.clone(), Change::put_child(child));
            }
        }
        changes.into_values().collect()
    }
}

/// Whether a list, which is sorted by key, contains a node.
fn contains(children: &[ChildEntry], child: &ChildEntry) -> bool {
    children
        .binary_search_by(|other| other.last_key.cmp(&child.last_key))
        .is_ok_and(|at| children[at] == *child)
}

/// The objects that the edit creates.
#[derive(Debug, Default)]
struct NewObjects {
    nodes: BTreeMap<ObjectId, Object>,
    blobs: BTreeMap<ObjectId, Object>,
}

impl NewObjects {
    /// The encoded form of a value in a leaf. A long byte string is moved into a blob.
    fn parts(&mut self, kind: MapKind, value: Value) -> Result<(Form, Vec<u8>), GritError> {
        let value = match value {
            Value::Bytes(bytes) if bytes.len() > INLINE_VALUE_BYTES_MAX => {
                let (id, objects) = chunks::blob_of(&bytes);
                self.blobs.extend(objects.into_iter().map(|object| (object.id(), object)));
                Value::Blob(id)
            }
            value => value,
        };
        let (form, bytes) = value.into_parts();
        match form.fits(kind, 0) {
            true => Ok((form, bytes)),
            false => Err(GritError::Argument(ObjectError::Invalid { what: "a value" })),
        }
    }

    fn node(&self, kind: MapKind, id: &ObjectId) -> Option<Node> {
        let bytes = self.nodes.get(id)?.bytes();
        Some(Node::open(kind, *id, bytes.clone()).expect("a node that was just made can be opened"))
    }

    /// Removes a node from the new objects if the edit has removed it and added it again unchanged.
    fn forget(&mut self, removed: &ChildEntry, added: &[ChildEntry]) {
        if contains(added, removed) {
            self.nodes.remove(&removed.id);
        }
    }

    fn into_objects(self) -> Vec<Object> {
        self.blobs.into_values().chain(self.nodes.into_values()).collect()
    }
}

/// Splits a sequence of entries into nodes.
#[derive(Debug)]
struct NodeWriter<'e> {
    kind: MapKind,
    level: u8,
    growing: GrowingNode,
    added: &'e mut Vec<ChildEntry>,
    new: &'e mut NewObjects,
}

impl<'e> NodeWriter<'e> {
    const fn new(kind: MapKind, level: u8, added: &'e mut Vec<ChildEntry>, new: &'e mut NewObjects) -> Self {
        Self { kind, level, growing: GrowingNode::new(level), added, new }
    }

    /// Adds the entries of an old node, and applies the changes up to its last key. For the last node,
    /// `takes_all` is set: then all remaining changes are applied, too.
    fn merge(&mut self, node: &Node, changes: &mut Peekable<impl Iterator<Item = Change>>, takes_all: bool) {
        for at in 0..node.len() {
            let key = node.key(at);
            while let Some(change) = changes.next_if(|change| change.key.as_slice() < key) {
                self.apply(change);
            }
            match changes.next_if(|change| change.key == key) {
                Some(change) => self.apply(change),
                // If the entry was in the middle of the old node, its hash is no boundary and needs no second check.
                None => self.push(key, node.form(at), node.value(at), at > 0 && at + 1 < node.len()),
            }
        }
        if takes_all {
            changes.for_each(|change| self.apply(change));
        }
    }

    fn apply(&mut self, change: Change) {
        if let Some((form, value)) = change.entry {
            self.push(&change.key, form, &value, false);
        }
    }

    fn push(&mut self, key: &[u8], form: Form, value: &[u8], inside: bool) {
        if self.growing.push(key, form, value, inside) {
            self.end_node();
        }
    }

    fn is_between_nodes(&self) -> bool {
        self.growing.slots.is_empty()
    }

    fn end_node(&mut self) {
        let growing = std::mem::replace(&mut self.growing, GrowingNode::new(self.level));
        let Some((key_end, value_end, _)) = growing.slots.last().copied() else { return };
        let key_start = growing.slots.len().checked_sub(2).map_or(0, |at| growing.slots[at].1);
        let last_key = growing.bytes[usize::from(key_start)..usize::from(key_end)].to_vec();
        debug_assert_eq!(usize::from(value_end), growing.bytes.len(), "the last value ends the bytes");
        let count = match self.level {
            0 => growing.slots.len() as u64,
            _ => growing.values().map(|value| read_numbered(value).0).sum(),
        };
        let node = Object::new(self.kind.object_kind(), node::encode(self.level, &growing));
        let id = node.id();
        self.new.nodes.insert(id, node);
        self.added.push(ChildEntry { last_key, id, count });
    }
}
