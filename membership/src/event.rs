//! The events and effects of the machine.

use gritmesh_runtime::admission::{Hello, Refusal};
use gritmesh_runtime::{ClusterId, Incarnation, LossReason, NodeId, NodeInfo};

use crate::view::ClusterEvent;

/// An input of the machine.
#[derive(Debug)]
pub enum Event<'a> {
    /// A deadline may have passed.
    Tick,
    /// A connection to a peer was established and admitted.
    Connected(&'a Hello),
    /// An envelope of the gossip class arrived.
    Received {
        /// The peer that has sent the envelope.
        from: NodeId,
        /// The bytes of the envelope.
        body: &'a [u8],
    },
    /// This node has no connection to a peer any more.
    Lost {
        /// The peer whose last connection was closed.
        peer: NodeId,
        /// The cause, as far as known.
        reason: LossReason,
    },
    /// A requested dial reached no node.
    DialFailed {
        /// The address, as in the request.
        address: &'a str,
    },
    /// A requested dial failed because this node lacks a resource. That says nothing about the node at the address.
    DialFailedLocally {
        /// The address, as in the request.
        address: &'a str,
    },
    /// The host name of a requested dial was resolved.
    Resolved {
        /// The name, as in the request, with the port.
        name: &'a str,
        /// The addresses of the name.
        addresses: &'a [std::net::SocketAddr],
    },
    /// A dial reached this node itself, for example through a load balancer. The next dial may reach another
    /// node.
    LedBack {
        /// The address, as in the request.
        address: &'a str,
    },
    /// A dialled address belongs to this node.
    OwnAddress {
        /// The address, as in the request.
        address: &'a str,
    },
    /// A dial has reached another process that has this node's key.
    OwnIdentity {
        /// The address that was dialled.
        address: &'a str,
    },
    /// A connection was refused at admission.
    Refused {
        /// The address that was dialled, if this node dialled.
        address: Option<&'a str>,
        /// Whether this node refused the connection. If false, the peer refused it.
        by_us: bool,
        /// The reason for the refusal.
        refusal: &'a Refusal,
    },
    /// The cluster id is on disk. Each event confirms one [`Effect::PersistCluster`], in the order of the effects.
    ClusterPersisted,
    /// Changes this node's weight, which decides how many shards the node gets. Zero drains the node.
    SetWeight(u16),
    /// Announces that this node is about to stop, and will keep its data. The node's weight becomes 0. The other
    /// members find its former weight in [`Member::weight_before_stop`](crate::Member::weight_before_stop).
    AnnounceStop,
    /// Changes the actor types that this node hosts.
    SetTypes {
        /// The names of all actor types that this node hosts from now on.
        types: &'a [String],
        /// The name of the build that hosts them, as in [`Options::build`](crate::Options::build).
        build: &'a str,
        /// The number of the last decision about deployments that this node knows.
        decision: u64,
    },
    /// Removes a member that is down or has left from the view. Has no effect on an active member.
    Forget(NodeId),
    /// Makes this node leave the cluster. Afterwards the machine only emits [`Effect::Left`].
    Leave,
    /// Broadcasts a message to all members.
    Broadcast(Broadcast<'a>),
}

/// A message for all current members. Nodes that join later do not receive it. A broadcast replaces earlier
/// ones with the same key and a lower version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Broadcast<'a> {
    /// Identifies what the broadcast is about, such as a shard.
    pub key: u64,
    /// The version. Among broadcasts with the same key, the highest version wins.
    pub version: u64,
    /// The content, at most [`BROADCAST_BYTES_MAX`](crate::BROADCAST_BYTES_MAX) bytes.
    pub bytes: &'a [u8],
}

/// An action for the driver, to be performed in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Send an envelope of the gossip class.
    Send {
        /// The peer that gets the envelope.
        to: NodeId,
        /// The bytes of the envelope.
        body: Vec<u8>,
    },
    /// Connect to the node at an address. If the address contains a host name, only look up the addresses of
    /// that name.
    Dial {
        /// `host:port`.
        address: String,
    },
    /// Store the address of a member, so that messages can be sent to it.
    AddPeer(NodeInfo),
    /// Delete everything that is stored about a node.
    RemovePeer(NodeId),
    /// Send this hello to peers that connect from now on.
    SetHello(Hello),
    /// Write the cluster id to disk, then report [`Event::ClusterPersisted`].
    PersistCluster {
        /// The id to write.
        cluster: ClusterId,
        /// Whether this node founds the cluster.
        founded: bool,
    },
    /// The view has a new version, because a member or its state has changed.
    ViewChanged,
    /// The set of members that this node reaches only through other members has changed.
    /// [`Membership::detours`](crate::Membership::detours) returns the new set.
    DetoursChanged,
    /// Notify the subscribers of cluster events.
    Notify(ClusterEvent),
    /// A member sent a broadcast that is new to this node.
    Broadcast {
        /// Identifies what the broadcast is about, such as a shard.
        key: u64,
        /// The version. Among broadcasts with the same key, the highest version wins.
        version: u64,
        /// The content, as the sender has passed it.
        bytes: Vec<u8>,
    },
    /// This node founded a cluster, and its id is on disk.
    Founded(ClusterId),
    /// This node belongs to a cluster that another node founded, and its id is on disk.
    Joined(ClusterId),
    /// This process must stop.
    Fatal(Fatal),
    /// This node has announced that it leaves. The process may stop.
    Left,
}

/// Why this process must stop. The message tells the operator what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fatal {
    /// Another process has the same key and keeps running.
    #[error("another running node has the same identity; every node needs a data directory of its own")]
    DuplicateIdentity,
    /// The cluster knows a later incarnation of this node, at another address.
    #[error(
        "another node with the same identity was started later at {address}, probably from a copy of this \
         data directory; this node stops, and the later one keeps running"
    )]
    Superseded {
        /// The address of the later incarnation.
        address: std::net::SocketAddr,
    },
    /// The cluster knows a later incarnation of this node, and no such process runs at another address.
    #[error(
        "the cluster has seen start {seen:?} of this node, but this is only start {ours:?}; the \
         data directory is an old copy, so start the node with an empty one"
    )]
    StaleIncarnation {
        /// The incarnation of this process.
        ours: Incarnation,
        /// The incarnation that the cluster has seen.
        seen: Incarnation,
    },
}

/// Counts of ignored errors and of a few normal events, since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Envelopes that were invalid or named a wrong sender.
    pub malformed: u64,
    /// Messages from nodes that are not connected, or that belong to another cluster.
    pub unexpected: u64,
    /// Errors that foca returned for other reasons than invalid bytes.
    pub swim_errors: u64,
    /// Members, peers or broadcasts that were ignored because a table was full. Also counts broadcasts of this
    /// node that were too large or outdated.
    pub overflowed: u64,
    /// Requests that were ignored because the same peer sent another one shortly before.
    pub throttled: u64,
    /// Connections refused at admission.
    pub refused: u64,
    /// Number of times that this process was suspended or stalled, so that it handled a deadline much too
    /// late.
    pub stalls: u64,
    /// Number of this node's probes that got no answer.
    pub probes_failed: u64,
    /// Number of times that this node was falsely declared down and rejoined.
    pub rejoins: u64,
}
