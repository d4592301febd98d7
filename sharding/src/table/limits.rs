//! The limits of the shard table, each with its reason, and the number of shards in a new cluster.

use gritmesh_runtime::Epoch;

/// The number of shards in a new cluster.
pub const SHARDS_DEFAULT: u32 = 64;

/// Maximum number of shards in one table: enough for 16 on each of 256 nodes, and the whole table still fits into
/// one frame.
pub const SHARDS_MAX: usize = 4096;

/// Maximum number of replicas of one shard. With more than seven replicas, a quorum only becomes slower.
pub const REPLICAS_MAX: usize = 7;

/// Greatest epoch that a decoder accepts: a million changes a second for nine years.
pub const EPOCH_MAX: Epoch = Epoch(1 << 48);

/// Greatest term that a decoder accepts. False reports can raise a term only by [`TERM_JUMP_MAX`] each, so
/// terms stay far below this limit and a correction can always use a greater one.
pub const TERM_MAX: u64 = 1 << 62;

/// Maximum amount by which one report of a peer can raise a term in the table. A greater jump is capped at
/// this amount. The limit is large enough for honest reports: a shard that elects a leader every second
/// needs a century for that many terms. And it is small enough for false reports: a billion of them are needed
/// to reach [`TERM_MAX`].
pub const TERM_JUMP_MAX: u64 = 1 << 32;

/// Maximum amount by which one report of a peer can raise an epoch in the table.
pub const EPOCH_JUMP_MAX: u64 = 1 << 20;

/// Largest encoded table in bytes. It has room for [`SHARDS_MAX`] shards, even if no two of them share a node.
pub const TABLE_BYTES_MAX: usize = 1280 * 1024;

/// Largest encoded descriptor in bytes.
pub const DESCRIPTOR_BYTES_MAX: usize = 512;
