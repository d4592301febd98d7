//! The part of the world of engines in which transfers of snapshots end while the disk refuses their parts.
//!
//! **Problem.** Between whole engines, a transfer seldom ends during the pause of a refused write. If it does, later
//! deletions often hide the late write.
//!
//! **Design.** The receivers of one engine get offers, checked chunks, results of writes and ticks in any order. Each
//! part is one row with its own key, so each write shows to which transfer it belongs.
//!
//! * A write begins only while its transfer runs, and a stored part is not written again.
//! * No transfer begins while the disk has a write of an earlier transfer of the shard.
//! * A complete snapshot waits for no write of another shard.
//! * Once the disk accepts writes again, all parts of the running transfers are stored.
//!
//! **Deliberately absent.** The leader, the content of chunks, and rows other than objects.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{Change, DiskError, Incarnation, Instant, NodeId, Rng, Seed, ShardId, Token};
use gritmesh_shard::{Cursor, SnapshotAssembly, TransferRequest, keys};
use gritmesh_sharding::{Config, SnapshotMeta};
use gritmesh_store::ObjectId;
use gritmesh_testkit::{Checked, MemoryDisk, pick, require};

use super::{Offer, SnapshotReceiver, SnapshotReceivers};
use crate::disk_tables;
use crate::engine::context::world::{empty_snapshot, shared_of_one_shard, shared_with};
use crate::engine::context::{Context, Shared};
use crate::engine::{BulkTask, Effect, Effects, Outbound, Persist, Run, StreamId};
use crate::limits::NodeLimits;
use crate::wire::Bulk;

/// The number of events in one run.
const EVENTS: usize = 300;

/// Simulates the transfers to the replicas of two shards.
///
/// # Errors
/// If a rule is broken.
pub(crate) fn play(seed: u64) -> Checked {
    check_slow_leader(&mut Seed::from_number(seed).child("slow leader").rng());
    check_removed_objects(&mut Seed::from_number(seed).child("removed objects").rng());
    check_late_chunks(&mut Seed::from_number(seed).child("late chunks").rng());
    let mut world = World::new(&Seed::from_number(seed).child("refused parts"));
    world.run().map_err(|wrong| format!("transfers at {}: {wrong}", world.now))
}

/// A follower stays patient with a slow leader, does not blame it for its own delays, and grants a window of chunks.
/// It begins again only for a later snapshot, for another leader, or if its own snapshot is gone.
fn check_slow_leader(rng: &mut Rng) {
    let (limits, shard, tokens) = (NodeLimits::default(), ShardId(0), (Token(0), Token(u64::MAX)));
    let (mut shared, mut out, from, other) =
        (shared_with(&limits), Effects::new(), NodeId([2; 32]), NodeId([3; 32]));
    let context = &mut Context { now: Instant::ZERO, shared: &mut shared, out: &mut out };
    let meta = |index| SnapshotMeta { index, term: 1, config: Config::default() };
    let assembly = || SnapshotAssembly::new(tokens, limits.shard.transfer);
    let request = TransferRequest { tokens, cursor: Cursor::first(tokens), heads: Vec::new(), end: None };
    let offer = Offer { shard, tokens, from, meta: meta(7), applied: 0 };
    let (mut receiver, mut patience) = (SnapshotReceiver::new(offer, 1, assembly(), context.now), 0_u32);
    let time_out = |receiver: &mut SnapshotReceiver, context: &mut Context<'_>| {
        context.now = receiver.deadline();
        assert!(receiver.handle_tick(context), "a follower gives up a transfer that makes progress");
    };
    for stream in 1..4 {
        let retries = rng.below(u64::from(limits.pulls.asks) + 1) as u32;
        patience = patience.max(retries);
        for _ in 0..retries {
            time_out(&mut receiver, context);
            receiver.handle_checked(assembly(), Vec::new());
        }
        if retries > 0 && stream > 1 {
            let ended = StreamId { shard, index: 7, stream: stream - 1 };
            let is_taken =
                (0..=limits.pulls.parts).any(|at| receiver.accept_chunk(from, ended, at, Vec::new()));
            assert!(!is_taken, "a late chunk of an ended stream is accepted");
        }
        receiver.ask(stream, &request, context);
        for number in 0..=rng.below(u64::from(limits.pulls.parts) + 1) as u32 {
            let is_taken =
                receiver.accept_chunk(from, StreamId { shard, index: 7, stream }, number, Vec::new());
            assert_eq!(is_taken, number < limits.pulls.parts, "whether chunk {number} is accepted");
        }
        receiver.check_next(context);
        time_out(&mut receiver, context);
        receiver.handle_checked(assembly(), vec![Change::put(disk_tables::OBJECT, vec![0_u8], vec![0_u8])]);
        receiver.take_objects();
        time_out(&mut receiver, context);
        receiver.handle_loaded();
        receiver.ask_more(context);
        let Some(Effect::Send(Outbound::Bulk { bulk: Bulk::More { up_to, .. }, .. })) =
            context.out.take_others().last()
        else {
            panic!("a follower with room requests no chunk")
        };
        let expected = (limits.pulls.parts + 1, 0, context.now + limits.pulls.again * 2_u32.pow(patience));
        assert_eq!(
            (up_to, receiver.here().asked, receiver.deadline()),
            expected,
            "the request after a chunk"
        );
    }
    let [gone, offered] = [(); 2].map(|()| (pick(rng, &[from, from, other]), pick(rng, &[6_u64, 7, 7, 8])));
    receiver.handle_gone(gone.0, gone.1, context);
    receiver.handle_offer(offered.0, meta(offered.1), context);
    let restarts = gone == (from, 7) || offered.0 != from || offered.1 > 7;
    let has_task = context.out.take_others().any(|effect| matches!(effect, Effect::Run(Run::Bulk(_))));
    let found = (has_task, (receiver.from(), receiver.here().index), receiver.waits_for_newer(context));
    assert_eq!(
        found,
        (restarts, if restarts { offered } else { (from, 7) }, false),
        "an offer after {gone:?} is gone"
    );
}

/// The offer of a snapshot to an empty replica of the only shard.
fn first_offer() -> Offer {
    let meta = SnapshotMeta { index: 7, term: 1, config: Config::default() };
    Offer { shard: ShardId(0), tokens: (Token(0), Token(u64::MAX)), from: NodeId([2; 32]), meta, applied: 0 }
}

/// A transfer begins only after the objects of a former replica have left the disk. Else it could lose its own.
fn check_removed_objects(rng: &mut Rng) {
    let (disk, shard, now) = (MemoryDisk::read_only(), ShardId(0), Instant::ZERO);
    for _ in 0..rng.below(4) {
        let key = keys::object(Token(rng.next_u64()), &ObjectId::from_bytes([1; 32]));
        disk.apply(&[Change::put(disk_tables::OBJECT, key, vec![0_u8])]);
    }
    let (mut shared, mut out) = (shared_of_one_shard(&NodeLimits::default(), &disk), Effects::new());
    let context = &mut Context { now, shared: &mut shared, out: &mut out };
    let begins = |context: &mut Context<'_>| {
        let mut receivers = SnapshotReceivers::default();
        receivers.handle_offer(first_offer(), context);
        receivers.is_receiving(shard)
    };
    context.shared.remove_objects(shard);
    assert_eq!(begins(context), disk.rows().is_empty(), "whether a transfer begins before a removal");
    if let Some(Persist::Write { batch, .. }) = context.shared.writer.begin(now) {
        assert!(!begins(context), "a transfer begins while a removal is being written");
        disk.apply(&batch.changes);
        context.shared.writer.handle_completed(now, Ok(()));
    }
    assert!(disk.rows().is_empty() && begins(context), "a removal of objects does not end");
}

/// A chunk counts only for the request that it answers, even if its follower has restarted since.
fn check_late_chunks(rng: &mut Rng) {
    let (limits, Offer { shard, tokens, from, meta, .. }) = (NodeLimits::default(), first_offer());
    let (first, mut requested) = (rng.below(1_000), Vec::new());
    for incarnation in first..first + 3 {
        let (mut shared, mut out) = (shared_with(&limits), Effects::new());
        shared.options.incarnation = Incarnation(incarnation);
        let context = &mut Context { now: Instant::ZERO, shared: &mut shared, out: &mut out };
        let mut receivers = SnapshotReceivers::default();
        receivers.handle_offer(first_offer(), context);
        for _ in 0..=rng.below(3) {
            let request =
                TransferRequest { tokens, cursor: Cursor::first(tokens), heads: Vec::new(), end: None };
            let assembly = SnapshotAssembly::new(tokens, limits.shard.transfer);
            let checked = super::Checked { assembly, rows: Vec::new(), request: Some(request) };
            receivers.handle_checked(shard, 1, Ok(checked), context).expect("the chunk is intact");
            requested.extend(context.out.take_others().filter_map(|effect| match effect {
                Effect::Send(Outbound::Bulk { bulk: Bulk::Pull { stream, .. }, .. }) => Some(stream),
                _ => None,
            }));
        }
        for (number, stream) in (1_usize..).zip(requested.iter().copied()) {
            receivers.handle_chunk(
                from,
                StreamId { shard, index: meta.index, stream },
                (0, Vec::new()),
                context,
            );
            let is_taken = receivers.here(shard).is_some_and(|fetch| fetch.chunks > 0);
            assert_eq!(is_taken, number == requested.len(), "whether a chunk for request {number} counts");
        }
    }
}

struct World {
    rng: Rng,
    now: Instant,
    shared: Shared,
    receivers: SnapshotReceivers,
    /// The id of the running transfer of each shard.
    running: BTreeMap<ShardId, u64>,
    /// The last entry that the replicas have applied.
    applied: u64,
    /// The checks of chunks that have not ended, each with its shard and its transfer.
    checks: Vec<(ShardId, u64, SnapshotAssembly)>,
    /// The shard and the transfer of each checked part that is not stored, by its key.
    unstored: BTreeMap<Vec<u8>, (ShardId, u64)>,
    /// The writes in flight, each with its number, its shard and the key of its part.
    writes: Vec<(u64, ShardId, Vec<u8>)>,
}

impl World {
    fn new(seed: &Seed) -> Self {
        let (mut rng, mut limits) = (seed.rng(), NodeLimits::default());
        // Each checked part gets a write of its own.
        limits.pulls.load_bytes = 1;
        limits.pulls.again = Duration::from_millis(200);
        limits.pulls.load_again = Duration::from_millis(pick(&mut rng, &[10, 150, 500]));
        Self {
            rng,
            now: Instant::ZERO,
            shared: shared_with(&limits),
            receivers: SnapshotReceivers::default(),
            running: BTreeMap::new(),
            applied: 0,
            checks: Vec::new(),
            unstored: BTreeMap::new(),
            writes: Vec::new(),
        }
    }

    fn run(&mut self) -> Checked {
        for _ in 0..EVENTS {
            let (shard, pause_ms) = (ShardId(self.rng.below(2) as u32), self.rng.below(200));
            let refusal = if self.rng.chance(0.5) { DiskError::Full } else { DiskError::Overloaded };
            match self.rng.below(12) {
                0..3 => self.offer(shard)?,
                3..6 => self.end_check()?,
                6 => self.end_write(Ok(()))?,
                7..9 => self.end_write(Err(refusal))?,
                9 => {
                    self.complete_other_shard()?;
                    self.end_transfer(shard);
                }
                _ => self.tick(Duration::from_millis(pause_ms))?,
            }
        }
        self.tick(self.shared.options.limits.pulls.load_again)?;
        while !self.writes.is_empty() {
            self.end_write(Ok(()))?;
        }
        let is_needed = |(shard, pull): &(ShardId, u64)| self.running.get(shard) == Some(pull);
        require(!self.unstored.values().any(is_needed), || "a refused part is never stored".to_owned())?;
        require(self.receivers.next_load_deadline().is_none(), || "a paused write is left".to_owned())
    }

    /// The leader offers a snapshot. It may be later than the one that is being fetched.
    fn offer(&mut self, shard: ShardId) -> Checked {
        let index = self.applied + 1 + self.rng.below(10);
        let meta = SnapshotMeta { index, term: 1, config: Config::default() };
        let (tokens, from) = ((Token(0), Token(u64::MAX)), NodeId([2; 32]));
        let offer = Offer { shard, tokens, from, meta, applied: self.applied };
        self.feed(|receivers, context| receivers.handle_offer(offer, context))
    }

    /// The oldest check of a chunk ends with a new part.
    fn end_check(&mut self) -> Checked {
        if self.checks.is_empty() {
            return Ok(());
        }
        let (shard, pull, assembly) = self.checks.remove(0);
        let key = self.rng.next_u64().to_be_bytes().to_vec();
        self.unstored.insert(key.clone(), (shard, pull));
        let rows = vec![Change::put(disk_tables::OBJECT, key, vec![0_u8])];
        let checked = super::Checked { assembly, rows, request: None };
        let handled =
            self.feed(|receivers, context| receivers.handle_checked(shard, pull, Ok(checked), context))?;
        handled.map_err(|error| error.to_string())
    }

    /// A third shard receives a snapshot that has no parts to write.
    fn complete_other_shard(&mut self) -> Checked {
        self.offer(ShardId(2))?;
        let (shard, pull, _) = self.checks.pop().ok_or("an offer begins no transfer")?;
        let assembly = empty_snapshot(self.shared.options.limits.shard.transfer);
        let checked = super::Checked { assembly, rows: Vec::new(), request: None };
        let is_ready = self.feed(|receivers, context| {
            receivers.handle_checked(shard, pull, Ok(checked), context).is_ok()
                && receivers.take_complete(shard).is_some()
        })?;
        require(is_ready, || "a complete snapshot waits for other shards".to_owned())
    }

    /// The disk reports the result of any one write.
    fn end_write(&mut self, result: Result<(), DiskError>) -> Checked {
        if self.writes.is_empty() {
            return Ok(());
        }
        let at = self.rng.below(self.writes.len() as u64) as usize;
        let (number, _, key) = self.writes.remove(at);
        if result.is_ok() {
            self.unstored.remove(&key);
        }
        let handled = self.feed(|receivers, context| receivers.handle_loaded(number, result, context))?;
        handled.map(drop).map_err(|error| error.to_string())
    }

    /// The replica is removed, or it applies an entry.
    fn end_transfer(&mut self, shard: ShardId) {
        self.running.remove(&shard);
        if self.rng.chance(0.5) {
            self.receivers.forget(shard);
        } else {
            self.applied += 1;
            let applied = self.applied;
            self.receivers.forget_if_overtaken(shard, || applied);
        }
    }

    fn tick(&mut self, after: Duration) -> Checked {
        self.now += after;
        self.feed(|receivers, context| {
            receivers.handle_tick(context);
            receivers.retry_loads(context);
        })
    }

    /// Passes an event to the receivers, and checks its effects.
    fn feed<T>(&mut self, event: impl FnOnce(&mut SnapshotReceivers, &mut Context<'_>) -> T) -> Checked<T> {
        let mut out = Effects::new();
        let mut context = Context { now: self.now, shared: &mut self.shared, out: &mut out };
        let result = event(&mut self.receivers, &mut context);
        // A timeout or an offer can end a transfer, too.
        self.running.retain(|shard, _| self.receivers.is_receiving(*shard));
        for effect in out.take_others() {
            if let Effect::Run(Run::Bulk(task)) = effect
                && let BulkTask::Check { shard, pull, assembly, .. } = *task
            {
                let is_new = self.running.insert(shard, pull) != Some(pull);
                let is_writing = self.writes.iter().any(|(_, of, _)| *of == shard);
                require(!(is_new && is_writing), || "a transfer begins during an earlier write".to_owned())?;
                self.checks.push((shard, pull, *assembly));
            }
        }
        for write in out.take_for_disk() {
            self.begin_write(write)?;
        }
        Ok(result)
    }

    fn begin_write(&mut self, write: Persist) -> Checked {
        let Persist::Load { number, rows, .. } = write else {
            return Err("objects are written in a batch".to_owned());
        };
        let [Change::Put { key, .. }] = &rows[..] else { return Err("a write is not one part".to_owned()) };
        let Some((shard, pull)) = self.unstored.get(key).copied() else {
            return Err("a stored part is written again".to_owned());
        };
        self.writes.push((number, shard, key.clone()));
        require(self.running.get(&shard) == Some(&pull), || {
            format!("a part of shard {shard} is written after its transfer has ended")
        })
    }
}
