//! Closes idle connections to make room for new ones when the limit on connections is reached.
//!
//! **Problem.** An idle connection costs its client nothing, but it uses one of the node's few connections
//! until the keep-alive timeout. A few hundred idle connections would lock out all clients, including health
//! checks.
//!
//! **Design.** A connection is *serving* from the complete head of a request until the last byte of the answer is
//! written. Otherwise it is idle, even with a partial head. When a new connection exceeds the limit, the node
//! closes the oldest idle connection of the address that has the most idle connections. A serving connection is
//! never closed, so no request loses its answer.

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes};
use gritmesh_transport::EvictionQueue;
use hyper::body::{Body as Frames, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The idle connections of one server.
#[derive(Debug, Default)]
pub(super) struct IdleConnections(Mutex<EvictionQueue<Arc<Notify>>>);

impl IdleConnections {
    /// Registers a new connection, which is idle.
    pub(super) fn register(self: &Arc<Self>, from: IpAddr) -> Arc<ConnectionTracker> {
        let eviction = Arc::new(Notify::new());
        let stage = Mutex::new(Stage::Idle(self.0.lock().insert(from, Arc::clone(&eviction))));
        Arc::new(ConnectionTracker { idle_connections: Arc::clone(self), from, stage, eviction })
    }

    /// Starts to close one idle connection. Returns false if there is none.
    pub(super) fn evict_oldest(&self) -> bool {
        let evicted = self.0.lock().evict();
        evicted.inspect(|eviction| eviction.notify_one()).is_some()
    }
}

/// The state of a connection.
#[derive(Debug)]
enum Stage {
    /// The connection is idle. The number identifies it in `IdleConnections`.
    Idle(u64),
    /// A request runs, or its answer is incomplete.
    Serving,
    /// The answer is complete, but may not be written yet.
    Answered,
}

/// Tracks whether one HTTP connection is idle, so that the node can close it when it needs room.
#[derive(Debug)]
pub(super) struct ConnectionTracker {
    idle_connections: Arc<IdleConnections>,
    from: IpAddr,
    stage: Mutex<Stage>,
    eviction: Arc<Notify>,
}

impl ConnectionTracker {
    /// Waits until the node must close the connection.
    pub(super) async fn evicted(&self) {
        self.eviction.notified().await;
    }

    /// Records that a request has begun. Returns `None` if the node is closing the connection. Then the
    /// request must not run.
    pub(super) fn begin(self: &Arc<Self>) -> Option<RunningRequest> {
        let mut stage = self.stage.lock();
        if let Stage::Idle(number) = *stage {
            self.idle_connections.0.lock().remove(self.from, number)?;
        }
        *stage = Stage::Serving;
        Some(RunningRequest(Arc::clone(self)))
    }

    fn answered(&self) {
        *self.stage.lock() = Stage::Answered;
    }

    /// Records that all output is written.
    pub(super) fn written(&self) {
        let mut stage = self.stage.lock();
        if matches!(*stage, Stage::Answered) {
            *stage =
                Stage::Idle(self.idle_connections.0.lock().insert(self.from, Arc::clone(&self.eviction)));
        }
    }
}

impl Drop for ConnectionTracker {
    fn drop(&mut self) {
        if let Stage::Idle(number) = *self.stage.get_mut() {
            self.idle_connections.0.lock().remove(self.from, number);
        }
    }
}

/// A request that runs. It ends when its answer is complete.
#[derive(Debug)]
pub(super) struct RunningRequest(Arc<ConnectionTracker>);

impl RunningRequest {
    /// Creates the body of the answer. The request ends when this body is dropped.
    pub(super) const fn answer(self, body: Body) -> Answer {
        Answer { body, _request: self }
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        self.0.answered();
    }
}

/// The body of an answer. The HTTP library drops it when it is complete.
pub(super) struct Answer {
    body: Body,
    _request: RunningRequest,
}

impl Frames for Answer {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A future that never completes. A request that must not run waits on it until the node closes the
/// connection.
pub(super) async fn never() -> Infallible {
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn is_evicted(tracker: &ConnectionTracker) -> bool {
        tracker.evicted().now_or_never().is_some()
    }

    #[test]
    fn a_serving_connection_is_not_evicted() {
        let idle_connections = Arc::new(IdleConnections::default());
        let from = [127, 0, 0, 1].into();
        let (first, second) = (idle_connections.register(from), idle_connections.register(from));
        let request = first.begin().unwrap();
        first.written();
        assert!(idle_connections.evict_oldest() && !idle_connections.evict_oldest());
        assert_eq!((is_evicted(&first), is_evicted(&second)), (false, true));
        assert!(second.begin().is_none(), "a request on an evicted connection does not run");
        drop(request);
        assert!(!idle_connections.evict_oldest(), "the answer is not written yet");
        first.written();
        assert!(idle_connections.evict_oldest() && is_evicted(&first));
    }

    #[test]
    fn the_longest_idle_connection_is_evicted() {
        let idle_connections = Arc::new(IdleConnections::default());
        let from = [127, 0, 0, 1].into();
        let [first, second, third] = [(); 3].map(|()| idle_connections.register(from));
        drop(first.begin());
        first.written();
        drop(second);
        assert!(idle_connections.evict_oldest() && is_evicted(&third) && !is_evicted(&first));
        // The next request may arrive before the last answer is written.
        let request = first.begin().unwrap();
        drop(request);
        let request = first.begin().unwrap();
        first.written();
        assert!(!idle_connections.evict_oldest());
        drop((request, first));
        assert!(!idle_connections.evict_oldest() && idle_connections.0.lock().is_empty());
    }
}
