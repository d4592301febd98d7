//! Counts failed messages by type and method, and reports them to the application.
//!
//! **Problem.** No caller waits for a message or a reminder. If it fails, only the node knows. The application may
//! want to alert somebody or to undo something. Its code may take long, and a single cause may fail a million
//! messages.
//!
//! **Design.** The application's function runs in a task of its own, with one message after the other. The queue
//! of this task is limited. While it is full, further messages are only counted, and the next report contains
//! their number.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{poll_fn, ready};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::channel::mpsc;
use futures::{FutureExt, StreamExt};
use gritmesh_actor::{ActorType, Consequence, FailedMessage, FailedMessageHook, HandlerWatch, Registry};
use gritmesh_runtime::{ActorAddress, Clock, Environment, Failure, FailureCode, Spawn, panic_message};
use parking_lot::Mutex;

use super::log_limit::LogLimit;
use crate::metrics::{LetterLabel, MethodLabel, Metrics};

/// The maximum number of failed messages that wait for the application.
const WAITING_MAX: usize = 1024;

/// The metric label for all types and methods that this node has not hosted. Senders choose these names, so a label
/// for each name could make the number of labels grow without limit.
const OTHER: &str = "other";

/// Counts and reports failed messages.
pub(super) struct FailedMessages {
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    /// The methods of each type that this node has hosted since it started, including deployed types.
    methods: Mutex<BTreeMap<String, BTreeSet<String>>>,
    /// The failed messages that wait for the application's function. `None` if the application has registered none.
    queue: Option<Mutex<Queue>>,
    /// Limits log lines about paused actors.
    paused_lines: Mutex<LogLimit>,
}

struct Queue {
    sender: mpsc::Sender<FailedMessage>,
    /// The number of messages that were dropped since the last report because the queue was full.
    not_reported: u64,
}

impl FailedMessages {
    /// Starts the task that runs the application's function, if the application has registered a function.
    pub(super) fn new(
        registry: &Registry,
        environment: &Environment,
        metrics: Arc<Metrics>,
        watch: Option<Arc<dyn HandlerWatch>>,
    ) -> Self {
        let queue = registry.failed_message_hook().map(|hook| {
            let (sender, messages) = mpsc::channel(WAITING_MAX);
            let spawn = Arc::clone(&environment.spawn);
            environment.spawn.spawn(Box::pin(report(messages, Arc::clone(hook), spawn, watch)));
            Mutex::new(Queue { sender, not_reported: 0 })
        });
        let clock = Arc::clone(&environment.clock);
        let failed =
            Self { clock, metrics, methods: Mutex::default(), queue, paused_lines: Mutex::default() };
        failed.add_labels(registry.types());
        failed
    }

    /// Gives these types and their methods labels of their own. The labels stay when a build is replaced, because its
    /// last invocations may still fail. Only code adds labels, so senders cannot make their number grow.
    pub(super) fn add_labels<'a>(&self, types: impl Iterator<Item = &'a Arc<dyn ActorType>>) {
        let mut methods = self.methods.lock();
        for of_type in types {
            let name = of_type.info().name;
            let known = methods.entry(name.to_owned()).or_default();
            for method in of_type.schema().methods.keys() {
                if known.insert(method.clone()) {
                    let label = MethodLabel { actor_type: name.to_owned(), method: method.clone() };
                    self.metrics.prepare_failures(&label);
                }
            }
        }
    }

    /// Records that a handler has refused a message, which will be retried.
    pub(super) fn refused(&self, actor: &ActorAddress, method: &str, failure: &Failure) {
        self.metrics.refused_messages.get_or_create(&self.label(actor, method)).inc();
        self.report(actor, method, failure, Consequence::Retry);
    }

    /// Records that a message has become a dead letter.
    pub(super) fn dead_letter(&self, actor: &ActorAddress, method: &str, failure: &Failure) {
        let MethodLabel { actor_type, method: known } = self.label(actor, method);
        let label = LetterLabel { code: failure.code.as_str(), actor_type, method: known };
        self.metrics.dead_letters.get_or_create(&label).inc();
        self.report(actor, method, failure, Consequence::DeadLetter);
    }

    /// Records that an actor was paused, because its messages keep failing in this method.
    pub(super) fn paused(&self, actor: &ActorAddress, method: &str, reason: &str) {
        self.metrics.pauses.get_or_create(&self.label(actor, method)).inc();
        let due = self.paused_lines.lock().next_line(self.clock.now());
        if let Some(suppressed) = due {
            tracing::error!(
                %actor, method, reason, suppressed,
                "an actor keeps failing and is paused; `gritmesh actor resume` resumes it"
            );
        }
        self.report(actor, method, &Failure::new(FailureCode::Paused, reason), Consequence::Pause);
    }

    fn label(&self, actor: &ActorAddress, method: &str) -> MethodLabel {
        let actor_type = actor.actor_type();
        let label = |actor_type: &str, method: &str| MethodLabel {
            actor_type: actor_type.to_owned(),
            method: method.to_owned(),
        };
        match self.methods.lock().get(actor_type) {
            Some(methods) if methods.contains(method) => label(actor_type, method),
            Some(_) => label(actor_type, OTHER),
            None => label(OTHER, OTHER),
        }
    }

    fn report(&self, actor: &ActorAddress, method: &str, failure: &Failure, consequence: Consequence) {
        if let Some(queue) = &self.queue {
            queue.lock().push(FailedMessage::new(actor, method, failure, consequence));
        }
    }
}

impl Queue {
    fn push(&mut self, mut message: FailedMessage) {
        message.not_reported = self.not_reported;
        self.not_reported = match self.sender.try_send(message) {
            Ok(()) => 0,
            Err(_) => self.not_reported.saturating_add(1),
        };
    }
}

/// Calls the application's function for each failed message. Ends when the node is dropped.
async fn report(
    mut messages: mpsc::Receiver<FailedMessage>,
    hook: Arc<FailedMessageHook>,
    spawn: Arc<dyn Spawn>,
    watch: Option<Arc<dyn HandlerWatch>>,
) {
    while let Some(message) = messages.next().await {
        let handled = AssertUnwindSafe(ready(message).then(&*hook)).catch_unwind().await;
        if let Err(panic) = handled {
            if let Some(watch) = &watch {
                watch.failed_message_hook_panicked(&panic_message(&*panic));
            }
            tracing::error!(
                "the application's function for failed messages panicked, and is called for the next one"
            );
        }
        // The application's function may never wait, so give other tasks a chance to run.
        poll_fn(|cx| spawn.poll_proceed(cx)).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use gritmesh_testkit::ManualClock;

    use super::*;

    fn message() -> FailedMessage {
        let failure = Failure::new(FailureCode::ActorError, "no");
        FailedMessage::new(&"counter/a".parse().unwrap(), "add", &failure, Consequence::Retry)
    }

    #[test]
    fn messages_beyond_the_queue_are_counted_in_the_next_report() {
        let (sender, mut messages) = mpsc::channel(1);
        let mut queue = Queue { sender, not_reported: 0 };
        // The channel holds one message for its sender, in addition to its capacity.
        (0..5).for_each(|_| queue.push(message()));
        let mut reported = || messages.next().now_or_never().flatten().map(|message| message.not_reported);
        assert_eq!((reported(), reported()), (Some(0), Some(0)));
        queue.push(message());
        queue.push(message());
        assert_eq!((reported(), reported()), (Some(3), Some(0)));
    }

    #[test]
    fn messages_that_fail_on_several_threads_are_all_reported_or_counted() {
        let (threads, each) = (4, 50_000);
        let (sender, messages) = mpsc::channel(1);
        let failed = FailedMessages {
            clock: Arc::new(ManualClock::default()),
            metrics: Arc::new(Metrics::new()),
            methods: Mutex::default(),
            queue: Some(Mutex::new(Queue { sender, not_reported: 0 })),
            paused_lines: Mutex::default(),
        };
        let actor: ActorAddress = "counter/a".parse().unwrap();
        let (failure, start) = (Failure::new(FailureCode::ActorError, "no"), Barrier::new(threads));
        std::thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| {
                    start.wait();
                    (0..each).for_each(|_| failed.report(&actor, "add", &failure, Consequence::Retry));
                });
            }
        });
        let counted = failed.queue.as_ref().unwrap().lock().not_reported as usize;
        drop(failed);
        assert_eq!(messages.count().now_or_never(), Some(threads * each - counted));
    }
}
