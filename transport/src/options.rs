//! Options of the transport, and its constant limits with their reasons.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use gritmesh_runtime::admission::{Hello, Secrets};

/// Timeout for the admission of a new connection. The admission takes three round trips and at most one
/// liveness check, so the timeout is long enough even between continents.
pub(crate) const ADMISSION_TIME_MAX: Duration = Duration::from_secs(5);

/// Timeout for the liveness check of an existing connection when a new connection to the same peer arrives.
pub(crate) const LIVENESS_TIME_MAX: Duration = Duration::from_secs(1);

/// Timeout for writing the queues and closing connections gracefully. Then the remaining connections are
/// aborted.
pub(crate) const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);

/// Maximum size of a message on a control stream. The `HandshakeStart` of a node with a thousand actor types has about
/// half of this size.
pub(crate) const CONTROL_BYTES_MAX: usize = 64 * 1024;

/// Maximum number of inbound connections that are negotiating their encryption. If a quarter of
/// `connections_max` is lower, that is the limit. Beyond the limit, a new connection evicts an old one.
const PENDING_INBOUND_MAX: u32 = 128;

/// Maximum number of inbound connections that are encrypted but not admitted. If a quarter of
/// `connections_max` is lower, that is the limit. Beyond the limit, a new connection evicts an old one.
const ADMISSIONS_MAX: u32 = 256;

/// Maximum number of connections to one peer, which is identified by its key. Each side may open two: an admitted
/// connection, and a new one that replaces it.
pub(crate) const CONNECTIONS_PER_PEER_MAX: u32 = 4;

/// Maximum number of connections. It is enough for every node of a large cluster, and low enough to stop a
/// leak of connections.
pub(crate) const CONNECTIONS_MAX: u32 = 16_384;

/// Maximum number of known peers. The addresses of further peers are ignored.
pub(crate) const PEERS_MAX: usize = 16_384;

/// Maximum number of concurrent [`dial`](gritmesh_runtime::Network::dial) attempts. Further attempts are
/// dropped and counted. A node has few seed addresses, so it does not reach this limit.
pub(crate) const DIALS_MAX: usize = 256;

/// Timeout for the lookup of a host name. A resolver waits 5 s for a dead name server before it asks the next one, and
/// may do so several times. The shutdown does not wait for a lookup.
pub(crate) const LOOKUP_TIME_MAX: Duration = Duration::from_secs(30);

/// Maximum number of reported addresses for one host name. All nodes of a cluster may be behind one name.
pub(crate) const ADDRESSES_PER_HOST_MAX: usize = 1024;

/// First pause after a failed attempt to connect to a known peer. The pause doubles with each further
/// failure.
pub(crate) const BACKOFF_MIN: Duration = Duration::from_millis(100);

/// Longest pause between two attempts to connect to a known peer.
pub(crate) const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The options of a node's network.
#[derive(Clone, Debug)]
pub struct Options {
    /// The address to listen on. Port 0 picks a free port.
    pub listen: SocketAddr,
    /// The initial secrets of the cluster. [`Peers::set_secrets`](crate::Peers::set_secrets) changes them.
    pub secrets: Secrets,
    /// What the node reports about itself. The network sets the node id from the identity. It also replaces
    /// an unspecified address or port in `info.peer_address` by the bound one.
    pub hello: Hello,
    /// Maximum number of queued bytes for one peer and class. An empty queue accepts one envelope of any size.
    pub queue_bytes_max: usize,
    /// Maximum number of queued envelopes for one peer and class.
    pub queue_envelopes_max: usize,
    /// Timeout for establishing and encrypting a connection.
    pub connect_timeout: Duration,
    /// Maximum time without received data, after which a connection is closed as unreachable. After half of
    /// this time, the peer gets a ping.
    pub keepalive_timeout: Duration,
    /// Maximum number of connections, including unauthenticated ones. Each needs a file descriptor.
    pub connections_max: u32,
}

impl Options {
    /// Options with the default limits: 16 MiB and 100,000 envelopes per queue, 3 s to connect, 10 s without
    /// received data.
    pub const fn new(listen: SocketAddr, secrets: Secrets, hello: Hello) -> Self {
        Self {
            listen,
            secrets,
            hello,
            queue_bytes_max: 16 * 1024 * 1024,
            queue_envelopes_max: 100_000,
            connect_timeout: Duration::from_secs(3),
            keepalive_timeout: Duration::from_secs(10),
            connections_max: CONNECTIONS_MAX,
        }
    }

    pub(crate) fn pending_inbound_max(&self) -> u32 {
        PENDING_INBOUND_MAX.min(self.unauthenticated_max())
    }

    pub(crate) fn admissions_max(&self) -> u32 {
        ADMISSIONS_MAX.min(self.unauthenticated_max())
    }

    /// The limit for unauthenticated connections. At least one, so that a new node can always connect.
    fn unauthenticated_max(&self) -> u32 {
        (self.connections_max / 4).max(1)
    }
}

/// Whether only this machine can reach a listener at this address.
pub const fn listens_on_loopback(address: SocketAddr) -> bool {
    address.ip().is_loopback()
}

/// The reason why a node cannot listen for peers.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// Another process listens on the address.
    #[error("{address} is taken by another process: stop it, or choose another address with `--listen`")]
    PortTaken {
        /// The address that another process uses.
        address: SocketAddr,
    },
    /// The address does not belong to this machine.
    #[error("{address} is not an address of this machine: choose another one with `--listen`")]
    NotLocal {
        /// The configured address.
        address: SocketAddr,
    },
    /// The port requires privileges.
    #[error("listening on {address} is not permitted: choose a port above 1023 with `--listen`")]
    NotPermitted {
        /// The configured address, with a port below 1024.
        address: SocketAddr,
    },
    /// Listening has failed for another reason.
    #[error("cannot listen on {address}")]
    Listen {
        /// The configured address.
        address: SocketAddr,
        /// The error of the operating system.
        source: io::Error,
    },
}

impl ListenError {
    /// Classifies the error with which the operating system has refused to listen on `address`.
    pub fn from_io(address: SocketAddr, source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::AddrInUse => Self::PortTaken { address },
            io::ErrorKind::AddrNotAvailable => Self::NotLocal { address },
            io::ErrorKind::PermissionDenied => Self::NotPermitted { address },
            _ => Self::Listen { address, source },
        }
    }
}
