//! The index of an actor's history: a small row for each step that was not cut.
//!
//! **Problem.** To cut the oldest steps, a node must find them, and the objects that no newer step has. Each step
//! links only to its predecessor, and the packs are spread over the whole table. So without an index, each cut
//! would read the whole history, pack by pack from the newest step.
//!
//! **Design.** The row of a step has its time, its id, and the ids of the objects in its pack that later
//! steps may refer to. The rows of an actor are one range, ordered by number. They are written when the step
//! is applied, never earlier, so every replica has the same rows. They have a checksum, because a cut deletes
//! the objects that they name.
//!
//! **Deliberately absent.** Separate indexes for two actors with the same token. Tokens are 64-bit hashes, so such a
//! collision almost never happens. The histories of such actors are not cut.

use std::sync::Arc;

use bytes::Bytes;
use gritmesh_runtime::{Change, KeyValue, Reads, Token};
use gritmesh_store::{ObjectId, ObjectKind};

use crate::disk_tables;
use crate::error::ShardStateError;
use crate::flat::{Reader, Write};
use crate::keys;

const VERSION: u8 = 1;
pub(crate) const CHECKSUM_BYTES: usize = 8;
/// Number of rows of the step index in one read.
pub(crate) const STEPS_PER_READ: usize = 1_000;

/// A step as the index of its actor's history lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IndexedStep {
    pub(crate) number: u64,
    pub(crate) time_unix_ms: u64,
    pub(crate) id: ObjectId,
    /// The objects of the step's pack that later steps may refer to.
    pub(crate) located: Vec<ObjectId>,
}

impl IndexedStep {
    /// The row of the step in the index.
    pub(crate) fn row(&self, token: Token) -> Change {
        let key = keys::indexed_step(token, self.number);
        let mut row = Vec::with_capacity(49 + 32 * self.located.len());
        row.u8(VERSION);
        row.u64(self.time_unix_ms);
        row.extend_from_slice(self.id.as_bytes());
        self.located.iter().for_each(|id| row.extend_from_slice(id.as_bytes()));
        seal(&key, &mut row);
        Change::put(disk_tables::OBJECT, key, row)
    }

    /// The number of bytes that this step adds to the command that cuts it from its history.
    pub(crate) const fn bytes_in_cut(&self) -> usize {
        32 + 65 * self.located.len()
    }

    fn read((key, row): KeyValue) -> Result<Self, ShardStateError> {
        const MALFORMED: ShardStateError = ShardStateError::Malformed { what: "the index of a history" };
        let number = u64::from_be_bytes(*key.last_chunk().ok_or(MALFORMED)?);
        let row = unseal(&key, &row).ok_or(MALFORMED)?;
        let mut row = Reader::new(Bytes::copy_from_slice(row), "the index of a history");
        row.version(VERSION)?;
        let (time_unix_ms, id) = (row.u64()?, ObjectId::from_bytes(row.array()?));
        let mut located = Vec::new();
        while !row.is_empty() {
            located.push(ObjectId::from_bytes(row.array()?));
        }
        Ok(Self { number, time_unix_ms, id, located })
    }
}

/// Returns a location row for each object in `located`. The row records that the object is in the pack of `step`.
pub(crate) fn location_rows(
    token: Token,
    step: &ObjectId,
    located: impl IntoIterator<Item = ObjectId>,
) -> impl Iterator<Item = Change> {
    let step: Arc<[u8]> = step.as_bytes().as_slice().into();
    let row = move |id| Change::put(disk_tables::OBJECT, keys::object(token, &id), Arc::clone(&step));
    located.into_iter().map(row)
}

/// Reads at most `limit` steps from the step index of a history, starting at a step number.
///
/// # Errors
/// If the disk cannot be read, or a row is damaged.
pub(crate) fn indexed_steps(
    reads: &dyn Reads,
    token: Token,
    from: u64,
    limit: usize,
) -> Result<Vec<IndexedStep>, ShardStateError> {
    let (from, to) = (keys::indexed_step(token, from), keys::indexed_step(token, u64::MAX));
    let rows = reads.scan(disk_tables::OBJECT, &from..&to, limit)?;
    rows.into_iter().map(IndexedStep::read).collect()
}

/// Whether the step index lists this step under this step number.
///
/// # Errors
/// If the disk cannot be read, or the row is damaged.
pub(crate) fn is_indexed(
    reads: &dyn Reads,
    token: Token,
    number: u64,
    id: &ObjectId,
) -> Result<bool, ShardStateError> {
    Ok(indexed_id(reads, token, number)? == Some(*id))
}

/// The step that the step index lists under this step number.
///
/// # Errors
/// If the disk cannot be read, or the row is damaged.
fn indexed_id(reads: &dyn Reads, token: Token, number: u64) -> Result<Option<ObjectId>, ShardStateError> {
    let key = keys::indexed_step(token, number);
    let Some(row) = reads.get(disk_tables::OBJECT, &key)? else { return Ok(None) };
    Ok(Some(IndexedStep::read((key, row))?.id))
}

/// Whether at most one actor has this token.
///
/// # Errors
/// If the disk cannot be read.
pub(crate) fn is_alone(reads: &dyn Reads, token: Token) -> Result<bool, ShardStateError> {
    let heads = keys::token_range(token, token);
    Ok(reads.scan(disk_tables::HEAD, &heads.start..&heads.end, 2)?.len() < 2)
}

/// Appends a checksum of a row and its key.
pub(crate) fn seal(key: &[u8], row: &mut Vec<u8>) {
    let checksum = checksum(key, row);
    row.extend_from_slice(&checksum);
}

/// The row without its checksum; `None` if the checksum is wrong.
pub(crate) fn unseal<'r>(key: &[u8], row: &'r [u8]) -> Option<&'r [u8]> {
    let (row, found) = row.split_last_chunk::<CHECKSUM_BYTES>()?;
    (checksum(key, row) == *found).then_some(row)
}

fn checksum(key: &[u8], row: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let hash = ObjectId::of(ObjectKind::Blob, &[key, row].concat());
    *hash.as_bytes().first_chunk().expect("a hash is longer than a checksum")
}

#[cfg(test)]
mod tests {
    use gritmesh_testkit::MemoryDisk;

    use super::*;

    fn id(seed: u8) -> ObjectId {
        ObjectId::of(ObjectKind::Step, &[seed])
    }

    fn step(number: u64) -> IndexedStep {
        let located = (0..number as u8 % 3).map(id).collect();
        IndexedStep { number, time_unix_ms: 1_000 * number, id: id(number as u8), located }
    }

    #[test]
    fn steps_are_listed_in_order_and_apart_from_other_tokens() {
        let tables = MemoryDisk::default();
        let tokens = [Token(6), Token(7), Token(u64::MAX)];
        for (token, number) in tokens.iter().flat_map(|token| (1..=300).map(move |number| (*token, number))) {
            tables.apply(&[step(number).row(token)]);
            tables.apply(&location_rows(token, &id(1), [id(2)]).collect::<Vec<_>>());
        }
        for token in tokens {
            let numbers = |from, limit| {
                let steps = indexed_steps(&tables, token, from, limit).unwrap();
                assert!(steps.iter().all(|found| *found == step(found.number)));
                steps.into_iter().map(|step| step.number).collect::<Vec<_>>()
            };
            assert_eq!(numbers(1, 1_000), (1..=300).collect::<Vec<_>>());
            assert_eq!((numbers(255, 3), numbers(301, 3)), (vec![255, 256, 257], Vec::new()));
        }
    }

    #[test]
    fn any_flipped_bit_is_found() {
        let Change::Put { key, value, .. } = step(5).row(Token(7)) else { panic!("it is a row") };
        for at in 0..value.len() {
            let mut row = value.to_vec();
            row[at] ^= 4;
            assert!(IndexedStep::read((key.clone(), row)).is_err(), "byte {at}");
        }
    }
}
