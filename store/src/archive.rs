//! The encoding that all objects share: a version byte, then an rkyv archive without alignment.

use std::sync::Arc;

use rkyv::api::high::{HighSerializer, HighValidator, to_bytes_in};
use rkyv::bytecheck::CheckBytes;
use rkyv::rancor::{Error, Failure};
use rkyv::ser::allocator::ArenaHandle;
use rkyv::ser::{Positional, Writer};
use rkyv::{Portable, Serialize};

use crate::error::{ObjectError, at_most};
use crate::id::ObjectKind;
use crate::object::OBJECT_BYTES_MAX;

/// The version of the encoding.
pub(crate) const FORMAT: u8 = 1;

/// Encodes a record.
pub(crate) fn encode<T>(record: &T, size_hint: usize) -> Arc<[u8]>
where
    T: for<'a> Serialize<HighSerializer<Vec<u8>, ArenaHandle<'a>, Error>>,
{
    let mut buffer = Vec::with_capacity(size_hint + 1);
    buffer.push(FORMAT);
    to_bytes_in::<_, Error>(record, buffer).expect("serialization into memory cannot fail").into()
}

/// Whether [`encode`] would return exactly these bytes. Allocates and copies nothing.
pub(crate) fn is_encoded_as<'b, T>(record: &T, bytes: &'b [u8]) -> bool
where
    T: for<'a> Serialize<HighSerializer<Comparison<'b>, ArenaHandle<'a>, Failure>>,
{
    bytes.first() == Some(&FORMAT)
        && to_bytes_in::<_, Failure>(record, Comparison { expected: bytes, position: 1 })
            .is_ok_and(|comparison| comparison.position == bytes.len())
}

/// A writer that compares its input with the expected bytes, and fails at the first difference.
pub(crate) struct Comparison<'a> {
    expected: &'a [u8],
    position: usize,
}

impl Positional for Comparison<'_> {
    fn pos(&self) -> usize {
        self.position
    }
}

impl Writer<Failure> for Comparison<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let end = self.position + bytes.len();
        let expected = self.expected.get(self.position..end).ok_or(Failure)?;
        self.position = end;
        // A record usually borrows its content from the expected bytes.
        if std::ptr::eq(expected, bytes) || expected == bytes { Ok(()) } else { Err(Failure) }
    }
}

/// Accesses a record without copying. Every length and text in it is checked first.
pub(crate) fn access<A>(kind: ObjectKind, bytes: &[u8]) -> Result<&A, ObjectError>
where
    A: Portable + for<'a> CheckBytes<HighValidator<'a, Failure>>,
{
    at_most("an object", bytes.len() as u64, OBJECT_BYTES_MAX as u64)?;
    match bytes.split_first() {
        None => Err(ObjectError::Malformed { kind }),
        Some((&FORMAT, archive)) => {
            rkyv::access::<A, Failure>(archive).map_err(|_| ObjectError::Malformed { kind })
        }
        Some((&found, _)) => Err(ObjectError::Format { found }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_encoding_matches() {
        let record = (vec![1_u8, 2, 3], 7_u32);
        let bytes = encode(&record, 0);
        assert!(is_encoded_as(&record, &bytes));
        assert!(!is_encoded_as(&record, &[&bytes[..], &[0]].concat()));
        for at in 0..bytes.len() {
            let mut changed = bytes.to_vec();
            changed[at] ^= 1;
            assert!(!is_encoded_as(&record, &changed), "byte {at} is changed");
            assert!(!is_encoded_as(&record, &bytes[..at]), "the bytes end at {at}");
        }
    }
}
