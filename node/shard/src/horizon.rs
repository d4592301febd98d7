//! The record that stands for the steps that were cut from an actor's history.

use gritmesh_store::ObjectId;

use crate::error::ShardStateError;
use crate::flat::{Reader, Write};

/// The record that stands for the steps that were cut from a history. It keeps the other steps verifiable: the
/// oldest kept step names its predecessor, and the record says that this predecessor was deleted, when and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Horizon {
    /// The id of the oldest step that the cut has kept.
    pub oldest: ObjectId,
    /// The number of the oldest kept step.
    pub number: u64,
    /// The step before the oldest kept one: the newest step that was cut.
    pub previous: ObjectId,
    /// The time of the last cut.
    pub time_unix_ms: u64,
    /// The reason for the last cut.
    pub reason: CutReason,
}

/// Why steps were cut from a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum CutReason {
    /// The history had too many steps, or too old ones. The actor's type or the node's settings set these limits.
    Retention = 1,
    /// A later step deleted the actor.
    Deletion = 2,
}

impl CutReason {
    /// The reason as a text for people.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Retention => "retention",
            Self::Deletion => "deletion",
        }
    }

    pub(crate) const fn from_number(number: u8) -> Option<Self> {
        match number {
            1 => Some(Self::Retention),
            2 => Some(Self::Deletion),
            _ => None,
        }
    }
}

impl Horizon {
    /// The number of steps that were cut.
    pub const fn cut_steps(&self) -> u64 {
        self.number.saturating_sub(1)
    }

    pub(crate) fn write(&self, row: &mut Vec<u8>) {
        row.extend_from_slice(self.oldest.as_bytes());
        row.u64(self.number);
        row.extend_from_slice(self.previous.as_bytes());
        row.u64(self.time_unix_ms);
        row.u8(self.reason as u8);
    }

    pub(crate) fn read(row: &mut Reader) -> Result<Self, ShardStateError> {
        let (oldest, number) = (ObjectId::from_bytes(row.array()?), row.u64()?);
        let (previous, time_unix_ms) = (ObjectId::from_bytes(row.array()?), row.u64()?);
        let reason = CutReason::from_number(row.u8()?).ok_or_else(|| row.malformed())?;
        // The oldest kept step cannot be step 1, because a cut deletes at least one step before it.
        if number < 2 {
            Err(row.malformed())
        } else {
            Ok(Self { oldest, number, previous, time_unix_ms, reason })
        }
    }
}
