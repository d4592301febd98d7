//! One read of the disk fails, or returns damaged bytes. Each reader must then fail, or still give its usual result.
//! Its error must tell damage from a passing failure, because only damage leads to a repair.

use std::fmt::Debug;
use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use gritmesh_actor::{DedupResult, Draft, KeptHistory};
use gritmesh_runtime::{ActorAddress, DiskError, KeyValue, Reads, Rng, Table};
use gritmesh_store::{CONTENT_BYTES_MAX, INLINE_VALUE_BYTES_MAX, ObjectId, ObjectKind};
use gritmesh_testkit::{MemoryDisk, pick};

use super::stock::{ITEMS, filled_shard, keyed, payment};
use crate::fixtures::{ALL, Node, on_commit};
use crate::worlds::draws::small_limits;
use crate::worlds::simple_shard::{SimpleShard, address, call, message, remind};
use crate::worlds::violation::{Checked, demand, same};
use crate::{
    ActorKey, Command, Commands, CutLimits, CutPlanner, FenceCommand, Histories, HistoryLimits, ReadLimits,
    ShardStateError, ShardStateMachine, SnapshotAssembly, StateLimits, TransferLimits, attach_packs,
    detach_packs, disk_tables, pending, queries, retention,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Unavailable,
    /// The checksum of the database reveals damage.
    Corrupt,
    /// This bit of an object or of a pending message is wrong, modulo the length of the row.
    Flipped(usize),
}

/// A disk on which one read has a fault.
struct FaultyDisk {
    disk: MemoryDisk,
    fault: Fault,
    faulty_read: u64,
    reads: AtomicU64,
}

impl FaultyDisk {
    fn new(disk: &MemoryDisk, fault: Fault, faulty_read: u64) -> Arc<Self> {
        Arc::new(Self { disk: disk.clone(), fault, faulty_read, reads: AtomicU64::new(0) })
    }

    /// Counts a read, and applies the fault if it is due.
    fn count(&self, table: Table, row: Option<&mut Vec<u8>>) -> Result<(), DiskError> {
        if self.reads.fetch_add(1, Ordering::Relaxed) != self.faulty_read {
            return Ok(());
        }
        let has_hash = table == disk_tables::OBJECT || table == disk_tables::OUTBOX;
        match (self.fault, row) {
            (Fault::Unavailable, _) => {
                let source = Arc::new(ErrorKind::Other.into());
                return Err(DiskError::Io { operation: "reading", path: "memory".into(), source });
            }
            (Fault::Corrupt, _) => return Err(DiskError::Corrupt { detail: "a row".into() }),
            (Fault::Flipped(bit), Some(row)) if has_hash => {
                let at = bit / 8 % row.len();
                row[at] ^= 1 << (bit % 8);
            }
            (Fault::Flipped(_), _) => {}
        }
        Ok(())
    }
}

impl Reads for FaultyDisk {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        let mut row = self.disk.get(table, key)?;
        self.count(table, row.as_mut())?;
        Ok(row)
    }

    fn scan(&self, table: Table, range: Range<&[u8]>, limit: usize) -> Result<Vec<KeyValue>, DiskError> {
        let mut rows = self.disk.scan(table, range, limit)?;
        self.count(table, rows.first_mut().map(|(_, row)| row))?;
        Ok(rows)
    }
}

struct Faults<'a> {
    rng: &'a mut Rng,
    disk: &'a MemoryDisk,
    /// Whether the readers check the hashes of all that they use.
    flips_bits: bool,
}

impl Faults<'_> {
    fn intact(&self) -> Arc<FaultyDisk> {
        FaultyDisk::new(self.disk, Fault::Unavailable, u64::MAX)
    }

    /// Disks that have a fault in one of the reads that `intact` has counted.
    fn draw(&mut self, intact: &FaultyDisk) -> Vec<Arc<FaultyDisk>> {
        let (reads, mut disks) = (intact.reads.load(Ordering::Relaxed), Vec::new());
        for _ in 0..(2 * reads).min(6) {
            let flipped = Fault::Flipped(self.rng.below(1 << 20) as usize);
            let third = if self.flips_bits { flipped } else { Fault::Unavailable };
            let fault = pick(self.rng, &[Fault::Unavailable, Fault::Corrupt, third]);
            disks.push(FaultyDisk::new(self.disk, fault, self.rng.below(reads)));
        }
        disks
    }

    fn check<T: Debug>(
        &mut self,
        what: &str,
        read: impl Fn(&dyn Reads) -> Result<T, ShardStateError>,
    ) -> Checked {
        let intact = self.intact();
        let usual = format!("{:?}", read(&*intact));
        for disk in self.draw(&intact) {
            let (found, fault) = (read(&*disk), disk.fault);
            let is_reported = found.as_ref().err().is_some_and(|error| match (fault, error) {
                (Fault::Unavailable, _) => !error.is_damage(),
                (Fault::Corrupt, ShardStateError::NotFound | ShardStateError::NotKept { .. }) => false,
                _ => error.is_damage(),
            });
            if !is_reported {
                let what = format!("{what} with {fault:?} in read {}", disk.faulty_read);
                same(&what, &format!("{found:?}"), &usual)?;
            }
        }
        Ok(())
    }
}

/// Long arguments are in the row of the outbox, but outside of the message.
pub(super) fn play_long_message(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(small_limits(rng)), address("a"));
    let sent = payment(&actor, vec![3; CONTENT_BYTES_MAX + 1]);
    let (sender, receiver) = (ActorKey::of(&actor), ActorKey::of(&sent.to));
    let mut history = shard.open(&actor)?;
    shard.step(&mut *history, Draft { sends: vec![sent], ..call() })?;
    Faults { rng, disk: &shard.replica.tables, flips_bits: true }.check("a long message", |reads| {
        let messages = pending::pending_of_pair(&sender, &receiver, 0, 1, reads, &ReadLimits::PRODUCTION)?;
        Ok(messages.iter().map(|it| ObjectId::of(ObjectKind::Message, &it.arguments)).collect::<Vec<_>>())
    })
}

/// A page of a collection ends at its limit of bytes, and no read of the disk is for a value after it.
pub(super) fn play_page(rng: &mut Rng) -> Checked {
    const VALUE_BYTES: usize = INLINE_VALUE_BYTES_MAX + 1;
    let (mut shard, actor) = (SimpleShard::new(HistoryLimits::PRODUCTION), address("a"));
    let mut history = shard.open(&actor)?;
    let mut items = history.read(ITEMS)?;
    (0..6_u8).for_each(|number| items.put(&[2 * number], vec![number; VALUE_BYTES]));
    shard.step(&mut *history, Draft { collections: vec![(ITEMS, items.flush()?)], ..call() })?;
    let (count, added, removed) = (1 + rng.below(3) as usize, rng.below(8) as u8, rng.below(8) as u8);
    let read = |limit, bytes| -> Checked<_> {
        let disk = FaultyDisk::new(&shard.replica.tables, Fault::Unavailable, u64::MAX);
        let histories = Histories::new(disk.clone(), Arc::<Node>::default(), HistoryLimits::PRODUCTION);
        let mut items = histories.open(&actor)?.read(ITEMS)?;
        items.put(&[added], vec![9; VALUE_BYTES]);
        items.remove(&[removed]);
        let entries = items.page(&[], None, limit, bytes)?;
        Ok((disk.reads.load(Ordering::Relaxed), entries))
    };
    let bytes = count * (1 + VALUE_BYTES) - pick(rng, &[0, VALUE_BYTES]);
    same("the reads and the entries of a page", read(16, bytes)?, read(count, usize::MAX)?)
}

/// A change counts the entries with a read, and cannot report that the read has failed. So the flush must, because the
/// turn may have used the wrong count.
pub(super) fn play_changes(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(HistoryLimits::PRODUCTION), address("a"));
    let mut history = shard.open(&actor)?;
    let mut items = history.read(ITEMS)?;
    // The tree needs several leaves, because its root is already in memory.
    (0..300_u16).for_each(|number| items.put(&(2 * number).to_be_bytes(), vec![1; 60]));
    shard.step(&mut *history, Draft { collections: vec![(ITEMS, items.flush()?)], ..call() })?;
    let [added, removed] = [(); 2].map(|()| (rng.below(600) as u16).to_be_bytes());
    let change = |disk: Arc<FaultyDisk>| -> Checked<_> {
        let histories = Histories::new(disk, Arc::<Node>::default(), HistoryLimits::PRODUCTION);
        let mut items = histories.open(&actor)?.read(ITEMS)?;
        items.put(&added, vec![2]);
        items.remove(&removed);
        Ok((items.len(), items.flush()?.root))
    };
    let disk = |faulty_read| FaultyDisk::new(&shard.replica.tables, Fault::Unavailable, faulty_read);
    let intact = disk(u64::MAX);
    let usual = change(Arc::clone(&intact))?;
    for faulty_read in 0..intact.reads.load(Ordering::Relaxed) {
        if let Ok(found) = change(disk(faulty_read)) {
            same("the length and the root of a collection after a failed read", found, usual)?;
        }
    }
    Ok(())
}

pub(super) fn play(rng: &mut Rng) -> Checked {
    let (shard, actors) = filled_shard(rng)?;
    let mut faults = Faults { rng, disk: &shard.replica.tables, flips_bits: true };
    check_turn(&mut faults, &actors[0])?;
    check_histories(&mut faults, &actors[0])?;
    let log = &shard.replica.log;
    let at = faults.rng.below(log.len() as u64) as usize;
    let (stub, _) = detach_packs(&Commands::encode(&log[at]).into())?;
    faults.check("an entry", |reads| attach_packs(&stub, at as u64 + 1, reads))?;
    faults.flips_bits = false;
    let fence = Command::Fence(FenceCommand { tokens: ALL, sequence: 1, fences: Vec::new() });
    let commands = [log[at].clone(), log[0].clone(), vec![fence]].concat();
    faults.check("an entry that is applied again after an error", |reads| {
        let mut state = ShardStateMachine::at(99, StateLimits::PRODUCTION);
        let first = state.apply(100, commands.clone(), reads);
        first.or_else(|_| state.apply(100, commands.clone(), reads))
    })?;
    check_lists(&mut faults, &actors[0])
}

/// Checks the readers that verify what they read.
fn check_histories(faults: &mut Faults<'_>, actor: &ActorAddress) -> Checked {
    let (key, peer) = (ActorKey::of(actor), ActorKey::of(&address("x")));
    let (kept, limits) = (KeptHistory { steps: Some(1), age: None }, small_limits::<CutLimits>(faults.rng));
    faults.check("a state", |reads| queries::show(reads, actor, None))?;
    faults.check("the newest state", |reads| queries::newest_state(reads, &key))?;
    faults.check("the newest build", |reads| queries::newest_build(reads, &key))?;
    faults.check("a verification", |reads| queries::verify_actor(reads, actor, u64::MAX))?;
    faults.check("the outbox", |reads| queries::outbox(reads, actor))?;
    faults.check("the messages of a pair", |reads| {
        pending::pending_of_pair(&key, &peer, 0, 9, reads, &ReadLimits::PRODUCTION)
    })?;
    faults.check("a purge", |reads| crate::plan_purge(reads, &key, ALL))?;
    faults.check("a cut", |reads| {
        let Some(mut planner) = CutPlanner::begin(reads, &key, &kept, 0, &limits)? else { return Ok(None) };
        while planner.search(reads)? {}
        Ok(Some(planner.finish(reads)?.command))
    })
}

/// Checks the readers that rely on the checksums of the database.
fn check_lists(faults: &mut Faults<'_>, actor: &ActorAddress) -> Checked {
    let (limits, transfer) = (small_limits::<ReadLimits>(faults.rng), TransferLimits::PRODUCTION);
    let head = queries::head(faults.disk, actor)?.ok_or("an actor has no head")?;
    faults.check("the log", |reads| queries::log(reads, actor, Some(head.id), 9))?;
    faults.check("an object", |reads| queries::object(reads, actor, &head.id))?;
    faults.check("a copy", |reads| crate::intact_pack(reads, actor.token(), &head.id))?;
    faults.check("a sent message", |reads| queries::sent_message(reads, actor, &head.id, 9))?;
    faults.check("the letters", |reads| queries::dead_letters(reads, actor))?;
    faults.check("a pause", |reads| queries::paused(reads, actor))?;
    faults.check("the pauses", |reads| queries::paused_page(reads, ALL, None))?;
    faults.check("the actors", |reads| queries::stored_actors(reads, ALL, None, 9))?;
    faults.check("the pairs", |reads| pending::pending_pairs(reads, ALL, None, 9, &limits))?;
    faults.check("the reminders", |reads| pending::pending_reminders(reads, ALL, None, 9, &limits))?;
    faults.check("old letters", |reads| retention::expired_dead_letters(reads, ALL, None, 30, 9, &limits))?;
    faults.check("old answers", |reads| {
        retention::expired_idempotency_records(reads, ALL, None, 30, 9, &limits)
    })?;
    faults.check("a request for a transfer", |reads| SnapshotAssembly::new(ALL, transfer).request(reads))?;
    let request = SnapshotAssembly::new(ALL, transfer).request(&MemoryDisk::default())?;
    let request = request.ok_or("a new transfer has no request")?;
    faults.check("a chunk", |reads| crate::next_chunk(reads, &request, &request.cursor, false, &transfer))
}

/// A turn makes its usual step or none. If it makes none because of damage, the node must learn of the damage.
fn check_turn(faults: &mut Faults<'_>, actor: &ActorAddress) -> Checked {
    let (intact, limits) = (faults.intact(), small_limits::<HistoryLimits>(faults.rng));
    let run = |disk: &Arc<FaultyDisk>, node: &Arc<Node>| {
        turn(&Histories::new(Arc::<FaultyDisk>::clone(disk), Arc::<Node>::clone(node), limits), node, actor)
    };
    let usual = run(&intact, &Arc::default())?;
    for _ in 0..3 {
        for disk in faults.draw(&intact) {
            let (node, fault) = (Arc::<Node>::default(), disk.fault);
            let what = format!("a turn with {fault:?} in read {}", disk.faulty_read);
            match run(&disk, &node) {
                Ok(found) => same(&what, &found, &usual)?,
                Err(error) => {
                    let is_reported =
                        !node.damages.lock().is_empty() || node.has_damaged_record.load(Ordering::Relaxed);
                    demand(is_reported == (fault != Fault::Unavailable), || {
                        format!("{what} ends with {error}; whether damage is reported: {is_reported}")
                    })?;
                }
            }
        }
    }
    Ok(())
}

/// Reads and changes all parts of an actor. Returns a description of what was read, and the proposed step.
fn turn(histories: &Histories, node: &Node, actor: &ActorAddress) -> Checked<(String, Command)> {
    let mut history = histories.open(actor)?;
    let verdicts = [history.deduplicate(&message(&address("x"), 1, &[])), history.deduplicate(&keyed(0))];
    let is_undecided =
        |it: &DedupResult| matches!(it, DedupResult::OutOfOrder | DedupResult::CachedReply(Err(_)));
    demand(!verdicts.iter().any(is_undecided), || format!("{verdicts:?}"))?;
    let mut items = history.read(ITEMS)?;
    items.put(&[0], vec![9]);
    items.remove(&[1]);
    let read = (history.load(), items.len(), items.get(&[2])?, items.range(&[], None, 9)?);
    let draft = Draft {
        collections: vec![(ITEMS, items.flush()?)],
        sends: vec![payment(actor, Vec::new())],
        reminders: vec![remind("tick", "ring", None)],
        ..Draft::new("pay".into(), message(&address("y"), 1, &[]))
    };
    history.commit(Some(draft), on_commit().0);
    let proposal = node.queue.lock().pop().ok_or("no step is proposed")?;
    Ok((format!("{verdicts:?}, {read:?}, {:?}", history.reminders()), proposal.command))
}
