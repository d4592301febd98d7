//! Log lines for operators: outages, a full disk, and probable configuration mistakes. Their rate is limited, so
//! that the log stays readable.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gritmesh_runtime::admission::Refusal;
use gritmesh_runtime::{Clock, DiskSpace, Instant, NodeId};
use parking_lot::Mutex;

use crate::outages::{Event, Outages, Record};
use crate::refusals::Refusals;

/// The maximum number of one-time warnings of one kind to remember. It bounds memory if a client invents names.
const WARNED_MAX: usize = 1024;

/// The minimum time for which a one-time warning is remembered. Older warnings are forgotten if there are too many.
const WARNED_FOR: Duration = Duration::from_secs(60 * 60);

/// The minimum time between two warnings about the same unreachable node. An unstable connection would otherwise
/// fill the log.
const WARN_PAUSE: Duration = Duration::from_secs(60);

pub(super) struct OperatorLog {
    clock: Arc<dyn Clock>,
    warned: Mutex<OnceWarned>,
    /// Warnings about types that no node hosts. Clients choose these type names, so the warnings have their own set.
    /// However many names a client invents, all other warnings are still logged.
    unhosted_warned: Mutex<OnceWarned>,
    /// When the last warning about each unreachable node was logged.
    detours_warned: Mutex<BTreeMap<NodeId, Instant>>,
    refusals: Mutex<Refusals>,
    outages: Mutex<Outages>,
    /// Whether the disk was full at the last check.
    disk_full: AtomicBool,
}

/// One-time warnings, and when each was logged.
#[derive(Debug, Default)]
struct OnceWarned(BTreeMap<String, Instant>);

impl OnceWarned {
    /// Records a one-time warning. Returns false if it was logged before, or if there is no room to remember it.
    fn is_new(&mut self, now: Instant, what: &str) -> bool {
        if self.0.contains_key(what) {
            return false;
        }
        if self.0.len() >= WARNED_MAX {
            self.0.retain(|_, at| now - *at < WARNED_FOR);
        }
        self.0.len() < WARNED_MAX && self.0.insert(what.to_owned(), now).is_none()
    }
}

impl OperatorLog {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            warned: Mutex::default(),
            unhosted_warned: Mutex::default(),
            detours_warned: Mutex::default(),
            refusals: Mutex::default(),
            outages: Mutex::default(),
            disk_full: AtomicBool::new(false),
        }
    }

    /// Returns whether to log the one-time warning `what` now, and remembers it so that it is not repeated.
    pub(super) fn warns_once(&self, what: &str) -> bool {
        self.warned.lock().is_new(self.clock.now(), what)
    }

    /// Whether to log a warning that a call names a type that no node hosts.
    pub(super) fn warns_of_unhosted(&self, actor_type: &str) -> bool {
        self.unhosted_warned.lock().is_new(self.clock.now(), actor_type)
    }

    /// Whether to log a warning about an unreachable node now.
    pub(super) fn warns_of_detour(&self, peer: NodeId) -> bool {
        let now = self.clock.now();
        let mut warned = self.detours_warned.lock();
        warned.retain(|_, at| now - *at < WARN_PAUSE);
        let is_due = !warned.contains_key(&peer);
        warned.entry(peer).or_insert(now);
        is_due
    }

    /// Records that a connection attempt of this node was refused.
    pub(super) fn refused(&self, address: &str, refusal: &Refusal) {
        self.refusals.lock().add(self.clock.now(), address, refusal);
    }

    /// Records that no node answers at an address.
    pub(super) fn silent(&self, address: &str, error: &str) {
        self.refusals.lock().add_silent(self.clock.now(), address, error);
    }

    /// The reasons why this node's connection attempts were refused or got no answer.
    pub(super) fn refusals(&self) -> Vec<String> {
        self.refusals.lock().notes(self.clock.now())
    }

    /// Passes an event to the outage detector, and logs the outages that begin, continue or end.
    pub(super) fn observe(&self, event: Event<'_>) {
        let mut records = Vec::new();
        self.outages.lock().handle(self.clock.now(), event, &mut records);
        records.iter().for_each(Record::log);
    }

    /// Logs when the disk becomes full, and when it has room again.
    pub(super) fn check_disk(&self, space: DiskSpace) {
        let DiskSpace { free_bytes, reserve_bytes } = space;
        let full = space.is_full();
        match (self.disk_full.swap(full, Ordering::Relaxed), full) {
            (false, true) => tracing::warn!(
                free_bytes,
                reserve_bytes,
                "the disk is full: changes are refused until there is free space"
            ),
            (true, false) => {
                tracing::warn!(free_bytes, "the disk has free space again: changes are accepted")
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use gritmesh_testkit::ManualClock;

    use super::*;

    #[test]
    fn invented_type_names_silence_no_other_warning_and_each_other_only_for_a_while() {
        let clock = Arc::new(ManualClock::default());
        let log = OperatorLog::new(Arc::clone(&clock) as _);
        assert!((0..WARNED_MAX).all(|number| log.warns_of_unhosted(&format!("invented{number}"))));
        assert!(!log.warns_of_unhosted("misspelt"), "a client must not fill the log");
        assert!(log.warns_once("unknown seed"));
        clock.advance(WARNED_FOR);
        assert!(log.warns_of_unhosted("misspelt"));
        assert!(!log.warns_of_unhosted("misspelt"));
        assert!(!log.warns_once("unknown seed"), "few warnings are remembered for good");
    }
}
