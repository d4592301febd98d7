//! The options of a replica that an operator or a test may set, and the fixed bounds.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::frame::FRAME_BYTES_MAX;
use gritmesh_runtime::{NodeId, Seed, ShardId};

use super::codec::LogCodec;
use super::limits::ReplicaLimits;
use crate::sabotage::ShardingSabotage;

/// Largest command in bytes. A message with one such entry still fits into a frame. No replica can decode a
/// longer entry. If it were committed, all replicas would be quarantined.
pub const COMMAND_BYTES_MAX: usize = FRAME_BYTES_MAX - 256 * 1024;

/// Greatest term, log index or heartbeat round that a replica accepts. At a million per second, it is reached
/// after two thousand years. Without a limit, one damaged message could bring a number so close to the
/// maximum of `u64` that it overflows.
pub(super) const NUMBER_MAX: u64 = 1 << 56;

/// The safety margin of a lease, as a divisor: a lease is one hundredth shorter than the promises that it is
/// based on. So two clocks may differ by one percent in speed, which is twenty times the error of a bad
/// quartz clock.
pub(super) const LEASE_DRIFT_PART: u32 = 100;

/// The settings that do not change during a replica's life.
#[derive(Clone, Debug)]
pub struct ReplicaSetup {
    /// The shard to which the replica belongs.
    pub shard: ShardId,
    /// The node that holds the replica.
    pub me: NodeId,
    /// The intervals of heartbeats and elections.
    pub options: ReplicaOptions,
    /// The limits of the replica, such as the maximum size of a message.
    pub limits: ReplicaLimits,
    /// The node's seed, from which the replica derives its own randomness for election timeouts.
    pub seed: Seed,
    /// How commands are stored on disk.
    pub codec: Arc<dyn LogCodec>,
}

/// The timing of a replica.
#[derive(Clone, Debug)]
pub struct ReplicaOptions {
    /// The unit of a replica's timeouts. It is short enough for a failover within two seconds, and long
    /// enough that the ticks of 64 idle shards have no measurable cost.
    pub tick: Duration,
    /// Ticks between heartbeats. A follower misses at least six of them before it starts an election.
    pub heartbeat_ticks: u32,
    /// Minimum number of ticks without a leader before an election. The actual number is random, up to twice
    /// as many. With the default tick, that is 600 ms to 1.2 s: longer than a stall of the operating system
    /// or a slow sync, but short enough for a failover within two seconds.
    pub election_ticks: u32,
    /// A deliberate bug that the tests must find.
    #[doc(hidden)]
    pub sabotage: ShardingSabotage,
}

impl Default for ReplicaOptions {
    fn default() -> Self {
        Self {
            tick: Duration::from_millis(50),
            heartbeat_ticks: 2,
            election_ticks: 12,
            sabotage: ShardingSabotage::None,
        }
    }
}

impl ReplicaOptions {
    /// The shortest time without a leader before an election. A follower's promise lasts equally long.
    pub fn election_timeout(&self) -> Duration {
        self.tick * self.election_ticks
    }
}
