//! Requests for large objects. A request may run twice without harm, so the client repeats it at the next
//! node if a node does not answer.

use std::cell::Cell;
use std::io::Read;
use std::ops::Range;

use serde_json::Value;
use ureq::Body;
use ureq::http::{Response, StatusCode};

use super::{ApiError, HttpClient, RequestError, Target, answer, request_error};

impl HttpClient {
    /// Sends a POST request that is safe to repeat. If no node serves it, but a node may have run it, the error is
    /// `unknown_outcome`.
    pub(crate) fn post_repeatable(
        &self,
        path: &str,
        media_type: &str,
        body: &[u8],
    ) -> Result<Value, ApiError> {
        self.post_with_retries(path, media_type, body, |attempt| attempt())
    }

    /// Like [`Self::post_repeatable`], but `retry` may make several attempts. An attempt that may have run counts for
    /// all later ones.
    pub(crate) fn post_with_retries(
        &self,
        path: &str,
        media_type: &str,
        body: &[u8],
        retry: impl FnOnce(&dyn Fn() -> Result<Value, ApiError>) -> Result<Value, ApiError>,
    ) -> Result<Value, ApiError> {
        let may_have_run = Cell::new(false);
        let attempt = || {
            let answered = self.try_each_target(|target| {
                let request = self.with_all_headers(self.agent.post(target.url(path)));
                answer(target, request.header("Content-Type", media_type).send(body)).map_err(|error| {
                    if matches!(error, RequestError::Unanswered(_)) {
                        may_have_run.set(true);
                    }
                    repeated(error)
                })
            });
            if answered.as_ref().is_err_and(|api_error| api_error.code() == "unknown_outcome") {
                may_have_run.set(true);
            }
            answered
        };
        retry(&attempt).map_err(|api_error| {
            // These errors say that nothing has changed, which is known only of the last request.
            let is_unserved =
                api_error.is_retryable() || matches!(api_error.code(), "unreachable" | "not_a_node");
            if may_have_run.get() && is_unserved {
                ApiError::new("unknown_outcome", api_error.detail())
            } else {
                api_error
            }
        })
    }

    /// Gets a range of bytes. If the answer breaks off or takes too long, returns the bytes that have arrived: at
    /// least one.
    pub(crate) fn get_range(&self, path: &str, range: &Range<u64>) -> Result<Vec<u8>, ApiError> {
        self.try_each_target(|target| {
            let bytes = format!("bytes={}-{}", range.start, range.end.saturating_sub(1));
            let request = self.with_all_headers(self.agent.get(target.url(path))).header("Range", bytes);
            bytes_of(target, request.call(), range.end - range.start).map_err(repeated)
        })
    }
}

/// Treats an unanswered request as one that never reached the node, so that the client tries the next node.
fn repeated(error: RequestError) -> RequestError {
    match error {
        RequestError::Unanswered(why) => RequestError::Unreached(why),
        other => other,
    }
}

/// Reads an answer whose body must have this length, or the beginning of it.
fn bytes_of(
    target: &Target,
    received: Result<Response<Body>, ureq::Error>,
    length: u64,
) -> Result<Result<Vec<u8>, ApiError>, RequestError> {
    let mut response = received.map_err(|error| request_error(target, &error))?;
    if !response.status().is_success() {
        let refusal = answer(target, Ok(response))?;
        return Ok(refusal.map(|_| Vec::new()));
    }
    let (is_range, mut bytes) = (response.status() == StatusCode::PARTIAL_CONTENT, Vec::new());
    // One more byte shows whether the body is too long.
    let read = response.body_mut().as_reader().take(length + 1).read_to_end(&mut bytes);
    match read {
        Ok(_) if bytes.len() as u64 == length => Ok(Ok(bytes)),
        Err(_) if is_range && !bytes.is_empty() => Ok(Ok(bytes)),
        Ok(_) => {
            let what = format!("{target} sent {} bytes instead of {length}", bytes.len());
            Err(RequestError::NotANode(what))
        }
        Err(error) => Err(RequestError::Unanswered(format!("the answer of {target} is incomplete: {error}"))),
    }
}
