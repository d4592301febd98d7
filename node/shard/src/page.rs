//! Reads tables in pages, which are small enough that a read never blocks the caller for long.

use std::ops::Range;

use gritmesh_runtime::{DiskError, KeyValue, Reads, Table, limits};

limits! {
    /// Limits of one page of a table.
    pub struct ReadLimits in "read" {
        /// Number of rows in the first read of a page. Each further read requests twice as many, up to a
        /// maximum.
        rows_at_first: usize = 8, small ["1", "2"];
        /// A page ends once it has this many bytes. A disk reads that much in a fraction of a millisecond.
        portion_bytes: usize = 256 * 1024, small ["1", "300"];
        /// Maximum number of outbox rows in one read, when the sender-receiver pairs are listed. If every row
        /// of a read belongs to a different pair, the next read requests twice as many rows, up to this limit.
        pairs_at_once: usize = 256, small ["1", "2"];
        /// Maximum number of heads or reminders that are scanned for one page of a list, including those that do not
        /// match. This takes some milliseconds.
        scanned_rows: usize = 10_000, small ["50"];
    }
}

/// Maximum number of rows in one read. The limit is low, because each row may be as large as a mebibyte, even
/// if all earlier rows were small.
const ROWS_AT_ONCE_MAX: usize = 64;

/// Reads the first rows of a range, at most `limit`. Returns the key to continue from, or `None` at the end.
pub(crate) fn read_page(
    reads: &dyn Reads,
    table: Table,
    range: Range<&[u8]>,
    limit: usize,
    limits: &ReadLimits,
) -> Result<(Vec<KeyValue>, Option<Vec<u8>>), DiskError> {
    let mut from = range.start.to_vec();
    let (mut at_once, mut bytes, mut found) = (limits.rows_at_first, 0, Vec::new());
    loop {
        let wanted = at_once.min(limit - found.len());
        let rows = reads.scan(table, &from[..]..range.end, wanted)?;
        let next = rows.last().filter(|_| rows.len() == wanted).map(|(key, _)| key_after(key));
        bytes += bytes_of(&rows);
        found.extend(rows);
        match next {
            Some(next) if found.len() < limit && bytes < limits.portion_bytes => from = next,
            next => return Ok((found, next)),
        }
        at_once = (2 * at_once).min(ROWS_AT_ONCE_MAX);
    }
}

/// The total size of keys and values.
pub(crate) fn bytes_of(rows: &[KeyValue]) -> usize {
    rows.iter().map(|(key, value)| key.len() + value.len()).sum()
}

/// Returns the smallest key that sorts after `key`: the key and a zero byte.
fn key_after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
