//! The mutable part of a shard's entry, and its version.

use gritmesh_runtime::{Epoch, NodeId, ShardId};

use super::error::TableError;
use super::limits::{EPOCH_JUMP_MAX, EPOCH_MAX, REPLICAS_MAX, TERM_JUMP_MAX, TERM_MAX};

/// The version of a shard's entry, ordered by term, then by epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    /// Counts the elections of a leader.
    pub term: u64,
    /// Counts the changes of the replicas.
    pub epoch: Epoch,
}

impl Version {
    /// The version of a shard that has had no leader yet.
    pub const ZERO: Self = Self { term: 0, epoch: Epoch(0) };

    /// Limits how far the term and epoch that a peer reported may exceed those of `known`, the version that
    /// this node knows.
    #[must_use]
    pub(crate) fn limit_jump(self, known: Self) -> Self {
        Self {
            term: self.term.min(known.term.saturating_add(TERM_JUMP_MAX)),
            epoch: self.epoch.min(Epoch(known.epoch.0.saturating_add(EPOCH_JUMP_MAX))),
        }
    }
}

/// A report about one shard that one node sends to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Descriptor {
    /// The shard that the report describes.
    pub shard: ShardId,
    /// The version of this report.
    pub version: Version,
    /// The node that runs the shard's actors, if known.
    pub leader: Option<NodeId>,
    /// The nodes that hold the shard's data and vote, sorted. Empty if only the leader is known.
    pub replicas: Vec<NodeId>,
}

impl Descriptor {
    /// Whether two descriptors have the same content, regardless of their terms.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        self.leader == other.leader
            && self.replicas == other.replicas
            && self.version.epoch == other.version.epoch
    }

    /// Orders the reports about one shard. The greater rank is the newer report.
    pub(crate) fn rank(&self) -> (Version, Option<NodeId>, &[NodeId]) {
        (self.version, self.leader, &self.replicas)
    }

    /// The descriptor that a redirect contains: it names the leader, but not the replicas. The full
    /// descriptor of the same version ranks higher, so it replaces this one.
    pub const fn led_by(shard: ShardId, version: Version, leader: NodeId) -> Self {
        Self { shard, version, leader: Some(leader), replicas: Vec::new() }
    }

    pub(crate) fn check(&self) -> Result<(), TableError> {
        let Self { shard, version: Version { term, epoch }, .. } = *self;
        if self.replicas.len() > REPLICAS_MAX {
            return Err(TableError::TooManyReplicas { shard, replicas: self.replicas.len() });
        }
        if !self.replicas.is_sorted_by(|a, b| a < b) {
            return Err(TableError::UnsortedReplicas { shard });
        }
        if term > TERM_MAX {
            return Err(TableError::TermTooHigh { shard, term });
        }
        if epoch > EPOCH_MAX {
            return Err(TableError::EpochTooHigh { shard, epoch });
        }
        Ok(())
    }
}
