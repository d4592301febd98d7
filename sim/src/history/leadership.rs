//! Which processes believed that they led shards, and when.

use gritmesh_runtime::Instant;

use crate::world::NodeIndex;

/// A period in which a process believed that it was the only leader of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseSpan {
    /// The shard that the process led.
    pub shard: u32,
    /// The node of the process.
    pub node: NodeIndex,
    /// The start, by the simulator's clock.
    pub from: Instant,
    /// The end, by the simulator's clock. A renewal extends the lease, and the death of the process may cut it short.
    pub until: Instant,
}

/// A process that claimed to lead a shard in a term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lead {
    /// The shard that the process claimed to lead.
    pub shard: u32,
    /// The term in which the process was elected.
    pub term: u64,
    /// The node of the process.
    pub node: NodeIndex,
    /// The time at which the process first claimed to lead the shard.
    pub at: Instant,
}
