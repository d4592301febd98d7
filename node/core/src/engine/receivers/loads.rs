//! Writes checked parts of snapshots separately from the engine's batches.

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_runtime::{Batch, Change, Instant, ShardId};

use crate::engine::context::Context;
use crate::engine::effect::Persist;

/// Writes of parts of snapshots that are in flight, or that wait to be retried.
#[derive(Default)]
pub(super) struct SnapshotWrites {
    under_way: BTreeMap<u64, SnapshotWrite>,
}

/// A write of a part of a snapshot.
pub(super) struct SnapshotWrite {
    shard: ShardId,
    /// The transfer that received the part.
    pull: u64,
    part: Part,
    bytes: usize,
    /// When to retry, if the disk was full or overloaded.
    retry_at: Option<Instant>,
}

/// A part of a snapshot.
pub(super) enum Part {
    /// Objects. The disk does not order them with batches, so no commit of another shard waits for them.
    Objects(Arc<[Change]>),
    /// A range of rows other than objects. The disk writes these rows in order with the engine's batches. So they never
    /// overwrite the changes of an entry that the replica applies after its transfer has ended.
    Rows(Arc<Batch>),
}

impl SnapshotWrite {
    /// Starts the write. If the disk is full, a batch of rows waits instead, because it would use up the disk's
    /// reserve, which the node's other shards need. Objects need no such check, because a full disk refuses them.
    fn attempt(&mut self, number: u64, context: &mut Context<'_>) {
        let engine = context.shared.options.index;
        let write = match &self.part {
            Part::Objects(rows) => Persist::Load { engine, number, rows: Arc::clone(rows) },
            Part::Rows(_) if !context.shared.options.disk.has_room() => return self.pause(context),
            Part::Rows(batch) => Persist::Write { engine, number, batch: Arc::clone(batch) },
        };
        context.out.persist(write);
    }

    fn pause(&mut self, context: &Context<'_>) {
        self.retry_at = Some(context.now + context.shared.options.limits.pulls.load_again);
    }

    pub(super) const fn shard(&self) -> ShardId {
        self.shard
    }

    pub(super) const fn pull(&self) -> u64 {
        self.pull
    }
}

impl SnapshotWrites {
    pub(super) fn begin(
        &mut self,
        shard: ShardId,
        pull: u64,
        (part, bytes): (Part, usize),
        context: &mut Context<'_>,
    ) {
        let number = context.shared.writer.next_number();
        let mut load = SnapshotWrite { shard, pull, part, bytes, retry_at: None };
        load.attempt(number, context);
        self.under_way.insert(number, load);
    }

    pub(super) fn bytes(&self) -> usize {
        self.under_way.values().map(|load| load.bytes).sum()
    }

    /// Whether the disk has a write for the shard, and has not reported its result yet.
    pub(super) fn is_in_flight(&self, shard: ShardId) -> bool {
        self.under_way.values().any(|load| load.shard == shard && load.retry_at.is_none())
    }

    /// Takes the write whose result the disk has reported.
    pub(super) fn take(&mut self, number: u64) -> Option<SnapshotWrite> {
        self.under_way.remove(&number)
    }

    /// Schedules a write to be retried after a pause, because the disk did not accept it.
    pub(super) fn postpone(&mut self, number: u64, mut load: SnapshotWrite, context: &Context<'_>) {
        load.pause(context);
        self.under_way.insert(number, load);
    }

    /// Retries writes whose pause is over. Drops paused writes whose transfer has ended.
    pub(super) fn retry(&mut self, is_needed: impl Fn(ShardId, u64) -> bool, context: &mut Context<'_>) {
        self.under_way.retain(|_, load| load.retry_at.is_none() || is_needed(load.shard, load.pull));
        for (number, load) in &mut self.under_way {
            if load.retry_at.take_if(|at| *at <= context.now).is_some() {
                load.attempt(*number, context);
            }
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.under_way.values().filter_map(|load| load.retry_at).min()
    }
}

pub(super) fn bytes_of(rows: &[Change]) -> usize {
    let of_row = |row: &Change| match row {
        Change::Put { key, value, .. } => key.len() + value.len(),
        Change::Delete { .. } | Change::DeleteRange { .. } => 0,
    };
    rows.iter().map(of_row).sum()
}
