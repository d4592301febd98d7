//! The records that a node stores about itself: its id, its cluster, its incarnation, and the shards' token
//! ranges.

use gritmesh_runtime::{Change, ClusterId, DiskError, Incarnation, NodeId, Reads, Table};
use gritmesh_sharding::ShardTable;

const CLUSTER: &str = "cluster";
const OWNER: &str = "owner";
const INCARNATION: &str = "incarnation";
const FOUNDING: &str = "founding";
const SHARDS: &str = "shards";
/// The key of the scrubber's progress. The scrubber can start without this record, so damage to it is
/// harmless.
pub(crate) const SCRUB: &[u8] = b"scrub";

/// The records that a node finds on its disk when it starts.
#[derive(Clone, Debug)]
pub struct StoredRecords {
    /// The cluster that the node belongs to.
    pub cluster: Option<ClusterId>,
    /// The node's new incarnation: one more than the last.
    pub incarnation: Incarnation,
    /// The node to which the replicas on this disk belong. No other node may start on this disk.
    pub owner: Option<NodeId>,
    /// The token ranges of the shards.
    pub(crate) table: Option<ShardTable>,
    /// Whether the node was founding its cluster when it stopped.
    pub(crate) founding: bool,
}

/// Why the stored records cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RecordError {
    /// The disk cannot be read.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A record has the wrong length or contains impossible values.
    #[error(
        "record `{key}` of the data directory is damaged: start with an empty directory; restore a backup only if this \
         is the only node, or together with all others"
    )]
    Damaged {
        /// The key of the record.
        key: &'static str,
    },
}

/// Reads the node's records. The caller must then write the new incarnation with [`incarnation`].
///
/// # Errors
/// If a record cannot be read or is damaged.
pub fn stored_records(disk: &dyn Reads) -> Result<StoredRecords, RecordError> {
    let cluster = read(disk, CLUSTER)?.map(ClusterId);
    let last = read(disk, INCARNATION)?.map_or(0, u64::from_le_bytes);
    let table = match disk.get(Table::NODE, SHARDS.as_bytes())? {
        Some(bytes) => Some(ShardTable::decode(&bytes).map_err(|_| RecordError::Damaged { key: SHARDS })?),
        None => None,
    };
    let founding = read::<1>(disk, FOUNDING)?.is_some();
    let owner = read(disk, OWNER)?.map(NodeId);
    Ok(StoredRecords { cluster, incarnation: Incarnation(last + 1), owner, table, founding })
}

fn read<const N: usize>(disk: &dyn Reads, key: &'static str) -> Result<Option<[u8; N]>, RecordError> {
    let Some(value) = disk.get(Table::NODE, key.as_bytes())? else { return Ok(None) };
    value.try_into().map(Some).map_err(|_| RecordError::Damaged { key })
}

/// The record of the cluster's id.
pub(crate) fn cluster(cluster: ClusterId) -> Change {
    Change::put(Table::NODE, CLUSTER, cluster.0.to_vec())
}

/// The record of the node to which the replicas on this disk belong. A new node must write it.
pub fn owner(node: NodeId) -> Change {
    Change::put(Table::NODE, OWNER, node.0.to_vec())
}

/// The record of whether the node must still create the shards of its cluster.
pub(crate) fn founding(founding: bool) -> Change {
    match founding {
        true => Change::put(Table::NODE, FOUNDING, vec![1]),
        false => Change::delete(Table::NODE, FOUNDING),
    }
}

/// The record of the shards' token ranges.
pub(crate) fn table(table: &ShardTable) -> Change {
    Change::put(Table::NODE, SHARDS, table.encode())
}

/// The record of an incarnation. It must be durable before the node sends anything.
pub fn incarnation(incarnation: Incarnation) -> Change {
    Change::put(Table::NODE, INCARNATION, incarnation.0.to_le_bytes().to_vec())
}
