//! The gateway through which clients reach the running nodes of a cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use gritmesh_core::{Gateway, Node};
use gritmesh_runtime::{Clock, Environment, Spawn};
use parking_lot::Mutex;

/// The running nodes, through which clients call actors.
#[derive(Default)]
pub(super) struct Running {
    nodes: Mutex<Vec<Arc<Node>>>,
    /// The number of references handed out so far. Successive references go through different nodes.
    references: AtomicUsize,
}

impl Running {
    /// Replaces the list of running nodes, unless `nodes` is empty. In that case the old list stays, and calls through
    /// its nodes fail, as they do for a real client.
    pub(super) fn update(&self, nodes: Vec<Arc<Node>>) {
        if !nodes.is_empty() {
            *self.nodes.lock() = nodes;
        }
    }
}

/// The client's simulated computer, which is never killed, stalled or cut off.
pub(super) struct Outside {
    pub(super) running: Arc<Running>,
    pub(super) environment: Environment,
}

impl Gateway for Outside {
    fn node(&self) -> Arc<Node> {
        let nodes = self.running.nodes.lock();
        Arc::clone(&nodes[self.running.references.fetch_add(1, Ordering::Relaxed) % nodes.len()])
    }

    fn clock(&self) -> &dyn Clock {
        &*self.environment.clock
    }

    fn spawn(&self) -> &dyn Spawn {
        &*self.environment.spawn
    }
}
