//! The data that an older version of an actor type has written.

use std::fmt;

use serde::de::DeserializeOwned;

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
