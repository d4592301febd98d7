//! Fetches a snapshot when a replica on this node needs entries that are no longer in the leader's log.
//!
//! **Problem.** A snapshot can have any size. During its transfer both nodes must serve their other shards.
//! To finish soon, the transfer should use network, CPU and disk at the same time.
//!
//! **Design.** The leader keeps a [snapshot](crate::shard) of its disk and tells the follower, through Raft,
//! the last log entry that it includes. The follower requests it as a stream of chunks, with a few chunks in
//! flight. The engine only tracks the progress. Other tasks read and hash the chunks. Objects and
//! [ranges of rows](SnapshotAssembly::take_rows) are written to the disk separately from the engine's batches. One
//! batch of the engine then installs the heads.
//!
//! ```text
//!   leader                                         follower
//!   SendChunk ─► ChunkSent ─► SendChunk …   chunks ► Chunk ─► Check ─► Checked ─► Load ─► Persisted ─┐
//!      ▲──────────────────────────────── More ◄────────────────────────────────────── there is room ┘
//! ```
//!
//! The disk does not order the objects with the batches, and they include rows of the step index. A late write could
//! overwrite newer rows, or bring back deleted ones. So while a write is in flight, the replica applies no entry and
//! begins no other transfer.
//!
//! All snapshots that an engine receives share one memory limit, so one [`SnapshotReceivers`] manages them
//! all.
//!
//! **Deliberately absent.** Reliable delivery of single chunks. After a timeout, the follower requests the stream
//! again from the last checked position.

mod loads;
mod receiver;
#[cfg(test)]
mod tests;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::BTreeMap;

use gritmesh_runtime::{DiskError, Instant, NodeId, ShardId};
use gritmesh_shard::{FIRST_LEVEL, ShardStateError, SnapshotAssembly, TransferRequest};
use gritmesh_sharding::Replica;

use super::context::Context;
use super::effect::{Effect, Metric, Report, StreamId};
use super::inspection::SnapshotFetch;
use crate::watcher::Mark;
use loads::SnapshotWrites;
use receiver::SnapshotReceiver;
pub(crate) use receiver::{Checked, Offer, Received};

/// The low bits of a stream's id count the streams of one process. The other bits have the node's incarnation.
const STREAM_COUNT_BITS: u32 = 40;

/// The snapshots that the shards of one engine are receiving.
#[derive(Default)]
pub(crate) struct SnapshotReceivers {
    shards: BTreeMap<ShardId, SnapshotReceiver>,
    loads: SnapshotWrites,
    /// The number of snapshot transfers so far.
    pulls: u64,
    /// The number of chunk streams requested so far.
    streams: u64,
    /// Whether a transfer has requested no more chunks, because all transfers together hold too many bytes.
    waits_for_room: bool,
}

impl SnapshotReceivers {
    pub(crate) fn is_receiving(&self, shard: ShardId) -> bool {
        self.shards.contains_key(&shard)
    }

    /// Whether a transfer may still write rows of the shard. It may have ended already.
    pub(crate) fn may_write(&self, shard: ShardId) -> bool {
        self.is_receiving(shard) || self.loads.is_in_flight(shard)
    }

    /// Whether the replica must not advance, because it could apply entries while a part of a snapshot is being
    /// written. The entries would end the transfer. It ends at once instead, so that no further write delays them.
    pub(crate) fn delays(&mut self, replica: &Replica) -> bool {
        let shard = replica.shard();
        if !self.loads.is_in_flight(shard) {
            return false;
        }
        let status = replica.status();
        // Only a leader has followers. It can commit entries while it advances.
        let may_apply = status.commit > status.applied || !status.followers.is_empty();
        if may_apply {
            self.forget(shard);
        }
        may_apply
    }

    /// Starts to fetch a snapshot, unless its transfer is already running.
    pub(crate) fn handle_offer(&mut self, offer: Offer, context: &mut Context<'_>) {
        let shard = offer.shard;
        if let Some(receiver) = self.shards.get_mut(&shard) {
            // Entries that were applied just before the offer have ended the transfer, so it must write nothing more.
            if receiver.applied() < offer.applied {
                return self.forget(shard);
            }
            receiver.handle_offer(offer.from, offer.meta, context);
            return self.load(shard, false, context);
        }
        // The objects of a transfer may overtake a batch, which would then delete them. And a late write of an earlier
        // transfer may overwrite them. The leader repeats its offer.
        if context.shared.writer.is_removing_packs(shard) || self.loads.is_in_flight(shard) {
            return;
        }
        self.pulls += 1;
        let limits = &context.shared.options.limits;
        let assembly = SnapshotAssembly::new(offer.tokens, limits.shard.transfer);
        let assembly = assembly.supporting(context.shared.options.format_level);
        let mut receiver =
            SnapshotReceiver::new(offer, self.pulls, assembly, context.now + limits.pulls.again);
        context.out.push(Effect::Reach(shard, Mark::FetchesState));
        receiver.check(None, context);
        self.shards.insert(shard, receiver);
    }

    /// Handles a chunk from the leader.
    pub(super) fn handle_chunk(
        &mut self,
        from: NodeId,
        stream_id: StreamId,
        (number, chunk): (u32, Vec<u8>),
        context: &mut Context<'_>,
    ) {
        if let Some(receiver) = self.shards.get_mut(&stream_id.shard)
            && receiver.accept_chunk(from, stream_id, number, chunk)
        {
            receiver.check_next(context);
        }
    }

    /// Handles the result of checking a chunk.
    ///
    /// # Errors
    /// If records on this node's disk are damaged, or the snapshot needs a newer release.
    pub(super) fn handle_checked(
        &mut self,
        shard: ShardId,
        pull: u64,
        result: Result<Checked, ShardStateError>,
        context: &mut Context<'_>,
    ) -> Result<(), ShardStateError> {
        let receiver = self.shards.get_mut(&shard).filter(|receiver| receiver.is_of(pull));
        let Some(receiver) = receiver else { return Ok(()) };
        let Checked { assembly, rows, request } = match result {
            Ok(checked) => checked,
            Err(error) => {
                let peer = receiver.from().short();
                tracing::warn!(%peer, %shard, %error, "a chunk of a shard's snapshot cannot be used");
                self.shards.remove(&shard);
                context.out.push(Effect::Count(Metric::BadTransfer));
                // Return an error only if this node's disk is damaged or its release is too old. If the leader's data
                // is damaged, this node's replica is still intact.
                let is_own_damage = matches!(&error, ShardStateError::Disk(error) if error.is_damage());
                return if is_own_damage || error.needs_newer_release() { Err(error) } else { Ok(()) };
            }
        };
        let is_complete = assembly.is_complete();
        if is_complete && assembly.level() > FIRST_LEVEL {
            context.out.push(Effect::Report(Report::Level(assembly.level())));
        }
        receiver.handle_checked(assembly, rows);
        if receiver.begin_newer(context) {
            return Ok(());
        }
        let waits = receiver.has_newer();
        self.load(shard, is_complete, context);
        if waits {
            return Ok(());
        }
        if let Some(request) = request {
            self.ask(shard, request, context);
        } else {
            self.ask_more(shard, context);
            if let Some(receiver) = self.shards.get_mut(&shard) {
                receiver.check_next(context);
            }
        }
        Ok(())
    }

    /// Starts to write the checked objects and rows of a shard's snapshot to the disk, if a write is due. It is due if
    /// the snapshot is complete (`all`), or if the leader has offered a newer one. It is also due if this transfer, or
    /// all transfers together, hold too many bytes in memory.
    fn load(&mut self, shard: ShardId, all: bool, context: &mut Context<'_>) {
        let limits = &context.shared.options.limits.pulls;
        let is_full = self.is_full(context);
        let Some(receiver) = self.shards.get_mut(&shard) else { return };
        if !all && !is_full && !receiver.has_newer() && receiver.held_bytes() < limits.load_bytes {
            return;
        }
        if let Some(objects) = receiver.take_objects() {
            self.loads.begin(shard, receiver.pull(), objects, context);
        }
        if let Some(rows) = receiver.take_rows() {
            context.out.push(Effect::Reach(shard, Mark::ReplacesRows));
            self.loads.begin(shard, receiver.pull(), rows, context);
        }
    }

    /// Whether too many bytes of objects and rows are in memory and not on the disk yet. Heads have a separate
    /// limit, and do not count.
    fn is_full(&self, context: &Context<'_>) -> bool {
        let held = self.shards.values().map(SnapshotReceiver::held_bytes).sum::<usize>() + self.loads.bytes();
        held >= context.shared.options.limits.pulls.held_bytes
    }

    /// Requests a new stream of chunks, or defers the request until a write of the transfer has ended.
    fn ask(&mut self, shard: ShardId, request: TransferRequest, context: &mut Context<'_>) {
        let is_full = self.is_full(context);
        let Some(receiver) = self.shards.get_mut(&shard) else { return };
        if receiver.waits_for_newer(context) {
            return;
        }
        // A replica that has many actors needs many streams, and each may end within its first chunks. So new streams
        // must wait for memory, too. A transfer without writes goes on, so that the others cannot starve it.
        if is_full && receiver.is_writing() {
            return receiver.defer(request);
        }
        self.streams += 1;
        // A chunk for the process before a restart may still arrive. With the same id, it would replace a chunk of this
        // stream, and the snapshot could lack rows.
        let first = context.shared.options.incarnation.0 << STREAM_COUNT_BITS;
        receiver.ask(first | self.streams, &request, context);
    }

    /// Requests as many more chunks as there is room for.
    fn ask_more(&mut self, shard: ShardId, context: &mut Context<'_>) {
        if self.is_full(context) {
            self.waits_for_room = true;
        } else if let Some(receiver) = self.shards.get_mut(&shard) {
            receiver.ask_more(context);
        }
    }

    /// Continues the transfers that wait for memory, if there is room again. The engine calls this after each batch of
    /// events, because many events free memory: a part is written, or a transfer is installed, restarted or cancelled.
    pub(super) fn resume(&mut self, context: &mut Context<'_>) {
        if self.waits_for_room && !self.is_full(context) {
            self.waits_for_room = false;
            self.shards.values_mut().for_each(|receiver| receiver.ask_more(context));
        }
    }

    /// Handles the result of writing a part of a snapshot. Returns its shard, and whether its transfer still runs.
    ///
    /// # Errors
    /// If the disk failed.
    pub(super) fn handle_loaded(
        &mut self,
        number: u64,
        result: Result<(), DiskError>,
        context: &mut Context<'_>,
    ) -> Result<Loaded, DiskError> {
        let Some(load) = self.loads.take(number) else { return Ok(Loaded::Unknown) };
        let (shard, pull) = (load.shard(), load.pull());
        let receiver = self.shards.get_mut(&shard).filter(|receiver| receiver.is_of(pull));
        match (result, receiver) {
            (Ok(()), Some(receiver)) => {
                receiver.handle_loaded();
                receiver.begin_newer(context);
                if let Some(request) = receiver.take_deferred() {
                    self.ask(shard, request, context);
                }
                Ok(Loaded::Fetching(shard))
            }
            (Ok(()) | Err(DiskError::Full | DiskError::Overloaded), None) => Ok(Loaded::Abandoned(shard)),
            (Err(DiskError::Full | DiskError::Overloaded), Some(_)) => {
                self.loads.postpone(number, load, context);
                Ok(Loaded::Unknown)
            }
            (Err(error), _) => Err(error),
        }
    }

    /// Takes the snapshot of a shard if it is complete and its objects are on the disk.
    pub(super) fn take_complete(&mut self, shard: ShardId) -> Option<Received> {
        self.shards.get(&shard).filter(|receiver| receiver.is_complete())?;
        self.shards.remove(&shard).and_then(SnapshotReceiver::finish)
    }

    /// Handles the leader's answer that it no longer keeps the snapshot. The leader will offer another one.
    pub(super) fn handle_gone(
        &mut self,
        from: NodeId,
        shard: ShardId,
        index: u64,
        context: &mut Context<'_>,
    ) {
        if let Some(receiver) = self.shards.get_mut(&shard) {
            receiver.handle_gone(from, index, context);
        }
    }

    /// Ends the transfer to a replica that was removed.
    pub(super) fn forget(&mut self, shard: ShardId) {
        self.shards.remove(&shard);
    }

    /// Ends a transfer if its replica has applied further log entries. The snapshot no longer fits the replica's state.
    /// Its objects could bring back steps that these entries have cut, and its rows could overwrite newer rows.
    pub(super) fn forget_if_overtaken(&mut self, shard: ShardId, applied: impl FnOnce() -> u64) {
        if self.shards.get(&shard).is_some_and(|receiver| receiver.applied() < applied()) {
            self.forget(shard);
        }
    }

    /// Retries requests that timed out, and cancels transfers after too many attempts.
    pub(super) fn handle_tick(&mut self, context: &mut Context<'_>) {
        self.shards.retain(|_, receiver| receiver.handle_tick(context));
    }

    /// Retries writes that the disk did not accept, unless their transfer has ended.
    pub(super) fn retry_loads(&mut self, context: &mut Context<'_>) {
        let shards = &self.shards;
        let is_needed = |shard, pull| shards.get(&shard).is_some_and(|receiver| receiver.is_of(pull));
        self.loads.retry(is_needed, context);
    }

    /// The next deadline of a shard's transfer.
    pub(super) fn deadline_of(&self, shard: ShardId) -> Option<Instant> {
        self.shards.get(&shard).map(SnapshotReceiver::deadline)
    }

    pub(super) fn deadlines(&self) -> impl Iterator<Item = Instant> + '_ {
        self.shards.values().map(SnapshotReceiver::deadline)
    }

    pub(super) fn next_load_deadline(&self) -> Option<Instant> {
        self.loads.next_deadline()
    }

    /// The running transfer of a shard.
    pub(super) fn here(&self, shard: ShardId) -> Option<SnapshotFetch> {
        self.shards.get(&shard).map(SnapshotReceiver::here)
    }
}

/// The outcome of writing a part of a snapshot to the disk.
pub(super) enum Loaded {
    /// Nothing to do: the number belongs to no known write, or the write will be retried.
    Unknown,
    /// The part is on the disk.
    Fetching(ShardId),
    /// The snapshot transfer has already ended. Some objects of the part may be on the disk.
    Abandoned(ShardId),
}
