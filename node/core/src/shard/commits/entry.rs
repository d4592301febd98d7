//! The commands that a leader proposes in log entries, until they are applied.
//!
//! **Problem.** Each replica applies the same entry. A follower decodes it and checks every row. The leader created
//! the commands itself, so it need not decode or check them.
//!
//! **Design.** The leader keeps the commands of an entry beside the callbacks that wait for it. When an entry is
//! committed, its index and term show whether this leader proposed it: a term has only one leader, which uses each
//! index once. The leader decodes all other entries.
//!
//! The log limits the size of uncommitted entries. This also limits the memory for the kept commands.

use bytes::Bytes;
use gritmesh_actor::{OnCommit, Outgoing};
use gritmesh_runtime::Failure;
use gritmesh_shard::{ActorKey, Command, ReminderEntry, ReminderRow};
use gritmesh_store::ObjectId;

/// A command to commit to a shard's log, with the messages to send and the callback to call after the commit.
pub(crate) struct Commit {
    pub(crate) command: Command,
    /// The durable actor whose message caused the step. `None` if the step has another cause or sends no
    /// messages.
    pub(crate) caused_by: Option<ActorKey>,
    /// Messages that bypass the outbox: they are sent once after the commit, and dropped if the commit fails.
    pub(crate) volatile: Vec<Outgoing>,
    /// Whether the command leads to the deletion of other data. It may then use the reserve of a full disk.
    pub(crate) frees_space: bool,
    /// Called with the outcome: committed, not committed, or unknown.
    pub(crate) on_commit: Option<OnCommit>,
}

impl Commit {
    /// Creates the commit of a command that is not a step of an actor.
    pub(crate) fn of(command: Command, on_commit: Option<OnCommit>) -> Self {
        Self { command, caused_by: None, volatile: Vec::new(), frees_space: false, on_commit }
    }
}

/// A command that is not proposed yet, or a linearizable read that waits behind such a command.
#[expect(
    clippy::large_enum_variant,
    reason = "most are commands, and a box would cost each step an allocation"
)]
pub(super) enum Queued {
    /// A command. The failure is set if the outbox has no room for the messages of the command's step.
    Commit(Commit, Option<Failure>),
    Observer(OnCommit),
}

/// Proposed commands, or a linearizable read behind them.
pub(super) enum Waiting {
    /// Commands proposed in one entry.
    Proposed(ProposedEntry),
    Observer(OnCommit),
}

impl Queued {
    pub(super) const fn command(&self) -> Option<&Command> {
        if let Self::Commit(commit, _) = self { Some(&commit.command) } else { None }
    }
}

impl Waiting {
    pub(super) const fn entry(&self) -> Option<&ProposedEntry> {
        if let Self::Proposed(entry) = self { Some(entry) } else { None }
    }
}

/// A log entry that is being filled.
#[derive(Default)]
pub(super) struct Entry {
    pub(super) commands: Vec<Command>,
    pub(super) waiting: Vec<Proposed>,
    /// The linearizable reads that wait for this entry.
    pub(super) observers: Vec<OnCommit>,
    pub(super) bytes: usize,
}

/// A command that was proposed.
#[derive(Default)]
pub(in super::super) struct Proposed {
    /// The actor that the command changes.
    pub(in super::super) actor: Option<ActorKey>,
    /// The hash of the step, if the command is a step.
    pub(in super::super) step: Option<ObjectId>,
    /// The number of messages that the step adds to the outbox.
    pub(in super::super) messages: u64,
    pub(in super::super) volatile: Vec<Outgoing>,
    pub(in super::super) on_commit: Option<OnCommit>,
}

/// A log entry that was proposed.
pub(super) struct ProposedEntry {
    /// The entry's place in the log: its index and its term.
    position: (u64, u64),
    /// The commands without their packs, until the entry is applied.
    commands: Option<Vec<Command>>,
    pub(super) waiting: Vec<Proposed>,
}

impl Entry {
    pub(super) fn push(&mut self, command: Command, volatile: Vec<Outgoing>, on_commit: Option<OnCommit>) {
        self.bytes += command.size_hint();
        let step = if let Command::Step(step) = &command { Some(step.head) } else { None };
        let (actor, messages) = (stepping(&command).cloned(), messages_of(&command));
        self.waiting.push(Proposed { actor, step, messages, volatile, on_commit });
        self.commands.push(command);
    }
}

impl ProposedEntry {
    pub(super) fn new(position: (u64, u64), mut commands: Vec<Command>, waiting: Vec<Proposed>) -> Self {
        for command in &mut commands {
            if let Command::Step(step) = command {
                // Frees the pack: the log has its own copy, and applying a step does not need the pack.
                step.pack = Bytes::new();
            }
        }
        Self { position, commands: Some(commands), waiting }
    }

    /// The commands, until the entry is applied.
    pub(super) fn commands(&self) -> impl Iterator<Item = &Command> {
        self.commands.iter().flatten()
    }

    /// Returns the commands if this is the entry with this index and term.
    pub(super) fn take_commands(&mut self, position: (u64, u64)) -> Option<Vec<Command>> {
        if self.position == position { self.commands.take() } else { None }
    }
}

/// The actor whose rows a command changes. The actor must not be loaded before these rows are on the disk.
pub(super) fn stepping(command: &Command) -> Option<&ActorKey> {
    match command {
        Command::Step(step) => Some(&step.actor),
        Command::Purge(purge) => Some(&purge.actor),
        Command::Pause { actor, .. } | Command::Resume { actor } => Some(actor),
        Command::DropDeadLetter { receiver, .. } => Some(receiver),
        Command::OutsideMessage { actor, message } if may_change_letter(message) => Some(actor),
        Command::Acknowledged { .. }
        | Command::ExpireIdempotencyRecords { .. }
        | Command::SetLevel { .. }
        | Command::CutHistory(_)
        | Command::Fence(_)
        | Command::OutsideMessage { .. } => None,
    }
}

/// Whether the row of a message from outside becomes a dead letter, or is deleted and may have been one. Queries and
/// replays read such letters from the disk.
fn may_change_letter(message: &ReminderEntry) -> bool {
    let is_letter = |row| ReminderRow::decode(row).is_ok_and(|row| row.is_dead_letter(&message.name));
    message.row.clone().is_none_or(is_letter)
}

/// The actor for which a command stores a dead letter from outside.
pub(super) fn receiver_of_letter(command: &Command) -> Option<&ActorKey> {
    let Command::OutsideMessage { actor, message } = command else { return None };
    (message.row.is_some() && may_change_letter(message)).then_some(actor)
}

/// Whether both commands change the row of one message from outside.
pub(super) fn are_of_same_message(one: &Command, other: &Command) -> bool {
    let Command::OutsideMessage { actor, message } = one else { return false };
    matches!(other, Command::OutsideMessage { actor: to, message: row } if to == actor && row.name == message.name)
}

/// The number of messages that a command adds to the outbox.
pub(super) fn messages_of(command: &Command) -> u64 {
    if let Command::Step(step) = command { step.outbox.len() as u64 } else { 0 }
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::FailureCode;
    use gritmesh_shard::OutsideMessage;

    use super::*;

    #[test]
    fn calls_wait_for_changes_of_letters_from_outside_but_not_for_new_messages() {
        let actor = ActorKey::of(&"account/alice".parse().unwrap());
        let (key, method, arguments) = ("invoice".into(), "pay".into(), Bytes::new());
        let keep = OutsideMessage { arrived_ns: 7, key, delay_ms: 0, method, arguments }.keep(actor.clone());
        let Command::OutsideMessage { message, .. } = &keep else { panic!("{keep:?}") };
        let message = message.pending(&actor).unwrap().unwrap();
        assert_eq!(stepping(&keep), None);
        let letter = message.to_dead_letter(&Failure::new(FailureCode::ActorError, "no"), 9);
        assert_eq!(stepping(&letter), Some(&actor));
        assert_eq!(stepping(&message.removal_of_outside_message().unwrap()), Some(&actor));
    }
}
