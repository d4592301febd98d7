//! How much of the rate for copies the processor of this machine can spare while the node serves calls.
//!
//! **Problem.** Copies of 8 MiB in a second take a quarter of a core. A machine with idle cores does not notice that. On
//! a machine without them, the slowest calls wait several times as long (decision 0030).
//!
//! **Design.** The rate follows the number of cores that were idle since the last measurement. It never falls to zero,
//! because missing copies must come back under any load.
//!
//! **Deliberately absent.** The quota of a container. A node that cannot see a shortage copies at the full rate.

use std::fs;
use std::sync::Arc;

use parking_lot::Mutex;

/// The number of idle cores that allow the full rate.
const IDLE_CORES_FOR_FULL_RATE: u64 = 2;

/// The smallest part of the rate. With less, snapshots of busy shards would fail more often, and restart at full speed.
const PERCENT_MIN: u64 = 25;

/// Returns a function that reports the part of the rate in percent. It reports 100 if the idle time is unknown.
pub(crate) fn copy_percent() -> Arc<dyn Fn() -> u64 + Send + Sync> {
    let last = Mutex::new(Uptime::read());
    Arc::new(move || {
        let now = Uptime::read();
        let before = std::mem::replace(&mut *last.lock(), now);
        before.zip(now).and_then(|(before, now)| now.percent_since(before)).unwrap_or(100)
    })
}

/// The time since the machine started, and the sum of the idle times of its cores, in hundredths of a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Uptime {
    passed: u64,
    idle: u64,
}

impl Uptime {
    fn read() -> Option<Self> {
        Self::parse(&fs::read_to_string("/proc/uptime").ok()?)
    }

    fn parse(text: &str) -> Option<Self> {
        // Both numbers have two decimal places.
        let mut numbers = text.split_whitespace().map(|number| number.replace('.', "").parse().ok());
        let (passed, idle) = (numbers.next()??, numbers.next()??);
        // Some sandboxes do not count the idle time, and always report 0.
        (idle > 0).then_some(Self { passed, idle })
    }

    fn percent_since(self, before: Self) -> Option<u64> {
        let (passed, idle) = (self.passed.checked_sub(before.passed)?, self.idle.checked_sub(before.idle)?);
        let percent = idle.saturating_mul(100).checked_div(passed)? / IDLE_CORES_FOR_FULL_RATE;
        Some(percent.clamp(PERCENT_MIN, 100))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn percent(before: &str, now: &str) -> Option<u64> {
        Uptime::parse(now)?.percent_since(Uptime::parse(before)?)
    }

    #[test]
    fn the_rate_follows_the_idle_cores_within_its_bounds() {
        let after = ["102.00 50.00\n", "102.00 52.00\n", "102.00 53.00\n", "102.00 80.00\n"];
        assert_eq!(after.map(|now| percent("100.00 50.00\n", now)), [25, 50, 75, 100].map(Some));
    }

    #[test]
    fn a_reading_that_tells_nothing_does_not_slow_copies_down() {
        for now in ["100.00 50.00", "99.00 51.00", "101.00 49.00", "101.00", "a b", ""] {
            assert_eq!(percent("100.00 50.00", now), None, "{now}");
        }
        assert_eq!(percent("100.00 0.00", "101.00 0.00"), None);
    }
}
