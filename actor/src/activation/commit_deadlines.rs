//! The deadlines of callers whose answers wait for a commit.
//!
//! A turn ends while its commit is still pending, so no task of the actor is left to watch the deadline.
//! Thousands of answers wait at once, nearly all for less than a millisecond. A timer for each would be the
//! most expensive part of the wait. So one task watches all deadlines of a node. The first answer that needs
//! the task starts it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::task::Waker;

use gritmesh_runtime::Instant;
use gritmesh_runtime::sync::Mutex;

/// A deadline, and a number that distinguishes equal deadlines.
pub(crate) type DeadlineKey = (Instant, u64);

/// A waiting answer whose caller has a deadline.
pub(crate) trait Expire: Send + Sync {
    /// Sends the caller a failure, because its deadline has passed before the commit.
    fn expire(&self);
}

/// The answers that wait for a commit, ordered by deadline. Each activation limits its pending commits, which
/// bounds this map.
#[derive(Default)]
pub(crate) struct CommitDeadlines(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    waiting: BTreeMap<DeadlineKey, Arc<dyn Expire>>,
    numbers: u64,
    /// The time of the task's next check, and the waker that makes the task check earlier. `None` if there is
    /// no task, or if it was already woken.
    alarm: Option<(Instant, Waker)>,
    has_task: bool,
}

impl CommitDeadlines {
    pub(crate) fn insert(&self, deadline: Instant, waiting: Arc<dyn Expire>) -> DeadlineKey {
        let mut inner = self.0.lock();
        inner.numbers += 1;
        let key = (deadline, inner.numbers);
        inner.waiting.insert(key, waiting);
        let woken = inner.alarm.take_if(|(at, _)| deadline < *at);
        drop(inner);
        if let Some((_, waker)) = woken {
            waker.wake();
        }
        key
    }

    pub(crate) fn remove(&self, key: DeadlineKey) {
        let removed = self.0.lock().waiting.remove(&key);
        drop(removed);
    }

    /// The number of waiting answers.
    #[cfg(any(test, feature = "worlds"))]
    pub(crate) fn waiting(&self) -> usize {
        self.0.lock().waiting.len()
    }

    /// Drops all waiting answers, as a crash does.
    pub(crate) fn clear(&self) {
        let dropped = std::mem::take(&mut self.0.lock().waiting);
        drop(dropped);
    }

    /// Whether the caller must start the task that watches the deadlines, because none is running.
    pub(crate) fn needs_task(&self) -> bool {
        !std::mem::replace(&mut self.0.lock().has_task, true)
    }

    /// Removes and returns the answers whose deadline has passed. Also returns the time of the next check. If no answer
    /// is left, that time is `None`, and the task that watches the deadlines ends.
    pub(crate) fn take_late(&self, now: Instant, waker: &Waker) -> (Vec<Arc<dyn Expire>>, Option<Instant>) {
        let mut inner = self.0.lock();
        let after = inner.waiting.split_off(&(now, u64::MAX));
        let late = std::mem::replace(&mut inner.waiting, after);
        let next = inner.waiting.first_key_value().map(|((deadline, _), _)| *deadline);
        inner.alarm = next.map(|at| (at, waker.clone()));
        inner.has_task = next.is_some();
        (late.into_values().collect(), next)
    }
}

impl fmt::Debug for CommitDeadlines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CommitDeadlines({} waiting)", self.0.lock().waiting.len())
    }
}
