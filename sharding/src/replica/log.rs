//! The in-memory part of the log, as the raft library reads it.
//!
//! It contains durable entries and entries whose writes are in flight, because the library reads both. For
//! the log on disk, see [`record`](super::record).

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};

use raft::prelude::{ConfState, Entry, EntryType, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Result, Storage, StorageError};

use super::member::ReplicaId;
use super::message::snapshot;
use super::progress::SnapshotMeta;

/// Memory that an entry takes in addition to its content, in bytes.
const ENTRY_OVERHEAD: usize = 96;

/// The entries after the truncated ones, and the state that the `raft` library reads when it starts.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// Index and term of the last truncated entry.
    base: (u64, u64),
    entries: VecDeque<Entry>,
    bytes: usize,
    hard: HardState,
    voters: ConfState,
    /// The snapshot that can be offered to followers whose entries were truncated.
    offered: Option<SnapshotMeta>,
    /// Followers that need a snapshot while none can be offered.
    wanted: RefCell<BTreeSet<ReplicaId>>,
}

fn size(entry: &Entry) -> usize {
    entry.data.len() + entry.context.len() + ENTRY_OVERHEAD
}

impl Log {
    pub(super) fn new(base: (u64, u64), entries: Vec<Entry>, hard: HardState, voters: ConfState) -> Self {
        let bytes = entries.iter().map(size).sum();
        Self { base, entries: entries.into(), bytes, hard, voters, ..Self::default() }
    }

    /// Index and term of the last truncated entry.
    pub(super) fn base(&self) -> (u64, u64) {
        self.base
    }

    pub(super) fn last(&self) -> u64 {
        self.base.0 + self.entries.len() as u64
    }

    /// The commands of the entries, each with its index.
    pub(super) fn commands(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let is_command = |it: &&Entry| it.get_entry_type() == EntryType::EntryNormal && !it.data.is_empty();
        self.entries.iter().filter(is_command).map(|entry| (entry.index, &entry.data[..]))
    }

    /// Appends entries and replaces existing entries at the same indexes.
    pub(super) fn append(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first().map(|entry| entry.index) else { return };
        assert!(
            self.base.0 < first && first <= self.last() + 1,
            "the new entries continue the log without a gap"
        );
        while self.last() >= first {
            self.bytes -= self.entries.pop_back().map_or(0, |entry| size(&entry));
        }
        self.bytes += entries.iter().map(size).sum::<usize>();
        self.entries.extend(entries);
    }

    /// Removes all entries. The log then continues after this entry.
    pub(super) fn reset(&mut self, index: u64, term: u64) {
        (self.base, self.bytes) = ((index, term), 0);
        self.entries.clear();
    }

    /// The index up to which the log must be truncated so that it meets `entries_max` and `bytes_max`.
    /// Entries after `index` are never truncated.
    pub(super) fn truncation_for(&self, index: u64, entries_max: usize, bytes_max: usize) -> u64 {
        let (mut bytes, mut cut) = (self.bytes, self.base.0);
        for entry in &self.entries {
            if entry.index > index || (index - cut <= entries_max as u64 && bytes <= bytes_max) {
                break;
            }
            bytes -= size(entry);
            cut = entry.index;
        }
        cut
    }

    /// Whether the entries up to and including `index` take more than this many bytes.
    pub(super) fn exceeds(&self, index: u64, bytes: usize) -> bool {
        let entries = self.entries.iter().take_while(|entry| entry.index <= index);
        self.bytes > bytes && entries.map(size).sum::<usize>() > bytes
    }

    /// Truncates the log up to and including this entry.
    pub(super) fn truncate(&mut self, index: u64) {
        while self.base.0 < index {
            let entry = self.entries.pop_front().expect("the log contains all entries up to the applied one");
            self.bytes -= size(&entry);
            self.base = (entry.index, entry.term);
        }
    }

    pub(super) fn offer(&mut self, meta: Option<SnapshotMeta>) {
        self.offered = meta;
    }

    pub(super) fn offered(&self) -> Option<&SnapshotMeta> {
        self.offered.as_ref()
    }

    pub(super) fn take_wanted(&mut self) -> BTreeSet<ReplicaId> {
        std::mem::take(self.wanted.get_mut())
    }

    pub(super) fn wants(&self) -> bool {
        !self.wanted.borrow().is_empty()
    }
}

impl Storage for Log {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(RaftState::new(self.hard.clone(), self.voters.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low <= self.base.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        if high > self.last() + 1 {
            return Err(Error::Store(StorageError::Unavailable));
        }
        let (from, to) = ((low - self.base.0 - 1) as usize, (high - self.base.0 - 1) as usize);
        let limit = max_size.into().map_or(usize::MAX, |max| usize::try_from(max).unwrap_or(usize::MAX));
        let mut bytes: usize = 0;
        let fits = |entry: &&Entry| {
            let first = bytes == 0;
            bytes = bytes.saturating_add(size(entry));
            first || bytes <= limit
        };
        Ok(self.entries.range(from..to).take_while(fits).cloned().collect())
    }

    fn term(&self, index: u64) -> Result<u64> {
        if index == self.base.0 {
            return Ok(self.base.1);
        }
        if index < self.base.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        let entry = self.entries.get((index - self.base.0 - 1) as usize);
        entry.map(|entry| entry.term).ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.base.0 + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> Result<Snapshot> {
        let to = ReplicaId(to);
        match &self.offered {
            // The snapshot must contain the follower in its configuration, or the follower would ignore it.
            // And the log must continue where the snapshot ends.
            Some(SnapshotMeta { index, term, config })
                if *index >= self.base.0.max(request_index) && config.member(to).is_some() =>
            {
                Ok(snapshot(*index, *term, config))
            }
            _ => {
                self.wanted.borrow_mut().insert(to);
                Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log with the entries 1 to 10, which take 1000 bytes each.
    fn ten_entries() -> Log {
        let entry =
            |index| Entry { index, term: 1, data: vec![0; 1000 - ENTRY_OVERHEAD], ..Entry::default() };
        Log::new((0, 0), (1..=10).map(entry).collect(), HardState::default(), ConfState::default())
    }

    #[test]
    fn a_log_keeps_as_many_entries_as_fit_into_its_bytes() {
        let mut log = ten_entries();
        assert_eq!(log.truncation_for(10, 100, 3000), 7);
        log.truncate(5);
        assert_eq!(log.truncation_for(10, 100, 3000), 7, "truncated entries no longer count");
    }

    #[test]
    fn truncated_entries_cannot_be_read() {
        let mut log = ten_entries();
        log.truncate(5);
        let count = |low| log.entries(low, 11, None, GetEntriesContext::empty(false)).map(|it| it.len());
        assert_eq!(count(5), Err(Error::Store(StorageError::Compacted)));
        assert_eq!(count(6), Ok(5));
    }
}
