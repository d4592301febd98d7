//! The effects of an engine and of its shards.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{Envelope, KeptHistory, OnCommit, Outgoing};
use gritmesh_runtime::{ActorAddress, Batch, Change, Epoch, Failure, Instant, NodeId, ShardId, Snapshot};
use gritmesh_shard::{
    ActorKey, Cursor, FailureStreak, PendingMessage, PendingReminder, Refusals, SnapshotAssembly,
    TransferRequest,
};
use gritmesh_sharding::{Descriptor, Version};

use super::routed_call::{Caller, RoutedCall};
use crate::machine;
use crate::watcher::Mark;
use crate::wire::{Bulk, ShardLocation};

/// The effects of an engine.
pub(crate) type Effects = machine::Effects<Persist, Effect>;

/// Writes to the disk. [`Event::Persisted`](super::Event::Persisted) reports the result.
pub(crate) enum Persist {
    /// A batch of records.
    Write { engine: u8, number: u64, batch: Arc<Batch> },
    /// Objects of a snapshot that a replica is fetching. The disk writes them separately, so no batch waits for them.
    Load { engine: u8, number: u64, rows: Arc<[Change]> },
}

/// A report from an engine to Control.
#[derive(Debug)]
pub(crate) enum Report {
    /// The current descriptor of a shard that this node leads.
    Own(Descriptor),
    /// This node no longer leads the shard.
    LostLeadership(ShardId),
    /// This node leads the shard, and has found a learner without a requested move. Usually an earlier leader added it.
    HasLearner(ShardId),
    /// Whether this node holds a replica of the shard.
    Holds { shard: ShardId, holds: bool },
    /// All shards that this engine had to create are on the disk.
    Founded,
    /// A shard has this format level, which is higher than the initial level.
    Level(u8),
    /// A peer's report about the leader of a shard.
    Learn { shard: ShardId, version: Version, leader: Option<NodeId> },
}

/// The effects of an engine, except for writes to the disk.
pub(crate) enum Effect {
    /// Send bytes to a peer.
    Send(Outbound),
    /// Run a call here. Activate its actor if necessary.
    Deliver(Envelope),
    /// Run a call here although another node leads the shard, because the leader does not host the type.
    DeliverAsNonLeader { shard: ShardId, envelope: Envelope },
    /// Pass a call to the engine of its shard.
    Pass { call: RoutedCall, shard: ShardId },
    /// End calls whose deadline has passed. Calls that are still in the send queue for `to` end as `NotDelivered`,
    /// because they certainly did not run.
    Expire { to: NodeId, calls: Vec<(u64, Envelope)> },
    /// Complete a call.
    Answer(Envelope, Result<Vec<u8>, Failure>),
    /// Publish the shard's epoch, and the time until which this node is the shard's only leader.
    Lease { shard: ShardId, until: Instant, epoch: Epoch },
    /// Pass a report to Control.
    Report(Report),
    /// Stop the node because of an unrecoverable error.
    Fatal(String),
    /// Add to a metric.
    Count(Metric),
    /// Report a mark, which is a rare event in a shard, to the simulator.
    Reach(ShardId, Mark),
    /// Run application code, or do work that takes long.
    Run(Run),
}

/// Effects that the network performs. They never block.
pub(crate) enum Outbound {
    /// Queue a call for a peer. Report [`Event::NotSent`](super::Event::NotSent) if that fails.
    Call { to: NodeId, slot: u64, body: Vec<u8> },
    /// Tell a peer which node serves its call.
    Redirect { to: Caller, location: ShardLocation },
    /// Send Raft messages to a peer. Raft resends lost ones.
    Consensus { to: NodeId, body: Vec<u8> },
    /// Send an envelope in the traffic class of bulk data.
    Bulk { to: NodeId, bulk: Bulk },
}

impl From<Outbound> for Effect {
    fn from(outbound: Outbound) -> Self {
        Self::Send(outbound)
    }
}

/// Effects that run after the engine is unlocked, because they run application code or take long. Some of them report
/// their result with a [`ShardEvent`](crate::shard::ShardEvent).
pub(crate) enum Run {
    /// Run an administrative call, for example a query about an actor's history.
    Administer { shard: ShardId, envelope: Envelope },
    /// Run work that would block the engine for too long.
    Bulk(Box<BulkTask>),
    /// Notify a caller that its step is committed, or that it failed.
    Notify { on_commit: OnCommit, result: Result<(), Failure> },
    /// Remove all actors of the shard from memory, then report `ShardEvent::Evicted`. `leads` is whether this
    /// node still leads.
    Evict { shard: ShardId, leads: bool },
    /// Remove a paused actor from memory without running its code.
    EvictActor(ActorAddress),
    /// Deliver a message of a committed step, then report `ShardEvent::Delivered`. `held_from` is the sequence number
    /// of the oldest message that the sender still holds for the receiver.
    Message {
        shard: ShardId,
        message: Arc<PendingMessage>,
        refusals: Refusals,
        held_from: u64,
        log_index: u64,
    },
    /// Deliver a reminder, then report `ShardEvent::Fired`. With `skip`, the reminder is so late that its handler does
    /// not run, and the actor only records a step.
    Fire {
        shard: ShardId,
        reminder: Arc<PendingReminder>,
        skip: bool,
        refusals: Refusals,
        streak: Option<FailureStreak>,
    },
    /// Pause an actor that keeps failing in this method. It may be on another node.
    Pause { actor: ActorAddress, method: String, reason: String },
    /// Send a volatile message of a committed step.
    Forward(Outgoing),
    /// The engine has stopped and delivers no more calls. Remove all actors from memory without running their code.
    Stopped,
}

impl From<Run> for Effect {
    fn from(run: Run) -> Self {
        Self::Run(run)
    }
}

/// Work that would block an engine for too long.
pub(crate) enum BulkTask {
    /// Read the next chunk of a snapshot and send it to a peer, then report `ShardEvent::ChunkSent`. With `verify`,
    /// first check the hashes of the objects. `verify` is set, for example, if the peer could not use an earlier chunk.
    SendChunk {
        to: NodeId,
        stream_id: StreamId,
        sender: u64,
        number: u32,
        request: Arc<TransferRequest>,
        cursor: Cursor,
        snapshot: Snapshot,
        verify: bool,
    },
    /// Check a received chunk of a snapshot, if there is one. If the leader must begin a new stream of chunks, prepare
    /// the request for it. Then report [`Event::Checked`](super::Event::Checked).
    Check { shard: ShardId, pull: u64, assembly: Box<SnapshotAssembly>, chunk: Option<Vec<u8>> },
    /// Check whether the history of a busy actor must be cut. `newest` is the number of the actor's last step.
    CheckHistory { actor: ActorAddress, newest: u64 },
    /// Plan the next cut of an actor's history, then report `ShardEvent::CutPlanned`. `now_unix_ms` is the
    /// time at which the age of the steps is measured, and `plan` identifies the plan.
    PlanCut { shard: ShardId, actor: ActorKey, plan: u64, steps: u64, kept: KeptHistory, now_unix_ms: u64 },
}

/// An update of a metric.
#[derive(Debug)]
pub(crate) enum Metric {
    /// This node sent a call to a node that did not serve the call's shard.
    Redirected,
    /// A call is sent through another node, because this one cannot reach its destination.
    Detoured,
    /// A peer's call is relayed to a node that the peer cannot reach.
    Relayed,
    /// A call named a type that no node hosts.
    UnknownType {
        /// The actor type that was named.
        actor_type: String,
    },
    /// A Raft message could not be decoded.
    MalformedConsensus,
    /// A chunk of a snapshot could not be used.
    BadTransfer,
    /// A record on the disk is damaged.
    Damaged,
    /// A damaged object was restored from a peer.
    Repaired,
    /// A replica has applied a committed entry of its log.
    Committed {
        /// The shard whose log has the entry.
        shard: ShardId,
        /// The index of the entry.
        index: u64,
        /// The number of its commands. Refused ones are not counted.
        commands: u64,
    },
    /// The replicas refused steps of these actors, because each step was not based on its actor's current head.
    Refused(Vec<ActorAddress>),
    /// Expired answers of calls with idempotency keys were removed.
    Forgotten(u64),
    /// Dead letters were deleted because of their age.
    LettersExpired(u64),
    /// This node became leader of a shard.
    Led,
    /// The latency of an answered call to another node.
    Called(Duration),
    /// How long a replica had no leader before it learned of one.
    Elected(Duration),
}

/// Identifies a stream of chunks that carries a shard's snapshot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamId {
    pub(crate) shard: ShardId,
    /// The last log entry that the snapshot includes.
    pub(crate) index: u64,
    /// The id of the stream. The follower chooses it when it requests the stream.
    pub(crate) stream: u64,
}
