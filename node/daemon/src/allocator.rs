//! The memory allocator of the stock binary.
//!
//! **Problem.** A step often allocates memory on one thread and frees it on another. With the system's allocator, this
//! took 14 % of the CPU time in a profile.
//!
//! **Design.** Mimalloc replaces `malloc`, which both Rust and RocksDB call. The type `MiMalloc` is slower: it passes an
//! alignment with every request, and mimalloc then serves some sizes on a slow path and from larger blocks.

use std::ffi::{c_int, c_long};

// The crate is only linked if the code names it.
use mimalloc as _;

/// A static library can replace `malloc` reliably only on Linux, so other systems use the type `MiMalloc`.
#[cfg(not(target_os = "linux"))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The numeric value of the option `mi_option_purge_delay`. The Rust bindings have no constant for it.
const PURGE_DELAY: c_int = 15;

/// How long mimalloc keeps freed memory before it returns the memory to the system. With the default of a second, freed
/// memory makes up most of a node's growth during an upload.
const PURGE_DELAY_MS: c_long = 10;

// SAFETY: these are the signatures in `mimalloc.h`. The functions for options only access a table of numbers, and
// ignore an option that is out of range. `mi_is_in_heap_region` looks up an address, and does not read from it.
#[expect(unsafe_code, reason = "the allocator has no safe interface for its options")]
unsafe extern "C" {
    safe fn mi_option_set_default(option: c_int, value: c_long);
    #[cfg(test)]
    safe fn mi_option_get(option: c_int) -> c_long;
    #[cfg(test)]
    safe fn mi_is_in_heap_region(address: *const u8) -> bool;
}

/// Must be called before other threads start. The variable `MIMALLOC_PURGE_DELAY` takes precedence.
pub(crate) fn configure() {
    mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MS);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rust_allocates_from_mimalloc() {
        let (on_heap, on_stack) = (Box::new(1), 1);
        assert!(mi_is_in_heap_region(&raw const *on_heap));
        assert!(!mi_is_in_heap_region(&raw const on_stack));
    }

    #[test]
    fn the_number_names_the_purge_delay() {
        assert_eq!(mi_option_get(PURGE_DELAY), 1000, "the default or the order of the options has changed");
        configure();
        assert_eq!(mi_option_get(PURGE_DELAY), PURGE_DELAY_MS);
    }
}
