//! The deliberate bugs of this package. Tests plant them to show that their checks find such bugs.
//!
//! The affected code has one short call for each bug. Without a planted bug, each function returns `false`.

/// A deliberate bug of placement or of a replica.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ShardingSabotage {
    /// No bug.
    #[default]
    None,
    /// Leaders do not contradict false reports about their shards.
    NeverContradict,
    /// A restarted replica votes immediately, although it may have promised a leader not to.
    VoteAfterRestart,
    /// A follower votes although it has promised its leader not to.
    PromiseNothing,
    /// A lease lasts one election timeout longer than the promises that it is based on.
    LeaseTooLong,
}

impl ShardingSabotage {
    pub(crate) const fn never_contradicts(self) -> bool {
        matches!(self, Self::NeverContradict)
    }

    pub(crate) const fn votes_after_restart(self) -> bool {
        matches!(self, Self::VoteAfterRestart)
    }

    pub(crate) const fn promises_nothing(self) -> bool {
        matches!(self, Self::PromiseNothing)
    }

    pub(crate) const fn extends_leases(self) -> bool {
        matches!(self, Self::LeaseTooLong)
    }
}
