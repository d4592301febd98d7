//! A map of any size, sorted by key.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::call::codec::unknown_fields::{Fields, Structs};
use crate::call::codec::{Shape, key, known_shapes};
use crate::durable::contents::{CollectionField, Contents, sealed::Sealed};
use crate::durable::state_error::StateError;

/// A sorted map of any size. The cost of a change is logarithmic in the number of entries.
///
/// # Keys
/// Integers, `bool`, `char`, `String`, arrays, tuples, `Option`, and structs and enums of these. Their order
/// is that of a derived `Ord`. Maps and floating-point numbers cannot be keys. The encoding of a key never
/// changes, so if the shape of a key type changes, its entries must move to a new map.
///
/// ```
/// use gritmesh_actor::{Map, StateError};
///
/// let mut stock: Map<(String, u32), u64> = Map::default();
/// stock.insert(&("tea".into(), 250), &12)?;
/// stock.insert(&("tea".into(), 50), &3)?;
/// stock.insert(&("salt".into(), 500), &9)?;
///
/// assert_eq!(stock.get(&("tea".into(), 50))?, Some(3));
/// assert_eq!(stock.len(), 3);
/// // Everything of tea, in order.
/// let tea = stock.range(("tea".into(), 0)..("teb".into(), 0), 10)?;
/// assert_eq!(tea, [(("tea".into(), 50), 3), (("tea".into(), 250), 12)]);
/// // Page by page.
/// let first = stock.page(None, 2)?;
/// let second = stock.page(first.last().map(|(key, _)| key), 2)?;
/// assert_eq!((first.len(), second.len()), (2, 1));
/// # Ok::<(), StateError>(())
/// ```
#[derive(Serialize, Deserialize)]
#[serde(transparent, bound = "")]
pub struct Map<K, V> {
    contents: Contents,
    #[serde(skip)]
    of: PhantomData<fn() -> (K, V)>,
}

impl<K: Serialize + DeserializeOwned, V: Serialize + DeserializeOwned> Map<K, V> {
    /// The value of a key.
    ///
    /// # Errors
    /// If the key cannot be encoded, if the store fails, or if the value is of another type.
    pub fn get<Q: Serialize + ?Sized>(&self, key: &Q) -> Result<Option<V>, StateError>
    where
        K: Borrow<Q>,
    {
        let value = self.contents.get(&Self::encode(key)?)?;
        value.map(|value| self.contents.values().decode(&value)).transpose()
    }

    /// Whether a key has a value.
    ///
    /// # Errors
    /// If the key cannot be encoded, or if the store fails.
    pub fn contains<Q: Serialize + ?Sized>(&self, key: &Q) -> Result<bool, StateError>
    where
        K: Borrow<Q>,
    {
        Ok(self.contents.get(&Self::encode(key)?)?.is_some())
    }

    /// Sets the value of a key. Fields of the old value that `V` does not know are preserved, because a newer
    /// build may have written them.
    ///
    /// # Errors
    /// If the store fails, if the key or the value cannot be encoded, or if a new key cannot be decoded again.
    pub fn insert<Q: Serialize + ?Sized>(&mut self, key: &Q, value: &V) -> Result<(), StateError>
    where
        K: Borrow<Q>,
    {
        let key = Self::encode(key)?;
        if let Err(error) = Self::check_readable::<Q>(&key)
            && self.contents.get(&key)?.is_none()
        {
            return Err(error);
        }
        self.contents.set(key, value)
    }

    /// Removes a key, and returns its value if it has one.
    ///
    /// # Errors
    /// If the key cannot be encoded, if the store fails, or if the value is of another type. In all these
    /// cases the key keeps its value.
    pub fn remove<Q: Serialize + ?Sized>(&mut self, key: &Q) -> Result<Option<V>, StateError>
    where
        K: Borrow<Q>,
    {
        let value = self.get(key)?;
        if value.is_some() {
            self.contents.remove(&Self::encode(key)?);
        }
        Ok(value)
    }

    /// Reads the value of a key, lets `change` modify it, and writes it back. `change` gets `None` if the key
    /// has no value. If `change` leaves `None`, the key is removed.
    ///
    /// ```
    /// # use gritmesh_actor::{Map, StateError};
    /// let mut seats: Map<String, u32> = Map::default();
    /// let sold = seats.update("7a", |count| {
    ///     *count.get_or_insert(0) += 1;
    ///     *count
    /// })?;
    /// assert_eq!((sold, seats.get("7a")?), (Some(1), Some(1)));
    /// # Ok::<(), StateError>(())
    /// ```
    ///
    /// # Errors
    /// If the key or the new value cannot be encoded, if a new key cannot be decoded again, if the store fails,
    /// or if the old value is of another type. In all these cases nothing changes.
    pub fn update<Q: Serialize + ?Sized, R>(
        &mut self,
        key: &Q,
        change: impl FnOnce(&mut Option<V>) -> R,
    ) -> Result<R, StateError>
    where
        K: Borrow<Q>,
    {
        let key = Self::encode(key)?;
        let old = self.contents.get(&key)?;
        let mut value = old.as_deref().map(|old| self.contents.values().decode(old)).transpose()?;
        let result = change(&mut value);
        match value {
            Some(value) => {
                if old.is_none() {
                    Self::check_readable::<Q>(&key)?;
                }
                self.contents.replace(key, old.as_deref(), &value)?;
            }
            None if old.is_some() => self.contents.remove(&key),
            None => {}
        }
        Ok(result)
    }

    /// At most `limit` entries whose keys lie in a range, in order.
    ///
    /// # Errors
    /// If a key cannot be encoded, if the store fails, or if an entry is of another type.
    pub fn range(&self, keys: impl RangeBounds<K>, limit: usize) -> Result<Vec<(K, V)>, StateError> {
        let from = match keys.start_bound() {
            Bound::Included(key) => key::encode(key)?,
            Bound::Excluded(key) => after(key::encode(key)?),
            Bound::Unbounded => Vec::new(),
        };
        let to = match keys.end_bound() {
            Bound::Included(key) => Some(after(key::encode(key)?)),
            Bound::Excluded(key) => Some(key::encode(key)?),
            Bound::Unbounded => None,
        };
        self.read(&from, to.as_deref(), limit)
    }

    /// At most `limit` entries, in order, from the start or after a key. If the keys are strings, the first page
    /// needs a type: `page(None::<&str>, 100)`.
    ///
    /// # Errors
    /// If the key cannot be encoded, if the store fails, or if an entry is of another type.
    pub fn page<Q: Serialize + ?Sized>(
        &self,
        after_key: Option<&Q>,
        limit: usize,
    ) -> Result<Vec<(K, V)>, StateError>
    where
        K: Borrow<Q>,
    {
        let from = after_key.map_or_else(|| Ok(Vec::new()), |key| Self::encode(key).map(after))?;
        self.read(&from, None, limit)
    }

    /// Removes all entries. The cost grows with their number.
    ///
    /// # Errors
    /// If the store fails.
    pub fn clear(&mut self) -> Result<(), StateError> {
        self.contents.clear()
    }

    /// Encodes a key, or a borrowed form of it such as `str` for `String`. Refuses an unsized form whose bytes do not
    /// decode as a `K`. For example, if `K` is an array, a slice with the same elements has another encoding, and would
    /// not find the entry.
    fn encode<Q: Serialize + ?Sized>(key: &Q) -> Result<Vec<u8>, StateError> {
        let bytes = key::encode(key)?;
        if is_unsized::<Q>() && key::decode::<K>(&bytes).is_err() {
            let detail =
                "the borrowed key is no valid key of this map; for an array, pass the array and not a slice";
            return Err(StateError::InvalidData { detail: detail.into() });
        }
        Ok(bytes)
    }

    /// Refuses a key that cannot be decoded, because each `range` and `page` that reaches it would fail. This applies
    /// only to new keys: an entry that another build has stored can still be changed.
    fn check_readable<Q: ?Sized>(bytes: &[u8]) -> Result<(), StateError> {
        // `encode` has already decoded an unsized form.
        if is_unsized::<Q>() {
            return Ok(());
        }
        let Err(error) = key::decode::<K>(bytes) else { return Ok(()) };
        Err(StateError::InvalidData { detail: format!("the key cannot be read back: {error}") })
    }

    fn read(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(K, V)>, StateError> {
        let entries = self.contents.range(from, to, limit)?;
        let values = self.contents.values();
        entries.iter().map(|(key, value)| Ok((key::decode(key)?, values.decode(value)?))).collect()
    }
}

impl<K, V> Map<K, V> {
    /// The number of entries.
    pub fn len(&self) -> u64 {
        self.contents.len()
    }

    /// Whether the map is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Whether `Q` is a type such as `str` or a slice. A reference to it also holds a length.
const fn is_unsized<Q: ?Sized>() -> bool {
    size_of::<&Q>() > size_of::<&()>()
}

/// Returns the smallest key that sorts after `key`.
fn after(mut key: Vec<u8>) -> Vec<u8> {
    key.push(0);
    key
}

impl<K, V> Default for Map<K, V> {
    fn default() -> Self {
        Self { contents: Contents::default(), of: PhantomData }
    }
}

impl<K, V> fmt::Debug for Map<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Map({:?})", self.contents)
    }
}

impl<K, V: Fields> Fields for Map<K, V> {
    fn list_structs(structs: &mut Structs) {
        V::list_structs(structs);
    }
}

impl<K, V> Sealed for Map<K, V> {}

impl<K: DeserializeOwned, V: DeserializeOwned> CollectionField for Map<K, V> {
    type Item = V;

    const HAS_VALUES: bool = true;

    fn contents(&mut self) -> &mut Contents {
        &mut self.contents
    }

    fn shapes(structs: &Structs) -> (Shape, BTreeMap<String, Shape>) {
        let (keys, values) = (Shape::of::<K>(), Shape::of::<V>());
        (Shape::Entries(Box::new(keys), Box::new(values)), known_shapes::<V>(structs))
    }
}
