//! Lets virtual time pass, and does the work outside of the nodes that is due meanwhile: it injects planned
//! faults, starts and ends processes, and checks invariants.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::time::Duration;

use gritmesh_runtime::Instant;

use super::Sim;
use super::member::Member;
use crate::world::BlockError;

/// Interval between checks of nodes that are starting.
const BOOT_POLL: Duration = Duration::from_millis(1);

/// A pause of this length between two calls of a test ends a series of calls. A loop that retries a call pauses for a
/// shorter time, and a test that waits for a distant reminder for a longer one.
const LONG_PAUSE: Duration = Duration::from_secs(60);

impl Sim {
    /// Lets virtual time pass. Stops earlier if an aimed fault is due.
    pub fn advance(&mut self, by: Duration) {
        let until = self.now() + by;
        while let Some(next) = self.next_duty().filter(|next| *next <= until) {
            self.pass(next);
            if self.now() < next {
                return;
            }
            self.do_duties();
        }
        self.pass(until);
    }

    /// Advances to the next event. Returns false if no event is pending.
    pub fn advance_to_next(&mut self) -> bool {
        self.manage_processes();
        let happened = self.world.advance_to_next();
        self.do_duties();
        happened
    }

    /// Lets time pass until a condition holds, checked every few milliseconds, or until `limit` has passed.
    /// Returns whether the condition holds.
    pub fn run_until(&mut self, limit: Duration, mut condition: impl FnMut(&Self) -> bool) -> bool {
        const CHECK_EVERY: Duration = Duration::from_millis(10);
        let until = self.now() + limit;
        while !condition(self) {
            if self.now() >= until {
                return false;
            }
            self.advance(CHECK_EVERY.min(until - self.now()));
        }
        true
    }

    /// Lets time pass until a future completes, for example a client's call. Waits for at most a minute of
    /// virtual time.
    ///
    /// # Errors
    /// If the future has not completed by then.
    pub fn block_on<F: Future>(&mut self, future: F) -> Result<F::Output, BlockError> {
        const LIMIT: Duration = Duration::from_secs(60);
        if self.now() - self.invariants.calls.end >= LONG_PAUSE {
            self.invariants.calls.start = self.now();
        }
        let ended = self.block_within(LIMIT, future);
        self.invariants.calls.end = self.now();
        ended
    }

    /// How long the last series of calls to [`block_on`](Self::block_on) has lasted.
    #[cfg(feature = "test")]
    pub(crate) fn calling_time(&self) -> Duration {
        self.invariants.calls.end - self.invariants.calls.start
    }

    /// Lets time pass until a future completes, for at most `limit` of virtual time.
    pub(super) fn block_within<F: Future>(
        &mut self,
        limit: Duration,
        future: F,
    ) -> Result<F::Output, BlockError> {
        let (mut future, mut output) = (pin!(future), None);
        self.block_on_erased(
            limit,
            pin!(poll_fn(|cx| future.as_mut().poll(cx).map(|it| output = Some(it)))),
        )?;
        Ok(output.expect("the future has completed"))
    }

    /// The type of the future is erased, because the compiler would otherwise build this loop for each call of a test.
    fn block_on_erased(
        &mut self,
        limit: Duration,
        mut future: Pin<&mut (dyn Future<Output = ()> + '_)>,
    ) -> Result<(), BlockError> {
        let deadline = self.now() + limit;
        loop {
            self.manage_processes();
            self.do_duties();
            let boots = self.members.iter().any(Member::changes).then(|| self.now() + BOOT_POLL);
            let next = self.next_duty().into_iter().chain(boots).fold(deadline, Instant::min);
            match self.block_world(future.as_mut(), next) {
                // If the world has no event before the next planned fault or check, time advances to that
                // fault or check.
                Err(_) if next < deadline => self.world.run_until(next),
                ended => return ended,
            }
        }
    }

    /// Lets time pass, and starts and ends processes meanwhile. It does not inject planned faults or
    /// check invariants: the caller does that.
    fn pass(&mut self, until: Instant) {
        self.manage_processes();
        while self.members.iter().any(Member::changes) && self.now() < until && !self.world.is_interrupted() {
            let step = BOOT_POLL.min(until - self.now());
            self.move_world(self.now() + step);
            self.manage_processes();
        }
        self.move_world(until);
    }

    /// The time of the next planned fault or check of invariants.
    fn next_duty(&self) -> Option<Instant> {
        self.nemesis.next().into_iter().chain(self.invariants.next()).min()
    }

    fn do_duties(&mut self) {
        let now = self.now();
        if self.nemesis.next().is_some_and(|next| next <= now) {
            self.intervene();
        }
        if self.invariants.next().is_some_and(|next| next <= now) {
            self.check_invariants();
        }
    }

    /// Ends the processes of nodes that have left, and advances the nodes that are starting.
    fn manage_processes(&mut self) {
        self.end_departures();
        self.continue_boots();
    }
}
