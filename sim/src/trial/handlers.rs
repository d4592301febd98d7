//! Tracks the handlers of one simulation, for a thread that detects blocked ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use gritmesh_actor::HandlerWatch;
use gritmesh_runtime::{ActorAddress, Failure};
use gritmesh_sim_ambient::{HandlerName, within};
use parking_lot::Mutex;

use crate::world::{PANIC, TraceWriter};

/// The watchdog checks the simulation once a second. A handler counts as blocked if one poll of it lasts for this
/// number of checks. Normally, a poll takes microseconds.
const HANDLER_CHECKS_MAX: u32 = 10;

/// A test fails if its simulation makes no progress for this number of the watchdog's checks, which are a second apart.
/// The limit is high, because a test may compute for some time.
const TEST_CHECKS_MAX: u32 = 120;

/// The activity of the handlers. The thread of the simulation writes it, and the test's own thread reads it.
#[derive(Debug, Default)]
pub(super) struct Handlers {
    /// The innermost handler whose poll has not returned.
    polled: Mutex<Option<HandlerName>>,
    /// Increases with every poll, and while virtual time passes.
    progress: AtomicU64,
}

impl Handlers {
    pub(super) fn note_progress(&self) {
        self.progress.fetch_add(1, Ordering::Relaxed);
    }

    /// Describes why the simulation makes no progress.
    pub(super) fn describe_hang(&self) -> String {
        match *self.polled.lock() {
            Some(handler) => format!(
                "{handler} blocks its thread: it has neither returned nor awaited anything for {HANDLER_CHECKS_MAX} s of \
                 real time. Look for a loop without an end, a lock, a blocking read or `std::thread::sleep`. A handler \
                 waits with `.await`: for the sleep of its `Context`, or for another actor.\n"
            ),
            None => format!(
                "the test has let no virtual time pass for {TEST_CHECKS_MAX} s of real time. If the test retries in a \
                 loop, let time pass between the attempts with `sim.advance(..)`.\n"
            ),
        }
    }
}

/// Observes the handlers of one node, and writes their runs into the trace.
pub(super) struct NodeHandlers {
    pub(super) handlers: Arc<Handlers>,
    pub(super) notes: TraceWriter,
}

impl HandlerWatch for NodeHandlers {
    fn begins(&self, address: &ActorAddress, method: &'static str) {
        self.notes.note(&format!("{address} runs {method}"));
    }

    fn polls(&self, actor_type: &'static str, method: &'static str, poll: &mut dyn FnMut()) {
        let handler = HandlerName { actor_type, method };
        self.handlers.note_progress();
        let outer = self.handlers.polled.lock().replace(handler);
        within(handler, poll);
        *self.handlers.polled.lock() = outer;
        self.handlers.note_progress();
    }

    fn panicked(&self, address: &ActorAddress, message: &str) {
        self.notes.report_panic(address, message);
    }

    fn state_is_unfit(&self, address: &ActorAddress, failure: &Failure) {
        let detail = format!("{address} cannot be loaded: {}", failure.detail);
        self.notes.report_finding(failure.code.as_str(), detail);
    }

    fn failed_message_hook_panicked(&self, message: &str) {
        self.notes.report_finding(PANIC, format!("the function for failed messages panicked: {message}"));
    }
}

/// Counts how long a simulation has made no progress.
#[derive(Debug, Default)]
pub(super) struct Watchdog {
    progress: u64,
    idle_checks: u32,
}

impl Watchdog {
    /// Checks for progress. Must be called once a second. Returns whether the simulation has been stuck for too long.
    pub(super) fn is_over(&mut self, handlers: &Handlers) -> bool {
        let progress = handlers.progress.load(Ordering::Relaxed);
        let goes_on = progress != std::mem::replace(&mut self.progress, progress);
        self.idle_checks = if goes_on { 0 } else { self.idle_checks + 1 };
        let is_in_handler = handlers.polled.lock().is_some();
        self.idle_checks >= if is_in_handler { HANDLER_CHECKS_MAX } else { TEST_CHECKS_MAX }
    }
}
