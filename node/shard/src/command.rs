//! The entries of a shard's log.
//!
//! **Problem.** All replicas must get the same result from the same bytes. Most bytes that a shard writes are
//! objects of steps, so each object should be on disk only once.
//!
//! **Design.** A log entry is a version and a list of [`Command`]s. Each command is a tag, a length and a
//! flat body. The pack of a step is at the end of its body. So [`detach_packs`](crate::detach_packs) can cut
//! it off before the entry is written, because packs are stored elsewhere, and
//! [`attach_packs`](crate::attach_packs) can put it back when the log is read after a restart:
//!
//! ```text
//! entry    1, commands
//! command  tag u8 │ length u32 │ body
//! step     pack length u32 │ head 32 │ actor │ located ids │ expected │ number, time, epoch │ rows … │ pack
//! ```
//!
//! Numbers are little-endian. Actors and keys have a 16-bit length prefix, rows a 32-bit one.
//!
//! A leader applies its own commands without decoding them. So a command must have the same effect before it is
//! encoded and after it is decoded, with or without its pack.
//!
//! Every command belongs to a [format level](crate::FORMAT_LEVEL). A new command gets a new tag and a new level, so
//! that no shard contains it before all nodes know it.
//!
//! **Deliberately absent.** Commands whose result depends on a clock or on data that only the leader has. The
//! proposer makes such decisions and puts the result into the command.

mod cut;
mod encoding;
mod purge;

use bytes::Bytes;
use gritmesh_actor::REMINDERS_MAX;
use gritmesh_runtime::frame::FRAME_BYTES_MAX;
use gritmesh_store::ObjectId;

use crate::keys::ActorKey;
use crate::rows::PausedRow;

pub use cut::{CutCommand, LooseEntry};
pub(crate) use encoding::{CUT, STEP, VERSION, bodies};
pub use purge::{Fence, FenceCommand, PurgeCommand};
pub(crate) use purge::{read_tokens, write_tokens};

/// Size limit of an entry. The entry and the fields that the log adds must fit into one frame.
pub const COMMANDS_BYTES_MAX: usize = FRAME_BYTES_MAX - 256 * 1024;
/// Maximum number of commands in one entry. It is enough for a full batch of acknowledgements. An entry with steps
/// reaches the size limit long before it has this many commands.
pub const COMMANDS_MAX: usize = 16 * 1024;
/// Maximum number of idempotency records that one command deletes. Such a command costs about as much as a
/// large step.
pub const EXPIRED_RECORDS_MAX: usize = 512;
/// Maximum number of reminder changes in one step: enough to replace all reminders of an actor, and to delete
/// a message from outside, which is stored as a reminder.
pub const REMINDER_CHANGES_MAX: usize = 2 * REMINDERS_MAX + 1;
/// Maximum length of [`StepCommand::located`]: about the number of objects of minimum size that fit into a pack.
pub const LOCATED_MAX: usize = u16::MAX as usize;

/// One change of a shard's state. The state may refuse it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Commits a step of an actor.
    Step(Box<StepCommand>),
    /// Removes messages from the outbox because the receiver has processed them.
    Acknowledged {
        /// The sender of the messages.
        sender: ActorKey,
        /// The receiver of the messages.
        receiver: ActorKey,
        /// The last acknowledged sequence number. All earlier messages are acknowledged, too.
        up_to: u64,
    },
    /// Pauses an actor: it processes no messages until it is resumed.
    Pause {
        /// The actor to pause.
        actor: ActorKey,
        /// When and why the actor is paused.
        row: PausedRow,
    },
    /// Resumes a paused actor.
    Resume {
        /// The actor to resume.
        actor: ActorKey,
    },
    /// Deletes idempotency records whose retention has expired.
    ExpireIdempotencyRecords {
        /// Keys of the table IdempotencyRecord, at most [`EXPIRED_RECORDS_MAX`].
        keys: Vec<Bytes>,
    },
    /// Stores a [message from outside](crate::OutsideMessage) until it has run, deletes it afterwards, or
    /// replaces it by its [dead letter](crate::OutsideLetter).
    OutsideMessage {
        /// The actor that runs the message.
        actor: ActorKey,
        /// The message's name and its row in the table Reminder. If the row is `None`, the command deletes the
        /// message or its dead letter.
        message: ReminderEntry,
    },
    /// Deletes a dead letter that was replayed or dropped.
    DropDeadLetter {
        /// The actor that could not process the message.
        receiver: ActorKey,
        /// The sender of the message.
        sender: ActorKey,
        /// The sequence number of the message.
        sequence: u64,
    },
    /// Raises the shard's [format level](crate::FORMAT_LEVEL). From then on, the log may contain commands of this
    /// level. If the shard already has a higher level, the command changes nothing.
    SetLevel {
        /// The format level that the shard has from now on.
        level: u8,
    },
    /// Cuts the oldest steps from the history of an actor.
    CutHistory(Box<CutCommand>),
    /// Removes the last step and the head of a deleted actor.
    Purge(Box<PurgeCommand>),
    /// Raises the shard's fences and its highest sequence number, so that an actor can forget peers.
    Fence(FenceCommand),
}

/// Moves the head of one actor by one step and stores the step's outputs. This is a compare-and-set: it happens
/// only if the current head is the expected one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepCommand {
    /// The actor that takes the step.
    pub actor: ActorKey,
    /// The head that the step builds on; `None` for the first step.
    pub expected: Option<ObjectId>,
    /// The step's number: one more than the number of the step before.
    pub number: u64,
    /// The id of the step, which becomes the head.
    pub head: ObjectId,
    /// The wall-clock time at which the step was made.
    pub time_unix_ms: u64,
    /// The shard's epoch at which the step was made.
    pub epoch: u64,
    /// Ids of the pack's objects that later steps may refer to. Each gets a location row, which names the
    /// step whose pack contains it. The step, its core and its messages are not included.
    pub located: Vec<ObjectId>,
    /// Messages to deliver.
    pub outbox: Vec<OutboxEntry>,
    /// Reminders that were set, rescheduled or removed.
    pub reminders: Vec<ReminderEntry>,
    /// The answer to store for an idempotency key: the part of its table key that follows the actor's key,
    /// and the [`IdempotencyRow`](crate::IdempotencyRow).
    pub answer: Option<(Bytes, Bytes)>,
    /// A change of a dead letter. It is set if the actor could not process the message that caused the step, or
    /// if the step replayed a dead letter.
    pub dead_letter: Option<DeadLetterEntry>,
    /// Whether the step deletes the actor. All steps before it are then cut.
    pub deletes: bool,
    /// The step's objects. Empty if they were stored outside the log.
    pub pack: Bytes,
}

/// A message that a step sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutboxEntry {
    /// The actor that must process the message.
    pub receiver: ActorKey,
    /// The message's sequence number among the actor's messages to this receiver.
    pub sequence: u64,
    /// The encoded [`OutboxRow`](crate::OutboxRow) with the message.
    pub row: Bytes,
}

/// A change of one reminder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReminderEntry {
    /// The name under which the actor has set the reminder.
    pub name: Bytes,
    /// The [`ReminderRow`](crate::ReminderRow); `None` deletes the reminder.
    pub row: Option<Bytes>,
}

/// A change of one dead letter: a message that the actor could not process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterEntry {
    /// The actor that has sent the message.
    pub sender: ActorKey,
    /// The message's sequence number among the sender's messages to this actor.
    pub sequence: u64,
    /// The [`DeadLetterRow`](crate::DeadLetterRow); `None` deletes the dead letter.
    pub row: Option<Bytes>,
}

/// Encodes and decodes the list of commands in one log entry.
#[derive(Clone, Copy, Debug)]
pub struct Commands;
