//! How often, how long and at which intervals a refused message or reminder is retried.

use std::time::Duration;

/// The default number of attempts. All attempts, with the backoff between them, take about a quarter of an
/// hour. Most temporary failures end within that time.
const ATTEMPTS: u32 = 20;

/// When a message or reminder is retried after its handler has returned `Err`. Once no further attempt is
/// allowed, it becomes a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The maximum number of attempts, including the first. A new leader of the sender's shard restarts the
    /// count.
    pub attempts: u32,
    /// How long the message is retried, counted from the first refusal. A refusal after this time ends the
    /// retries. `None` if only the attempts are limited. A new leader of the sender's shard restarts the
    /// timer.
    pub age: Option<Duration>,
    /// The waits between the attempts. `None` selects the node's default backoff, which grows from half a second
    /// to a minute.
    pub backoff: Option<Backoff>,
    /// Whether a recurring reminder keeps firing on schedule while one of its firings is retried. If false, the
    /// reminder waits until the retries end.
    pub reminder_goes_on: bool,
}

/// The waits between retries, which double with each refusal. Each wait is extended by up to an eighth, so that
/// messages that failed at the same moment are retried at different times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The wait after the first refusal.
    pub min: Duration,
    /// The longest wait. The waits stop doubling when they reach it.
    pub max: Duration,
}

impl RetryPolicy {
    /// The policy of methods that do not declare one.
    pub const DEFAULT: Self = Self { attempts: ATTEMPTS, age: None, backoff: None, reminder_goes_on: false };

    /// The wait before the next attempt in milliseconds, or zero if the node decides how long to wait. `None`
    /// if no further attempt is allowed. `refusals` includes the latest refusal, and `refused_for` is the time
    /// since the first refusal.
    pub(crate) fn next_wait_ms(&self, refusals: u32, refused_for: Duration) -> Option<u32> {
        if refusals >= self.attempts || self.age.is_some_and(|age| refused_for >= age) {
            return None;
        }
        let Some(Backoff { min, max }) = self.backoff else { return Some(0) };
        let doublings = refusals.saturating_sub(1).min(31);
        let wait = min.saturating_mul(1 << doublings).min(max);
        Some(u32::try_from(wait.as_millis()).unwrap_or(u32::MAX).max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn attempts_and_age_limit_the_retries() {
        let policy = RetryPolicy { attempts: 3, age: Some(60 * SECOND), ..RetryPolicy::DEFAULT };
        assert_eq!(policy.next_wait_ms(1, Duration::ZERO), Some(0));
        assert_eq!(policy.next_wait_ms(2, 59 * SECOND), Some(0));
        assert_eq!(policy.next_wait_ms(3, SECOND), None, "the third attempt was the last");
        assert_eq!(policy.next_wait_ms(2, 60 * SECOND), None, "the message is too old");
        assert_eq!(RetryPolicy::DEFAULT.next_wait_ms(19, 1_000_000 * SECOND), Some(0));
        assert_eq!(RetryPolicy::DEFAULT.next_wait_ms(20, SECOND), None);
        let never = RetryPolicy { attempts: 0, ..RetryPolicy::DEFAULT };
        assert_eq!(never.next_wait_ms(1, Duration::ZERO), None);
    }

    #[test]
    fn declared_waits_double_up_to_their_maximum() {
        let wait = |min, max| {
            let backoff = Some(Backoff { min, max });
            let policy = RetryPolicy { attempts: u32::MAX, backoff, ..RetryPolicy::DEFAULT };
            move |refusals| policy.next_wait_ms(refusals, Duration::ZERO).unwrap()
        };
        let usual = wait(2 * SECOND, 10 * SECOND);
        assert_eq!([1, 2, 3, 4, 1_000].map(usual), [2_000, 4_000, 8_000, 10_000, 10_000]);
        assert_eq!(wait(Duration::ZERO, Duration::ZERO)(1), 1, "zero would leave the wait to the node");
        assert_eq!(wait(Duration::MAX, Duration::MAX)(1), u32::MAX);
    }
}
