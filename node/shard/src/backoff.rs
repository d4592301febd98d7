//! The backoff before a refused message or reminder is retried.

use std::time::Duration;

use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant, limits};

limits! {
    /// Limits of the backoff before a refused message or reminder is retried.
    pub struct BackoffLimits in "backoff" {
        /// The wait before the second attempt. It is long enough for an election or a restart of an actor, which are
        /// the usual reasons for a refusal.
        min: Duration = Duration::from_millis(500), small ["5ms", "50ms"];
        /// Maximum wait between two attempts. Jitter lengthens it by at most an eighth. Once the problem is solved, a
        /// retry follows within this time. At this wait, a thousand receivers that are down cost only about sixteen
        /// calls a second.
        max: Duration = Duration::from_secs(60), small ["1s"];
        /// Maximum wait if the receiver cannot be reached. An attempt already waits for a route for up to
        /// half a minute, so a longer pause between attempts has no benefit.
        route_max: Duration = Duration::from_secs(5), small ["200ms"];
    }
}

/// Number of failed attempts after which the receiver should be paused. Only the failures in `is_poison` count,
/// such as panics and steps that are too large. With the backoff, these attempts take more than an hour, which
/// leaves time to deploy a fixed build.
pub const ATTEMPTS_BEFORE_PAUSE: u32 = 70;

/// How often the handler of a message or reminder has refused it since this node became leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Refusals {
    /// How many times the handler has refused the message or reminder.
    pub count: u32,
    /// The time of the first refusal; `None` if there was none.
    pub since: Option<Instant>,
}

impl Refusals {
    /// Adds a refusal.
    pub(crate) fn add(&mut self, now: Instant) {
        self.count = self.count.saturating_add(1);
        self.since.get_or_insert(now);
    }

    /// The time since the first refusal. Zero if there was none.
    pub fn age(&self, now: Instant) -> Duration {
        self.since.map_or(Duration::ZERO, |since| now - since)
    }
}

/// Whether the failure is caused by the message or reminder itself, so that waiting does not help. Deploying another
/// build may fix the failure.
pub(crate) const fn is_poison(code: FailureCode) -> bool {
    matches!(
        code,
        FailureCode::Panicked
            | FailureCode::TooLarge
            | FailureCode::FuelExhausted
            | FailureCode::MemoryExceeded
            | FailureCode::Trapped
            | FailureCode::Aborted
    )
}

/// Returns `min` for the first failed attempt, and doubles it for each further attempt, up to `max`.
pub(crate) fn doubled(attempts: u32, min: Duration, max: Duration) -> Duration {
    let doublings = attempts.saturating_sub(1).min(31);
    min.saturating_mul(1 << doublings).min(max)
}

impl BackoffLimits {
    /// The wait after `attempts` failed attempts. If the receiver asks for a longer wait (`retry_after_ms`), that wait
    /// applies, up to `max`. Jitter from `hash` lengthens the wait by at most an eighth, so that attempts that failed
    /// at the same moment are retried at different times. The result depends only on the arguments, so a simulated run
    /// can be repeated.
    pub(crate) fn backoff(&self, attempts: u32, hash: u64, retry_after_ms: u32) -> Duration {
        let asked = Duration::from_millis(u64::from(retry_after_ms)).min(self.max);
        spread(attempts, hash, doubled(attempts, self.min, self.max).max(asked))
    }

    /// The wait after `attempts` failed attempts, of which the last ended with `failure`. If the handler has
    /// refused the message and declares its own backoff, that backoff applies, even beyond the limits.
    pub(crate) fn after(&self, attempts: u32, hash: u64, failure: &Failure) -> Duration {
        match (failure.code, failure.retry_after_ms) {
            (FailureCode::ActorError, declared_ms @ 1..) => {
                spread(attempts, hash, Duration::from_millis(declared_ms.into()))
            }
            (_, asked_ms) => self.backoff(attempts, hash, asked_ms),
        }
    }

    /// The wait after `attempts` failed attempts that did not reach the receiver.
    pub(crate) fn route_backoff(&self, attempts: u32, hash: u64) -> Duration {
        spread(attempts, hash, doubled(attempts, self.min, self.route_max))
    }
}

fn spread(attempts: u32, hash: u64, wait: Duration) -> Duration {
    let spread = (hash.rotate_left(attempts % 64) % 1024) as u32;
    wait + wait / 8 * spread / 1024
}

/// The `hash` argument of [`BackoffLimits::backoff`] for messages from one actor to another.
pub(crate) fn pair_hash(sender: &ActorAddress, receiver: &ActorAddress) -> u64 {
    sender.token().0 ^ receiver.token().0.rotate_left(32)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: BackoffLimits = BackoffLimits::PRODUCTION;

    #[test]
    fn waits_double_up_to_a_minute_and_are_spread_by_an_eighth() {
        let waits: Vec<u128> = (1..=9).map(|attempts| LIMITS.backoff(attempts, 0, 0).as_millis()).collect();
        assert_eq!(waits, [500, 1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 60_000, 60_000]);
        for attempts in [1, 2, 8, 70, u32::MAX] {
            let plain = LIMITS.backoff(attempts, 0, 0);
            let spread = LIMITS.backoff(attempts, u64::MAX, 0);
            assert!(spread > plain && spread <= plain + plain / 8, "attempt {attempts}: {spread:?}");
        }
    }

    #[test]
    fn unreachable_receivers_are_retried_more_often() {
        let waits: Vec<u128> =
            (1..=6).map(|attempts| LIMITS.route_backoff(attempts, 0).as_millis()).collect();
        assert_eq!(waits, [500, 1_000, 2_000, 4_000, 5_000, 5_000]);
    }

    #[test]
    fn a_refusing_handler_can_declare_any_wait() {
        let after = |code, retry_after_ms, attempts| {
            let failure = Failure { retry_after_ms, ..Failure::new(code, "no") };
            LIMITS.after(attempts, 0, &failure)
        };
        assert_eq!(after(FailureCode::ActorError, 10, 5), Duration::from_millis(10));
        assert_eq!(after(FailureCode::ActorError, 7_200_000, 1), Duration::from_secs(7_200));
        assert_eq!(after(FailureCode::ActorError, 0, 2), Duration::from_secs(1), "the node decides");
        assert_eq!(after(FailureCode::Overloaded, 10, 5), Duration::from_secs(8));
    }

    #[test]
    fn the_age_of_refusals_begins_with_the_first() {
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        let mut refusals = Refusals::default();
        assert_eq!(refusals.age(at(5)), Duration::ZERO);
        refusals.add(at(5));
        refusals.add(at(8));
        assert_eq!((refusals.count, refusals.age(at(9))), (2, Duration::from_secs(4)));
    }

    #[test]
    fn a_receiver_can_request_a_longer_wait_up_to_the_limit() {
        assert_eq!(LIMITS.backoff(1, 0, 3_000), Duration::from_secs(3));
        assert_eq!(LIMITS.backoff(1, 0, 10), LIMITS.min);
        assert_eq!(LIMITS.backoff(1, 0, u32::MAX), LIMITS.max);
    }
}
