//! Answers that wait for a commit after their turn has ended.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;

use gritmesh_runtime::sync::Mutex;

/// Counts the answers of one activation that wait for a commit.
///
/// The activation is reported as having left memory only when none of these commits is pending any more. Until then,
/// the node does not know whether the actor's newest step is committed.
#[derive(Default)]
pub(crate) struct PendingCommits {
    /// Guards whose drop reports that the activation has left memory. They are dropped when the activation is closed
    /// and no commit is pending any more.
    guards: Mutex<Vec<Arc<ReleaseGuard>>>,
    outstanding: AtomicUsize,
    /// The wakers of the turns that wait until fewer commits are pending: the next turn, and queries that run
    /// while a handler waits.
    waiting: Mutex<Vec<Waker>>,
    /// Removes a later activation of the actor from memory. Set if this activation ends while commits are pending.
    evict_successor: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl PendingCommits {
    /// Keeps a guard until the activation is closed and no commit is pending.
    pub(crate) fn hold(&self, guard: Arc<ReleaseGuard>) {
        self.guards.lock().push(guard);
    }

    /// Records that the activation ends before its commits are decided. `evict_successor` runs whenever one of its
    /// steps is committed.
    pub(crate) fn outlive(&self, evict_successor: impl Fn() + Send + Sync + 'static) {
        self.evict_successor.get_or_init(|| Box::new(evict_successor));
    }

    pub(crate) fn outstanding(&self) -> usize {
        self.outstanding.load(Ordering::Acquire)
    }

    /// Whether the next turn has to wait, because the maximum number of commits is pending. If so, `waker` is
    /// woken when the turn may try again.
    pub(crate) fn is_full(&self, outstanding_max: usize, waker: &Waker) -> bool {
        if self.outstanding() < outstanding_max {
            return false;
        }
        let mut waiting = self.waiting.lock();
        if !waiting.iter().any(|known| known.will_wake(waker)) {
            waiting.push(waker.clone());
        }
        drop(waiting);
        // Check again: a commit that was decided between the first check and the push above did not wake `waker`.
        self.outstanding() >= outstanding_max
    }
}

impl fmt::Debug for PendingCommits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PendingCommits({} outstanding)", self.outstanding())
    }
}

/// A commit whose outcome is not known yet. It counts as pending until this value is dropped.
pub(crate) struct PendingCommit(Arc<PendingCommits>);

impl PendingCommit {
    pub(crate) fn new(commits: &Arc<PendingCommits>) -> Self {
        commits.outstanding.fetch_add(1, Ordering::AcqRel);
        Self(Arc::clone(commits))
    }

    /// If the activation of this commit has ended, removes the actor's next activation from memory.
    pub(crate) fn evict_successor(&self) {
        if let Some(evict) = self.0.evict_successor.get() {
            evict();
        }
    }
}

impl Drop for PendingCommit {
    fn drop(&mut self) {
        self.0.outstanding.fetch_sub(1, Ordering::AcqRel);
        let waiting = std::mem::take(&mut *self.0.waiting.lock());
        for waker in waiting {
            waker.wake();
        }
    }
}

/// Runs a callback when a group of closing activations has left memory. Each activation of the group holds an `Arc` of
/// the guard, and drops it on leaving memory. The last drop runs the callback.
pub struct ReleaseGuard(Option<Box<dyn FnOnce() + Send + Sync>>);

impl ReleaseGuard {
    /// Calls `released` when the last clone of the returned guard is dropped.
    pub fn new(released: impl FnOnce() + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self(Some(Box::new(released))))
    }
}

impl Drop for ReleaseGuard {
    fn drop(&mut self) {
        if let Some(released) = self.0.take() {
            released();
        }
    }
}

impl fmt::Debug for ReleaseGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReleaseGuard")
    }
}
