//! A store that fails at a planned moment, and threads that hang.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::channel::oneshot;
use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{BoxFuture, Failure, FailureCode, Instant, Rng, Spawn};

use crate::activation::host::Host;
use crate::activation::host::collection::{Collection, Entries, Flushed};
use crate::activation::host::persistence::OnCommit;

/// The text of every failure that a world causes on purpose.
pub(super) const FAULT: &str = "a planned fault";

/// What the store has done, and when it fails.
#[derive(Default)]
pub(super) struct Probe {
    /// `None` again after the fault has occurred.
    pub(super) fault: Option<Fault>,
    /// The number of committed steps.
    pub(super) steps: u64,
    /// Whether the store has confirmed to the newest call that all steps so far are committed.
    pub(super) has_confirmed: bool,
    /// The collection and the size of each value that the newest call has written.
    pub(super) written: Vec<(String, usize)>,
    /// How many parts of large objects are stored or read before one fails. `None` again after that failure.
    pub(super) spared_parts: Option<u64>,
    /// Receives the callback of the next commit, whose step is then not stored.
    pub(super) undecided: Option<oneshot::Sender<OnCommit>>,
    /// The failures of the messages that are reported as dead letters.
    pub(super) letters: Vec<Failure>,
    /// The reason of the newest report that the state cannot be loaded.
    pub(super) unloadable: Option<FailureCode>,
}

/// The failure of one operation of the store.
pub(super) struct Fault {
    code: FailureCode,
    /// Whether a commit fails. Otherwise a read or a flush fails.
    hits_commit: bool,
    /// The number of such operations that succeed first.
    spared: u64,
}

impl Fault {
    pub(super) const fn of_next_read(code: FailureCode) -> Self {
        Self { code, hits_commit: false, spared: 0 }
    }

    pub(super) fn draw(rng: &mut Rng) -> Self {
        let codes = [FailureCode::DiskFull, FailureCode::Overloaded, FailureCode::NotDelivered];
        let hits_commit = rng.chance(0.3);
        let operations = if hits_commit { 2 } else { [3, 10, 30][rng.below(3) as usize] };
        Self { code: codes[rng.below(3) as usize], hits_commit, spared: rng.below(operations) }
    }
}

impl Probe {
    /// Decides whether an operation of the store succeeds.
    pub(super) fn operate(&mut self, is_commit: bool) -> Result<(), Failure> {
        let Some(fault) = self.fault.as_mut().filter(|fault| fault.hits_commit == is_commit) else {
            return Ok(());
        };
        if fault.spared > 0 {
            fault.spared -= 1;
            return Ok(());
        }
        let failure = Failure::new(fault.code, FAULT);
        self.fault = None;
        Err(failure)
    }
}

/// A collection whose operations pass the probe.
pub(super) struct ProbedCollection {
    pub(super) name: String,
    pub(super) inner: Box<dyn Collection>,
    pub(super) probe: Arc<Mutex<Probe>>,
}

impl Collection for ProbedCollection {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
        self.probe.lock().operate(false)?;
        self.inner.get(key)
    }

    fn put(&mut self, key: &[u8], value: Vec<u8>) {
        self.probe.lock().written.push((self.name.clone(), value.len()));
        self.inner.put(key, value);
    }

    fn remove(&mut self, key: &[u8]) {
        self.inner.remove(key);
    }

    fn len(&self) -> u64 {
        self.inner.len()
    }

    fn range(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Entries, Failure> {
        self.probe.lock().operate(false)?;
        self.inner.range(from, to, limit)
    }

    fn is_changed(&self) -> bool {
        self.inner.is_changed()
    }

    fn flush(&mut self) -> Result<Flushed, Failure> {
        self.probe.lock().operate(false)?;
        self.inner.flush()
    }
}

type Work = Box<dyn FnOnce() + Send>;

/// The executor of another host, whose isolated work can be made to hang.
pub(super) struct Threads {
    inner: Arc<dyn Host>,
    /// The work that hangs. `None` while work runs at once.
    hanging: Mutex<Option<Vec<Work>>>,
    /// The new tasks, which are never polled. `None` while the executor runs them.
    pub(super) stalled: Mutex<Option<Vec<BoxFuture<()>>>>,
}

impl Threads {
    pub(super) fn new(inner: Arc<dyn Host>) -> Self {
        Self { inner, hanging: Mutex::new(None), stalled: Mutex::new(None) }
    }

    pub(super) fn hang(&self) {
        *self.hanging.lock() = Some(Vec::new());
    }

    /// Finishes the work that hangs. Returns the number of threads that it has blocked.
    pub(super) fn release(&self) -> usize {
        let hanging = self.hanging.lock().take().unwrap_or_default();
        let threads = hanging.len();
        for work in hanging {
            work();
        }
        threads
    }
}

impl Spawn for Threads {
    fn spawn(&self, task: BoxFuture<()>) {
        if let Some(stalled) = &mut *self.stalled.lock() {
            return stalled.push(task);
        }
        Host::spawn(&*self.inner).spawn(task);
    }

    fn spawn_isolated(&self, work: Work) {
        if let Some(hanging) = &mut *self.hanging.lock() {
            return hanging.push(work);
        }
        work();
    }

    fn sleep_until(&self, due: Instant) -> BoxFuture<()> {
        Host::spawn(&*self.inner).sleep_until(due)
    }

    fn poll_proceed(&self, cx: &mut Context<'_>) -> Poll<()> {
        Host::spawn(&*self.inner).poll_proceed(cx)
    }
}
