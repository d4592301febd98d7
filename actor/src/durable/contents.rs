//! The base of all collections: a sorted map whose keys and values are bytes, in memory or in the store.

use std::collections::BTreeMap;
use std::marker::PhantomPinned;
use std::ops::Bound;

use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{Failure, FailureCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::activation::host::collection::{Collection, Entries, Flushed, up_to_bytes};
use crate::call::codec::unknown_fields::Structs;
use crate::call::codec::{self, Shape};
use crate::durable::first_failure::FirstFailure;
use crate::durable::large_blob::{BlobWatch, ChangedBlobs};
use crate::durable::migration_budget::{CHANGED_COLLECTION_BYTES, MigrationBudget};
use crate::durable::pages::{each_entry, empty};
use crate::durable::state_error::StateError;
use crate::durable::stored_state::EmptyField;
use crate::durable::value_codec::ValueCodec;

/// A field of which only the changes are stored. Implemented only by the collections of this crate.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a collection",
    note = "collections are `Map`, `List`, `Value` and `Blob`; serde stores any other field as a whole"
)]
pub trait CollectionField: sealed::Sealed {
    /// The type of the values.
    type Item;

    /// Whether each entry is one encoded value. Otherwise, the entries are pieces of bytes.
    #[doc(hidden)]
    const HAS_VALUES: bool;

    /// The map from encoded keys to encoded values in which the collection is stored.
    #[doc(hidden)]
    fn contents(&mut self) -> &mut Contents;

    /// The shape of the collection. If its values are structs, also the shapes of their fields, by name.
    #[doc(hidden)]
    fn shapes(structs: &Structs) -> (Shape, BTreeMap<String, Shape>)
    where
        Self: Sized;
}

pub(crate) mod sealed {
    /// Implemented only by types of this crate.
    #[expect(unnameable_types, reason = "other crates must not be able to name it")]
    pub trait Sealed {}
}

/// The entries of a collection. They are behind a lock because a read may record a failure, although a query borrows
/// the actor only with `&self`. The lock is never contended.
#[derive(Default)]
pub struct Contents {
    entries: Mutex<Inner>,
    values: ValueCodec,
    /// The name under which the entries are stored.
    name: &'static str,
    /// True while the actor's state is encoded, if this collection is one of the actor's own fields. A collection that
    /// a handler has moved anywhere else is not saved, so it must not be encoded.
    pub(super) is_saved: bool,
    /// How often the state had been saved when this collection was last in one of the actor's stored fields.
    /// `None` if it has never been in one.
    pub(super) saves: Option<u64>,
    /// Makes collections the only types of a state that are not `Unpin`. `#[actor]` uses this property to detect a
    /// collection inside another value.
    _pinned: PhantomPinned,
}

/// A collection in the store.
pub(crate) struct StoredCollection {
    /// The name under which the entries are stored.
    pub(crate) name: &'static str,
    pub(crate) stored: Box<dyn Collection>,
    pub(crate) values: ValueCodec,
    pub(crate) blobs: BlobWatch,
    pub(super) failure: FirstFailure,
}

#[derive(Default)]
struct Inner {
    backing: Backing,
    /// The first failure of the store. The turn in which it occurred is rolled back.
    failure: FirstFailure,
    /// The large blobs in the stored entries that have changed.
    blobs: BlobWatch,
}

enum Backing {
    /// The entries of an actor without a store, or of a collection that is not attached to the store yet.
    Memory(BTreeMap<Vec<u8>, Vec<u8>>),
    Stored(Box<dyn Collection>),
}

impl Default for Backing {
    fn default() -> Self {
        Self::Memory(BTreeMap::new())
    }
}

impl Contents {
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.read(|entries| Ok(entries.get(key).cloned()), |stored| stored.get(key))
    }

    pub(crate) fn len(&self) -> u64 {
        match &self.entries.lock().backing {
            Backing::Memory(entries) => entries.len() as u64,
            Backing::Stored(stored) => stored.len(),
        }
    }

    pub(crate) fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        let Inner { backing, blobs, .. } = self.entries.get_mut();
        match backing {
            Backing::Memory(entries) => drop(entries.insert(key, value)),
            Backing::Stored(stored) => {
                blobs.put(&key, &value);
                stored.put(&key, value);
            }
        }
    }

    /// Sets the value of a key. Fields of the old value that `T` does not know are preserved, because a newer
    /// build may have written them.
    pub(crate) fn set<T>(&mut self, key: Vec<u8>, value: &T) -> Result<(), StateError>
    where
        T: Serialize + DeserializeOwned,
    {
        let has_fields = codec::known_fields::<T>().is_some();
        let old = if has_fields { self.get(&key)? } else { None };
        self.replace(key, old.as_deref(), value)
    }

    /// Replaces the encoded value `old`, which the caller has already read. Fields of `old` that `T` does not
    /// know are preserved.
    pub(crate) fn replace<T>(&mut self, key: Vec<u8>, old: Option<&[u8]>, value: &T) -> Result<(), StateError>
    where
        T: Serialize + DeserializeOwned,
    {
        let bytes = self.values.encode(value, old)?;
        self.put(key, bytes);
        Ok(())
    }

    /// How the values are encoded.
    pub(crate) const fn values(&self) -> &ValueCodec {
        &self.values
    }

    /// Migrates values to this build's version of the actor type, beginning with the key `from`, until the step
    /// is full. Returns the key of the next value, if there is one.
    pub(crate) fn migrate_values(
        &mut self,
        from: &[u8],
        budget: &mut MigrationBudget,
    ) -> Result<Option<Vec<u8>>, StateError> {
        let (mut from, mut is_changed) = (from.to_vec(), false);
        // The values are read one by one, because each may be as large as a step.
        while let Some((key, value)) = self.range(&from, None, 1)?.pop() {
            if !budget.add_value() {
                return Ok(Some(key));
            }
            if let Some(migrated) = self.values.migrated(&value)? {
                let migrated = self.values.with_version(migrated);
                let nodes = if is_changed { 0 } else { CHANGED_COLLECTION_BYTES };
                if !budget.add_bytes(nodes + key.len() + migrated.len()) {
                    return Ok(Some(key));
                }
                is_changed = true;
                self.put(key.clone(), migrated);
            }
            from = key;
            from.push(0);
        }
        Ok(None)
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        let Inner { backing, blobs, .. } = self.entries.get_mut();
        match backing {
            Backing::Memory(entries) => drop(entries.remove(key)),
            Backing::Stored(stored) => {
                blobs.remove(key);
                stored.remove(key);
            }
        }
    }

    /// Entries with `from <= key < to`, in order, at most `limit`.
    pub(crate) fn range(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Entries, StateError> {
        self.page(from, to, limit, usize::MAX)
    }

    /// Like [`Self::range`], but without the entries after those that have `bytes` together.
    pub(crate) fn page(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
        bytes: usize,
    ) -> Result<Entries, StateError> {
        if to.is_some_and(|to| to <= from) {
            return Ok(Entries::new());
        }
        let in_memory = |entries: &BTreeMap<Vec<u8>, Vec<u8>>| {
            let end = to.map_or(Bound::Unbounded, Bound::Excluded);
            let found = entries.range::<[u8], _>((Bound::Included(from), end)).take(limit);
            Ok(up_to_bytes(found.map(|(key, value)| (key.clone(), value.clone())), bytes))
        };
        self.read(in_memory, |stored| stored.page(from, to, limit, bytes))
    }

    /// Removes every entry.
    pub(crate) fn clear(&mut self) -> Result<(), StateError> {
        let inner = self.entries.get_mut();
        match &mut inner.backing {
            Backing::Memory(entries) => entries.clear(),
            Backing::Stored(stored) => {
                inner.blobs.clear();
                if let Err(failure) = empty(stored.as_mut()) {
                    inner.failure.record(&failure);
                    return Err(failure.into());
                }
            }
        }
        Ok(())
    }

    fn read<T>(
        &self,
        in_memory: impl FnOnce(&BTreeMap<Vec<u8>, Vec<u8>>) -> Result<T, Failure>,
        in_store: impl FnOnce(&dyn Collection) -> Result<T, Failure>,
    ) -> Result<T, StateError> {
        let inner = self.entries.lock();
        let result = match &inner.backing {
            Backing::Memory(entries) => in_memory(entries),
            Backing::Stored(stored) => in_store(stored.as_ref()),
        };
        result.map_err(|failure| {
            inner.failure.record(&failure);
            failure.into()
        })
    }

    /// Attaches the collection to the store. Entries that the collection already has in memory, for example
    /// from the actor's `Default`, are stored only if the stored collection is empty.
    pub(crate) fn attach(&mut self, mut collection: StoredCollection) {
        let inner = self.entries.get_mut();
        if let Backing::Memory(entries) = std::mem::take(&mut inner.backing)
            && collection.stored.is_empty()
        {
            collection.fill(entries);
        }
        let StoredCollection { name, stored, values, blobs, failure } = collection;
        *inner = Inner { backing: Backing::Stored(stored), failure, blobs };
        (self.name, self.values) = (name, values);
    }

    /// Returns the changes, and the name under which they must be stored. `names` are the names that the field
    /// may have in the store. If a handler has replaced the whole collection, `open` provides the stored
    /// collection, whose entries are then replaced. If a handler has moved the collection here from another
    /// field, all entries count as changed.
    pub(crate) fn flush(
        &mut self,
        names: &[&'static str],
        open: &dyn Fn() -> Result<StoredCollection, Failure>,
    ) -> Result<Option<(&'static str, Flushed)>, Failure> {
        let inner = self.entries.get_mut();
        let mut is_moved = false;
        if let Backing::Memory(entries) = &mut inner.backing {
            let mut collection = open()?;
            collection.blobs.clear();
            empty(collection.stored.as_mut())?;
            collection.fill(std::mem::take(entries));
            let StoredCollection { name, stored, values, blobs, failure } = collection;
            *inner = Inner { backing: Backing::Stored(stored), failure, blobs };
            (self.name, self.values) = (name, values);
        } else if !names.contains(&self.name) {
            is_moved = true;
            let replaced = open()?;
            inner.convert(&self.values, &replaced.values)?;
            inner.note_blobs_again(&replaced.blobs)?;
            (self.name, self.values) = (replaced.name, replaced.values);
        }
        match &mut inner.backing {
            Backing::Stored(stored) if is_moved || stored.is_changed() => {
                Ok(Some((self.name, stored.flush()?)))
            }
            Backing::Stored(_) | Backing::Memory(_) => Ok(None),
        }
    }

    /// The large blobs in the entries that have changed since the last call. `None` if no changed entry contains a
    /// blob, either before or after the change.
    pub(crate) fn take_blobs(&mut self) -> Option<ChangedBlobs> {
        self.entries.get_mut().blobs.take(self.name)
    }

    pub(crate) fn take_failure(&mut self) -> Option<Failure> {
        self.entries.get_mut().failure.take()
    }
}

impl StoredCollection {
    /// Stores entries that were in memory.
    fn fill(&mut self, entries: BTreeMap<Vec<u8>, Vec<u8>>) {
        for (key, value) in entries {
            let value = self.values.with_version(value);
            self.blobs.put(&key, &value);
            self.stored.put(&key, value);
        }
    }
}

impl Inner {
    /// Converts the values that a handler has moved from one collection to another, if either has a migration.
    fn convert(&mut self, from: &ValueCodec, to: &ValueCodec) -> Result<(), Failure> {
        let Backing::Stored(stored) = &mut self.backing else { return Ok(()) };
        if !from.has_older_values() && !to.has_older_values() {
            return Ok(());
        }
        each_entry(stored.as_mut(), |stored, key, value| {
            let unfit = |error| {
                Failure::new(FailureCode::UnfitState, format!("a moved value cannot be migrated: {error}"))
            };
            if let Some(value) = from.moved(value, to).map_err(unfit)? {
                self.blobs.put(key, &value);
                stored.put(key, value);
            }
            Ok(())
        })
    }

    /// Records the blobs of all entries again, because a handler has moved the entries to another collection field.
    /// `replaced` is the `BlobWatch` of the collection that they replace.
    fn note_blobs_again(&mut self, replaced: &BlobWatch) -> Result<(), Failure> {
        let Backing::Stored(stored) = &mut self.backing else { return Ok(()) };
        if !self.blobs.replace(replaced) {
            return Ok(());
        }
        each_entry(stored.as_mut(), |_, key, value| {
            self.blobs.put(key, value);
            Ok(())
        })
    }
}

/// Encodes the collection as `()` among the plain fields of its actor, because the entries are stored
/// separately.
///
/// Refuses a collection inside another value. `#[actor]` detects most such collections at compile time, through
/// `Unpin`. But `Box`, `Arc` and `BTreeMap` are `Unpin` whatever they contain, so this check is needed, too.
/// No other trait can replace `Unpin`: each type of each library would have to implement a trait of this
/// crate.
impl Serialize for Contents {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let would_lose_entries = match &self.entries.lock().backing {
            Backing::Memory(entries) => !entries.is_empty(),
            Backing::Stored(_) => !self.is_saved,
        };
        if would_lose_entries {
            return Err(serde::ser::Error::custom(
                "a `Map`, `List`, `Value` or `Blob` is stored only as a field of the durable actor itself, not of \
                 a value inside it",
            ));
        }
        serializer.serialize_unit()
    }
}

impl<'de> Deserialize<'de> for Contents {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(EmptyField).map(|()| Self::default())
    }
}

impl std::fmt::Debug for Contents {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} entries", self.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Seat {
        sold: bool,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct SeatOfNextBuild {
        sold: bool,
        row: Option<u32>,
        hall: Option<String>,
    }

    #[test]
    fn fields_unknown_to_a_build_are_preserved() {
        let mut contents = Contents::default();
        let whole =
            |sold, hall: Option<&str>| SeatOfNextBuild { sold, row: Some(7), hall: hall.map(str::to_owned) };
        contents.set(vec![1], &whole(false, Some("A"))).unwrap();
        contents.set(vec![1], &Seat { sold: true }).unwrap();
        let read = |contents: &Contents| {
            codec::decode::<SeatOfNextBuild>(&contents.get(&[1]).unwrap().unwrap()).unwrap()
        };
        assert_eq!(read(&contents), whole(true, Some("A")));
        contents.values.removed = vec!["hall"];
        contents.set(vec![1], &Seat { sold: false }).unwrap();
        assert_eq!(read(&contents), whole(false, None), "the field that was declared as removed is dropped");
        contents.remove(&[1]);
        contents.set(vec![1], &Seat { sold: false }).unwrap();
        assert_eq!(read(&contents).row, None, "fields of a removed value do not come back");
    }
}
