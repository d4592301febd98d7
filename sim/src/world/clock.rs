//! The clocks of one computer: they drift, and the wall clock can jump.
//!
//! A node sees only its own clock. The time of the simulator, which no node sees, is called *world time*.
//! Deadlines are converted to world time and rounded up, so that no sleep ends early according to the node's
//! clock. Reading a clock takes no virtual time. If tasks spin until their clock moves, the executor advances
//! time.

use gritmesh_runtime::{Instant, Rng, UnixTime};

/// Wall-clock time at the start of every world: 2026-01-01T00:00:00Z, in milliseconds.
const UNIX_START_MILLIS: i64 = 1_767_225_600_000;

/// Upper limit for the start value of a process's monotonic clock, in nanoseconds. With a large range, code
/// that compares the instants of two nodes by mistake fails soon.
const ORIGIN_NANOS_MAX: u64 = 1_000_000_000_000;

const MILLION: i128 = 1_000_000;
const NANOS_PER_MILLI: i128 = 1_000_000;

/// The state of one computer's clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostClock {
    /// World time at which the current process started.
    started: Instant,
    /// The reading of the monotonic clock when the current process started.
    origin: Instant,
    /// How much faster than world time this clock runs, in millionths. The drift belongs to the computer, not to the
    /// process.
    drift_ppm: i64,
    /// The sum of all injected jumps of the wall clock.
    wall_offset_millis: i64,
}

impl HostClock {
    pub(crate) fn new(drift_ppm_max: u32, rng: &mut Rng) -> Self {
        let span = u64::from(drift_ppm_max) * 2 + 1;
        let drift_ppm = rng.below(span) as i64 - i64::from(drift_ppm_max);
        Self { started: Instant::ZERO, origin: Instant::ZERO, drift_ppm, wall_offset_millis: 0 }
    }

    /// Starts the clock of a new process at a random value.
    pub(crate) fn start_process(&mut self, now: Instant, rng: &mut Rng) {
        self.started = now;
        self.origin = Instant::from_nanos(rng.below(ORIGIN_NANOS_MAX));
    }

    pub(crate) fn jump_wall(&mut self, millis: i64) {
        self.wall_offset_millis = self.wall_offset_millis.saturating_add(millis);
    }

    /// The reading of the monotonic clock at an instant of world time.
    pub(crate) fn local(&self, world: Instant) -> Instant {
        let elapsed = self.scaled(world.as_nanos().saturating_sub(self.started.as_nanos()));
        Instant::from_nanos(self.origin.as_nanos().saturating_add(elapsed))
    }

    /// The first instant of world time at which the monotonic clock shows at least `local`.
    pub(crate) fn world(&self, local: Instant) -> Instant {
        let wanted = i128::from(local.as_nanos().saturating_sub(self.origin.as_nanos()));
        let rate = MILLION + i128::from(self.drift_ppm);
        let elapsed = (wanted * MILLION + rate - 1) / rate;
        let elapsed = u64::try_from(elapsed).unwrap_or(u64::MAX);
        Instant::from_nanos(self.started.as_nanos().saturating_add(elapsed))
    }

    /// The reading of the wall clock. A clock that was set to a time before 1970 shows the beginning of 1970 and
    /// continues from there, because no clock stands still.
    pub(crate) fn wall(&self, world: Instant) -> UnixTime {
        let millis = (i128::from(self.scaled(world.as_nanos())) / NANOS_PER_MILLI) as i64;
        let shown = UNIX_START_MILLIS.saturating_add(millis).saturating_add(self.wall_offset_millis);
        UnixTime(u64::try_from(shown).unwrap_or_else(|_| millis.unsigned_abs()))
    }

    /// The time that this clock measures while world time advances by `nanos`. Rounds down, so that
    /// [`world`](Self::world), which rounds up, is the exact inverse.
    fn scaled(&self, nanos: u64) -> u64 {
        // Nodes read their clocks all the time, and a 128-bit division is slow. During the first weeks of virtual
        // time, the drift can be computed in 64 bits.
        let drift = i64::try_from(nanos).ok().and_then(|nanos| nanos.checked_mul(self.drift_ppm));
        match drift {
            Some(millionths) => nanos.saturating_add_signed(millionths.div_euclid(MILLION as i64)),
            None => self.scaled_exactly(nanos),
        }
    }

    fn scaled_exactly(&self, nanos: u64) -> u64 {
        let scaled = i128::from(nanos) * (MILLION + i128::from(self.drift_ppm)) / MILLION;
        u64::try_from(scaled).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gritmesh_runtime::Seed;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_deadline_is_reached_not_missed_and_not_early(
            seed: u64,
            started in 0u64..1 << 50,
            ahead in 0u64..1 << 50,
        ) {
            let mut rng = Seed::from_number(seed).rng();
            let mut clock = HostClock::new(500, &mut rng);
            clock.start_process(Instant::from_nanos(started), &mut rng);
            let due = Instant::from_nanos(clock.origin.as_nanos() + ahead);
            let world = clock.world(due);
            prop_assert!(clock.local(world) >= due);
            prop_assert!(world.as_nanos() == started
                || clock.local(Instant::from_nanos(world.as_nanos() - 1)) < due);
        }

        #[test]
        fn both_ways_to_scale_agree(seed: u64, nanos: u64, weeks in 0u64..10) {
            let clock = HostClock::new(5_000, &mut Seed::from_number(seed).rng());
            // The second value is often small enough for the 64-bit computation.
            for nanos in [nanos, nanos % (1 + weeks * 604_800_000_000_000)] {
                prop_assert_eq!(clock.scaled(nanos), clock.scaled_exactly(nanos));
            }
        }

        #[test]
        fn the_monotonic_clock_never_goes_back(seed: u64, a in 0u64..1 << 50, b in 0u64..1 << 50) {
            let clock = HostClock::new(500, &mut Seed::from_number(seed).rng());
            let (a, b) = (Instant::from_nanos(a.min(b)), Instant::from_nanos(a.max(b)));
            prop_assert!(clock.local(a) <= clock.local(b));
        }
    }

    #[test]
    fn the_far_future_saturates_and_before_1970_a_wall_clock_goes_on() {
        let mut clock = HostClock::new(500, &mut Seed::from_number(1).rng());
        assert!(clock.world(Instant::MAX).as_nanos() > u64::MAX / 2);
        clock.jump_wall(i64::MIN);
        assert_eq!(clock.wall(Instant::ZERO), UnixTime(0));
        assert!(clock.wall(Instant::from_nanos(10_000_000_000)).0.abs_diff(10_000) < 10);
    }
}
