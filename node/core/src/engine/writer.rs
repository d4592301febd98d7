//! Writes the records of an engine's shards: one batch is in flight while the next one fills.
//!
//! A batch is written as soon as the disk is free, if it must be synced or if a part of the engine waits for
//! it. Changes that the log can repeat after a crash are written less often, see
//! [`write_behind`](super::write_behind).

#[cfg(any(test, feature = "worlds"))]
mod audit;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::{Batch, Change, DiskError, Instant, ShardId, Table};
use gritmesh_sharding::{Progress, ReplicaId};

use super::effect::Persist;
use super::write_behind::WriteBehind;
use crate::limits::EngineLimits;

/// The batch in flight and the next one.
pub(crate) struct Writer {
    /// The index of the engine that owns the batches.
    engine: u8,
    next: Pending,
    behind: WriteBehind,
    writing: Option<Writing>,
    /// The last number assigned to a write.
    number: u64,
    /// Shards with commands to propose when the disk is free.
    proposing: BTreeSet<ShardId>,
    /// Set once this engine has created all its shards of a new cluster. The engine then reports the end of the
    /// founding when the next batch is on disk.
    founding: bool,
    /// Whether all writes have stopped, because the state in memory may be wrong.
    halted: bool,
    limits: EngineLimits,
}

/// The changes of many shards for one batch, and the notifications that follow when they are on the disk.
#[derive(Default)]
struct Pending {
    batch: Batch,
    /// Whether a part of the engine waits for the batch, even if it does not have to be synced.
    urgent: bool,
    /// Shards that the batch deletes.
    deleted: Vec<ShardId>,
    /// Shards from which the batch removes unreachable packs.
    without_packs: Vec<ShardId>,
    durable: Durable,
}

/// The notifications that shards get when a batch is on the disk.
#[derive(Default)]
pub(super) struct Durable {
    /// For each replica, the numbers of the [`Progress`] values whose changes are on the disk.
    pub(super) numbers: Vec<(ShardId, u64)>,
    /// For each shard, the last log entry whose effect on the state is on the disk.
    pub(super) applied: BTreeMap<ShardId, u64>,
    /// Shards whose snapshot from the leader is on the disk.
    pub(super) installed: Vec<ShardId>,
    /// Damaged replicas whose promise never to vote or acknowledge again is on the disk.
    pub(super) promises: Vec<(ShardId, ReplicaId)>,
    /// Whether the shards of a new cluster are on the disk.
    pub(super) founded: bool,
}

/// The result of a write.
pub(super) enum Completed {
    Durable(Durable),
    /// The batch is retried after a pause.
    Postponed,
    /// The disk has just become full. The batch is retried after a pause.
    Full,
    Failed(DiskError),
}

struct Writing {
    number: u64,
    batch: Arc<Batch>,
    /// The notifications that follow when the batch is on the disk.
    pending: Pending,
    /// Whether the disk was full at the last attempt.
    full: bool,
    /// When to retry; none while a write is running.
    retry_at: Option<Instant>,
}

/// A position in the next batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchMark {
    changes: usize,
    numbers: usize,
}

impl Writer {
    /// Creates a writer that delays the table changes of committed entries by `tables_pause`.
    pub(super) fn new(engine: u8, tables_pause: Duration, limits: EngineLimits) -> Self {
        Self {
            engine,
            next: Pending::default(),
            behind: WriteBehind::new(tables_pause, limits.lazy_keys),
            writing: None,
            number: 0,
            proposing: BTreeSet::new(),
            founding: false,
            halted: false,
            limits,
        }
    }

    /// Adds the log records of a replica to the next batch.
    pub(crate) fn progress(&mut self, now: Instant, shard: ShardId, progress: &mut Progress) {
        let next = &mut self.next;
        next.batch.sync |= progress.sync;
        next.durable.numbers.extend(progress.number.map(|number| (shard, number)));
        if !progress.changes.is_empty() {
            next.batch.changes.append(&mut progress.changes);
            self.behind.start_delay(now);
        }
        if let Some(record) = progress.applied.take() {
            self.behind.record(now, record);
        }
        if progress.config.is_some() {
            // The replica's new configuration goes into the next batch. The tables on the disk must not be older than
            // the configuration, so write-behind is flushed too.
            self.behind.flush_soon();
        }
    }

    /// Marks the current end of the next batch for [`Self::roll_back`].
    pub(crate) const fn mark(&self) -> BatchMark {
        BatchMark { changes: self.next.batch.changes.len(), numbers: self.next.durable.numbers.len() }
    }

    /// Removes the log records that were added since [`Self::mark`] returned this position. It leaves the
    /// changes in write-behind, which [`Self::replace`] drops.
    pub(crate) fn roll_back(&mut self, mark: BatchMark) {
        self.next.batch.changes.truncate(mark.changes);
        self.next.durable.numbers.truncate(mark.numbers);
    }

    /// Adds changes that the log repeats after a crash.
    pub(crate) fn write_behind(&mut self, shard: ShardId, changes: Vec<Change>) {
        self.behind.add(shard, changes);
    }

    /// Like [`Self::write_behind`], but also starts the delay, so the change is written even if no log entry follows.
    pub(crate) fn write_soon(&mut self, now: Instant, shard: ShardId, change: Option<Change>) {
        if let Some(change) = change {
            self.behind.add(shard, vec![change]);
            self.behind.start_delay(now);
        }
    }

    /// Records that the changes in write-behind now include those of the shard's log entries up to `to`.
    pub(crate) fn note_applied(&mut self, shard: ShardId, to: u64) {
        self.behind.note_applied(shard, to);
    }

    /// Writes the changes in write-behind as soon as possible, because a part of the engine waits for them.
    pub(crate) const fn flush_soon(&mut self) {
        self.behind.flush_soon();
    }

    /// Adds changes that are written as soon as the disk is free.
    pub(crate) fn changes(&mut self, changes: impl IntoIterator<Item = Change>) {
        self.next.batch.changes.extend(changes);
        self.next.urgent = true;
    }

    /// Records that the next batch contains a shard's snapshot from its leader.
    pub(crate) fn install(&mut self, shard: ShardId) {
        self.next.durable.installed.push(shard);
        self.behind.flush_soon();
    }

    /// Drops the delayed changes of a shard whose state is replaced.
    pub(crate) fn replace(&mut self, shard: ShardId) {
        self.behind.forget(shard);
    }

    /// Drops the delayed changes of a shard whose rows the next batch deletes, and marks that batch to be synced. No
    /// later write may come to sync it, and a crash would then bring the replica back with an old configuration. If the
    /// nodes of that configuration are gone, the replica would never learn that it was removed.
    pub(super) fn delete_shard(&mut self, shard: ShardId) {
        self.behind.forget(shard);
        self.next.batch.sync = true;
        self.next.deleted.push(shard);
    }

    /// Whether the deletion of a shard is not on the disk yet. Meanwhile, no new replica may start, because
    /// it would read the old rows and get the write notifications of the removed replica.
    pub(super) fn is_deleting(&self, shard: ShardId) -> bool {
        let writing = self.writing.as_ref().map(|writing| &writing.pending);
        writing.into_iter().chain([&self.next]).any(|pending| pending.deleted.contains(&shard))
    }

    /// Adds changes that remove unreachable packs of a shard. They are synced, so that no crash can repeat them after a
    /// transfer has written the packs again.
    pub(super) fn remove_packs(&mut self, shard: ShardId, changes: Vec<Change>) {
        self.next.batch.changes.extend(changes);
        self.next.batch.sync = true;
        self.next.without_packs.push(shard);
    }

    /// Whether a removal of a shard's packs is not on the disk yet.
    pub(super) fn is_removing_packs(&self, shard: ShardId) -> bool {
        let writing = self.writing.as_ref().map(|writing| &writing.pending);
        writing.into_iter().chain([&self.next]).any(|pending| pending.without_packs.contains(&shard))
    }

    /// Writes the promise that a damaged replica never votes or acknowledges again. Other replicas rely on
    /// the promise, so the write is synced.
    pub(super) fn promise(&mut self, shard: ShardId, replica: ReplicaId, change: Change) {
        self.next.batch.changes.push(change);
        self.next.batch.sync = true;
        self.next.durable.promises.push((shard, replica));
    }

    /// Records that this engine has created all its shards of a new cluster. The engine reports the end of the founding
    /// when the next batch is on disk.
    pub(super) const fn mark_founding(&mut self) {
        self.founding = true;
    }

    /// Remembers that a shard has commands to propose as soon as the disk is free.
    pub(crate) fn propose_when_free(&mut self, shard: ShardId) {
        self.proposing.insert(shard);
    }

    pub(super) fn take_proposing(&mut self) -> BTreeSet<ShardId> {
        std::mem::take(&mut self.proposing)
    }

    /// Returns a shard that has log records both in the write that has just ended and in the next write. The engine
    /// reports this case to the simulator as a mark. To keep the check cheap, it compares only the last record of the
    /// ended write with the first record of the next write.
    pub(super) fn split(&self, written: &Durable) -> Option<ShardId> {
        let (last, _) = written.numbers.last()?;
        self.next.durable.numbers.first().map(|(first, _)| *first).filter(|first| first == last)
    }

    pub(crate) const fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.writing.as_ref().is_some_and(|writing| writing.full)
    }

    /// Stops all writes.
    pub(super) const fn halt(&mut self) {
        self.halted = true;
    }

    pub(super) const fn is_halted(&self) -> bool {
        self.halted
    }

    /// Discards everything and stops all writes.
    pub(super) fn stop(&mut self) {
        *self = Self { halted: true, ..Self::new(self.engine, Duration::ZERO, self.limits) };
    }

    /// The changes of one table that may not be on the disk yet, in the order in which they are written.
    pub(super) fn unwritten(&self, table: Table) -> Vec<Change> {
        let in_flight = self.writing.iter().flat_map(|writing| &writing.batch.changes);
        let changes = in_flight.chain(&self.next.batch.changes).filter(|change| change.table() == table);
        changes.cloned().chain(self.behind.of_table(table)).collect()
    }

    /// Starts to write the next batch if the disk is free and the batch is due.
    pub(super) fn begin(&mut self, now: Instant) -> Option<Persist> {
        if self.writing.is_some() || self.halted {
            return None;
        }
        let (batch, pending) = self.take(now)?;
        let batch = Arc::new(batch);
        let (engine, number) = (self.engine, self.next_number());
        let write = Persist::Write { engine, number, batch: Arc::clone(&batch) };
        self.writing = Some(Writing { number, batch, pending, full: false, retry_at: None });
        Some(write)
    }

    /// Returns a new number for a write. The result of the write will contain it.
    pub(super) const fn next_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    /// Whether a batch with this number is in flight.
    pub(super) fn awaits(&self, number: u64) -> bool {
        self.writing.as_ref().is_some_and(|writing| writing.number == number)
    }

    /// Takes the next batch if it is due.
    fn take(&mut self, now: Instant) -> Option<(Batch, Pending)> {
        let Pending { batch, urgent, durable, .. } = &self.next;
        let needed = batch.sync
            || *urgent
            || self.founding
            || !durable.numbers.is_empty()
            || !durable.installed.is_empty();
        let behind = self.behind.is_due(now);
        if !needed && !behind {
            return None;
        }
        let mut pending = std::mem::take(&mut self.next);
        let mut batch = std::mem::take(&mut pending.batch);
        if behind {
            pending.durable.applied = self.behind.take(&mut batch.changes);
        }
        pending.durable.founded = std::mem::take(&mut self.founding);
        Some((batch, pending))
    }

    /// Takes from the batch in flight the notifications about log records, so that the engine reports these
    /// records as durable too early. This is a deliberate bug that the simulator must find.
    pub(super) fn acknowledge_early(&mut self) -> Vec<(ShardId, u64)> {
        let writing = self.writing.as_mut();
        writing.map(|writing| std::mem::take(&mut writing.pending.durable.numbers)).unwrap_or_default()
    }

    /// Handles the completion of the batch in flight.
    pub(super) fn handle_completed(&mut self, now: Instant, result: Result<(), DiskError>) -> Completed {
        let Some(writing) = self.writing.as_mut() else { return Completed::Postponed };
        match result {
            Ok(()) => {
                let written = self.writing.take().map(|writing| writing.pending.durable);
                Completed::Durable(written.unwrap_or_default())
            }
            Err(DiskError::Overloaded) => {
                writing.retry_at = Some(now + self.limits.overloaded_pause);
                Completed::Postponed
            }
            Err(DiskError::Full) => {
                writing.retry_at = Some(now + self.limits.full_pause);
                if std::mem::replace(&mut writing.full, true) {
                    return Completed::Postponed;
                }
                tracing::warn!("the disk is full: the current write is retried until there is room");
                Completed::Full
            }
            Err(error) => Completed::Failed(error),
        }
    }

    /// Retries a batch that the disk did not accept.
    pub(super) fn retry(&mut self, now: Instant) -> Option<Persist> {
        let writing = self.writing.as_mut()?;
        // This clears only `retry_at`. `full` stays set until the retry succeeds.
        writing.retry_at.take_if(|at| *at <= now)?;
        let (engine, number) = (self.engine, writing.number);
        Some(Persist::Write { engine, number, batch: Arc::clone(&writing.batch) })
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        match &self.writing {
            // A halted writer never writes again, so it has no deadline.
            _ if self.halted => None,
            Some(writing) => writing.retry_at,
            None => self.behind.next_deadline(),
        }
    }
}
