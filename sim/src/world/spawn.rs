//! Implements the clock, sleeps and the spawning of tasks for a simulated process.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use gritmesh_runtime::{BoxFuture, Clock, Instant, Spawn, UnixTime};

use super::queue::{Event, QueueKey};
use super::state::Handle;

/// A sleep until this instant or later never ends: no process lives for a hundred years.
const FOREVER: Instant = Instant::from_nanos(1 << 62);

/// The longest simulated duration of a `spawn_blocking` job. Each job takes a random time below this limit.
const BLOCKING_TIME_MAX: Duration = Duration::from_secs(2);

impl Clock for Handle {
    fn now(&self) -> Instant {
        let state = self.lock();
        state.host(self.process.node).clock.local(state.now)
    }

    fn unix_time(&self) -> UnixTime {
        let state = self.lock();
        state.host(self.process.node).clock.wall(state.now)
    }
}

impl Spawn for Handle {
    fn spawn(&self, task: BoxFuture<()>) {
        let mut state = self.lock();
        if !state.is_current(self.process) {
            drop(state);
            return drop(task);
        }
        state.add_task(self.process.node, task, &self.shared.woken);
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        let nanos = self.lock().executor.rng.below(BLOCKING_TIME_MAX.as_nanos() as u64);
        let sleep = self.sleep_until(self.now() + Duration::from_nanos(nanos));
        self.spawn(Box::pin(async move {
            sleep.await;
            work();
        }));
    }

    fn sleep_until(&self, due: Instant) -> BoxFuture<()> {
        Box::pin(Sleep { handle: self.clone(), due, waiting: None })
    }

    fn poll_proceed(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.lock();
        match state.executor.budget.checked_sub(1) {
            Some(left) => {
                state.executor.budget = left;
                Poll::Ready(())
            }
            None => {
                drop(state);
                cx.waker().wake_by_ref();
                Poll::Pending
            }
        }
    }
}

/// A sleep whose end is measured by the clock of one process.
struct Sleep {
    handle: Handle,
    due: Instant,
    waiting: Option<(QueueKey, Waker)>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        let mut state = this.handle.lock();
        let process = this.handle.process;
        if !state.is_current(process) || this.due >= FOREVER {
            return Poll::Pending;
        }
        let clock = state.host(process.node).clock;
        if clock.local(state.now) >= this.due {
            return Poll::Ready(());
        }
        let stale = match &this.waiting {
            Some((_, waker)) if waker.will_wake(cx.waker()) => return Poll::Pending,
            _ => this.waiting.take(),
        };
        let cancelled = stale.as_ref().and_then(|(key, _)| state.queue.cancel(*key));
        let lateness = match u64::from(state.options.scheduling.timers_late_micros_max) * 1000 {
            0 => 0,
            most => state.executor.rng.below(most),
        };
        let due = clock.world(this.due) + Duration::from_nanos(lateness);
        let waker = cx.waker().clone();
        let key = state.queue.push(due, Event::Wake { process, waker: waker.clone() });
        drop(state);
        this.waiting = Some((key, waker));
        drop((stale, cancelled));
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some((key, _)) = self.waiting {
            let cancelled = self.handle.lock().queue.cancel(key);
            drop(cancelled);
        }
    }
}
