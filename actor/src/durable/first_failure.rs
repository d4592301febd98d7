//! The first failure of the store in a turn.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use gritmesh_runtime::Failure;
use gritmesh_runtime::sync::Mutex;

/// An activation shares this with all its collections, because a handler may drop the one that has failed. The default
/// records nothing: it is for a collection in memory, which cannot fail.
#[derive(Clone, Default)]
pub(crate) struct FirstFailure(Option<Arc<Slot>>);

#[derive(Default)]
struct Slot {
    /// Spares each turn the lock as long as the store has never failed.
    was_used: AtomicBool,
    failure: Mutex<Option<Box<Failure>>>,
}

impl FirstFailure {
    pub(super) fn shared() -> Self {
        Self(Some(Arc::default()))
    }

    pub(super) fn record(&self, failure: &Failure) {
        if let Some(slot) = &self.0 {
            slot.failure.lock().get_or_insert_with(|| Box::new(failure.clone()));
            slot.was_used.store(true, Ordering::Release);
        }
    }

    pub(super) fn take(&self) -> Option<Failure> {
        let slot = self.0.as_ref().filter(|slot| slot.was_used.load(Ordering::Acquire))?;
        slot.failure.lock().take().map(|failure| *failure)
    }
}
