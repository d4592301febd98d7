//! The progress of the scrubber, and its record on the disk.

use std::collections::BTreeSet;
use std::time::Duration;

use gritmesh_runtime::{Change, Disk, Table, Token};
use gritmesh_shard::Damage;
use gritmesh_shard::keys::{object, token_range};
use gritmesh_store::ObjectId;

use crate::disk_tables;
use crate::records::SCRUB;

const VERSION: u8 = 2;
/// The length of the record before its lists: the version, the stage, the number of damaged objects, two
/// times, and the number of unrepaired objects.
const HEAD_BYTES: usize = 27;
/// The length of a damaged object in the record: its token and its id.
const DAMAGE_BYTES: usize = 40;

/// A part of a round. A round is one pass of the scrubber through all stored data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) enum Stage {
    /// The next round is not due yet.
    Waiting,
    /// The rows of a table of actors.
    Table(Table),
    /// The pieces of large objects.
    Pieces,
    /// The damaged objects that this round has found are checked again.
    Repairs,
}

impl Stage {
    /// All stages in their order. The record contains the position of the current stage in this order. So if
    /// a release changes the order, the round that is running may skip a table.
    fn all() -> impl Iterator<Item = Self> {
        let tables = disk_tables::OF_ACTORS.into_iter().map(Self::Table);
        [Self::Waiting].into_iter().chain(tables).chain([Self::Pieces, Self::Repairs])
    }
}

/// The position of the scrubber, and the results of its last round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::node) struct Progress {
    pub(super) stage: Stage,
    /// The key from which the stage continues. Empty at the beginning of a stage.
    pub(super) next: Vec<u8>,
    /// When the last round began, on the wall clock.
    begun_ms: u64,
    /// When the last complete round ended; 0 if there was none.
    pub(in crate::node) completed_ms: u64,
    /// The number of damaged objects for which no other node had an intact copy at the end of the last
    /// complete round.
    pub(in crate::node) unrepaired: u64,
    /// The damaged objects that the current round has found. The record has at most 255 of them.
    pub(super) found: BTreeSet<Damage>,
}

impl Progress {
    /// The progress of a new node.
    pub(super) const fn waiting(now_ms: u64) -> Self {
        Self {
            stage: Stage::Waiting,
            next: Vec::new(),
            begun_ms: now_ms,
            completed_ms: 0,
            unrepaired: 0,
            found: BTreeSet::new(),
        }
    }

    /// Whether the next round may begin. The check uses the absolute time difference, so that a backward jump of
    /// the clock does not delay the round.
    pub(super) const fn is_due(&self, now_ms: u64, round_every: Duration) -> bool {
        now_ms.abs_diff(self.begun_ms) as u128 >= round_every.as_millis()
    }

    pub(super) fn begin(&mut self, now_ms: u64) {
        self.begun_ms = now_ms;
        self.next_stage();
    }

    pub(super) fn next_stage(&mut self) {
        let next = Stage::all().skip_while(|stage| *stage != self.stage).nth(1);
        self.stage = next.unwrap_or(Stage::Waiting);
        self.next = Vec::new();
    }

    pub(super) fn end(&mut self, now_ms: u64, unrepaired: u64) {
        *self = Self { completed_ms: now_ms, unrepaired, ..Self::waiting(self.begun_ms) };
    }

    /// The size of the data that the current round has checked, as the disk estimates it. `None` between two rounds.
    pub(in crate::node) fn checked_bytes(&self, disk: &dyn Disk) -> Option<u64> {
        let end = token_range(Token(0), Token(u64::MAX)).end;
        let bytes = |table: Table, to: &[u8]| disk.range_bytes(table, &[]..to).unwrap_or(0);
        let current = match self.stage {
            Stage::Waiting => return None,
            Stage::Table(table) => bytes(table, &self.next),
            Stage::Pieces => {
                // `next` is the key of a claim. Replacing its first byte with 0 gives the corresponding position among
                // the keys of pieces.
                let claim = self.next.get(1..).unwrap_or_default();
                bytes(disk_tables::PIECE, &[&[0][..], claim].concat())
            }
            Stage::Repairs => bytes(disk_tables::PIECE, &end),
        };
        let complete =
            disk_tables::OF_ACTORS.into_iter().take_while(|table| self.stage != Stage::Table(*table));
        Some(current + complete.map(|table| bytes(table, &end)).sum::<u64>())
    }

    /// Encodes the progress as a record, which `docs/format.md` describes.
    pub(super) fn to_change(&self) -> Change {
        let stage = Stage::all().position(|stage| stage == self.stage).unwrap_or_default();
        let numbers = [self.begun_ms, self.completed_ms, self.unrepaired].map(u64::to_le_bytes);
        let found = self.found.iter().take(usize::from(u8::MAX));
        let found: Vec<Vec<u8>> = found.map(|damage| object(damage.token, &damage.id)).collect();
        let head = [VERSION, stage as u8, found.len() as u8];
        let row = [&head[..], numbers.as_flattened(), &found.concat(), &self.next].concat();
        Change::put(Table::NODE, SCRUB, row)
    }

    /// Reads the record. `None` if it is malformed.
    pub(super) fn decode(row: &[u8]) -> Option<Self> {
        let (head, rest) = row.split_first_chunk::<HEAD_BYTES>()?;
        let [VERSION, stage, count, numbers @ ..] = head else { return None };
        let (found, next) = rest.split_at_checked(DAMAGE_BYTES * usize::from(*count))?;
        let (numbers, _) = numbers.as_chunks::<8>();
        let [begun_ms, completed_ms, unrepaired] = *numbers else { return None };
        Some(Self {
            stage: Stage::all().nth(usize::from(*stage))?,
            next: next.to_vec(),
            begun_ms: u64::from_le_bytes(begun_ms),
            completed_ms: u64::from_le_bytes(completed_ms),
            unrepaired: u64::from_le_bytes(unrepaired),
            found: found.as_chunks().0.iter().filter_map(read_damage).collect(),
        })
    }
}

fn read_damage(bytes: &[u8; DAMAGE_BYTES]) -> Option<Damage> {
    let (token, id) = bytes.split_first_chunk()?;
    Some(Damage { token: Token(u64::from_be_bytes(*token)), id: ObjectId::from_bytes(id.try_into().ok()?) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_goes_through_all_stages_and_its_record_round_trips() {
        let mut progress = Progress::waiting(5);
        assert!(!progress.is_due(14, Duration::from_millis(10)));
        assert!(progress.is_due(15, Duration::from_millis(10)));
        progress.begin(15);
        let mut tables = Vec::new();
        while progress.stage != Stage::Repairs {
            if let Stage::Table(table) = progress.stage {
                tables.push(table);
            }
            progress.next = vec![1, 2, 3];
            let id = ObjectId::from_bytes([tables.len() as u8; 32]);
            progress.found.insert(Damage { token: Token(7), id });
            let Change::Put { value, .. } = progress.to_change() else { panic!("it is a row") };
            assert_eq!(Progress::decode(&value), Some(progress.clone()));
            assert!((0..HEAD_BYTES).all(|end| Progress::decode(&value[..end]).is_none()));
            progress.next_stage();
            assert!(progress.next.is_empty());
        }
        assert_eq!(tables, disk_tables::OF_ACTORS);
        progress.end(90, 2);
        assert_eq!(progress, Progress { completed_ms: 90, unrepaired: 2, ..Progress::waiting(15) });
    }
}
