//! The base of all collections: a sorted map whose keys and values are bytes, in memory or in the store of
//! the node.

use std::collections::BTreeMap;
use std::marker::PhantomPinned;
use std::ops::Bound;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::call::codec::unknown_fields::Structs;
use crate::call::codec::{self, Shape};
use crate::call::failure::{Failure, FailureCode};
use crate::durable::state_error::StateError;
use crate::durable::stored_state::EmptyField;
use crate::durable::value_codec::ValueCodec;
use crate::node::{self, Entries};

/// A field of which only the changes are stored. Implemented only by the collections of this crate.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a collection",
    note = "collections are `Map`, `List`, `Value` and `Blob`; serde stores any other field as a whole"
)]
pub trait CollectionField: sealed::Sealed {
    /// The type of the values.
    type Item;

    /// Whether each entry is one encoded value. Only the node uses this, to find large objects in values.
    #[doc(hidden)]
    const HAS_VALUES: bool;

    /// The underlying map.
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

/// The entries of a collection.
#[derive(Default)]
pub struct Contents {
    backing: Backing,
    values: ValueCodec,
    /// True while the actor's state is encoded, if this collection is one of the actor's own fields. A collection that
    /// a handler has moved anywhere else is not saved, so it must not be encoded.
    pub(super) is_saved: bool,
    /// Whether this invocation has written to the collection.
    pub(crate) is_changed: bool,
    /// Makes collections the only types in a state that are not `Unpin`. `#[actor]` uses this property to
    /// detect a collection inside another value.
    _pinned: PhantomPinned,
}

enum Backing {
    /// The entries of an actor without a store, or of a collection that is not attached to the store yet.
    Memory(BTreeMap<Vec<u8>, Vec<u8>>),
    /// The entries are in the store, under this name.
    Stored(&'static str),
}

impl Default for Backing {
    fn default() -> Self {
        Self::Memory(BTreeMap::new())
    }
}

impl Contents {
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        match &self.backing {
            Backing::Memory(entries) => Ok(entries.get(key).cloned()),
            Backing::Stored(name) => Ok(node::get(name, key)?),
        }
    }

    pub(crate) fn len(&self) -> u64 {
        match &self.backing {
            Backing::Memory(entries) => entries.len() as u64,
            // The error can be ignored: if the store fails, the node fails the invocation whatever the handler does.
            Backing::Stored(name) => node::length(name).unwrap_or_default(),
        }
    }

    pub(crate) fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.is_changed = true;
        match &mut self.backing {
            Backing::Memory(entries) => drop(entries.insert(key, value)),
            Backing::Stored(name) => node::put(name, &key, &value),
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

    pub(crate) fn remove(&mut self, key: &[u8]) {
        self.is_changed = true;
        match &mut self.backing {
            Backing::Memory(entries) => drop(entries.remove(key)),
            Backing::Stored(name) => node::remove(name, key),
        }
    }

    /// Entries with `from <= key < to`, in order, at most `limit`.
    pub(crate) fn range(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Entries, StateError> {
        if limit == 0 || to.is_some_and(|to| to <= from) {
            return Ok(Entries::new());
        }
        match &self.backing {
            Backing::Memory(entries) => {
                let end = to.map_or(Bound::Unbounded, Bound::Excluded);
                let found = entries.range::<[u8], _>((Bound::Included(from), end)).take(limit);
                Ok(found.map(|(key, value)| (key.clone(), value.clone())).collect())
            }
            Backing::Stored(name) => Ok(node::range(name, from, to, limit)?),
        }
    }

    /// Removes every entry.
    pub(crate) fn clear(&mut self) -> Result<(), StateError> {
        self.is_changed = true;
        match &mut self.backing {
            Backing::Memory(entries) => entries.clear(),
            Backing::Stored(name) => node::clear(name)?,
        }
        Ok(())
    }

    /// Attaches the collection to the store, under one of `names`. The actor's `Default` may have put entries
    /// into the collection. These entries are stored only if the stored collection is empty. A query does not
    /// store them, and reads them from memory.
    pub(crate) fn attach(
        &mut self,
        names: &'static [&'static str],
        values: ValueCodec,
        is_query: bool,
    ) -> Result<(), Failure> {
        let name = stored_name(names)?;
        if let Backing::Memory(entries) = &mut self.backing
            && !entries.is_empty()
            && node::length(name)? == 0
        {
            if is_query {
                return Ok(());
            }
            for (key, value) in std::mem::take(entries) {
                node::put(name, &key, &values.with_version(value));
            }
        }
        (self.backing, self.values) = (Backing::Stored(name), values);
        Ok(())
    }

    /// Whether the store has entries under one of `names`, and lacks one of those in memory.
    pub(crate) fn conflicts(
        &self,
        names: &'static [&'static str],
        values: &ValueCodec,
    ) -> Result<bool, Failure> {
        let Backing::Memory(entries) = &self.backing else { return Ok(false) };
        let name = stored_name(names)?;
        if node::length(name)? == 0 {
            return Ok(false);
        }
        // After a rollback, `migrate` runs again and may well produce what it has stored before.
        for (key, value) in entries {
            if node::get(name, key)? != Some(values.with_version(value.clone())) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads the entries if a handler has moved this collection from another field. Call this before any
    /// collection is stored, because storing the other field may overwrite these entries.
    pub(crate) fn moved(&self, names: &[&'static str]) -> Result<Option<Entries>, Failure> {
        match self.backing {
            Backing::Stored(name) if !names.contains(&name) => {
                node::range(name, &[], None, usize::MAX).map(Some)
            }
            Backing::Stored(_) | Backing::Memory(_) => Ok(None),
        }
    }

    /// Replaces the entries in the store if a handler has assigned another collection to the field. `moved`
    /// is the result of [`Self::moved`].
    pub(crate) fn store(
        &mut self,
        names: &'static [&'static str],
        values: &dyn Fn() -> ValueCodec,
        moved: Option<Entries>,
    ) -> Result<(), Failure> {
        let entries: Entries = match (moved, &mut self.backing) {
            (Some(moved), _) => converted(moved, &self.values, &values())?,
            (None, Backing::Stored(_)) => return Ok(()),
            (None, Backing::Memory(entries)) => {
                let (values, entries) = (values(), std::mem::take(entries));
                entries.into_iter().map(|(key, value)| (key, values.with_version(value))).collect()
            }
        };
        let name = stored_name(names)?;
        node::clear(name)?;
        entries.iter().for_each(|(key, value)| node::put(name, key, value));
        (self.backing, self.values, self.is_changed) = (Backing::Stored(name), values(), true);
        Ok(())
    }
}

/// Converts the values that a handler has moved from one collection to another, if either has a migration.
fn converted(mut entries: Entries, from: &ValueCodec, to: &ValueCodec) -> Result<Entries, Failure> {
    if from.has_older_values() || to.has_older_values() {
        let unfit = |error| {
            Failure::new(FailureCode::UnfitState, format!("a moved value cannot be migrated: {error}"))
        };
        for (_, value) in &mut entries {
            if let Some(moved) = from.moved(value, to).map_err(unfit)? {
                *value = moved;
            }
        }
    }
    Ok(entries)
}

/// The name under which a collection has entries. A renamed collection keeps its former name in the store,
/// because an older build may still use it. Fails if two names have entries, because those of one would be hidden.
fn stored_name(names: &'static [&'static str]) -> Result<&'static str, Failure> {
    let mut found = None;
    for name in names {
        if names.len() > 1
            && node::length(name)? > 0
            && let Some(other) = found.replace(*name)
        {
            let detail = format!("one collection is stored as `{other}` and as `{name}`");
            return Err(Failure::new(FailureCode::UnfitState, detail));
        }
    }
    Ok(found.unwrap_or(names[0]))
}

/// Encodes the collection as `()` among the plain fields of its actor, because the entries are stored
/// separately.
///
/// Fails for a collection inside another value. `#[actor]` catches most such cases at compile time, because a value
/// that contains a collection is not `Unpin`. But a `Box`, an `Arc` or a `BTreeMap` is `Unpin` whatever it contains, so
/// only this check finds a collection in them.
impl Serialize for Contents {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let would_lose_entries = match &self.backing {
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
