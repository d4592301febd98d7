//! Limits the memory of all handlers that wait.
//!
//! A waiting handler keeps its instance and the data that it has passed to the node. A thousand waiting
//! handlers could use up the memory of the machine, although each stays within its own limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use gritmesh_runtime::{Failure, FailureCode};

/// The memory of the waiting handlers of all modules.
#[derive(Clone, Debug)]
pub(crate) struct WaitingMemory {
    held: Arc<AtomicU64>,
    most: u64,
}

/// The memory of one waiting handler. It counts towards the limit for all waiting handlers until it is dropped.
pub(crate) struct HeldMemory {
    of: WaitingMemory,
    bytes: u64,
}

impl Drop for HeldMemory {
    fn drop(&mut self) {
        self.of.held.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl WaitingMemory {
    /// Sets a limit of `most` bytes for all waiting handlers together.
    pub(crate) fn new(most: u64) -> Self {
        Self { held: Arc::default(), most }
    }

    /// Counts the memory of a handler that begins to wait. Fails if the total would exceed the limit.
    pub(crate) fn hold(&self, bytes: u64) -> Result<HeldMemory, Failure> {
        let before = self.held.fetch_add(bytes, Ordering::Relaxed);
        let held = HeldMemory { of: self.clone(), bytes };
        if before.saturating_add(bytes) <= self.most {
            return Ok(held);
        }
        let detail = format!("the sandboxed handlers that wait need more than {} bytes of memory", self.most);
        // The handler has already run in part. So the code is `Unknown`, which means "may have run".
        Err(Failure::new(FailureCode::Unknown, detail))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_counts_while_its_handler_waits() {
        let memory = WaitingMemory::new(10);
        let first = memory.hold(6).unwrap();
        assert!(memory.hold(5).is_err());
        let second = memory.hold(4).unwrap();
        drop(first);
        assert!(memory.hold(6).is_ok());
        drop(second);
        assert!(memory.hold(10).is_ok());
    }
}
