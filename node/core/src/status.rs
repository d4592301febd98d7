//! The status reports of a node about itself and the cluster: JSON over HTTP, and tables on the command line.

mod actor;
mod copies;
mod disk;
mod redundancy;
mod reminder;
mod stored;
mod stuck;
mod stuck_query;
mod upgrade;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use copies::{CopyStatus, ReplicaCopy};
pub use disk::{DataUsage, DiskUsage, OwnerUsage, ScrubStatus};
pub use redundancy::{AbsentMember, MissingCopies, RedundancyStatus};
pub use reminder::{
    ParseReminderPositionError, ReminderPage, ReminderPosition, ReminderQuery, ReminderStatus,
};
pub use stored::{ExcessPage, ExcessStatus, FoundPage, FoundStatus, StoredPage, StoredQuery, StoredStatus};
pub use stuck::{PausedStatus, StuckKind, StuckStatus};
pub use stuck_query::{ParseStuckPositionError, StuckPage, StuckPosition, StuckQuery};
pub use upgrade::UpgradeStatus;

/// The cluster as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterStatus {
    /// The cluster's id; absent before the node has joined.
    pub cluster_id: Option<String>,
    /// The node that answers.
    pub node_id: String,
    /// The answering node's name.
    pub name: String,
    /// Whether the answering node is ready, and if not, why.
    pub readiness: Readiness,
    /// All known members, including the answering node.
    pub members: Vec<NodeStatus>,
    /// The number of shards.
    pub shards: usize,
    /// The number of shards with a live leader.
    pub shards_led: usize,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeStatus {
    /// The node's key.
    pub node_id: String,
    /// The node's name.
    pub name: String,
    /// `alive`, `unreachable`, `down` or `left`.
    pub state: String,
    /// The number of times that the node was started.
    pub incarnation: u64,
    /// The address for connections from peers.
    pub peer_address: String,
    /// The address of the HTTP server.
    pub http_address: Option<String>,
    /// The node's failure zone.
    pub zone: String,
    /// How many shards the node gets, relative to the weights of other nodes; 0 while it drains.
    pub weight: u16,
    /// The number of shards that the node leads.
    pub shards: usize,
    /// The progress of a drain; absent if the node is not draining or did not answer.
    #[serde(default)]
    pub drain: Option<DrainState>,
    /// The actor types that the node hosts; absent if not known yet.
    pub types: Option<Vec<String>>,
    /// The build of the application that the node runs: the version that the application states, if any, and
    /// a hash of the schema of its types, as in `1.4.2+3fa9c1d2`; absent if not known.
    #[serde(default)]
    pub build: Option<String>,
    /// Whether this is the node that answers.
    pub this_node: bool,
}

/// The progress of a drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrainState {
    /// The node still has shards.
    Draining,
    /// The node has no shards left and can be stopped.
    Drained,
}

/// What a node reports about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
// Nodes also send the report to each other.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct NodeReport {
    /// The node's key.
    pub node_id: String,
    /// The node's name.
    pub name: String,
    /// Whether the node is ready, and if not, why.
    pub readiness: Readiness,
    /// Whether the node was told to drain.
    pub draining: bool,
    /// Whether the drain is complete, so that the node has no shards left.
    pub drained: bool,
    /// The number of other nodes that could take over the node's shards.
    #[serde(rename = "heirs")]
    pub takeover_candidates: u32,
    /// The number of shards that the node leads.
    pub shards_led: u32,
    /// The number of shards of which the node has a replica.
    pub replicas: u32,
    /// The number of actors in memory.
    pub actors: u64,
}

impl NodeStatus {
    /// Whether to ask this member for the progress of a drain.
    pub(crate) fn may_drain(&self) -> bool {
        self.state == "alive" && self.weight == 0 && !self.this_node
    }
}

impl NodeReport {
    /// The progress of a drain.
    pub const fn drain(&self) -> Option<DrainState> {
        match (self.draining, self.drained) {
            (false, _) => None,
            (true, false) => Some(DrainState::Draining),
            (true, true) => Some(DrainState::Drained),
        }
    }
}

/// Whether a node can receive work.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    ToSchema,
)]
pub struct Readiness {
    /// Whether the node is ready.
    pub ready: bool,
    /// The conditions that the node is waiting for.
    pub waits_for: Vec<String>,
    /// Warnings that do not affect readiness.
    pub notes: Vec<String>,
}

/// One shard, as one node knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ShardStatus {
    /// The shard's number.
    pub shard: u32,
    /// First token, in hexadecimal.
    pub start: String,
    /// Last token, in hexadecimal.
    pub end: String,
    /// The number of changes that the set of replicas has had.
    pub epoch: u64,
    /// The Raft term of the shard's leader.
    pub term: u64,
    /// The names of the nodes with a voting replica.
    pub replicas: Vec<String>,
    /// The names of those nodes with a voting replica that are down or have left.
    #[serde(default)]
    pub down: Vec<String>,
    /// The step that the shard's leader is taking towards the target placement; only the leader knows it.
    pub moving: Option<String>,
    /// The name of the leading node. `None` if the last known leader is down.
    pub leader: Option<String>,
    /// The key of the leading node.
    pub leader_id: Option<String>,
    /// The role of the answering node.
    pub state: ShardState,
    /// The replicas that other nodes lack, fully or in part; only the leader knows them.
    #[serde(default)]
    pub copies: Vec<ReplicaCopy>,
}

/// The role of a node for a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ShardState {
    /// The node runs the shard's actors.
    Serving,
    /// The node is about to run the shard's actors, or finishes running calls before it hands the shard over.
    Changing,
    /// Another node leads the shard.
    Remote,
    /// The shard has no known leader.
    Leaderless,
    /// The replica on this node is damaged. The shard's leader must replace it.
    Damaged,
}

/// The location of an actor, whether or not it is in memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Location {
    /// The name of the node.
    pub name: String,
    /// The node's key.
    pub node_id: String,
    /// The address of the node's HTTP server.
    pub http_address: Option<String>,
    /// The shard.
    pub shard: u32,
    /// The shard's epoch.
    pub epoch: u64,
    /// The actor's token, in hexadecimal.
    pub token: String,
    /// Whether the actor is in memory; absent if the node that hosts it did not answer.
    pub active: Option<bool>,
}

/// An actor in memory.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    ToSchema,
)]
pub struct ActorStatus {
    /// The actor's address.
    pub address: String,
    /// `idle`, `busy` or `closing`.
    pub phase: String,
    /// The number of queued messages.
    pub queued: usize,
    /// Seconds since the last message.
    pub idle_s: u32,
    /// The name of the actor's node.
    pub node: String,
}

/// A step of a durable actor, as an entry of its history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StepStatus {
    /// The step's id.
    pub id: String,
    /// The id of the previous step; null if there is none, or if it was deleted.
    pub previous: Option<String>,
    /// The step's number, from 1.
    pub number: u64,
    /// When the step was made, in milliseconds since 1970.
    pub time_unix_ms: u64,
    /// The method that ran.
    pub method: String,
    /// The shard's epoch.
    pub epoch: u64,
    /// The points that the handler used, if deployed code ran. A point is about one instruction.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub points: Option<u64>,
    /// The size of the step's objects in bytes.
    pub bytes: usize,
    /// The number of objects that the step wrote.
    pub objects: usize,
    /// The number of messages that the step sent.
    pub sent: usize,
    /// The sender of the message that caused the step, if it was a durable actor.
    pub from: Option<String>,
    /// The message's number in its sequence from that sender.
    pub sequence: Option<u64>,
    /// The steps before this one, if they were deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cut: Option<CutStatus>,
}

/// The steps that were deleted from the beginning of a durable actor's history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CutStatus {
    /// The number of deleted steps.
    pub steps: u64,
    /// The id of the newest deleted step. The oldest step of the history names it as the previous one.
    pub previous: String,
    /// When that step was deleted, in milliseconds since 1970.
    pub time_unix_ms: u64,
    /// Why it was deleted: `retention`.
    pub reason: String,
}

/// The state of a durable actor after a step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StateStatus {
    /// The step's id.
    pub id: String,
    /// The step's number.
    pub number: u64,
    /// The core fields; null if there are none yet.
    pub state: serde_json::Value,
    /// The number of entries in each collection, by name.
    pub collections: std::collections::BTreeMap<String, u64>,
    /// The number of actors from which the actor has received messages.
    pub senders: u64,
    /// The number of actors to which the actor has sent messages.
    pub receivers: u64,
}

/// The result of verifying a durable actor's history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HistoryStatus {
    /// The id of the newest step.
    pub head: String,
    /// The number of the newest step.
    pub number: u64,
    /// The number of verified steps.
    pub steps: u64,
    /// The id of the oldest verified step.
    pub oldest: String,
    /// The size of the verified objects in bytes.
    pub bytes: u64,
    /// Whether the whole history was verified, apart from deleted steps.
    pub whole: bool,
    /// The steps that were deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cut: Option<CutStatus>,
}

/// A dead letter kept by a durable actor: a message or a reminder that it refused for good.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LetterStatus {
    /// The sender; `outside` if a client has sent the message. For a reminder, this is the actor itself.
    pub sender: String,
    /// The message's number in its sequence from that sender. For a message from a client: when it arrived,
    /// in microseconds since 1970.
    pub sequence: u64,
    /// The name of the reminder; absent if the letter is a message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reminder: Option<String>,
    /// The message's id.
    pub id: String,
    /// When the message was refused, in milliseconds since 1970.
    pub time_unix_ms: u64,
    /// The method that the message calls.
    pub method: String,
    /// The code of the failure.
    pub code: String,
    /// The details of the failure. They may be shortened if the actor has more than 256 dead letters.
    pub detail: String,
}

/// A dead letter kept by a node: a message that failed permanently, and whose sender does not wait for the
/// result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetterStatus {
    /// When the message failed, in milliseconds since 1970.
    pub time_unix_ms: u64,
    /// The receiver.
    pub actor: String,
    /// The method that the message calls.
    pub method: String,
    /// The code of the failure.
    pub code: String,
    /// The details of the failure.
    pub detail: String,
    /// The arguments in MessagePack, if they are short and did not reach the handler.
    pub arguments: Option<Vec<u8>>,
}

/// A message to a durable actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageStatus {
    /// The receiver.
    pub receiver: String,
    /// The message's number in its sequence to that receiver.
    pub sequence: u64,
    /// The message's id.
    pub id: String,
    /// The method that the message calls.
    pub method: String,
    /// The method's arguments, in MessagePack. Empty if the list of an outbox has no room for them.
    // As a list of numbers, the arguments could take twice the space, and exceed a frame.
    #[serde(with = "serde_bytes")]
    pub arguments: Vec<u8>,
    /// The idempotency key under which a dead letter must be replayed. `None` if a replay can use a new key.
    #[serde(default)]
    pub key: Option<String>,
    /// The client that sent the message of a dead letter, if a trusted proxy has authenticated it.
    #[serde(default)]
    pub principal: Option<String>,
}
