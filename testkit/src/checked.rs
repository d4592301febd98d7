//! The result of a check in a simulated world.

/// The result of a check. The error describes the promise that a machine has broken.
pub type Checked<T = ()> = Result<T, String>;

/// Checks one promise. `broken` runs only if the promise does not hold, so a check that passes formats no text.
///
/// # Errors
/// The text of `broken`, if `holds` is false.
pub fn require(holds: bool, broken: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(broken()) }
}
