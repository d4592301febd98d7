//! Whether the cluster has all copies of its data.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Whether every shard and every large object has all its copies, so that one more disk may be lost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RedundancyStatus {
    /// Whether all nodes that are up have confirmed that no copy is missing.
    pub complete: bool,
    /// What must still happen. Empty if the redundancy is complete.
    pub waits_for: Vec<String>,
    /// The estimated size of the copies that are known to be missing.
    pub left_bytes: u64,
    /// The members that are down or have left. A new node does not know them all, so this has those of all nodes.
    pub absent: Vec<AbsentMember>,
}

/// A member that is down or has left.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    ToSchema,
)]
pub struct AbsentMember {
    /// The member's name.
    pub name: String,
    /// The member's key.
    pub node_id: String,
}

/// The missing copies that one node knows of.
#[derive(Clone, Debug, Default, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct MissingCopies {
    /// The number of shards without a leader, with too few replicas, or with a replica on a node that is not up.
    pub shards: u32,
    /// The number of shards that have no majority of their replicas on nodes that are up.
    pub shards_without_majority: u32,
    /// The number of replicas that other nodes lack, fully or in part, of the shards that the node leads.
    pub replicas: u32,
    /// Whether a replica on the node itself is damaged, or fetches a snapshot.
    pub has_incomplete_replicas: bool,
    /// Whether the node's disk is full. It then gets no copies of new data.
    pub is_full: bool,
    /// Whether the node has pieces of large objects that their present holders have not all confirmed.
    pub has_unconfirmed_pieces: bool,
    /// The estimated size of what the node must still send.
    pub left_bytes: u64,
    /// The members in the node's view that are down or have left.
    pub absent: Vec<AbsentMember>,
}
