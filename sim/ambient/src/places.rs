//! Converts code addresses to source locations.

use std::path::Path;

use crate::uses::{Noted, Use};

/// Name prefixes of functions whose system calls do not affect the result of a handler: loggers read
/// the time of day, allocators purge memory, and the panic handler prints a report.
const HARMLESS: [&str; 9] = [
    "tracing_subscriber::",
    "tracing_log::",
    "env_logger::",
    "std::panicking::",
    "std::backtrace",
    "parking_lot_core::",
    "mi_",
    "_mi_",
    "_rjem_",
];

/// A source file whose path contains one of these strings does not belong to the user's package.
const FOREIGN: [&str; 5] = ["/rustc/", "/rustlib/", "/registry/src/", "/git/checkouts/", "sim/ambient/src/"];

/// Finds the source location of a recorded call to a non-deterministic function. Returns `None` if the call
/// is harmless, for example because a logger made it.
pub(crate) fn name(noted: &Noted) -> Option<Use> {
    let mut place = None;
    let mut is_harmless = false;
    for frame in noted.frames.iter().take_while(|frame| !frame.is_null()) {
        // The address is the return address of the call, which may already belong to the next line. The byte
        // before it belongs to the call.
        backtrace::resolve(frame.wrapping_byte_sub(1), |symbol| {
            let name = symbol.name().map(|name| name.to_string()).unwrap_or_default();
            is_harmless |= HARMLESS.iter().any(|harmless| name.trim_start_matches('<').starts_with(harmless));
            let file = symbol.filename().map(|file| file.to_string_lossy().into_owned());
            if let (None, Some(file)) = (&place, file)
                && is_own(&file)
            {
                let line = symbol.lineno().unwrap_or_default();
                place = Some(format!("{}:{line}", shortened(&file)));
            }
        });
        if is_harmless {
            return None;
        }
    }
    Some(Use { handler: noted.handler, source: noted.source, place })
}

/// Whether a source file belongs to the user's package. The C library may have debug information when the user's code
/// has none, so only Rust files count.
fn is_own(file: &str) -> bool {
    Path::new(file).extension().is_some_and(|extension| extension == "rs")
        && !FOREIGN.iter().any(|foreign| file.contains(foreign))
}

/// The path relative to the working directory of the test, which is the folder of its package.
fn shortened(file: &str) -> &str {
    let folder = std::env::current_dir().unwrap_or_default();
    let below = file.strip_prefix(&*folder.to_string_lossy());
    below.map_or(file, |below| below.trim_start_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_libraries_are_not_the_users_own() {
        assert!(is_own("tests/watchmaker.rs"));
        assert!(!is_own("/rustc/0123/library/std/src/time.rs"));
        assert!(!is_own("./nptl/pthread_create.c"));
    }
}
