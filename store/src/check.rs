//! Checks objects of all kinds from untrusted bytes.

use std::sync::Arc;

use crate::blob::Blob;
use crate::error::{ObjectError, at_most};
use crate::id::ObjectKind;
use crate::map::{self, MapKind};
use crate::message::Message;
use crate::object::{OBJECT_BYTES_MAX, Object};
use crate::step::Step;

impl Object {
    /// Creates an object from untrusted bytes. Checks everything that can be checked without other objects.
    ///
    /// # Errors
    /// If the bytes are not an object of this kind in its canonical encoding.
    pub fn check(kind: ObjectKind, bytes: Arc<[u8]>) -> Result<Self, ObjectError> {
        check_object(kind, &bytes)?;
        Ok(Self::new(kind, bytes))
    }
}

/// Checks that bytes are an object of this kind in its canonical encoding.
pub(crate) fn check_object(kind: ObjectKind, bytes: &[u8]) -> Result<(), ObjectError> {
    at_most("an object", bytes.len() as u64, OBJECT_BYTES_MAX as u64)?;
    match kind {
        ObjectKind::Blob => Blob::check(bytes),
        ObjectKind::Tree => map::check_node(MapKind::Tree, bytes),
        ObjectKind::Mailbox => map::check_node(MapKind::Mailbox, bytes),
        ObjectKind::Message => Message::decode(bytes).map(drop),
        ObjectKind::Step => Step::decode(bytes).map(drop),
    }
}
