//! The transfer of one snapshot to one replica: request, check, install.

use std::collections::VecDeque;
use std::time::Duration;

use gritmesh_runtime::{Batch, Change, Instant, NodeId, ShardId, Token};
use gritmesh_shard::{SnapshotAssembly, TransferRequest};
use gritmesh_sharding::SnapshotMeta;

use super::loads::{Part, bytes_of};
use crate::engine::context::Context;
use crate::engine::effect::{BulkTask, Effect, Outbound, Run, StreamId};
use crate::engine::inspection::SnapshotFetch;
use crate::limits::PullLimits;
use crate::watcher::Mark;
use crate::wire::Bulk;

/// A snapshot that a leader has told its follower to fetch, and the follower's progress.
pub(crate) struct Offer {
    pub(crate) shard: ShardId,
    pub(crate) tokens: (Token, Token),
    pub(crate) from: NodeId,
    pub(crate) meta: SnapshotMeta,
    /// The last log entry that the follower has applied.
    pub(crate) applied: u64,
}

/// A snapshot that a replica receives from its shard's leader.
pub(super) struct SnapshotReceiver {
    shard: ShardId,
    from: NodeId,
    meta: SnapshotMeta,
    /// The last log entry applied when the transfer started. Only the difference to that state is fetched.
    applied: u64,
    /// The id of this transfer. Results for other ids are ignored.
    pull: u64,
    /// The part of the snapshot that has been received and checked. `None` while a chunk is being checked.
    assembly: Option<SnapshotAssembly>,
    stream: Stream,
    held: Held,
    /// The number of disk writes of this transfer that are in flight.
    loading: u32,
    /// A later snapshot that the leader has offered since this transfer started.
    newer: Option<(NodeId, SnapshotMeta)>,
    /// Whether the leader no longer has the snapshot. The objects received so far are reused for a later one.
    gone: bool,
    /// When to check whether the transfer still makes progress.
    ask_at: Instant,
    /// The number of unanswered requests.
    asked: u32,
    /// The most retries that any chunk has needed so far. Each retry doubles the timeout, and later chunks start with
    /// this many doublings. Otherwise a busy leader would cause the same retries for every chunk.
    patience: u32,
    /// The number of accepted chunks, in all streams.
    chunks: u64,
}

/// The checked objects and rows whose write has not started yet.
#[derive(Default)]
struct Held {
    /// Objects, and their size in bytes.
    objects: (Vec<Change>, usize),
    /// The size of the other rows in bytes. The rows themselves are in the assembly.
    row_bytes: usize,
}

/// The last requested stream of chunks.
#[derive(Default)]
struct Stream {
    /// The id of the stream; 0 if nothing is requested.
    number: u64,
    /// The number of chunks that have arrived, and the number that the leader may send.
    arrived: u32,
    up_to: u32,
    /// Chunks that wait to be checked.
    waiting: VecDeque<Vec<u8>>,
    /// The request for the stream, while it waits for memory.
    deferred: Option<TransferRequest>,
}

/// The result of checking a chunk of a snapshot.
pub(crate) struct Checked {
    pub(crate) assembly: SnapshotAssembly,
    /// Objects to be written.
    pub(crate) rows: Vec<Change>,
    /// The request for the chunks that follow, if the leader must begin a new stream of them.
    pub(crate) request: Option<TransferRequest>,
}

/// A snapshot of which all chunks were received and checked.
pub(crate) struct Received {
    pub(crate) meta: SnapshotMeta,
    pub(crate) assembly: SnapshotAssembly,
    /// The last log entry applied when the transfer started.
    pub(crate) applied: u64,
}

impl SnapshotReceiver {
    pub(super) fn new(offer: Offer, pull: u64, assembly: SnapshotAssembly, ask_at: Instant) -> Self {
        let Offer { shard, from, meta, applied, .. } = offer;
        Self {
            shard,
            from,
            meta,
            applied,
            pull,
            assembly: Some(assembly),
            stream: Stream::default(),
            held: Held::default(),
            loading: 0,
            newer: None,
            gone: false,
            ask_at,
            asked: 0,
            patience: 0,
            chunks: 0,
        }
    }

    /// Handles a leader's offer, which names either a later snapshot or the snapshot that is being fetched.
    pub(super) fn handle_offer(&mut self, from: NodeId, meta: SnapshotMeta, context: &mut Context<'_>) {
        if self.from != from || self.gone || self.meta.index < meta.index {
            self.newer = Some((from, meta));
            self.end_stream();
            self.begin_newer(context);
        }
    }

    /// Whether the leader has offered a later snapshot, to which this transfer has not switched yet.
    pub(super) const fn has_newer(&self) -> bool {
        self.newer.is_some()
    }

    /// Switches to the later snapshot that the leader has offered, if there is one. Returns whether it has switched.
    /// The switch waits until the last chunk is checked and all received objects are on the disk. The follower then
    /// compares these objects with the later snapshot, and deletes the objects that the leader has cut in the meantime.
    pub(super) fn begin_newer(&mut self, context: &mut Context<'_>) -> bool {
        if self.assembly.is_none() || self.has_objects() || self.loading > 0 {
            return false;
        }
        let Some((from, meta)) = self.newer.take() else { return false };
        // A new leader may have applied fewer entries than the former one.
        let is_older = meta.index < self.meta.index;
        let restart = if is_older { SnapshotAssembly::restart_with_older } else { SnapshotAssembly::restart };
        (self.from, self.meta) = (from, meta);
        (self.gone, self.asked, self.held.row_bytes) = (false, 0, 0);
        self.end_stream();
        self.assembly = self.assembly.take().map(restart);
        context.out.push(Effect::Reach(self.shard, Mark::FetchesLaterState));
        self.check(None, context);
        true
    }

    /// Starts a task that checks a chunk. Without a chunk, the task only prepares the next request to the leader.
    pub(super) fn check(&mut self, chunk: Option<Vec<u8>>, context: &mut Context<'_>) {
        let Some(assembly) = self.assembly.take() else { return };
        let (shard, pull, assembly) = (self.shard, self.pull, Box::new(assembly));
        self.ask_at = context.now + context.shared.options.limits.pulls.again;
        context.out.push(Run::Bulk(Box::new(BulkTask::Check { shard, pull, assembly, chunk })));
        context.shared.agenda.wake_by(self.ask_at);
    }

    /// Accepts a chunk if it is the next one of the requested stream. Returns whether it was accepted.
    pub(super) fn accept_chunk(
        &mut self,
        from: NodeId,
        stream_id: StreamId,
        number: u32,
        chunk: Vec<u8>,
    ) -> bool {
        let stream = &mut self.stream;
        let is_asked =
            self.from == from && self.meta.index == stream_id.index && stream.number == stream_id.stream;
        // Only the next chunk in order is usable. If a chunk was lost, this node requests a new stream
        // after the timeout.
        if !is_asked || number != stream.arrived || number >= stream.up_to {
            return false;
        }
        stream.arrived += 1;
        stream.waiting.push_back(chunk);
        self.chunks += 1;
        self.patience = self.patience.max(self.asked);
        self.asked = 0;
        true
    }

    pub(super) fn check_next(&mut self, context: &mut Context<'_>) {
        if self.assembly.is_some()
            && let Some(chunk) = self.stream.waiting.pop_front()
        {
            self.check(Some(chunk), context);
        }
    }

    pub(super) fn handle_checked(&mut self, assembly: SnapshotAssembly, objects: Vec<Change>) {
        self.held.row_bytes = assembly.row_bytes();
        self.assembly = Some(assembly);
        self.held.objects.1 += bytes_of(&objects);
        self.held.objects.0.extend(objects);
    }

    /// Whether the leader no longer has the snapshot. If so, the transfer waits until a later one is offered.
    pub(super) fn waits_for_newer(&mut self, context: &mut Context<'_>) -> bool {
        if self.gone {
            self.ask_at = context.now + context.shared.options.limits.pulls.kept;
            context.shared.agenda.wake_by(self.ask_at);
        }
        self.gone
    }

    /// Requests a new stream.
    pub(super) fn ask(&mut self, stream: u64, request: &TransferRequest, context: &mut Context<'_>) {
        let limits = &context.shared.options.limits.pulls;
        let up_to = limits.parts;
        self.stream = Stream { number: stream, up_to, ..Stream::default() };
        self.ask_at = context.now + self.timeout(limits);
        context.shared.agenda.wake_by(context.now + limits.again);
        let (shard, index) = (self.shard.0, self.meta.index);
        let bulk = Bulk::Pull { shard, index, stream, up_to, request: request.encode() };
        context.out.push(Outbound::Bulk { to: self.from, bulk });
    }

    /// Ends the last stream, and keeps the request for the next one.
    pub(super) fn defer(&mut self, request: TransferRequest) {
        self.stream = Stream { deferred: Some(request), ..Stream::default() };
    }

    /// Takes the deferred request, unless the snapshot is gone or a later one was offered since.
    pub(super) const fn take_deferred(&mut self) -> Option<TransferRequest> {
        self.stream.deferred.take()
    }

    /// Whether a write of this transfer is in flight, or waits to be retried.
    pub(super) const fn is_writing(&self) -> bool {
        self.loading > 0
    }

    /// Requests as many more chunks as can be in flight.
    pub(super) fn ask_more(&mut self, context: &mut Context<'_>) {
        if self.stream.number == 0 || self.gone {
            return;
        }
        let limits = &context.shared.options.limits.pulls;
        let waiting = u32::try_from(self.stream.waiting.len()).unwrap_or(u32::MAX);
        let up_to = self.stream.arrived.saturating_add(limits.parts).saturating_sub(waiting);
        if up_to > self.stream.up_to {
            (self.stream.up_to, self.ask_at) = (up_to, context.now + self.timeout(limits));
            let (shard, index, stream) = (self.shard.0, self.meta.index, self.stream.number);
            context
                .out
                .push(Outbound::Bulk { to: self.from, bulk: Bulk::More { shard, index, stream, up_to } });
        }
    }

    /// The time that the leader has to send the next chunk.
    fn timeout(&self, limits: &PullLimits) -> Duration {
        limits.again * 2_u32.pow(self.asked.max(self.patience))
    }

    /// Records that the leader no longer keeps the snapshot.
    pub(super) fn handle_gone(&mut self, from: NodeId, index: u64, context: &mut Context<'_>) {
        if (self.from, self.meta.index) == (from, index) {
            self.gone = true;
            self.end_stream();
            self.waits_for_newer(context);
        }
    }

    /// Retries the request after a timeout. Returns false if the transfer ends, because too many requests had
    /// no answer, or because the leader has not offered a later snapshot.
    pub(super) fn handle_tick(&mut self, context: &mut Context<'_>) -> bool {
        if self.ask_at > context.now {
            return true;
        }
        let limits = &context.shared.options.limits.pulls;
        // The timeout counts against the leader only if this node is neither checking a chunk nor writing objects.
        let waits_for_leader = self.assembly.is_some() && self.loading == 0;
        if !waits_for_leader {
            self.ask_at = context.now + limits.again;
            return true;
        }
        self.asked += 1;
        if self.gone || self.asked > limits.asks {
            return false;
        }
        // The new stream starts at the last checked position, so the leader sends unchecked chunks again.
        self.end_stream();
        context.out.push(Effect::Reach(self.shard, Mark::ResumesState));
        self.check(None, context);
        true
    }

    fn end_stream(&mut self) {
        self.stream.number = 0;
        self.stream.waiting.clear();
        self.stream.deferred = None;
    }

    const fn has_objects(&self) -> bool {
        !self.held.objects.0.is_empty()
    }

    /// The bytes of checked objects and rows that are not being written yet.
    pub(super) const fn held_bytes(&self) -> usize {
        self.held.objects.1 + self.held.row_bytes
    }

    /// Takes the checked objects, if there are any, in order to write them.
    pub(super) fn take_objects(&mut self) -> Option<(Part, usize)> {
        let (objects, bytes) = self.has_objects().then(|| std::mem::take(&mut self.held.objects))?;
        self.loading += 1;
        Some((Part::Objects(objects.into()), bytes))
    }

    /// Takes the checked rows that are ready to be written, except for objects. The last rows of a snapshot are not
    /// taken, because the batch that installs the snapshot writes them. If the leader has offered a later snapshot, no
    /// more rows are written.
    pub(super) fn take_rows(&mut self) -> Option<(Part, usize)> {
        let is_needed = self.held.row_bytes > 0 && self.newer.is_none();
        let assembly = self.assembly.as_mut().filter(|assembly| is_needed && !assembly.is_complete())?;
        self.loading += 1;
        // The batch is synced. Otherwise unsynced rows would pile up, and the next commit of another shard would wait
        // for all of them.
        let batch = Batch::synced(assembly.take_rows());
        Some((Part::Rows(batch.into()), std::mem::take(&mut self.held.row_bytes)))
    }

    pub(super) const fn handle_loaded(&mut self) {
        self.loading -= 1;
    }

    /// Whether all chunks have been checked, and all parts that were written separately are on the disk.
    pub(super) fn is_complete(&self) -> bool {
        let is_complete = self.assembly.as_ref().is_some_and(SnapshotAssembly::is_complete);
        is_complete && !self.has_objects() && self.loading == 0
    }

    pub(super) fn finish(self) -> Option<Received> {
        let Self { meta, assembly, applied, .. } = self;
        assembly.map(|assembly| Received { meta, assembly, applied })
    }

    pub(super) const fn is_of(&self, pull: u64) -> bool {
        self.pull == pull
    }

    pub(super) const fn pull(&self) -> u64 {
        self.pull
    }

    /// The last log entry applied when the transfer started.
    pub(super) const fn applied(&self) -> u64 {
        self.applied
    }

    pub(super) const fn from(&self) -> NodeId {
        self.from
    }

    pub(super) const fn deadline(&self) -> Instant {
        self.ask_at
    }

    pub(super) fn here(&self) -> SnapshotFetch {
        let waits_for = match self.assembly {
            _ if self.gone => "a later snapshot, because the leader no longer keeps this one",
            None => "the check of a chunk",
            Some(_) if self.loading > 0 => "the disk to write a part",
            Some(_) => "the next chunk",
        };
        SnapshotFetch {
            from: self.from,
            index: self.meta.index,
            chunks: self.chunks,
            waits_for,
            asked: self.asked,
            asks_at: self.ask_at,
        }
    }
}
