//! Compares [`NewestRows`] with a disk that has written the same changes.

use gritmesh_runtime::{Change, Reads, Rng};
use gritmesh_testkit::{Checked, MemoryDisk, require};

use super::NewestRows;
use crate::disk_tables;

/// Each page has the same rows before and after the changes are written.
pub(crate) fn check_newest_rows(rng: &mut Rng) -> Checked {
    let (table, disk) = (disk_tables::OUTBOX, MemoryDisk::default());
    for key in 0..30_u8 {
        disk.apply(&[Change::put(table, [key], [0_u8].as_slice())]);
    }
    let (written, mut newest) = (disk.copy(), NewestRows { disk: &disk, table, changes: Vec::new() });
    for _ in 0..6 {
        let key = rng.below(35) as u8;
        let change = match rng.below(4) {
            0 => Change::put(table, [key], [1_u8].as_slice()),
            1 => Change::delete(table, [key]),
            _ => Change::DeleteRange { table, from: vec![key], to: vec![key + rng.below(15) as u8] },
        };
        written.apply(std::slice::from_ref(&change));
        newest.changes.push(change);
        for first in 0..30_u8 {
            for read in [table, disk_tables::HEAD] {
                require(newest.get(read, &[first]).ok() == written.get(read, &[first]).ok(), || {
                    format!("row {first} is wrong after {:?}", newest.changes)
                })?;
            }
            let (from, to, limit) = ([first], [first + rng.below(30) as u8], 1 + rng.below(5) as usize);
            let page = |reads: &dyn Reads| {
                reads.scan(table, from.as_slice()..to.as_slice(), limit).map_err(|error| error.to_string())
            };
            let (found, expected) = (page(&newest)?, page(&written)?);
            require(found == expected, || {
                format!("a page has {found:?} instead of {expected:?} after {:?}", newest.changes)
            })?;
        }
    }
    Ok(())
}
