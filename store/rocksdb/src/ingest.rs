//! Bulk loader for snapshot transfers: writes sorted files that the database ingests.
//!
//! **Problem.** If the records of a snapshot went through the write-ahead log, every byte would be written
//! twice and copied five times. The commits of all other shards would wait for these writes.
//!
//! **Design.** A separate thread sorts the records, writes and syncs one file for each table, and lets the
//! database ingest it. Each byte is written once, uses no memtable, and needs no later compaction if the
//! file's key range does not overlap with another file. Commits continue during the load; they only wait for
//! the moment in which the file is added.
//!
//! **Deliberately absent.** Any order between a bulk load and the batches. A caller that needs an order waits for the
//! completion of the load.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use gritmesh_runtime::{Change, DiskError, OnPersisted, Table};
use parking_lot::{Condvar, Mutex};
use rocksdb::{Cache, DB, IngestExternalFileOptions, SstFileWriter};

use crate::failure::translate;
use crate::options;
use crate::snapshot::family;
use crate::space::{Space, WriteKind};

/// The folder for files that the database has not ingested yet. It is inside the database's folder, because both
/// must be on one file system. Files that are left after a crash are deleted.
const FOLDER: &str = "incoming";

/// Limit of queued bulk loads. Each engine has only a few loads in flight. If the queue is full, further loads fail
/// with `Overloaded`.
const WAITING_MAX: usize = 64;

/// A key and its value.
type Row<'a> = (&'a [u8], &'a [u8]);

struct QueuedLoad {
    rows: Arc<[Change]>,
    done: OnPersisted,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<QueuedLoad>,
    closed: bool,
}

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    filled: Condvar,
}

/// Removes the folder of an earlier process. The lock of the open database shows that the process has ended.
pub(crate) fn remove_leftovers(database: &DB) -> io::Result<()> {
    let folder = database.path().join(FOLDER);
    if folder.exists() { fs::remove_dir_all(&folder) } else { Ok(()) }
}

/// The queue of bulk loads, and the thread that writes them.
pub(crate) struct Ingester {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Ingester {
    /// Starts the thread. If this is called on a tokio runtime, completions run in the context of that runtime.
    pub(crate) fn start(database: Arc<DB>, space: Space, path: &Path) -> io::Result<Self> {
        let folder = path.join(FOLDER);
        fs::create_dir(&folder)?;
        let shared = Arc::new(Shared::default());
        let queue = Arc::clone(&shared);
        let runtime = tokio::runtime::Handle::try_current().ok();
        let thread = std::thread::Builder::new().name("disk-bulk".into()).spawn(move || {
            let _entered = runtime.as_ref().map(tokio::runtime::Handle::enter);
            let _closes = CloseAtEnd(&queue);
            let loader = Loader { database: &database, space, folder };
            while let Some(QueuedLoad { rows, done }) = queue.wait() {
                let loaded = loader.load(&rows);
                drop(rows);
                done(loaded);
            }
        })?;
        Ok(Self { shared, thread: Mutex::new(Some(thread)) })
    }

    pub(crate) fn load(&self, rows: Arc<[Change]>, done: OnPersisted) {
        let mut queue = self.shared.queue.lock();
        let refused = match (queue.closed, queue.waiting.len() < WAITING_MAX) {
            (true, _) => DiskError::Closed,
            (false, false) => DiskError::Overloaded,
            (false, true) => {
                queue.waiting.push_back(QueuedLoad { rows, done });
                drop(queue);
                self.shared.filled.notify_one();
                return;
            }
        };
        drop(queue);
        done(Err(refused));
    }

    /// Completes all queued loads and stops the thread. Later loads fail with `Closed`.
    pub(crate) fn close(&self) {
        self.shared.queue.lock().closed = true;
        self.shared.filled.notify_one();
        let thread = self.thread.lock().take();
        // If a completion drops the last reference to the disk, this code runs on the loading thread itself.
        // The thread cannot wait for its own end, and stops right after the completion.
        if let Some(thread) = thread.filter(|thread| thread.thread().id() != std::thread::current().id()) {
            // If a completion has panicked, the panic was already reported on that thread.
            drop(thread.join());
        }
    }
}

impl Drop for Ingester {
    fn drop(&mut self) {
        self.close();
    }
}

impl Shared {
    /// Waits for a load. Returns `None` when the queue is closed and empty.
    fn wait(&self) -> Option<QueuedLoad> {
        let mut queue = self.queue.lock();
        while queue.waiting.is_empty() {
            if queue.closed {
                return None;
            }
            self.filled.wait(&mut queue);
        }
        queue.waiting.pop_front()
    }
}

/// Closes the queue when the thread ends for any reason. All queued loads then fail with `Closed`.
struct CloseAtEnd<'a>(&'a Shared);

impl Drop for CloseAtEnd<'_> {
    fn drop(&mut self) {
        let mut queue = self.0.queue.lock();
        queue.closed = true;
        let left = std::mem::take(&mut queue.waiting);
        drop(queue);
        left.into_iter().for_each(|waiting| (waiting.done)(Err(DiskError::Closed)));
    }
}

struct Loader<'a> {
    database: &'a DB,
    space: Space,
    folder: PathBuf,
}

impl Loader<'_> {
    fn load(&self, rows: &[Change]) -> Result<(), DiskError> {
        let mut tables: BTreeMap<Table, Vec<Row<'_>>> = BTreeMap::new();
        let mut bytes = 0;
        for row in rows {
            let Change::Put { table, key, value } = row else {
                return Err(self.failed("a bulk load accepts only puts"));
            };
            bytes += key.len() + value.len();
            tables.entry(*table).or_default().push((key, value));
        }
        // The rows arrive almost in order, so a sort costs less than inserts into a tree.
        tables.values_mut().for_each(|rows| rows.sort_by_key(|(key, _)| *key));
        if !self.space.measure().grant(bytes as u64, WriteKind::Bulk) || !self.space.has_room() {
            return Err(DiskError::Full);
        }
        tables.iter().try_for_each(|(table, rows)| self.load_table(*table, rows))
    }

    fn load_table(&self, table: Table, rows: &[Row<'_>]) -> Result<(), DiskError> {
        // Only one load runs at a time, and its file is removed at the end. So the table's name can be the
        // file's name.
        let file = self.folder.join(table.as_str());
        let loaded = self.write(table, rows, &file).and_then(|()| {
            let mut options = IngestExternalFileOptions::default();
            options.set_move_files(true);
            let family = family(self.database, table);
            self.database.ingest_external_file_cf_opts(family, &options, vec![&file])
        });
        // After a successful load, the database has its own hard link to the file, so this path can be removed.
        let _ = fs::remove_file(&file);
        loaded.map_err(|error| translate(&error, "writing a part of a state to", self.database.path()))
    }

    fn write(&self, table: Table, rows: &[Row<'_>], file: &Path) -> Result<(), rocksdb::Error> {
        let options = options::table(table, &Cache::new_lru_cache(0));
        let mut writer = SstFileWriter::create(&options);
        writer.open(file)?;
        // If a key occurs twice, the last value counts.
        let mut rows = rows.chunk_by(|one, next| one.0 == next.0).filter_map(<[_]>::last);
        rows.try_for_each(|(key, value)| writer.put(key, value))?;
        // This also syncs the file.
        writer.finish()
    }

    fn failed(&self, detail: &'static str) -> DiskError {
        DiskError::Io {
            operation: "writing a part of a state to",
            path: self.database.path().display().to_string(),
            source: Arc::new(io::Error::new(io::ErrorKind::InvalidInput, detail)),
        }
    }
}
