//! The plain fields of a state in the form of an older version of its type.
//!
//! **Problem.** A new version may store a field in a form that the old build cannot read. After a rollback, the
//! actors that the new build has changed could not run until the new build is deployed again.
//!
//! **Design.** The old build does not have the code that converts a state back. So the new build converts the state
//! in each step, with the type's `migrate_back`, and stores the result in a field before the other fields. The
//! field contains a whole state with its own version. The old build loads this state, and its next step replaces
//! both forms.
//!
//! **Deliberately absent.** Older forms of the values in collections: each value would be stored twice.

use std::collections::BTreeMap;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use crate::call::codec::unknown_fields::Structs;
use crate::call::codec::{self, CodecError, Shape, known_shapes};

/// The name of the field with the older form, as MessagePack encodes it. No Rust field can have this name.
const NAME: &[u8] = b"\xab#older_form";

/// Converts a state to the form that an older build reads. Given `None`, it returns only the shapes of that form's fields.
pub type MigrateBack<A> = fn(Option<&A>) -> OlderForm;

/// The result of a type's `migrate_back`. `#[handlers]` generates the code that creates it.
#[derive(Debug)]
pub struct OlderForm {
    /// `None` if the state has no older form.
    pub(super) encoded: Option<Result<Vec<u8>, CodecError>>,
    /// The shapes of the fields of the older form.
    pub(super) shapes: fn(&Structs) -> BTreeMap<String, Shape>,
}

impl OlderForm {
    /// Converts `state` to its older form. Without a state, only describes the form.
    pub fn of<A, Old: Serialize + DeserializeOwned>(
        migrate_back: fn(&A) -> Option<Old>,
        state: Option<&A>,
    ) -> Self {
        Self {
            encoded: state.and_then(migrate_back).map(|old| codec::encode(&old)),
            shapes: known_shapes::<Old>,
        }
    }
}

/// Prepends an older form to the fields of an encoded state. `None` if the state or the form is not a struct.
pub(super) fn put(older: &[u8], state: &[u8]) -> Option<Vec<u8>> {
    codec::header(older)?;
    let (count, fields) = codec::header(state)?;
    Some([&codec::start_of(count + 1)?, NAME, older, fields].concat())
}

/// Splits encoded fields into the older form at their start, and the remaining fields.
pub(super) fn split(fields: &[u8]) -> Option<(&[u8], &[u8])> {
    let value = fields.strip_prefix(NAME)?;
    let mut reader = rmp_serde::Deserializer::new(value);
    IgnoredAny::deserialize(&mut reader).ok()?;
    Some(value.split_at(value.len() - reader.get_ref().len()))
}
