//! Lists the claims of a node page by page, and skips those that the disk cannot read.
//!
//! The disk does not say where an unreadable block ends. To find the end, this module tries reads at increasing
//! *positions*. A position is the first four bytes of the id of a piece.

use gritmesh_runtime::{DiskError, Reads};

use super::rows::claims_after;
use crate::disk_tables;

/// A page of consecutive claims.
pub(crate) struct ClaimPage {
    /// The keys of the claims. Empty only at the end of all claims.
    pub(crate) keys: Vec<Vec<u8>>,
    /// Whether unreadable claims were skipped before these.
    pub(crate) has_skipped: bool,
}

/// Reads at most `limit` claims after a key. Skips unreadable claims, and fails only if nothing after them is readable.
pub(crate) fn claim_page(
    disk: &dyn Reads,
    after: Option<&[u8]>,
    limit: usize,
) -> Result<ClaimPage, DiskError> {
    let range = claims_after(after);
    let read = |from: &[u8], limit: usize| -> Result<Vec<Vec<u8>>, DiskError> {
        let rows = disk.scan(disk_tables::PIECE, from..&range.end[..], limit.max(1))?;
        Ok(rows.into_iter().map(|(key, _)| key).collect())
    };
    // One unreadable claim fails the whole page, although the claims before it are intact. So after a failure, try to
    // read only the first claim of the page.
    let error = match read(&range.start, limit).or_else(|_| read(&range.start, 1)) {
        Ok(keys) => return Ok(ClaimPage { keys, has_skipped: false }),
        Err(error) => error,
    };
    let failed = range.start[1..].first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes));
    let read_at = |position: u32| read(&[&range.start[..1], &position.to_be_bytes()[..]].concat(), 1).ok();
    let Some(keys) = next_readable(failed, read_at) else { return Err(error) };
    tracing::warn!(%error, "some pieces of large objects cannot be listed, and are skipped");
    Ok(ClaimPage { keys, has_skipped: true })
}

/// Finds the end of the damage that follows the position `failed`, and returns what `read_at` reads there. This is an
/// exponential search, because a binary search alone could find the end of some later damage.
fn next_readable<T>(mut failed: u32, read_at: impl Fn(u32) -> Option<T>) -> Option<T> {
    let mut step = 1_u32;
    let (mut readable, mut found) = loop {
        if failed == u32::MAX {
            return None;
        }
        let position = failed.saturating_add(step);
        match read_at(position) {
            Some(found) => break (position, found),
            None => (failed, step) = (position, step.saturating_mul(2)),
        }
    };
    while readable - failed > 1 {
        let middle = failed.midpoint(readable);
        match read_at(middle) {
            Some(earlier) => (readable, found) = (middle, earlier),
            None => failed = middle,
        }
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::Change;
    use gritmesh_testkit::MemoryDisk;

    use super::*;

    #[test]
    fn only_the_damaged_claims_are_skipped() {
        let disk = MemoryDisk::default();
        for id in 0..=u8::MAX {
            disk.apply(&[Change::put(disk_tables::PIECE, [1, id, 7, 7, 7, 7], [0_u8; 0])]);
        }
        let is_damaged = |id: u8| matches!(id, 0 | 40..=60 | 128 | 255);
        disk.damage(|_, key| is_damaged(key[1]));
        let (mut listed, mut skips) = (Vec::<Vec<u8>>::new(), 0);
        loop {
            let page = claim_page(&disk, listed.last().map(Vec::as_slice), 16).unwrap();
            skips += usize::from(page.has_skipped);
            if page.keys.is_empty() {
                break;
            }
            listed.extend(page.keys);
        }
        assert!(listed.iter().map(|key| key[1]).eq((0..=u8::MAX).filter(|id| !is_damaged(*id))));
        assert_eq!(skips, 4);
        disk.break_reading();
        assert!(claim_page(&disk, None, 16).is_err());
    }
}
