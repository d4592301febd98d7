//! Detects message storms: nodes that answer each other endlessly.
//!
//! A request whose answer triggers two more requests overloads the links of a real cluster. In the simulator, it only
//! makes the run slower, and no other check finds it.

use gritmesh_runtime::Instant;

use crate::cluster::Sim;
use crate::history::{History, Violation};

/// Maximum number of events in a second of virtual time: about ten times as many as in the busiest second of a
/// healthy run.
const EVENTS_PER_SECOND_MAX: u64 = 300_000;

/// Detects message storms from the rate of events. Holds the time of the last check and the number of events by then.
#[derive(Debug)]
pub(super) struct Storms {
    at: Instant,
    events: u64,
}

impl Storms {
    pub(super) fn new(sim: &Sim) -> Self {
        Self { at: sim.now(), events: sim.world().trace_length() }
    }

    pub(super) fn check(&mut self, sim: &Sim, history: &mut History) {
        let before = std::mem::replace(self, Self::new(sim));
        let (events, passed) = (self.events - before.events, self.at - before.at);
        // The minimum of 500 ms prevents false alarms: after a very short time, a few events would look like a
        // high rate.
        let allowed = u128::from(EVENTS_PER_SECOND_MAX) * passed.as_millis().max(500) / 1000;
        if u128::from(events) > allowed {
            let storm = format!("{events} events within {passed:?}");
            history.violations.push((self.at, Violation::Storm, storm));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_events_are_a_storm() {
        let (mut sim, mut history) = (Sim::new(1).nodes(1).start(), History::new(1));
        let mut storms = Storms::new(&sim);
        let half = EVENTS_PER_SECOND_MAX / 2;
        (0..half).for_each(|_| sim.world_mut().note(None, "an answer"));
        storms.check(&sim, &mut history);
        assert!(history.violations.is_empty());
        (0..=half).for_each(|_| sim.world_mut().note(None, "an answer"));
        storms.check(&sim, &mut history);
        assert!(matches!(history.violations[..], [(_, Violation::Storm, _)]));
    }
}
