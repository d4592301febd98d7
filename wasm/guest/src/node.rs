//! The node's services for a guest: the imports of `docs/abi.md` as ordinary functions.
//!
//! Outside of a node, for example in a test of the actors, [`memory`] replaces the node.

#[cfg(not(target_arch = "wasm32"))]
mod memory;
#[cfg(target_arch = "wasm32")]
mod wasm;

#[cfg(all(test, not(target_arch = "wasm32")))]
pub(crate) use memory::{recorded, reset};

#[cfg(not(target_arch = "wasm32"))]
use memory as imports;
#[cfg(target_arch = "wasm32")]
use wasm as imports;

use serde::Serialize;

use crate::call::codec;
use crate::call::failure::{Failure, FailureCode};
use crate::frames::{Bytes, CallFrame, FailureFrame, ObjectFrame, RangeFrame, ReminderFrame};

/// Keys and values, ordered by key.
pub(crate) type Entries = Vec<(Vec<u8>, Vec<u8>)>;

/// Maximum number of entries that the guest requests from the node in one call.
const PAGE: usize = 1_000;
/// The node returns no further entries of a range once the result has reached this many bytes.
const RANGE_BYTES: usize = 1 << 20;
/// The node passes an asset in parts of this size. The last part is shorter.
const ASSET_PART_BYTES: usize = 4 << 20;

/// The kinds of results of an import, in the high 32 bits of its status.
const DONE: u64 = 0;
const ABSENT: u64 = 1;

/// The value of a key in a collection.
pub(crate) fn get(collection: &str, key: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
    result(imports::get(collection, key))
}

/// Sets the value of a key. If this fails, the node ends the invocation with the failure.
pub(crate) fn put(collection: &str, key: &[u8], value: &[u8]) {
    imports::put(collection, key, value);
}

/// Removes a key. If this fails, the node ends the invocation with the failure.
pub(crate) fn remove(collection: &str, key: &[u8]) {
    imports::remove(collection, key);
}

/// Entries with `from <= key < to`, in order, at most `limit`.
pub(crate) fn range(
    collection: &str,
    from: &[u8],
    to: Option<&[u8]>,
    limit: usize,
) -> Result<Entries, Failure> {
    let (mut found, mut from) = (Entries::new(), from.to_vec());
    loop {
        let page = (limit - found.len()).min(PAGE);
        let request = RangeFrame { collection, from: Bytes(&from), to: to.map(Bytes), limit: page };
        let Some(frame) = result(imports::range(&encoded(&request)?))? else { return Ok(found) };
        let entries: Vec<(Bytes<'_>, Bytes<'_>)> = decoded(&frame)?;
        let bytes: usize = entries.iter().map(|(key, value)| key.0.len() + value.0.len()).sum();
        let may_continue = entries.len() == page || bytes >= RANGE_BYTES;
        found.extend(entries.iter().map(|(key, value)| (key.0.to_vec(), value.0.to_vec())));
        match found.last() {
            Some((last, _)) if may_continue && found.len() < limit => {
                from = [&last[..], &[0]].concat();
            }
            _ => return Ok(found),
        }
    }
}

/// The number of entries of a collection.
pub(crate) fn length(collection: &str) -> Result<u64, Failure> {
    match result(imports::length(collection))? {
        Some(frame) => decoded(&frame),
        None => Ok(0),
    }
}

/// Removes all entries of a collection.
pub(crate) fn clear(collection: &str) -> Result<(), Failure> {
    result(imports::clear(collection)).map(drop)
}

/// Begins an operation for which the handler will wait, and returns its number. `operation` is an encoded
/// [`OperationFrame`](crate::frames::OperationFrame).
pub(crate) fn start(operation: &[u8]) -> Result<u32, Failure> {
    started(imports::start(operation))
}

/// Like [`start`], for the operation that writes a part of a large object.
pub(crate) fn write_part(part: &[u8]) -> Result<u32, Failure> {
    started(imports::write_part(part))
}

fn started(status: u64) -> Result<u32, Failure> {
    match split(status) {
        (DONE, number) => Ok(number),
        _ => Err(refusal(status)),
    }
}

/// Stops waiting for an operation.
pub(crate) fn forget(operation: u32) {
    imports::forget(operation);
}

/// Sends a message with the step of the handler.
pub(crate) fn send(message: &CallFrame<'_>) -> Result<(), Failure> {
    result(imports::send(&encoded(message)?)).map(drop)
}

/// Sets a reminder.
pub(crate) fn remind(reminder: &ReminderFrame<'_>) -> Result<(), Failure> {
    result(imports::remind(&encoded(reminder)?)).map(drop)
}

/// Removes a reminder.
pub(crate) fn cancel_reminder(name: &str) -> Result<(), Failure> {
    result(imports::cancel_reminder(name)).map(drop)
}

/// The reminders of the actor, as a frame.
pub(crate) fn reminders() -> Result<Vec<u8>, Failure> {
    result(imports::reminders()).map(Option::unwrap_or_default)
}

/// Looks up, removes or lists large objects. Returns the answer's frame, or `None` if there is no such object.
pub(crate) fn object(request: &ObjectFrame<'_>) -> Result<Option<Vec<u8>>, Failure> {
    result(imports::object(&encoded(request)?))
}

/// 64 random bits.
pub(crate) fn random() -> u64 {
    imports::random()
}

/// Writes a line into the log of the node. The level is 1 for an error, 2 for a warning, 3 for information,
/// and 4 for debugging.
#[cfg(any(test, target_arch = "wasm32"))]
pub(crate) fn log(level: u32, line: &str) {
    imports::log(level, line);
}

/// Ends the invocation with this message.
pub(crate) fn abort(message: &str) -> ! {
    imports::abort(message)
}

/// Decodes a frame of the node.
pub(crate) fn decoded<'a, T: serde::Deserialize<'a>>(frame: &'a [u8]) -> Result<T, Failure> {
    rmp_serde::from_slice(frame).map_err(|error| malformed(&error))
}

/// Encodes a frame for the node.
pub(crate) fn encoded(frame: &impl Serialize) -> Result<Vec<u8>, Failure> {
    codec::encode(frame).map_err(|error| malformed(&error))
}

fn malformed(reason: &dyn std::fmt::Display) -> Failure {
    Failure::new(
        FailureCode::BadAnswer,
        format!("the guest and its node do not understand each other: {reason}"),
    )
}

/// Splits the status that an import returns into its kind (high 32 bits) and a value (low 32 bits): the length of the
/// result or failure, or the number of a started operation.
const fn split(status: u64) -> (u64, u32) {
    (status >> 32, status as u32)
}

/// The result of an import. `None` if there is no such entry.
fn result(status: u64) -> Result<Option<Vec<u8>>, Failure> {
    match split(status) {
        (DONE, 0) => Ok(Some(Vec::new())),
        (DONE, length) => Ok(Some(imports::take(length as usize))),
        (ABSENT, _) => Ok(None),
        _ => Err(refusal(status)),
    }
}

/// The failure of an import.
fn refusal(status: u64) -> Failure {
    let (_, length) = split(status);
    let frame = imports::take(length as usize);
    match decoded::<FailureFrame<'_>>(&frame) {
        Ok(frame) => Failure::from(&frame),
        Err(failure) => failure,
    }
}

impl From<&FailureFrame<'_>> for Failure {
    fn from(frame: &FailureFrame<'_>) -> Self {
        let (code, detail) = match FailureCode::from_text(frame.code) {
            Some(code) => (code, frame.detail.to_owned()),
            // The code comes from a newer node, so the guest cannot tell whether the call ran.
            None => (FailureCode::Unknown, format!("{}: {}", frame.code, frame.detail)),
        };
        let data = frame.data.map_or_else(Vec::new, |data| data.0.to_vec());
        Self { code, detail, data, retry_after_ms: frame.retry_after_ms }
    }
}

/// The value of a variable of the bundle.
pub(crate) fn variable(name: &str) -> Option<String> {
    let value = of_bundle(imports::env(name))?;
    Some(String::from_utf8_lossy(&value).into_owned())
}

/// The content of an asset of the bundle.
pub(crate) fn asset(path: &str) -> Option<Vec<u8>> {
    let mut content = of_bundle(imports::asset(path, 0))?;
    let mut last = content.len();
    while last == ASSET_PART_BYTES {
        let part = of_bundle(imports::asset(path, content.len()))?;
        last = part.len();
        content.extend(part);
    }
    Some(content)
}

/// The result of an import that reads the bundle. Aborts on a failure, which occurs only outside a handler.
fn of_bundle(status: u64) -> Option<Vec<u8>> {
    result(status).unwrap_or_else(|failure| abort(&failure.detail))
}
