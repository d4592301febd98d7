//! Limits the time that a connection takes to close.
//!
//! libp2p waits without a timeout until the multiplexer has sent its last bytes. A stranger that never reads could so
//! keep its place among the node's connections forever.

use std::pin::Pin;
use std::task::{Context, Poll};

use libp2p::core::muxing::{StreamMuxer, StreamMuxerEvent};
use tokio::time::{Sleep, sleep};

use crate::options::ADMISSION_TIME_MAX;

/// A multiplexer whose close ends after the time that a stranger gets for its admission.
pub(crate) struct TimedClose<M> {
    muxer: M,
    /// `None` until the close begins.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl<M> TimedClose<M> {
    pub(crate) const fn new(muxer: M) -> Self {
        Self { muxer, deadline: None }
    }
}

impl<M: StreamMuxer + Unpin> StreamMuxer for TimedClose<M> {
    type Substream = M::Substream;
    type Error = M::Error;

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), M::Error>> {
        if let Poll::Ready(closed) = Pin::new(&mut self.muxer).poll_close(cx) {
            return Poll::Ready(closed);
        }
        self.deadline.get_or_insert_with(|| Box::pin(sleep(ADMISSION_TIME_MAX))).as_mut().poll(cx).map(Ok)
    }

    fn poll_inbound(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<M::Substream, M::Error>> {
        Pin::new(&mut self.muxer).poll_inbound(cx)
    }

    fn poll_outbound(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<M::Substream, M::Error>> {
        Pin::new(&mut self.muxer).poll_outbound(cx)
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<StreamMuxerEvent, M::Error>> {
        Pin::new(&mut self.muxer).poll(cx)
    }
}
