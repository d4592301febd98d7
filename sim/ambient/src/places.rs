//! Converts code addresses to source locations.

use std::path::Path;

use crate::uses::{Noted, Use};

/// Name prefixes of functions whose system calls do not affect the result of a handler: loggers read
/// the time of day, allocators purge memory, and the panic handler prints a report.
///
/// No prefix may match a function that calls handlers, such as `std::panicking::catch_unwind`. It would hide all uses.
const HARMLESS: [&str; 10] = [
    "tracing_subscriber::",
    "tracing_log::",
    "env_logger::",
    "std::panicking::panic_with_hook",
    "std::panicking::default_hook",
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
            is_harmless |= is_harmless_function(&name);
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

fn is_harmless_function(name: &str) -> bool {
    HARMLESS.iter().any(|harmless| name.trim_start_matches('<').starts_with(harmless))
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

    /// Only builds with full debug information have these names on their stacks. That is Cargo's default, but not
    /// the profile of this workspace.
    #[test]
    fn the_report_of_a_panic_is_harmless_but_not_all_code_whose_panics_are_caught() {
        assert!(is_harmless_function("std::panicking::panic_with_hook"));
        assert!(!is_harmless_function("std::panicking::catch_unwind::do_call"));
    }

    #[test]
    fn files_of_libraries_are_not_the_users_own() {
        assert!(is_own("tests/watchmaker.rs"));
        assert!(!is_own("/rustc/0123/library/std/src/time.rs"));
        assert!(!is_own("./nptl/pthread_create.c"));
    }
}
