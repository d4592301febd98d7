//! The input and output of the driver, the task that owns libp2p's swarm. The driver takes commands to open and close
//! connections, and returns the new connections.

use std::net::SocketAddr;

use gritmesh_runtime::NodeId;
use libp2p::swarm::ConnectionId;
use tokio::sync::oneshot;

use crate::permits::Permit;
use crate::streams::Streams;

/// Commands for the driver.
#[derive(Debug)]
pub(crate) enum DriverCommand {
    Dial(DialRequest),
    Close(ConnectionId),
    /// Closes all connections and reports when they are closed.
    CloseAll(oneshot::Sender<()>),
}

/// A request to open a connection.
#[derive(Debug)]
pub(crate) struct DialRequest {
    pub(crate) target: SocketAddr,
    /// The expected peer, if it is known.
    pub(crate) expected: Option<NodeId>,
    pub(crate) origin: DialOrigin,
}

/// The caller that waits for an outbound connection, and the address that it gave.
#[derive(Debug)]
pub(crate) struct DialOrigin {
    /// The address as the caller gave it: a host name or an IP address, with a port.
    pub(crate) address: String,
    pub(crate) outcome: oneshot::Sender<DialOutcome>,
}

/// The result of an attempt to open a connection.
#[derive(Debug)]
pub(crate) enum DialOutcome {
    /// The connection was admitted.
    Admitted,
    /// The peer is already connected, or its own connection to this node is being established.
    Redundant,
    /// One side refused the connection. The network handler was notified.
    Refused,
    /// The dialled address is one at which this node listens.
    OwnAddress,
    /// This process itself has answered, for example through a load balancer.
    Itself,
    /// Another process answered with this node's own key.
    OwnIdentity,
    /// This node lacks a resource for the connection.
    FailedLocally(String),
    /// The connection could not be established.
    Failed(String),
}

/// A connection from libp2p: encrypted and authenticated, but not admitted yet.
pub(crate) struct Connection {
    pub(crate) id: ConnectionId,
    /// The node id that belongs to the peer's key.
    pub(crate) peer: NodeId,
    pub(crate) remote: SocketAddr,
    pub(crate) streams: Streams,
    /// The caller that waits for this connection, if this node dialled.
    pub(crate) origin: Option<DialOrigin>,
    /// The permit that an inbound connection needs until it is admitted.
    pub(crate) permit: Option<Permit>,
}
