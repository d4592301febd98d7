//! The peer network as a node sees it: the node sends envelopes and receives events.

use std::net::SocketAddr;

use crate::admission::{Hello, Refusal};
use crate::frame::Frames;
use crate::identity::{NodeId, NodeInfo};

/// An id that the sender assigns to an envelope. The network reports the tags of envelopes that were not
/// sent. Zero means that the sender needs no report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tag(pub u64);

/// The kind of an envelope. Each class has its own stream to every peer, so that a large transfer never
/// delays a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum TrafficClass {
    /// Membership and the shard table.
    Gossip,
    /// Raft messages.
    Consensus,
    /// Calls and messages between actors.
    Calls,
    /// Transfers of objects.
    Bulk,
}

impl TrafficClass {
    /// Every class, in order of urgency.
    pub const ALL: [Self; 4] = [Self::Gossip, Self::Consensus, Self::Calls, Self::Bulk];

    /// The name of the class in metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Gossip => "gossip",
            Self::Consensus => "consensus",
            Self::Calls => "calls",
            Self::Bulk => "bulk",
        }
    }
}

/// The connections of a node to its peers.
///
/// Envelopes of one class to one peer arrive in the order of sending, or not at all. When a connection is
/// lost, some of the last envelopes may be lost, too. No method blocks or waits.
///
/// Sending to a known peer opens a connection if there is none. Until the connection is open, envelopes wait in
/// a bounded queue.
pub trait Network: Send + Sync {
    /// Appends one envelope to the peer's queue for its class. The body is copied.
    ///
    /// # Errors
    /// If the envelope was not queued. It will not arrive.
    fn send(&self, to: NodeId, class: TrafficClass, tag: Tag, body: &[u8]) -> Result<(), SendError>;

    /// Removes each queued envelope of this class if `chosen` returns true for its tag. Returns the removed
    /// tags. The removed envelopes will not arrive and are not reported again. An envelope whose tag is not
    /// returned may be in flight.
    fn withdraw(&self, to: NodeId, class: TrafficClass, chosen: &dyn Fn(Tag) -> bool) -> Vec<Tag>;

    /// Connects to the node that listens at `address`, for example a configured seed address. The network
    /// reports the outcome as an event. If the peer is already connected, there is no event, because
    /// [`NetworkEvent::Connected`] and [`NetworkEvent::Lost`] alternate for each peer. For a host name, the
    /// network only reports its addresses as [`NetworkEvent::Resolved`] and does not connect.
    fn dial(&self, address: &str);

    /// Stores the address of a peer, so that the network can connect on demand.
    fn add_peer(&self, info: &NodeInfo);

    /// Removes a peer: closes its connection, and reports its queued envelopes as not sent.
    fn remove_peer(&self, peer: NodeId);

    /// Changes the [`Hello`] for new connections.
    fn set_hello(&self, hello: Hello);
}

/// Why an envelope was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The peer's address is unknown.
    #[error("no address is known for the peer")]
    UnknownPeer,
    /// The peer's queue for this class is full.
    #[error("the queue to the peer is full")]
    QueueFull,
    /// The envelope is larger than the maximum frame.
    #[error("the envelope has {bytes} bytes; a frame holds at most {limit}")]
    TooLarge {
        /// Size of the envelope.
        bytes: usize,
        /// The maximum size of an envelope in bytes.
        limit: usize,
    },
    /// The network is shutting down.
    #[error("the network is shutting down")]
    Closed,
}

/// An event of the network. Events about one peer are reported in the order in which they happen.
#[derive(Debug)]
pub enum NetworkEvent<'a> {
    /// A peer was admitted. From now on, envelopes can flow in both directions.
    Connected {
        /// What the peer reports about itself.
        hello: Hello,
    },
    /// Complete envelopes from an admitted peer.
    Received {
        /// The peer that has sent the envelopes.
        from: NodeId,
        /// The class of the stream.
        class: TrafficClass,
        /// The bodies of the envelopes, at least one.
        frames: Frames<'a>,
    },
    /// The last connection to a peer was closed.
    Lost {
        /// The peer to which no connection is left.
        peer: NodeId,
        /// The cause, as far as it is known.
        reason: LossReason,
        /// The tags of queued envelopes that were not sent.
        unsent: Vec<Tag>,
    },
    /// The current addresses of a name that was given to [`Network::dial`]. The network does not connect to
    /// them.
    Resolved {
        /// The name with its port, as given.
        name: String,
        /// The addresses, at least one.
        addresses: Vec<SocketAddr>,
    },
    /// [`Network::dial`] reached no node.
    DialFailed {
        /// The address that was dialled.
        address: String,
        /// Why no node was reached.
        error: DialError,
    },
    /// This node or the peer refused a connection at admission. Both sides report it. If both had a reason,
    /// each may report its own refusal.
    Refused {
        /// The address, if this node dialled.
        address: Option<String>,
        /// The peer, if it is known.
        peer: Option<NodeId>,
        /// Whether this node refused the connection. If false, the peer refused it.
        by_us: bool,
        /// The reason of the refusing node.
        refusal: Refusal,
    },
    /// The peer violated the protocol and was disconnected. Metrics count the violation. [`Self::Lost`]
    /// follows.
    Malformed {
        /// The peer, if it is known.
        from: Option<NodeId>,
        /// Which rule of the protocol the peer has violated.
        detail: String,
    },
}

/// Why a connection ended, as far as it is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossReason {
    /// The peer's process ended or reset the connection.
    Reset,
    /// The peer closed the connection gracefully.
    Closed,
    /// The peer was silent for too long, or could not be reached at all.
    Unreachable,
    /// This node closed the connection.
    Local,
}

impl LossReason {
    /// The text by which log lines name the reason.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Reset => "reset",
            Self::Closed => "closed",
            Self::Unreachable => "unreachable",
            Self::Local => "local",
        }
    }
}

/// Why a dial failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DialError {
    /// The address is not `host:port`, or the host does not resolve.
    #[error("cannot resolve `{address}`: {detail}")]
    Resolve {
        /// The address that was passed to [`Network::dial`].
        address: String,
        /// Why the address does not parse or resolve.
        detail: String,
    },
    /// No connection could be opened.
    #[error("cannot connect to {address}: {detail}")]
    Connect {
        /// The IP address and port that do not accept a connection.
        address: SocketAddr,
        /// The error of the last attempt.
        detail: String,
    },
    /// This node lacks a resource for the connection, such as a file descriptor. A node may well run at the address.
    #[error("this node cannot open a connection to {address}: {detail}")]
    Local {
        /// The IP address and port that were dialled.
        address: SocketAddr,
        /// What this node lacks.
        detail: String,
    },
    /// The address is this node's own.
    #[error("{address} is this node itself")]
    Own {
        /// An address at which this node listens.
        address: SocketAddr,
    },
    /// The dial reached this very process through an address that is not its own: a load balancer, a proxy or a
    /// router is in between. The next attempt may reach another node.
    #[error(
        "this node itself answers at {address}, through a balancer, a proxy or a router: use the nodes' own addresses as seeds"
    )]
    Itself {
        /// The address at which this process has answered.
        address: SocketAddr,
    },
    /// Another process at that address uses this node's identity. Only the dialling process learns this: a
    /// connection between two processes with the same key closes before the handshake.
    #[error("the node at {address} has this node's identity: the data directory was copied")]
    DuplicateIdentity {
        /// The address at which the other process listens.
        address: SocketAddr,
    },
}

/// Receives the network's events. The network calls the handler on the thread that has read from the peer. So
/// the node can answer immediately, and all envelopes that the handler sends leave in one write.
pub trait NetworkHandler: Send + Sync {
    /// Handles one event.
    fn handle(&self, event: NetworkEvent<'_>);
}
