//! State shared by all tasks of one node's network.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use arc_swap::ArcSwap;
use gritmesh_runtime::admission::{Refusal, Secrets};
use gritmesh_runtime::{LossReason, NetworkEvent, NodeId, Rng};
use libp2p::swarm::ConnectionId;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::connection::{Connection, DriverCommand};
use crate::local_node::LocalNode;
use crate::metrics::Metrics;
use crate::options::Options;
use crate::outbox::Limits;
use crate::peer::Peer;
use crate::peer_table::PeerTable;
use crate::permits::Permits;
use crate::refusal_log::RefusalLog;
use crate::run_state::RunState;

pub(crate) struct Shared {
    pub(crate) local: LocalNode,
    pub(crate) peers: PeerTable,
    pub(crate) state: RunState,
    pub(crate) options: Options,
    pub(crate) limits: Limits,
    /// The secrets for new connections.
    pub(crate) secrets: ArcSwap<Secrets>,
    pub(crate) commands: mpsc::Sender<DriverCommand>,
    /// Addresses with a `dial` in progress.
    pub(crate) dialling: Mutex<BTreeSet<String>>,
    /// Permits for inbound connections that are encrypted but not admitted.
    pub(crate) admissions: Arc<Permits>,
    /// The number of times that this node has decided to keep a connection.
    pub(crate) decisions: AtomicU64,
    rng: Mutex<Rng>,
    pub(crate) runtime: Handle,
    pub(crate) metrics: Metrics,
    pub(crate) refusal_log: RefusalLog,
}

/// The arguments of [`Shared::new`].
pub(crate) struct Parts {
    pub(crate) node: NodeId,
    /// The random number of this process. It distinguishes this process from others with the same key.
    pub(crate) process: u64,
    pub(crate) options: Options,
    pub(crate) bound: SocketAddr,
    pub(crate) commands: mpsc::Sender<DriverCommand>,
    pub(crate) rng: Rng,
}

impl Shared {
    pub(crate) fn new(parts: Parts) -> Self {
        let Parts { node, process, options, bound, commands, rng } = parts;
        Self {
            local: LocalNode::new(node, process, bound, options.hello.clone()),
            peers: PeerTable::default(),
            state: RunState::new(),
            limits: Limits { bytes: options.queue_bytes_max, envelopes: options.queue_envelopes_max },
            secrets: ArcSwap::from_pointee(options.secrets.clone()),
            admissions: Permits::new(options.admissions_max() as usize),
            options,
            commands,
            dialling: Mutex::default(),
            decisions: AtomicU64::new(0),
            rng: Mutex::new(rng),
            runtime: Handle::current(),
            metrics: Metrics::default(),
            refusal_log: RefusalLog::default(),
        }
    }

    /// Reports an admitted peer that violated the protocol.
    pub(crate) fn malformed(&self, from: NodeId, detail: String) {
        self.metrics.malformed.fetch_add(1, Relaxed);
        tracing::warn!(peer = %from.short(), detail, "a peer violated the protocol");
        self.state.emit(NetworkEvent::Malformed { from: Some(from), detail });
    }

    pub(crate) fn random(&self) -> u64 {
        self.rng.lock().next_u64()
    }

    /// A random number in 0..1.
    pub(crate) fn jitter(&self) -> f64 {
        const STEPS: u64 = 1 << 20;
        self.rng.lock().below(STEPS) as f64 / STEPS as f64
    }

    /// Empties the queues of a peer that has no connection, and reports their envelopes as unsent. The caller must hold
    /// the lock `Peer::slot`.
    pub(crate) fn fail_queued(&self, peer: &Peer, reason: LossReason) {
        let mut unsent = Vec::new();
        peer.drain(&mut unsent);
        self.state.emit(NetworkEvent::Lost { peer: peer.id, reason, unsent });
    }

    pub(crate) async fn close(&self, connection: ConnectionId) {
        // This fails only if the driver has ended. Then all connections are closed, too.
        let _ = self.commands.send(DriverCommand::Close(connection)).await;
    }

    /// Counts an inbound connection that ended before it was admitted or refused.
    pub(crate) fn reject_inbound(&self, from: &dyn Display, cause: &dyn Display) {
        self.metrics.inbound_rejected.fetch_add(1, Relaxed);
        self.refusal_log.rejected(from, cause);
    }

    /// Reports a refused connection.
    pub(crate) fn refused(
        &self,
        address: Option<String>,
        connection: &Connection,
        by_us: bool,
        refusal: Refusal,
    ) {
        self.metrics.refused(by_us, &refusal);
        self.refusal_log.refused(address.as_deref(), connection, by_us, &refusal);
        self.state.emit(NetworkEvent::Refused { address, peer: Some(connection.peer), by_us, refusal });
    }
}
