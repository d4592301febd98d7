//! Records which thread has locked a machine, so that this thread runs no second machine meanwhile.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::RawThreadId;
use parking_lot::lock_api::GetThreadId;

const NO_THREAD: usize = 0;

/// Records which thread is handling a batch of a machine: the holder. A thread only checks whether it is the holder
/// itself, so relaxed atomics are enough.
pub(super) struct Holder {
    thread: AtomicUsize,
    /// Whether the thread has posted events to another, idle machine, which it must run after this batch.
    has_postponed: AtomicBool,
}

/// When dropped, records that no thread holds the machine. This also happens after a panic.
struct Held<'a>(&'a Holder);

impl Holder {
    pub(super) const fn new() -> Self {
        Self { thread: AtomicUsize::new(NO_THREAD), has_postponed: AtomicBool::new(false) }
    }

    /// Makes this thread the holder while `handle` runs. Returns whether `handle` has postponed another machine.
    pub(super) fn hold(&self, handle: impl FnOnce()) -> bool {
        self.thread.store(this_thread(), Ordering::Relaxed);
        let held = Held(self);
        handle();
        drop(held);
        self.has_postponed.swap(false, Ordering::Relaxed)
    }

    /// Returns whether this thread is the holder. If so, records that it must run another machine after this batch.
    pub(super) fn postpone(&self) -> bool {
        let is_holder = self.thread.load(Ordering::Relaxed) == this_thread();
        if is_holder {
            self.has_postponed.store(true, Ordering::Relaxed);
        }
        is_holder
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.thread.store(NO_THREAD, Ordering::Relaxed);
    }
}

fn this_thread() -> usize {
    RawThreadId.nonzero_thread_id().get()
}
