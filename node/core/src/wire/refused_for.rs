//! Adds a duration to a message: the time since the handler first refused the message.
//!
//! A node of an earlier release could not read a call with a new field. So this time is a prefix of the
//! call, like the sender of other calls (see [`sender`](super::sender)): nodes read a call from its end, and
//! every release ignores additional bytes at its beginning. A message has no sender prefix, so no call has both.
//!
//! ```text
//! 1 │ milliseconds, u64 little-endian │ call
//! ```
//!
//! The prefix of [`held_from`](super::held_from) may come between the time and the call.

use std::time::Duration;

/// The marker byte of the prefix. A call without a prefix cannot begin with this byte: it begins with the name of a
/// tenant, which has no control characters.
const MARK: u8 = 1;

/// The bytes in front of a message that was refused.
pub(crate) fn prefix(refused_for: Duration) -> Vec<u8> {
    let ms = u64::try_from(refused_for.as_millis()).unwrap_or(u64::MAX);
    [&[MARK][..], &ms.to_le_bytes()].concat()
}

/// Reads the time from the bytes of a call with its prefix. Zero if the call has none.
pub(crate) fn read(call: &[u8]) -> Duration {
    match call {
        [MARK, rest @ ..] => {
            rest.first_chunk().map_or(Duration::ZERO, |ms| Duration::from_millis(u64::from_le_bytes(*ms)))
        }
        _ => Duration::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use gritmesh_actor::{Caller, InvocationSource};

    use super::super::{held_from, sender};
    use super::*;

    const CALL: &[u8] = b"default\0counter\0alice";

    #[test]
    fn the_time_is_read_again_and_names_no_sender() {
        for ms in [1, 7_200_000, u64::MAX] {
            let time = Duration::from_millis(ms);
            let call = [&prefix(time)[..], CALL].concat();
            assert_eq!((read(&call), sender::read(&call)), (time, Ok(Caller::Node)));
        }
        assert_eq!((read(CALL), read(&[MARK]), read(&[])), (Duration::ZERO, Duration::ZERO, Duration::ZERO));
    }

    #[test]
    fn a_message_may_have_both_numbers() {
        let (from, time) = ("shop/1".parse().unwrap(), Duration::from_secs(7));
        let (sequence, id, refusals, arguments) = (9, [0; 32], 2, None);
        let origin =
            InvocationSource::Message { from, sequence, id, refusals, held_from: 5, log_index: 0, arguments };
        let call = [prefix(time), held_from::prefix(&origin), CALL.to_vec()].concat();
        assert_eq!((read(&call), held_from::read(&call)), (time, 5));
    }
}
