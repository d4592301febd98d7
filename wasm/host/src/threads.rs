//! The threads on which handlers compute.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread;

use futures::channel::oneshot;
use gritmesh_actor::GuestProgress;
use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{BoxFuture, Failure, FailureCode, panic_message};

use crate::priority::lower_priority;

/// Maximum number of handler parts that wait for a thread. A part runs a handler until it waits or ends, and takes up
/// to about 20 ms. In a longer queue, callers would time out before their parts run.
const WAITING_MAX: usize = 1_000;

/// A closure that runs a part of a handler. If its argument is `Err`, it ends the handler with that failure.
pub(crate) type Part = Box<dyn FnOnce(Result<(), Failure>) -> GuestProgress + Send>;

type Work = (Part, oneshot::Sender<GuestProgress>);

/// The threads on which handlers compute. They end when this value and all its clones are dropped.
#[derive(Clone)]
pub(crate) struct ComputeThreads {
    /// `None` if handlers compute on the threads of their callers.
    queue: Option<SyncSender<Work>>,
}

impl ComputeThreads {
    pub(crate) fn new(count: usize) -> Self {
        let (queue, work) = sync_channel(WAITING_MAX);
        let work = Arc::new(Mutex::new(work));
        let mut has_thread = false;
        for number in 0..count {
            let work = Arc::clone(&work);
            let thread = thread::Builder::new().name(format!("guest-{number}"));
            match thread.spawn(move || compute(&work)) {
                Ok(_) => has_thread = true,
                Err(error) => {
                    tracing::warn!(%error, "a thread for sandboxed actors cannot be started");
                }
            }
        }
        Self { queue: has_thread.then_some(queue) }
    }

    /// Runs a part of a handler on one of the threads.
    pub(crate) fn run(&self, part: Part) -> BoxFuture<GuestProgress> {
        let Some(queue) = &self.queue else { return Box::pin(std::future::ready(part(Ok(())))) };
        let (sender, computed) = oneshot::channel();
        let refused = match queue.try_send((part, sender)) {
            Ok(()) => None,
            Err(TrySendError::Full((part, _)) | TrySendError::Disconnected((part, _))) => Some(part),
        };
        if let Some(part) = refused {
            let detail = format!("{WAITING_MAX} sandboxed handlers wait for a thread");
            let progress = part(Err(Failure::new(FailureCode::Overloaded, detail)));
            return Box::pin(std::future::ready(progress));
        }
        Box::pin(async move {
            let ended = |_| GuestProgress::Panicked("the thread for sandboxed actors has ended".to_owned());
            computed.await.unwrap_or_else(ended)
        })
    }
}

fn compute(work: &Mutex<Receiver<Work>>) {
    lower_priority();
    loop {
        // This thread holds the lock while it waits for work. The other idle threads wait for the lock.
        let next = work.lock().recv();
        let Ok((part, sender)) = next else { return };
        let progress = catch_unwind(AssertUnwindSafe(|| part(Ok(()))));
        let progress =
            progress.unwrap_or_else(|panic| GuestProgress::Panicked(panic_message(panic.as_ref())));
        // If the node no longer waits for the handler, the handler's `GuestAccess` is dropped with the result.
        drop(sender.send(progress));
    }
}
