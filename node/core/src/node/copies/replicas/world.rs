//! Compares the reported rest of a transfer with the rows that are still to be sent.

use gritmesh_runtime::{Change, Rng, Token};
use gritmesh_testkit::{Checked, MemoryDisk, pick, require};

use super::left;
use crate::disk_tables;

/// Only the rows of the shard count, from the next one on. Heads do not count, and only the end is 100 percent.
pub(in crate::node::copies) fn check_rest(rng: &mut Rng) -> Checked {
    let (disk, mut rows, tokens) = (MemoryDisk::read_only(), Vec::new(), (Token(2), Token(5)));
    for table in disk_tables::OF_ACTORS {
        for token in 0..8_u64 {
            let bytes = 9 + rng.below(200);
            let key = [&token.to_be_bytes()[..], &[1]].concat();
            disk.apply(&[Change::put(table, key, vec![0_u8; bytes as usize - 9])]);
            if table != disk_tables::HEAD && (2..=5).contains(&token) {
                rows.push(((table, Token(token)), bytes));
            }
        }
    }
    let all: u64 = rows.iter().map(|(_, bytes)| bytes).sum();
    for _ in 0..10 {
        let next = (pick(rng, &disk_tables::OF_ACTORS), Token(rng.below(6)));
        let rest: u64 = rows.iter().filter(|(place, _)| *place >= next).map(|(_, bytes)| bytes).sum();
        let (percent, bytes) = left(&disk, tokens, Some(next));
        require(bytes == rest && u64::from(percent) == (all - rest) * 100 / all, || {
            format!("at {next:?}, {rest} of {all} bytes are left, but {bytes} and {percent} % are reported")
        })?;
    }
    let ends = [None, Some((disk_tables::OBJECT, Token(2)))];
    let ends = ends.map(|unsent| left(&MemoryDisk::read_only(), tokens, unsent));
    require(ends == [(100, 0), (0, 0)], || format!("the end and the start of an empty transfer are {ends:?}"))
}
