//! The deliberate bugs of this package. Tests plant them to show that the simulator finds such bugs.
//!
//! The affected code has one short call for each bug. Without a planted bug, each function returns `false`.

/// A deliberate bug of a shard's state machine.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StateSabotage {
    /// No bug.
    #[default]
    None,
    /// Every step becomes the head, even if the current head is not the one that the step expects.
    SkipCompareAndSet,
}

impl StateSabotage {
    pub(crate) const fn skips_compare_and_set(self) -> bool {
        matches!(self, Self::SkipCompareAndSet)
    }
}
