//! One node of an episode: its engine, its disk, and the work that waits for them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use gritmesh_runtime::{
    Batch, Change, Disk, DiskError, DiskSpace, Incarnation, KeyValue, NodeId, OnPersisted, Reads, Seed,
    Snapshot, Table,
};
use gritmesh_shard::FORMAT_LEVEL;
use gritmesh_sharding::ReplicaOptions;
use gritmesh_testkit::MemoryDisk;
use parking_lot::Mutex;

use super::super::conditions::node_id;
use crate::engine::{BulkTask, Effect, Engine, Event, Options};
use crate::limits::NodeLimits;
use crate::options::Sabotage;
use crate::shard::published::Published;

/// A kind of work. The work of one kind on one node is done in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Queue {
    /// Raft messages that arrive.
    Log,
    /// Envelopes of snapshot transfers that arrive.
    Transfer,
    Routes,
    Batch,
    Load,
    Eviction,
    /// Chunks that are read or checked.
    Task,
}

pub(super) enum Work {
    Event(Box<Event>),
    Write(u64, Vec<Change>),
    Task(Box<BulkTask>),
}

pub(super) struct Site {
    /// `None` while the node is down.
    pub(super) engine: Option<Engine>,
    pub(super) published: Published,
    pub(super) disk: Arc<WatchedDisk>,
    pub(super) queues: BTreeMap<Queue, VecDeque<Work>>,
    /// The kinds of work that wait until the episode releases them.
    pub(super) held: BTreeSet<Queue>,
    /// The result of all writes, if they fail.
    pub(super) write_error: Option<DiskError>,
    /// Whether the episode causes errors, after which the node may halt or refuse a chunk.
    pub(super) expects_errors: bool,
    /// The packets with Raft messages that have arrived, and their senders.
    pub(super) heard: Vec<(NodeId, Vec<Vec<u8>>)>,
    /// The effects that are left to the episode.
    pub(super) effects: Vec<Effect>,
    /// The number of frames with Raft messages that the node has sent.
    pub(super) frames: usize,
    /// How often the node has answered that a snapshot is gone.
    pub(super) gone: usize,
    /// Whether the node has put the replica into quarantine. That may have ended before an episode looks.
    pub(super) was_quarantined: bool,
    /// The highest format level that the node supports after its next start.
    pub(super) format_level: u8,
    /// How long the node keeps dead letters after its next start.
    pub(super) letters_kept: Option<Duration>,
}

impl Site {
    pub(super) fn new() -> Self {
        let disk = WatchedDisk {
            rows: MemoryDisk::read_only(),
            space: Mutex::default(),
            taken: Mutex::default(),
            fault: Mutex::default(),
        };
        Self {
            engine: None,
            published: Published::default(),
            disk: Arc::new(disk),
            queues: BTreeMap::new(),
            held: BTreeSet::new(),
            write_error: None,
            expects_errors: false,
            heard: Vec::new(),
            effects: Vec::new(),
            frames: 0,
            gone: 0,
            was_quarantined: false,
            format_level: FORMAT_LEVEL,
            letters_kept: None,
        }
    }

    pub(super) fn start(&mut self, node: usize, number: u64, limits: &NodeLimits) {
        self.crash();
        self.engine = Some(Engine::new(Options {
            me: node_id(node),
            incarnation: Incarnation(number),
            call_numbers_after: 0,
            index: 0,
            engines: 1,
            disk: Arc::<WatchedDisk>::clone(&self.disk),
            seed: Seed::from_number(number),
            replicas: ReplicaOptions::default(),
            limits: *limits,
            format_level: self.format_level,
            answers_kept: Duration::from_secs(24 * 60 * 60),
            letters_kept: self.letters_kept,
            tables_pause: Duration::from_millis(200),
            sabotage: Sabotage::None,
        }));
    }

    pub(super) fn crash(&mut self) {
        (self.engine, self.published) = (None, Published::default());
        self.queues.clear();
        self.effects.clear();
    }

    pub(super) fn push(&mut self, queue: Queue, work: Work) {
        if self.engine.is_some() {
            self.queues.entry(queue).or_default().push_back(work);
        }
    }

    pub(super) fn push_event(&mut self, queue: Queue, event: Event) {
        if let Event::Consensus { from, messages } = &event {
            self.heard.push((*from, messages.clone()));
        }
        self.push(queue, Work::Event(Box::new(event)));
    }

    pub(super) fn has_halted(&self) -> bool {
        self.effects.iter().any(|effect| matches!(effect, Effect::Fatal(_)))
    }

    /// The tasks that wait, in their order.
    pub(super) fn tasks(&self) -> impl Iterator<Item = &BulkTask> {
        self.queues.get(&Queue::Task).into_iter().flatten().filter_map(|work| match work {
            Work::Task(task) => Some(&**task),
            Work::Event(_) | Work::Write(..) => None,
        })
    }

    pub(super) fn waiting(&self, queue: Queue) -> usize {
        self.queues.get(&queue).map_or(0, VecDeque::len)
    }

    /// The changes of the writes that wait in a queue.
    pub(super) fn unwritten(&self, queue: Queue) -> impl Iterator<Item = &Change> {
        self.queues.get(&queue).into_iter().flatten().flat_map(changes_of)
    }

    /// Does a write. A full disk refuses loads, and takes batches from its reserve.
    pub(super) fn write(&self, queue: Queue, changes: &[Change]) -> Result<(), DiskError> {
        if let Some(error) = &self.write_error {
            return Err(error.clone());
        }
        if queue == Queue::Load && !self.disk.has_room() {
            return Err(DiskError::Full);
        }
        self.disk.rows.apply(changes);
        Ok(())
    }
}

fn changes_of(work: &Work) -> &[Change] {
    match work {
        Work::Write(_, changes) => changes,
        Work::Event(_) | Work::Task(_) => &[],
    }
}

/// A kind of access to a disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    AnyRead,
    Read(Table),
    Snapshot,
}

/// An access that will fail once.
struct Fault {
    access: Access,
    /// The number of such accesses that succeed before it.
    spared: u64,
    error: DiskError,
}

/// A disk that knows which of its snapshots are still in use, and on which a chosen access fails.
pub(super) struct WatchedDisk {
    pub(super) rows: MemoryDisk,
    pub(super) space: Mutex<Option<DiskSpace>>,
    taken: Mutex<Vec<Weak<dyn Reads>>>,
    fault: Mutex<Option<Fault>>,
}

impl WatchedDisk {
    /// Lets one access fail, after `spared` others of its kind.
    pub(super) fn fail(&self, access: Access, spared: u64, error: DiskError) {
        *self.fault.lock() = Some(Fault { access, spared, error });
    }

    /// Whether the access that was chosen to fail is still to come.
    pub(super) fn will_fail(&self) -> bool {
        self.fault.lock().is_some()
    }

    pub(super) fn mend(&self) {
        *self.fault.lock() = None;
    }

    fn attempt(&self, kinds: &[Access]) -> Result<(), DiskError> {
        let mut next = self.fault.lock();
        let Some(fault) = next.take_if(|fault| kinds.contains(&fault.access)) else { return Ok(()) };
        let Some(spared) = fault.spared.checked_sub(1) else { return Err(fault.error) };
        *next = Some(Fault { spared, ..fault });
        Ok(())
    }

    /// The snapshots that prevent the disk from reclaiming space.
    pub(super) fn pinned(&self) -> Vec<Weak<dyn Reads>> {
        self.taken.lock().iter().filter(|snapshot| snapshot.strong_count() > 0).cloned().collect()
    }
}

impl Reads for WatchedDisk {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.attempt(&[Access::AnyRead, Access::Read(table)])?;
        self.rows.get(table, key)
    }

    fn scan(&self, table: Table, range: Range<&[u8]>, limit: usize) -> Result<Vec<KeyValue>, DiskError> {
        self.attempt(&[Access::AnyRead, Access::Read(table)])?;
        self.rows.scan(table, range, limit)
    }
}

impl Disk for WatchedDisk {
    fn write(&self, batch: Arc<Batch>, done: OnPersisted) {
        self.rows.write(batch, done);
    }

    fn has_room(&self) -> bool {
        self.rows.has_room()
    }

    fn space(&self) -> Option<DiskSpace> {
        *self.space.lock()
    }

    fn range_bytes(&self, table: Table, range: Range<&[u8]>) -> Result<u64, DiskError> {
        self.rows.range_bytes(table, range)
    }

    fn snapshot(&self) -> Result<Snapshot, DiskError> {
        self.attempt(&[Access::Snapshot])?;
        let snapshot = self.rows.snapshot()?;
        self.taken.lock().push(Arc::downgrade(&snapshot));
        Ok(snapshot)
    }
}
