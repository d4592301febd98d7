//! The options of the placement that an operator may tune.

use std::time::Duration;

use super::limits::PlacementLimits;
use crate::sabotage::ShardingSabotage;

/// Default number of voters of a shard: the smallest number that tolerates the loss of one.
pub const REPLICATION_DEFAULT: usize = 3;

/// Options of [`Placement`](super::Placement) that an operator may tune.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Number of voters of each shard, once the cluster has enough nodes.
    pub replication: usize,
    /// How long the view must be unchanged before shards move. If it keeps changing, they move after five
    /// times this duration.
    pub settle_moves: Duration,
    /// How long a node must be down, as seen from this node, before other nodes replace it.
    pub replace_after: Duration,
    /// Average time between two comparisons of this node's shard table with the table of a peer.
    pub summary_period: Duration,
    /// Resource limits.
    pub limits: PlacementLimits,
    /// A deliberate bug that the tests must find.
    #[doc(hidden)]
    pub sabotage: ShardingSabotage,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            replication: REPLICATION_DEFAULT,
            settle_moves: Duration::from_millis(200),
            replace_after: Duration::from_secs(30),
            summary_period: Duration::from_secs(2),
            limits: PlacementLimits::PRODUCTION,
            sabotage: ShardingSabotage::None,
        }
    }
}
