//! The errors of the shard table.

use gritmesh_runtime::{Epoch, ShardId};

use super::limits::{REPLICAS_MAX, SHARDS_MAX};

/// An invalid table, an invalid encoding, or a descriptor that does not fit the table. The table stays
/// unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TableError {
    /// The table has no shards.
    #[error("a shard table has at least one shard")]
    NoShards,
    /// The table has too many shards.
    #[error("the table has {shards} shards; at most {SHARDS_MAX} are allowed")]
    TooManyShards {
        /// The number of shards in the refused table.
        shards: usize,
    },
    /// The ranges overlap or leave out a token.
    #[error("the ranges do not cover every token exactly once around shard {shard}")]
    Ranges {
        /// The first shard that does not fit.
        shard: ShardId,
    },
    /// Two ranges have the same shard id.
    #[error("shard {shard} occurs twice")]
    DuplicateShard {
        /// The shard id that both ranges have.
        shard: ShardId,
    },
    /// A shard has too many replicas.
    #[error("shard {shard} has {replicas} replicas; at most {REPLICAS_MAX} are allowed")]
    TooManyReplicas {
        /// The shard with too many replicas.
        shard: ShardId,
        /// The number of replicas that the shard would have.
        replicas: usize,
    },
    /// The replicas are not sorted, or a node occurs twice.
    #[error("the replicas of shard {shard} are not in order")]
    UnsortedReplicas {
        /// The shard whose replicas are not in order.
        shard: ShardId,
    },
    /// A term is beyond [`TERM_MAX`](super::TERM_MAX).
    #[error("shard {shard} has term {term}, which is impossibly high")]
    TermTooHigh {
        /// The shard whose term is too high.
        shard: ShardId,
        /// The term that is too high.
        term: u64,
    },
    /// An epoch is beyond [`EPOCH_MAX`](super::EPOCH_MAX).
    #[error("shard {shard} has epoch {}, which is impossibly high", epoch.0)]
    EpochTooHigh {
        /// The shard whose epoch is too high.
        shard: ShardId,
        /// The epoch that is too high.
        epoch: Epoch,
    },
    /// A descriptor is about a shard that the table does not have.
    #[error("shard {shard} is not in the table")]
    UnknownShard {
        /// The shard that the descriptor names.
        shard: ShardId,
    },
    /// Two tables divide the tokens differently.
    #[error("the tables have different ranges")]
    OtherRanges,
    /// The encoding is longer than the limit.
    #[error("{bytes} bytes are too many; at most {limit} are read")]
    TooLarge {
        /// The length of the encoded table.
        bytes: usize,
        /// The largest length that a node reads.
        limit: usize,
    },
    /// This release does not know the format of the bytes.
    #[error("format {format} is not known to this build")]
    Format {
        /// The number of the format.
        format: u8,
    },
    /// The bytes are invalid.
    #[error("malformed bytes: {detail}")]
    Malformed {
        /// Why the bytes cannot be decoded.
        detail: String,
    },
}
