//! Reads a map.

use std::borrow::Cow;
use std::cell::RefCell;
use std::sync::Arc;

use crate::chunks;
use crate::error::{GritError, ObjectError};
use crate::id::ObjectId;
use crate::objects::{Objects, read_checked};

use super::node::Node;
use super::value::{MapKind, Value};

/// A map whose nodes are read on demand.
pub struct SortedMap<'a> {
    pub(super) nodes: Nodes<'a>,
    root: Option<ObjectId>,
}

impl<'a> SortedMap<'a> {
    /// The map with this root; `None` is the empty map. Reads nothing yet.
    pub const fn new(objects: &'a dyn Objects, kind: MapKind, root: Option<ObjectId>) -> Self {
        Self { nodes: Nodes { objects, kind, recent: Cow::Owned(RecentNodes::new()) }, root }
    }

    /// Like [`Self::new`], for a tree.
    pub const fn tree(objects: &'a dyn Objects, root: Option<ObjectId>) -> Self {
        Self::new(objects, MapKind::Tree, root)
    }

    /// Like [`Self::tree`], but starts with the nodes that earlier trees have left in `recent`, and leaves its own there.
    pub const fn cached_tree(
        objects: &'a dyn Objects,
        root: Option<ObjectId>,
        recent: &'a RecentNodes,
    ) -> Self {
        Self { nodes: Nodes { objects, kind: MapKind::Tree, recent: Cow::Borrowed(recent) }, root }
    }

    /// Like [`Self::new`], for a mailbox.
    pub const fn mailbox(objects: &'a dyn Objects, root: Option<ObjectId>) -> Self {
        Self::new(objects, MapKind::Mailbox, root)
    }

    /// The id of the root. Equal maps have equal roots.
    pub const fn root(&self) -> Option<ObjectId> {
        self.root
    }

    /// The kind of map.
    pub const fn kind(&self) -> MapKind {
        self.nodes.kind
    }

    /// The number of entries. Reads one node.
    ///
    /// # Errors
    /// If the node cannot be read.
    pub fn len(&self) -> Result<u64, GritError> {
        Ok(self.root_node()?.map_or(0, |root| root.count()))
    }

    /// Whether the map is empty. Reads nothing.
    pub const fn is_empty(&self) -> bool {
        self.root.is_none()
    }

    /// The value of a key.
    ///
    /// # Errors
    /// If a node on the path cannot be read.
    pub fn get(&self, key: &[u8]) -> Result<Option<Value>, GritError> {
        let Some(leaf) = self.node_at(0, key)? else { return Ok(None) };
        let at = leaf.find(key);
        if at == leaf.len() || leaf.key(at) != key {
            return Ok(None);
        }
        Ok(Some(Value::from_parts(leaf.form(at), leaf.value(at))))
    }

    /// The value of a key as bytes. They may be in the leaf or in a blob.
    ///
    /// # Errors
    /// If an object on the path cannot be read, the value is not bytes, or the blob is larger than
    /// [`READ_BYTES_MAX`](crate::READ_BYTES_MAX).
    pub fn get_bytes(&self, key: &[u8]) -> Result<Option<Vec<u8>>, GritError> {
        match self.get(key)? {
            None => Ok(None),
            Some(Value::Bytes(bytes)) => Ok(Some(bytes)),
            Some(Value::Blob(id)) => chunks::BlobReader::open(self.nodes.objects, id)?.read_all().map(Some),
            Some(Value::Tree(_) | Value::Message { .. }) => {
                Err(GritError::Argument(ObjectError::Invalid { what: "a value read as bytes" }))
            }
        }
    }

    /// At most `limit` entries with `from <= key < to`, in order.
    ///
    /// # Errors
    /// If a node cannot be read.
    pub fn range(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Value)>, GritError> {
        let below = |entry: &Result<(Vec<u8>, Value), GritError>| match (entry, to) {
            (Ok((key, _)), Some(to)) => key.as_slice() < to,
            _ => true,
        };
        self.entries_from(from).take_while(below).take(limit).collect()
    }

    /// All entries in order.
    pub fn iter(&self) -> MapIter<'_, 'a> {
        self.entries_from(&[])
    }

    /// The entries in order, starting at a key.
    pub fn entries_from(&self, from: &[u8]) -> MapIter<'_, 'a> {
        MapIter { map: self, position: Position::Before(from.to_vec()) }
    }

    /// Reads the whole map, and checks that it is split into nodes as its content requires.
    ///
    /// # Errors
    /// If a node cannot be read, or the shape differs.
    pub fn verify(&self) -> Result<(), GritError> {
        let Some(root) = self.root else { return Ok(()) };
        let expected = super::edit::root_of(self.kind(), self.iter())?;
        if expected == Some(root) {
            return Ok(());
        }
        let error = ObjectError::NotCanonical { kind: self.kind().object_kind() };
        Err(GritError::Object { id: root, error })
    }

    pub(super) fn root_node(&self) -> Result<Option<Arc<Node>>, GritError> {
        self.root.map(|root| self.nodes.open(&root)).transpose()
    }

    /// The node of a level that contains a key, or into which the key would be inserted. If the key is
    /// greater than all others, this is the last node.
    pub(super) fn node_at(&self, level: u8, key: &[u8]) -> Result<Option<Arc<Node>>, GritError> {
        self.descend(level, |node| Some(node.find(key).min(node.len() - 1)))
    }

    /// The first node of a level that has a key greater than `key`.
    pub(super) fn node_after(&self, level: u8, key: &[u8]) -> Result<Option<Arc<Node>>, GritError> {
        self.descend(level, |node| Some(node.find_after(key)).filter(|at| *at < node.len()))
    }

    fn descend(
        &self,
        level: u8,
        choose: impl Fn(&Node) -> Option<usize>,
    ) -> Result<Option<Arc<Node>>, GritError> {
        let Some(mut node) = self.root_node()? else { return Ok(None) };
        if node.level() < level {
            return Ok(None);
        }
        while node.level() > level {
            let Some(at) = choose(&node) else { return Ok(None) };
            node = self.nodes.child(&node, at)?;
        }
        // `choose` must accept the node at `level`, too, and the loop has not asked it. For example, if that node is
        // the root, it may have no matching key.
        Ok(choose(&node).map(|_| node))
    }
}

impl std::fmt::Debug for SortedMap<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SortedMap")
            .field("kind", &self.kind())
            .field("root", &self.root)
            .finish_non_exhaustive()
    }
}

/// The most recently read node of each level of a map.
///
/// Hashing and checking a node takes far longer than searching it. With this cache, an iteration checks each node once, and
/// a lookup checks only the nodes in which its path differs from the last one. A node is found by its hash, so the cache
/// stays valid when the map changes.
#[derive(Clone, Debug, Default)]
pub struct RecentNodes(RefCell<Vec<Arc<Node>>>);

impl RecentNodes {
    /// An empty cache.
    pub const fn new() -> Self {
        Self(RefCell::new(Vec::new()))
    }
}

/// The nodes of a map.
pub(super) struct Nodes<'a> {
    pub(super) objects: &'a dyn Objects,
    pub(super) kind: MapKind,
    recent: Cow<'a, RecentNodes>,
}

impl Nodes<'_> {
    /// Opens a node. Does not check that the node matches its entry in the parent.
    pub(super) fn open(&self, id: &ObjectId) -> Result<Arc<Node>, GritError> {
        if let Some(node) = self.recent.0.borrow().iter().find(|node| node.id() == *id) {
            return Ok(node.clone());
        }
        let bytes = read_checked(self.objects, self.kind.object_kind(), id)?;
        let node = Node::open(self.kind, *id, bytes);
        let node = Arc::new(node.map_err(|error| GritError::Object { id: *id, error })?);
        let mut recent = self.recent.0.borrow_mut();
        recent.retain(|other| other.level() != node.level());
        recent.push(node.clone());
        Ok(node)
    }

    /// Opens a child node. It must match its entry in the parent.
    pub(super) fn child(&self, parent: &Node, at: usize) -> Result<Arc<Node>, GritError> {
        let (count, id) = parent.child(at);
        let node = self.open(&id)?;
        self.expect(&node, parent.level() - 1, parent.key(at))?;
        if node.count() == count && (at == 0 || node.key(0) > parent.key(at - 1)) {
            return Ok(node);
        }
        Err(broken_link(&node))
    }

    /// Fails if a node does not match its entry in the parent. Each child is one level below its parent, so
    /// cycles are impossible.
    pub(super) fn expect(&self, node: &Node, level: u8, last_key: &[u8]) -> Result<(), GritError> {
        match node.level() == level && node.last_key() == last_key {
            true => Ok(()),
            false => Err(broken_link(node)),
        }
    }
}

const fn broken_link(node: &Node) -> GritError {
    GritError::Object { id: node.id(), error: ObjectError::BrokenLink { what: "a node" } }
}

/// Entries of a map in order.
#[derive(Debug)]
pub struct MapIter<'m, 'a> {
    map: &'m SortedMap<'a>,
    position: Position,
}

/// The position of an iteration.
#[derive(Debug)]
enum Position {
    /// Before the first entry whose key is not less than this key.
    Before(Vec<u8>),
    In(Arc<Node>, usize),
    End,
}

impl MapIter<'_, '_> {
    fn step(&mut self) -> Result<Option<(Vec<u8>, Value)>, GritError> {
        let (leaf, at) = match std::mem::replace(&mut self.position, Position::End) {
            Position::End => return Ok(None),
            Position::In(leaf, at) if at < leaf.len() => (leaf, at),
            Position::In(leaf, _) => match self.map.node_after(0, leaf.last_key())? {
                Some(next) => (next, 0),
                None => return Ok(None),
            },
            Position::Before(key) => match self.map.node_at(0, &key)? {
                Some(leaf) if leaf.find(&key) < leaf.len() => {
                    let at = leaf.find(&key);
                    (leaf, at)
                }
                _ => return Ok(None),
            },
        };
        let entry = leaf.entry(at);
        self.position = Position::In(leaf, at + 1);
        Ok(Some(entry))
    }
}

impl Iterator for MapIter<'_, '_> {
    type Item = Result<(Vec<u8>, Value), GritError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step().transpose()
    }
}
