//! Tracks the handlers of one simulation, for a thread that detects blocked ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use gritmesh_actor::HandlerWatch;
use gritmesh_runtime::{ActorAddress, Failure, Instant};
use gritmesh_sim_ambient::{HandlerName, within};
use parking_lot::Mutex;

use crate::world::{PANIC, TraceWriter};

/// The watchdog checks the simulation once a second. A handler counts as blocked if one poll of it lasts for this
/// number of checks. Normally, a poll takes microseconds.
const HANDLER_CHECKS_MAX: u32 = 10;

/// A test fails if no virtual time passes for this number of the watchdog's checks, which are a second apart.
/// The limit is high, because a test may compute for some time.
const TEST_CHECKS_MAX: u32 = 120;

/// A run that has lasted for this number of the watchdog's checks gets a note. Most runs take less than a second.
const NOTED_CHECKS: u32 = 60;

/// The activity of the handlers. The thread of the simulation writes it, and the test's own thread reads it.
#[derive(Debug, Default)]
pub(super) struct Handlers {
    /// The innermost handler whose poll has not returned.
    polled: Mutex<Option<HandlerName>>,
    /// Increases when a poll begins or ends.
    polls: AtomicU64,
    /// The virtual time of the last check of the invariants, in nanoseconds.
    nanos: AtomicU64,
}

impl Handlers {
    fn note_poll(&self) {
        self.polls.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn note_time(&self, now: Instant) {
        self.nanos.store(now.as_nanos(), Ordering::Relaxed);
    }

    /// The virtual time that the simulation has reached, in nanoseconds.
    pub(super) fn nanos(&self) -> u64 {
        self.nanos.load(Ordering::Relaxed)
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
        self.handlers.note_poll();
        let outer = self.handlers.polled.lock().replace(handler);
        within(handler, poll);
        *self.handlers.polled.lock() = outer;
        self.handlers.note_poll();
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

/// Counts for how many checks a value has not changed.
#[derive(Debug, Default)]
struct Standstill {
    value: u64,
    checks: u32,
}

impl Standstill {
    fn count(&mut self, value: u64) -> u32 {
        self.checks = if value == self.value { self.checks + 1 } else { 0 };
        self.value = value;
        self.checks
    }
}

/// Counts how long a simulation has made no progress.
#[derive(Debug, Default)]
pub(super) struct Watchdog {
    polls: Standstill,
    time: Standstill,
    checks: u32,
}

impl Watchdog {
    /// Checks for progress. Must be called once a second. Describes the hang if the simulation has been stuck for too
    /// long.
    pub(super) fn check(&mut self, handlers: &Handlers) -> Option<String> {
        self.checks = self.checks.saturating_add(1);
        let polled = *handlers.polled.lock();
        let without_polls = self.polls.count(handlers.polls.load(Ordering::Relaxed));
        // Polls are no progress of the test. A call to an actor on the same node takes no virtual time, so a loop
        // can repeat it forever.
        let without_time = self.time.count(handlers.nanos());
        match polled {
            Some(handler) if without_polls >= HANDLER_CHECKS_MAX => Some(format!(
                "{handler} blocks its thread: it has neither returned nor awaited anything for {HANDLER_CHECKS_MAX} s of \
                 real time. Look for a loop without an end, a lock, a blocking read or `std::thread::sleep`. A handler \
                 waits with `.await`: for the sleep of its `Context`, or for another actor.\n"
            )),
            _ if without_time >= TEST_CHECKS_MAX => Some(format!(
                "the test has let no virtual time pass for {TEST_CHECKS_MAX} s of real time. If the test retries in a \
                 loop, let time pass between the attempts with `sim.advance(..)`.\n"
            )),
            _ => None,
        }
    }

    /// Describes a long run, after one of the checks. Such a run does not fail, because a test may wait for days.
    pub(super) fn note(&self, handlers: &Handlers) -> Option<String> {
        (self.checks == NOTED_CHECKS).then(|| {
            format!(
                "still runs after {NOTED_CHECKS} s of real time, at {} s of virtual time. If the test waits in a loop, \
                 give the loop a limit with `sim.run_until(..)`.\n",
                handlers.nanos() / 1_000_000_000
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_that_lets_time_pass_without_end_gets_one_note() {
        let (handlers, mut watchdog) = (Handlers::default(), Watchdog::default());
        let notes = (1..1000).filter_map(|seconds| {
            handlers.note_time(Instant::from_nanos(seconds * 7_000_000_000));
            assert_eq!(watchdog.check(&handlers), None);
            watchdog.note(&handlers)
        });
        assert!(
            matches!(&notes.collect::<Vec<_>>()[..], [note] if note.contains("at 420 s of virtual time"))
        );
    }

    #[test]
    fn a_test_that_runs_handlers_without_letting_time_pass_is_stuck() {
        let (handlers, mut watchdog) = (Handlers::default(), Watchdog::default());
        *handlers.polled.lock() = Some(HandlerName { actor_type: "hall", method: "buy" });
        for nanos in 1..=u64::from(2 * TEST_CHECKS_MAX) {
            handlers.note_poll();
            handlers.note_time(Instant::from_nanos(nanos));
            assert_eq!(watchdog.check(&handlers), None);
        }
        let hang = (0..TEST_CHECKS_MAX).find_map(|_| {
            handlers.note_poll();
            watchdog.check(&handlers)
        });
        assert!(hang.unwrap().contains("no virtual time"));
    }
}
