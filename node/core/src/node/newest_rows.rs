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

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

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

    /// Reads the disk around the deleted ranges, because each of them may hide any number of rows.
    fn scan_around_deleted(&self, range: Range<&[u8]>, limit: usize) -> Result<Vec<KeyValue>, DiskError> {
        // The empty range ends the last part that is read.
        let mut deleted = vec![(range.end, range.end)];
        for change in &self.changes {
            if let Change::DeleteRange { from, to, .. } = change {
                deleted.push((from.as_slice(), to.as_slice()));
            }
        }
        deleted.sort_unstable();
        let (mut rows, mut start) = (Vec::new(), range.start);
        for (from, to) in deleted {
            let end = from.min(range.end);
            if start < end && rows.len() < limit {
                rows.extend(self.disk.scan(self.table, start..end, limit - rows.len())?);
            }
            start = start.max(end).max(to);
        }
        Ok(rows)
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
        let read = self.scan_around_deleted(range.clone(), limit.saturating_add(self.changes.len()))?;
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
