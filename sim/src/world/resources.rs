//! Counts what the processes hold: snapshots of the disk, and memory.

use std::sync::{Arc, Weak};

/// The reference counts of one computer's processes.
#[derive(Debug, Default)]
pub(crate) struct HostResources {
    /// Each handle of the current process has a clone.
    pub(super) handles: Arc<()>,
    /// Each open snapshot of the current process has a clone.
    pub(super) snapshots: Arc<()>,
    /// The `handles` of the processes that have ended.
    ended: Vec<Weak<()>>,
}

impl HostResources {
    /// Begins new counts, because the current process has ended.
    pub(super) fn end_process(&mut self) {
        self.ended.push(Arc::downgrade(&std::mem::take(&mut self.handles)));
        self.ended.retain(|handles| handles.strong_count() > 0);
        self.snapshots = Arc::default();
    }

    /// The number of ended processes that still have handles.
    pub(super) fn unfreed_processes(&self) -> usize {
        self.ended.iter().filter(|handles| handles.strong_count() > 0).count()
    }
}
