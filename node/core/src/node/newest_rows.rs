//! Reads the newest rows of a table, including changes that are not on the disk yet.
//!
//! **Problem.** The changes of committed log entries reach the disk up to half a second later. An operator
//! who pauses an actor and then lists the paused actors expects to find it.
//!
//! **Design.** [`NewestRows`] reads the disk, and applies the changes that the engines have not written yet.
//! The changes are collected before the disk is read. If one of them is written in between, it is applied
//! twice, which makes no difference.
//!
//! **Deliberately absent.** The states of actors are not read this way, because an actor is loaded only after its last
//! step is on the disk.

use std::collections::BTreeMap;
use std::ops::Range;

use gritmesh_runtime::{Change, DiskError, KeyValue, Reads, Table};

use super::Node;

/// The rows of one table on a disk, with later changes.
pub(super) struct NewestRows<'a> {
    disk: &'a dyn Reads,
    table: Table,
    /// Changes that may not be on the disk yet, in order.
    changes: Vec<Change>,
}

impl<'a> NewestRows<'a> {
    pub(super) fn of(node: &'a Node, table: Table) -> Self {
        let changes = node.machines.peek_engines(|engine| engine.unwritten(table)).flatten().collect();
        Self { disk: &*node.environment.disk, table, changes }
    }
}

impl Reads for NewestRows<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        let after = [key, &[0]].concat();
        let found = self.scan(table, key..&after, 1)?;
        Ok(found.into_iter().next().map(|(_, value)| value))
    }

    fn scan(&self, table: Table, range: Range<&[u8]>, limit: usize) -> Result<Vec<KeyValue>, DiskError> {
        if table != self.table || self.changes.is_empty() {
            return self.disk.scan(table, range, limit);
        }
        // More rows than `limit` are read, because the changes may delete some of them.
        let read = self.disk.scan(table, range.clone(), limit.saturating_add(self.changes.len()))?;
        let mut rows: BTreeMap<Vec<u8>, Vec<u8>> = read.into_iter().collect();
        for change in &self.changes {
            match change {
                Change::Put { key, value, .. } => {
                    if range.contains(&key.as_slice()) {
                        rows.insert(key.clone(), value.to_vec());
                    }
                }
                Change::Delete { key, .. } => {
                    rows.remove(key);
                }
                Change::DeleteRange { from, to, .. } => rows.retain(|key, _| key < from || key >= to),
            }
        }
        Ok(rows.into_iter().take(limit).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk_tables;

    /// A disk with the rows 1, 3, 5 and 7 in every table.
    struct OddRows;

    impl Reads for OddRows {
        fn get(&self, _: Table, _: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
            unreachable!("rows are read by `scan`")
        }

        fn scan(&self, _: Table, range: Range<&[u8]>, limit: usize) -> Result<Vec<KeyValue>, DiskError> {
            let rows = [1, 3, 5, 7].map(|key| (vec![key], vec![0])).into_iter();
            Ok(rows.filter(|(key, _)| range.contains(&key.as_slice())).take(limit).collect())
        }
    }

    fn newest(changes: &[Change]) -> NewestRows<'static> {
        NewestRows { disk: &OddRows, table: disk_tables::PAUSED, changes: changes.to_vec() }
    }

    fn keys(rows: &NewestRows<'_>, range: Range<u8>, limit: usize) -> Vec<u8> {
        let found = rows.scan(disk_tables::PAUSED, &[range.start][..]..&[range.end][..], limit).unwrap();
        found.into_iter().map(|(key, _)| key[0]).collect()
    }

    #[test]
    fn later_changes_apply_in_order() {
        let put = |key: u8| Change::put(disk_tables::PAUSED, [key], [9].as_slice());
        let delete = |key: u8| Change::delete(disk_tables::PAUSED, [key]);
        let rows = newest(&[put(2), put(4), delete(4), delete(3), put(3), delete(1), put(9)]);
        assert_eq!(keys(&rows, 0..9, 10), [2, 3, 5, 7]);
        assert_eq!(keys(&rows, 0..9, 3), [2, 3, 5], "a deleted row takes no place");
        assert_eq!(rows.get(disk_tables::PAUSED, &[3]).unwrap(), Some(vec![9]));
        assert_eq!(rows.get(disk_tables::PAUSED, &[4]).unwrap(), None);
        assert_eq!(rows.get(disk_tables::PAUSED, &[5]).unwrap(), Some(vec![0]));
    }

    #[test]
    fn a_deleted_range_hides_earlier_rows_and_no_later_ones() {
        let range = Change::DeleteRange { table: disk_tables::PAUSED, from: vec![3], to: vec![7] };
        let put = |key: u8| Change::put(disk_tables::PAUSED, [key], [9].as_slice());
        assert_eq!(keys(&newest(&[put(4), range, put(5)]), 0..9, 10), [1, 5, 7]);
    }

    #[test]
    fn other_tables_are_read_from_the_disk() {
        let rows = newest(&[Change::delete(disk_tables::PAUSED, [1])]);
        assert_eq!(rows.scan(disk_tables::HEAD, &[0][..]..&[9][..], 1).unwrap(), [(vec![1], vec![0])]);
    }
}
