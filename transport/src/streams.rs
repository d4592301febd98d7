//! The streams of one connection, as a libp2p behaviour.
//!
//! Every connection has five long-lived streams: one for control messages and one for each traffic class. The
//! dialling side opens them all. libp2p's standard behaviour for streams opens a stream on *any* connection
//! to the peer, and does not say to which connection an inbound stream belongs. But two connections to a peer
//! can exist until the admission has chosen one of them, and their streams must not be mixed up. So this
//! behaviour passes the streams of each connection to the task that manages this connection.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::task::{Context, Poll};

use gritmesh_runtime::TrafficClass;
use libp2p::connection_limits::{self, ConnectionLimits};
use libp2p::core::transport::PortUse;
use libp2p::core::upgrade::{InboundUpgrade, OutboundUpgrade, UpgradeInfo};
use libp2p::core::{Endpoint, Multiaddr};
use libp2p::swarm::handler::{ConnectionEvent, FullyNegotiatedInbound, FullyNegotiatedOutbound};
use libp2p::swarm::{
    ConnectionDenied, ConnectionHandler, ConnectionHandlerEvent, ConnectionId, FromSwarm, NetworkBehaviour,
    Stream, SubstreamProtocol, THandler, THandlerInEvent, THandlerOutEvent, ToSwarm,
};
use libp2p::{PeerId, swarm};
use tokio::sync::{mpsc, oneshot};

use crate::options::{ADMISSION_TIME_MAX, CONNECTIONS_PER_PEER_MAX, Options};

/// The purpose of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamKind {
    Control,
    Class(TrafficClass),
}

/// Protocol names of the streams, in the order of [`StreamKind::number`].
const PROTOCOLS: [&str; 5] = [
    "/gritmesh/admission/1",
    "/gritmesh/gossip/1",
    "/gritmesh/consensus/1",
    "/gritmesh/calls/1",
    "/gritmesh/bulk/1",
];

impl StreamKind {
    const fn number(self) -> usize {
        match self {
            Self::Control => 0,
            Self::Class(class) => class as usize + 1,
        }
    }

    fn named(protocol: &str) -> Option<Self> {
        let classes = TrafficClass::ALL.into_iter().map(Self::Class);
        std::iter::once(Self::Control).chain(classes).find(|kind| PROTOCOLS[kind.number()] == protocol)
    }
}

/// The result of opening a stream.
pub(crate) type Opened = Result<Stream, String>;

#[derive(Debug)]
pub(crate) struct OpenRequest {
    pub(crate) kind: StreamKind,
    pub(crate) reply: oneshot::Sender<Opened>,
}

/// The streams of one connection, for the task that manages it.
#[derive(Debug)]
pub(crate) struct Streams {
    /// Requests to open streams. Used on the dialling side only.
    pub(crate) opens: mpsc::Sender<OpenRequest>,
    /// Streams that the other side has opened. The channel closes with the connection.
    pub(crate) arrivals: mpsc::Receiver<(StreamKind, Stream)>,
}

/// libp2p's limit on pending inbound connections, as a multiple of the [permits](crate::permits). It must exceed the
/// permits, because libp2p counts an evicted connection until its task has ended, and must not refuse new connections
/// in the meantime.
const PENDING_INBOUND_SLACK: u32 = 2;

/// Creates the [`Streams`] of every connection, and refuses connections beyond the limits.
pub(crate) struct StreamBehaviour {
    fresh: BTreeMap<ConnectionId, Streams>,
    /// Limits only pending connections. For established ones, it would keep the key of every stranger forever.
    limits: connection_limits::Behaviour,
    established: BTreeMap<ConnectionId, PeerId>,
    established_max: usize,
}

impl StreamBehaviour {
    pub(crate) fn new(options: &Options) -> Self {
        let limits = ConnectionLimits::default()
            .with_max_pending_incoming(Some(options.pending_inbound_max() * PENDING_INBOUND_SLACK));
        Self {
            fresh: BTreeMap::new(),
            limits: connection_limits::Behaviour::new(limits),
            established: BTreeMap::new(),
            established_max: options.connections_max as usize,
        }
    }

    /// Returns the streams of a new connection on the first call for this connection, and `None` later.
    pub(crate) fn take(&mut self, connection: ConnectionId) -> Option<Streams> {
        self.fresh.remove(&connection)
    }

    fn check_room(&self, peer: PeerId) -> Result<(), ConnectionDenied> {
        let of_peer = self.established.values().filter(|other| **other == peer).count();
        match self.established.len() < self.established_max && of_peer < CONNECTIONS_PER_PEER_MAX as usize {
            true => Ok(()),
            false => Err(ConnectionDenied::new("the limit of connections is reached")),
        }
    }

    fn handler(&mut self, connection: ConnectionId, listens: bool) -> StreamHandler {
        let (opens, requests) = mpsc::channel(PROTOCOLS.len());
        let (arrived, arrivals) = mpsc::channel(PROTOCOLS.len());
        self.fresh.insert(connection, Streams { opens, arrivals });
        let missing = if listens { [true; PROTOCOLS.len()] } else { [false; PROTOCOLS.len()] };
        StreamHandler { requests: Some(requests), arrived, missing }
    }
}

impl NetworkBehaviour for StreamBehaviour {
    type ConnectionHandler = StreamHandler;
    type ToSwarm = Infallible;

    fn handle_pending_inbound_connection(
        &mut self,
        connection: ConnectionId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<(), ConnectionDenied> {
        self.limits.handle_pending_inbound_connection(connection, local, remote)
    }

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.limits.handle_established_inbound_connection(connection, peer, local, remote)?;
        self.check_room(peer)?;
        Ok(self.handler(connection, true))
    }

    fn handle_pending_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: Option<PeerId>,
        addresses: &[Multiaddr],
        role: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        self.limits.handle_pending_outbound_connection(connection, peer, addresses, role)
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.limits.handle_established_outbound_connection(connection, peer, address, role, port)?;
        self.check_room(peer)?;
        Ok(self.handler(connection, false))
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        match &event {
            FromSwarm::ConnectionEstablished(new) => {
                self.established.insert(new.connection_id, new.peer_id);
                return;
            }
            FromSwarm::ConnectionClosed(closed) => {
                self.fresh.remove(&closed.connection_id);
                self.established.remove(&closed.connection_id);
                return;
            }
            FromSwarm::DialFailure(failure) => drop(self.fresh.remove(&failure.connection_id)),
            FromSwarm::ListenFailure(failure) => drop(self.fresh.remove(&failure.connection_id)),
            _ => {}
        }
        self.limits.on_swarm_event(event);
    }

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: THandlerOutEvent<Self>) {
        match event {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        Poll::Pending
    }
}

/// The part of the behaviour that runs in libp2p's task for the connection.
pub(crate) struct StreamHandler {
    requests: Option<mpsc::Receiver<OpenRequest>>,
    arrived: mpsc::Sender<(StreamKind, Stream)>,
    /// For each kind of stream, whether the other side may still open one. It may open only one of each kind.
    /// libp2p asks for the offered kinds whenever it polls the connection. Once all streams are open, no kind
    /// is offered, so this query is cheap.
    missing: [bool; PROTOCOLS.len()],
}

impl ConnectionHandler for StreamHandler {
    type FromBehaviour = Infallible;
    type ToBehaviour = Infallible;
    type InboundProtocol = Offer;
    type OutboundProtocol = Offer;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = oneshot::Sender<Opened>;

    fn listen_protocol(&self) -> SubstreamProtocol<Offer> {
        SubstreamProtocol::new(Offer(self.missing), ()).with_timeout(ADMISSION_TIME_MAX)
    }

    /// Whether libp2p keeps the connection open: as long as the task that manages it runs.
    fn connection_keep_alive(&self) -> bool {
        !self.arrived.is_closed()
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<ConnectionHandlerEvent<Offer, oneshot::Sender<Opened>, Infallible>> {
        let Some(requests) = &mut self.requests else { return Poll::Pending };
        match requests.poll_recv(cx) {
            Poll::Ready(Some(OpenRequest { kind, reply })) => {
                let mut offer = [false; PROTOCOLS.len()];
                offer[kind.number()] = true;
                let protocol = SubstreamProtocol::new(Offer(offer), reply).with_timeout(ADMISSION_TIME_MAX);
                Poll::Ready(ConnectionHandlerEvent::OutboundSubstreamRequest { protocol })
            }
            Poll::Ready(None) => {
                self.requests = None;
                Poll::Pending
            }
            Poll::Pending => Poll::Pending,
        }
    }

    fn on_behaviour_event(&mut self, event: Infallible) {
        match event {}
    }

    fn on_connection_event(&mut self, event: ConnectionEvent<'_, Offer, Offer, (), oneshot::Sender<Opened>>) {
        match event {
            ConnectionEvent::FullyNegotiatedInbound(FullyNegotiatedInbound {
                protocol: (stream, name),
                ..
            }) => {
                let Some(kind) = StreamKind::named(name) else { return };
                // The other side may have negotiated two streams of one kind at the same time. The second one
                // is dropped, which resets it. So the channel, which has room for one stream of each kind, is
                // never full.
                if std::mem::take(&mut self.missing[kind.number()]) {
                    let _ = self.arrived.try_send((kind, stream));
                }
            }
            ConnectionEvent::FullyNegotiatedOutbound(FullyNegotiatedOutbound {
                protocol: (stream, _),
                info: reply,
            }) => drop(reply.send(Ok(stream))),
            ConnectionEvent::DialUpgradeError(failure) => {
                let _ = failure.info.send(Err(failure.error.to_string()));
            }
            _ => {}
        }
    }
}

/// The kinds of streams that are offered when a stream is negotiated.
pub(crate) struct Offer([bool; PROTOCOLS.len()]);

impl UpgradeInfo for Offer {
    type Info = &'static str;
    type InfoIter = std::iter::Flatten<std::array::IntoIter<Option<&'static str>, { PROTOCOLS.len() }>>;

    fn protocol_info(&self) -> Self::InfoIter {
        let mut offered = [None; PROTOCOLS.len()];
        for (number, name) in PROTOCOLS.into_iter().enumerate() {
            offered[number] = self.0[number].then_some(name);
        }
        offered.into_iter().flatten()
    }
}

impl InboundUpgrade<Stream> for Offer {
    type Output = (Stream, &'static str);
    type Error = Infallible;
    type Future = Ready<Result<Self::Output, Infallible>>;

    fn upgrade_inbound(self, stream: Stream, name: &'static str) -> Self::Future {
        ready(Ok((stream, name)))
    }
}

impl OutboundUpgrade<Stream> for Offer {
    type Output = (Stream, &'static str);
    type Error = Infallible;
    type Future = Ready<Result<Self::Output, Infallible>>;

    fn upgrade_outbound(self, stream: Stream, name: &'static str) -> Self::Future {
        ready(Ok((stream, name)))
    }
}

/// libp2p's swarm with this behaviour.
pub(crate) type StreamSwarm = swarm::Swarm<StreamBehaviour>;
