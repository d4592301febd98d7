//! The options of an engine.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::{Disk, Incarnation, NodeId, Seed, ShardId};
use gritmesh_sharding::{ReplicaOptions, ReplicaSetup};

use crate::codec::StepLog;
use crate::limits::NodeLimits;
use crate::options::Sabotage;

/// The options of an engine.
pub(crate) struct Options {
    pub(crate) me: NodeId,
    pub(crate) incarnation: Incarnation,
    /// The engine's calls to each peer get the numbers after this one.
    pub(crate) call_numbers_after: u64,
    pub(crate) index: u8,
    /// How many engines share the node's shards.
    pub(crate) engines: usize,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) seed: Seed,
    pub(crate) replicas: ReplicaOptions,
    pub(crate) limits: NodeLimits,
    /// The highest format level that the node supports.
    pub(crate) format_level: u8,
    /// How long answers are kept for their idempotency keys.
    pub(crate) answers_kept: Duration,
    /// How long actors keep their dead letters. `None`: forever.
    pub(crate) letters_kept: Option<Duration>,
    /// How long table changes of committed entries stay in memory before they are written.
    pub(crate) tables_pause: Duration,
    pub(crate) sabotage: Sabotage,
}

impl Options {
    /// Whether a shard belongs to this engine.
    pub(super) fn serves(&self, shard: ShardId) -> bool {
        engine_of_shard(shard, self.engines) == usize::from(self.index)
    }

    /// The options of a shard's replica.
    pub(crate) fn replica_setup(&self, shard: ShardId) -> ReplicaSetup {
        ReplicaSetup {
            shard,
            me: self.me,
            options: self.replicas.clone(),
            limits: self.limits.replica,
            seed: self.seed.child(&format!("shard {shard}")),
            codec: Arc::new(StepLog { format_level: self.format_level }),
        }
    }
}

/// The index of the engine that serves a shard.
pub(crate) const fn engine_of_shard(shard: ShardId, engines: usize) -> usize {
    shard.0 as usize % engines
}
