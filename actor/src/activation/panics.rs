//! Catches panics in application code.

use std::any::Any;
use std::panic::AssertUnwindSafe;

use gritmesh_runtime::panic_message;

/// Runs application code and catches its panic, which would otherwise affect unrelated calls. The error is
/// the panic's message.
pub(crate) fn catch_panic<T>(code: impl FnOnce() -> T) -> Result<T, String> {
    std::panic::catch_unwind(AssertUnwindSafe(code)).map_err(into_message)
}

/// Not a closure, so that the compiler does not build it for each use of [`catch_panic`].
#[cold]
#[inline(never)]
pub(crate) fn into_message(panic: Box<dyn Any + Send>) -> String {
    panic_message(panic.as_ref())
}
