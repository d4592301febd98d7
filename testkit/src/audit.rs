//! Checks of a part's own state, which need no model.

use crate::checked::{Checked, require};

/// A part of a machine that a simulated world can examine between two events.
///
/// A wrong count or a lost wake-up does harm only at a limit, or if no other event repairs it. A run seldom gets that
/// far. An audit sees the wrong state at once, whichever code has caused it.
pub trait Audit {
    /// Compares each count, index and timer with the state from which it follows, and checks that all waiting work has
    /// something that will continue it.
    ///
    /// # Errors
    /// The first rule that does not hold.
    fn audit(&self) -> Checked;

    /// The first kind of unfinished work. There must be none after a world has been calm for a while.
    fn leftover(&self) -> Option<&'static str> {
        None
    }
}

/// Checks the rules of a part. Each has a text that says what should be true.
///
/// # Errors
/// The first rule that does not hold.
pub fn require_all(part: &str, rules: &[(&str, bool)]) -> Checked {
    rules
        .iter()
        .try_for_each(|(rule, holds)| require(*holds, || format!("{part}: it is not true that {rule}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_broken_rule_is_named() {
        assert_eq!(require_all("part", &[("a", true)]), Ok(()));
        let checked = require_all("part", &[("a", true), ("b", false), ("c", false)]);
        assert_eq!(checked, Err("part: it is not true that b".to_owned()));
    }
}
