//! Kinds and ids of objects.

use std::fmt;
use std::str::FromStr;

/// The input that BLAKE3 hashes at once with the widest vector instructions: 16 chunks of 1 KiB.
const PARALLEL_BYTES: usize = 16 * 1024;

/// The same with the narrowest vector instructions: 4 chunks. Many nodes of maps lie between both sizes.
const PARALLEL_BYTES_MIN: usize = 4 * 1024;

/// The kind of an object. The kind is hashed into the id, so the bytes of an object cannot be used as an
/// object of another kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum ObjectKind {
    /// A sequence of bytes, with headers.
    Blob = 1,
    /// A node of a sorted map from names to bytes, blobs and trees.
    Tree = 2,
    /// A message that one actor has sent to another.
    Message = 3,
    /// A node of a mailbox: a sorted map from the addresses of other actors to the last message to or from
    /// each of them.
    Mailbox = 4,
    /// One step of an actor.
    Step = 5,
}

impl ObjectKind {
    /// Every kind.
    pub const ALL: [Self; 5] = [Self::Blob, Self::Tree, Self::Message, Self::Mailbox, Self::Step];

    /// The kind with this number.
    pub const fn from_number(number: u8) -> Option<Self> {
        match number {
            1 => Some(Self::Blob),
            2 => Some(Self::Tree),
            3 => Some(Self::Message),
            4 => Some(Self::Mailbox),
            5 => Some(Self::Step),
            _ => None,
        }
    }

    /// The name of the kind.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Blob => "blob",
            Self::Tree => "tree",
            Self::Message => "message",
            Self::Mailbox => "mailbox",
            Self::Step => "step",
        }
    }
}

impl fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The id of an object: BLAKE3 over its kind (one byte) and its canonical encoding.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectId([u8; 32]);

impl ObjectId {
    /// The id of an object with this canonical encoding.
    pub fn of(kind: ObjectKind, bytes: &[u8]) -> Self {
        let mut hasher = blake3::Hasher::new();
        if bytes.len() < PARALLEL_BYTES_MIN {
            hasher.update(&[kind as u8]).update(bytes);
        } else {
            // After a single byte, the hasher would take the first chunks one by one, without vector instructions.
            let (start, rest) = bytes.split_at(bytes.len().min(PARALLEL_BYTES - 1));
            hasher.update(&[&[kind as u8], start].concat()).update(rest);
        }
        Self(*hasher.finalize().as_bytes())
    }

    /// The id with this hash.
    pub const fn from_bytes(hash: [u8; 32]) -> Self {
        Self(hash)
    }

    /// The BLAKE3 hash of the object's kind and content.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&blake3::Hash::from_bytes(self.0).to_hex())
    }
}

impl fmt::Debug for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_string()[..12])
    }
}

impl FromStr for ObjectId {
    type Err = ParseObjectIdError;

    fn from_str(text: &str) -> Result<Self, ParseObjectIdError> {
        let hash = blake3::Hash::from_hex(text).map_err(|_| ParseObjectIdError)?;
        Ok(Self(*hash.as_bytes()))
    }
}

/// The error for a text that is not an object id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParseObjectIdError;

impl fmt::Display for ParseObjectIdError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object id has 64 hexadecimal digits")
    }
}

impl std::error::Error for ParseObjectIdError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_pinned() {
        // If an id changed, stored objects would be lost.
        let id = ObjectId::of(ObjectKind::Blob, b"grit");
        assert_eq!(id.to_string(), PINNED);
        assert_eq!(PINNED.parse(), Ok(id));
        assert_eq!(ObjectId::from_bytes(*id.as_bytes()), id);
    }

    const PINNED: &str = "00c8a7a893f8aea44aaa7bca59e188ab37b216f9fc727c8ff4906085d39f0b30";

    #[test]
    fn an_id_is_the_hash_of_the_kind_and_the_bytes_at_every_size() {
        let limits = [2, PARALLEL_BYTES_MIN, PARALLEL_BYTES, 4 * PARALLEL_BYTES + 18];
        for size in limits.into_iter().flat_map(|limit| limit - 2..=limit) {
            let bytes: Vec<u8> = (0..size).map(|at| (at % 251) as u8).collect();
            let hash = blake3::hash(&[&[ObjectKind::Tree as u8], &bytes[..]].concat());
            assert_eq!(ObjectId::of(ObjectKind::Tree, &bytes).as_bytes(), hash.as_bytes(), "{size} bytes");
        }
    }

    #[test]
    fn the_kind_is_part_of_the_id() {
        assert_ne!(ObjectId::of(ObjectKind::Blob, b"x"), ObjectId::of(ObjectKind::Tree, b"x"));
    }

    #[test]
    fn kinds_keep_their_numbers() {
        for kind in ObjectKind::ALL {
            assert_eq!(ObjectKind::from_number(kind as u8), Some(kind));
        }
        assert_eq!(ObjectKind::from_number(0), None);
        assert_eq!(ObjectKind::from_number(6), None);
    }

    #[test]
    fn other_texts_are_refused() {
        for text in ["", "12", &"g".repeat(64), &"é".repeat(32)] {
            assert!(text.parse::<ObjectId>().is_err(), "{text:?}");
        }
    }
}
