//! The events of an engine.

use std::fmt;
use std::sync::Arc;

use gritmesh_actor::Envelope;
use gritmesh_runtime::{DiskError, Failure, NodeId, ShardId, UnixTime};
use gritmesh_shard::{PackRemoval, PendingReminder, ShardStateError};
use gritmesh_sharding::{self as sharding, Version};

use super::effect::StreamId;
use super::receivers::Checked;
use super::routed_call::RoutedCall;
use super::routes::Routes;
use crate::shard::ShardEvent;
use crate::wire::ShardLocation;

/// Events of an engine.
pub(crate) enum Event {
    /// A call from this node. It may come from an activation that left memory before it could run the call.
    Submit(Envelope),
    /// A call for a shard of this engine. Another engine of this node received the call before the shard table was
    /// known, and has passed it on.
    Passed(RoutedCall),
    /// A call from a peer for an actor that is not in memory here. `version` is the shard's term and
    /// epoch as the peer knows them.
    Received { call: RoutedCall, shard: ShardId, version: Version },
    /// A peer has answered a call. `slot` identifies the call.
    Reply { slot: u64, result: Result<Vec<u8>, Failure> },
    /// A peer does not serve the shard of a call, so it did not run the call. `slot` identifies the call.
    Redirect { slot: u64, location: ShardLocation },
    /// The network rejected the envelope with the call in this slot. If there is a `failure`, the call ends
    /// with it. Otherwise the call is rerouted.
    NotSent { slot: u64, failure: Option<Failure> },
    /// The connection to a peer is lost. The calls whose slots are in `unsent` certainly did not reach the
    /// peer.
    Lost { peer: NodeId, unsent: Vec<u64> },
    /// Control has published new routes.
    Routes(Arc<Routes>),
    /// The first event: restore the replicas on the disk.
    Restore,
    /// This node founds the cluster: create the replicas of these shards that are not on the disk yet.
    FoundCluster(Vec<sharding::Shard>),
    /// Raft messages from a peer.
    Consensus { from: NodeId, messages: Vec<Vec<u8>> },
    /// The result of a [`Persist`](super::Persist).
    Persisted { number: u64, result: Result<(), DiskError> },
    /// An event of one shard.
    Shard(ShardId, ShardEvent),
    /// Membership has declared a peer dead.
    PeerDown(NodeId),
    /// A chunk of a shard's snapshot.
    Chunk { from: NodeId, stream_id: StreamId, number: u32, chunk: Vec<u8> },
    /// The result of [`BulkTask::Check`](super::BulkTask::Check).
    Checked { shard: ShardId, pull: u64, result: Box<Result<Checked, ShardStateError>> },
    /// A peer no longer keeps the requested snapshot.
    SnapshotGone { from: NodeId, shard: ShardId, index: u64 },
    /// The scrubber has found packs of a shard that no history contains.
    RemovePacks((ShardId, PackRemoval)),
    /// A reminder did not fire, because it is not due yet according to the wall clock `unix`.
    ReminderNotDue { shard: ShardId, reminder: Arc<PendingReminder>, unix: UnixTime },
    /// The time of the wall clock, reported every second.
    WallClock(UnixTime),
    /// Whether the node is shutting down. If it is, calls that cannot be routed now fail instead of waiting.
    Draining(bool),
    /// The node has stopped. All current and future calls fail.
    Stop,
    /// A deadline of the engine has passed.
    Tick,
}

impl fmt::Debug for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Event")
    }
}
