//! Group commit with two threads that take turns.
//!
//! After a write, the thread that made it calls the completions itself, so a single batch needs no context
//! switch. While it calls them, the other thread writes the next group. Only one thread writes at a time, and
//! only one calls completions, in the order of the writes.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use gritmesh_runtime::{Batch, Change, DiskError, OnPersisted, Table};
use parking_lot::{Condvar, Mutex};
use rocksdb::{ColumnFamily, DB, WriteBatch};

use crate::snapshot::families;
use crate::space::{FreeSpace, Space, WriteKind};
use crate::stall::{PROBED_EVERY, Stall};
use crate::synced::SyncedNumber;

/// Limit of queued batches. Every engine has a few batches in flight, so a full queue means that the disk is too
/// slow. Further batches fail with `Overloaded`.
const BATCHES_WAITING_MAX: usize = 1024;

/// Limit of queued bytes, so that a slow disk does not exhaust the memory. An empty queue accepts a batch even
/// if it exceeds this limit.
const BYTES_WAITING_MAX: usize = 64 << 20;

/// Maximum number of bytes in one write. Compared with the cost of writing so many bytes, the cost of the
/// sync is small. A larger write would only delay the first batches in it.
const BYTES_PER_WRITE: usize = 8 << 20;

/// One thread writes while the other calls completions.
const THREADS: usize = 2;

/// Bytes that the database adds to a change: its kind, its table, two lengths and the header of a record.
const OVERHEAD_BYTES: usize = 32;

/// An entry in the queue: a batch, or only the completion of a refused batch.
struct QueuedBatch {
    /// `None` if the batch was refused. A refused batch still gets an entry, because completions are called in order.
    /// These entries cannot pile up, because callers limit their pending writes.
    batch: Option<Arc<Batch>>,
    bytes: usize,
    done: OnPersisted,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<QueuedBatch>,
    batches: usize,
    bytes: usize,
    /// Whether one of the threads is writing.
    writing: bool,
    closed: bool,
}

impl Queue {
    fn has_room(&self, bytes: usize) -> bool {
        self.batches < BATCHES_WAITING_MAX && (self.bytes == 0 || self.bytes + bytes <= BYTES_WAITING_MAX)
    }

    /// Removes the oldest batches, as many as fit into one write.
    fn take_group(&mut self) -> Vec<QueuedBatch> {
        let mut group = Vec::with_capacity(self.waiting.len());
        let mut bytes = 0;
        while let Some(next) = self.waiting.front()
            && (group.is_empty() || bytes + next.bytes <= BYTES_PER_WRITE)
        {
            bytes += next.bytes;
            let next = self.waiting.pop_front().expect("the queue has a front");
            self.batches -= usize::from(next.batch.is_some());
            self.bytes -= next.bytes;
            group.push(next);
        }
        group
    }
}

/// The state that both threads share with the callers.
struct Shared {
    queue: Mutex<Queue>,
    /// Signals that batches are queued and no thread is writing.
    ready: Condvar,
    /// Locked by the thread that calls completions. The thread locks it before it lets the other thread
    /// write, so that completions run in the order of the writes.
    completing: Mutex<()>,
    /// Locked by the thread that writes.
    stall: Mutex<Stall>,
    /// The first I/O error of a write. All later batches fail with it, so that the node stops even if the first caller
    /// ignores it. The failed write may be in the log. RocksDB's recovery from a lack of space would discard it table
    /// by table, and a crash during that would leave a part of it. A start applies all of it.
    failure: OnceLock<DiskError>,
}

/// The queue of batches, and the two threads that write them.
pub(crate) struct Writer {
    shared: Arc<Shared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Writer {
    /// Starts the threads, which call the completions. If this is called on a tokio runtime, completions run
    /// in its context, because they may run handlers that need the runtime.
    pub(crate) fn start(
        database: &Arc<DB>,
        options: &rocksdb::Options,
        tables: &'static [Table],
        space: &Space,
        synced: &SyncedNumber,
    ) -> io::Result<Self> {
        let shared = Shared {
            queue: Mutex::default(),
            ready: Condvar::new(),
            completing: Mutex::default(),
            stall: Mutex::new(Stall::new(space.clone(), options.clone())),
            failure: OnceLock::new(),
        };
        let writer = Self { shared: Arc::new(shared), threads: Mutex::default() };
        for _ in 0..THREADS {
            let (shared, database, space) = (Arc::clone(&writer.shared), Arc::clone(database), space.clone());
            let synced = synced.clone();
            let runtime = tokio::runtime::Handle::try_current().ok();
            let thread = std::thread::Builder::new().name("disk".into()).spawn(move || {
                let _entered = runtime.as_ref().map(tokio::runtime::Handle::enter);
                let _closes = CloseAtEnd(&shared);
                let families = families(&database, tables);
                let (stall, failure) = (&shared.stall, &shared.failure);
                let committer = Committer { database: &database, families, space, synced, stall, failure };
                while shared.take_turn(&committer) {}
            })?;
            writer.threads.lock().push(thread);
        }
        Ok(writer)
    }

    /// Adds a batch to the queue.
    pub(crate) fn write(&self, batch: Arc<Batch>, done: OnPersisted) {
        self.shared.write(batch, done);
    }

    /// Returns a function that adds a batch to the queue, and ignores the result.
    pub(crate) fn write_later(&self, batch: Batch) -> impl FnOnce() + Send + use<> {
        let shared = Arc::clone(&self.shared);
        move || shared.write(batch.into(), Box::new(drop))
    }

    /// Writes all queued batches and stops the threads. Later batches fail with `Closed`.
    pub(crate) fn close(&self) {
        self.shared.queue.lock().closed = true;
        self.shared.ready.notify_all();
        let threads = std::mem::take(&mut *self.threads.lock());
        // If a completion drops the last reference to the disk, this code runs on one of the threads itself.
        // A thread cannot wait for its own end, so the threads stop without being joined.
        let me = std::thread::current().id();
        if threads.iter().any(|thread| thread.thread().id() == me) {
            return;
        }
        for thread in threads {
            // If a completion has panicked, the panic was already reported on that thread.
            drop(thread.join());
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.close();
    }
}

impl Shared {
    fn write(&self, batch: Arc<Batch>, done: OnPersisted) {
        let bytes = bytes_of(&batch);
        let mut queue = self.queue.lock();
        if queue.closed {
            drop(queue);
            return done(Err(DiskError::Closed));
        }
        let waiting = if queue.has_room(bytes) {
            queue.batches += 1;
            queue.bytes += bytes;
            QueuedBatch { batch: Some(batch), bytes, done }
        } else {
            QueuedBatch { batch: None, bytes: 0, done }
        };
        queue.waiting.push_back(waiting);
        let writing = queue.writing;
        drop(queue);
        if !writing {
            self.ready.notify_one();
        }
    }

    /// Writes one group, then calls its completions while the other thread may write. Returns `false` when
    /// the writer is closed and the queue is empty.
    fn take_turn(&self, committer: &Committer<'_>) -> bool {
        let Some(group) = self.wait_for_group(&committer.space) else { return false };
        let completions = committer.commit(group);
        let _completing = self.completing.lock();
        self.written();
        completions.into_iter().for_each(|(done, result)| done(result));
        true
    }

    /// Waits for batches. Returns `None` when the writer is closed and the queue is empty. While the reserve is raised,
    /// returns an empty group now and then: a full disk may get no write that would show the end of the stall.
    fn wait_for_group(&self, space: &Space) -> Option<Vec<QueuedBatch>> {
        let mut queue = self.queue.lock();
        while queue.writing || queue.waiting.is_empty() {
            if queue.closed && queue.waiting.is_empty() {
                return None;
            }
            if !space.is_reserve_raised() {
                self.ready.wait(&mut queue);
            } else if self.ready.wait_for(&mut queue, PROBED_EVERY).timed_out() && !queue.writing {
                break;
            }
        }
        queue.writing = true;
        Some(queue.take_group())
    }

    /// Lets the other thread write. Wakes it only if batches are queued, or if the writer is closed. An empty queue
    /// needs no wake-up, because each thread checks the queue again after it has called its completions.
    fn written(&self) {
        let mut queue = self.queue.lock();
        queue.writing = false;
        let (waits, closed) = (!queue.waiting.is_empty(), queue.closed);
        drop(queue);
        if closed {
            self.ready.notify_all();
        } else if waits {
            self.ready.notify_one();
        }
    }
}

/// Closes the queue when the thread ends for any reason. All queued batches then fail with `Closed`.
struct CloseAtEnd<'a>(&'a Shared);

impl Drop for CloseAtEnd<'_> {
    fn drop(&mut self) {
        let mut queue = self.0.queue.lock();
        queue.closed = true;
        let left = std::mem::take(&mut queue.waiting);
        drop(queue);
        self.0.ready.notify_all();
        left.into_iter().for_each(|waiting| (waiting.done)(Err(DiskError::Closed)));
    }
}

struct Committer<'a> {
    database: &'a DB,
    families: Vec<&'a ColumnFamily>,
    space: Space,
    synced: SyncedNumber,
    stall: &'a Mutex<Stall>,
    failure: &'a OnceLock<DiskError>,
}

impl Committer<'_> {
    /// Writes a group of batches in one RocksDB write. Returns the completions with their results.
    fn commit(&self, group: Vec<QueuedBatch>) -> Vec<(OnPersisted, Result<(), DiskError>)> {
        if let Some(error) = self.failure.get() {
            return group.into_iter().map(|waiting| (waiting.done, Err(error.clone()))).collect();
        }
        let mut room = self.space.measure();
        let mut batches = Vec::with_capacity(group.len());
        let mut bytes = 0;
        let mut completions = Vec::with_capacity(group.len());
        for waiting in group {
            let admitted = admit(waiting.batch.as_deref(), waiting.bytes, &mut room);
            if admitted.is_ok() {
                batches.extend(waiting.batch);
                bytes += waiting.bytes;
            }
            completions.push((waiting.done, admitted));
        }
        let written = self.write(&batches, bytes);
        if let Err(error @ DiskError::Io { .. }) = &written {
            self.failure.get_or_init(|| error.clone());
        }
        completions
            .into_iter()
            .map(|(done, admitted)| (done, admitted.and_then(|()| written.clone())))
            .collect()
    }

    fn write(&self, batches: &[Arc<Batch>], bytes: usize) -> Result<(), DiskError> {
        let sync = batches.iter().any(|batch| batch.sync);
        let mut stall = self.stall.lock();
        loop {
            // RocksDB consumes a write even if it refuses it, so each try builds its own.
            let mut write = WriteBatch::with_capacity_bytes(bytes);
            for change in batches.iter().flat_map(|batch| &batch.changes) {
                add(&mut write, &self.families, change);
            }
            // An empty synced batch makes all earlier writes durable. It is written like any other, because
            // `flush_wal` does not say that an earlier write has failed for lack of space.
            if write.is_empty() && !sync {
                stall.probe(self.database);
                return Ok(());
            }
            stall.wait(self.database)?;
            // `before + changes` is the sequence number of this write's last change, or a smaller number if a bulk
            // load ends at the same time. Reading `latest_sequence_number` after the write instead could give too
            // large a number, because it also counts bulk loads that have failed.
            let (changes, before) = (write.len() as u64, self.database.latest_sequence_number());
            if stall.try_write(self.database, write, sync)? {
                if sync && changes > 0 {
                    self.synced.set(before + changes);
                }
                return Ok(());
            }
        }
    }
}

/// Decides whether a batch becomes part of the next write.
fn admit(batch: Option<&Batch>, bytes: usize, room: &mut FreeSpace) -> Result<(), DiskError> {
    let Some(batch) = batch else { return Err(DiskError::Overloaded) };
    let puts = batch.changes.iter().any(|change| matches!(change, Change::Put { .. }));
    let kind = if puts { WriteKind::Change } else { WriteKind::Removal };
    if batch.changes.is_empty() || room.grant(bytes as u64, kind) { Ok(()) } else { Err(DiskError::Full) }
}

pub(crate) fn add(write: &mut WriteBatch, families: &[&ColumnFamily], change: &Change) {
    let family = |table: &Table| families[table.index()];
    match change {
        Change::Put { table, key, value } => write.put_cf(family(table), key, value),
        Change::Delete { table, key } => write.delete_cf(family(table), key),
        // RocksDB rejects the whole batch if a range ends before it begins.
        Change::DeleteRange { from, to, .. } if from >= to => {}
        Change::DeleteRange { table, from, to } => write.delete_range_cf(family(table), from, to),
    }
}

fn bytes_of(batch: &Batch) -> usize {
    let of_change = |change: &Change| {
        OVERHEAD_BYTES
            + match change {
                Change::Put { key, value, .. } => key.len() + value.len(),
                Change::Delete { key, .. } => key.len(),
                Change::DeleteRange { from, to, .. } => from.len() + to.len(),
            }
    };
    batch.changes.iter().map(of_change).sum()
}

#[cfg(test)]
mod tests;
