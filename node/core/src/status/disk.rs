//! The use of a node's disk: how much space each kind of data, tenant and actor type takes.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::CopyStatus;

/// The use of a node's disk.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    ToSchema,
)]
pub struct DiskUsage {
    /// The node's name.
    pub node: String,
    /// The node's key.
    pub node_id: String,
    /// The free space on the file system; absent if it is unknown.
    pub free_bytes: Option<u64>,
    /// The part of the free space that is reserved for work in progress.
    pub reserve_bytes: Option<u64>,
    /// The space of each kind of data.
    pub data: Vec<DataUsage>,
    /// The tenants and actor types with the most data, the largest first.
    pub owners: Vec<OwnerUsage>,
    /// The margin of error of the sizes in `owners`, in percent of all data; 0 if everything was read. One
    /// size in twenty has a larger error.
    pub margin_percent: u8,
    /// The check of all stored data for damage.
    // The box keeps the size of the encoded answers unchanged. Nodes with other releases rely on this size.
    #[serde(default)]
    pub scrub: Box<ScrubStatus>,
    /// What the node must still copy to other nodes.
    #[serde(default)]
    pub copies: Box<CopyStatus>,
}

/// The progress of the scrubber, which checks all stored data for damage.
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
pub struct ScrubStatus {
    /// The size of the data that the current round has checked; absent between two rounds.
    pub checked_bytes: Option<u64>,
    /// When the last complete round ended, in milliseconds since 1970; absent if there was none.
    pub completed_unix_ms: Option<u64>,
    /// The number of damaged objects for which no other node had an intact copy at the end of that round.
    pub unrepaired: u64,
}

/// The space of one kind of data.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    ToSchema,
)]
pub struct DataUsage {
    /// The kind of data, such as `history` or `outboxes`.
    pub kind: String,
    /// Its size.
    pub bytes: u64,
}

/// The space of one kind of data of all actors with the same tenant and type, or of a tenant's large objects.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    ToSchema,
)]
pub struct OwnerUsage {
    /// The tenant.
    pub tenant: String,
    /// The actor type. Empty for large objects, because actors of several types can have the same one.
    pub actor_type: String,
    /// The kind of data.
    pub kind: String,
    /// Its estimated size.
    pub bytes: u64,
}
