//! The keys and values of maps.

use crate::error::{ObjectError, at_most};
use crate::id::{ObjectId, ObjectKind};

/// Maximum length of a key. The keys of mailboxes are the addresses of actors, which have up to 767 bytes.
pub const KEY_BYTES_MAX: usize = 1024;

/// Maximum length of a value in the node itself. A longer value is stored as a blob, so that an edit of an
/// adjacent entry does not write it again.
pub const INLINE_VALUE_BYTES_MAX: usize = 1024;

/// The kind of a map, which determines the allowed values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MapKind {
    /// Keys are names; values are bytes, blobs and trees.
    Tree,
    /// Keys are the addresses of other actors; values are messages.
    Mailbox,
}

impl MapKind {
    /// The kind of the map's nodes.
    pub const fn object_kind(self) -> ObjectKind {
        match self {
            Self::Tree => ObjectKind::Tree,
            Self::Mailbox => ObjectKind::Mailbox,
        }
    }
}

/// The value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// Bytes. If they are longer than [`INLINE_VALUE_BYTES_MAX`], the edit stores them in a blob, and reads return
    /// [`Value::Blob`].
    Bytes(Vec<u8>),
    /// A long value, stored as a blob with this id.
    Blob(ObjectId),
    /// The root of another tree.
    Tree(ObjectId),
    /// The last message to or from another actor.
    Message {
        /// The message's sequence number among those of the same sender and receiver.
        sequence: u64,
        /// The id under which the store has the message.
        id: ObjectId,
    },
}

/// How the bytes of a value in a node are interpreted. The numbers are part of the encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Form {
    Bytes = 0,
    Blob = 1,
    Tree = 2,
    Message = 3,
    /// A node of the level below: the number of entries under it, and its id.
    Child = 4,
}

impl Form {
    pub(super) const fn from_number(number: u8) -> Option<Self> {
        match number {
            0 => Some(Self::Bytes),
            1 => Some(Self::Blob),
            2 => Some(Self::Tree),
            3 => Some(Self::Message),
            4 => Some(Self::Child),
            _ => None,
        }
    }

    /// Whether this form is allowed in a node of this kind and level.
    pub(super) fn fits(self, kind: MapKind, level: u8) -> bool {
        match self {
            Self::Child => level > 0,
            Self::Message => level == 0 && kind == MapKind::Mailbox,
            Self::Bytes | Self::Blob | Self::Tree => level == 0 && kind == MapKind::Tree,
        }
    }

    /// Whether a value of this form may have this length.
    pub(super) fn has_length(self, bytes: usize) -> bool {
        match self {
            Self::Bytes => bytes <= INLINE_VALUE_BYTES_MAX,
            Self::Blob | Self::Tree => bytes == 32,
            Self::Message | Self::Child => bytes == NUMBERED_BYTES,
        }
    }
}

/// The length of a `Form::Message` or `Form::Child` value: a little-endian `u64`, then an object id.
pub(super) const NUMBERED_BYTES: usize = 8 + 32;

pub(super) fn numbered(number: u64, id: &ObjectId) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(NUMBERED_BYTES);
    bytes.extend_from_slice(&number.to_le_bytes());
    bytes.extend_from_slice(id.as_bytes());
    bytes
}

/// Decodes the number and the id of a value whose length has been checked.
pub(super) fn read_numbered(bytes: &[u8]) -> (u64, ObjectId) {
    let (number, id) = bytes.split_first_chunk().expect("the node's check compared the length");
    (u64::from_le_bytes(*number), read_id(id))
}

/// Decodes the id of a value whose length has been checked.
pub(super) fn read_id(bytes: &[u8]) -> ObjectId {
    ObjectId::from_bytes(bytes.try_into().expect("the node's check compared the length"))
}

impl Value {
    /// The encoded form of the value. Bytes that are too long for a node must already be in a blob.
    pub(super) fn into_parts(self) -> (Form, Vec<u8>) {
        match self {
            Self::Bytes(bytes) => (Form::Bytes, bytes),
            Self::Blob(id) => (Form::Blob, id.as_bytes().to_vec()),
            Self::Tree(id) => (Form::Tree, id.as_bytes().to_vec()),
            Self::Message { sequence, id } => (Form::Message, numbered(sequence, &id)),
        }
    }

    /// Decodes a value of a leaf.
    pub(super) fn from_parts(form: Form, bytes: &[u8]) -> Self {
        match form {
            Form::Bytes => Self::Bytes(bytes.to_vec()),
            Form::Blob => Self::Blob(read_id(bytes)),
            Form::Tree => Self::Tree(read_id(bytes)),
            Form::Message | Form::Child => {
                let (sequence, id) = read_numbered(bytes);
                Self::Message { sequence, id }
            }
        }
    }
}

pub(super) fn check_key(key: &[u8]) -> Result<(), ObjectError> {
    at_most("a key", key.len() as u64, KEY_BYTES_MAX as u64)
}
