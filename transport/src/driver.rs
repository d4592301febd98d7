//! The task that owns libp2p's swarm. It opens and closes connections. Envelopes never pass through it.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use gritmesh_runtime::NodeId;
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::upgrade::Version;
use libp2p::core::{ConnectedPoint, Multiaddr, Transport};
use libp2p::multiaddr::Protocol;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{Config, ConnectionId, DialError, SwarmEvent};
use libp2p::{PeerId, noise, tcp, yamux};
use rustix::io::Errno;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::connection::{Connection, DialOrigin, DialOutcome, DialRequest, DriverCommand};
use crate::encryption::{Encryption, EncryptionError};
use crate::evicting_transport::EvictingTransport;
use crate::identity::{Identity, node_id, peer_id};
use crate::options::{CLOSE_TIME_MAX, ListenError, Options};
use crate::permits::Permits;
use crate::session;
use crate::shared::Shared;
use crate::streams::{StreamBehaviour, StreamSwarm};
use crate::timed_close::TimedClose;

/// Capacity of the driver's command queue. Senders wait when it is full.
pub(crate) const COMMANDS_MAX: usize = 64;

/// Maximum number of streams of one connection, including streams that are being negotiated or refused.
const STREAMS_MAX: usize = 16;

/// Maximum time until the operating system reports the bound port.
const BIND_TIME_MAX: Duration = Duration::from_secs(5);

/// The errors by which the operating system says that this machine has no file descriptor, memory or port left.
const SHORTAGES: [Errno; 5] = [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM, Errno::ADDRNOTAVAIL];

/// Keeps an error of the operating system in the chain of causes. libp2p's wrappers skip the error that they contain.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct SocketError(#[source] std::io::Error);

/// Binds the port. Connections wait in the operating system's queue until the driver runs.
pub(crate) async fn bind(
    identity: &Identity,
    options: &Options,
    process: u64,
) -> Result<(StreamSwarm, SocketAddr), ListenError> {
    let listen = options.listen;
    let failed = |source| ListenError::from_io(listen, source);
    if listen.port() != 0 {
        // libp2p listens with port reuse, so two processes of one user could share the port by accident. This trial
        // bind does not use port reuse, so it fails if another process has the port.
        drop(TcpListener::bind(listen).map_err(failed)?);
    }
    let other = |error: &dyn std::fmt::Display| std::io::Error::other(error.to_string());
    let keypair = identity.keypair();
    let local = PeerId::from_public_key(&keypair.public());
    let noise = noise::Config::new(&keypair).map_err(|error| failed(other(&error)))?;
    let encryption = Encryption { noise, own: local, process };
    let mut yamux = yamux::Config::default();
    yamux.set_max_num_streams(STREAMS_MAX);
    let transport = tcp::tokio::Transport::new(tcp::Config::default().nodelay(true))
        .map_err(SocketError)
        .upgrade(Version::V1Lazy)
        .authenticate(encryption)
        .multiplex(yamux)
        .timeout(options.connect_timeout)
        .map(|(peer, muxer), _| (peer, StreamMuxerBox::new(TimedClose::new(muxer))))
        .boxed();
    let permits = Permits::new(options.pending_inbound_max() as usize);
    let transport = EvictingTransport::new(transport, permits).boxed();
    let config = Config::with_tokio_executor()
        .with_max_negotiating_inbound_streams(STREAMS_MAX)
        .with_idle_connection_timeout(CLOSE_TIME_MAX * 2);
    let mut swarm = StreamSwarm::new(transport, StreamBehaviour::new(options), local, config);
    swarm.listen_on(multiaddr(listen)).map_err(|error| match error {
        libp2p::TransportError::Other(error) => failed(error),
        error => failed(other(&error)),
    })?;
    let port = timeout(BIND_TIME_MAX, bound_port(&mut swarm)).await;
    let port = port.map_err(|_| failed(std::io::ErrorKind::TimedOut.into()))?.map_err(failed)?;
    Ok((swarm, SocketAddr::new(listen.ip(), port)))
}

async fn bound_port(swarm: &mut StreamSwarm) -> Result<u16, std::io::Error> {
    loop {
        match swarm.select_next_some().await {
            SwarmEvent::NewListenAddr { address, .. } => {
                if let Some(address) = socket_address(&address) {
                    return Ok(address.port());
                }
            }
            SwarmEvent::ListenerError { error, .. }
            | SwarmEvent::ListenerClosed { reason: Err(error), .. } => return Err(error),
            _ => {}
        }
    }
}

/// Drives the swarm until all senders of commands are dropped.
pub(crate) async fn run(
    shared: Arc<Shared>,
    swarm: StreamSwarm,
    mut commands: mpsc::Receiver<DriverCommand>,
) {
    let mut driver = Driver { shared, swarm, dials: BTreeMap::new(), closing: None };
    loop {
        tokio::select! {
            biased;
            command = commands.recv() => match command {
                Some(DriverCommand::Dial(request)) => driver.dial(request),
                Some(DriverCommand::Close(connection)) => {
                    driver.swarm.close_connection(connection);
                }
                Some(DriverCommand::CloseAll(done)) => driver.close_all(done),
                None => return,
            },
            event = driver.swarm.select_next_some() => driver.handle(event),
        }
    }
}

struct Driver {
    shared: Arc<Shared>,
    swarm: StreamSwarm,
    /// The callers that wait for outbound connections. The map is bounded, because libp2p limits the number of pending
    /// outbound connections.
    dials: BTreeMap<ConnectionId, DialOrigin>,
    /// Notified when the last connection has closed.
    closing: Option<oneshot::Sender<()>>,
}

impl Driver {
    fn dial(&mut self, request: DialRequest) {
        let DialRequest { target, expected, origin } = request;
        let address = multiaddr(target);
        // The connection gets a new local port. If it used the listener's port, two nodes that dial each
        // other at the same time would use the same pair of ports, and the connections would collide.
        let options = match expected.map(peer_id) {
            Some(Some(peer)) => DialOpts::peer_id(peer)
                .addresses(vec![address])
                .condition(PeerCondition::Always)
                .allocate_new_port()
                .build(),
            Some(None) => return answer(origin, DialOutcome::Failed("the node id is not a key".into())),
            None => DialOpts::unknown_peer_id().address(address).allocate_new_port().build(),
        };
        let connection = options.connection_id();
        match self.swarm.dial(options) {
            Ok(()) => drop(self.dials.insert(connection, origin)),
            Err(error) => answer(origin, failure(&error)),
        }
    }

    fn handle(&mut self, event: SwarmEvent<std::convert::Infallible>) {
        match event {
            SwarmEvent::ConnectionEstablished { peer_id, connection_id, endpoint, .. } => {
                self.established(peer_id, connection_id, &endpoint);
            }
            SwarmEvent::ConnectionClosed { .. } => self.report_if_all_closed(),
            SwarmEvent::OutgoingConnectionError { connection_id, error, .. } => {
                if let Some(origin) = self.dials.remove(&connection_id) {
                    answer(origin, failure(&error));
                }
            }
            SwarmEvent::IncomingConnectionError { send_back_addr, error, .. } => {
                self.shared.reject_inbound(&send_back_addr, &error);
            }
            SwarmEvent::ListenerError { error, .. } if self.shared.refusal_log.allows_line() => {
                tracing::warn!(%error, "accepting a connection failed");
            }
            SwarmEvent::ListenerClosed { reason, .. } => {
                let reason = reason.err().map(|error| error.to_string());
                tracing::error!(reason, "no longer listening for peers");
            }
            _ => {}
        }
    }

    fn established(&mut self, peer: PeerId, id: ConnectionId, endpoint: &ConnectedPoint) {
        let origin = self.dials.remove(&id);
        let streams = self.swarm.behaviour_mut().take(id);
        let remote = socket_address(endpoint.get_remote_address());
        let (Some(streams), Some(peer), Some(remote)) = (streams, node_id(&peer), remote) else {
            self.shared.reject_inbound(endpoint.get_remote_address(), &"the key is not ed25519");
            self.swarm.close_connection(id);
            return;
        };
        let permit = origin.is_none().then(|| self.shared.admissions.acquire(remote.ip()));
        let connection = Connection { id, peer, remote, streams, origin, permit };
        tokio::spawn(session::run(self.shared.clone(), connection));
    }

    /// Closes all connections gracefully: pending output is written first.
    fn close_all(&mut self, done: oneshot::Sender<()>) {
        self.closing = Some(done);
        let peers: Vec<PeerId> = self.swarm.connected_peers().copied().collect();
        for peer in peers {
            let _ = self.swarm.disconnect_peer_id(peer);
        }
        self.report_if_all_closed();
    }

    fn report_if_all_closed(&mut self) {
        if self.swarm.network_info().connection_counters().num_established() == 0
            && let Some(done) = self.closing.take()
        {
            let _ = done.send(());
        }
    }
}

fn answer(origin: DialOrigin, outcome: DialOutcome) {
    // The receiver may no longer be waiting.
    let _ = origin.outcome.send(outcome);
}

fn failure(error: &DialError) -> DialOutcome {
    match error {
        DialError::LocalPeerId { .. } => DialOutcome::OwnIdentity,
        // This node always dials with an address. So `NoAddresses` means that libp2p has discarded the address, because
        // this node itself listens on it.
        DialError::NoAddresses => DialOutcome::OwnAddress,
        DialError::WrongPeerId { obtained, .. } => {
            let other =
                node_id(obtained).map_or_else(|| "another program".into(), |node: NodeId| node.short());
            DialOutcome::Failed(format!("{other} answered at this address"))
        }
        DialError::Transport(causes) if causes.iter().any(|(_, cause)| is_itself(cause)) => {
            DialOutcome::Itself
        }
        DialError::Transport(causes) => match causes.first() {
            Some((_, cause)) if is_shortage(cause) => DialOutcome::FailedLocally(describe(cause)),
            Some((_, cause)) => DialOutcome::Failed(describe(cause)),
            None => DialOutcome::Failed("no cause".into()),
        },
        // Only this node's own limits deny a connection.
        DialError::Denied { cause } => DialOutcome::FailedLocally(describe(cause)),
        error => DialOutcome::Failed(error.to_string()),
    }
}

/// Whether a connection failed because its other end is this process.
fn is_itself(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    causes.any(|cause| matches!(cause.downcast_ref(), Some(EncryptionError::Itself)))
}

/// Whether a connection failed because this machine lacks a resource.
fn is_shortage(error: &(dyn std::error::Error + 'static)) -> bool {
    let causes = std::iter::successors(Some(error), |error| error.source());
    let mut codes = causes.filter_map(|cause| Errno::from_io_error(cause.downcast_ref()?));
    codes.any(|code| SHORTAGES.contains(&code))
}

/// Returns the innermost cause, because the outer errors only repeat that the connection failed.
fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let innermost = std::iter::successors(Some(error), |error| error.source()).last();
    innermost.unwrap_or(error).to_string()
}

pub(crate) fn multiaddr(address: SocketAddr) -> Multiaddr {
    let ip = match address.ip() {
        IpAddr::V4(ip) => Protocol::Ip4(ip),
        IpAddr::V6(ip) => Protocol::Ip6(ip),
    };
    Multiaddr::empty().with(ip).with(Protocol::Tcp(address.port()))
}

pub(crate) fn socket_address(address: &Multiaddr) -> Option<SocketAddr> {
    let mut parts = address.iter();
    let ip = match parts.next()? {
        Protocol::Ip4(ip) => IpAddr::V4(ip),
        Protocol::Ip6(ip) => IpAddr::V6(ip),
        _ => return None,
    };
    match parts.next()? {
        Protocol::Tcp(port) => Some(SocketAddr::new(ip, port)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_convert_both_ways() {
        for text in ["127.0.0.1:7946", "[::1]:1"] {
            let address: SocketAddr = text.parse().unwrap();
            assert_eq!(socket_address(&multiaddr(address)), Some(address));
        }
        assert_eq!(socket_address(&"/dns4/a/tcp/1".parse().unwrap()), None);
    }
}
