//! The state that the shards of an engine share: one disk, one write batch, one view of the cluster.

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_runtime::{Change, DiskSpace, Failure, FailureCode, Instant, NodeId, ShardId, Token};
use gritmesh_shard::keys::token_range;
use gritmesh_shard::{DeliveryEffect, ReminderEffect, WallClock};
use gritmesh_sharding::Config;

use super::agenda::Agenda;
use super::effect::Effects;
use super::evictions::Evictions;
use super::full_peers::FullPeers;
use super::options::Options;
use super::recovery::RecoveryTurns;
use super::returned_peers::ReturnedPeers;
use super::routes::Routes;
use super::writer::Writer;
use crate::disk_tables;
use crate::shard::key_ranges::key_ranges;

/// State that all shards of an engine use.
pub(crate) struct Shared {
    pub(crate) options: Options,
    /// The routes of the cluster. None until Control has published them.
    pub(crate) routes: Option<Arc<Routes>>,
    /// The removed replicas whose rows cannot be deleted before the first routes tell their token ranges.
    pub(super) rows_left: BTreeMap<ShardId, RowsLeft>,
    pub(crate) agenda: Agenda,
    pub(crate) writer: Writer,
    pub(crate) evictions: Evictions,
    pub(crate) full_peers: FullPeers,
    pub(crate) returned_peers: ReturnedPeers,
    pub(crate) recovery: RecoveryTurns,
    /// The time of the wall clock, as last reported.
    pub(crate) clock: Option<WallClock>,
    /// Pending effects of the shards' deliveries and reminders.
    pub(crate) deliveries: Vec<DeliveryEffect>,
    pub(crate) reminders: Vec<ReminderEffect>,
    /// Whether the node drains or stops. Then calls that cannot be routed fail instead of waiting, and any voter may
    /// take over a shard.
    pub(crate) is_draining: bool,
    /// How many numbers [`Self::next_number`] has returned.
    numbers: u64,
}

/// What is known about the rows of a removed replica.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RowsLeft {
    /// It was removed before the start of this engine. The disk shows whether a crash has left rows.
    Possible,
    /// It was removed since the start. Some of its rows may not even be on the disk yet.
    Certain,
}

/// The state that a shard can use while it handles an event.
pub(crate) struct Context<'a> {
    pub(crate) now: Instant,
    pub(crate) shared: &'a mut Shared,
    pub(crate) out: &'a mut Effects,
}

impl Shared {
    pub(super) fn new(options: Options) -> Self {
        let limits = &options.limits;
        Self {
            routes: None,
            rows_left: BTreeMap::new(),
            agenda: Agenda::new(),
            writer: Writer::new(options.index, options.tables_pause, limits.engine),
            evictions: Evictions::default(),
            full_peers: FullPeers::new(limits.engine.full_heard_for),
            returned_peers: ReturnedPeers::new(&options.replicas),
            recovery: RecoveryTurns::new(limits.engine),
            clock: None,
            deliveries: Vec::new(),
            reminders: Vec::new(),
            is_draining: false,
            numbers: 0,
            options,
        }
    }

    /// The first and the last token of a shard, if the shard table is known.
    pub(crate) fn tokens(&self, shard: ShardId) -> Option<(Token, Token)> {
        self.routes.as_ref()?.table.shard(shard).map(|shard| (shard.start, shard.end))
    }

    /// The time of a recent answer of a shard on the disk. `None` if there is none, or if the disk cannot be read.
    pub(crate) fn recent_answer_time(&self, shard: ShardId) -> Option<u64> {
        let (disk, limits) = (&*self.options.disk, &self.options.limits.shard.read);
        gritmesh_shard::recent_answer_time(disk, self.tokens(shard)?, limits).ok()?
    }

    /// Whether the actors of the shard that has this token are leaving memory. Only this engine's shards are known.
    pub(crate) fn is_evicting(&self, token: Token) -> bool {
        self.routes.as_ref().is_some_and(|routes| self.evictions.running(routes.table.shard_of(token).id) > 0)
    }

    /// Records that the connection to a peer is lost.
    pub(super) fn handle_lost(&mut self, peer: NodeId) {
        let shards = self.routes.as_ref().map(|routes| routes.table.shards());
        let holds_replicas = |node: &NodeId| {
            shards.is_none_or(|shards| shards.iter().any(|shard| shard.replicas.contains(node)))
        };
        self.returned_peers.handle_lost(peer, holds_replicas);
    }

    /// Changes that delete the state of a shard: the rows of its actors, the stored time of its clock, and
    /// its format level. Empty if the shard table is not known.
    pub(super) fn key_ranges(&self, shard: ShardId) -> Vec<Change> {
        self.tokens(shard).map_or_else(Vec::new, |tokens| key_ranges(shard, tokens))
    }

    /// Adds the changes of a log entry to write-behind. `own` says that this node has proposed the entry.
    pub(crate) fn write_applied(&mut self, shard: ShardId, changes: Vec<Change>, own: bool) {
        let changes = self.options.sabotage.applied(changes, own);
        self.writer.write_behind(shard, changes);
    }

    /// Removes a replica. The changes in `records` delete its own records, and leave only a tombstone.
    pub(super) fn delete_replica(&mut self, shard: ShardId, records: Vec<Change>) {
        if self.routes.is_none() {
            self.rows_left.insert(shard, RowsLeft::Certain);
        }
        let ranges = self.key_ranges(shard);
        self.writer.delete_shard(shard);
        self.writer.changes(records);
        self.writer.changes(ranges);
    }

    /// Returns a failure if full disks prevent a shard that this node leads from accepting a write. A write that
    /// `frees_space` may use a part of the disk's reserved space.
    pub(crate) fn lacks_room(&self, now: Instant, config: &Config, frees_space: bool) -> Option<Failure> {
        // A write that frees space is accepted only while 5/8 of the reserve is free. That part is kept for the node's
        // own commands, which actually delete the data.
        let has_reserve = |space: DiskSpace| space.free_bytes >= space.reserve_bytes / 8 * 5;
        let disk = &self.options.disk;
        if frees_space && !self.writer.is_full() && disk.space().map_or_else(|| disk.has_room(), has_reserve)
        {
            return None;
        }
        if self.writer.is_full() || !self.options.disk.has_room() {
            return Some(disk_full("the disk of the node that leads the shard is full"));
        }
        self.full_peers
            .lack_majority(now, config)
            .then(|| disk_full("the shard's replicas with free disks are no majority"))
    }

    /// Whether followers accept entries. A leader that needs a full follower sends it all missed entries, which must
    /// not use up the part of the reserve that the node needs to vote and to restart. Leaders repeat dropped entries.
    pub(super) fn has_room_for_entries(&self) -> bool {
        let disk = &self.options.disk;
        disk.has_room() || disk.space().is_none_or(|space| space.free_bytes >= space.reserve_bytes / 16 * 9)
    }

    /// Returns a number that this engine has not used yet, to identify a snapshot stream or the plan of a cut.
    pub(crate) const fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Removes the objects of a shard that has no replica here. The transfer to a new replica waits for the removal.
    pub(super) fn remove_objects(&mut self, shard: ShardId) {
        let Some((start, end)) = self.tokens(shard) else { return };
        let range = token_range(start, end);
        // A range deletion slows down later reads, so a range without objects is skipped.
        let first = self.options.disk.scan(disk_tables::OBJECT, &range.start..&range.end, 1);
        if !first.is_ok_and(|rows| rows.is_empty()) {
            let deletion =
                Change::DeleteRange { table: disk_tables::OBJECT, from: range.start, to: range.end };
            self.writer.remove_packs(shard, vec![deletion]);
        }
    }

    /// Discards all pending work.
    pub(super) fn stop(&mut self) {
        self.writer.stop();
        self.agenda = Agenda::new();
        self.recovery.clear();
        self.deliveries.clear();
        self.reminders.clear();
    }
}

pub(crate) fn disk_full(detail: &str) -> Failure {
    Failure::new(FailureCode::DiskFull, detail)
}
