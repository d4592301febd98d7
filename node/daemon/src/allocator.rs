//! The memory allocator of the stock binary.

use std::ffi::{c_int, c_long};

/// A step often allocates memory on one thread and frees it on another. With the system's allocator, this
/// took 14 % of the CPU time in a profile, so the binary uses mimalloc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of `mi_option_purge_delay`, for which the Rust bindings have no name.
const PURGE_DELAY: c_int = 15;

/// How long free memory stays in the process. With the default of a second, most of a node's growth during an
/// upload is free memory.
const PURGE_DELAY_MS: c_long = 10;

// SAFETY: these are the signatures in `mimalloc.h`. The functions only access a table of numbers, and ignore an
// option that is out of range.
#[expect(unsafe_code, reason = "the allocator has no safe interface for its options")]
unsafe extern "C" {
    safe fn mi_option_set_default(option: c_int, value: c_long);
    #[cfg(test)]
    safe fn mi_option_get(option: c_int) -> c_long;
}

/// Must be called before other threads start. The variable `MIMALLOC_PURGE_DELAY` takes precedence.
pub(crate) fn configure() {
    mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MS);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_names_the_purge_delay() {
        assert_eq!(mi_option_get(PURGE_DELAY), 1000, "the default or the order of the options has changed");
        configure();
        assert_eq!(mi_option_get(PURGE_DELAY), PURGE_DELAY_MS);
    }
}
