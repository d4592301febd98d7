//! The encoding of tables and descriptors, for peers and for the disk.
//!
//! One byte names the format, and an rkyv archive follows. A table is stored in columns and contains the id
//! of every node only once. So 1,024 shards with three replicas each on a thousand nodes take less than 72
//! KiB. The end of a range is omitted, because it follows from the start of the next range.

use gritmesh_runtime::{Epoch, NodeId, ShardId, Token};
use rkyv::rancor;
use rkyv::{Archive, Deserialize, Serialize};

use super::{DESCRIPTOR_BYTES_MAX, Descriptor, Shard, ShardTable, TABLE_BYTES_MAX, TableError, Version};

/// The first byte. Every new layout gets a new number, and later releases must still read this one. Format 1
/// had no terms and was never written to a disk, so no release reads it.
const FORMAT: u8 = 2;

/// Marks a missing leader in the column of leaders.
const NO_LEADER: u16 = u16::MAX;

#[derive(Archive, Serialize, Deserialize)]
struct Columns {
    /// The ids of all nodes in the table, sorted, each once.
    nodes: Vec<[u8; 32]>,
    ids: Vec<u32>,
    starts: Vec<u64>,
    terms: Vec<u64>,
    epochs: Vec<u64>,
    /// The leader of each shard: an index into `nodes`, or [`NO_LEADER`].
    leaders: Vec<u16>,
    replica_counts: Vec<u8>,
    /// The replicas of all shards in sequence: indexes into `nodes`.
    replicas: Vec<u16>,
}

#[derive(Archive, Serialize, Deserialize)]
struct Row {
    shard: u32,
    term: u64,
    epoch: u64,
    leader: Option<[u8; 32]>,
    replicas: Vec<[u8; 32]>,
}

impl ShardTable {
    /// Encodes the table. Equal tables have equal bytes.
    pub fn encode(&self) -> Vec<u8> {
        let shards = self.shards();
        let mut named = self.holders();
        named.extend(shards.iter().filter_map(|shard| shard.leader));
        let nodes: Vec<NodeId> = named.into_iter().collect();
        let index =
            |node: &NodeId| nodes.binary_search(node).expect("every named node is in the list") as u16;
        let columns = Columns {
            ids: shards.iter().map(|shard| shard.id.0).collect(),
            starts: shards.iter().map(|shard| shard.start.0).collect(),
            terms: shards.iter().map(|shard| shard.term).collect(),
            epochs: shards.iter().map(|shard| shard.epoch.0).collect(),
            leaders: shards.iter().map(|shard| shard.leader.as_ref().map_or(NO_LEADER, index)).collect(),
            replica_counts: shards.iter().map(|shard| shard.replicas.len() as u8).collect(),
            replicas: shards.iter().flat_map(|shard| shard.replicas.iter().map(index)).collect(),
            nodes: nodes.iter().map(|node| node.0).collect(),
        };
        with_format(&rkyv::to_bytes::<rancor::Error>(&columns).expect("writing to memory does not fail"))
    }

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    /// If the bytes are not a table, or exceed a limit.
    pub fn decode(bytes: &[u8]) -> Result<Self, TableError> {
        let archive = without_format(bytes, TABLE_BYTES_MAX)?;
        let columns = rkyv::from_bytes::<Columns, rancor::Error>(archive).map_err(malformed)?;
        Self::from_shards(columns.into_shards()?)
    }
}

impl Columns {
    fn into_shards(self) -> Result<Vec<Shard>, TableError> {
        let count = self.ids.len();
        let columns = [
            self.starts.len(),
            self.terms.len(),
            self.epochs.len(),
            self.leaders.len(),
            self.replica_counts.len(),
        ];
        let replicas: usize = self.replica_counts.iter().map(|count| usize::from(*count)).sum();
        if columns != [count; 5] || replicas != self.replicas.len() {
            return Err(malformed("the columns differ in length"));
        }
        let node = |index: &u16| self.nodes.get(usize::from(*index)).map(|key| NodeId(*key));
        let mut rest = self.replicas.as_slice();
        let mut shards = Vec::with_capacity(count);
        for place in 0..count {
            let (own, others) = rest.split_at(usize::from(self.replica_counts[place]));
            rest = others;
            let replicas: Option<Vec<NodeId>> = own.iter().map(node).collect();
            let leader = match self.leaders[place] {
                NO_LEADER => None,
                index => Some(node(&index).ok_or_else(|| malformed("a leader is not listed"))?),
            };
            // If two ranges start at the same token, the end precedes the start, and the table is refused.
            let end = self.starts.get(place + 1).map_or(u64::MAX, |next| next.wrapping_sub(1));
            shards.push(Shard {
                id: ShardId(self.ids[place]),
                start: Token(self.starts[place]),
                end: Token(end),
                term: self.terms[place],
                epoch: Epoch(self.epochs[place]),
                leader,
                replicas: replicas.ok_or_else(|| malformed("a replica is not listed"))?,
            });
        }
        Ok(shards)
    }
}

impl Descriptor {
    /// Encodes the descriptor.
    pub fn encode(&self) -> Vec<u8> {
        let row = Row {
            shard: self.shard.0,
            term: self.version.term,
            epoch: self.version.epoch.0,
            leader: self.leader.map(|node| node.0),
            replicas: self.replicas.iter().map(|node| node.0).collect(),
        };
        with_format(&rkyv::to_bytes::<rancor::Error>(&row).expect("writing to memory does not fail"))
    }

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    /// If the bytes are not a descriptor, or exceed a limit.
    pub fn decode(bytes: &[u8]) -> Result<Self, TableError> {
        let archive = without_format(bytes, DESCRIPTOR_BYTES_MAX)?;
        let row = rkyv::from_bytes::<Row, rancor::Error>(archive).map_err(malformed)?;
        let descriptor = Self {
            shard: ShardId(row.shard),
            version: Version { term: row.term, epoch: Epoch(row.epoch) },
            leader: row.leader.map(NodeId),
            replicas: row.replicas.into_iter().map(NodeId).collect(),
        };
        descriptor.check().map(|()| descriptor)
    }
}

fn with_format(archive: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1 + archive.len());
    bytes.push(FORMAT);
    bytes.extend_from_slice(archive);
    bytes
}

fn without_format(bytes: &[u8], limit: usize) -> Result<&[u8], TableError> {
    if bytes.len() > limit {
        return Err(TableError::TooLarge { bytes: bytes.len(), limit });
    }
    match bytes.split_first() {
        Some((&FORMAT, archive)) => Ok(archive),
        Some((format, _)) => Err(TableError::Format { format: *format }),
        None => Err(malformed("there are none")),
    }
}

fn malformed(detail: impl ToString) -> TableError {
    TableError::Malformed { detail: detail.to_string() }
}
