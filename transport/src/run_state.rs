//! The run state of a node's network, and the handler that receives its events.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use arc_swap::ArcSwapOption;
use gritmesh_runtime::{NetworkEvent, NetworkHandler};
use tokio::sync::SetOnce;

/// Whether the network runs, and the handler that receives its events while it runs.
pub(crate) struct RunState {
    /// Set only while the network runs.
    handler: ArcSwapOption<Arc<dyn NetworkHandler>>,
    /// Set once the network runs.
    running: SetOnce<()>,
    closed: AtomicBool,
}

impl RunState {
    pub(crate) fn new() -> Self {
        Self { handler: ArcSwapOption::empty(), running: SetOnce::new(), closed: AtomicBool::new(false) }
    }

    pub(crate) fn start(&self, handler: Arc<dyn NetworkHandler>) {
        self.handler.store(Some(Arc::new(handler)));
        let _ = self.running.set(());
    }

    pub(crate) async fn until_running(&self) {
        self.running.wait().await;
    }

    pub(crate) fn emit(&self, event: NetworkEvent<'_>) {
        if let Some(handler) = &*self.handler.load() {
            handler.handle(event);
        }
    }

    /// Refuses new work from now on. Events are still reported.
    pub(crate) fn close(&self) {
        self.closed.store(true, SeqCst);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(SeqCst)
    }

    /// Drops the handler, which ends all reports. If the handler owns the network, this breaks a reference cycle.
    pub(crate) fn release_handler(&self) {
        self.handler.store(None);
    }
}
