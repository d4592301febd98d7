//! The function with which a guest writes to the log of its node.

use super::passing::{Env, Stop, text};

/// Maximum length of all log lines of one run of a handler. Further lines are ignored.
const LOG_BYTES_MAX: usize = 64 << 10;
/// Each line counts as at least this many bytes towards `LOG_BYTES_MAX`, because the log adds the time and the actor.
const LINE_BYTES_MIN: usize = 128;

pub(super) fn log(mut env: Env<'_>, level: i32, line: u32, len: u32) -> Result<(), Stop> {
    let line = text(&mut env, line, len)?;
    let data = env.data_mut();
    data.log_bytes += line.len().max(LINE_BYTES_MIN);
    if data.log_bytes > LOG_BYTES_MAX {
        return Ok(());
    }
    let actor = data.access.as_ref().map_or_else(String::new, |access| access.address().to_string());
    match level {
        1 => tracing::error!(actor, "{line}"),
        2 => tracing::warn!(actor, "{line}"),
        3 => tracing::info!(actor, "{line}"),
        _ => tracing::debug!(actor, "{line}"),
    }
    Ok(())
}
