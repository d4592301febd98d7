//! Errors of reading a shard's state and of decoding its bytes.

use gritmesh_runtime::{DiskError, Failure, FailureCode, Token};
use gritmesh_store::{ObjectError, ObjectId, PackError};

/// An error of a shard's state. Nothing was changed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ShardStateError {
    /// The disk returned an error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Bytes are not in the expected form.
    #[error("{what} is malformed")]
    Malformed {
        /// What the bytes should be, such as a head.
        what: &'static str,
    },
    /// Bytes are not an object of the expected kind.
    #[error(transparent)]
    Object(#[from] ObjectError),
    /// Bytes are not a pack.
    #[error(transparent)]
    Pack(#[from] PackError),
    /// An object is missing, or its content does not match its id. A peer may have an intact copy.
    #[error("object {id} at token {token} is {}", if *missing { "missing" } else { "damaged" })]
    Damaged {
        /// The token of the actor that owns the object.
        token: Token,
        /// The id by which the object was requested.
        id: ObjectId,
        /// `true` if the object is missing, `false` if it exists but is damaged.
        missing: bool,
    },
    /// The item does not exist, or it belongs to another actor or tenant. The caller cannot tell the difference.
    #[error("not found")]
    NotFound,
    /// The item is in no kept step of the actor. It may have been in a step that was cut.
    #[error("not found; {cut} steps were cut from the history, and it may have been in one of them")]
    NotKept {
        /// The number of steps that were cut.
        cut: u64,
    },
    /// A value exceeds its size limit.
    #[error("{what} has {bytes} bytes, at most {limit} are allowed")]
    TooLarge {
        /// Which value is too large.
        what: &'static str,
        /// The size of the value in bytes.
        bytes: usize,
        /// The largest size in bytes that the value may have.
        limit: usize,
    },
    /// The objects of a history are intact, but inconsistent with each other.
    #[error("the history is broken at step {id}: {what}")]
    Broken {
        /// The step at which the history is broken.
        id: ObjectId,
        /// A description of the inconsistency.
        what: &'static str,
    },
    /// A newer release of Gritmesh has raised the shard's format level. The data must stay as it is.
    #[error(
        "it has format level {level}, and this release of Gritmesh supports level {supported}: start a newer release"
    )]
    NewerFormat {
        /// The format level of the shard.
        level: u8,
        /// The highest level that this release supports.
        supported: u8,
    },
    /// A log has a command of a newer release of Gritmesh. The data must stay as it is.
    #[error("it has a command with the unknown tag {tag}: start a newer release of Gritmesh")]
    UnknownCommand {
        /// The first byte of the command, which names its kind.
        tag: u8,
    },
}

impl ShardStateError {
    /// Whether the error means that stored data is damaged. `false` if the disk only failed to read it, or if the data
    /// needs a newer release.
    pub fn is_damage(&self) -> bool {
        !self.needs_newer_release() && !matches!(self, Self::Disk(error) if !error.is_damage())
    }

    /// Whether only a newer release of Gritmesh can use the data.
    pub const fn needs_newer_release(&self) -> bool {
        matches!(self, Self::NewerFormat { .. } | Self::UnknownCommand { .. })
    }

    /// Converts the error into the failure that callers get if the actor cannot be loaded.
    pub fn into_failure(self) -> Failure {
        let code = match &self {
            Self::TooLarge { .. } => FailureCode::TooLarge,
            _ => FailureCode::ActivationFailed,
        };
        Failure::new(code, self.to_string())
    }
}
