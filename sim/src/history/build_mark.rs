//! Rare events that concern the change of an application's build.

/// A rare event that concerns the change of an application's build. Nodes do not detect these events. The
/// actors and clients of the load report them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BuildMark {
    /// The old build changes an actor's state, which contains fields that only the new build knows.
    KeepsNewFields,
    /// An actor's state is changed by the new build, then by the old build, and now by the new build again.
    FindsNewFields,
    /// The message of a dead letter has run again, and the letter is deleted.
    ReplaysLetter,
    /// A call was refused because its idempotency key belongs to another call.
    RefusesKey,
    /// An operator activated a build, but a build that was activated later loaded faster and overtook it.
    OvertakesActivation,
    /// An actor runs on an older deployed build again, because an operator wants it.
    ReturnsToBuild,
    /// The cluster refused to delete a deployed build that is needed.
    KeepsNeededBuild,
    /// An operator has deleted a deployed build that nothing needs.
    PrunesBuild,
    /// A node cannot load a deployed build.
    FailsToLoad,
    /// A call was refused because its actor type is paused.
    RefusesPaused,
    /// A sandboxed handler was stopped, because it had used up its points.
    StopsGuest,
}

impl BuildMark {
    /// Every rare event.
    pub const ALL: [Self; 11] = [
        Self::KeepsNewFields,
        Self::FindsNewFields,
        Self::ReplaysLetter,
        Self::RefusesKey,
        Self::OvertakesActivation,
        Self::ReturnsToBuild,
        Self::KeepsNeededBuild,
        Self::PrunesBuild,
        Self::FailsToLoad,
        Self::RefusesPaused,
        Self::StopsGuest,
    ];
}
