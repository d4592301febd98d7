//! Reports to the simulator which rare events happen on a node, and which shards the node believes that it
//! leads.

use gritmesh_runtime::{ActorAddress, Instant, ShardId};

/// A rare event in the life of a shard. Faults do the most harm right after such an event, so a simulated run
/// without these events has tested little.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mark {
    /// A replica has a new term or vote to persist.
    Votes,
    /// A replica has become the leader of a new term.
    Leads,
    /// A replica has become the leader of a new term while the shard's configuration is joint.
    LeadsInJoint,
    /// A shard's configuration has become joint: majorities of the old and of the new voters must agree.
    BecomesJoint,
    /// A shard's configuration is no longer joint.
    LeavesJoint,
    /// A learner was added to a shard.
    HasLearner,
    /// A replica was removed from its shard.
    IsRemoved,
    /// A leader starts to hand over its shard.
    HandsOver,
    /// A leader tells another replica to start an election.
    Transfers,
    /// Proposed steps are lost or in doubt, because their leader lost the leadership.
    LosesSteps,
    /// The log of a shard is compacted.
    CutsLog,
    /// A leader offers a snapshot to a follower.
    OffersState,
    /// A follower starts to fetch a snapshot.
    FetchesState,
    /// A chunk of a snapshot was sent, and more follow.
    SendsPart,
    /// The last chunk of the requested part of a snapshot was sent.
    SendsLastPart,
    /// A follower has waited too long for a chunk, and requests the rest of the snapshot again.
    ResumesState,
    /// A follower switches to a later snapshot.
    FetchesLaterState,
    /// A snapshot is complete and about to be written.
    InstallsState,
    /// A message of a step is being delivered.
    SendsMessage,
    /// The receiver has acknowledged messages, which are now removed from the outbox.
    ForgetsMessage,
    /// The delivery of a message has failed and is retried.
    RepeatsMessage,
    /// A reminder is due, and the node calls its actor.
    Fires,
    /// A reminder has failed and is retried.
    FiresAgain,
    /// Expired answers for idempotency keys were removed.
    ForgetsAnswers,
    /// A repeated call gets the stored answer of the first one.
    AnswersAgain,
    /// A call or message arrived twice and runs once.
    SuppressesDuplicate,
    /// A call reached a node that does not serve its shard.
    Redirects,
    /// A call is sent through another node.
    Detours,
    /// A peer's call is forwarded.
    Relays,
    /// A record on the disk is damaged.
    FindsDamage,
    /// A damaged object was restored from a peer.
    Repairs,
    /// Old steps were deleted from the history of an actor.
    CutsHistory,
    /// A follower's answer to a heartbeat reaches the leader more than half a lease after the heartbeat was sent.
    GetsLateAnswer,
    /// The log records of a replica are split over two writes, and only the first write is on the disk.
    SplitsWrite,
    /// A reminder fires for the first time after a new leader has read the pending reminders of its shard.
    FiresAfterTakeover,
    /// A follower replaces some of its rows with those of a snapshot that is not complete yet.
    ReplacesRows,
    /// The last step and the head of a deleted actor were removed.
    Purges,
    /// The fences for quiet peers of an actor are on the disk, and the actor is about to forget these peers.
    ForgetsPeers,
    /// A new leader reads its reminders in portions, and a portion has ended at a key that is a prefix of the next key.
    ReadsPastPrefix,
}

impl Mark {
    /// Every rare event. New ones are added at the end, because an aimed fault names its event by the index here.
    pub const ALL: [Self; 39] = [
        Self::Votes,
        Self::Leads,
        Self::LeadsInJoint,
        Self::BecomesJoint,
        Self::LeavesJoint,
        Self::HasLearner,
        Self::IsRemoved,
        Self::HandsOver,
        Self::Transfers,
        Self::LosesSteps,
        Self::CutsLog,
        Self::OffersState,
        Self::FetchesState,
        Self::SendsPart,
        Self::SendsLastPart,
        Self::ResumesState,
        Self::FetchesLaterState,
        Self::InstallsState,
        Self::SendsMessage,
        Self::ForgetsMessage,
        Self::RepeatsMessage,
        Self::Fires,
        Self::FiresAgain,
        Self::ForgetsAnswers,
        Self::AnswersAgain,
        Self::SuppressesDuplicate,
        Self::Redirects,
        Self::Detours,
        Self::Relays,
        Self::FindsDamage,
        Self::Repairs,
        Self::CutsHistory,
        Self::GetsLateAnswer,
        Self::SplitsWrite,
        Self::FiresAfterTakeover,
        Self::ReplacesRows,
        Self::Purges,
        Self::ForgetsPeers,
        Self::ReadsPastPrefix,
    ];
}

/// A rare event in the life of a large object. It is not a [`Mark`], because no fault aims at it.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectMark {
    /// A damaged piece was replaced by the copy of another node.
    RepairsPiece,
    /// No current holder has a piece yet, so the node has fetched it from a former holder.
    FetchesMovedPiece,
    /// A node deletes the claims of an upload that nobody needs any more.
    ExpiresClaim,
}

impl ObjectMark {
    /// Every rare event.
    pub const ALL: [Self; 3] = [Self::RepairsPiece, Self::FetchesMovedPiece, Self::ExpiresClaim];
}

/// Observes the events of a node as they happen. The simulator gives each node a watcher, and compares their
/// observations: only the comparison reveals that two nodes lead the same shard.
#[doc(hidden)]
pub trait Watcher: Send + Sync {
    /// The node has a lease: it believes that it is the only leader of the shard until the instant `until` of
    /// its own clock. An instant in the past ends the lease.
    fn holds_lease(&self, shard: ShardId, until: Instant);

    /// The node has become the leader of the shard in this term, or still is.
    fn leads(&self, shard: ShardId, term: u64);

    /// The node's replica of the shard has applied the committed entry with this index.
    fn commits(&self, shard: ShardId, index: u64);

    /// Steps of these actors were refused, because they did not build on the current head (compare-and-set). Each actor
    /// was loaded too early, or ran on two nodes.
    fn refuses_steps(&self, actors: &[ActorAddress]);

    /// The rare event `mark` has happened on the node. `shard` is the shard that it concerns, if there is
    /// one.
    fn reaches(&self, shard: Option<ShardId>, mark: Mark);

    /// The rare event `mark` has happened to a large object on the node.
    fn reaches_object(&self, mark: ObjectMark);
}
