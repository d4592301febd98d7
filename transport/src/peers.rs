//! The public API of a node's network.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use futures::future::join_all;
use gritmesh_runtime::admission::{Hello, Secrets};
use gritmesh_runtime::frame::FRAME_BYTES_MAX;
use gritmesh_runtime::{LossReason, Network, NetworkHandler, NodeId, NodeInfo, SendError, Tag, TrafficClass};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::timeout;

use crate::connection::DriverCommand;
use crate::dialler;
use crate::driver::{self, COMMANDS_MAX};
use crate::identity::{Identity, entropy};
use crate::metrics::TransportCounters;
use crate::options::{CLOSE_TIME_MAX, ListenError, Options};
use crate::peer::{Peer, SessionCommand};
use crate::shared::{Parts, Shared};
use crate::streams::StreamSwarm;

/// Binds the address and prepares a network. Until [`Peers::run`] is called, nothing is sent or received, and
/// all requests to send or dial wait.
///
/// Must be called on a tokio runtime, which then runs the network.
///
/// # Errors
/// If listening on the address fails.
pub async fn bind(identity: &Identity, options: Options) -> Result<(Arc<Peers>, SocketAddr), ListenError> {
    let mut rng = entropy().rng();
    let process = rng.next_u64();
    let (swarm, bound) = driver::bind(identity, &options, process).await?;
    let (commands, queue) = mpsc::channel(COMMANDS_MAX);
    let shared = Shared::new(Parts { node: identity.node_id(), process, options, bound, commands, rng });
    let stage = Mutex::new(Stage::Bound(Box::new(swarm), queue));
    Ok((Arc::new(Peers { shared: Arc::new(shared), stage }), bound))
}

/// The network of one node over libp2p.
///
/// Dropping it aborts all connections, like a crash of the process. [`Self::shutdown`] closes them gracefully.
pub struct Peers {
    shared: Arc<Shared>,
    stage: Mutex<Stage>,
}

enum Stage {
    Bound(Box<StreamSwarm>, mpsc::Receiver<DriverCommand>),
    Running(AbortHandle),
    Ended,
}

impl Peers {
    /// Starts to accept and open connections, and reports events to `handler`.
    ///
    /// # Panics
    /// If this function was called before, or after [`Self::shutdown`].
    pub fn run(&self, handler: Arc<dyn NetworkHandler>) {
        let mut stage = self.stage.lock();
        let Stage::Bound(swarm, commands) = std::mem::replace(&mut *stage, Stage::Ended) else {
            panic!("a network can run only once");
        };
        self.shared.state.start(handler);
        let driver = self.shared.runtime.spawn(driver::run(self.shared.clone(), *swarm, commands));
        *stage = Stage::Running(driver.abort_handle());
    }

    /// Closes the network gracefully: writes the queues, sends goodbyes, and closes all connections.
    /// Envelopes that a peer does not accept within a second stay unsent. The end of each connection is
    /// reported as [`Lost`](gritmesh_runtime::NetworkEvent::Lost).
    pub async fn shutdown(&self) {
        self.shared.state.close();
        let peers = self.shared.peers.all();
        let endings = peers.iter().map(|peer| end(&self.shared, peer, SessionCommand::ShutDown));
        // The timeout covers three phases of up to a second each: sending the goodbye, writing the queues, and waiting
        // for links that do not end.
        let _ = timeout(CLOSE_TIME_MAX * 4, join_all(endings)).await;
        if matches!(*self.stage.lock(), Stage::Running(_)) {
            let (done, closed) = oneshot::channel();
            let _ = self.shared.commands.send(DriverCommand::CloseAll(done)).await;
            let _ = timeout(CLOSE_TIME_MAX, closed).await;
        }
        self.abort_driver();
        self.shared.state.release_handler();
    }

    /// Closes the network at once and without goodbyes, as the end of the process does.
    pub fn abort(&self) {
        self.shared.state.close();
        self.abort_driver();
    }

    /// Changes the secrets for new connections. Existing connections stay open.
    pub fn set_secrets(&self, secrets: Secrets) {
        self.shared.secrets.store(Arc::new(secrets));
    }

    /// The counters of traffic and connections since the start of the node.
    pub fn counters(&self) -> TransportCounters {
        self.shared.metrics.read()
    }

    fn abort_driver(&self) {
        if let Stage::Running(driver) = std::mem::replace(&mut *self.stage.lock(), Stage::Ended) {
            driver.abort();
        }
    }
}

/// Ends the connection to a peer, if there is one. Reports all queued envelopes for the peer as unsent.
async fn end(shared: &Shared, peer: &Peer, command: SessionCommand) {
    let session = peer.slot.lock().await.session().cloned();
    if let Some(session) = session {
        session.end(command).await;
    }
    let slot = peer.slot.lock().await;
    if slot.session().is_some() {
        return;
    }
    if peer.has_queued() {
        shared.fail_queued(peer, LossReason::Local);
    }
    shared.peers.remove_if_unknown(peer);
}

impl Drop for Peers {
    fn drop(&mut self) {
        self.abort();
    }
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peers").field("node", &self.shared.local.id()).finish_non_exhaustive()
    }
}

impl Network for Peers {
    fn send(&self, to: NodeId, class: TrafficClass, tag: Tag, body: &[u8]) -> Result<(), SendError> {
        if self.shared.state.is_closed() {
            return Err(SendError::Closed);
        }
        if body.len() > FRAME_BYTES_MAX {
            return Err(SendError::TooLarge { bytes: body.len(), limit: FRAME_BYTES_MAX });
        }
        let queue = |peer: &Arc<Peer>| {
            if !peer.known.load(Relaxed) {
                return Err(SendError::UnknownPeer);
            }
            peer.outbox(class).push(tag, body, self.shared.limits)?;
            if !peer.connected.load(SeqCst) {
                dialler::start_connecting(&self.shared, peer);
            }
            Ok(())
        };
        let result = self.shared.peers.with(to, queue).unwrap_or(Err(SendError::UnknownPeer));
        if result == Err(SendError::QueueFull) {
            self.shared.metrics.queue_full.fetch_add(1, Relaxed);
        }
        result
    }

    fn withdraw(&self, to: NodeId, class: TrafficClass, chosen: &dyn Fn(Tag) -> bool) -> Vec<Tag> {
        self.shared.peers.with(to, |peer| peer.outbox(class).withdraw(chosen)).unwrap_or_default()
    }

    fn dial(&self, address: &str) {
        if !self.shared.state.is_closed() {
            dialler::start_dial(&self.shared, address);
        }
    }

    fn add_peer(&self, info: &NodeInfo) {
        if info.node_id == self.shared.local.id() {
            return;
        }
        if self.shared.peers.enter(info.node_id, Some(info.peer_address)).is_none() {
            tracing::warn!(peer = %info.node_id.short(), "the table of peers is full");
        }
    }

    fn remove_peer(&self, peer: NodeId) {
        let Some(peer) = self.shared.peers.get(peer) else { return };
        if peer.known.swap(false, SeqCst) {
            let shared = self.shared.clone();
            self.shared.runtime.spawn(async move { end(&shared, &peer, SessionCommand::Forget).await });
        }
    }

    fn set_hello(&self, hello: Hello) {
        self.shared.local.set_hello(hello);
    }
}
