//! A loose object is an object that the kept steps of a history still need, although the step that added it was cut.
//!
//! They are the objects of the state after the oldest kept step. Each has a row of its own. An object may
//! occur several times in one state, because equal content is one object. Then a second row has the number of
//! occurrences. The object is deleted when it no longer occurs.

use bytes::Bytes;
use gritmesh_runtime::{Change, Reads, Token};
use gritmesh_store::{Object, ObjectId, ObjectKind};

use crate::disk_tables;
use crate::error::ShardStateError;
use crate::flat::Write;
use crate::keys;
use crate::step_index::{CHECKSUM_BYTES, seal, unseal};

/// The first byte of a loose object's row. A pack begins with a different byte, so a node can tell whether a
/// peer's copy of an object is such a row or a pack.
const FORM: u8 = 2;
/// The length of the row's header, which precedes the object's bytes: [`FORM`] and the object's kind.
const HEAD_BYTES: usize = 2;

/// Encodes the row of a loose object. Its key is [`keys::loose_object`].
pub(crate) fn encode(token: Token, object: &Object) -> Bytes {
    let mut row = Vec::with_capacity(HEAD_BYTES + object.bytes().len() + CHECKSUM_BYTES);
    row.u8(FORM);
    row.u8(object.kind() as u8);
    row.extend_from_slice(object.bytes());
    seal(&keys::loose_object(token, &object.id()), &mut row);
    row.into()
}

/// Decodes the row of a loose object. `None` if any byte of it is wrong.
pub(crate) fn decode(token: Token, id: &ObjectId, row: &[u8]) -> Option<Object> {
    let (kind, bytes) = content(row).filter(|_| is_loose(row))?;
    unseal(&keys::loose_object(token, id), row)?;
    let object = Object::new(kind, bytes.into());
    (object.id() == *id).then_some(object)
}

/// The kind and the bytes of the object in a row, without any check. The caller checks their hash against the id.
pub(crate) fn content(row: &[u8]) -> Option<(ObjectKind, &[u8])> {
    let ([_, kind], rest) = row.split_first_chunk::<HEAD_BYTES>()?;
    let (bytes, _) = rest.split_last_chunk::<CHECKSUM_BYTES>()?;
    Some((ObjectKind::from_number(*kind)?, bytes))
}

/// Whether a peer's copy of an object is the row of a loose object. If not, it is a pack.
pub(crate) fn is_loose(copy: &[u8]) -> bool {
    copy.first() == Some(&FORM)
}

/// How often a loose object occurs in the state after the oldest kept step; zero if there is no such object.
///
/// # Errors
/// If the disk cannot be read, or the row is damaged.
pub(crate) fn occurrences(reads: &dyn Reads, token: Token, id: &ObjectId) -> Result<u64, ShardStateError> {
    occurrences_and_bytes(reads, token, id).map(|(count, _)| count)
}

/// Like [`occurrences`], but also returns the size of the object's row. The size is 0 unless the object occurs once.
pub(crate) fn occurrences_and_bytes(
    reads: &dyn Reads,
    token: Token,
    id: &ObjectId,
) -> Result<(u64, u64), ShardStateError> {
    const MALFORMED: ShardStateError =
        ShardStateError::Malformed { what: "the number of occurrences of an object" };
    let key = keys::occurrences(token, id);
    if let Some(row) = reads.get(disk_tables::OBJECT, &key)? {
        let count = unseal(&key, &row).and_then(|count| count.try_into().ok()).ok_or(MALFORMED)?;
        return Ok((u64::from_le_bytes(count), 0));
    }
    let row = reads.get(disk_tables::OBJECT, &keys::loose_object(token, id))?;
    Ok(row.map_or((0, 0), |row| (1, row.len() as u64)))
}

/// The change that stores how often a loose object occurs. It deletes the row if the number is 1 or 0,
/// because a single occurrence needs no row.
pub(crate) fn put_occurrences(token: Token, id: &ObjectId, count: u64) -> Change {
    let key = keys::occurrences(token, id);
    if count < 2 {
        return Change::delete(disk_tables::OBJECT, key);
    }
    let mut row = Vec::with_capacity(8 + CHECKSUM_BYTES);
    row.u64(count);
    seal(&key, &mut row);
    Change::put(disk_tables::OBJECT, key, row)
}

#[cfg(test)]
mod tests {
    use gritmesh_testkit::MemoryDisk;

    use super::*;

    #[test]
    fn a_row_round_trips_and_any_flipped_bit_is_found() {
        let object = Object::new(ObjectKind::Blob, b"some bytes".as_slice().into());
        let (token, id) = (Token(7), object.id());
        let row = encode(token, &object);
        assert_eq!(decode(token, &id, &row), Some(object));
        assert_eq!(content(&row), Some((ObjectKind::Blob, &b"some bytes"[..])));
        assert_eq!(decode(Token(8), &id, &row), None, "it is a row of another token");
        for at in 0..row.len() {
            let mut changed = row.to_vec();
            changed[at] ^= 1;
            assert_eq!(decode(token, &id, &changed), None, "byte {at}");
        }
        assert!((0..row.len()).all(|end| decode(token, &id, &row[..end]).is_none()));
    }

    #[test]
    fn occurrences_are_counted() {
        let (tables, token) = (MemoryDisk::default(), Token(7));
        let object = Object::new(ObjectKind::Blob, b"some bytes".as_slice().into());
        let id = object.id();
        assert_eq!(occurrences(&tables, token, &id).unwrap(), 0);
        let row = encode(token, &object);
        tables.apply(&[Change::put(disk_tables::OBJECT, keys::loose_object(token, &id), row.as_ref())]);
        for count in [1, 2, 300, 1] {
            tables.apply(&[put_occurrences(token, &id, count)]);
            assert_eq!(occurrences(&tables, token, &id).unwrap(), count);
        }
        assert_eq!(tables.rows_of(disk_tables::OBJECT), 1, "a single occurrence needs no row");
    }
}
