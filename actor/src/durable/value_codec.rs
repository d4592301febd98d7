//! Encodes and decodes the values of a collection.
//!
//! If a collection has a migration, each stored value begins with the version of the actor type that wrote
//! it. The version is a separate MessagePack extension, so it can precede a value of any type. Other
//! collections store the values without a version.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::call::codec::unknown_fields::Structs;
use crate::call::codec::{self, UnknownFields};
use crate::durable::state_error::StateError;
use crate::durable::stored_state::StoredState;

/// A function that migrates one value of a collection, and encodes the result. The first argument is the version of the
/// actor type that wrote the value. For a value that was stored without a version, it is the oldest version that may
/// have written any part of the actor's state.
pub type MigrateValue = fn(u32, StoredState<'_>) -> Result<Vec<u8>, StateError>;

/// The bytes before a version: the MessagePack marker of an extension with 4 bytes, and the extension's type,
/// which is the letter `V`.
const VERSION: [u8; 2] = [0xd6, b'V'];

/// How a build reads and writes the values of one collection. A collection without a store has the default
/// codec.
#[derive(Default)]
pub(crate) struct ValueCodec {
    /// The version of the actor type.
    pub(crate) version: u32,
    /// The oldest version of the actor type that may have written a value. A value that was stored without a
    /// version counts as a value of this version.
    pub(crate) oldest: u32,
    pub(crate) migrate: Option<MigrateValue>,
    /// Fields of the values that the application has declared as removed.
    pub(crate) removed: Vec<&'static str>,
    /// Lists the structs inside the values whose unknown fields are preserved.
    pub(crate) structs: Option<fn(&mut Structs)>,
}

impl ValueCodec {
    /// Decodes a value, and migrates it first if an older version wrote it.
    pub(crate) fn decode<T: DeserializeOwned>(&self, stored: &[u8]) -> Result<T, StateError> {
        Ok(match self.migrated(stored)? {
            Some(migrated) => codec::decode_stored(&migrated)?,
            None => codec::decode_stored(split(stored).1)?,
        })
    }

    /// Encodes a value that replaces the encoded value `old`. Fields of `old` that `T` does not know are
    /// preserved, because a newer build may have written them.
    pub(crate) fn encode<T>(&self, value: &T, old: Option<&[u8]>) -> Result<Vec<u8>, StateError>
    where
        T: Serialize + DeserializeOwned,
    {
        let mut bytes = codec::encode(value)?;
        // Serde writes some values that it cannot read. Such an entry could not even be removed.
        codec::decode_stored::<T>(&bytes)?;
        if let Some((version, old)) = old.map(|old| self.split(old))
            && self.migration_from(version).is_none()
        {
            let structs = self.structs.map(Structs::listed_by).unwrap_or_default();
            bytes = UnknownFields::of::<T>(old, &structs, &self.removed).add_to(bytes);
        }
        Ok(self.with_version(bytes))
    }

    /// Puts this build's version of the actor type before an encoded value, if the collection has a migration.
    pub(crate) fn with_version(&self, value: Vec<u8>) -> Vec<u8> {
        match self.migrate {
            Some(_) => [&VERSION[..], &self.version.to_be_bytes(), &value].concat(),
            None => value,
        }
    }

    /// Migrates a value that an older version wrote. Returns the new value as bytes, without a version.
    /// `None` if the value needs no migration.
    pub(crate) fn migrated(&self, stored: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        let (version, value) = self.split(stored);
        self.migration_from(version).map(|migrate| migrate(version, StoredState(value))).transpose()
    }

    /// Whether some values may need a migration.
    pub(crate) const fn has_older_values(&self) -> bool {
        self.migrate.is_some() && self.oldest < self.version
    }

    /// Re-encodes a value that moves to a collection with the codec `to`. Applies this codec's migration, then adds the
    /// version of `to`, so that the target collection does not migrate the value again. `None` if no change is needed.
    pub(crate) fn moved(&self, stored: &[u8], to: &Self) -> Result<Option<Vec<u8>>, StateError> {
        let (version, value) = to.split(stored);
        let current = self.migrated(stored)?.or_else(|| to.migration_from(version).map(|_| value.to_vec()));
        Ok(current.map(|value| to.with_version(value)))
    }

    fn split<'a>(&self, stored: &'a [u8]) -> (u32, &'a [u8]) {
        let (version, value) = split(stored);
        (version.max(self.oldest), value)
    }

    fn migration_from(&self, version: u32) -> Option<MigrateValue> {
        self.migrate.filter(|_| version < self.version)
    }
}

/// Splits a stored value into the version that wrote it, which is 0 if there is none, and the encoded value.
fn split(stored: &[u8]) -> (u32, &[u8]) {
    match stored.strip_prefix(&VERSION).and_then(|rest| rest.split_first_chunk::<4>()) {
        // If no bytes follow the extension, it is not a version prefix but the application's own value.
        Some((version, value)) if !value.is_empty() => (u32::from_be_bytes(*version), value),
        _ => (0, stored),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_cents(from: u32, old: StoredState<'_>) -> Result<Vec<u8>, StateError> {
        let euros: u64 = old.read()?;
        assert!(from < 2);
        Ok(codec::encode(&(euros * 100))?)
    }

    #[test]
    fn a_value_of_an_older_version_is_migrated_once() {
        let values = ValueCodec { version: 2, migrate: Some(in_cents), ..ValueCodec::default() };
        let old = codec::encode(&3_u64).unwrap();
        assert_eq!(values.decode::<u64>(&old), Ok(300));
        let new = values.encode(&300_u64, Some(&old)).unwrap();
        assert_eq!((values.decode::<u64>(&new), values.migrated(&new)), (Ok(300), Ok(None)));
        let without = ValueCodec::default();
        assert_eq!(without.decode::<u64>(&new), Ok(300), "a later build may have no migration");
        assert_eq!(without.encode(&3_u64, Some(&new)).unwrap(), old, "its values are stored alone");
    }

    #[test]
    fn an_extension_of_the_application_is_no_version() {
        let extension = [0xd6, b'V', 0, 0, 0, 2];
        assert_eq!(split(&extension), (0, &extension[..]));
        assert_eq!(split(&[&extension[..], &[7]].concat()), (2, &[7][..]));
        assert_eq!(split(&[0xd6]), (0, &[0xd6][..]));
    }
}
