//! Refuses connections beyond the limit, and all connections while the clock is wrong. A refused connection
//! gets an answer if there is capacity for it. Otherwise it is closed without an answer.

use std::time::Duration;

use axum::body::to_bytes;
use axum::http::header::{CONNECTION, CONTENT_LENGTH};
use axum::response::IntoResponse;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::problem::{HttpCode, Problem};
use super::state::SharedState;

/// Maximum number of refusals in progress. Each needs a file descriptor. Further connections are closed
/// without an answer.
const REFUSING_MAX: usize = 16;

/// Timeout of one refusal.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(1);

/// Maximum number of bytes to read from a refused request.
const REQUEST_BYTES_MAX: usize = 64 * 1024;

/// Minimum interval between two log lines of the same kind.
const LOG_PERIOD: Duration = Duration::from_secs(10);

/// Refuses connections, and logs the refusals at a limited rate.
pub(super) struct RefusedConnections {
    state: SharedState,
    connections_max: usize,
    answer: Vec<u8>,
    wrong_clock: Vec<u8>,
    refusing: JoinSet<()>,
    refusal_logged: Option<Instant>,
    eviction_logged: Option<Instant>,
    wrong_clock_logged: Option<Instant>,
    failure_logged: Option<Instant>,
}

impl RefusedConnections {
    pub(super) async fn new(state: SharedState, connections_max: usize) -> Self {
        Self {
            state,
            connections_max,
            answer: answer("this node has reached its limit of connections; try again").await,
            wrong_clock: answer(
                "the clock of this node shows a time before 1970 or after 9999: set the clock",
            )
            .await,
            refusing: JoinSet::new(),
            refusal_logged: None,
            eviction_logged: None,
            wrong_clock_logged: None,
            failure_logged: None,
        }
    }

    pub(super) fn refuse(&mut self, stream: TcpStream) {
        self.state.metrics.count_refused_connection();
        if is_line_due(&mut self.refusal_logged) {
            tracing::warn!(
                connections_max = self.connections_max,
                "HTTP connections are refused: the limit of connections is reached, which follows from the limit of open files"
            );
        }
        let answer = self.answer.clone();
        self.begin(stream, answer);
    }

    /// Reports that an idle connection was closed for a new one.
    pub(super) fn report_eviction(&mut self) {
        self.state.metrics.count_evicted_connection();
        if is_line_due(&mut self.eviction_logged) {
            tracing::warn!(
                connections_max = self.connections_max,
                "idle HTTP connections are closed for new ones: the limit of connections is reached, which follows from the limit of open files"
            );
        }
    }

    /// Refuses a connection because the clock shows a time that HTTP cannot express.
    pub(super) fn refuse_for_clock(&mut self, stream: TcpStream) {
        if is_line_due(&mut self.wrong_clock_logged) {
            tracing::warn!(
                "the clock shows a time before 1970 or after 9999: HTTP is refused until the clock is set"
            );
        }
        let answer = self.wrong_clock.clone();
        self.begin(stream, answer);
    }

    fn begin(&mut self, stream: TcpStream, answer: Vec<u8>) {
        while self.refusing.try_join_next().is_some() {}
        if self.refusing.len() < REFUSING_MAX {
            self.refusing.spawn(refuse(stream, answer));
        }
    }

    /// Reports that `accept` failed, for example because no files are left.
    pub(super) fn failed(&mut self, error: &std::io::Error) {
        if is_line_due(&mut self.failure_logged) {
            tracing::warn!(%error, "accepting an HTTP connection failed");
        }
    }
}

fn is_line_due(last_line: &mut Option<Instant>) -> bool {
    let now = Instant::now();
    let is_line_due = last_line.is_none_or(|last| now.duration_since(last) >= LOG_PERIOD);
    if is_line_due {
        *last_line = Some(now);
    }
    is_line_due
}

/// Sends the refusal, then reads a part of the request. Closing a connection with unread data would discard
/// the refusal.
async fn refuse(mut stream: TcpStream, answer: Vec<u8>) {
    let talk = async {
        stream.write_all(&answer).await?;
        stream.shutdown().await?;
        let mut rest = (&mut stream).take(REQUEST_BYTES_MAX as u64);
        tokio::io::copy(&mut rest, &mut tokio::io::sink()).await
    };
    // If the client is gone, the refusal does not matter.
    let _ = timeout(REFUSAL_TIME_MAX, talk).await;
}

/// Returns the whole refusal as bytes.
async fn answer(detail: &str) -> Vec<u8> {
    let problem = Problem::new(HttpCode::Busy, detail);
    let (mut head, body) = problem.into_response().into_parts();
    let body = to_bytes(body, usize::MAX).await.expect("the document is in memory");
    head.headers.insert(CONTENT_LENGTH, body.len().into());
    head.headers.insert(CONNECTION, axum::http::HeaderValue::from_static("close"));
    let mut bytes = format!("HTTP/1.1 {}\r\n", head.status).into_bytes();
    for (name, value) in &head.headers {
        bytes.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    bytes.extend(b"\r\n");
    bytes.extend(body);
    bytes
}
