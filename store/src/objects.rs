//! Sources of objects.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::error::{GritError, ReadError};
use crate::id::{ObjectId, ObjectKind};
use crate::object::{self, Object};

/// A source of objects: a disk, another node or memory.
///
/// The returned bytes may be wrong. Callers must compare their hash with the id.
pub trait Objects {
    /// Reads the bytes of an object.
    ///
    /// # Errors
    /// If the object is missing, or the source cannot be read.
    fn read(&self, id: &ObjectId) -> Result<Arc<[u8]>, ReadError>;
}

/// Reads an object and checks its hash.
pub(crate) fn read_checked(
    objects: &dyn Objects,
    kind: ObjectKind,
    id: &ObjectId,
) -> Result<Arc<[u8]>, GritError> {
    let bytes = objects.read(id)?;
    object::check_id(kind, id, &bytes).map_err(|error| GritError::Object { id: *id, error })?;
    Ok(bytes)
}

/// Objects in memory.
#[derive(Clone, Debug, Default)]
pub struct MemoryObjects {
    objects: BTreeMap<ObjectId, Object>,
}

impl MemoryObjects {
    /// An empty set of objects.
    pub const fn new() -> Self {
        Self { objects: BTreeMap::new() }
    }

    /// Adds an object, unless one with the same id exists.
    pub fn insert(&mut self, object: Object) {
        self.objects.entry(object.id()).or_insert(object);
    }

    /// The object with this id, if it exists.
    pub fn get(&self, id: &ObjectId) -> Option<&Object> {
        self.objects.get(id)
    }

    /// Removes an object.
    pub fn remove(&mut self, id: &ObjectId) -> Option<Object> {
        self.objects.remove(id)
    }

    /// All objects, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = &Object> {
        self.objects.values()
    }

    /// The number of objects.
    pub fn len(&self) -> usize {
        self.objects.len()
    }

    /// Whether there are no objects.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }
}

impl Extend<Object> for MemoryObjects {
    fn extend<T: IntoIterator<Item = Object>>(&mut self, objects: T) {
        objects.into_iter().for_each(|object| self.insert(object));
    }
}

impl Objects for MemoryObjects {
    fn read(&self, id: &ObjectId) -> Result<Arc<[u8]>, ReadError> {
        self.objects.get(id).map(|object| object.bytes().clone()).ok_or(ReadError::Missing(*id))
    }
}
