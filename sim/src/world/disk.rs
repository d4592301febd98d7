//! The disk of one computer. It outlives the processes. Only synced data is certain to survive a crash.
//!
//! Batches complete in order after a random latency. A killed process loses data as in a power failure: a prefix
//! of the unsynced batches survives, whether completed or in flight, and the rest is lost. A later batch never
//! survives without the earlier ones, and a batch is never torn, as [`gritmesh_runtime::Disk`] promises. A failed
//! batch may have reached the disk anyway, as after a failed sync, unless the disk was full.
//!
//! A write can flip one bit of a record in the tables `Object`, `Piece`, `Log` and `Replica`. The bit stays flipped.
//! Reads of an object or a piece return the damaged bytes, and the reader must detect the damage by the hash. Reads of
//! other damaged records fail, because the database detects them by its checksums. Data can also rot later.
//!
//! Deliberately absent: read latency. Reads are synchronous, and virtual time does not advance while code runs.

mod contents;
mod restorable;
mod rot;
mod space;
pub(super) mod state;
mod tables;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_core::disk_tables;
use gritmesh_runtime::{
    Batch, Change, Disk, DiskError, DiskSpace, Instant, KeyValue, OnPersisted, Reads, Snapshot, Table,
};

use self::state::{Outcome, Write, io_error};
use self::tables::{Damaged, Flip, Records, corrupt};
use super::node::NodeIndex;
use super::queue::Event;
use super::state::{Action, Handle, State};
use crate::options::DiskFaults;
use crate::trace::{Kind, digest};

/// Maximum number of batches that wait for the disk, the same as for a real disk.
const BATCHES_WAITING_MAX: usize = 1024;

/// Batches without a sync are this many times faster.
const UNSYNCED_SPEEDUP: u32 = 8;

impl State {
    /// Handles the death of the process: a prefix of the unsynced batches survives. Returns the completion
    /// callbacks, which the caller must drop without calling them.
    #[must_use]
    pub(crate) fn crash_disk(&mut self, node: NodeIndex) -> Vec<OnPersisted> {
        let disk = &mut self.host_mut(node).disk;
        disk.last_due = Instant::ZERO;
        let writes = std::mem::take(&mut disk.writes);
        let completed = disk.tables.unsynced() as u64;
        let all = completed + writes.len() as u64;
        let kept = self.disk_rng.below(all + 1);
        if all > 0 {
            self.record(Kind::WritesAtCrash, Some(node), None, [kept, all - kept]);
        }
        let disk = &mut self.host_mut(node).disk;
        let mut abandoned = Vec::with_capacity(writes.len());
        for (at, write) in (completed..).zip(writes) {
            if at < kept && write.reaches_the_disk() {
                disk.tables.write(Arc::unwrap_or_clone(write.batch).changes, &write.flips);
            }
            abandoned.push(write.done);
        }
        disk.tables.crash(if kept < completed { kept as usize } else { usize::MAX });
        abandoned
    }

    /// Completes the oldest batch in the queue, successfully or with an error.
    pub(crate) fn finish_write(&mut self, node: NodeIndex) -> Action {
        let disk = &mut self.host_mut(node).disk;
        let Some(write) = disk.writes.pop_front() else { return Action::Internal };
        let flips = write.reaches_the_disk().then(|| flipped_keys(&write));
        let syncs = write.outcome == Outcome::Done && write.batch.sync;
        let shards = restorable::shards_of(&write.batch.changes);
        if write.reaches_the_disk() {
            disk.tables.write(Arc::unwrap_or_clone(write.batch).changes, &write.flips);
        }
        if syncs {
            disk.tables.sync();
        }
        restorable::check(self, node, shards);
        for (table, key) in flips.into_iter().flatten() {
            self.record(Kind::BitFlipped, Some(node), None, [u64::from(table.number()), key]);
        }
        self.record(Kind::WriteDone, Some(node), None, [write.outcome.number(), 0]);
        Action::Persisted { node, done: write.done, result: write.outcome.result() }
    }

    fn draw_outcome(&mut self, node: NodeIndex, batch: &Batch) -> Outcome {
        let disk = &self.host(node).disk;
        let faults = disk.faults;
        if disk.writes.len() >= BATCHES_WAITING_MAX {
            Outcome::Refused
        } else if !disk.fits(batch) {
            Outcome::Full
        } else if faults.write_error > 0.0 && self.disk_rng.chance(faults.write_error) {
            if self.disk_rng.chance(0.5) { Outcome::FailsButDone } else { Outcome::Fails }
        } else {
            Outcome::Done
        }
    }

    fn draw_write_latency(&mut self, faults: DiskFaults, sync: bool) -> Duration {
        let span = faults.latency_micros_max.saturating_sub(faults.latency_micros_min);
        let mut micros = u64::from(faults.latency_micros_min) + self.disk_rng.below(u64::from(span) + 1);
        if !sync {
            return Duration::from_micros(micros) / UNSYNCED_SPEEDUP;
        }
        if faults.slow > 0.0 && self.disk_rng.chance(faults.slow) {
            micros += self.disk_rng.below(u64::from(faults.slow_micros_max) + 1);
        }
        Duration::from_micros(micros)
    }

    fn draw_flips(&mut self, faults: DiskFaults, batch: &Batch) -> Vec<Flip> {
        if faults.flipped_bits <= 0.0 {
            return Vec::new();
        }
        let mut flips = Vec::new();
        for (change, value) in batch.changes.iter().enumerate() {
            let Change::Put { table, value, .. } = value else { continue };
            if !matches!(
                *table,
                disk_tables::OBJECT | disk_tables::PIECE | disk_tables::LOG | disk_tables::REPLICA
            ) {
                continue;
            }
            if !value.is_empty() && self.disk_rng.chance(faults.flipped_bits) {
                flips.push(Flip { change, bit: self.disk_rng.below(value.len() as u64 * 8) });
            }
        }
        flips
    }

    /// Decides at random whether the read fails. If not, returns the current records.
    fn read_disk(&mut self, node: NodeIndex) -> Result<&Arc<Records>, DiskError> {
        let fails = self.host(node).disk.faults.read_error;
        if fails > 0.0 && self.disk_rng.chance(fails) {
            return Err(io_error("reading"));
        }
        Ok(self.host(node).disk.tables.now())
    }
}

/// The tables and key digests of the records whose values get a flipped bit.
fn flipped_keys(write: &Write) -> Vec<(Table, u64)> {
    let of_flip = |flip: &Flip| match write.batch.changes.get(flip.change) {
        Some(Change::Put { table, key, .. }) => Some((*table, digest(key))),
        _ => None,
    };
    write.flips.iter().filter_map(of_flip).collect()
}

fn summary(batch: &Batch) -> u64 {
    batch.changes.iter().fold(u64::from(batch.sync), |sum, change| {
        let (table, key, rest) = match change {
            Change::Put { table, key, value } => (table, key, digest(value)),
            Change::Delete { table, key } => (table, key, u64::MAX),
            Change::DeleteRange { table, from, to } => (table, from, !digest(to)),
        };
        sum.rotate_left(7) ^ digest(key).rotate_left(u32::from(table.number())) ^ rest
    })
}

impl Handle {
    /// Reads for a process, either from the current state of the disk or from a snapshot that the process holds.
    fn read<T>(
        &self,
        fixed: Option<&Arc<Records>>,
        read: impl FnOnce(&Records) -> Result<T, Damaged>,
    ) -> Result<T, DiskError> {
        let mut state = self.lock();
        if !state.is_current(self.process) {
            return Err(DiskError::Closed);
        }
        let now = state.read_disk(self.process.node)?;
        read(fixed.unwrap_or(now)).map_err(|damaged| {
            match state.host(self.process.node).disk.has_bad_sectors {
                true => io_error("reading"),
                false => corrupt(damaged),
            }
        })
    }
}

impl Reads for Handle {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.read(None, |records| records.get(table, key))
    }

    fn scan(&self, table: Table, range: Range<&[u8]>, limit: usize) -> Result<Vec<KeyValue>, DiskError> {
        self.read(None, |records| records.scan(table, range, limit))
    }
}

/// A snapshot of the disk, readable while the process lives.
struct Fixed {
    handle: Handle,
    records: Arc<Records>,
    /// Counts the open snapshots of the process.
    _count: Arc<()>,
}

impl Reads for Fixed {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.handle.read(Some(&self.records), |records| records.get(table, key))
    }

    fn scan(&self, table: Table, range: Range<&[u8]>, limit: usize) -> Result<Vec<KeyValue>, DiskError> {
        self.handle.read(Some(&self.records), |records| records.scan(table, range, limit))
    }
}

impl Disk for Handle {
    fn write(&self, batch: Arc<Batch>, done: OnPersisted) {
        let mut state = self.lock();
        let node = self.process.node;
        if !state.is_current(self.process) {
            // A dead process receives no completion. The callback `done` is dropped outside of the lock.
            drop(state);
            return drop((batch, done));
        }
        let numbers = [batch.changes.len() as u64, summary(&batch)];
        state.record(Kind::Written, Some(node), None, numbers);
        restorable::check_sync(&mut state, node, &batch);
        let outcome = state.draw_outcome(node, &batch);
        let faults = state.host(node).disk.faults;
        let latency = state.draw_write_latency(faults, batch.sync);
        let flips = state.draw_flips(faults, &batch);
        let earliest = state.now + latency;
        let disk = &mut state.host_mut(node).disk;
        // Batches complete in order: a fast one waits for a slow one before it.
        let due = earliest.max(disk.last_due);
        disk.last_due = due;
        let batch = if outcome == Outcome::Refused { Arc::default() } else { batch };
        disk.writes.push_back(Write { batch, flips, done, outcome });
        state.queue.push(due, Event::DiskDone { process: self.process });
    }

    fn has_room(&self) -> bool {
        let state = self.lock();
        !state.is_current(self.process) || state.host(self.process.node).disk.has_room()
    }

    fn space(&self) -> Option<DiskSpace> {
        let state = self.lock();
        state.host(self.process.node).disk.space.filter(|_| state.is_current(self.process))
    }

    fn range_bytes(&self, table: Table, range: Range<&[u8]>) -> Result<u64, DiskError> {
        let state = self.lock();
        match state.is_current(self.process) {
            true => Ok(state.host(self.process.node).disk.tables.now().range_bytes(table, range)),
            false => Err(DiskError::Closed),
        }
    }

    fn snapshot(&self) -> Result<Snapshot, DiskError> {
        let state = self.lock();
        if !state.is_current(self.process) {
            return Err(DiskError::Closed);
        }
        let host = state.host(self.process.node);
        let (records, count) = (Arc::clone(host.disk.tables.now()), Arc::clone(&host.resources.snapshots));
        Ok(Arc::new(Fixed { handle: self.clone(), records, _count: count }))
    }
}
