//! Observes the writes of a connection: reports when all output is written, and fails if the client stops reading.
//!
//! Without a timeout, a client that does not read its answer could hold the connection and the answer
//! indefinitely. Without a budget, thousands of such clients could fill the memory before their timeouts end.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Sleep, sleep};

use super::idle_connections::ConnectionTracker;

/// How long a write may stall because the client reads nothing. Networks with packet loss recover within this time.
const STALL_TIME_MAX: Duration = Duration::from_secs(30);

/// The size of all writes that may stall for that long. It equals the budget for the bodies of requests.
const STALLED_BYTES_MAX: usize = 256 * 1024 * 1024;

/// How long further writes may stall. That also disconnects slow readers, but clients on a fast link still get their answers.
const SHORT_STALL: Duration = Duration::from_secs(1);

/// The limits of stalled writes. Clones share the budget of bytes.
#[derive(Clone)]
pub(super) struct StallLimits {
    time: Duration,
    bytes: Arc<Semaphore>,
}

impl StallLimits {
    pub(super) fn new(time: Duration, bytes: usize) -> Self {
        Self { time, bytes: Arc::new(Semaphore::new(bytes)) }
    }

    fn begin(&self, bytes: usize) -> Stall {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let share = Arc::clone(&self.bytes).try_acquire_many_owned(bytes).ok();
        let time = if share.is_some() { self.time } else { self.time.min(SHORT_STALL) };
        Stall { time, timeout: Box::pin(sleep(time)), _share: share }
    }
}

impl Default for StallLimits {
    fn default() -> Self {
        Self::new(STALL_TIME_MAX, STALLED_BYTES_MAX)
    }
}

/// A write of which the client accepts no bytes.
struct Stall {
    time: Duration,
    timeout: Pin<Box<Sleep>>,
    _share: Option<OwnedSemaphorePermit>,
}

/// A connection that observes its writes.
pub(super) struct WriteObserver<S> {
    stream: S,
    tracker: Arc<ConnectionTracker>,
    limits: StallLimits,
    stall: Option<Stall>,
}

impl<S> WriteObserver<S> {
    pub(super) const fn new(stream: S, tracker: Arc<ConnectionTracker>, limits: StallLimits) -> Self {
        Self { stream, tracker, limits, stall: None }
    }

    /// Returns the result of a write of this many bytes, or an error if the client has stalled for too long.
    fn check_stall<T>(
        &mut self,
        cx: &mut Context<'_>,
        bytes: usize,
        outcome: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if outcome.is_ready() {
            self.stall = None;
            return outcome;
        }
        let Stall { time, timeout, .. } = self.stall.get_or_insert_with(|| self.limits.begin(bytes));
        timeout.as_mut().poll(cx).map(|()| {
            let what = format!("the client read nothing of its answer for {} s", time.as_secs());
            Err(io::Error::new(io::ErrorKind::TimedOut, what))
        })
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteObserver<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteObserver<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.check_stall(cx, bytes.len(), outcome)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        self.check_stall(cx, parts.iter().map(|part| part.len()).sum(), outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// The HTTP library calls this when it has nothing left to write.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outcome = Pin::new(&mut self.stream).poll_flush(cx);
        let outcome = self.check_stall(cx, 0, outcome);
        if outcome.is_ready() {
            self.tracker.written();
        }
        outcome
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::super::idle_connections::IdleConnections;
    use super::*;

    const STALL_MAX: Duration = Duration::from_millis(50);

    fn connection() -> (WriteObserver<DuplexStream>, DuplexStream) {
        connection_with(StallLimits::new(STALL_MAX, STALLED_BYTES_MAX))
    }

    fn connection_with(limits: StallLimits) -> (WriteObserver<DuplexStream>, DuplexStream) {
        let (stream, client) = duplex(16);
        let tracker = Arc::new(IdleConnections::default()).register([127, 0, 0, 1].into());
        (WriteObserver::new(stream, tracker, limits), client)
    }

    #[tokio::test]
    async fn a_client_that_reads_nothing_times_out() {
        let (mut written, _client) = connection();
        let error = written.write_all(&[0; 17]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn an_answer_beyond_the_budget_times_out_early() {
        let limits = StallLimits::new(Duration::from_secs(3600), 150);
        let ((mut first, mut client), (mut second, _client)) =
            (connection_with(limits.clone()), connection_with(limits.clone()));
        let (answer, mut read) = ([0; 116], [0; 116]);
        let mut within_budget = std::pin::pin!(first.write_all(&answer));
        assert!(futures::poll!(within_budget.as_mut()).is_pending());
        let beyond = tokio::time::timeout(Duration::from_secs(60), second.write_all(&answer)).await;
        assert_eq!(beyond.expect("the stall is short").unwrap_err().kind(), io::ErrorKind::TimedOut);
        tokio::try_join!(within_budget, client.read_exact(&mut read)).unwrap();
        assert_eq!(limits.bytes.available_permits(), 150);
    }

    #[tokio::test]
    async fn a_slow_client_does_not_time_out() {
        let (mut written, mut client) = connection();
        let reading = async {
            let mut read = 0;
            // Each read is well within the timeout, but all of them together exceed it.
            while read < 16 * 20 {
                sleep(STALL_MAX / 10).await;
                read += client.read(&mut [0; 16]).await.unwrap();
            }
        };
        let bytes = [0; 16 * 20];
        let (outcome, ()) = tokio::join!(written.write_all(&bytes), reading);
        outcome.unwrap();
    }
}
