//! The objects of a world, and searches that read everything. The worlds compare the shortcuts of the store with them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gritmesh_runtime::Rng;

use crate::blob::{Blob, BlobBody};
use crate::error::ReadError;
use crate::id::{ObjectId, ObjectKind};
use crate::map::{Changes, MapKind, SortedMap, Value};
use crate::object::Object;
use crate::objects::{MemoryObjects, Objects};

/// How often each object occurs, and its kind.
pub(super) type Counts = BTreeMap<ObjectId, (ObjectKind, i64)>;

/// A number in `0..bound`.
pub(super) fn below(rng: &mut Rng, bound: usize) -> usize {
    rng.below(bound as u64) as usize
}

pub(super) fn one_of<T: Clone>(rng: &mut Rng, items: &[T]) -> T {
    items[below(rng, items.len())].clone()
}

/// A source that passes each read through a function.
pub(super) struct Source<F>(pub(super) F);

impl<F: Fn(&ObjectId) -> Result<Arc<[u8]>, ReadError>> Objects for Source<F> {
    fn read(&self, id: &ObjectId) -> Result<Arc<[u8]>, ReadError> {
        (self.0)(id)
    }
}

/// All objects that a world has made.
#[derive(Default)]
pub(super) struct Stock {
    pub(super) objects: MemoryObjects,
}

impl Stock {
    pub(super) fn add(&mut self, blob: &Blob) -> ObjectId {
        let object = Object::new(ObjectKind::Blob, blob.encode());
        let id = object.id();
        self.objects.insert(object);
        id
    }

    /// Edits a map, and returns its new root.
    pub(super) fn edit(
        &mut self,
        kind: MapKind,
        root: Option<ObjectId>,
        changes: Changes,
    ) -> Option<ObjectId> {
        let edited = SortedMap::new(&self.objects, kind, root).edit(changes).expect("the map can be edited");
        self.objects.extend(edited.new);
        edited.root
    }

    /// The nodes and the entries of a map. The nodes are what an iteration reads.
    pub(super) fn read(
        &self,
        kind: MapKind,
        root: Option<ObjectId>,
    ) -> (BTreeSet<ObjectId>, Vec<(Vec<u8>, Value)>) {
        let nodes = RefCell::new(BTreeSet::new());
        let source = Source(|id: &ObjectId| {
            nodes.borrow_mut().insert(*id);
            self.objects.read(id)
        });
        let entries: Result<Vec<_>, _> = SortedMap::new(&source, kind, root).iter().collect();
        (nodes.take(), entries.expect("the map can be read"))
    }

    /// Counts the nodes of a map, and everything to which its values refer.
    pub(super) fn count_map(&self, kind: MapKind, root: Option<ObjectId>, counts: &mut Counts) {
        let (nodes, entries) = self.read(kind, root);
        for id in nodes {
            counts.entry(id).or_insert_with(|| (kind.object_kind(), 0)).1 += 1;
        }
        for (_, value) in &entries {
            self.count_value(value, counts);
        }
    }

    pub(super) fn count_value(&self, value: &Value, counts: &mut Counts) {
        match value {
            Value::Tree(root) => self.count_map(MapKind::Tree, Some(*root), counts),
            Value::Blob(id) => {
                counts.entry(*id).or_insert((ObjectKind::Blob, 0)).1 += 1;
                let bytes = self.objects.read(id).expect("the blob exists");
                for piece in Blob::view(&bytes).expect("it is a blob").pieces() {
                    self.count_value(&Value::Blob(piece), counts);
                }
            }
            Value::Bytes(_) | Value::Message { .. } => {}
        }
    }

    /// Adds an index without headers.
    pub(super) fn add_index(&mut self, level: u8, length: u64, pieces: Vec<ObjectId>) -> ObjectId {
        self.add(&Blob { headers: Vec::new(), body: BlobBody::Index { level, length, pieces } })
    }

    /// A source in which one object is missing, or has a flipped bit.
    pub(super) fn damaged(&self, victim: ObjectId, rng: &mut Rng) -> impl Objects + use<'_> {
        let mut bytes = self.objects.read(&victim).expect("the object exists").to_vec();
        let at = below(rng, bytes.len());
        bytes[at] ^= 1_u8 << rng.below(8);
        let found: Option<Arc<[u8]>> = rng.chance(0.5).then(|| bytes.into());
        Source(move |id: &ObjectId| match *id == victim {
            true => found.clone().ok_or(ReadError::Missing(victim)),
            false => self.objects.read(id),
        })
    }

    /// A source that has only some of the objects.
    pub(super) fn only(&self, ids: BTreeSet<ObjectId>) -> impl Objects + use<'_> {
        Source(move |id: &ObjectId| match ids.contains(id) {
            true => self.objects.read(id),
            false => Err(ReadError::Missing(*id)),
        })
    }
}

/// A key that sorts by its number. Long keys give a map with few entries many levels.
pub(super) fn key(number: usize, bytes: usize) -> Vec<u8> {
    let mut key = (number as u16).to_be_bytes().to_vec();
    key.resize(bytes.max(2), b'k');
    key
}
