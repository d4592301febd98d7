//! One peer: its queues, its address, and its active connection.

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use gritmesh_runtime::{NodeId, Tag, TrafficClass};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::options::{BACKOFF_MAX, BACKOFF_MIN, LIVENESS_TIME_MAX};
use crate::outbox::Outbox;

/// The state of a known or connected peer.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    outboxes: [Outbox; TrafficClass::ALL.len()],
    /// Whether the node still needs the peer. Set by `Network::add_peer`, which also stores the address, and
    /// cleared by `Network::remove_peer`. Envelopes can be sent only to known peers.
    pub(crate) known: AtomicBool,
    /// Whether [`Slot::session`] is set. This copy lets senders check it without waiting for the lock.
    pub(crate) connected: AtomicBool,
    pub(crate) connected_changed: Notify,
    /// Whether a task is connecting on demand.
    pub(crate) connecting: AtomicBool,
    route: Mutex<Route>,
    backoff_reset: Notify,
    /// Contains the active connection. Locked while the connection changes and the change is reported, so
    /// that the network handler gets a peer's events in order.
    pub(crate) slot: tokio::sync::Mutex<Slot>,
}

/// Contains the active connection to a peer, if there is one.
#[derive(Debug, Default)]
pub(crate) struct Slot {
    pub(crate) session: Option<SessionHandle>,
}

impl Slot {
    /// The active connection, unless its task has panicked.
    pub(crate) fn session(&self) -> Option<&SessionHandle> {
        self.session.as_ref().filter(|session| !session.commands.is_closed())
    }
}

/// The handle of the one admitted connection to a peer.
#[derive(Clone, Debug)]
pub(crate) struct SessionHandle {
    /// The random number of the peer's process. It distinguishes the process from others with the same key.
    pub(crate) process: u64,
    /// The sequence number of the decision to keep this connection. The node that decides counts its
    /// decisions.
    pub(crate) ordinal: u64,
    /// Commands for the task that manages the connection. The channel closes after the end of the connection
    /// was reported.
    pub(crate) commands: mpsc::Sender<SessionCommand>,
}

#[derive(Debug)]
pub(crate) enum SessionCommand {
    /// Ping the peer, and signal on this channel when the peer answers.
    Check(oneshot::Sender<()>),
    /// The connection is dead or replaced: close it at once.
    Replace,
    /// `Network::remove_peer` was called, so the connection is not needed any more.
    Forget,
    /// The node stops: write the queues, send a goodbye, and close the connection.
    ShutDown,
}

impl SessionHandle {
    /// Whether the peer answers a ping over this connection in time.
    pub(crate) async fn is_alive(&self) -> bool {
        let (reply, answer) = oneshot::channel();
        let check =
            async { self.commands.send(SessionCommand::Check(reply)).await.is_ok() && answer.await.is_ok() };
        tokio::time::timeout(LIVENESS_TIME_MAX, check).await.unwrap_or(false)
    }

    /// Ends the connection and waits until its end was reported.
    pub(crate) async fn end(&self, command: SessionCommand) {
        let _ = self.commands.send(command).await;
        self.commands.closed().await;
    }
}

/// The address of a peer, and the earliest time for the next attempt to connect.
#[derive(Debug, Default)]
struct Route {
    address: Option<SocketAddr>,
    failures: u32,
    not_before: Option<Instant>,
}

impl Peer {
    pub(crate) fn new(id: NodeId) -> Self {
        Self {
            id,
            outboxes: Default::default(),
            known: AtomicBool::new(false),
            connected: AtomicBool::new(false),
            connected_changed: Notify::new(),
            connecting: AtomicBool::new(false),
            route: Mutex::default(),
            backoff_reset: Notify::new(),
            slot: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) const fn outbox(&self, class: TrafficClass) -> &Outbox {
        &self.outboxes[class as usize]
    }

    pub(crate) const fn outboxes(&self) -> &[Outbox; TrafficClass::ALL.len()] {
        &self.outboxes
    }

    pub(crate) fn has_queued(&self) -> bool {
        self.outboxes.iter().any(|outbox| !outbox.is_empty())
    }

    /// Empties all queues.
    pub(crate) fn drain(&self, unsent: &mut Vec<Tag>) {
        self.outboxes.iter().for_each(|outbox| outbox.drain(unsent));
    }

    /// Stores the peer's address. A new address resets the backoff.
    pub(crate) fn set_address(&self, address: SocketAddr) {
        let mut route = self.route.lock();
        if route.address != Some(address) {
            *route = Route { address: Some(address), ..Route::default() };
            self.backoff_reset.notify_waiters();
        }
        drop(route);
        self.known.store(true, SeqCst);
    }

    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.route.lock().address
    }

    /// The remaining time before the next attempt to connect.
    pub(crate) fn backoff(&self) -> Duration {
        let not_before = self.route.lock().not_before;
        not_before.map_or(Duration::ZERO, |until| until.saturating_duration_since(Instant::now()))
    }

    /// Doubles the backoff after a failure, then shortens it by a random part of up to half. So nodes that
    /// lost the same peer do not all reconnect at the same time. `jitter` is a random number in 0..1.
    pub(crate) fn increase_backoff(&self, jitter: f64) {
        let mut route = self.route.lock();
        let doubled = BACKOFF_MIN.saturating_mul(1_u32.checked_shl(route.failures).unwrap_or(u32::MAX));
        let pause = doubled.min(BACKOFF_MAX).mul_f64(1.0 - jitter / 2.0);
        route.failures = (route.failures + 1).min(u32::BITS - 1);
        route.not_before = Some(Instant::now() + pause);
    }

    /// Resets the backoff. Call this when a connection has lasted for a while.
    pub(crate) fn reset_backoff(&self) {
        let mut route = self.route.lock();
        route.failures = 0;
        route.not_before = None;
        self.backoff_reset.notify_waiters();
    }

    /// Waits until the backoff has passed or is reset.
    pub(crate) async fn until_backoff_ends(&self) {
        // The future exists before the backoff is read, so it misses no reset.
        let reset = self.backoff_reset.notified();
        let _ = tokio::time::timeout(self.backoff(), reset).await;
    }

    /// Waits until the peer is connected.
    pub(crate) async fn until_connected(&self) {
        loop {
            let changed = self.connected_changed.notified();
            if self.connected.load(SeqCst) {
                return;
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_doubles_up_to_its_limit_and_a_new_address_resets_it() {
        let peer = Peer::new(NodeId([1; 32]));
        peer.set_address(([127, 0, 0, 1], 1).into());
        assert_eq!(peer.backoff(), Duration::ZERO);
        let pauses: Vec<Duration> = (0..80)
            .map(|_| {
                peer.increase_backoff(0.0);
                peer.backoff()
            })
            .collect();
        assert!(pauses[0] <= BACKOFF_MIN && pauses[0] > BACKOFF_MIN / 2);
        assert!(pauses[3] > BACKOFF_MIN * 7);
        assert!(pauses.iter().all(|pause| *pause <= BACKOFF_MAX));
        assert!(pauses[79] > BACKOFF_MAX - Duration::from_secs(1));
        peer.set_address(([127, 0, 0, 1], 1).into());
        assert!(peer.backoff() > Duration::ZERO);
        peer.set_address(([127, 0, 0, 1], 2).into());
        assert_eq!(peer.backoff(), Duration::ZERO);
    }

    #[test]
    fn jitter_shortens_the_backoff() {
        let peer = Peer::new(NodeId([1; 32]));
        peer.increase_backoff(1.0);
        assert!(peer.backoff() <= BACKOFF_MIN / 2);
    }
}
