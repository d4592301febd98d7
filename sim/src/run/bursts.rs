//! Bursts: for a moment, one actor gets as many calls as all others together.
//!
//! Under the usual load, a mailbox seldom has two calls, and an actor seldom has two steps or messages in flight. A
//! burst fills these queues. Half of the faults begin with a burst, so that a new leader meets a backlog.

use std::time::Duration;

use gritmesh_runtime::{Instant, Rng, Seed};

use super::load::BurstTarget;

/// Probability that a client's call starts a burst, and the longest duration of that burst in milliseconds.
const AT_RANDOM: (f64, u64) = (0.005, 800);

/// Probability that a fault starts a burst, and the longest duration of that burst in milliseconds. Such a burst
/// can outlast an election.
const AT_FAULTS: (f64, u64) = (0.5, 3_000);

/// The bursts of a run.
pub(super) struct Bursts {
    rng: Rng,
    /// The actor that the last burst calls, and the time at which that burst ends.
    last: Option<(BurstTarget, Instant)>,
}

impl Bursts {
    pub(super) fn new(seed: &Seed) -> Self {
        Self { rng: seed.rng(), last: None }
    }

    /// Begins a burst with some probability. The run calls this when a fault begins or ends.
    pub(super) fn handle_fault(&mut self, now: Instant) {
        self.maybe_begin(now, AT_FAULTS);
    }

    /// Begins a burst with some probability. The run calls this after each call of a client. If a burst is active,
    /// returns its actor and a random generator for its next call.
    pub(super) fn handle_call(&mut self, now: Instant) -> Option<(BurstTarget, Rng)> {
        self.maybe_begin(now, AT_RANDOM);
        Some((self.target(now)?, Seed::from_number(self.rng.next_u64()).rng()))
    }

    fn maybe_begin(&mut self, now: Instant, (share, millis_max): (f64, u64)) {
        if self.target(now).is_none() && self.rng.chance(share) {
            let until = now + Duration::from_millis(self.rng.below(millis_max));
            self.last = Some((BurstTarget::draw(&mut self.rng), until));
        }
    }

    fn target(&self, now: Instant) -> Option<BurstTarget> {
        self.last.filter(|(_, until)| now < *until).map(|(target, _)| target)
    }
}
