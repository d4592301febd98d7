//! Reads a range of a blob whose objects arrive one after the other, for example from other nodes.

use crate::blob::{Blob, INDEX_PIECES_MAX, span};
use crate::error::{GritError, ObjectError};
use crate::id::{ObjectId, ObjectKind};

/// A part of a blob that is still to be read: an object, and the bytes to take from it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlobRange {
    id: ObjectId,
    /// The level and length that the object must have according to the index above it. `None` for the blob's root.
    expected: Option<(u8, u64)>,
    /// The offset of the first byte of the range. Like `to`, it is relative to the start of the object.
    from: u64,
    to: u64,
}

/// What an object contributes to a [`BlobRange`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RangePart {
    /// The bytes of the object that are in the range.
    Data(Vec<u8>),
    /// The object is an index. These ranges of its pieces must be read next, in order.
    Pieces(Vec<BlobRange>),
}

impl BlobRange {
    /// A range of a whole blob. Bytes after the end of the blob are ignored.
    pub const fn new(id: ObjectId, from: u64, to: u64) -> Self {
        Self { id, expected: None, from, to }
    }

    /// The object to read.
    pub const fn id(&self) -> ObjectId {
        self.id
    }

    /// Whether the object is a leaf, according to the index above it.
    pub const fn is_leaf(&self) -> bool {
        matches!(self.expected, Some((0, _)))
    }

    /// Extracts the range from `bytes`, the encoded object. The caller must check their hash first. This function
    /// checks the object's level and length against the index above it.
    ///
    /// # Errors
    /// If the bytes are not a blob, if they do not match the index above, or if the blob has more index
    /// levels than it needs.
    pub fn read(&self, bytes: &[u8]) -> Result<RangePart, GritError> {
        let failed = |error| GritError::Object { id: self.id, error };
        let blob = Blob::view(bytes).map_err(failed)?;
        let (level, length) = (blob.level(), blob.length());
        match self.expected {
            Some(expected) if expected != (level, length) || blob.headers().next().is_some() => {
                return Err(failed(ObjectError::BrokenLink { what: "a blob" }));
            }
            // An index of a higher level than necessary would give the same bytes a second id, so it is refused.
            None if level > 0 && length <= span(level - 1) => {
                return Err(failed(ObjectError::NotCanonical { kind: ObjectKind::Blob }));
            }
            _ => {}
        }
        let (from, to) = (self.from.min(length), self.to.min(length));
        if let Some(data) = blob.data() {
            let data = data.get(from as usize..to as usize).unwrap_or_default();
            return Ok(RangePart::Data(data.to_vec()));
        }
        let below = level - 1;
        let mut pieces = Vec::with_capacity(INDEX_PIECES_MAX);
        for (at, id) in blob.pieces().enumerate() {
            let start = at as u64 * span(below);
            let end = length.min(start + span(below));
            if start < to && end > from {
                let expected = Some((below, end - start));
                let (from, to) = (from.max(start) - start, to.min(end) - start);
                pieces.push(Self { id, expected, from, to });
            }
        }
        Ok(RangePart::Pieces(pieces))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::blob::LEAF_BYTES;
    use crate::chunks::blob_of;
    use crate::objects::MemoryObjects;

    fn stored(length: usize) -> (Vec<u8>, ObjectId, MemoryObjects) {
        let bytes: Vec<u8> = (0..length).map(|at| (at / 251) as u8).collect();
        let (id, made) = blob_of(&bytes);
        let mut objects = MemoryObjects::new();
        objects.extend(made);
        (bytes, id, objects)
    }

    fn read(objects: &MemoryObjects, range: BlobRange) -> Result<Vec<u8>, GritError> {
        let (mut next, mut found) = (VecDeque::from([range]), Vec::new());
        while let Some(range) = next.pop_front() {
            let object = objects.get(&range.id()).expect("the object is there");
            match range.read(object.bytes())? {
                RangePart::Data(data) => found.extend(data),
                RangePart::Pieces(pieces) => {
                    pieces.into_iter().rev().for_each(|piece| next.push_front(piece))
                }
            }
        }
        Ok(found)
    }

    #[test]
    fn every_range_has_the_bytes_of_the_blob() {
        for length in [0, 1, LEAF_BYTES, LEAF_BYTES + 1, 5 * LEAF_BYTES + 7] {
            let (bytes, id, objects) = stored(length);
            let leaf = LEAF_BYTES as u64;
            for (from, to) in
                [(0, u64::MAX), (0, 1), (leaf - 1, leaf + 1), (leaf, 3 * leaf), (9 * leaf, u64::MAX)]
            {
                let end = (to as usize).min(length);
                let expected = bytes.get(from as usize..end).unwrap_or_default();
                let found = read(&objects, BlobRange::new(id, from, to)).unwrap();
                assert_eq!(found, expected, "{from}..{to} of {length}");
            }
        }
    }

    #[test]
    fn a_range_needs_no_piece_that_it_only_borders_on() {
        let (bytes, id, mut objects) = stored(3 * LEAF_BYTES);
        for leaf in bytes.chunks(LEAF_BYTES).step_by(2) {
            objects.remove(&blob_of(leaf).0).unwrap();
        }
        let middle = BlobRange::new(id, LEAF_BYTES as u64, 2 * LEAF_BYTES as u64);
        assert_eq!(read(&objects, middle).unwrap(), bytes[LEAF_BYTES..2 * LEAF_BYTES]);
    }

    #[test]
    fn a_piece_that_does_not_fit_its_index_is_refused() {
        let (_, id, objects) = stored(2 * LEAF_BYTES);
        let root = objects.get(&id).unwrap().bytes();
        let RangePart::Pieces(pieces) = BlobRange::new(id, 0, u64::MAX).read(root).unwrap() else {
            panic!("an index has pieces")
        };
        let wrong =
            |range: &BlobRange, bytes: &[u8]| matches!(range.read(bytes), Err(GritError::Object { .. }));
        assert!(wrong(&pieces[0], root), "an index instead of a leaf");
        let (_, small, others) = stored(3);
        let other = BlobRange { id: small, ..pieces[0].clone() };
        assert!(wrong(&other, others.get(&small).unwrap().bytes()), "a leaf of another length");
    }
}
