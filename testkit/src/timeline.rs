//! The virtual time of a simulated world, and the methods with which tests advance it.

use std::time::Duration;

use gritmesh_runtime::{Instant, Timers};

/// The time of a simulated world, its pending events, and the violations that its checks have found.
#[derive(Clone, Debug)]
pub struct Timeline<E> {
    /// The current time of the simulated world. It advances only when a test lets time pass.
    pub now: Instant,
    /// Descriptions of broken rules. After the first violation, [`SimulatedWorld::advance`] handles no more
    /// events.
    pub violations: Vec<String>,
    events: Timers<E>,
}

impl<E> Default for Timeline<E> {
    fn default() -> Self {
        Self { now: Instant::ZERO, violations: Vec::new(), events: Timers::new() }
    }
}

impl<E> Timeline<E> {
    /// Schedules an event. Events that are due at the same time occur in the order in which they were
    /// scheduled.
    pub fn at(&mut self, due: Instant, event: E) {
        self.events.insert(due, event);
    }

    /// Schedules an event that is due after a delay.
    pub fn after(&mut self, delay: Duration, event: E) {
        self.at(self.now + delay, event);
    }

    /// Removes the next event that is due now.
    pub fn next_event(&mut self) -> Option<E> {
        self.events.pop_due(self.now).map(|(_, event)| event)
    }

    /// Records a violation unless the rule holds.
    pub fn demand(&mut self, holds: bool, otherwise: impl FnOnce() -> String) {
        if !holds {
            self.violations.push(otherwise());
        }
    }

    /// The outcome of the run so far.
    ///
    /// # Errors
    /// The first violation.
    pub fn result(&self) -> Result<(), String> {
        self.violations.first().cloned().map_or(Ok(()), Err)
    }

    /// Advances to the next event or to the deadline. If neither comes by `end`, or a rule is broken, advances
    /// to `end` and returns false.
    fn advance_to_next(&mut self, deadline: Option<Instant>, end: Instant) -> bool {
        let next = self.events.next_due().into_iter().chain(deadline).min();
        let next = next.filter(|next| *next <= end && self.violations.is_empty());
        self.now = next.map_or(end, |next| next.max(self.now));
        next.is_some()
    }
}

/// A few machines in virtual time, with a simulated network and simulated disks between them.
pub trait SimulatedWorld {
    /// An event between the machines, such as the arrival of a message.
    type Event;

    /// The time between two checks of [`Self::run_until`].
    const CHECK_EVERY: Duration = Duration::from_millis(10);

    /// The time and the pending events.
    fn timeline(&mut self) -> &mut Timeline<Self::Event>;

    /// Handles an event that is due.
    fn handle_event(&mut self, event: Self::Event);

    /// The earliest deadline of the machines. A world may schedule ticks as events instead.
    fn next_deadline(&self) -> Option<Instant> {
        None
    }

    /// Called after each event and at each deadline. Ticks the machines, and checks rules that always hold.
    fn finish_step(&mut self) {}

    /// The state of the world, for a failed [`Self::expect_within`].
    fn describe(&self) -> String {
        String::new()
    }

    /// Lets time pass.
    fn advance(&mut self, by: Duration) {
        let end = self.timeline().now + by;
        loop {
            let deadline = self.next_deadline();
            if !self.timeline().advance_to_next(deadline, end) {
                return;
            }
            if let Some(event) = self.timeline().next_event() {
                self.handle_event(event);
            }
            self.finish_step();
        }
    }

    /// Lets time pass until a condition holds. Returns how long that took, or `None` after `limit` or a
    /// violation.
    fn run_until(&mut self, limit: Duration, condition: impl Fn(&Self) -> bool) -> Option<Duration> {
        let begin = self.timeline().now;
        while !condition(self) {
            let timeline = self.timeline();
            if timeline.now - begin > limit || !timeline.violations.is_empty() {
                return None;
            }
            self.advance(Self::CHECK_EVERY);
        }
        Some(self.timeline().now - begin)
    }

    /// Lets time pass until a condition holds. Returns how long that took.
    ///
    /// # Panics
    /// If the condition does not hold within `limit`, or if a rule is broken before.
    #[track_caller]
    fn expect_within(&mut self, limit: Duration, condition: impl Fn(&Self) -> bool) -> Duration {
        match self.run_until(limit, condition) {
            Some(took) => took,
            None => panic!("the condition does not hold after {limit:?}: {}", self.describe()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A machine that needs a tick every two seconds. Handling an event only records the event's number.
    #[derive(Default)]
    struct Ticking {
        timeline: Timeline<u8>,
        seen: Vec<(u64, u8)>,
        ticks: u64,
    }

    impl SimulatedWorld for Ticking {
        type Event = u8;

        fn timeline(&mut self) -> &mut Timeline<u8> {
            &mut self.timeline
        }

        fn handle_event(&mut self, event: u8) {
            self.seen.push(((self.timeline.now - Instant::ZERO).as_secs(), event));
            self.timeline.demand(event < 9, || "nine".to_owned());
        }

        fn next_deadline(&self) -> Option<Instant> {
            Some(Instant::ZERO + 2 * SECOND * (self.ticks as u32 + 1))
        }

        fn finish_step(&mut self) {
            self.ticks += u64::from(self.next_deadline().is_some_and(|due| due <= self.timeline.now));
        }
    }

    #[test]
    fn time_jumps_from_event_to_event_and_stops_at_a_violation() {
        let mut world = Ticking::default();
        for (seconds, event) in [(3_u32, 1), (1, 2), (3, 3), (8, 9), (8, 4)] {
            world.timeline.after(seconds * SECOND, event);
        }
        world.advance(5 * SECOND);
        assert_eq!((&world.seen[..], world.ticks), (&[(1, 2), (3, 1), (3, 3)][..], 2));
        assert_eq!(world.run_until(SECOND / 2, |world| world.ticks == 3), None);
        assert!(world.expect_within(SECOND, |world| world.ticks == 3) <= SECOND);
        assert_eq!(world.timeline.result(), Ok(()));
        world.advance(5 * SECOND);
        assert_eq!((world.seen.len(), world.timeline.result()), (4, Err("nine".to_owned())));
        assert_eq!(world.timeline.now, Instant::ZERO + 11 * SECOND);
    }
}
