//! The encoding of a log entry. The parent module describes it.

use bytes::Bytes;
use gritmesh_actor::SENDS_PER_STEP_MAX;
use gritmesh_store::ObjectId;

use super::{
    COMMANDS_BYTES_MAX, COMMANDS_MAX, Command, Commands, CutCommand, DeadLetterEntry, EXPIRED_RECORDS_MAX,
    FenceCommand, LOCATED_MAX, OutboxEntry, PurgeCommand, REMINDER_CHANGES_MAX, ReminderEntry, StepCommand,
};
use crate::error::ShardStateError;
use crate::flat::{Reader, Write};
use crate::keys::{ACTOR_KEY_BYTES_MAX, ActorKey, PLAIN_IDEMPOTENCY_KEY_BYTES_MAX};
use crate::level::{FENCE_LEVEL, FIRST_LEVEL, PURGE_LEVEL, check_level};
use crate::rows::{DeadLetterRow, IdempotencyRow, OutboxRow, PausedRow, ReminderRow};

/// The version of the encoding.
pub(crate) const VERSION: u8 = 1;
pub(crate) const STEP: u8 = 1;
const ACKNOWLEDGED: u8 = 2;
const PAUSE: u8 = 3;
const RESUME: u8 = 4;
const EXPIRE_RECORDS: u8 = 5;
const DROP_DEAD_LETTER: u8 = 6;
const OUTSIDE_MESSAGE: u8 = 7;
const SET_LEVEL: u8 = 8;
const CUT_HISTORY: u8 = 9;
const PURGE: u8 = 10;
const FENCE: u8 = 11;

/// A mark that an entry has instead of a pack's length if the pack is gone, because its step was cut from the history.
pub(crate) const CUT: u32 = u32::MAX;

impl Commands {
    /// Encodes an entry. The caller must not exceed [`COMMANDS_BYTES_MAX`] and [`COMMANDS_MAX`].
    pub fn encode(commands: &[Command]) -> Vec<u8> {
        let size: usize = commands.iter().map(Command::size_hint).sum();
        let mut entry = Vec::with_capacity(1 + size);
        entry.u8(VERSION);
        for command in commands {
            command.write(&mut entry);
        }
        entry
    }

    /// Decodes an entry, with or without packs. An entry may be empty, because the log itself writes empty entries.
    ///
    /// # Errors
    /// If the entry is malformed or exceeds a limit.
    pub fn decode(entry: &Bytes) -> Result<Vec<Command>, ShardStateError> {
        let mut commands = Vec::new();
        for body in bodies(entry)? {
            let (tag, body) = body?;
            if commands.len() == COMMANDS_MAX {
                return Err(MALFORMED);
            }
            commands.push(Command::read(tag, body)?);
        }
        Ok(commands)
    }
}

const MALFORMED: ShardStateError = ShardStateError::Malformed { what: "an entry of the log" };

impl Commands {
    /// Checks that a release which supports levels up to `supported` can read an entry's commands. After an
    /// entry that sets a higher level, the log may contain objects that this release would consider damaged.
    ///
    /// # Errors
    /// If the entry needs a newer release, or is malformed.
    pub fn check_level(entry: &Bytes, supported: u8) -> Result<(), ShardStateError> {
        for body in bodies(entry)? {
            match body? {
                (SET_LEVEL, body) => check_level(Reader::new(body, "a command").u8()?, supported)?,
                (STEP..=CUT_HISTORY, _) => {}
                (PURGE, _) => check_level(PURGE_LEVEL, supported)?,
                (FENCE, _) => check_level(FENCE_LEVEL, supported)?,
                (tag, _) => return Err(ShardStateError::UnknownCommand { tag }),
            }
        }
        Ok(())
    }
}

/// The tags and bodies of an entry's commands.
pub(crate) fn bodies(
    entry: &Bytes,
) -> Result<impl Iterator<Item = Result<(u8, Bytes), ShardStateError>> + use<>, ShardStateError> {
    if entry.len() > COMMANDS_BYTES_MAX {
        let (what, bytes) = ("an entry of the log", entry.len());
        return Err(ShardStateError::TooLarge { what, bytes, limit: COMMANDS_BYTES_MAX });
    }
    let mut reader = Reader::new(entry.clone(), "an entry of the log");
    if !reader.is_empty() {
        reader.version(VERSION)?;
    }
    Ok(std::iter::from_fn(move || {
        let next = |reader: &mut Reader| Ok((reader.u8()?, reader.long()?));
        (!reader.is_empty()).then(|| next(&mut reader))
    }))
}

impl Command {
    /// The lowest [format level](crate::FORMAT_LEVEL) of a shard whose log may contain the command.
    pub const fn level(&self) -> u8 {
        match self {
            Self::Step(_)
            | Self::Acknowledged { .. }
            | Self::Pause { .. }
            | Self::Resume { .. }
            | Self::ExpireIdempotencyRecords { .. }
            | Self::DropDeadLetter { .. }
            | Self::OutsideMessage { .. }
            | Self::SetLevel { .. }
            | Self::CutHistory(_) => FIRST_LEVEL,
            Self::Purge(_) => PURGE_LEVEL,
            Self::Fence(_) => FENCE_LEVEL,
        }
    }

    /// Approximate size of the command in an entry, in bytes.
    pub fn size_hint(&self) -> usize {
        const ACTOR: usize = 64;
        match self {
            Self::Step(step) => step.size_hint(),
            Self::Acknowledged { .. } | Self::DropDeadLetter { .. } => 2 * ACTOR,
            Self::Pause { row, .. } => 2 * ACTOR + row.reason.len(),
            Self::Resume { .. } => ACTOR,
            Self::SetLevel { .. } => 8,
            Self::ExpireIdempotencyRecords { keys } => {
                keys.iter().map(|key| key.len() + 2).sum::<usize>() + 8
            }
            Self::OutsideMessage { message, .. } => 2 * ACTOR + message.name.len() + row_len(&message.row),
            Self::CutHistory(cut) => cut.size_hint(),
            Self::Purge(purge) => purge.size_hint(),
            Self::Fence(fence) => fence.size_hint(),
        }
    }

    fn write(&self, entry: &mut Vec<u8>) {
        entry.u8(match self {
            Self::Step(_) => STEP,
            Self::Acknowledged { .. } => ACKNOWLEDGED,
            Self::Pause { .. } => PAUSE,
            Self::Resume { .. } => RESUME,
            Self::ExpireIdempotencyRecords { .. } => EXPIRE_RECORDS,
            Self::DropDeadLetter { .. } => DROP_DEAD_LETTER,
            Self::OutsideMessage { .. } => OUTSIDE_MESSAGE,
            Self::SetLevel { .. } => SET_LEVEL,
            Self::CutHistory(_) => CUT_HISTORY,
            Self::Purge(_) => PURGE,
            Self::Fence(_) => FENCE,
        });
        let length_at = entry.len();
        entry.u32(0);
        match self {
            Self::Step(step) => step.write(entry),
            Self::Acknowledged { sender: one, receiver: two, up_to: number }
            | Self::DropDeadLetter { receiver: one, sender: two, sequence: number } => {
                entry.short(one.as_bytes());
                entry.short(two.as_bytes());
                entry.u64(*number);
            }
            Self::Pause { actor, row } => {
                entry.short(actor.as_bytes());
                entry.long(&row.encode());
            }
            Self::Resume { actor } => entry.short(actor.as_bytes()),
            Self::ExpireIdempotencyRecords { keys } => {
                entry.u16(
                    u16::try_from(keys.len()).expect("a command has at most `EXPIRED_RECORDS_MAX` keys"),
                );
                keys.iter().for_each(|key| entry.short(key));
            }
            Self::OutsideMessage { actor, message } => {
                entry.short(actor.as_bytes());
                message.write(entry);
            }
            Self::SetLevel { level } => entry.u8(*level),
            Self::CutHistory(cut) => cut.write(entry),
            Self::Purge(purge) => purge.write(entry),
            Self::Fence(fence) => fence.write(entry),
        }
        let length = u32::try_from(entry.len() - length_at - 4).expect("an entry is smaller than a frame");
        entry[length_at..length_at + 4].copy_from_slice(&length.to_le_bytes());
    }

    fn read(tag: u8, body: Bytes) -> Result<Self, ShardStateError> {
        let mut body = Reader::new(body, "a command");
        let command = match tag {
            STEP => Self::Step(Box::new(StepCommand::read(&mut body)?)),
            ACKNOWLEDGED => {
                Self::Acknowledged { sender: body.actor()?, receiver: body.actor()?, up_to: body.u64()? }
            }
            PAUSE => Self::Pause { actor: body.actor()?, row: PausedRow::decode(body.long()?)? },
            RESUME => Self::Resume { actor: body.actor()? },
            EXPIRE_RECORDS => {
                let count = body.count(EXPIRED_RECORDS_MAX)?;
                let mut key = || {
                    let key = body.short()?;
                    ActorKey::split(&key).map(|_| key)
                };
                Self::ExpireIdempotencyRecords { keys: (0..count).map(|_| key()).collect::<Result<_, _>>()? }
            }
            DROP_DEAD_LETTER => {
                Self::DropDeadLetter { receiver: body.actor()?, sender: body.actor()?, sequence: body.u64()? }
            }
            OUTSIDE_MESSAGE => Self::OutsideMessage { actor: body.actor()?, message: body.reminder()? },
            SET_LEVEL => Self::SetLevel { level: body.u8()? },
            CUT_HISTORY => Self::CutHistory(Box::new(CutCommand::read(&mut body)?)),
            PURGE => Self::Purge(Box::new(PurgeCommand::read(&mut body)?)),
            FENCE => Self::Fence(FenceCommand::read(&mut body)?),
            // The log's records have checksums, so the tag is not damaged: a newer release has written the
            // command.
            _ => return Err(ShardStateError::UnknownCommand { tag }),
        };
        body.end()?;
        Ok(command)
    }
}

impl StepCommand {
    pub(crate) fn size_hint(&self) -> usize {
        let actor = self.actor.as_bytes().len();
        let outbox: usize =
            self.outbox.iter().map(|sent| 14 + sent.receiver.as_bytes().len() + sent.row.len()).sum();
        let reminders = self.reminders.iter().map(|one| 7 + one.name.len() + row_len(&one.row));
        let answer = self.answer.as_ref().map_or(0, |(key, row)| 6 + key.len() + row.len());
        let letter = self.dead_letter.as_ref();
        let letter = letter.map_or(0, |letter| 14 + letter.sender.as_bytes().len() + row_len(&letter.row));
        let rows = outbox + reminders.sum::<usize>() + answer + letter;
        128 + actor + 32 * self.located.len() + rows + self.pack.len()
    }

    fn write(&self, body: &mut Vec<u8>) {
        body.u32(u32::try_from(self.pack.len()).expect("a pack is smaller than a frame"));
        body.extend_from_slice(self.head.as_bytes());
        body.short(self.actor.as_bytes());
        body.u16(u16::try_from(self.located.len()).expect("a pack has at most `LOCATED_MAX` objects"));
        self.located.iter().for_each(|id| body.extend_from_slice(id.as_bytes()));
        body.u8(u8::from(self.expected.is_some()) | u8::from(self.deletes) << 1);
        if let Some(expected) = &self.expected {
            body.extend_from_slice(expected.as_bytes());
        }
        body.u64(self.number);
        body.u64(self.time_unix_ms);
        body.u64(self.epoch);
        body.u16(
            u16::try_from(self.outbox.len()).expect("a step sends at most `SENDS_PER_STEP_MAX` messages"),
        );
        for sent in &self.outbox {
            body.short(sent.receiver.as_bytes());
            body.u64(sent.sequence);
            body.long(&sent.row);
        }
        body.u16(
            u16::try_from(self.reminders.len())
                .expect("a step changes at most `REMINDER_CHANGES_MAX` reminders"),
        );
        self.reminders.iter().for_each(|reminder| reminder.write(body));
        body.u8(u8::from(self.answer.is_some()));
        if let Some((key, row)) = &self.answer {
            body.short(key);
            body.long(row);
        }
        body.u8(u8::from(self.dead_letter.is_some()));
        if let Some(letter) = &self.dead_letter {
            body.short(letter.sender.as_bytes());
            body.u64(letter.sequence);
            body.long(letter.row.as_deref().unwrap_or_default());
        }
        body.extend_from_slice(&self.pack);
    }

    fn read(body: &mut Reader) -> Result<Self, ShardStateError> {
        let pack_bytes = body.u32()?;
        let head = body.id()?;
        let actor = body.actor()?;
        let located = body.count(LOCATED_MAX)?;
        let located = (0..located).map(|_| body.id()).collect::<Result<_, _>>()?;
        let (has_expected, deletes) = body.step_flags()?;
        let expected = if has_expected { Some(body.id()?) } else { None };
        let (number, time_unix_ms, epoch) = (body.u64()?, body.u64()?, body.u64()?);
        if number == 0 || expected.is_some() != (number > 1) {
            return Err(body.malformed());
        }
        let sent = body.count(SENDS_PER_STEP_MAX)?;
        let outbox = (0..sent).map(|_| body.outbox()).collect::<Result<_, _>>()?;
        let changed = body.count(REMINDER_CHANGES_MAX)?;
        let reminders = (0..changed).map(|_| body.reminder()).collect::<Result<_, _>>()?;
        let answer = if body.flag()? { Some(body.answer()?) } else { None };
        let dead_letter = if body.flag()? { Some(body.letter()?) } else { None };
        let pack = body.rest();
        if pack.len() != pack_bytes as usize && (pack_bytes != CUT || !pack.is_empty()) {
            return Err(body.malformed());
        }
        Ok(Self {
            actor,
            expected,
            number,
            head,
            time_unix_ms,
            epoch,
            located,
            outbox,
            reminders,
            answer,
            dead_letter,
            deletes,
            pack,
        })
    }
}

impl ReminderEntry {
    fn write(&self, body: &mut Vec<u8>) {
        body.short(&self.name);
        body.long(self.row.as_deref().unwrap_or_default());
    }
}

fn row_len(row: &Option<Bytes>) -> usize {
    row.as_ref().map_or(0, Bytes::len)
}

/// Decodes the parts of a body. Rows are decoded as a check, so that every row that reaches a table is readable.
impl Reader {
    pub(crate) fn actor(&mut self) -> Result<ActorKey, ShardStateError> {
        let key = self.short()?;
        if key.len() > ACTOR_KEY_BYTES_MAX { Err(self.malformed()) } else { ActorKey::read(key) }
    }

    pub(crate) fn id(&mut self) -> Result<ObjectId, ShardStateError> {
        self.array().map(ObjectId::from_bytes)
    }

    /// Whether a step has an expected head, and whether it deletes the actor.
    pub(crate) fn step_flags(&mut self) -> Result<(bool, bool), ShardStateError> {
        let flags = self.u8()?;
        if flags > 3 { Err(self.malformed()) } else { Ok((flags & 1 == 1, flags & 2 == 2)) }
    }

    fn count(&mut self, limit: usize) -> Result<usize, ShardStateError> {
        let count = usize::from(self.u16()?);
        if count > limit { Err(self.malformed()) } else { Ok(count) }
    }

    fn outbox(&mut self) -> Result<OutboxEntry, ShardStateError> {
        let entry = OutboxEntry { receiver: self.actor()?, sequence: self.u64()?, row: self.long()? };
        OutboxRow::decode(entry.row.clone())?;
        Ok(entry)
    }

    fn reminder(&mut self) -> Result<ReminderEntry, ShardStateError> {
        let (name, row) = (self.short()?, self.long()?);
        if name.is_empty() || std::str::from_utf8(&name).is_err() {
            return Err(self.malformed());
        }
        if !row.is_empty() {
            ReminderRow::decode(row.clone())?;
        }
        Ok(ReminderEntry { name, row: (!row.is_empty()).then_some(row) })
    }

    fn answer(&mut self) -> Result<(Bytes, Bytes), ShardStateError> {
        let (key, row) = (self.short()?, self.long()?);
        IdempotencyRow::decode(row.clone())?;
        if key.is_empty() || key.len() > PLAIN_IDEMPOTENCY_KEY_BYTES_MAX + 1 {
            return Err(self.malformed());
        }
        Ok((key, row))
    }

    fn letter(&mut self) -> Result<DeadLetterEntry, ShardStateError> {
        let (sender, sequence, row) = (self.actor()?, self.u64()?, self.long()?);
        if !row.is_empty() {
            DeadLetterRow::decode(row.clone())?;
        }
        Ok(DeadLetterEntry { sender, sequence, row: (!row.is_empty()).then_some(row) })
    }
}
