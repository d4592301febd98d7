//! Observes the writes of a connection: reports when all output is written, and fails if the client stops reading.
//!
//! Without a timeout, a client that does not read its answer could hold the connection and the answer
//! indefinitely.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use super::idle_connections::ConnectionTracker;

/// How long a write may stall because the client reads nothing. Networks with packet loss recover within this time.
pub(super) const STALL_TIME_MAX: Duration = Duration::from_secs(30);

/// A connection that observes its writes.
pub(super) struct WriteObserver<S> {
    stream: S,
    tracker: Arc<ConnectionTracker>,
    stall_max: Duration,
    /// The timeout of a stalled write. It is set only while the client accepts no bytes.
    stalled: Option<Pin<Box<Sleep>>>,
}

impl<S> WriteObserver<S> {
    pub(super) const fn new(stream: S, tracker: Arc<ConnectionTracker>, stall_max: Duration) -> Self {
        Self { stream, tracker, stall_max, stalled: None }
    }

    /// Returns the result of a write, or an error if the client has stalled for too long.
    fn check_stall<T>(&mut self, cx: &mut Context<'_>, outcome: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if outcome.is_ready() {
            self.stalled = None;
            return outcome;
        }
        let stall_max = self.stall_max;
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(sleep(stall_max)));
        stalled.as_mut().poll(cx).map(|()| {
            let what = format!("the client read nothing of its answer for {} s", stall_max.as_secs());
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
        self.check_stall(cx, outcome)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        self.check_stall(cx, outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// The HTTP library calls this when it has nothing left to write.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outcome = Pin::new(&mut self.stream).poll_flush(cx);
        let outcome = self.check_stall(cx, outcome);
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
        let (stream, client) = duplex(16);
        let tracker = Arc::new(IdleConnections::default()).register([127, 0, 0, 1].into());
        (WriteObserver::new(stream, tracker, STALL_MAX), client)
    }

    #[tokio::test]
    async fn a_client_that_reads_nothing_times_out() {
        let (mut written, _client) = connection();
        let error = written.write_all(&[0; 17]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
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
