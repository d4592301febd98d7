//! Writes notes into the trace, for code that runs inside a node.

use std::fmt;
use std::sync::{Arc, Weak};

use gritmesh_runtime::{ActorAddress, Instant, ShardId, Table};

use super::finding::PANIC;
use super::node::NodeIndex;
use super::state::Shared;
use crate::trace::Kind;

/// Writes notes about one node into the trace, for the clients and actors of a test that report what they saw. The
/// production code of a node has no access to it.
#[derive(Clone)]
pub struct TraceWriter {
    // A weak reference, because tasks in the world hold this value. A strong one would keep the world in
    // memory.
    world: Weak<Shared>,
    node: NodeIndex,
}

impl TraceWriter {
    pub(super) fn new(world: &Arc<Shared>, node: NodeIndex) -> Self {
        Self { world: Arc::downgrade(world), node }
    }

    /// Adds a line to the trace. Returns the virtual time, which no clock of a node shows.
    pub fn note(&self, text: &str) -> Instant {
        // If the world no longer exists, there is no current time.
        let Some(world) = self.world.upgrade() else { return Instant::MAX };
        let mut state = world.lock();
        let now = state.now;
        state.trace.note(now, Some(self.node), text);
        now
    }

    /// Adds a line to the trace: the node has applied a committed entry of a shard's log.
    pub(crate) fn note_commit(&self, shard: ShardId, index: u64) {
        let Some(world) = self.world.upgrade() else { return };
        world.lock().record(Kind::Committed, Some(self.node), None, [u64::from(shard.0), index]);
    }

    /// Adds the panic of an actor's handler to the findings.
    pub(crate) fn report_panic(&self, address: &ActorAddress, message: &str) {
        self.report_finding(PANIC, format!("a handler of {address} panicked: {message}"));
    }

    /// Adds a finding about the node.
    pub(crate) fn report_finding(&self, code: &'static str, detail: String) {
        let Some(world) = self.world.upgrade() else { return };
        world.lock().find(Some(self.node), code, detail);
    }

    /// Converts an instant of the node's monotonic clock to world time.
    pub(crate) fn world_time(&self, local: Instant) -> Instant {
        let Some(world) = self.world.upgrade() else { return Instant::MAX };
        let state = world.lock();
        state.host(self.node).clock.world(local)
    }

    /// Makes virtual time stop at the instant `at`, unless an earlier stop is already set.
    pub(crate) fn interrupt(&self, at: Instant) {
        if let Some(world) = self.world.upgrade() {
            let interrupt = &mut world.lock().interrupt;
            *interrupt = Some(interrupt.map_or(at, |before| before.min(at)));
        }
    }

    /// The number of disks in the world that have an intact record with this key.
    pub(crate) fn copies(&self, table: Table, key: &[u8]) -> usize {
        self.world.upgrade().map_or(0, |world| world.lock().copies(table, key))
    }

    /// The current world time.
    pub(crate) fn now(&self) -> Instant {
        self.world.upgrade().map_or(Instant::MAX, |world| world.lock().now)
    }
}

impl fmt::Debug for TraceWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TraceWriter").field("node", &self.node).finish_non_exhaustive()
    }
}
