//! The shard table: which node leads which range of tokens.
//!
//! **Problem.** Every node holds a copy of the table. Changes reach a copy in any order, twice, or not at
//! all. All copies must converge.
//!
//! **Design.** Each token belongs to exactly one range. The mutable part of a range, its [`Descriptor`],
//! comes from the shard's own log: the term counts elections, the epoch counts changes of the voters. Of two
//! descriptors of a shard, every node considers the one with the greater `(term, epoch, leader, replicas)`
//! newer. So updates are commutative, associative and idempotent. Two descriptors with the same term
//! and epoch name the same leader and replicas, unless one of them is false. The comparison includes
//! the leader and the replicas, so copies converge even after false reports.
//!
//! **False reports.** A peer may claim any term, even the greatest possible one. To leave room for a
//! correction, one report can raise an entry's term and epoch only by a bounded amount. The shard's real leader
//! can then always override the entry with a greater term. From then on, the term in the table is greater than
//! the term in the shard's log.
//!
//! **Deliberately absent.** Authority: the table says which node to ask, but the shard's quorum decides which
//! node leads. Any assumption that ranges have equal size, that their count is fixed, or that shard ids are
//! consecutive. Splitting: tables with different ranges cannot be merged.

mod bytes;
mod descriptor;
mod error;
mod limits;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gritmesh_runtime::{Epoch, NodeId, ShardId, Token};

pub use descriptor::{Descriptor, Version};
pub use error::TableError;
pub use limits::{
    DESCRIPTOR_BYTES_MAX, EPOCH_JUMP_MAX, EPOCH_MAX, REPLICAS_MAX, SHARDS_DEFAULT, SHARDS_MAX,
    TABLE_BYTES_MAX, TERM_JUMP_MAX, TERM_MAX,
};

/// One range of tokens and the nodes that are responsible for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    /// The shard's number, which stays the same when the shard moves.
    pub id: ShardId,
    /// First token of the range.
    pub start: Token,
    /// Last token of the range.
    pub end: Token,
    /// The number of the shard's last election: the Raft term.
    pub term: u64,
    /// Counts the changes of the replicas.
    pub epoch: Epoch,
    /// The node that runs the shard's actors.
    pub leader: Option<NodeId>,
    /// The nodes that hold the shard's data and vote, sorted.
    pub replicas: Vec<NodeId>,
}

impl Shard {
    /// The version of this entry.
    pub const fn version(&self) -> Version {
        Version { term: self.term, epoch: self.epoch }
    }

    /// The mutable part of the shard, as nodes send it to each other.
    pub fn descriptor(&self) -> Descriptor {
        Descriptor {
            shard: self.id,
            version: self.version(),
            leader: self.leader,
            replicas: self.replicas.clone(),
        }
    }

    /// Whether a token falls into the range.
    pub fn contains(&self, token: Token) -> bool {
        (self.start..=self.end).contains(&token)
    }
}

/// The result of an update with a descriptor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UpdateResult {
    /// The descriptor is newer and replaced the known one.
    Newer,
    /// The descriptor is equal to the known one.
    Known,
    /// The descriptor is older than the known one, which is returned.
    Stale(Descriptor),
    /// The descriptor does not fit the table, which is unchanged.
    Refused(TableError),
}

/// The result of merging another node's table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Merged {
    /// Shards for which the other table had a newer entry.
    pub updated: Vec<ShardId>,
    /// Whether the other table had an older entry for some shard.
    pub other_is_behind: bool,
}

/// All shards, in the order of their ranges, which cover every token exactly once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardTable {
    /// The start of every range. It is stored separately from the shards, so that the search for a token
    /// touches only a few cache lines.
    starts: Vec<u64>,
    shards: Vec<Shard>,
    /// The index of each shard. It never changes, so copies of the table share it.
    places: Arc<BTreeMap<ShardId, usize>>,
}

impl ShardTable {
    /// The table of a new cluster: `count` ranges of equal size, none with a leader.
    ///
    /// # Errors
    /// If `count` is 0 or more than [`SHARDS_MAX`].
    pub fn initial(count: u32) -> Result<Self, TableError> {
        if count as usize > SHARDS_MAX {
            return Err(TableError::TooManyShards { shards: count as usize });
        }
        let boundary = |index: u32| (u128::from(index) << 64) / u128::from(count);
        let shard = |index: u32| Shard {
            id: ShardId(index),
            start: Token(boundary(index) as u64),
            end: Token((boundary(index + 1) - 1) as u64),
            term: 0,
            epoch: Epoch(0),
            leader: None,
            replicas: Vec::new(),
        };
        Self::from_shards((0..count).map(shard).collect())
    }

    /// Builds a table of these shards, given in any order.
    ///
    /// # Errors
    /// If the ranges do not cover every token exactly once, or a limit is exceeded.
    pub fn from_shards(mut shards: Vec<Shard>) -> Result<Self, TableError> {
        if shards.len() > SHARDS_MAX {
            return Err(TableError::TooManyShards { shards: shards.len() });
        }
        shards.sort_by_key(|shard| shard.start);
        check_ranges(&shards)?;
        shards.iter().try_for_each(|shard| shard.descriptor().check())?;
        let mut places = BTreeMap::new();
        for (place, shard) in shards.iter().enumerate() {
            if places.insert(shard.id, place).is_some() {
                return Err(TableError::DuplicateShard { shard: shard.id });
            }
        }
        Ok(Self { starts: shards.iter().map(|shard| shard.start.0).collect(), shards, places: places.into() })
    }

    /// All shards, in the order of their ranges.
    pub fn shards(&self) -> &[Shard] {
        &self.shards
    }

    /// The shard that a token falls into.
    pub fn shard_of(&self, token: Token) -> &Shard {
        &self.shards[range_index(&self.starts, token)]
    }

    /// A shard by its id.
    pub fn shard(&self, id: ShardId) -> Option<&Shard> {
        // A new cluster numbers its shards in the order of their ranges, which saves the search.
        let guessed = self.shards.get(id.0 as usize).filter(|shard| shard.id == id);
        guessed.or_else(|| self.places.get(&id).map(|place| &self.shards[*place]))
    }

    /// Replaces the known descriptor of a shard if this one is newer. A peer may have sent it, so the
    /// increase of its term and epoch is limited by [`TERM_JUMP_MAX`] and [`EPOCH_JUMP_MAX`].
    pub fn update(&mut self, mut descriptor: Descriptor) -> UpdateResult {
        if let Err(error) = descriptor.check() {
            return UpdateResult::Refused(error);
        }
        if let Some(known) = self.shard(descriptor.shard) {
            descriptor.version = descriptor.version.limit_jump(known.version());
        }
        self.update_own(descriptor)
    }

    /// Replaces the known descriptor of a shard if this one is newer. The descriptor is this node's own
    /// report, so its term and epoch need no limit.
    pub fn update_own(&mut self, descriptor: Descriptor) -> UpdateResult {
        if let Err(error) = descriptor.check() {
            return UpdateResult::Refused(error);
        }
        let Some(place) = self.places.get(&descriptor.shard) else {
            return UpdateResult::Refused(TableError::UnknownShard { shard: descriptor.shard });
        };
        let shard = &mut self.shards[*place];
        let known = (shard.version(), shard.leader, shard.replicas.as_slice());
        match (descriptor.version, descriptor.leader, descriptor.replicas.as_slice()).cmp(&known) {
            std::cmp::Ordering::Less => UpdateResult::Stale(shard.descriptor()),
            std::cmp::Ordering::Equal => UpdateResult::Known,
            std::cmp::Ordering::Greater => {
                Version { term: shard.term, epoch: shard.epoch } = descriptor.version;
                shard.leader = descriptor.leader;
                shard.replicas = descriptor.replicas;
                UpdateResult::Newer
            }
        }
    }

    /// The nodes that hold a shard.
    pub(crate) fn holders(&self) -> BTreeSet<NodeId> {
        holders_of(self.shards.iter())
    }

    /// Whether another table divides the tokens in the same way.
    pub fn has_ranges_of(&self, other: &Self) -> bool {
        let same_range = |(a, b): (&Shard, &Shard)| a.id == b.id && a.start == b.start;
        self.shards.len() == other.shards.len() && self.shards.iter().zip(&other.shards).all(same_range)
    }

    /// Updates this table with all newer entries of another table.
    ///
    /// # Errors
    /// If the tables have different ranges. This table is then unchanged.
    pub fn merge(&mut self, other: &Self) -> Result<Merged, TableError> {
        if !self.has_ranges_of(other) {
            return Err(TableError::OtherRanges);
        }
        let mut merged = Merged::default();
        for shard in &other.shards {
            match self.update(shard.descriptor()) {
                UpdateResult::Newer => merged.updated.push(shard.id),
                UpdateResult::Stale(_) => merged.other_is_behind = true,
                UpdateResult::Known | UpdateResult::Refused(_) => {}
            }
        }
        Ok(merged)
    }

    /// Caps each term at `TERM_JUMP_MAX` and each epoch at `EPOCH_JUMP_MAX`, like a peer's first report about
    /// a shard. A node that has no table yet calls this on the table that it receives from a peer.
    #[must_use]
    pub fn limit_jumps(mut self) -> Self {
        for shard in &mut self.shards {
            let Version { term, epoch } = shard.version().limit_jump(Version::ZERO);
            (shard.term, shard.epoch) = (term, epoch);
        }
        self
    }

    /// A hash of the whole table. Equal tables have equal hashes. It is never 0, because peers send 0 if they
    /// have no table.
    pub fn hash(&self) -> u64 {
        let hash = blake3::hash(&self.encode());
        let word = hash.as_bytes()[..8].try_into().expect("the slice has eight bytes");
        u64::from_le_bytes(word).max(1)
    }
}

/// The nodes that hold one of these shards.
pub(crate) fn holders_of<'a>(shards: impl Iterator<Item = &'a Shard>) -> BTreeSet<NodeId> {
    // A few nodes occur many times. `collect` would sort all occurrences first.
    let mut holders = BTreeSet::new();
    holders.extend(shards.flat_map(|shard| &shard.replicas));
    holders
}

/// The index of the range that contains a token. The first range starts at 0, so such a range always exists.
pub(crate) fn range_index(starts: &[u64], token: Token) -> usize {
    starts.partition_point(|start| *start <= token.0) - 1
}

fn check_ranges(sorted: &[Shard]) -> Result<(), TableError> {
    let mut covered: Option<u64> = None;
    for shard in sorted {
        let follows = match covered {
            None => shard.start.0 == 0,
            Some(end) => end.checked_add(1) == Some(shard.start.0),
        };
        if !follows || shard.end < shard.start {
            return Err(TableError::Ranges { shard: shard.id });
        }
        covered = Some(shard.end.0);
    }
    match (covered, sorted.last()) {
        (Some(u64::MAX), _) => Ok(()),
        (_, Some(shard)) => Err(TableError::Ranges { shard: shard.id }),
        (_, None) => Err(TableError::NoShards),
    }
}

#[cfg(test)]
mod tests;
