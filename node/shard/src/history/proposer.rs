//! The services that a history gets from its node: proposals to the log, the clock, and damage reports.

use gritmesh_actor::{OnCommit, Outgoing};
use gritmesh_runtime::{ActorAddress, Failure, Token};
use gritmesh_store::ObjectId;

use crate::command::Command;
use crate::error::ShardStateError;
use crate::forgetting::ReleasedPeers;
use crate::keys::ActorKey;

/// The services that a node provides to histories.
pub trait Proposer: Send + Sync {
    /// Appends the command to the log of the token's shard, after all earlier proposals for that actor.
    fn propose(&self, proposal: Proposal);

    /// Calls `on_commit` when all earlier proposals for the actor are committed and this node holds the
    /// shard's lease.
    fn observe(&self, token: Token, actor: &ActorKey, on_commit: OnCommit);

    /// Returns a failure if the sender's outbox has no room for messages to these receivers. The check may ignore the
    /// messages of steps that are not committed yet.
    fn why_full(&self, _token: Token, _sender: &ActorAddress, _to: &[&ActorAddress]) -> Option<Failure> {
        None
    }

    /// Whether a step of a method leads to the deletion of other data. The node must accept it even on a full disk.
    /// `shrinks` tells whether the step leaves a collection with fewer entries. It may read the disk.
    fn frees_space(&self, _actor: &ActorAddress, _method: &str, _shrinks: &dyn Fn() -> bool) -> bool {
        false
    }

    /// Whether this node holds the lease of the token's shard. If so, it knows every committed step of the
    /// shard.
    fn holds_lease(&self, token: Token) -> bool;

    /// Takes the peers that an actor may forget now, if the node has found any.
    fn take_released(&self, _actor: &ActorAddress) -> Option<ReleasedPeers> {
        None
    }

    /// Whether processed messages run again. This is a deliberate bug that the simulator must find.
    #[doc(hidden)]
    fn forgets_cursors(&self) -> bool {
        false
    }

    /// The node's wall-clock time, in milliseconds since 1970.
    fn now_unix_ms(&self) -> u64;

    /// The epoch of the token's shard.
    fn epoch(&self, token: Token) -> u64;

    /// The deployed build whose code the actor runs. `None` if the node itself has the code.
    fn build_of(&self, _actor: &ActorAddress) -> Option<ObjectId> {
        None
    }

    /// Reports the deployed build whose code made the newest step of an actor that is being loaded.
    fn found_build(&self, _build: ObjectId) {}

    /// The `snapshot_epoch` of new steps and messages. The field is reserved for consistent snapshots of a whole
    /// cluster. These do not exist yet, so nodes return 0.
    fn snapshot_epoch(&self) -> u64;

    /// Reports that a call or message was answered with its recorded first answer. Only the simulator uses
    /// this.
    #[doc(hidden)]
    fn answered_duplicate(&self, _token: Token) {}

    /// Reports an object that cannot be read from this node's disk. A peer may have an intact copy.
    fn damaged(&self, damage: Damage);

    /// Reports a damaged record that is not an object.
    fn found_damage(&self, token: Token, why: &str);
}

/// A command for the log, with its callback.
pub struct Proposal {
    /// The actor's token, which determines the shard.
    pub token: Token,
    /// The command to append to the log: a [`Command::Step`].
    pub command: Command,
    /// The durable actor whose message the step processes. `None` if the step has another cause, or sends
    /// nothing.
    pub caused_by: Option<ActorKey>,
    /// Messages to volatile actors. They are sent once when the step is committed, and dropped if it is refused.
    pub volatile: Vec<Outgoing>,
    /// Whether the step leads to the deletion of other data. If so, it may use the space that a full disk keeps in
    /// reserve.
    pub frees_space: bool,
    /// Called when the step is committed or refused.
    pub on_commit: OnCommit,
}

impl std::fmt::Debug for Proposal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Proposal").field("command", &self.command).finish_non_exhaustive()
    }
}

/// An object that is missing, or whose content does not match its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Damage {
    /// The token of the actor in whose history the object is. It determines the shard whose replicas may have
    /// an intact copy.
    pub token: Token,
    /// The id by which the object was requested.
    pub id: ObjectId,
}

impl ShardStateError {
    /// The damaged object, if a peer's copy can repair it.
    pub const fn damage(&self) -> Option<Damage> {
        match self {
            Self::Damaged { token, id, .. } => Some(Damage { token: *token, id: *id }),
            _ => None,
        }
    }
}
