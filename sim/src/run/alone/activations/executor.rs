//! Virtual time, and tasks that run in a random order.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use gritmesh_runtime::{BoxFuture, Clock, Instant, Rng, Spawn, UnixTime};
use parking_lot::Mutex;

pub(super) struct Executor(Arc<Mutex<Inner>>);

struct Inner {
    now: Instant,
    rng: Rng,
    /// The last number that a task or a timer has got.
    numbers: u64,
    tasks: BTreeMap<u64, (BoxFuture<()>, Waker)>,
    ready: Vec<u64>,
    timers: BTreeMap<(Instant, u64), Waker>,
    is_polling: bool,
}

impl Executor {
    pub(super) fn new(rng: Rng) -> Self {
        let (tasks, ready, timers) = Default::default();
        let inner = Inner { now: Instant::ZERO, rng, numbers: 0, tasks, ready, timers, is_polling: false };
        Self(Arc::new(Mutex::new(inner)))
    }

    /// Polls one of the woken tasks. Returns false if there is none.
    pub(super) fn poll_one(&self) -> bool {
        let mut inner = self.0.lock();
        let woken = inner.ready.len() as u64;
        if woken == 0 {
            return false;
        }
        let at = inner.rng.below(woken) as usize;
        let number = inner.ready.swap_remove(at);
        let Some((mut task, waker)) = inner.tasks.remove(&number) else { return true };
        inner.is_polling = true;
        drop(inner);
        if task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            self.0.lock().tasks.insert(number, (task, waker));
        }
        self.0.lock().is_polling = false;
        true
    }

    /// Lets time pass, and wakes the tasks whose timers are due.
    pub(super) fn advance(&self, time: Duration) {
        let mut inner = self.0.lock();
        inner.now += time;
        let first_later = (inner.now, u64::MAX);
        let later = inner.timers.split_off(&first_later);
        let due = std::mem::replace(&mut inner.timers, later);
        drop(inner);
        due.into_values().for_each(Waker::wake);
    }

    pub(super) fn random(&self) -> u64 {
        self.0.lock().rng.next_u64()
    }

    pub(super) fn tasks(&self) -> usize {
        self.0.lock().tasks.len()
    }

    /// Drops all tasks.
    pub(super) fn clear(&self) {
        let tasks = std::mem::take(&mut self.0.lock().tasks);
        drop(tasks);
    }
}

impl Clock for Executor {
    fn now(&self) -> Instant {
        self.0.lock().now
    }

    fn unix_time(&self) -> UnixTime {
        UnixTime(self.now().as_nanos() / 1_000_000)
    }
}

impl Spawn for Executor {
    fn spawn(&self, task: BoxFuture<()>) {
        let mut inner = self.0.lock();
        inner.numbers += 1;
        let number = inner.numbers;
        let waker = Waker::from(Arc::new(Wakeup(Arc::downgrade(&self.0), number)));
        inner.tasks.insert(number, (task, waker));
        inner.ready.push(number);
    }

    fn sleep_until(&self, due: Instant) -> BoxFuture<()> {
        let mut inner = self.0.lock();
        inner.numbers += 1;
        Box::pin(Sleep(Arc::clone(&self.0), (due, inner.numbers)))
    }

    /// Only tasks yield, so the calls of clients begin in the order in which they are made.
    fn poll_proceed(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut inner = self.0.lock();
        if !(inner.is_polling && inner.rng.chance(0.1)) {
            return Poll::Ready(());
        }
        drop(inner);
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

struct Wakeup(Weak<Mutex<Inner>>, u64);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        let Some(inner) = self.0.upgrade() else { return };
        let ready = &mut inner.lock().ready;
        if !ready.contains(&self.1) {
            ready.push(self.1);
        }
    }
}

struct Sleep(Arc<Mutex<Inner>>, (Instant, u64));

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let (mut inner, (due, number)) = (self.0.lock(), self.1);
        if inner.now >= due {
            return Poll::Ready(());
        }
        inner.timers.insert((due, number), cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Sleep {
    /// A timer that is left would wake its task, and so could hide a lost wake-up.
    fn drop(&mut self) {
        self.0.lock().timers.remove(&self.1);
    }
}
