//! Limits inbound connections that are still negotiating their encryption.
//!
//! libp2p can refuse new connections, but it cannot close a pending one. So this module wraps the future that
//! libp2p awaits while a connection is pending. To evict the connection, it makes the future fail.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use libp2p::PeerId;
use libp2p::core::Multiaddr;
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::{Boxed, DialOpts, ListenerId, Transport, TransportError, TransportEvent};

use crate::driver::socket_address;
use crate::permits::{Permit, Permits};

/// An encrypted connection.
type Encrypted = (PeerId, StreamMuxerBox);

/// A transport that always accepts a new connection. At the limit of pending connections, it drops an older
/// pending connection.
pub(crate) struct EvictingTransport {
    inner: Boxed<Encrypted>,
    permits: Arc<Permits>,
}

impl EvictingTransport {
    pub(crate) const fn new(inner: Boxed<Encrypted>, permits: Arc<Permits>) -> Self {
        Self { inner, permits }
    }
}

impl Transport for EvictingTransport {
    type Output = Encrypted;
    type Error = io::Error;
    type ListenerUpgrade = BoxFuture<'static, io::Result<Encrypted>>;
    type Dial = <Boxed<Encrypted> as Transport>::Dial;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.inner.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        self.inner.dial(address, options)
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Pin::new(&mut self.inner).poll(cx).map(|event| {
            let from = match &event {
                TransportEvent::Incoming { send_back_addr, .. } => socket_address(send_back_addr),
                _ => None,
            };
            // TCP connections always have an address, so the default is never used.
            let from = from.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |from| from.ip());
            event.map_upgrade(|upgrade| -> Self::ListenerUpgrade {
                Box::pin(while_permitted(self.permits.acquire(from), upgrade))
            })
        })
    }
}

async fn while_permitted<T>(
    mut permit: Permit,
    upgrade: impl Future<Output = io::Result<T>> + Unpin,
) -> io::Result<T> {
    tokio::select! {
        biased;
        upgraded = upgrade => upgraded,
        () = permit.revoked() => Err(io::Error::other("evicted by a newer connection")),
    }
}
