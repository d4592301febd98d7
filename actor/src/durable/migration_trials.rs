//! Protects a node from a `migrate` function that never returns.
//!
//! **Problem.** A state is migrated when its actor loads, on a thread that also serves other actors. Nothing can
//! interrupt native code. An endless loop would block that thread, and then the threads of each node that takes over
//! the shard. This would happen although nobody has called a handler.
//!
//! **Design.** Each migration first runs as a trial on a separate thread, with a time limit. `migrate` is a pure
//! function. So if it returns in the trial, it also returns when the activation runs it on the same state. A trial that
//! exceeds the limit still blocks its thread. To limit the number of blocked threads, a type runs one trial at a time
//! and allows only a few overdue trials.
//!
//! **Deliberately absent.** Trials for the values of collections. A handler migrates them when it reads them.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{Either, select};
use futures::lock::Mutex;
use gritmesh_runtime::{ActorAddress, Failure};

use crate::activation::host::Host;
use crate::durable::state_codec::{StateCodec, mismatch};

/// How long a trial migration may take. The plain fields have at most 1 MiB, so a migration needs only milliseconds.
const TRIAL_LIMIT: Duration = Duration::from_secs(2);

/// The node waits for a trial in this many sleeps of equal length, instead of one long sleep. If the whole process is
/// suspended, only the current sleep expires, so the trial still has time to finish afterwards.
const SLEEPS: u32 = 8;

/// Maximum number of overdue trials of one type. Each of them keeps a thread busy. With this many, the node migrates no
/// further states of the type.
const OVERDUE_MAX: usize = 2;

/// The trials of one actor type on one node.
#[derive(Debug, Default)]
pub(crate) struct MigrationTrials {
    /// The actors whose trials have exceeded the limit, each with a channel that closes if the trial returns later.
    /// The lock is held during each trial, so that only one trial runs at a time.
    overdue: Mutex<Vec<(ActorAddress, oneshot::Receiver<()>)>>,
}

impl MigrationTrials {
    /// Checks that the migration of a stored state terminates. The result of the migration does not matter.
    ///
    /// # Errors
    /// `unfit_state` if the migration does not end in time, or if too many trials of the type are overdue.
    pub(crate) async fn run<A: 'static>(
        &self,
        host: &dyn Host,
        address: &ActorAddress,
        codec: StateCodec<A>,
        stored: Arc<[u8]>,
    ) -> Result<(), Failure> {
        let mut overdue = self.overdue.lock().await;
        overdue.retain_mut(|(_, ended)| ended.try_recv().is_ok());
        if overdue.iter().any(|(actor, _)| actor == address) {
            return Err(endless("this state"));
        }
        if let Some((first, _)) = overdue.first().filter(|_| overdue.len() >= OVERDUE_MAX) {
            return Err(endless(&format!("{OVERDUE_MAX} other states, such as that of {first}")));
        }
        let (running, mut ended) = oneshot::channel::<()>();
        host.spawn().spawn_isolated(Box::new(move || {
            drop(codec.decode(Some(&stored)));
            drop(running);
        }));
        if ends_in_time(host, &mut ended).await {
            return Ok(());
        }
        overdue.push((address.clone(), ended));
        Err(endless("this state"))
    }
}

async fn ends_in_time(host: &dyn Host, ended: &mut oneshot::Receiver<()>) -> bool {
    if (&mut *ended).now_or_never().is_some() {
        return true;
    }
    for _ in 0..SLEEPS {
        let sleep = pin!(host.spawn().sleep_until(host.clock().now() + TRIAL_LIMIT / SLEEPS));
        if let Either::Left(_) = select(&mut *ended, sleep).await {
            return true;
        }
    }
    false
}

fn endless(states: &str) -> Failure {
    mismatch(&format!(
        "`migrate` has run for more than {TRIAL_LIMIT:?} on {states}. Look for a loop without an end or a lock, and \
         start a corrected build"
    ))
}
