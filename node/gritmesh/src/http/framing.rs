//! Detects requests that give the length of their body in two ways.
//!
//! **Problem.** If a request has both `Content-Length` and `Transfer-Encoding`, a proxy and the node may
//! disagree on where its body ends. The node would then take the rest of the body for another request, which
//! the proxy has not checked (request smuggling). RFC 9112 (6.1) lets a server refuse such a request. But the
//! HTTP library uses `Transfer-Encoding` and drops `Content-Length`, so the layers above cannot detect it.
//!
//! **Design.** A wrapper inspects the received bytes before the library reads them. It finds the end of a
//! body by the length in the head. It need not parse chunked bodies, because the node closes the connection
//! after a request with such a body.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::connection::HEAD_BYTES_MAX;

/// Whether a connection had a request with two lengths, or a request that could not be checked. From then on,
/// the node refuses all requests on the connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Ambiguous(Arc<AtomicBool>);

impl Ambiguous {
    pub(super) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// A connection whose requests are inspected.
pub(super) struct FramingCheck<S> {
    stream: S,
    parser: RequestParser,
    ambiguous: Ambiguous,
}

impl<S> FramingCheck<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { stream, parser: RequestParser::default(), ambiguous: Ambiguous::default() }
    }

    pub(super) fn ambiguous(&self) -> Ambiguous {
        self.ambiguous.clone()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for FramingCheck<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        if self.parser.feed(&buffer.filled()[before..]) {
            self.ambiguous.0.store(true, Ordering::Relaxed);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for FramingCheck<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

/// Parses the heads of the requests on a connection, and skips the bodies.
#[derive(Debug, Default)]
struct RequestParser {
    position: Position,
    /// The line that is being read.
    line: Vec<u8>,
}

#[derive(Debug)]
enum Position {
    /// Inside a head, with the headers so far.
    Head(Head),
    /// Inside a body, with the number of remaining bytes.
    Body(u64),
    /// After the last request that the node serves on this connection. Further bytes are not inspected.
    End,
}

impl Default for Position {
    fn default() -> Self {
        Self::Head(Head::default())
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Head {
    /// Whether the request line was read. Empty lines before it are ignored.
    begun: bool,
    length: Option<u64>,
    has_encoding: bool,
}

impl RequestParser {
    /// Inspects received bytes. Returns true if a request has two lengths, or a line that is too long to check.
    fn feed(&mut self, mut bytes: &[u8]) -> bool {
        while !bytes.is_empty() {
            match &mut self.position {
                Position::End => return false,
                Position::Body(left) => {
                    let skipped = usize::try_from(*left).unwrap_or(usize::MAX).min(bytes.len());
                    bytes = &bytes[skipped..];
                    *left -= skipped as u64;
                    if *left == 0 {
                        self.position = Position::default();
                    }
                }
                Position::Head(head) => {
                    let end = bytes.iter().position(|byte| *byte == b'\n');
                    let part = &bytes[..end.unwrap_or(bytes.len())];
                    if self.line.len() + part.len() > HEAD_BYTES_MAX {
                        // The line is too long to check. The HTTP library might accept it, but an unchecked
                        // request must not be served.
                        self.position = Position::End;
                        return true;
                    }
                    self.line.extend_from_slice(part);
                    let Some(end) = end else { return false };
                    bytes = &bytes[end + 1..];
                    let line = self.line.strip_suffix(b"\r").unwrap_or(&self.line);
                    let ended = line.is_empty() && head.begun;
                    head.take(line);
                    let head = *head;
                    self.line.clear();
                    if ended {
                        self.position = head.body();
                        if head.has_encoding && head.length.is_some() {
                            return true;
                        }
                    }
                }
            }
        }
        false
    }
}

impl Head {
    fn take(&mut self, line: &[u8]) {
        if !self.begun {
            self.begun = !line.is_empty();
            return;
        }
        let Some(colon) = line.iter().position(|byte| *byte == b':') else { return };
        let (name, value) = (line[..colon].trim_ascii(), line[colon + 1..].trim_ascii());
        if name.eq_ignore_ascii_case(b"transfer-encoding") {
            self.has_encoding = true;
        } else if name.eq_ignore_ascii_case(b"content-length") {
            let number = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
            // An invalid number counts as a length, too. The HTTP library refuses such a request.
            self.length = Some(number.unwrap_or(u64::MAX));
        }
    }

    const fn body(self) -> Position {
        match self.length {
            _ if self.has_encoding => Position::End,
            Some(0) | None => Position::Head(Self { begun: false, length: None, has_encoding: false }),
            Some(length) => Position::Body(length),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const PLAIN: &str = "\r\nPOST / HTTP/1.1\r\nHost: a\r\nContent-Length: 43\r\n\r\nTransfer-Encoding: x\r\nContent-Length: 1\r\n\r\nGET / HTTP/1.1\nHost: b\n\n";
    const CHUNKED: &str = "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n";

    /// Whether a text that arrives in pieces of this size is reported as ambiguous.
    fn found(text: &str, size: usize) -> bool {
        let mut parser = RequestParser::default();
        text.as_bytes().chunks(size).any(|piece| parser.feed(piece))
    }

    #[test]
    fn both_lengths_are_found_in_any_order_and_after_other_requests() {
        let both = [
            "POST / HTTP/1.1\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n",
            "POST / HTTP/1.1\r\ntransfer-ENCODING:chunked\r\nA: b\r\ncontent-length:5\r\n\r\n",
            "POST / HTTP/1.1\nContent-Length: 0\nTransfer-Encoding: identity\n\n",
            "POST / HTTP/1.1\r\nContent-Length: x\r\nTransfer-Encoding: chunked\r\n\r\n",
        ];
        for size in [1, 2, 3, 7, 1000] {
            assert!(!found(PLAIN, size) && !found(CHUNKED, size), "{size}");
            for request in both {
                assert!(found(request, size), "{request}");
                assert!(found(&format!("{PLAIN}{request}"), size), "{request}");
            }
        }
    }

    #[test]
    fn an_endless_head_uses_limited_memory() {
        let mut parser = RequestParser::default();
        let refused = (0..100).filter(|_| parser.feed(&[b'x'; 8192])).count();
        assert_eq!(refused, 1, "a line that is too long to check is reported once");
        assert!(parser.line.len() <= HEAD_BYTES_MAX);
    }

    proptest! {
        #[test]
        fn no_bytes_panic(bytes in prop::collection::vec(any::<u8>(), 0..400), size in 1_usize..50) {
            let mut parser = RequestParser::default();
            for piece in bytes.chunks(size) {
                parser.feed(piece);
            }
        }
    }
}
