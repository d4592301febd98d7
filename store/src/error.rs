//! The errors of invalid objects, and of objects that cannot be read.

use gritmesh_runtime::DiskError;

use crate::id::{ObjectId, ObjectKind};

/// The reason why an object is refused. Every variant has a stable code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ObjectError {
    /// The first byte names a version of the encoding that this build does not know.
    #[error("the object has format {found}, which this version does not know")]
    Format {
        /// The first byte of the object, which names the version.
        found: u8,
    },
    /// The bytes are not an archive of this kind.
    #[error("the bytes are not a {kind}")]
    Malformed {
        /// The kind that the bytes should have.
        kind: ObjectKind,
    },
    /// The encoding is valid but not canonical, so it would give the same object a second id.
    #[error("the {kind} is not in its canonical form")]
    NotCanonical {
        /// The kind of the object.
        kind: ObjectKind,
    },
    /// The id belongs to these bytes, but the object is of another kind than the reader expects.
    #[error("the object is a {found}, not a {expected}")]
    WrongKind {
        /// The kind of object that the reader needs.
        expected: ObjectKind,
        /// The kind for which the hash matches the id.
        found: ObjectKind,
    },
    /// The hash of the bytes differs from the requested id.
    #[error("the object has the hash {found}, not {expected}")]
    WrongHash {
        /// The id by which the object was requested.
        expected: ObjectId,
        /// The hash of the bytes.
        found: ObjectId,
    },
    /// A part exceeds its size limit.
    #[error("{what} has a size of {size}; at most {limit} is allowed")]
    TooLarge {
        /// The name of the part, such as a key.
        what: &'static str,
        /// The size of the part, in bytes or entries.
        size: u64,
        /// The largest size that the part may have.
        limit: u64,
    },
    /// Keys are not in ascending order.
    #[error("the keys of {what} are not in order")]
    Unsorted {
        /// The part that contains the keys.
        what: &'static str,
    },
    /// A key occurs twice.
    #[error("a key of {what} occurs twice")]
    Duplicate {
        /// The part that contains the key.
        what: &'static str,
    },
    /// Objects are nested more deeply than is allowed.
    #[error("{what} is nested deeper than {limit}")]
    TooDeep {
        /// The name of the structure that is nested too deeply.
        what: &'static str,
        /// The largest number of levels.
        limit: usize,
    },
    /// An object contains a reference that is not allowed, for example from a tree node to another of the same level.
    #[error("{what} refers to an object that is not allowed there")]
    BrokenLink {
        /// The object that contains the reference.
        what: &'static str,
    },
    /// A field has an invalid value.
    #[error("{what} has an invalid value")]
    Invalid {
        /// The name of the field.
        what: &'static str,
    },
}

impl ObjectError {
    /// The stable code of this error.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Format { .. } => "object_format",
            Self::Malformed { .. } => "object_malformed",
            Self::NotCanonical { .. } => "object_not_canonical",
            Self::WrongKind { .. } => "object_wrong_kind",
            Self::WrongHash { .. } => "object_wrong_hash",
            Self::TooLarge { .. } => "object_too_large",
            Self::Unsorted { .. } => "object_unsorted",
            Self::Duplicate { .. } => "object_duplicate_key",
            Self::TooDeep { .. } => "object_too_deep",
            Self::BrokenLink { .. } => "object_broken_link",
            Self::Invalid { .. } => "object_invalid",
        }
    }
}

/// Fails if a part exceeds its size limit.
pub(crate) const fn at_most(what: &'static str, size: u64, limit: u64) -> Result<(), ObjectError> {
    if size > limit { Err(ObjectError::TooLarge { what, size, limit }) } else { Ok(()) }
}

/// The reason why an object cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The object does not exist in the source.
    #[error("object {0} is missing")]
    Missing(ObjectId),
    /// The disk cannot be read.
    #[error(transparent)]
    Unavailable(#[from] DiskError),
}

/// An error of an operation over several objects.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GritError {
    /// An object cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// An object exists but is invalid.
    #[error("object {id}: {error}")]
    Object {
        /// The id of the object.
        id: ObjectId,
        /// What is wrong with the object.
        #[source]
        error: ObjectError,
    },
    /// The operation is not allowed. For example, a key is too long, or the result would be too large.
    #[error("{0}")]
    Argument(#[source] ObjectError),
}

impl GritError {
    /// The stable code of this error.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Read(ReadError::Missing(_)) => "object_missing",
            Self::Read(ReadError::Unavailable { .. }) => "object_unavailable",
            Self::Object { error, .. } | Self::Argument(error) => error.as_str(),
        }
    }
}
