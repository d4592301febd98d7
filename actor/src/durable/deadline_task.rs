//! The task that notifies callers whose deadline passes while a step is being committed. Each node has one such task.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context as TaskContext, Poll};

use futures::FutureExt;
use gritmesh_runtime::{BoxFuture, Instant};

use crate::activation::commit_deadlines::CommitDeadlines;
use crate::activation::host::Host;

/// Starts the node's deadline task, unless it runs already.
pub(crate) fn ensure(host: &Arc<dyn Host>) {
    let deadlines = host.directory().deadlines();
    if deadlines.needs_task() {
        let deadlines = Arc::clone(deadlines);
        host.spawn().spawn(Box::pin(DeadlineTask { deadlines, host: Arc::downgrade(host), sleep: None }));
    }
}

struct DeadlineTask {
    deadlines: Arc<CommitDeadlines>,
    /// Weak, because the task outlives the call that started it, and must not keep the node in memory.
    host: Weak<dyn Host>,
    sleep: Option<(Instant, BoxFuture<()>)>,
}

impl Future for DeadlineTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<()> {
        loop {
            let Some(host) = self.host.upgrade() else {
                return Poll::Ready(());
            };
            let (late, next) = self.deadlines.take_late(host.clock().now(), cx.waker());
            late.into_iter().for_each(|waiting| waiting.expire());
            let Some(next) = next else {
                return Poll::Ready(());
            };
            if self.sleep.as_ref().is_none_or(|(at, _)| *at != next) {
                self.sleep = Some((next, host.spawn().sleep_until(next)));
            }
            let (_, sleep) = self.sleep.as_mut().expect("the sleep was set above");
            if sleep.poll_unpin(cx).is_pending() {
                return Poll::Pending;
            }
            self.sleep = None;
        }
    }
}
