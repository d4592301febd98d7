//! Large objects as the node lists them. Commands find an object by the beginning of its id.

use serde::{Deserialize, Serialize};

use crate::cli::output::CommandError;
use crate::cli::requests::read;
use crate::cli::upload::Retries;
use crate::http_client::{ApiError, HttpClient};

/// An object, as the node lists it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Found {
    pub(super) id: String,
    pub(super) bytes: u64,
    pub(super) pinned: bool,
    pub(super) refs: u32,
    pub(super) attachments: u32,
    pub(super) expires_unix_ms: Option<u64>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Page {
    pub(super) objects: Vec<Found>,
    pub(super) next: Option<String>,
}

/// Finds the object whose id begins with a text.
pub(super) fn find(client: &HttpClient, beginning: &str) -> Result<Found, CommandError> {
    only_one(candidates(client, beginning)?, beginning)
}

/// Like [`find`], but waits while the cluster cannot serve the request.
pub(super) fn find_with_retries(
    client: &HttpClient,
    beginning: &str,
    retries: Retries<'_>,
) -> Result<Found, CommandError> {
    only_one(retries.run(|| candidates(client, beginning))?, beginning)
}

fn candidates(client: &HttpClient, beginning: &str) -> Result<Vec<Found>, ApiError> {
    let (_, page) = read::<Page>(client, &format!("/v1/grit/objects?prefix={beginning}&limit=2"))?;
    Ok(page.objects)
}

fn only_one(objects: Vec<Found>, beginning: &str) -> Result<Found, CommandError> {
    match <[Found; 1]>::try_from(objects) {
        Ok([object]) => Ok(object),
        Err(none) if none.is_empty() => {
            let detail = format!("there is no object whose id begins with {beginning}");
            Err(ApiError::new("not_found", detail).into())
        }
        Err(_) => {
            let reason = format!("the ids of several objects begin with {beginning}: give more digits");
            Err(CommandError::Usage(reason))
        }
    }
}
