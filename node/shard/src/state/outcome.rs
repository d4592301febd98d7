//! The outcomes of commands.

use gritmesh_store::ObjectId;

use crate::command::{ReminderEntry, StepCommand};
use crate::keys::ActorKey;
use crate::rows::{HeadRow, PausedRow};

/// The outcome of one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The step is committed. Its outputs, which the command lists, may leave the node.
    Stepped(Box<StepCommand>),
    /// The step is refused because the current head is not the expected one. Nothing was changed.
    Refused {
        /// The actor of the step.
        actor: ActorKey,
        /// The id of the refused step.
        step: ObjectId,
        /// The actor's present head; `None` if the actor has no step.
        current: Option<HeadRow>,
    },
    /// Messages were removed from the outbox.
    Acknowledged {
        /// The sender of the messages.
        sender: ActorKey,
        /// The receiver of the messages.
        receiver: ActorKey,
        /// The last acknowledged sequence number.
        up_to: u64,
    },
    /// An actor is paused.
    Paused {
        /// The actor that is now paused.
        actor: ActorKey,
        /// When and why the actor was paused.
        row: PausedRow,
    },
    /// An actor is resumed.
    Resumed {
        /// The actor that is now resumed.
        actor: ActorKey,
    },
    /// Idempotency records were deleted.
    IdempotencyRecordsExpired {
        /// The number of records that the command listed.
        count: usize,
    },
    /// A message from outside is stored and waits to run, has become a dead letter, or was deleted.
    OutsideMessage {
        /// The actor that runs the message.
        actor: ActorKey,
        /// The message's name and row. Without a row, the message or its dead letter was deleted.
        message: ReminderEntry,
    },
    /// A dead letter was deleted.
    DeadLetterDropped {
        /// The actor that could not process the message.
        receiver: ActorKey,
        /// The sender of the message.
        sender: ActorKey,
        /// The sequence number of the message.
        sequence: u64,
    },
    /// The shard's format level is now at least `level`. The caller stores the level, because its row belongs
    /// to the shard, not to an actor.
    LevelSet {
        /// The level in the command.
        level: u8,
    },
    /// The command deleted the oldest steps of an actor, or unneeded objects that earlier cuts have left behind.
    HistoryCut {
        /// The actor whose history was cut.
        actor: ActorKey,
        /// The number of deleted steps. `None` if the history is not the one that the command expects. Then
        /// nothing was changed.
        steps: Option<u64>,
    },
    /// The last step and the head of a deleted actor were removed.
    Purged {
        /// The deleted actor.
        actor: ActorKey,
        /// False if the actor has made another step, or was purged before. Then nothing was changed.
        is_done: bool,
    },
    /// The fences and the highest sequence number of the shard are at least those of the command.
    Fenced,
}
