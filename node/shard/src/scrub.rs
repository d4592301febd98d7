//! Checks stored rows before a reader needs them.
//!
//! **Problem.** A disk may corrupt data that nobody reads for months. By then, the intact copies of other nodes may be lost,
//! too.
//!
//! **Design.** [`check_page`] reads a few rows. The database verifies their checksums. Packs and loose
//! objects also have hashes, and the rows of a history's index have checksums of their own. These extra checks
//! also reveal damage that happened before the database wrote the row.
//!
//! **Deliberately absent.** Decoding of the other rows. The checksums of the database cover them, and a later release may
//! have written them in another form.

use std::ops::Range;

use gritmesh_runtime::{DiskError, Reads, Table, Token};
use gritmesh_store::ObjectId;

use crate::disk_tables;
use crate::error::ShardStateError;
use crate::keys::{ID_BYTES, TOKEN_BYTES};
use crate::loose_object;
use crate::objects::check_pack;
use crate::page::{ReadLimits, bytes_of, read_page};
use crate::step_index::unseal;

// The lengths of the keys of the table Object, without their token.
const PACK: usize = ID_BYTES;
const INDEXED_STEP: usize = PACK + 8;
const LOOSE_OBJECT: usize = INDEXED_STEP + ID_BYTES;
const OCCURRENCES: usize = LOOSE_OBJECT + 1;

/// The result of a check of some rows.
#[derive(Debug)]
pub struct CheckedPage {
    /// The size of the rows.
    pub bytes: usize,
    /// The key at which the next page begins. `None` at the end of the range.
    pub next: Option<Vec<u8>>,
    /// The damaged rows, as errors. If [`ShardStateError::damage`] names an object, a peer's copy can repair it.
    pub damaged: Vec<ShardStateError>,
    /// The intact packs among the rows.
    pub packs: Vec<IntactPack>,
}

/// What a [`PackRemoval`](crate::PackRemoval) must know about a pack.
#[derive(Debug)]
pub struct IntactPack {
    /// When the step was made.
    pub time_unix_ms: u64,
    pub(crate) token: Token,
    pub(crate) id: ObjectId,
    pub(crate) actor_key: String,
    pub(crate) number: u64,
    pub(crate) located: Vec<ObjectId>,
}

/// Checks the first rows of a range in a table of actors.
///
/// # Errors
/// If the disk cannot read the rows, or has detected damage itself.
pub fn check_page(
    reads: &dyn Reads,
    table: Table,
    range: Range<&[u8]>,
    limits: &ReadLimits,
) -> Result<CheckedPage, DiskError> {
    let (rows, next) = read_page(reads, table, range, usize::MAX, limits)?;
    let bytes = bytes_of(&rows);
    let (mut damaged, mut packs) = (Vec::new(), Vec::new());
    if table == disk_tables::OBJECT {
        damaged.extend(rows.iter().filter_map(|(key, row)| check_object(key, row, &mut packs).err()));
    }
    Ok(CheckedPage { bytes, next, damaged, packs })
}

/// Checks a row of the table Object. If it is an intact pack, adds it to `packs`.
fn check_object(key: &[u8], row: &[u8], packs: &mut Vec<IntactPack>) -> Result<(), ShardStateError> {
    let Some((token, name)) = key.split_first_chunk::<TOKEN_BYTES>() else { return Ok(()) };
    let token = Token(u64::from_be_bytes(*token));
    let Some(id) = name.last_chunk::<ID_BYTES>().map(|id| ObjectId::from_bytes(*id)) else { return Ok(()) };
    let is_intact = match name.len() {
        // This row only names the step whose pack has the object. There is no hash to check.
        PACK if row.len() == ID_BYTES => true,
        PACK => {
            let pack = read_pack(token, id, row);
            packs.push(pack.ok_or(ShardStateError::Damaged { token, id, missing: false })?);
            true
        }
        LOOSE_OBJECT => loose_object::decode(token, &id, row).is_some(),
        INDEXED_STEP | OCCURRENCES if unseal(key, row).is_none() => {
            return Err(ShardStateError::Malformed { what: "the index of a history" });
        }
        _ => true,
    };
    if is_intact { Ok(()) } else { Err(ShardStateError::Damaged { token, id, missing: false }) }
}

/// `None` if the row is not the intact pack of the step `id`.
fn read_pack(token: Token, id: ObjectId, row: &[u8]) -> Option<IntactPack> {
    let (_, pack, located) = check_pack(token, row).ok().filter(|(step, ..)| *step == id)?;
    let step = pack.step().ok()?;
    let (time_unix_ms, actor_key) = (step.time().0, step.actor_key().to_owned());
    Some(IntactPack { time_unix_ms, token, id, actor_key, number: step.number(), located })
}

#[cfg(test)]
mod tests {
    use gritmesh_testkit::MemoryDisk;

    use super::*;
    use crate::keys::token_range;
    use crate::scenario::{ALL, Shard};
    use crate::{CutLimits, intact_pack, repair};

    /// Checks a whole table in pages. Returns what is damaged.
    fn check(tables: &MemoryDisk, limits: &ReadLimits) -> Vec<ShardStateError> {
        let (mut range, mut damaged) = (token_range(ALL.0, ALL.1), Vec::new());
        loop {
            let page = check_page(tables, disk_tables::OBJECT, &range.start..&range.end, limits).unwrap();
            damaged.extend(page.damaged);
            match page.next {
                Some(next) => range.start = next,
                None => return damaged,
            }
        }
    }

    #[test]
    fn intact_rows_pass_and_a_flipped_bit_is_found() {
        let mut shard = Shard::new();
        (0..60).for_each(|seed| shard.varied_step((seed % 5) as u8, seed));
        shard.cut(3, &CutLimits::PRODUCTION);
        let small = ReadLimits { rows_at_first: 1, portion_bytes: 300, ..ReadLimits::PRODUCTION };
        let tables = &*shard.replica.tables;
        for limits in [ReadLimits::PRODUCTION, small] {
            let damaged = check(tables, &limits);
            assert!(damaged.is_empty(), "{damaged:?}");
        }
        let mut forms = std::collections::BTreeSet::new();
        let rows = tables.rows().into_iter().filter(|((table, _), _)| *table == disk_tables::OBJECT);
        for ((table, key), mut row) in rows.filter(|(_, row)| row.len() != ID_BYTES) {
            let copy = tables.copy();
            let middle = row.len() / 2;
            row[middle] ^= 4;
            forms.insert(key.len());
            copy.alter(|rows| drop(rows.insert((table, key.clone()), row)));
            assert_eq!(check(&copy, &ReadLimits::PRODUCTION).len(), 1, "{key:02x?}");
        }
        assert!(forms.len() >= 3, "there are packs, loose objects and an index: {forms:?}");
    }

    #[test]
    fn the_copy_of_a_peer_repairs_a_loose_object_that_a_pack_also_has() {
        let mut shard = Shard::new();
        (1..6).for_each(|state| shard.step("account/alice", &[state; 3_000]));
        shard.cut(2, &CutLimits::PRODUCTION);
        let (tables, peer) = (&*shard.replica.tables, shard.replica.tables.copy());
        tables.alter(|rows| {
            let loose = rows.iter_mut().filter(|((_, key), _)| key.len() == TOKEN_BYTES + LOOSE_OBJECT);
            loose.for_each(|(_, row)| row[5] ^= 4);
        });
        let damaged = check(tables, &ReadLimits::PRODUCTION);
        assert!(!damaged.is_empty());
        for damage in damaged.iter().map(|error| error.damage().unwrap()) {
            let copy = intact_pack(&peer, damage.token, &damage.id).unwrap();
            tables.apply(&repair(tables, damage.token, &damage.id, &copy).unwrap());
        }
        assert!(check(tables, &ReadLimits::PRODUCTION).is_empty());
    }
}
