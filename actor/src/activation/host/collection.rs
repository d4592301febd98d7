//! A stored collection of a durable actor.

use std::fmt;
use std::sync::Arc;

use gritmesh_runtime::Failure;

/// The content of a collection field of a durable actor: a sorted map whose keys and values are bytes. The
/// store writes only the parts that have changed.
pub trait Collection: Send {
    /// The value of a key.
    ///
    /// # Errors
    /// If the value cannot be read.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Failure>;

    /// Sets the value of a key.
    fn put(&mut self, key: &[u8], value: Vec<u8>);

    /// Removes a key.
    fn remove(&mut self, key: &[u8]);

    /// The number of entries, including changes that are not flushed yet. It must take constant time, because guests
    /// may ask for it as often as they like.
    fn len(&self) -> u64;

    /// Whether the collection is empty.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Entries with `from <= key < to`, in order, at most `limit`.
    ///
    /// # Errors
    /// If the entries cannot be read.
    fn range(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Entries, Failure>;

    /// Like [`Self::range`], but without the entries after those whose keys and values have `bytes` together. A store
    /// should not read further values, because guests pay only for what they get.
    ///
    /// # Errors
    /// If the entries cannot be read.
    fn page(&self, from: &[u8], to: Option<&[u8]>, limit: usize, bytes: usize) -> Result<Entries, Failure> {
        Ok(up_to_bytes(self.range(from, to, limit)?, bytes))
    }

    /// The keys from `from` on, in order, at most `limit`. A store should not read the values, which may be large.
    ///
    /// # Errors
    /// If the keys cannot be read.
    fn keys(&self, from: &[u8], limit: usize) -> Result<Vec<Vec<u8>>, Failure> {
        Ok(self.range(from, None, limit)?.into_iter().map(|(key, _)| key).collect())
    }

    /// Whether the collection has changed since the last flush.
    fn is_changed(&self) -> bool;

    /// Applies the changes since the last flush to the collection's tree. Returns the new root and all new
    /// objects.
    ///
    /// # Errors
    /// If a required part of the tree cannot be read.
    fn flush(&mut self) -> Result<Flushed, Failure>;
}

/// Keys and values, ordered by key.
pub type Entries = Vec<(Vec<u8>, Vec<u8>)>;

/// Takes entries until their keys and values have `bytes` together.
pub(crate) fn up_to_bytes(
    entries: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
    mut bytes: usize,
) -> Entries {
    let (mut entries, mut found) = (entries.into_iter(), Entries::new());
    while bytes > 0
        && let Some((key, value)) = entries.next()
    {
        bytes = bytes.saturating_sub(key.len() + value.len());
        found.push((key, value));
    }
    found
}

/// The result of [`Collection::flush`]. A step refers to the collection by its root.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flushed {
    /// The root of the tree; `None` if the collection is empty.
    pub root: Option<[u8; 32]>,
    /// The number of all entries in the tree, which a step stores with the root.
    pub entries: u64,
    /// The objects that the store does not have yet.
    pub objects: Vec<FlushedObject>,
}

/// A new object for the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlushedObject {
    /// The BLAKE3 hash under which the store keeps the object.
    pub id: [u8; 32],
    /// The object's kind, as the store encodes it.
    pub kind: u8,
    /// The object in the canonical encoding, from which the id is computed.
    pub bytes: Arc<[u8]>,
}

impl fmt::Debug for dyn Collection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Collection({} entries)", self.len())
    }
}
