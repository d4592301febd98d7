//! Virtual time, which passes only while a handler sleeps or when the test advances it.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::task::{Context as TaskContext, Poll, Wake, Waker};
use std::time::Duration;

use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{BoxFuture, Clock, Instant, Spawn, UnixTime};

/// Wall-clock time at the start of every test, as in the simulator: 2026-01-01T00:00:00Z, in milliseconds.
const UNIX_START_MS: u64 = 1_767_225_600_000;

/// The maximum real time for which a handler may wait for a future that does not come from its context. After
/// this time, the test fails with a message instead of hanging.
const PATIENCE: Duration = Duration::from_secs(10);

/// The virtual clock of a tested actor. It also wakes the actor's handler at the end of a sleep.
#[derive(Clone, Default)]
pub(super) struct VirtualTime(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    now: Instant,
    /// The number of sleeps so far. It distinguishes sleeps that end at the same time.
    sleeps: u64,
    sleeping: BTreeMap<(Instant, u64), Waker>,
    /// The tasks that an activation has spawned. They exist only if the actor's calls go through its mailbox.
    tasks: Vec<BoxFuture<()>>,
}

impl VirtualTime {
    pub(super) fn advance(&self, duration: Duration) {
        self.0.lock().now += duration;
    }

    /// Polls until `poll` is ready. If no task can make progress, advances the time to the end of the next sleep.
    #[track_caller]
    pub(super) fn run(&self, poll: &mut dyn FnMut(&mut TaskContext<'_>) -> Poll<()>) {
        let (sender, woken) = sync_channel(1);
        let waker = Waker::from(Arc::new(Wakeup(sender)));
        loop {
            let mut cx = TaskContext::from_waker(&waker);
            if poll(&mut cx).is_ready() {
                return;
            }
            self.run_tasks(&mut cx);
            if woken.try_recv().is_ok() || self.wake_next() {
                continue;
            }
            assert!(
                woken.recv_timeout(PATIENCE).is_ok(),
                "the handler has waited {PATIENCE:?} for something other than its context: provide a resource \
                 that answers, or use `#[tokio::test(flavor = \"multi_thread\")]` if it waits for tokio"
            );
        }
    }

    /// Polls all tasks, and those that they create.
    fn run_tasks(&self, cx: &mut TaskContext<'_>) {
        let mut waiting = Vec::new();
        loop {
            let tasks = std::mem::take(&mut self.0.lock().tasks);
            if tasks.is_empty() {
                break;
            }
            for mut task in tasks {
                if task.as_mut().poll(cx).is_pending() {
                    waiting.push(task);
                }
            }
        }
        self.0.lock().tasks = waiting;
    }

    /// Lets time pass until the next sleep ends. Returns false if the handler does not sleep.
    fn wake_next(&self) -> bool {
        let mut inner = self.0.lock();
        let Some(((due, _), waker)) = inner.sleeping.pop_first() else { return false };
        inner.now = inner.now.max(due);
        drop(inner);
        waker.wake();
        true
    }
}

impl Clock for VirtualTime {
    fn now(&self) -> Instant {
        self.0.lock().now
    }

    fn unix_time(&self) -> UnixTime {
        UnixTime(UNIX_START_MS + self.now().as_nanos() / 1_000_000)
    }
}

impl Spawn for VirtualTime {
    fn spawn(&self, task: BoxFuture<()>) {
        self.0.lock().tasks.push(task);
    }

    fn sleep_until(&self, due: Instant) -> BoxFuture<()> {
        let mut inner = self.0.lock();
        inner.sleeps += 1;
        Box::pin(Sleep { time: self.clone(), key: (due, inner.sleeps) })
    }

    fn poll_proceed(&self, _: &mut TaskContext<'_>) -> Poll<()> {
        Poll::Ready(())
    }
}

struct Sleep {
    time: VirtualTime,
    key: (Instant, u64),
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<()> {
        let mut inner = self.time.0.lock();
        if inner.now >= self.key.0 {
            return Poll::Ready(());
        }
        inner.sleeping.insert(self.key, cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.time.0.lock().sleeping.remove(&self.key);
    }
}

/// Wakes the thread of the test.
struct Wakeup(SyncSender<()>);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        // If the channel is full, the handler is polled again anyway.
        let _ = self.0.try_send(());
    }
}
