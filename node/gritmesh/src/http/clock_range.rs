//! Guards HTTP against a clock outside of the years 1970 to 9999.
//!
//! The HTTP library adds a date to every answer and panics if the clock is out of this range, for example on a
//! machine that lost its time. With such a clock, new connections get a fixed refusal, and open connections end.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The first second of the year 10000.
const END: Duration = Duration::from_secs(253_402_300_800);

/// Whether the clock shows a time in the years 1970 to 9999.
pub(super) fn is_clock_valid() -> bool {
    is_valid(SystemTime::now())
}

/// Whether a time is in the years 1970 to 9999. The last minute of 9999 counts as invalid, because the HTTP library
/// reads the clock a little later than this check.
fn is_valid(time: SystemTime) -> bool {
    time.duration_since(UNIX_EPOCH).is_ok_and(|since| since + Duration::from_secs(60) < END)
}

/// Runs a connection until it ends or the clock shows a time before 1970 or after 9999.
pub(super) async fn while_clock_valid<T>(connection: impl Future<Output = T>) -> Option<T> {
    let mut connection = pin!(connection);
    poll_fn(|cx| match is_clock_valid() {
        true => connection.as_mut().poll(cx).map(Some),
        false => Poll::Ready(None),
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_before_1970_and_after_9999_are_invalid() {
        let second = Duration::from_secs(1);
        assert!(is_valid(UNIX_EPOCH) && is_valid(UNIX_EPOCH + END / 2) && is_valid(SystemTime::now()));
        assert!(!is_valid(UNIX_EPOCH - second) && !is_valid(UNIX_EPOCH - END));
        assert!(!is_valid(UNIX_EPOCH + END) && !is_valid(UNIX_EPOCH + END - second));
    }
}
