//! The events and effects of Control.

use std::sync::Arc;

use gritmesh_membership as membership;
use gritmesh_membership::{ClusterEvent, View};
use gritmesh_runtime::admission::{Hello, Refusal};
use gritmesh_runtime::{Change, ClusterId, DiskError, LossReason, NodeId, NodeInfo, ShardId};
use gritmesh_sharding as sharding;
use gritmesh_sharding::{Shard, ShardTable};

use crate::engine::{Report, Routes};
use crate::limits::ControlLimits;
use crate::machine;

/// What a dial found at an address, if it reached no peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// No known node.
    Unknown,
    /// Nothing, because this node lacks a resource for the connection.
    Untried,
    /// This node: the address is its own.
    ThisNode,
    /// This node, and possibly others, because the address belongs to a load balancer.
    LoadBalancer,
    /// Another process that has this node's key.
    Copy,
}

/// Events of Control.
#[derive(Debug)]
pub(crate) enum Event {
    /// The first event. Control publishes its view, and continues a founding that a crash interrupted.
    Start,
    Tick,
    Connected(Hello),
    Received {
        from: NodeId,
        body: Vec<u8>,
    },
    Lost {
        peer: NodeId,
        reason: LossReason,
    },
    Resolved {
        name: String,
        addresses: Vec<std::net::SocketAddr>,
    },
    DialFailed {
        address: String,
        destination: Destination,
    },
    Refused {
        address: Option<String>,
        by_us: bool,
        refusal: Refusal,
    },
    /// A write has completed or failed.
    Persisted {
        what: Persisting,
        result: Result<(), DiskError>,
    },
    /// An engine reports a change of its shards.
    Report(Report),
    /// This node keeps leading a shard for now, although placement wants another leader.
    Declined(ShardId),
    /// This node has become busy with calls, or is no longer busy.
    Busy(bool),
    /// A shard needs the given node as a voter. The shard has work that only some builds can run, and the given
    /// node has such a build.
    Needed(ShardId, NodeId),
    /// This node gives all of its shards away.
    Drain,
    /// This node is about to stop. It hands over its leaderships, and keeps its replicas where it can.
    Stop,
    /// The drain is cancelled. The node takes shards again, in proportion to `weight`.
    Undrain {
        weight: u16,
    },
    /// Remove a member that is down or has left from the view.
    Forget(NodeId),
    /// This node hosts other actor types than before.
    SetTypes {
        types: Vec<String>,
        /// The name of the build that hosts them.
        build: String,
        /// The number of the last decision about deployments that this node knows.
        decision: u64,
    },
    Leave,
}

/// The effects of Control.
pub(crate) type Effects = machine::Effects<Persist, Effect>;

/// Records that must be durable. [`Event::Persisted`] reports the result.
#[derive(Debug)]
pub(crate) struct Persist {
    pub(crate) what: Persisting,
    pub(crate) changes: Vec<Change>,
}

/// The effects of Control, except writes to the disk.
#[derive(Debug)]
pub(crate) enum Effect {
    Send {
        to: NodeId,
        body: Vec<u8>,
    },
    Dial(String),
    AddPeer(NodeInfo),
    RemovePeer(NodeId),
    SetHello(Hello),
    /// Publish the members to callers.
    View(Arc<View>),
    /// Publish the routes to callers and engines.
    Routes {
        routes: Arc<Routes>,
        mixed: bool,
    },
    /// The node founds the cluster: the engines must create these shards.
    Found(Vec<Shard>),
    /// The target placement of a shard that this node leads.
    SetTarget {
        shard: ShardId,
        voters: Vec<NodeId>,
        leader: NodeId,
    },
    /// Other nodes report another leader for a shard that this node leads, or the node of a shard's leader is suspected.
    /// The local replica must find out whether its leader still leads.
    CheckLeadership(ShardId),
    /// A member is dead, so its pending answers will not arrive.
    Gone(NodeId),
    Notify(ClusterEvent),
    /// The node belongs to this cluster, and the cluster's id is on the disk.
    Member(ClusterId),
    /// Stop the process because of an unrecoverable error.
    Fatal(String),
    Drained,
    Left,
}

/// What Control is writing to the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Persisting {
    /// The cluster's id. If this node founds the cluster, also the shards' token ranges.
    Cluster,
    /// The shards' token ranges, or the record that all shards have been created.
    Table,
}

/// The initial state of Control.
#[derive(Debug)]
pub(crate) struct Start {
    pub(crate) membership: membership::Start,
    pub(crate) membership_options: membership::Options,
    pub(crate) sharding_options: sharding::Options,
    pub(crate) shards: u32,
    pub(crate) engines: usize,
    /// The shard table, if it is on the disk.
    pub(crate) table: Option<ShardTable>,
    /// Whether the node was founding a cluster when it stopped.
    pub(crate) founding: bool,
    pub(crate) limits: ControlLimits,
}
