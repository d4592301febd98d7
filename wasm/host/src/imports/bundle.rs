//! The functions that ABI version 1.1 adds: they read the variables and assets of the module's bundle.

use super::passing::{Env, Status, finish, text, with_access};
use crate::frames::FRAME_BYTES_MAX;

/// The module from which guests import these functions.
pub(super) const MODULE: &str = "gritmesh_1.1";
pub(super) const NAMES: [&str; 2] = ["env", "asset"];

/// Returns the value of a variable.
pub(super) fn env(mut env: Env<'_>, name: u32, name_len: u32) -> Status {
    let name = text(&mut env, name, name_len)?;
    let value = env.data().environment.variable(&name).map(|value| value.as_bytes().to_vec());
    let found = with_access(&mut env, |_| Ok(value));
    finish(&mut env, found)
}

/// Returns the bytes of an asset, starting at the offset `from`, up to the maximum size of a frame.
pub(super) fn asset(mut env: Env<'_>, path: u32, path_len: u32, from: u32) -> Status {
    let path = text(&mut env, path, path_len)?;
    let part = env.data().environment.asset(&path).map(|content| {
        let rest = content.get(from as usize..).unwrap_or_default();
        rest[..rest.len().min(FRAME_BYTES_MAX)].to_vec()
    });
    let found = with_access(&mut env, |_| Ok(part));
    finish(&mut env, found)
}
