//! Reads the body of an upload part by part, and returns an error if the client stops sending.

use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use futures::StreamExt;
use tokio::time::{Instant, timeout};

use super::bodies::discard;
use super::problem::{HttpCode, Problem, bad_request};

/// Each client must send at least `PORTION_BYTES` in every period of `PORTION_TIME_MAX`. A node runs only a
/// few uploads at once, so a client that sends nothing would lock out others.
const PORTION_BYTES: usize = 64 * 1024;
pub(super) const PORTION_TIME_MAX: Duration = Duration::from_secs(30);

/// A body that is read while it arrives.
pub(super) struct BodyStream {
    rest: BodyDataStream,
    /// How many bytes of the current `PORTION_BYTES` have not arrived yet, and how long the node still waits for them.
    missing: usize,
    patience: Duration,
}

impl BodyStream {
    pub(super) fn new(body: Body) -> Self {
        Self { rest: body.into_data_stream(), missing: PORTION_BYTES, patience: PORTION_TIME_MAX }
    }

    /// Returns the next bytes, or `None` at the end of the body.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Problem> {
        let begun = Instant::now();
        let part = timeout(self.patience, self.rest.next()).await.map_err(|_| {
            let detail = format!("the client sent almost nothing for {} s", PORTION_TIME_MAX.as_secs());
            Problem::new(HttpCode::RequestTimeout, detail)
        })?;
        self.patience = self.patience.saturating_sub(begun.elapsed());
        // The error of the HTTP library does not say what is wrong with the body.
        let broken = "the body ends before its announced end, or has a malformed chunk: send it again";
        let part = part.transpose().map_err(|_| bad_request(broken))?;
        self.missing = self.missing.saturating_sub(part.as_ref().map_or(0, Bytes::len));
        if self.missing == 0 {
            (self.missing, self.patience) = (PORTION_BYTES, PORTION_TIME_MAX);
        }
        Ok(part)
    }

    /// Ignores the rest of a refused body.
    pub(super) fn discard(self) {
        discard(self.rest);
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    /// Returns the body of a client that sends these parts and then stops sending.
    fn sent(parts: &[&'static [u8]]) -> BodyStream {
        let parts = stream::iter(parts.to_vec()).chain(stream::pending());
        BodyStream::new(Body::from_stream(parts.map(Ok::<_, std::io::Error>)))
    }

    #[tokio::test]
    async fn a_client_that_stops_sending_is_refused() {
        let mut body = sent(&[b"ab", b"c"]);
        assert_eq!(body.next().await.unwrap().unwrap(), "ab");
        body.patience = Duration::from_millis(50);
        assert_eq!(body.next().await.unwrap().unwrap(), "c");
        assert_eq!(body.next().await.unwrap_err().status().as_u16(), 408);
    }

    #[tokio::test]
    async fn each_portion_gets_the_whole_time() {
        const HALF: &[u8] = &[0; PORTION_BYTES / 2];
        let mut body = sent(&[HALF, HALF]);
        body.patience = PORTION_TIME_MAX / 2;
        body.next().await.unwrap();
        assert!(body.patience <= PORTION_TIME_MAX / 2);
        body.next().await.unwrap();
        assert_eq!(body.patience, PORTION_TIME_MAX);
    }

    #[tokio::test]
    async fn a_body_ends() {
        let mut body = BodyStream::new(Body::from("ab"));
        assert_eq!(body.next().await.unwrap().unwrap(), "ab");
        assert_eq!(body.next().await.unwrap(), None);
    }
}
