//! What a node must still copy to other nodes, because they lack replicas of shards or pieces of large objects.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What a node must still copy to others.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    ToSchema,
)]
pub struct CopyStatus {
    /// The number of replicas that other nodes lack, fully or in part, of the shards that the node leads.
    pub replicas: u64,
    /// The estimated bytes still to send for these replicas. Fewer are sent if a receiver already has some of them.
    pub replica_bytes: u64,
    /// The estimated number of copies of pieces of large objects that the node must still send.
    pub pieces: u64,
    /// The estimated size of these copies.
    pub piece_bytes: u64,
    /// How many bytes the node has copied in a second recently.
    pub bytes_per_second: u64,
    /// How many bytes the node may copy in a second now; absent if there is no limit.
    pub limit_per_second: Option<u64>,
}

/// The replica of a shard that another node lacks, fully or in part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicaCopy {
    /// The name of the other node.
    pub node: String,
    /// How much of the shard's state was sent, in percent.
    pub percent: u8,
    /// The estimated size of the rest. A node that has a part of it needs less.
    pub left_bytes: u64,
}
