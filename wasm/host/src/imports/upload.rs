//! The function that ABI version 1.2 adds: it writes a large object part by part.

use gritmesh_actor::{GuestOperation, ObjectPart};
use serde::Deserialize;
use serde_bytes::ByteBuf;

use super::passing::{Env, Status, frame, start_operation};

/// The module from which guests import this function.
pub(super) const MODULE: &str = "gritmesh_1.2";
pub(super) const NAMES: [&str; 1] = ["write_part"];

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PartFrame {
    upload: u32,
    name: String,
    content: ByteBuf,
    first: bool,
    last: bool,
}

/// Starts the operation that writes a part.
pub(super) fn write_part(mut env: Env<'_>, address: u32, len: u32) -> Status {
    let PartFrame { upload, name, content, first, last } = frame(&mut env, address, len)?;
    let part = ObjectPart { upload, name, content: content.into_vec(), is_first: first, is_last: last };
    start_operation(&mut env, GuestOperation::WritePart(part))
}
