//! The state of an engine's replicas, for debugging.

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod audit;

use gritmesh_runtime::{Instant, NodeId, ShardId};
use gritmesh_shard::WaitingMessage;
use gritmesh_sharding::ReplicaStatus;

/// A replica on this node. Instants are from the node's clock.
#[derive(Clone, Debug)]
pub struct ReplicaReport {
    /// The shard that the replica belongs to.
    pub shard: ShardId,
    /// The replica's state in Raft.
    pub status: ReplicaStatus,
    /// The end of the leader's lease, if this replica leads.
    pub lease: Option<Instant>,
    /// Whether this node serves the shard, as text, such as `serves` or `is about to serve`.
    pub serving: &'static str,
    /// The last log entry whose effect on the state is on the disk.
    pub persisted: u64,
    /// Since when the replica has known no leader.
    pub leaderless_since: Option<Instant>,
    /// The snapshot that the replica is fetching.
    pub pull: Option<SnapshotFetch>,
    /// Messages from the shard's actors that are not acknowledged.
    pub messages: u64,
    /// The oldest message from the shard's actors that is not acknowledged.
    pub oldest_message: Option<WaitingMessage>,
}

/// A snapshot that a replica is fetching.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotFetch {
    /// The node that sends it.
    pub from: NodeId,
    /// The last log entry that the snapshot includes.
    pub index: u64,
    /// The number of chunks that have arrived since the transfer started.
    pub chunks: u64,
    /// What the transfer is waiting for, as text.
    pub waits_for: &'static str,
    /// The number of requests that the sender has not answered.
    pub asked: u32,
    /// When the follower requests the snapshot again, if no chunk arrives before.
    pub asks_at: Instant,
}

/// The role of this node for a shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShardRole {
    pub(crate) leads: bool,
    pub(crate) serves: bool,
    /// The format level after the entries that the replica has applied.
    pub(crate) level: u8,
    /// Whether this node has founded the shard, and is about to raise the shard's format level automatically.
    pub(crate) raises_level: bool,
}
