//! The leader's side of snapshot transfers: it keeps snapshots for lagging followers, and sends them in
//! chunks.
//!
//! The [receivers](crate::engine::receivers) are the follower's side.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::{Disk, Instant, NodeId, ShardId, Snapshot, Table, Token};
use gritmesh_shard::{Cursor, ShardStateError, TransferRequest};
use gritmesh_sharding::{FollowerStatus, Replica, RestoreError, SnapshotMeta};

use crate::disk_tables;
use crate::engine::context::Context;
use crate::engine::effect::{BulkTask, Effect, Effects, Outbound, Run, StreamId};
use crate::watcher::Mark;
use crate::wire::Bulk;

/// Snapshots of a shard that followers can fetch.
pub(crate) struct Snapshots {
    shard: ShardId,
    views: BTreeMap<NodeId, SnapshotView>,
    senders: BTreeMap<NodeId, SnapshotSender>,
    /// For each follower that has requested a snapshot, the [place](Cursor::place) of the next chunk; `None` if
    /// all were sent.
    unsent: BTreeMap<NodeId, Option<(Table, Token)>>,
    /// Whether an object was unreadable. Others may be damaged too, so new snapshots check the hashes of objects.
    objects_damaged: bool,
    /// The last term in which a follower needed a snapshot before this leader had committed an entry, and since when.
    needed_early: Option<(u64, Instant)>,
    /// The first and the last time in a series of failures of the disk to read a chunk for this leader.
    failed_reads: Option<(Instant, Instant)>,
}

/// A snapshot of the disk for a follower.
struct SnapshotView {
    /// The last log entry that the snapshot contains.
    index: u64,
    snapshot: Snapshot,
    /// When to drop the snapshot, unless a follower requests more of it.
    until: Instant,
    /// The cursor at which the follower's last request began. A second request for the same cursor means that the
    /// follower could not use the chunks.
    begun: Option<Cursor>,
    /// Whether to check the hashes of objects, because the follower could not use earlier chunks.
    verify: bool,
}

/// A stream of chunks to one follower.
struct SnapshotSender {
    index: u64,
    stream: u64,
    /// Identifies this sender in the engine. A repeated request has the same `stream`, but starts a new
    /// sender.
    number: u64,
    snapshot: Snapshot,
    request: Arc<TransferRequest>,
    /// The position in the shard's state at which the next chunk begins.
    cursor: Cursor,
    next_part: u32,
    /// The number of chunks that the follower has requested.
    up_to: u32,
    /// Whether a chunk is being read.
    busy: bool,
    /// Whether to check the hashes of objects, because the follower could not use earlier chunks.
    verify: bool,
}

impl SnapshotSender {
    /// Allows up to `up_to` chunks in total, as the follower has requested. At most `parts_max` of them are
    /// in flight at once.
    fn grant(&mut self, up_to: u32, parts_max: u32) {
        self.up_to = self.up_to.max(up_to.min(self.next_part.saturating_add(parts_max)));
    }

    /// Starts to read and send the next chunk, if the follower has requested it.
    fn send(&mut self, to: NodeId, shard: ShardId, out: &mut Effects) {
        if self.busy || self.next_part >= self.up_to {
            return;
        }
        self.busy = true;
        out.push(Run::Bulk(Box::new(BulkTask::SendChunk {
            to,
            stream_id: StreamId { shard, index: self.index, stream: self.stream },
            sender: self.number,
            number: self.next_part,
            request: Arc::clone(&self.request),
            cursor: self.cursor.clone(),
            snapshot: Arc::clone(&self.snapshot),
            verify: self.verify,
        })));
    }
}

impl Snapshots {
    pub(super) const fn new(shard: ShardId) -> Self {
        Self {
            shard,
            views: BTreeMap::new(),
            senders: BTreeMap::new(),
            unsent: BTreeMap::new(),
            objects_damaged: false,
            needed_early: None,
            failed_reads: None,
        }
    }

    /// Whether a leader that has not yet committed an entry of its term may offer a snapshot. Its state may list steps
    /// whose packs are gone, because it does not know yet that their cut is committed. So it waits for its first
    /// commit. But that commit may need the follower, so the wait ends after one election timeout. Such a snapshot is
    /// dropped at the first commit: if it lacks a pack, the follower would otherwise fetch and refuse it forever.
    pub(super) fn may_offer_early(
        &mut self,
        term: u64,
        is_persisted: bool,
        context: &mut Context<'_>,
    ) -> bool {
        self.needed_early.take_if(|(of, _)| *of != term);
        let (_, since) = *self.needed_early.get_or_insert((term, context.now));
        if !is_persisted {
            context.shared.writer.flush_soon();
        }
        is_persisted && context.now >= since + context.shared.options.replicas.election_timeout()
    }

    /// Makes room to keep a snapshot for the follower `to`, and returns whether there is room. A snapshot is kept for a
    /// while after its follower has fetched it. So if `views_max` snapshots are kept already, this drops the oldest
    /// snapshot that its follower no longer needs.
    pub(super) fn make_room(
        &mut self,
        to: NodeId,
        views_max: usize,
        followers_in_need: impl FnOnce() -> Vec<NodeId>,
    ) -> bool {
        if self.views.len() < views_max || self.views.contains_key(&to) {
            return true;
        }
        let needing = followers_in_need();
        let idle = self.views.iter().filter(|(node, _)| !needing.contains(node));
        let idle = idle.min_by_key(|(_, view)| view.until).map(|(node, _)| *node);
        idle.is_some_and(|node| self.views.remove(&node).is_some())
    }

    /// Keeps a snapshot for a follower.
    pub(super) fn keep(&mut self, to: NodeId, index: u64, snapshot: Snapshot, until: Instant) {
        // If a snapshot for this follower is still here, the follower may have been unable to use it. So the
        // objects of the new snapshot are checked.
        let verify = self.objects_damaged || self.views.contains_key(&to);
        self.views.insert(to, SnapshotView { index, snapshot, until, begun: None, verify });
        self.unsent.remove(&to);
    }

    /// Makes room for a stream to the follower `to`. A follower does not report that it ends its transfer early, for
    /// example because it has caught up from the log. So if `senders_max` streams exist already, this ends those whose
    /// followers no longer need a snapshot.
    pub(super) fn make_room_to_send(
        &mut self,
        to: NodeId,
        senders_max: usize,
        followers_in_need: impl FnOnce() -> Vec<NodeId>,
    ) {
        if self.senders.len() >= senders_max && !self.senders.contains_key(&to) {
            let needing = followers_in_need();
            self.senders.retain(|node, _| needing.contains(node));
        }
    }

    /// Starts to send an offered snapshot from the requested position. `number` identifies the sender in this
    /// engine.
    pub(crate) fn request(
        &mut self,
        from: NodeId,
        stream_id: StreamId,
        (request, up_to): (TransferRequest, u32),
        number: u64,
        context: &mut Context<'_>,
    ) {
        let (StreamId { shard, index, stream }, limits) = (stream_id, &context.shared.options.limits.pulls);
        // Snapshots of the same entry are identical, so a follower can fetch from any of them.
        let view = self.views.values_mut().find(|view| view.index == index);
        let has_room = self.senders.contains_key(&from) || self.senders.len() < limits.views;
        let Some(view) = view.filter(|_| has_room) else {
            let bulk = Bulk::Gone { shard: shard.0, index };
            return context.out.push(Outbound::Bulk { to: from, bulk });
        };
        view.until = context.now + limits.kept;
        view.verify |= view.begun.as_ref() == Some(&request.cursor);
        view.begun = Some(request.cursor.clone());
        // A follower that refuses a chunk of a later request begins again, so no two requests in a row are equal.
        let has_begun = self.unsent.insert(from, Some(request.cursor.place())).is_some();
        view.verify |= has_begun && request.cursor == Cursor::first(request.tokens);
        let mut sender = SnapshotSender {
            index,
            stream,
            number,
            snapshot: Arc::clone(&view.snapshot),
            cursor: request.cursor.clone(),
            request: Arc::new(request),
            next_part: 0,
            up_to: 0,
            busy: false,
            verify: view.verify,
        };
        sender.grant(up_to, limits.parts);
        sender.send(from, shard, context.out);
        self.senders.insert(from, sender);
    }

    /// Handles a peer's request for more chunks.
    pub(crate) fn request_more(
        &mut self,
        from: NodeId,
        stream_id: StreamId,
        up_to: u32,
        context: &mut Context<'_>,
    ) {
        let (StreamId { shard, index, stream }, limits) = (stream_id, &context.shared.options.limits.pulls);
        let until = context.now + limits.kept;
        self.views.values_mut().filter(|view| view.index == index).for_each(|view| view.until = until);
        if let Some(sender) = self.senders.get_mut(&from)
            && (sender.index, sender.stream) == (index, stream)
        {
            sender.grant(up_to, limits.parts);
            sender.send(from, shard, context.out);
        }
    }

    /// Continues a stream after a chunk was sent. `number` identifies the sender, and `next` is the start of
    /// the following chunk, if there is one.
    pub(crate) fn handle_sent(&mut self, to: NodeId, number: u64, next: Option<Cursor>, out: &mut Effects) {
        let shard = self.shard;
        let sender = self.senders.get_mut(&to).filter(|sender| sender.number == number);
        let Some(sender) = sender else { return };
        self.unsent.insert(to, next.as_ref().map(Cursor::place));
        match next.filter(|next| sender.request.covers(next)) {
            Some(next) => {
                out.push(Effect::Reach(shard, Mark::SendsPart));
                sender.cursor = next;
                sender.next_part = sender.next_part.saturating_add(1);
                sender.busy = false;
                sender.send(to, shard, out);
            }
            // The requested range is complete. The follower knows what to request next.
            None => {
                out.push(Effect::Reach(shard, Mark::SendsLastPart));
                self.senders.remove(&to);
            }
        }
    }

    /// Drops all snapshots, because an object on the disk is damaged. Returns the followers that need new
    /// ones.
    pub(super) fn handle_damage(&mut self) -> impl Iterator<Item = NodeId> + use<> {
        self.objects_damaged = true;
        self.senders.clear();
        self.unsent.clear();
        std::mem::take(&mut self.views).into_keys()
    }

    /// Records that the disk has failed to read a chunk. Returns how long the series of such failures has lasted.
    /// A pause of `gap` ends a series.
    pub(super) fn handle_failed_read(&mut self, now: Instant, gap: Duration) -> Duration {
        let series = self.failed_reads.filter(|(_, last)| now.saturating_since(*last) < gap);
        let first = series.map_or(now, |(first, _)| first);
        self.failed_reads = Some((first, now));
        now.saturating_since(first)
    }

    /// Drops all snapshots, because this node begins or ceases to lead.
    pub(super) fn clear(&mut self) {
        self.failed_reads = None;
        self.views.clear();
        self.senders.clear();
        self.unsent.clear();
    }

    /// Drops snapshots from which no follower has fetched for a while.
    pub(super) fn expire(&mut self, now: Instant) {
        self.views.retain(|_, view| view.until > now);
        let views = &self.views;
        self.senders.retain(|_, sender| views.values().any(|view| view.index == sender.index));
        if views.is_empty() {
            self.unsent.clear();
        }
    }

    /// Adds to each follower's status how far the transfer of its snapshot has come.
    pub(super) fn followers(&self, followers: Vec<FollowerStatus>) -> Vec<Follower> {
        let follower = |FollowerStatus { node, needs_snapshot, .. }| {
            let unsent = self.unsent.get(&node).copied().unwrap_or(Some(Follower::NOTHING_SENT));
            Follower { node, needs_snapshot, unsent }
        };
        followers.into_iter().map(follower).collect()
    }

    /// Whether a snapshot of this entry can be fetched.
    pub(super) fn has(&self, index: u64) -> bool {
        self.views.values().any(|view| view.index == index)
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.views.values().map(|view| view.until).min()
    }
}

/// A follower of a shard that this node leads.
pub(crate) struct Follower {
    pub(crate) node: NodeId,
    /// Whether the follower lacks entries that the log no longer contains, so that it needs a snapshot.
    pub(crate) needs_snapshot: bool,
    /// The [place](Cursor::place) of the next chunk; `None` if all were sent.
    pub(crate) unsent: Option<(Table, Token)>,
}

impl Follower {
    /// The table and the token at which a snapshot transfer begins.
    pub(crate) const NOTHING_SENT: (Table, Token) = (disk_tables::OBJECT, Token(0));
}

/// The followers that need a snapshot.
pub(super) fn followers_in_need(replica: &Replica) -> Vec<NodeId> {
    let followers = replica.status().followers.into_iter();
    followers.filter(|follower| follower.needs_snapshot).map(|follower| follower.node).collect()
}

/// Takes a snapshot of the disk, with the metadata of the shard's state if there is one.
pub(super) fn take_snapshot(
    disk: &dyn Disk,
    shard: ShardId,
) -> Result<(Snapshot, Option<SnapshotMeta>), ShardStateError> {
    let snapshot = disk.snapshot()?;
    let meta = SnapshotMeta::read(&*snapshot, shard).map_err(|error| match error {
        RestoreError::Disk(error) => ShardStateError::Disk(error),
        _ => ShardStateError::Malformed { what: "the configuration of a shard" },
    })?;
    Ok((snapshot, meta))
}

#[cfg(test)]
mod tests {
    use gritmesh_testkit::MemoryDisk;

    use super::*;
    use crate::engine::context::world::shared_with;
    use crate::limits::NodeLimits;

    #[test]
    fn a_long_pause_ends_a_series_of_failed_reads() {
        let mut snapshots = Snapshots::new(ShardId(0));
        let gap = Duration::from_mins(10);
        let fail = |minute| snapshots.handle_failed_read(Instant::ZERO + Duration::from_mins(minute), gap);
        assert_eq!([1, 2, 11, 21, 22].map(fail), [0, 1, 10, 0, 1].map(Duration::from_mins));
    }

    #[test]
    fn a_stream_gives_way_only_if_its_follower_no_longer_needs_a_snapshot() {
        let (mut limits, shard) = (NodeLimits::default(), ShardId(0));
        limits.pulls.views = 1;
        let (mut shared, mut out, mut snapshots) =
            (shared_with(&limits), Effects::new(), Snapshots::new(shard));
        let context = &mut Context { now: Instant::ZERO, shared: &mut shared, out: &mut out };
        let (first, second, tokens) = (NodeId([2; 32]), NodeId([3; 32]), (Token(0), Token(u64::MAX)));
        snapshots.keep(first, 7, Arc::new(MemoryDisk::default()), context.now + limits.pulls.kept);
        let mut is_served = |from, needing: &[NodeId]| {
            let request =
                TransferRequest { tokens, cursor: Cursor::first(tokens), heads: Vec::new(), end: None };
            snapshots.make_room_to_send(from, limits.pulls.views, || needing.to_vec());
            snapshots.request(from, StreamId { shard, index: 7, stream: 1 }, (request, 1), 1, context);
            context.out.take_others().any(|effect| matches!(effect, Effect::Run(Run::Bulk(_))))
        };
        assert!(is_served(first, &[first, second]));
        assert!(!is_served(second, &[first, second]));
        assert!(is_served(second, &[second]));
    }
}
