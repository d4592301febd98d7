//! Errors of large objects.

use gritmesh_runtime::{Failure, FailureCode};
use gritmesh_store::exchange::ExchangeError;
use gritmesh_store::{GritError, ObjectId};

/// The error for a large object that cannot be stored or read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LargeObjectError {
    /// The tenant has no object with this id.
    #[error("there is no object {id}")]
    Missing {
        /// The id that the catalog of the tenant does not list.
        id: String,
    },
    /// Too few of the nodes that should hold a piece can be reached.
    #[error("too few of the nodes that hold a piece of the object can be reached")]
    NoQuorum,
    /// The disks of the nodes that should hold a piece are full.
    #[error("the disks of the nodes that hold a piece of the object are full")]
    Full,
    /// The tenant's large objects would exceed their limit.
    #[error("the large objects of the tenant have {used_bytes} bytes, and may have at most {limit_bytes}")]
    QuotaExceeded {
        /// The present size of all large objects of the tenant.
        used_bytes: u64,
        /// The size that all objects of the tenant may have together.
        limit_bytes: u64,
    },
    /// The tenant's unfinished uploads through this node are too large. Their pieces belong to no object yet.
    #[error(
        "the tenant has sent {unfinished_bytes} bytes through this node in uploads that have not ended, which is more than \
         twice its limit of {limit_bytes} bytes; the node accepts pieces again within a day"
    )]
    TooManyUnfinished {
        /// The size of these pieces.
        unfinished_bytes: u64,
        /// The size that all objects of the tenant may have together.
        limit_bytes: u64,
    },
    /// This node already runs the maximum number of uploads and downloads.
    #[error("this node already runs {limit} uploads and downloads")]
    Busy {
        /// The number of uploads and downloads that one node may run at the same time.
        limit: usize,
    },
    /// No node sends a piece of the object.
    #[error("piece {piece} of the object cannot be read now")]
    Unavailable {
        /// The id of the piece.
        piece: ObjectId,
    },
    /// A verification has asked every member for a piece of the object, and none has an intact copy.
    #[error("no node has an intact copy of piece {piece} of the object: store the object again")]
    Lost {
        /// The id of the piece.
        piece: ObjectId,
    },
    /// The upload began too long ago, so its first pieces may have expired. Or its start time is in the future,
    /// which means that a clock is wrong.
    #[error("the upload has begun too long ago, or in the future: begin a new one")]
    Expired,
    /// An earlier part of the upload has failed or was cancelled.
    #[error("an earlier part of the upload was not stored: begin a new upload")]
    BrokenUpload,
    /// The id of the content differs from the id that the caller has stated. The object was not added to the catalog.
    #[error("the content has the id {found}")]
    OtherContent {
        /// The id that is derived from the stored content.
        found: ObjectId,
    },
    /// The bytes are not a blob, or a piece does not match the index that names it.
    #[error(transparent)]
    Invalid(#[from] GritError),
    /// A ref does not name the object that the caller expects.
    #[error("the ref names {}", found.as_deref().unwrap_or("no object"))]
    Changed {
        /// The object that the ref names.
        found: Option<String>,
    },
    /// The catalog of the tenant did not answer.
    #[error("the catalog of the tenant: {0}")]
    Catalog(Failure),
}

impl LargeObjectError {
    /// The error of an operation on a piece.
    pub(crate) const fn of_piece(error: ExchangeError, piece: ObjectId) -> Self {
        match error {
            ExchangeError::NoQuorum => Self::NoQuorum,
            ExchangeError::Full => Self::Full,
            ExchangeError::Missing | ExchangeError::Unavailable => Self::Unavailable { piece },
        }
    }
}

impl From<LargeObjectError> for Failure {
    fn from(error: LargeObjectError) -> Self {
        let code = match &error {
            LargeObjectError::Missing { .. } => FailureCode::NotFound,
            LargeObjectError::NoQuorum => FailureCode::NoQuorum,
            LargeObjectError::Full => FailureCode::DiskFull,
            LargeObjectError::QuotaExceeded { .. } | LargeObjectError::TooManyUnfinished { .. } => {
                FailureCode::TooLarge
            }
            LargeObjectError::Busy { .. } => FailureCode::Overloaded,
            LargeObjectError::Unavailable { .. } => FailureCode::NoAnswer,
            LargeObjectError::Expired
            | LargeObjectError::BrokenUpload
            | LargeObjectError::OtherContent { .. }
            | LargeObjectError::Invalid(_)
            | LargeObjectError::Lost { .. }
            | LargeObjectError::Changed { .. } => FailureCode::BadArguments,
            LargeObjectError::Catalog(failure) => failure.code,
        };
        Self::new(code, error.to_string())
    }
}
