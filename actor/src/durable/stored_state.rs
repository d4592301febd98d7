//! The data that an older version of an actor type has written.

use std::fmt;

use serde::de::{DeserializeOwned, Visitor};

use crate::call::codec;
use crate::durable::state_error::StateError;

/// The plain fields of a durable actor, or a value in one of its collections, as an older version of its type
/// wrote them.
#[derive(Clone, Copy)]
pub struct StoredState<'a>(pub(crate) &'a [u8]);

impl StoredState<'_> {
    /// Decodes the stored data as a `T`. For plain fields, `T` is a struct, which need not declare all stored fields.
    /// For a value of a collection, `T` may be any type.
    ///
    /// # Errors
    /// If a field does not fit. The error names the field.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, StateError> {
        Ok(codec::decode_stored(self.0)?)
    }
}

impl fmt::Debug for StoredState<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StoredState({} bytes)", self.0.len())
    }
}

/// Reads the empty field that stands for a collection among the plain fields. Any other value comes from a build in
/// which the field was plain. Accepting it would give an empty collection, and the next step would delete the value.
pub(crate) struct EmptyField;

impl Visitor<'_> for EmptyField {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "no value, because the field is now a collection: let `migrate` read the old value into a struct with a \
             plain field, and copy it to the collection",
        )
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_none<E>(self) -> Result<(), E> {
        Ok(())
    }
}

/// Whether two lists of entries have the same keys. Only the keys tell whether `migrate` has left a collection at its
/// `Default`, because the values of `Default` may differ each time: they may contain the time, or a `HashMap`.
pub(crate) fn have_same_keys(one: &[(Vec<u8>, Vec<u8>)], other: &[(Vec<u8>, Vec<u8>)]) -> bool {
    one.iter().map(|(key, _)| key).eq(other.iter().map(|(key, _)| key))
}

/// Why the result of `migrate` is refused if it conflicts with a stored collection. Only the application knows whether
/// the new entries add to the stored ones or replace them.
pub(crate) fn conflicting_entries(collection: &str) -> String {
    format!(
        "`migrate` puts entries into `{collection}`, which already has other stored entries: let `migrate` keep them \
         in a plain field, and move them in a handler"
    )
}
