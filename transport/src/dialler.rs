//! Opens connections: to a given address, and on demand to a known peer.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use gritmesh_runtime::{DialError, LossReason, NetworkEvent, NodeId};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::connection::{DialOrigin, DialOutcome, DialRequest, DriverCommand};
use crate::options::{ADDRESSES_PER_HOST_MAX, DIALS_MAX, LIVENESS_TIME_MAX, LOOKUP_TIME_MAX};
use crate::peer::Peer;
use crate::shared::Shared;

/// Starts to dial an address in the background. Does nothing if this address is already being dialled, or if
/// too many dials are in progress.
pub(crate) fn start_dial(shared: &Arc<Shared>, address: &str) {
    let mut dialling = shared.dialling.lock();
    if dialling.contains(address) {
        return;
    }
    if dialling.len() >= DIALS_MAX {
        shared.metrics.dials_dropped.fetch_add(1, Relaxed);
        tracing::warn!(address, limit = DIALS_MAX, "too many concurrent dials: this one is dropped");
        return;
    }
    dialling.insert(address.to_owned());
    drop(dialling);
    let (shared, address) = (shared.clone(), address.to_owned());
    shared.runtime.clone().spawn(async move {
        shared.state.until_running().await;
        let result = dial(&shared, &address).await;
        // The address is removed before the event is reported, so that the network handler can dial it again
        // at once.
        shared.dialling.lock().remove(&address);
        if let Err(error) = result
            && !shared.state.is_closed()
        {
            shared.metrics.dials_failed.fetch_add(1, Relaxed);
            tracing::debug!(address, %error, "dialling failed");
            shared.state.emit(NetworkEvent::DialFailed { address, error });
        }
    });
}

async fn dial(shared: &Shared, address: &str) -> Result<(), DialError> {
    let mut failure = DialError::Resolve { address: address.to_owned(), detail: "no address".into() };
    let targets = resolve(address).await?;
    if address.parse::<SocketAddr>().is_err() && !targets.is_empty() {
        // One name may have the addresses of many nodes, including this one. The caller chooses which ones to
        // dial.
        shared.state.emit(NetworkEvent::Resolved { name: address.to_owned(), addresses: targets });
        return Ok(());
    }
    for target in targets {
        match connect(shared, target, None, address.to_owned()).await {
            DialOutcome::Admitted | DialOutcome::Redundant | DialOutcome::Refused => return Ok(()),
            DialOutcome::OwnAddress => return Err(DialError::Own { address: target }),
            DialOutcome::Itself if shared.local.has_address(target) => {
                return Err(DialError::Own { address: target });
            }
            DialOutcome::Itself => failure = DialError::Itself { address: target },
            DialOutcome::OwnIdentity => return Err(DialError::DuplicateIdentity { address: target }),
            DialOutcome::FailedLocally(detail) => failure = DialError::Local { address: target, detail },
            DialOutcome::Failed(detail) => failure = DialError::Connect { address: target, detail },
        }
    }
    Err(failure)
}

async fn resolve(address: &str) -> Result<Vec<SocketAddr>, DialError> {
    let failed = |detail: String| DialError::Resolve { address: address.to_owned(), detail };
    match timeout(LOOKUP_TIME_MAX, tokio::net::lookup_host(address)).await {
        Ok(Ok(found)) => Ok(found.take(ADDRESSES_PER_HOST_MAX).collect()),
        Ok(Err(error)) => Err(failed(error.to_string())),
        Err(_) => Err(failed("the DNS lookup timed out".into())),
    }
}

async fn connect(
    shared: &Shared,
    target: SocketAddr,
    expected: Option<NodeId>,
    address: String,
) -> DialOutcome {
    let (outcome, result) = oneshot::channel();
    let request = DialRequest { target, expected, origin: DialOrigin { address, outcome } };
    if shared.commands.send(DriverCommand::Dial(request)).await.is_err() {
        return DialOutcome::Failed("the network is shutting down".into());
    }
    result.await.unwrap_or_else(|_| DialOutcome::Failed("the connection was closed".into()))
}

/// Connects to a peer if envelopes are queued for it and no attempt is in progress.
pub(crate) fn connect_if_queued(shared: &Arc<Shared>, peer: &Arc<Peer>) {
    if !peer.connected.load(SeqCst) && peer.has_queued() {
        start_connecting(shared, peer);
    }
}

/// Connects to a peer in the background, unless an attempt to connect is already in progress.
pub(crate) fn start_connecting(shared: &Arc<Shared>, peer: &Arc<Peer>) {
    if !shared.state.is_closed() && !peer.connecting.swap(true, SeqCst) {
        shared.runtime.spawn(connect_on_demand(shared.clone(), peer.clone()));
    }
}

/// Waits for the backoff, then tries once to connect to a known peer. If that fails, all queued envelopes for
/// the peer are reported as unsent. But if the peer has a new address by then, they wait for an attempt at that one.
async fn connect_on_demand(shared: Arc<Shared>, peer: Arc<Peer>) {
    shared.state.until_running().await;
    peer.until_backoff_ends().await;
    let is_wanted = || peer.known.load(SeqCst) && !peer.connected.load(SeqCst) && !shared.state.is_closed();
    if is_wanted() {
        let target = peer.address();
        let attempt = attempt(&shared, &peer, target).await;
        let slot = peer.slot.lock().await;
        if let Err(detail) = attempt
            && slot.session().is_none()
            && is_wanted()
            && peer.address() == target
        {
            shared.metrics.dials_failed.fetch_add(1, Relaxed);
            tracing::debug!(peer = %peer.id.short(), detail, "a peer could not be reached");
            peer.increase_backoff(shared.jitter());
            shared.fail_queued(&peer, LossReason::Unreachable);
        }
    }
    peer.connecting.store(false, SeqCst);
    if peer.known.load(SeqCst) {
        connect_if_queued(&shared, &peer);
    }
}

async fn attempt(shared: &Shared, peer: &Peer, target: Option<SocketAddr>) -> Result<(), String> {
    let Some(target) = target else { return Err("no address is known".into()) };
    match connect(shared, target, Some(peer.id), target.to_string()).await {
        DialOutcome::Admitted => Ok(()),
        // Both nodes dialled each other, and the peer's connection stays. Its handshake may not be complete
        // yet, so this function waits until the peer is connected.
        DialOutcome::Redundant => timeout(LIVENESS_TIME_MAX, peer.until_connected())
            .await
            .map_err(|_| "the peer's own connection did not arrive".into()),
        DialOutcome::Refused => Err("refused".into()),
        DialOutcome::OwnAddress | DialOutcome::Itself | DialOutcome::OwnIdentity => {
            Err("this node itself listens on the address".into())
        }
        DialOutcome::FailedLocally(detail) | DialOutcome::Failed(detail) => Err(detail),
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;
    use gritmesh_runtime::{NetworkHandler, Seed, Tag, TrafficClass};
    use tokio::sync::mpsc;

    use super::*;
    use crate::shared::Parts;

    struct Ignore;

    impl NetworkHandler for Ignore {
        fn handle(&self, _: NetworkEvent<'_>) {}
    }

    fn address(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    /// A network without a driver, its commands for the driver, and a peer at port 1 with a queued envelope.
    fn network() -> (Arc<Shared>, mpsc::Receiver<DriverCommand>, Arc<Peer>) {
        let (commands, queue) = mpsc::channel(1);
        let (options, rng) = (crate::tests::options(), Seed::from_number(1).rng());
        let parts = Parts { node: NodeId([1; 32]), process: 1, options, bound: address(9), commands, rng };
        let shared = Arc::new(Shared::new(parts));
        shared.state.start(Arc::new(Ignore));
        let peer = shared.peers.enter(NodeId([2; 32]), Some(address(1))).unwrap();
        peer.outbox(TrafficClass::Calls).push(Tag(1), b"x", shared.limits).unwrap();
        (shared, queue, peer)
    }

    #[tokio::test]
    async fn a_new_address_interrupts_the_backoff() {
        let (shared, mut commands, peer) = network();
        (0..10).for_each(|_| peer.increase_backoff(0.0));
        let mut connecting = pin!(connect_on_demand(shared, peer.clone()));
        assert!(connecting.as_mut().now_or_never().is_none() && commands.is_empty());
        peer.set_address(address(2));
        assert!(connecting.now_or_never().is_none());
        let Ok(DriverCommand::Dial(request)) = commands.try_recv() else { panic!("the peer is not dialled") };
        assert_eq!(request.target, address(2));
    }

    #[tokio::test]
    async fn a_failure_at_the_former_address_does_not_count() {
        let (shared, mut commands, peer) = network();
        start_connecting(&shared, &peer);
        let Some(DriverCommand::Dial(first)) = commands.recv().await else { panic!() };
        peer.set_address(address(2));
        drop(first);
        let second = timeout(std::time::Duration::from_secs(30), commands.recv()).await;
        let Ok(Some(DriverCommand::Dial(second))) = second else { panic!("the peer is not dialled again") };
        assert_eq!(second.target, address(2));
        assert!(peer.has_queued() && peer.backoff().is_zero());
    }
}
