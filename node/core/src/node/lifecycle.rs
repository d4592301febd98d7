//! The stages of a node's life: it receives its shards, may drain, leaves the cluster, and stops.

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::latch::Latch;

pub(super) struct Lifecycle {
    /// Whether this node has, at some moment since its start, held all shards that placement assigns to it. The flag
    /// stays set, so that later shard moves do not make the node unready.
    settled: AtomicBool,
    drain: Mutex<Drain>,
    /// Whether the node is about to stop.
    stopping: AtomicBool,
    /// Whether the node is leaving. From then on, its missing shards are not reported as outages.
    leaving: AtomicBool,
    /// Set when the other nodes have been notified that this node leaves.
    left: Latch<()>,
    /// The unrecoverable error that forces the node to stop.
    fatal: Latch<String>,
}

/// The progress of a drain.
#[derive(Default)]
enum Drain {
    #[default]
    No,
    Begun {
        /// Whether the drain continues even if no other node can take over.
        forced: bool,
        /// Set when the node has no shards left, no other node can take them, or the drain is cancelled.
        ended: Arc<Latch<()>>,
    },
}

impl Lifecycle {
    pub(super) fn new() -> Self {
        Self {
            settled: AtomicBool::new(false),
            drain: Mutex::default(),
            stopping: AtomicBool::new(false),
            leaving: AtomicBool::new(false),
            left: Latch::new(),
            fatal: Latch::new(),
        }
    }

    /// Whether this node has held all shards that placement assigns to it, at some moment since it started.
    /// `is_settled` returns whether it holds them now.
    pub(super) fn has_settled(&self, is_settled: impl FnOnce() -> bool) -> bool {
        let settled = self.settled.load(Ordering::Relaxed) || is_settled();
        // Another thread may have set the flag meanwhile.
        self.settled.fetch_or(settled, Ordering::Relaxed) || settled
    }

    /// Starts a drain, or forces the current one. Returns a latch that is set when the drain ends or is cancelled.
    pub(super) fn begin_drain(&self, force: bool) -> Arc<Latch<()>> {
        let mut drain = self.drain.lock();
        if let Drain::Begun { forced, ended } = &mut *drain {
            *forced |= force;
            return Arc::clone(ended);
        }
        let ended = Arc::new(Latch::new());
        *drain = Drain::Begun { forced: force, ended: Arc::clone(&ended) };
        ended
    }

    /// Cancels a drain. Callers that wait for its end stop waiting.
    pub(super) fn cancel_drain(&self) {
        if let Drain::Begun { ended, .. } = std::mem::take(&mut *self.drain.lock()) {
            ended.set(());
        }
    }

    /// Ends a drain, because the node has no shards left, or no other node can take them.
    pub(super) fn drained(&self) {
        if let Drain::Begun { ended, .. } = &*self.drain.lock() {
            ended.set(());
        }
    }

    pub(super) fn is_draining(&self) -> bool {
        matches!(&*self.drain.lock(), Drain::Begun { .. })
    }

    /// Whether a drain has reached its end.
    pub(super) fn has_drained(&self) -> bool {
        matches!(&*self.drain.lock(), Drain::Begun { ended, .. } if ended.is_set())
    }

    pub(super) fn may_cancel_drain(&self) -> bool {
        matches!(&*self.drain.lock(), Drain::Begun { forced: false, .. })
    }

    pub(super) fn announce_stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_stop_announced(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    pub(super) fn leave(&self) {
        self.leaving.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Relaxed)
    }

    /// Records that the other nodes have been notified that this node leaves.
    pub(super) fn left(&self) {
        self.left.set(());
    }

    pub(super) async fn wait_until_left(&self) {
        self.left.wait().await;
    }

    /// Makes the node stop because of an unrecoverable error.
    pub(super) fn fail(&self, reason: String) {
        tracing::error!(reason, "the node must stop");
        self.fatal.set(reason);
    }

    /// Makes the node stop because a machine has panicked. The machine's state can no longer be trusted.
    pub(super) fn break_down(&self) {
        tracing::error!(
            "a protocol of this node has panicked because of a broken invariant; the node must stop"
        );
        self.fatal
            .set("a protocol broke an invariant; this is a bug, please report the panic in the log".into());
    }

    pub(super) fn must_stop(&self) -> bool {
        self.fatal.is_set()
    }

    /// Waits until the node must stop. Returns the reason.
    pub(super) async fn fatal(&self) -> String {
        self.fatal.wait().await
    }
}
