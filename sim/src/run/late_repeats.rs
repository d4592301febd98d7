//! In some runs, clients repeat calls after minutes, under the same idempotency keys.
//!
//! During the faults, a call is repeated within seconds, while its answer is still in memory. After minutes, the actor
//! has left memory and its shard hibernates, so the answer comes from the disk. The checker `acknowledged_kept` compares
//! this answer with the first answer, and finds calls that have run again.

use std::time::Duration;

use gritmesh_runtime::Seed;

use super::load;
use super::phases::Phases;

/// Share of the runs in which calls are repeated after minutes.
const SHARE: f64 = 0.1;

/// Time for the shards to serve again after the previous phase, which may have killed and restarted all
/// nodes.
const SERVES_AGAIN: Duration = Duration::from_secs(10);

/// Shortest and longest time until the repetition, in seconds.
const WAIT_SECONDS: (u64, u64) = (60, 180);

/// Calls are repeated only if nodes keep answers for at least this long. The time is much longer than `WAIT_SECONDS`,
/// because the original call may already be some minutes old when that wait begins.
const ANSWERS_KEPT: Duration = Duration::from_secs(3600);

/// Number of repeated calls.
const CALLS: usize = 10;

/// Timeout of each call.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Phases<'_> {
    /// Waits for some minutes, and repeats calls that were answered before.
    pub(super) fn repeat_late(&mut self, seed: &Seed) {
        let mut rng = seed.rng();
        let keeps_answers = {
            let history = self.history.lock();
            history.answers_kept >= ANSWERS_KEPT && !history.clocks_jump && !history.bits_flip
        };
        if !rng.chance(SHARE) || !keeps_answers {
            return;
        }
        self.sim.advance(SERVES_AGAIN);
        // Recurring reminders are cancelled, because they would fire thousands of times during the wait.
        self.cancel_reminders();
        self.sim.advance(Duration::from_secs(WAIT_SECONDS.0 + rng.below(WAIT_SECONDS.1 - WAIT_SECONDS.0)));
        for _ in 0..CALLS {
            let through = rng.below(u64::from(self.sim.len())) as u16;
            let call = self.at(through, |caller| load::repeat_answered(caller, TIMEOUT, &mut rng));
            let Some(number) = call.flatten() else { return };
            let history = self.history;
            self.sim.run_until(2 * TIMEOUT, |_| !history.lock().calls[number as usize].ends.is_empty());
        }
    }
}
