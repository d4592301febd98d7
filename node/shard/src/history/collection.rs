//! A collection field: a tree, with the changes since the last flush.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::ops::Bound;
use std::sync::Arc;

use gritmesh_actor::{Collection, Entries, Flushed, FlushedObject};
use gritmesh_runtime::Failure;
use gritmesh_store::{
    BlobReader, Changes, Edited, GritError, INLINE_VALUE_BYTES_MAX, Object, ObjectError, ObjectId,
    RecentNodes, SortedMap, Value, blob_of,
};

use super::pool::ObjectPool;

/// `Map` keys and tree keys must have the same length limit. Then a handler gets the error for a long key immediately,
/// not later when the tree is written.
const _: () = assert!(gritmesh_actor::MAP_KEY_BYTES_MAX == gritmesh_store::KEY_BYTES_MAX);

/// A collection that reads tree nodes on demand and keeps changes in memory until they are flushed.
pub(super) struct TreeCollection {
    pool: Arc<ObjectPool>,
    root: Option<ObjectId>,
    recent: RecentNodes,
    /// The number of entries, including the unflushed changes. It is cached, because a list needs it for each push.
    len: u64,
    changes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The failure of a read that left `len` wrong. The next flush returns it, because the changes may depend on `len`.
    failure: Option<Failure>,
    /// The number under which the pool keeps the flushed objects. `None` before the first flush.
    number: Option<u64>,
}

impl TreeCollection {
    pub(super) fn open(pool: Arc<ObjectPool>, root: Option<ObjectId>) -> Result<Self, Failure> {
        let recent = RecentNodes::new();
        let len =
            SortedMap::cached_tree(&*pool, root, &recent).len().map_err(|error| pool.read_failed(error))?;
        Ok(Self { pool, root, recent, len, changes: BTreeMap::new(), failure: None, number: None })
    }

    fn tree(&self) -> SortedMap<'_> {
        SortedMap::cached_tree(&*self.pool, self.root, &self.recent)
    }

    fn change(&mut self, key: &[u8], value: Option<Vec<u8>>) {
        let exists = value.is_some();
        let existed = match self.changes.insert(key.to_vec(), value) {
            Some(earlier) => earlier.is_some(),
            None => match self.tree().get(key) {
                Ok(stored) => stored.is_some(),
                Err(error) => {
                    self.failure = Some(self.pool.read_failed(error));
                    return;
                }
            },
        };
        self.len = (self.len + u64::from(exists)).saturating_sub(u64::from(existed));
    }

    /// Fills a page with the entries in a range. `read` returns the bytes for a value of the tree.
    fn entries(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        mut page: Page,
        read: impl Fn(Value) -> Result<Vec<u8>, GritError>,
    ) -> Result<Entries, GritError> {
        if to.is_some_and(|to| to <= from) {
            return Ok(Vec::new());
        }
        let end = to.map_or(Bound::Unbounded, Bound::Excluded);
        let mut changes = self.changes.range::<[u8], _>((Bound::Included(from), end)).peekable();
        let tree = self.tree();
        for entry in tree.entries_from(from) {
            let (key, value) = entry?;
            if to.is_some_and(|to| key.as_slice() >= to) {
                break;
            }
            take_changes(&mut changes, Some(&key), &mut page);
            if page.has_room() {
                match changes.next_if(|(changed, _)| **changed == key) {
                    Some((_, Some(value))) => page.push(key, value.clone()),
                    Some((_, None)) => {}
                    None => page.push(key, read(value)?),
                }
            }
            if !page.has_room() {
                break;
            }
        }
        take_changes(&mut changes, None, &mut page);
        Ok(page.found)
    }

    /// Applies the changes to the tree. Skips a change that sets a key to the long value that it already has.
    /// Otherwise the step's pack would contain the value's blob but not the unchanged leaf that refers to the blob,
    /// and such a pack counts as damaged.
    fn edit(&self) -> Result<Edited, GritError> {
        let (tree, mut changes) = (self.tree(), Changes::new());
        for (key, value) in &self.changes {
            if let Some(long) = value.as_ref().filter(|value| value.len() > INLINE_VALUE_BYTES_MAX)
                && matches!(tree.get(key)?, Some(Value::Blob(stored)) if stored == blob_of(long).0)
            {
                continue;
            }
            changes.insert(key.clone(), value.clone().map(Value::Bytes));
        }
        tree.edit(changes)
    }

    fn bytes(&self, value: Value) -> Result<Vec<u8>, GritError> {
        match value {
            Value::Bytes(bytes) => Ok(bytes),
            Value::Blob(id) => BlobReader::open(&*self.pool, id)?.read_all(),
            Value::Tree(_) | Value::Message { .. } => {
                Err(GritError::Argument(ObjectError::Invalid { what: "a value of a collection" }))
            }
        }
    }
}

/// The entries that a read has found so far.
struct Page {
    found: Entries,
    limit: usize,
    /// The entry that uses up these bytes is the last one.
    bytes_left: usize,
}

impl Page {
    const fn new(limit: usize, bytes: usize) -> Self {
        Self { found: Vec::new(), limit, bytes_left: bytes }
    }

    const fn has_room(&self) -> bool {
        self.found.len() < self.limit && self.bytes_left > 0
    }

    fn push(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.bytes_left = self.bytes_left.saturating_sub(key.len() + value.len());
        self.found.push((key, value));
    }
}

/// Moves changed entries to a page until it is full. Stops at the key `below`, if given.
fn take_changes<'c>(
    changes: &mut Peekable<impl Iterator<Item = (&'c Vec<u8>, &'c Option<Vec<u8>>)>>,
    below: Option<&[u8]>,
    page: &mut Page,
) {
    let is_below = |key: &[u8]| below.is_none_or(|below| key < below);
    while page.has_room()
        && let Some((key, value)) = changes.next_if(|(key, _)| is_below(key))
    {
        if let Some(value) = value {
            page.push(key.clone(), value.clone());
        }
    }
}

impl Collection for TreeCollection {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
        match self.changes.get(key) {
            Some(changed) => Ok(changed.clone()),
            None => self.tree().get_bytes(key).map_err(|error| self.pool.read_failed(error)),
        }
    }

    fn put(&mut self, key: &[u8], value: Vec<u8>) {
        self.change(key, Some(value));
    }

    fn remove(&mut self, key: &[u8]) {
        self.change(key, None);
    }

    fn len(&self) -> u64 {
        self.len
    }

    fn range(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Entries, Failure> {
        self.page(from, to, limit, usize::MAX)
    }

    fn page(&self, from: &[u8], to: Option<&[u8]>, limit: usize, bytes: usize) -> Result<Entries, Failure> {
        let entries = self.entries(from, to, Page::new(limit, bytes), |value| self.bytes(value));
        entries.map_err(|error| self.pool.read_failed(error))
    }

    fn keys(&self, from: &[u8], limit: usize) -> Result<Vec<Vec<u8>>, Failure> {
        let entries = self.entries(from, None, Page::new(limit, usize::MAX), |_| Ok(Vec::new()));
        Ok(entries.map_err(|error| self.pool.read_failed(error))?.into_iter().map(|(key, _)| key).collect())
    }

    fn is_changed(&self) -> bool {
        !self.changes.is_empty()
    }

    fn flush(&mut self) -> Result<Flushed, Failure> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        let edited = self.edit().map_err(|error| self.pool.read_failed(error))?;
        let number = *self.number.get_or_insert_with(|| self.pool.number_collection());
        self.pool.add_flushed(number, &edited.new);
        self.root = edited.root;
        self.changes.clear();
        self.len = self.tree().len().map_err(|error| self.pool.read_failed(error))?;
        let root = self.root.map(|id| *id.as_bytes());
        Ok(Flushed { root, entries: self.len, objects: edited.new.iter().map(flushed).collect() })
    }
}

/// A turn may fail after its flush, and then no step takes the objects. Its rollback drops the collection.
impl Drop for TreeCollection {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.pool.drop_flushed(number);
        }
    }
}

fn flushed(object: &Object) -> FlushedObject {
    let (id, kind) = (*object.id().as_bytes(), object.kind() as u8);
    FlushedObject { id, kind, bytes: Arc::clone(object.bytes()) }
}
