//! Rate limit for warnings about refused connections.
//!
//! A node with a wrong secret tries to connect every few seconds until an operator corrects the secret. The
//! first warning has all information. After that, one warning a minute shows that the problem persists.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Interval between two warnings about the same refusal of the same address. It is short enough that the end
/// of a log shows the problem, and long enough that the warnings do not fill the log.
const WARNED_PERIOD: Duration = Duration::from_mins(1);

/// Maximum number of remembered pairs of address and refusal. It exceeds the number of misconfigured nodes that a
/// cluster can be expected to have. If the table is full, a new pair is not remembered. Only the general rate limit for
/// log lines about unknown peers then limits its warnings.
const REMEMBERED_MAX: usize = 256;

/// Remembers recent warnings, and decides whether a further one is logged.
#[derive(Debug, Default)]
pub(crate) struct WarningLimiter {
    warned: Mutex<BTreeMap<(String, &'static str), Warned>>,
}

#[derive(Debug)]
struct Warned {
    at: Instant,
    /// The number of refusals since the last warning.
    suppressed: u64,
}

impl WarningLimiter {
    /// Decides whether to log a warning now. If so, returns the number of refusals since the last warning.
    /// `may_log` returns whether one more log line about unknown peers is allowed.
    pub(crate) fn warn(
        &self,
        now: Instant,
        address: String,
        code: &'static str,
        may_log: impl FnOnce() -> bool,
    ) -> Option<u64> {
        let mut warned = self.warned.lock();
        let key = (address, code);
        if let Some(before) = warned.get_mut(&key) {
            if now.saturating_duration_since(before.at) < WARNED_PERIOD || !may_log() {
                before.suppressed += 1;
                return None;
            }
            before.at = now;
            return Some(std::mem::take(&mut before.suppressed));
        }
        if !may_log() {
            return None;
        }
        if warned.len() >= REMEMBERED_MAX {
            warned.retain(|_, before| now.saturating_duration_since(before.at) < WARNED_PERIOD);
        }
        if warned.len() < REMEMBERED_MAX {
            warned.insert(key, Warned { at: now, suppressed: 0 });
        }
        Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warn(
        warning_limiter: &WarningLimiter,
        now: Instant,
        address: &str,
        code: &'static str,
    ) -> Option<u64> {
        warning_limiter.warn(now, address.to_owned(), code, || true)
    }

    #[test]
    fn a_repeated_refusal_is_logged_once_a_minute_with_the_number_of_suppressed_warnings() {
        let (warning_limiter, begun) = (WarningLimiter::default(), Instant::now());
        let every_five_seconds = (0..=24).map(|round| begun + Duration::from_secs(5 * round));
        let warned = every_five_seconds.map(|now| warn(&warning_limiter, now, "seed:7946", "wrong_secret"));
        let warned: Vec<(usize, u64)> =
            warned.enumerate().filter_map(|(round, suppressed)| Some((round, suppressed?))).collect();
        assert_eq!(warned, [(0, 0), (12, 11), (24, 11)]);
    }

    #[test]
    fn another_address_or_another_reason_is_logged_at_once() {
        let (warning_limiter, now) = (WarningLimiter::default(), Instant::now());
        for (address, code) in [("a:1", "wrong_secret"), ("b:1", "wrong_secret"), ("a:1", "wire_version")] {
            assert_eq!(warn(&warning_limiter, now, address, code), Some(0), "{address} {code}");
            assert_eq!(warn(&warning_limiter, now, address, code), None, "{address} {code}");
        }
    }

    #[test]
    fn unknown_peers_fill_neither_the_log_nor_the_memory() {
        let (warning_limiter, begun) = (WarningLimiter::default(), Instant::now());
        assert_eq!(warning_limiter.warn(begun, "seed:7946".into(), "wrong_secret", || false), None);
        assert_eq!(
            warn(&warning_limiter, begun, "seed:7946", "wrong_secret"),
            Some(0),
            "the first warning was suppressed"
        );
        for peer in 0..4 * REMEMBERED_MAX {
            warn(&warning_limiter, begun, &peer.to_string(), "wrong_secret");
        }
        assert_eq!(warning_limiter.warned.lock().len(), REMEMBERED_MAX);
        warn(&warning_limiter, begun + WARNED_PERIOD, "another", "wrong_secret");
        assert_eq!(warning_limiter.warned.lock().len(), 1, "entries older than a minute are removed");
    }
}
