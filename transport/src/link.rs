//! A link: the task of one stream. It passes received envelopes of one traffic class to the network handler,
//! and writes the queued envelopes of this class.
//!
//! One task both reads and writes. When it has passed received envelopes to the network handler, it writes
//! the handler's answers at once. So an answer does not have to wake another task, and all answers to one
//! read leave in one write.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

use futures::{AsyncRead, AsyncWrite};
use gritmesh_runtime::frame::{FRAME_BYTES_MAX, Frames, HEADER_BYTES};
use gritmesh_runtime::{NetworkEvent, Tag, TrafficClass};
use libp2p::swarm::Stream;

use crate::outbox::{Batch, Generation, LinkCommand, Refill};
use crate::peer::Peer;
use crate::shared::Shared;

/// Number of successive reads before a link yields to other tasks. One read can return a few hundred calls.
const READS_BEFORE_YIELD: usize = 8;

/// Initial size of a read buffer. Most streams have little traffic, and a node has four such buffers for each peer.
const READ_BYTES_MIN: usize = 8 * 1024;

/// Maximum size of the read buffer that a link keeps. The buffer grows beyond this size only for a large
/// frame. It holds a chunk of a snapshot with its envelope, so a transfer does not allocate a buffer for each chunk.
const READ_BYTES_KEPT: usize = 512 * 1024;

/// The reason why a link has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LinkEnd {
    /// This node has told the link to end, for example because another connection replaces this one.
    Stopped,
    /// The other side closed the stream, or the connection was lost.
    Broken,
    /// The other side violated the protocol. The network handler was notified.
    Malformed,
}

/// The report of a link that has ended.
#[derive(Debug)]
pub(crate) struct LinkReport {
    pub(crate) end: LinkEnd,
    /// Tags of envelopes that the link took from the queue but did not send.
    pub(crate) unsent: Vec<Tag>,
}

/// Runs the link of one stream until the stream ends or this node tells the link to end.
pub(crate) async fn run(
    shared: Arc<Shared>,
    peer: Arc<Peer>,
    class: TrafficClass,
    activity: Arc<AtomicU64>,
    stream: Stream,
) -> LinkReport {
    let mut link = Link {
        reading: ReadBuffer::default(),
        batch: Batch::default(),
        unflushed: false,
        write_ended: false,
        concurrent: false,
        slept: false,
        generation: peer.outbox(class).generation(),
        class,
        stream,
        activity,
        peer,
        shared,
    };
    let end = loop {
        match poll_fn(|cx| link.poll(cx)).await {
            Action::Yield => tokio::task::yield_now().await,
            Action::End(end) => break end,
        }
    };
    LinkReport { end, unsent: link.batch.unsent().collect() }
}

/// Whether a link yields to other tasks or ends, after it has read and written what it could.
enum Action {
    /// Yield to other tasks.
    Yield,
    End(LinkEnd),
}

struct Link {
    stream: Stream,
    reading: ReadBuffer,
    batch: Batch,
    unflushed: bool,
    /// Whether writing has ended, because of an error or because this node closes the connection. The link
    /// still reads.
    write_ended: bool,
    /// Whether the last read or write had more than one envelope, which indicates several active callers.
    concurrent: bool,
    /// Whether the link has slept since its last read or write.
    slept: bool,
    generation: Generation,
    class: TrafficClass,
    activity: Arc<AtomicU64>,
    peer: Arc<Peer>,
    shared: Arc<Shared>,
}

impl Link {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Action> {
        // If several callers are active, the first one wakes the link, and the others are about to send, too.
        // So the link lets them run before it writes, and one write then serves all callers. A single caller
        // does not wait.
        if std::mem::take(&mut self.slept) && self.concurrent {
            return Poll::Ready(Action::Yield);
        }
        for _ in 0..READS_BEFORE_YIELD {
            match self.read(cx) {
                Poll::Ready(Some(end)) => return Poll::Ready(Action::End(end)),
                Poll::Ready(None) => match self.write(cx, false) {
                    Poll::Ready(end) => return Poll::Ready(Action::End(end)),
                    Poll::Pending => {}
                },
                Poll::Pending => {
                    self.slept = true;
                    return self.write(cx, true).map(Action::End);
                }
            }
        }
        Poll::Ready(Action::Yield)
    }

    /// Reads once and passes the complete frames to the network handler. Returns `None` if the link
    /// continues.
    fn read(&mut self, cx: &mut Context<'_>) -> Poll<Option<LinkEnd>> {
        let space = self.reading.space();
        let count = match Pin::new(&mut self.stream).poll_read(cx, space) {
            Poll::Ready(Ok(0) | Err(_)) => return Poll::Ready(Some(LinkEnd::Broken)),
            Poll::Ready(Ok(count)) => count,
            Poll::Pending => return Poll::Pending,
        };
        self.reading.filled += count;
        self.activity.fetch_add(1, Relaxed);
        let from = self.peer.id;
        match Frames::split(self.reading.bytes()) {
            Ok((frames, used)) => {
                if !frames.is_empty() {
                    let envelopes = frames.count();
                    self.concurrent = envelopes > 1;
                    self.shared.metrics.received(self.class, envelopes, used);
                    self.shared.state.emit(NetworkEvent::Received { from, class: self.class, frames });
                }
                self.reading.consume(used);
                Poll::Ready(None)
            }
            Err(oversized) => {
                let detail = format!("{} stream: {oversized}", self.class.as_str());
                self.shared.malformed(from, detail);
                Poll::Ready(Some(LinkEnd::Malformed))
            }
        }
    }

    /// Writes until the queue is empty or the stream accepts no more. Returns `Ready` only if the link must
    /// end.
    fn write(&mut self, cx: &mut Context<'_>, park: bool) -> Poll<LinkEnd> {
        match self.try_write(cx, park) {
            Poll::Ready(Ok(())) => Poll::Ready(LinkEnd::Stopped),
            Poll::Ready(Err(_)) => {
                self.write_ended = true;
                self.wait(cx)
            }
            Poll::Pending => Poll::Pending,
        }
    }

    fn try_write(&mut self, cx: &mut Context<'_>, park: bool) -> Poll<io::Result<()>> {
        if self.write_ended {
            return self.wait(cx).map(|_| Ok(()));
        }
        loop {
            while !self.batch.rest().is_empty() {
                match Pin::new(&mut self.stream).poll_write(cx, self.batch.rest()) {
                    Poll::Ready(Ok(0)) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    Poll::Ready(Ok(count)) => self.batch.advance(count),
                    Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                    Poll::Pending => return self.wait(cx).map(|_| Ok(())),
                }
                self.unflushed = true;
            }
            match self.peer.outbox(self.class).refill(
                self.generation,
                &mut self.batch,
                park.then(|| cx.waker()),
            ) {
                Refill::Ready => {
                    self.concurrent |= self.batch.envelopes() > 1;
                    self.shared.metrics.sent(self.class, self.batch.envelopes(), self.batch.len());
                }
                Refill::Empty => {
                    if self.unflushed {
                        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
                        self.unflushed = false;
                    }
                    return Poll::Pending;
                }
                Refill::Drained => {
                    // This side closes only the stream, because closing the connection could discard written
                    // data. The other side reads the stream to its end and then closes the connection.
                    ready!(Pin::new(&mut self.stream).poll_close(cx))?;
                    self.write_ended = true;
                    return self.wait(cx).map(|_| Ok(()));
                }
                Refill::Stopped => return Poll::Ready(Ok(())),
            }
        }
    }

    /// Sleeps while nothing can be written. Returns `Ready` if the link must end.
    fn wait(&self, cx: &Context<'_>) -> Poll<LinkEnd> {
        match self.peer.outbox(self.class).park(self.generation, cx.waker()) {
            LinkCommand::Run | LinkCommand::Drain => Poll::Pending,
            LinkCommand::Stop => Poll::Ready(LinkEnd::Stopped),
        }
    }
}

/// A read buffer. Its first `filled` bytes are received but not handled yet.
#[derive(Debug, Default)]
struct ReadBuffer {
    buffer: Vec<u8>,
    filled: usize,
}

impl ReadBuffer {
    fn bytes(&self) -> &[u8] {
        &self.buffer[..self.filled]
    }

    /// Returns the free part of the buffer, which is never empty. A full buffer is doubled first. So the
    /// buffer grows with the received bytes, not with the frame size that a peer announces.
    fn space(&mut self) -> &mut [u8] {
        if self.filled == self.buffer.len() {
            const LARGEST: usize = FRAME_BYTES_MAX + HEADER_BYTES + READ_BYTES_KEPT;
            let doubled = (self.buffer.len() * 2).clamp(READ_BYTES_MIN, LARGEST);
            self.buffer.resize(doubled, 0);
        }
        &mut self.buffer[self.filled..]
    }

    /// Removes handled bytes from the buffer, and moves the rest to its start. The rest is an incomplete
    /// frame.
    fn consume(&mut self, used: usize) {
        let was_full = self.filled == self.buffer.len();
        self.buffer.copy_within(used..self.filled, 0);
        self.filled -= used;
        if self.filled > 0 {
            return;
        }
        if self.buffer.len() > READ_BYTES_KEPT {
            self.buffer = vec![0; READ_BYTES_KEPT];
        } else if was_full && self.buffer.len() < READ_BYTES_KEPT {
            self.buffer.resize(self.buffer.len() * 2, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gritmesh_runtime::frame;
    use proptest::prelude::*;

    #[test]
    fn the_buffer_returns_to_its_usual_size_after_a_large_frame() {
        let mut stream = Vec::new();
        frame::append(&mut stream, &vec![7; FRAME_BYTES_MAX]);
        let mut buffer = ReadBuffer::default();
        let mut rest = &stream[..];
        while !rest.is_empty() {
            let space = buffer.space();
            let count = space.len().min(rest.len());
            space[..count].copy_from_slice(&rest[..count]);
            buffer.filled += count;
            rest = &rest[count..];
            let (_, used) = Frames::split(buffer.bytes()).unwrap();
            buffer.consume(used);
        }
        assert_eq!((buffer.filled, buffer.buffer.len()), (0, READ_BYTES_KEPT));
    }

    proptest! {
        #[test]
        fn frames_survive_any_pattern_of_reads(
            bodies in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..20_000), 0..12),
            reads in prop::collection::vec(1_usize..30_000, 1..20),
        ) {
            let mut stream = Vec::new();
            bodies.iter().for_each(|body| frame::append(&mut stream, body));
            let (mut buffer, mut rest, mut handled) = (ReadBuffer::default(), &stream[..], Vec::new());
            for read in reads.iter().cycle() {
                if rest.is_empty() {
                    break;
                }
                let space = buffer.space();
                prop_assert!(!space.is_empty());
                let count = space.len().min(rest.len()).min(*read);
                space[..count].copy_from_slice(&rest[..count]);
                buffer.filled += count;
                rest = &rest[count..];
                let (frames, used) = Frames::split(buffer.bytes()).unwrap();
                handled.extend(frames.map(<[u8]>::to_vec));
                buffer.consume(used);
            }
            prop_assert_eq!(handled, bodies);
        }
    }
}
