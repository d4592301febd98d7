//! `grit fsck`: verifies every copy of one object, or of all objects of the tenant.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::found::{Found, Page, find};
use super::{JSON, WHOLE_TIME_MAX, path_of, progress};
use crate::cli::arguments::FsckArguments;
use crate::cli::output::{CommandError, Output, cell};
use crate::cli::requests::{read, typed};
use crate::http_client::{ApiError, HttpClient};

/// The maximum number of objects on one page of the list.
const LISTED: usize = 1000;

/// The result of verifying one or more objects.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Copies {
    bytes: u64,
    pieces: u64,
    copies: u64,
    repaired: u64,
    unverified: u64,
}

impl Copies {
    fn add(&mut self, other: &Self) {
        self.bytes += other.bytes;
        self.pieces += other.pieces;
        self.copies += other.copies;
        self.repaired += other.repaired;
        self.unverified += other.unverified;
    }
}

pub(super) fn run(arguments: &FsckArguments, output: &Output) -> Result<(), CommandError> {
    let client = arguments.access.client(WHOLE_TIME_MAX)?;
    let Some(id) = &arguments.id else { return verify_all(&client, output) };
    report("id", verify(&client, &find(&client, id)?)?, output)
}

fn verify(client: &HttpClient, object: &Found) -> Result<Value, ApiError> {
    client.post_repeatable(&path_of(&object.id, "/verify"), JSON, b"")
}

fn verify_all(client: &HttpClient, output: &Output) -> Result<(), CommandError> {
    let objects = list_all(client)?;
    let bar = progress(objects.iter().map(|object| object.bytes).sum());
    let (mut sum, mut verified, mut failed) = (Copies::default(), 0_usize, Vec::new());
    for object in &objects {
        match verify(client, object) {
            Ok(value) => {
                sum.add(&typed(&value)?);
                verified += 1;
            }
            // The object has expired since it was listed.
            Err(error) if error.code() == "not_found" => {}
            Err(error) => failed.push((object, error)),
        }
        bar.inc(object.bytes);
    }
    bar.finish_and_clear();
    let mut value = json!(sum);
    value["objects"] = verified.into();
    if failed.is_empty() {
        return report("objects", value, output);
    }
    if !output.is_json() {
        show("objects", &value, output);
        failed.iter().for_each(|(object, why)| output.note(&format!("{}: {}", object.id, why.detail())));
    }
    let detail = format!("{} of {} objects cannot be verified", failed.len(), verified + failed.len());
    let mut error = ApiError::not_all(detail, failed.iter().map(|(_, why)| why));
    error.0["verified"] = value;
    error.0["failed"] = failed.iter().map(|(object, why)| json!({ "id": object.id, "why": why.0 })).collect();
    Err(error.into())
}

fn list_all(client: &HttpClient) -> Result<Vec<Found>, ApiError> {
    let (mut all, mut path) = (Vec::new(), format!("/v1/grit/objects?limit={LISTED}"));
    loop {
        let (_, Page { objects, next }) = read::<Page>(client, &path)?;
        all.extend(objects);
        let Some(next) = next else { return Ok(all) };
        path = format!("/v1/grit/objects?limit={LISTED}&after={next}");
    }
}

/// Prints the counts, and fails if some copies could not be verified.
fn report(first: &str, value: Value, output: &Output) -> Result<(), CommandError> {
    let Copies { unverified, .. } = typed(&value)?;
    if !output.is_json() {
        show(first, &value, output);
    } else if unverified == 0 {
        output.json(&value);
    }
    if unverified == 0 {
        return Ok(());
    }
    let detail = "some copies may be missing, because a node is down or its disk is full: repeat this later";
    let mut error = ApiError::retryable("missing_copies", detail);
    error.0["verified"] = value;
    Err(error.into())
}

/// Prints the counts as a table. `first` is the first column: the id of the object, or the number of objects.
fn show(first: &str, value: &Value, output: &Output) {
    let header = [first, "bytes", "pieces", "copies", "repaired", "unverified"];
    output.table(header, vec![header.map(|name| cell(&value[name]))]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counts_of_objects_add_up() {
        let one = Copies { bytes: 5, pieces: 1, copies: 3, repaired: 1, unverified: 0 };
        let mut sum = Copies { unverified: 2, ..Copies::default() };
        sum.add(&one);
        sum.add(&one);
        assert_eq!(sum, Copies { bytes: 10, pieces: 2, copies: 6, repaired: 2, unverified: 2 });
    }
}
