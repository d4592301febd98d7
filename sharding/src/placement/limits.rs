//! The limits of the placement, each with its reason.

use std::time::Duration;

use gritmesh_runtime::limits;

limits! {
    /// Limits of [`Placement`](super::Placement).
    pub struct PlacementLimits in "placement" {
        /// Maximum number of shards that the leaders on one node move at the same time. Each move may copy
        /// the whole state to another node, so a node that gives half of its shards away does so a few at a
        /// time. Moves that an earlier leader has begun continue even beyond this limit.
        moves_at_once: usize = 16, small ["1"];
        /// A move that takes longer than this no longer counts towards `moves_at_once`. It may copy much
        /// data, or wait for a node that has failed.
        move_patience: Duration = Duration::from_secs(60), small ["500ms"];
        /// A pending move is requested again after this time: the replica may have abandoned it when a transfer
        /// failed.
        repeat_after: Duration = Duration::from_secs(1), small ["50ms"];
        /// If a node knows at most this many living peers, it forwards each report of a new leader to the
        /// shard's previous leader. In a larger cluster, the node does so only if the new term is implausibly
        /// high, to save messages.
        asked_by_all: usize = 16, small ["0"];
        /// Maximum number of newly appeared peers to which this node immediately sends the hash of its shard
        /// table. After a partition heals, three peers on each side suffice: they pass the newer tables to
        /// the other nodes within seconds.
        greeted: usize = 3, small ["0", "1"];
        /// Minimum time between two shard tables sent to the same peer. A table is a thousand times as large
        /// as the message that requests it, so without this limit a peer could cause much traffic with few
        /// messages.
        table_interval: Duration = Duration::from_millis(100), small ["1s"];
        /// Maximum number of departed nodes that are remembered. The node that left first is forgotten first. A
        /// forgotten node is treated as if it had just died, which only delays its replacement.
        left: usize = 1024, small ["0"];
        /// How long a shard keeps a node as an additional voter after the node's build was last needed. If the node is
        /// removed too early, the shard must be copied to it again. So this time is longer than most rolling updates.
        needed_for: Duration = Duration::from_secs(600), small ["5s"];
        /// Maximum number of additional voters that this node remembers, over all shards. At the limit, no shard
        /// gets an additional voter until an existing one is no longer needed. Until then, work that needs a certain
        /// build waits.
        needed: usize = 16 * 1024, small ["1"];
        /// Minimum time between the starts of two moves that copy a shard from a busy node. Even the copy of a small
        /// shard takes several syncs and flushes on each node, and many such copies at once delay all calls.
        busy_copy_interval: Duration = Duration::from_secs(1), small ["10ms"];
    }
}
