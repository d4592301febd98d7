//! The real clocks and tasks. No other module of this crate uses the operating system.

#![expect(clippy::disallowed_methods, reason = "this module is where ambient time and tasks enter")]

use std::task::{Context, Poll, ready};
use std::time::SystemTime;

use crate::environment::{BoxFuture, Clock, Spawn};
use crate::time::{Instant, UnixTime};

/// The clocks of the operating system.
#[derive(Clone, Copy, Debug)]
pub struct SystemClock {
    origin: std::time::Instant,
}

impl SystemClock {
    /// A clock whose origin is now.
    pub fn start() -> Self {
        Self { origin: std::time::Instant::now() }
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Instant {
        Instant::from_nanos(u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    fn unix_time(&self) -> UnixTime {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        UnixTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }
}

/// Tasks on a tokio runtime.
#[derive(Clone, Debug)]
pub struct TokioSpawn {
    handle: tokio::runtime::Handle,
    clock: SystemClock,
}

impl TokioSpawn {
    /// Spawns tasks on the given runtime. Deadlines refer to the given clock.
    pub const fn new(handle: tokio::runtime::Handle, clock: SystemClock) -> Self {
        Self { handle, clock }
    }
}

impl Spawn for TokioSpawn {
    fn spawn(&self, task: BoxFuture<()>) {
        // No caller needs the join handle: each task ends by itself when its work is done or its node stops.
        drop(self.handle.spawn(task));
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        // No caller needs the join handle, because the work itself reports when it has finished.
        drop(self.handle.spawn_blocking(work));
    }

    fn spawn_isolated(&self, work: Box<dyn FnOnce() + Send>) {
        self.spawn_blocking(work);
    }

    fn sleep_until(&self, due: Instant) -> BoxFuture<()> {
        let due = self.clock.origin + std::time::Duration::from_nanos(due.as_nanos());
        // Protocol machines also run on threads that tokio does not know, such as those of the disk. There,
        // `tokio::time` panics without this context.
        let _context = self.handle.enter();
        Box::pin(tokio::time::sleep_until(due.into()))
    }

    fn poll_proceed(&self, cx: &mut Context<'_>) -> Poll<()> {
        let budget = ready!(tokio::task::coop::poll_proceed(cx));
        budget.made_progress();
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn another_thread_can_create_a_sleep() {
        let clock = SystemClock::start();
        let spawn = TokioSpawn::new(tokio::runtime::Handle::current(), clock);
        let due = clock.now();
        std::thread::spawn(move || spawn.sleep_until(due)).join().unwrap().await;
    }

    #[tokio::test]
    async fn sleeping_lasts_until_the_deadline() {
        let clock = SystemClock::start();
        let spawn = TokioSpawn::new(tokio::runtime::Handle::current(), clock);
        let due = clock.now() + std::time::Duration::from_millis(20);
        spawn.sleep_until(due).await;
        assert!(clock.now() >= due);
    }

    #[tokio::test]
    async fn another_thread_can_create_an_immediate_sleep() {
        let clock = SystemClock::start();
        let spawn = TokioSpawn::new(tokio::runtime::Handle::current(), clock);
        let sleep = std::thread::spawn(move || spawn.sleep_until(clock.now())).join().unwrap();
        sleep.await;
    }
}
