//! Uploads large objects piece by piece, and sends only the pieces that the cluster lacks.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use gritmesh_core::{BlobWriter, Object};
use indicatif::ProgressBar;
use serde::Deserialize;
use serde_json::{Value, json};

use super::output::{CommandError, Output};
use super::printable::one_row;
use super::requests::typed;
use crate::http::BODY_BYTES_MAX;
use crate::http_client::{ApiError, HttpClient};

/// The size of a portion: the part of an object that the client cuts into pieces in one pass.
pub(super) const PORTION_BYTES: usize = 8 << 20;

/// Timeout for a request that transfers at most one portion of a file.
pub(super) const REQUEST_TIME_MAX: Duration = Duration::from_secs(60);

/// Timeout for a request about all pieces of an object.
pub(super) const WHOLE_TIME_MAX: Duration = Duration::from_secs(60 * 60);

/// How long to repeat a request while the cluster cannot serve it.
const RETRY_TIME_MAX: Duration = Duration::from_secs(60);
/// The pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// After a failure, the next body is this many times smaller. A body that is too large for the link fails only after
/// 30 s, so two steps must lead to a single piece within `RETRY_TIME_MAX`.
const SHRINK_FACTOR: usize = 8;
/// If the node stores a body within this time, the next body may be twice as large.
const QUICK_BODY_TIME: Duration = Duration::from_secs(5);

pub(super) const JSON: &str = "application/json";
const BYTES: &str = "application/octet-stream";

/// Stores bytes as an object, and returns the object's id.
pub(super) fn store(
    client: &HttpClient,
    patient: &HttpClient,
    content: &[u8],
    retries: Retries<'_>,
) -> Result<String, CommandError> {
    let (mut upload, mut writer) = (Upload::new(client, retries), BlobWriter::plain());
    let length = content.len() as u64;
    for portion in content.chunks(PORTION_BYTES) {
        let pieces = writer.push(portion).map_err(|error| CommandError::Usage(error.to_string()))?;
        upload.send(&pieces, length)?;
    }
    let (id, rest) = writer.finish();
    upload.send(&rest, length)?;
    let id = id.to_string();
    upload.complete(patient, &id)?;
    Ok(id)
}

/// An upload of one object, piece by piece.
pub(super) struct Upload<'a> {
    client: &'a HttpClient,
    retries: Retries<'a>,
    /// The id of the upload. The node chooses it when it gets the ids of the first pieces.
    id: Option<String>,
    /// The buffer for a request with pieces.
    body: Vec<u8>,
    /// The size limit of the next body. A body has at least one piece, even if that exceeds the limit.
    body_bytes_max: usize,
}

#[derive(Debug, Deserialize)]
struct Missing {
    upload: String,
    missing: BTreeSet<String>,
}

impl<'a> Upload<'a> {
    pub(super) const fn new(client: &'a HttpClient, retries: Retries<'a>) -> Self {
        Self { client, retries, id: None, body: Vec::new(), body_bytes_max: BODY_BYTES_MAX }
    }

    /// Sends the pieces that the cluster lacks. `bytes` is the size of the object, as far as it is known.
    pub(super) fn send(&mut self, pieces: &[Object], bytes: u64) -> Result<(), ApiError> {
        let mut seen = BTreeSet::new();
        let mut left: Vec<&Object> = pieces.iter().filter(|piece| seen.insert(piece.id())).collect();
        let (retries, mut must_ask) = (self.retries, true);
        // Each body has its own time for retries, so a slow upload goes on as long as it advances.
        while !left.is_empty() {
            retries.run(|| {
                let asked = if must_ask { self.keep_missing(&mut left, bytes) } else { Ok(()) };
                let sent = asked.and_then(|()| self.send_body(&mut left));
                // A failed request may have stored some pieces. The node would count them again as unfinished.
                must_ask = sent.is_err();
                // If no node has ever answered, the address is probably wrong.
                sent.map_err(|error| match (&self.id, error.code()) {
                    (None, "unreachable") => error,
                    _ => resumable(error),
                })
            })?;
        }
        Ok(())
    }

    /// Asks which of the pieces the cluster lacks, and removes the others from the list.
    fn keep_missing(&mut self, pieces: &mut Vec<&Object>, bytes: u64) -> Result<(), ApiError> {
        let ids: Vec<String> = pieces.iter().map(|piece| piece.id().to_string()).collect();
        let offered = json!({ "upload": self.id, "ids": ids, "bytes": bytes }).to_string();
        let answer = self.client.post_repeatable("/v1/grit/missing", JSON, offered.as_bytes())?;
        let Missing { upload, missing } = typed(&answer)?;
        pieces.retain(|piece| missing.contains(&piece.id().to_string()));
        self.id = Some(upload);
        Ok(())
    }

    /// Sends as many of the pieces as fit into one body, and removes them from the list once they are stored.
    fn send_body(&mut self, pieces: &mut Vec<&Object>) -> Result<(), ApiError> {
        let Some(upload) = self.id.as_ref().filter(|_| !pieces.is_empty()) else { return Ok(()) };
        let (path, mut count) = (format!("/v1/grit/pieces?upload={upload}"), 0);
        self.body.clear();
        for piece in pieces.iter() {
            let length = (piece.bytes().len() as u32).to_le_bytes();
            if count > 0 && self.body.len() + length.len() + piece.bytes().len() > self.body_bytes_max {
                break;
            }
            self.body.extend_from_slice(&length);
            self.body.extend_from_slice(piece.bytes());
            count += 1;
        }
        let began = Instant::now();
        if let Err(error) = self.client.post_repeatable(&path, BYTES, &self.body) {
            // Every failure shrinks the body. A client that is still sending sees the node's timeout only as a broken
            // connection. And the node counts even the pieces that it cannot store as unfinished.
            self.body_bytes_max = self.body.len() / SHRINK_FACTOR;
            return Err(error);
        }
        if began.elapsed() < QUICK_BODY_TIME {
            self.body_bytes_max = self.body_bytes_max.max(2 * self.body.len()).min(BODY_BYTES_MAX);
        }
        pieces.drain(..count);
        Ok(())
    }

    /// Completes the upload, which adds the object to the tenant's objects. All pieces must have been sent.
    /// The cluster checks every piece, so `patient` must have a long timeout.
    pub(super) fn complete(&self, patient: &HttpClient, object: &str) -> Result<Value, ApiError> {
        let body = json!({ "upload": self.id }).to_string();
        let path = path_of(object, "/complete");
        self.retries.post_resumable(patient, &path, JSON, body.as_bytes())
    }
}

/// Allows a retry after a request that no node has answered, so that a transfer survives a broken connection.
pub(super) fn resumable(mut error: ApiError) -> ApiError {
    if matches!(error.code(), "unreachable" | "unknown_outcome") {
        error.0["retryable"] = true.into();
    }
    error
}

/// The path of a route about one object.
pub(super) fn path_of(object: &str, end: &str) -> String {
    format!("/v1/grit/objects/{object}{end}")
}

/// Repeats requests, and tells the user why the command waits.
#[derive(Clone, Copy)]
pub(super) struct Retries<'a> {
    pub(super) output: &'a Output,
    /// The command's progress bar. It is hidden while a note is printed, because it would overwrite the note.
    pub(super) bar: &'a ProgressBar,
}

impl Retries<'_> {
    /// Sends a POST request that is safe to repeat, and repeats it as [`Self::run`] does.
    pub(super) fn post(
        self,
        client: &HttpClient,
        path: &str,
        media_type: &str,
        body: &[u8],
    ) -> Result<Value, ApiError> {
        client.post_with_retries(path, media_type, body, |attempt| self.run(attempt))
    }

    /// Like [`Self::post`], but also repeats the request if no node answers. Use it only after a node has answered,
    /// so that a wrong address still fails at once.
    pub(super) fn post_resumable(
        self,
        client: &HttpClient,
        path: &str,
        media_type: &str,
        body: &[u8],
    ) -> Result<Value, ApiError> {
        client.post_with_retries(path, media_type, body, |attempt| self.run(|| attempt().map_err(resumable)))
    }

    /// Repeats a request while the cluster cannot serve it, for example because a shard has no majority.
    pub(super) fn run<T>(self, mut request: impl FnMut() -> Result<T, ApiError>) -> Result<T, ApiError> {
        // `RETRY_TIME_MAX` counts from the first failure, because a single request about a whole object may take
        // longer.
        let mut failed = None;
        loop {
            let error = match request() {
                Err(error) if error.is_retryable() => error,
                answered => return answered,
            };
            if failed.is_none() {
                let (code, detail) = (one_row(error.code()), one_row(error.detail()));
                let note = format!("retrying for up to {} s: {detail} ({code})", RETRY_TIME_MAX.as_secs());
                self.bar.suspend(|| self.output.note(&note));
            }
            if failed.get_or_insert_with(Instant::now).elapsed() >= RETRY_TIME_MAX {
                return Err(error);
            }
            thread::sleep(RETRY_PAUSE);
        }
    }
}
