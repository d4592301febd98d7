//! A part of the state, as the leader sends it.

use std::ops::Range;

use bytes::Bytes;
use gritmesh_runtime::Table;
use gritmesh_store::ObjectId;

use super::request::Cursor;
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::keys::{self, ActorKey};
use crate::level::FIRST_LEVEL;
use crate::rows::{DeadLetterRow, IdempotencyRow, OutboxRow, PausedRow, ReminderRow};

/// The tables that a transfer sends after the heads, in this order. No log command may read them: see the
/// [module](super).
pub(super) const ROW_TABLES: [Table; 5] = [
    disk_tables::OUTBOX,
    disk_tables::REMINDER,
    disk_tables::IDEMPOTENCY_RECORD,
    disk_tables::DEAD_LETTER,
    disk_tables::PAUSED,
];

/// A part of the state that the leader sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    pub(super) items: Vec<Item>,
    /// The position after this chunk; `None` if the transfer is complete.
    pub next: Option<Cursor>,
}

impl Chunk {
    /// Puts the shard's format level at the start of the chunk, before all items that depend on it. Level 1 is
    /// omitted, because releases that know only level 1 cannot decode the item.
    #[must_use]
    pub fn with_level(mut self, level: u8) -> Self {
        if level > FIRST_LEVEL {
            self.items.insert(0, Item::Level(level));
        }
        self
    }

    /// The range of keys from the chunk's first head to its last one; `None` if it has no head.
    pub(super) fn head_keys(&self) -> Option<Range<Vec<u8>>> {
        let mut actors = self.items.iter().filter_map(|item| match item {
            Item::Head { actor, .. } => Some(actor),
            _ => None,
        });
        let first = actors.next()?;
        let last = actors.next_back().unwrap_or(first);
        Some(first.as_bytes().to_vec()..last.with(&[0]))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Item {
    /// A head. Its packs follow. `is_new` says that the replica's history under this address belongs to a purged actor.
    Head { actor: ActorKey, row: Bytes, is_new: bool },
    /// A pack of the actor whose head was sent last.
    Pack(Bytes),
    /// A loose object of the actor whose head was sent last.
    Loose { id: ObjectId, occurrences: u64, row: Bytes },
    /// A row of any other table.
    Row { table: Table, key: Bytes, value: Bytes },
    /// The shard's format level, if it was ever raised.
    Level(u8),
    /// The record of the shard's purged actors, if it has one. It precedes all heads.
    Purges(Bytes),
}

impl Item {
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Head { actor, row, .. } => 5 + actor.as_bytes().len() + row.len(),
            Self::Pack(bytes) | Self::Purges(bytes) => 5 + bytes.len(),
            Self::Loose { row, .. } => 45 + row.len(),
            Self::Row { key, value, .. } => 8 + key.len() + value.len(),
            Self::Level(_) => 2,
        }
    }
}

/// Checks that a row of one of the [`ROW_TABLES`] can be decoded. Returns its time if it is an answer.
pub(super) fn check_row(table: Table, key: &Bytes, value: &Bytes) -> Result<Option<u64>, ShardStateError> {
    ActorKey::split(key)?;
    match table {
        disk_tables::OUTBOX => drop((keys::read_outbox(key)?, OutboxRow::decode(value.clone())?)),
        disk_tables::REMINDER => drop(ReminderRow::decode(value.clone())?),
        disk_tables::IDEMPOTENCY_RECORD => {
            return Ok(Some(IdempotencyRow::decode(value.clone())?.time_unix_ms));
        }
        disk_tables::DEAD_LETTER => {
            drop((keys::read_dead_letter(key)?, DeadLetterRow::decode(value.clone())?))
        }
        disk_tables::PAUSED => drop(PausedRow::decode(value.clone())?),
        _ => return Err(ShardStateError::Malformed { what: "the table of a row" }),
    }
    Ok(None)
}
