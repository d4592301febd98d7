//! The clocks of a node that are updated once a second, and the arrival times of messages from outside.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use gritmesh_runtime::{Clock, Instant};
use parking_lot::Mutex;

use crate::steady::SteadyClock;

/// Messages from outside keep their order if the wall clock goes back by less than this. Corrections of a time server
/// are smaller. After a larger jump, the order would delay new messages for too long.
const CORRECTION_NS: u64 = 2_000_000_000;

/// The distance between two arrival times. The number of a message is its arrival time in microseconds.
const ARRIVALS_APART_NS: u64 = 1_000;

pub(super) struct Ticker {
    steady: Arc<SteadyClock>,
    coarse_seconds: AtomicU32,
    last_arrival_ns: Mutex<u64>,
}

impl Ticker {
    pub(super) fn new(steady: Arc<SteadyClock>) -> Self {
        Self {
            coarse_seconds: AtomicU32::new(seconds_of(steady.now())),
            steady,
            last_arrival_ns: Mutex::new(0),
        }
    }

    /// The monotonic time in seconds. It need not be 0 when the node starts.
    pub(super) fn elapsed_seconds(&self) -> u32 {
        self.coarse_seconds.load(Ordering::Relaxed)
    }

    /// The arrival time of a message from outside, in nanoseconds since 1970. It lies behind that of the previous
    /// message, so that messages run in order, and have different numbers.
    pub(super) fn arrive(&self, now_unix_ns: u64) -> u64 {
        let mut last = self.last_arrival_ns.lock();
        let next = last.saturating_add(ARRIVALS_APART_NS);
        *last = if next.saturating_sub(now_unix_ns) < CORRECTION_NS {
            next.max(now_unix_ns)
        } else {
            now_unix_ns
        };
        *last
    }

    /// See [`SteadyClock::unix_ms_of`].
    pub(super) fn unix_ms_of(&self, past: Instant) -> u64 {
        self.steady.unix_ms_of(past)
    }

    /// Updates the clocks.
    pub(super) fn pass(&self, now: Instant) {
        self.coarse_seconds.store(seconds_of(now), Ordering::Relaxed);
        self.steady.check();
    }
}

fn seconds_of(now: Instant) -> u32 {
    u32::try_from(now.as_nanos() / 1_000_000_000).unwrap_or(u32::MAX)
}
