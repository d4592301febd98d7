//! The wait of a durable handler's call until all earlier steps of the handler's actor are committed.

use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use gritmesh_runtime::{BoxFuture, Failure, FailureCode, Instant};

use crate::api::reference::ActorRef;

/// Holds a call back until the earlier steps are committed, but not beyond the call's deadline.
pub(super) struct CommitWait {
    committed: oneshot::Receiver<Result<(), Failure>>,
    /// The call's deadline and its timer. A call that need not wait pays for neither.
    alarm: Option<(Instant, BoxFuture<()>)>,
}

impl CommitWait {
    pub(super) const fn new(committed: oneshot::Receiver<Result<(), Failure>>) -> Self {
        Self { committed, alarm: None }
    }

    /// Checks whether the call through `reference` may be made. If so, reduces its `timeout` by the time of the wait.
    pub(super) fn poll<A: Send + 'static>(
        &mut self,
        reference: &ActorRef<A>,
        timeout: &mut Option<Duration>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<Result<(), Failure>> {
        let host = reference.host();
        match self.committed.poll_unpin(cx) {
            Poll::Ready(Ok(Ok(()))) => {
                if let Some((deadline, _)) = self.alarm.take() {
                    let left = deadline.saturating_since(host.clock().now());
                    if left.is_zero() {
                        return Poll::Ready(Err(late()));
                    }
                    *timeout = Some(left);
                }
                Poll::Ready(Ok(()))
            }
            Poll::Ready(Ok(Err(failure))) => Poll::Ready(Err(not_committed(&failure))),
            Poll::Ready(Err(oneshot::Canceled)) => Poll::Ready(Err(stopped())),
            Poll::Pending => {
                if self.alarm.is_none() {
                    let deadline = reference.call_deadline(*timeout)?;
                    self.alarm = Some((deadline, host.spawn().sleep_until(deadline)));
                }
                let (_, sleep) = self.alarm.as_mut().expect("the alarm was set above");
                sleep.poll_unpin(cx).map(|()| Err(late()))
            }
        }
    }
}

fn late() -> Failure {
    let detail = "the deadline passed while earlier steps of the calling actor were being committed";
    Failure::new(FailureCode::NotDelivered, detail)
}

fn not_committed(failure: &Failure) -> Failure {
    let detail =
        format!("the call was not made: an earlier step of the calling actor was not committed: {failure}");
    Failure::new(FailureCode::NotDelivered, detail)
}

/// The failure of a call whose channel was dropped.
pub(super) fn stopped() -> Failure {
    Failure::new(FailureCode::Unknown, "the node stopped while the call was under way")
}
