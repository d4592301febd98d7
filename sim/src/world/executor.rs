//! Runs the tasks of all nodes one at a time, in an order that only the seed decides.
//!
//! Woken tasks form a sorted set from which the random generator picks, so that no code can rely on being polled
//! in wake-up order. Virtual time stands still while tasks run. Tasks that wake each other endlessly would stop
//! the world, so the executor advances time a little after [`POLLS_AT_ONE_INSTANT_MAX`] polls.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use gritmesh_runtime::{BoxFuture, Instant, Rng, panic_message};
use parking_lot::Mutex;

use super::finding::{PANIC, SPIN};
use super::node::{NodeIndex, Process};
use super::queue::Event;
use super::state::{Held, Shared, State};
use crate::trace::Kind;

/// Maximum number of polls before time advances: far more than a burst of real work at one instant needs.
pub(crate) const POLLS_AT_ONE_INSTANT_MAX: u32 = 4096;

/// The length of the first forced advance of time. Each further advance is twice as long as the previous one, up to
/// about a thousand times this value.
const FORCED_ADVANCE: Duration = Duration::from_micros(1);

/// After this many forced advances of time in a row (about a virtual second), the run reports that tasks spin.
const FORCED_ADVANCES_UNTIL_SPIN: u32 = 1000;

/// How often a task may pass [`poll_proceed`](gritmesh_runtime::Spawn::poll_proceed) in one poll, as in tokio.
const BUDGET: u32 = 128;

/// Identifies a task. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TaskKey {
    pub(crate) node: NodeIndex,
    pub(crate) number: u64,
}

/// Tasks that were woken since the world last checked.
#[derive(Debug, Default)]
pub(crate) struct Woken {
    keys: Mutex<Vec<TaskKey>>,
}

struct TaskWaker {
    key: TaskKey,
    queued: AtomicBool,
    woken: Arc<Woken>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.queued.swap(true, Ordering::Relaxed) {
            self.woken.keys.lock().push(self.key);
        }
    }
}

struct Task {
    /// `None` while the task is being polled.
    future: Option<BoxFuture<()>>,
    waker: Arc<TaskWaker>,
}

/// The tasks of one process.
#[derive(Default)]
pub(crate) struct HostTasks {
    tasks: BTreeMap<u64, Task>,
}

impl HostTasks {
    /// Removes all tasks. The caller drops them outside of the lock.
    pub(crate) fn take_futures(&mut self) -> Vec<BoxFuture<()>> {
        std::mem::take(&mut self.tasks).into_values().filter_map(|task| task.future).collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.tasks.len()
    }
}

/// The ready tasks and the state of their scheduling.
#[derive(Debug)]
pub(crate) struct ExecutorState {
    ready: Vec<TaskKey>,
    pub(crate) rng: Rng,
    spawned: u64,
    /// Number of polls since time last moved.
    pub(crate) polls_here: u32,
    forced_advances: u32,
    /// How often the running task may still pass `poll_proceed`.
    pub(crate) budget: u32,
}

impl ExecutorState {
    pub(crate) const fn new(rng: Rng) -> Self {
        Self { ready: Vec::new(), rng, spawned: 0, polls_here: 0, forced_advances: 0, budget: BUDGET }
    }

    pub(crate) const fn is_idle(&self) -> bool {
        self.ready.is_empty()
    }

    /// Removes the ready tasks of one node.
    pub(crate) fn remove_ready(&mut self, node: NodeIndex) -> Vec<TaskKey> {
        self.ready.extract_if(.., |key| key.node == node).collect()
    }
}

impl State {
    /// Makes woken tasks ready. With the fault `late_tasks`, some tasks become ready late, as on a busy
    /// machine.
    pub(crate) fn settle_woken(&mut self, woken: &Woken) {
        let mut keys = {
            let mut woken = woken.keys.lock();
            if woken.is_empty() {
                return;
            }
            std::mem::take(&mut *woken)
        };
        for key in keys.drain(..) {
            let faults = self.options.scheduling;
            if !self.host(key.node).tasks.tasks.contains_key(&key.number) {
                continue;
            }
            if faults.late > 0.0 && self.executor.rng.chance(faults.late) {
                let delay = self.executor.rng.below(u64::from(faults.late_micros_max) * 1000);
                let process = Process { node: key.node, life: self.host(key.node).life };
                let due = self.now + Duration::from_nanos(delay);
                self.queue.push(due, Event::TaskReady { process, task: key.number });
            } else {
                self.make_ready(key);
            }
        }
        let mut now_empty = woken.keys.lock();
        if now_empty.is_empty() {
            *now_empty = keys;
        }
    }

    /// Makes a task ready. If its process is stalled, the task waits until the process resumes.
    pub(crate) fn make_ready(&mut self, key: TaskKey) {
        let host = self.host_mut(key.node);
        if host.stalled {
            host.held.push(Held::Ready(key));
        } else if let Err(at) = self.executor.ready.binary_search(&key) {
            self.executor.ready.insert(at, key);
        }
    }

    pub(crate) fn pick_ready(&mut self) -> Option<TaskKey> {
        let executor = &mut self.executor;
        if executor.ready.is_empty() {
            executor.forced_advances = 0;
            return None;
        }
        if executor.polls_here >= POLLS_AT_ONE_INSTANT_MAX {
            return None;
        }
        executor.polls_here += 1;
        let at = executor.rng.below(executor.ready.len() as u64) as usize;
        Some(executor.ready.remove(at))
    }

    fn forced_advance(&self) -> Duration {
        FORCED_ADVANCE * (1 << self.executor.forced_advances.min(10))
    }

    /// Whether time may jump to the next event. It may if no task is ready. Otherwise the event must be no further away
    /// than the small step by which the executor advances time while tasks spin.
    pub(crate) fn may_jump_to(&self, due: Instant) -> bool {
        self.executor.is_idle() || due <= self.now + self.forced_advance()
    }

    /// Advances time a little while tasks spin. Returns false if no task spins, or if time would pass `limit`.
    pub(crate) fn advance_spinning_tasks(&mut self, limit: Instant) -> bool {
        let next = self.now + self.forced_advance();
        if self.executor.is_idle() || next > limit {
            return false;
        }
        self.advance_to(next);
        self.executor.forced_advances += 1;
        if self.executor.forced_advances == FORCED_ADVANCES_UNTIL_SPIN {
            let node = self.executor.ready.first().map(|key| key.node);
            self.find(node, SPIN, "tasks wake each other without waiting for anything".into());
        }
        true
    }

    /// Adds a task. Its first poll is scheduled like a wake-up.
    pub(crate) fn add_task(&mut self, node: NodeIndex, future: BoxFuture<()>, woken: &Arc<Woken>) {
        let key = TaskKey { node, number: self.executor.spawned };
        self.executor.spawned += 1;
        self.record(Kind::Spawned, Some(node), None, [key.number, 0]);
        let waker = Arc::new(TaskWaker { key, queued: AtomicBool::new(false), woken: Arc::clone(woken) });
        waker.wake_by_ref();
        self.host_mut(node).tasks.tasks.insert(key.number, Task { future: Some(future), waker });
    }

    fn record_panic(&mut self, node: NodeIndex, payload: &(dyn Any + Send)) {
        self.record(Kind::Panicked, Some(node), None, [0, 0]);
        self.find(Some(node), PANIC, panic_message(payload));
    }

    fn draw_budget(&mut self) {
        let faults = self.options.scheduling;
        self.executor.budget = match faults.yields {
            true => 1 + self.executor.rng.below(8) as u32,
            false => BUDGET,
        };
    }
}

impl Shared {
    /// Polls one task outside of the lock.
    pub(crate) fn poll_task(&self, key: TaskKey) {
        let mut state = self.lock();
        let Some(task) = state.host_mut(key.node).tasks.tasks.get_mut(&key.number) else { return };
        let Some(mut future) = task.future.take() else { return };
        let waker = Arc::clone(&task.waker);
        state.draw_budget();
        state.record(Kind::Polled, Some(key.node), None, [key.number, 0]);
        drop(state);
        waker.queued.store(false, Ordering::Relaxed);
        let waker = Waker::from(waker);
        let polled =
            catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(&mut Context::from_waker(&waker))));
        if matches!(polled, Ok(Poll::Pending)) {
            let mut state = self.lock();
            if let Some(task) = state.host_mut(key.node).tasks.tasks.get_mut(&key.number) {
                task.future = Some(future);
            }
            return;
        }
        let dropped = catch_unwind(AssertUnwindSafe(|| drop(future)));
        let mut state = self.lock();
        state.host_mut(key.node).tasks.tasks.remove(&key.number);
        state.record(Kind::Ended, Some(key.node), None, [key.number, 0]);
        for payload in [polled.err(), dropped.err()].into_iter().flatten() {
            state.record_panic(key.node, &*payload);
        }
    }

    /// Runs a node's code, and records a panic as a finding. The caller must not hold the world's lock.
    pub(crate) fn guarded(&self, node: NodeIndex, run: impl FnOnce()) {
        if let Err(payload) = catch_unwind(AssertUnwindSafe(run)) {
            self.lock().record_panic(node, &*payload);
        }
    }
}
