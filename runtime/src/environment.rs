//! Clocks, tasks, and [`Environment`], which contains everything that a node gets from outside.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::disk::Disk;
use crate::network::Network;
use crate::seed::Seed;
use crate::time::{Instant, UnixTime};

/// A future that owns its data.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send + 'static>>;

/// The two clocks of a node.
pub trait Clock: Send + Sync {
    /// Monotonic time.
    fn now(&self) -> Instant;

    /// Wall-clock time; may jump.
    fn unix_time(&self) -> UnixTime;
}

/// Runs tasks.
pub trait Spawn: Send + Sync {
    /// Runs a future to its end, concurrently with all others.
    fn spawn(&self, task: BoxFuture<()>);

    /// Runs long or blocking work, such as a compilation, without delaying any task. An implementation
    /// without threads runs the work immediately, on the calling thread.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }

    /// Runs a function of the application that should take microseconds, but may hang. If the function hangs, all
    /// tasks still continue. An implementation without threads runs the function immediately, on the calling thread.
    fn spawn_isolated(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }

    /// A future that completes at `due`, not earlier.
    fn sleep_until(&self, due: Instant) -> BoxFuture<()>;

    /// Checks whether the task may continue or must yield to other tasks. `Pending` means that it must yield;
    /// the task is woken again immediately. Without this check, a task whose calls never wait would starve
    /// other tasks.
    fn poll_proceed(&self, cx: &mut Context<'_>) -> Poll<()>;
}

/// Everything that differs between production and simulation.
#[derive(Clone)]
pub struct Environment {
    /// The monotonic clock and the wall clock.
    pub clock: Arc<dyn Clock>,
    /// Runs tasks, for example those of actors' handlers.
    pub spawn: Arc<dyn Spawn>,
    /// The connections to the other nodes.
    pub network: Arc<dyn Network>,
    /// The node's disk, which survives crashes of the process.
    pub disk: Arc<dyn Disk>,
    /// The root of this node's randomness.
    pub seed: Seed,
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment").finish_non_exhaustive()
    }
}
