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
}

#[derive(Debug, Deserialize)]
struct Missing {
    upload: String,
    missing: BTreeSet<String>,
}

impl<'a> Upload<'a> {
    pub(super) const fn new(client: &'a HttpClient, retries: Retries<'a>) -> Self {
        Self { client, retries, id: None }
    }

    /// Sends the pieces that the cluster lacks. `bytes` is the size of the object, as far as it is known.
    pub(super) fn send(&mut self, pieces: &[Object], bytes: u64) -> Result<(), ApiError> {
        if pieces.is_empty() {
            return Ok(());
        }
        let ids: Vec<String> = pieces.iter().map(|piece| piece.id().to_string()).collect();
        let offered = json!({ "upload": self.id, "ids": ids, "bytes": bytes }).to_string();
        let Missing { upload, missing } = typed(&self.post("/v1/grit/missing", JSON, offered.as_bytes())?)?;
        let path = format!("/v1/grit/pieces?upload={upload}");
        let mut body = Vec::new();
        for (piece, _) in pieces.iter().zip(&ids).filter(|(_, id)| missing.contains(*id)) {
            let length = (piece.bytes().len() as u32).to_le_bytes();
            if body.len() + length.len() + piece.bytes().len() > BODY_BYTES_MAX {
                self.post(&path, BYTES, &body)?;
                body.clear();
            }
            body.extend_from_slice(&length);
            body.extend_from_slice(piece.bytes());
        }
        if !body.is_empty() {
            self.post(&path, BYTES, &body)?;
        }
        self.id = Some(upload);
        Ok(())
    }

    /// Completes the upload, which adds the object to the tenant's objects. All pieces must have been sent.
    /// The cluster checks every piece, so `patient` must have a long timeout.
    pub(super) fn complete(&self, patient: &HttpClient, object: &str) -> Result<Value, ApiError> {
        let body = json!({ "upload": self.id }).to_string();
        let path = path_of(object, "/complete");
        self.retries.post(patient, &path, JSON, body.as_bytes())
    }

    fn post(&self, path: &str, media_type: &str, body: &[u8]) -> Result<Value, ApiError> {
        self.retries.post(self.client, path, media_type, body)
    }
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

    /// Repeats a request while the cluster cannot serve it, for example because a shard has no majority.
    pub(super) fn run<T>(self, request: impl Fn() -> Result<T, ApiError>) -> Result<T, ApiError> {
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
