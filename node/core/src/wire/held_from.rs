//! Adds two numbers to a message of a durable actor: the first sequence number that the sender still holds for the
//! receiver, and the index of the last log entry that the sender's shard has applied.
//!
//! A node of an earlier release could not read a call with a new field. So these numbers are a prefix of the call,
//! like the sender of other calls (see [`sender`](super::sender)): nodes read a call from its end, and every release
//! ignores additional bytes at its beginning.
//!
//! ```text
//! 2 │ sequence number, u64 little-endian │ 4 │ index of the log, u64 little-endian │ call
//! ```
//!
//! Other numbers may precede these two, each after its own marker byte from 1 to 31. A missing sequence number means
//! 1: the sender still holds all its messages. Without the index, the message counts as older than any purge.

use gritmesh_actor::InvocationSource;

/// The marker byte of the sequence number. A call without a prefix cannot begin with this byte: it begins with the
/// name of a tenant, which has no control characters.
const MARK: u8 = 2;

/// The marker byte of the log index. [`sender`](super::sender) uses the marker 3.
const LOG_INDEX: u8 = 4;

/// Returns the prefix for a call with this origin. Only messages have one.
pub(crate) fn prefix(origin: &InvocationSource) -> Vec<u8> {
    let InvocationSource::Message { held_from, log_index, .. } = origin else { return Vec::new() };
    let numbers =
        [(*held_from > 1).then_some((MARK, held_from)), (*log_index > 0).then_some((LOG_INDEX, log_index))];
    numbers
        .into_iter()
        .flatten()
        .flat_map(|(mark, number)| [mark].into_iter().chain(number.to_le_bytes()))
        .collect()
}

/// Reads the first sequence number that the sender holds, from the bytes of a message with its prefix.
pub(crate) fn read(message: &[u8]) -> u64 {
    find(MARK, message).unwrap_or(1)
}

/// Reads the index of the sender's log, from the bytes of a message with its prefix.
pub(crate) fn read_log_index(message: &[u8]) -> u64 {
    find(LOG_INDEX, message).unwrap_or(0)
}

fn find(wanted: u8, mut message: &[u8]) -> Option<u64> {
    while let [mark @ 1..=31, rest @ ..] = message
        && let Some((number, rest)) = rest.split_first_chunk()
    {
        if *mark == wanted {
            return Some(u64::from_le_bytes(*number));
        }
        message = rest;
    }
    None
}

#[cfg(test)]
mod tests {
    use gritmesh_actor::Caller;
    use proptest::prelude::*;

    use super::super::sender;
    use super::*;

    const CALL: &[u8] = b"default\0counter\0alice";

    fn message(held_from: u64) -> InvocationSource {
        let from = "shop/1".parse().unwrap();
        InvocationSource::Message {
            from,
            sequence: 9,
            id: [0; 32],
            refusals: 0,
            held_from,
            log_index: 0,
            arguments: None,
        }
    }

    #[test]
    fn the_number_is_read_again_and_names_no_sender() {
        for held_from in [1, 2, 7_200_000, u64::MAX] {
            let bytes = [&prefix(&message(held_from))[..], CALL].concat();
            assert_eq!((read(&bytes), sender::read(&bytes)), (held_from, Ok(Caller::Node)));
            let behind_another = [&[1, 7, 0, 0, 0, 0, 0, 0, 0][..], &bytes[..]].concat();
            assert_eq!(read(&behind_another), held_from);
        }
    }

    #[test]
    fn the_index_of_the_log_is_read_again_and_names_no_sender() {
        for first in [1, 2] {
            let mut origin = message(first);
            if let InvocationSource::Message { log_index, .. } = &mut origin {
                *log_index = 77;
            }
            let bytes = [&prefix(&origin)[..], CALL].concat();
            assert_eq!(
                (read(&bytes), read_log_index(&bytes), sender::read(&bytes)),
                (first, 77, Ok(Caller::Node))
            );
        }
        assert_eq!(read_log_index(CALL), 0);
    }

    #[test]
    fn calls_and_first_messages_stay_as_they_are() {
        assert!(prefix(&message(1)).is_empty() && prefix(&InvocationSource::Call).is_empty());
        assert_eq!((read(CALL), read(&[MARK]), read(&[])), (1, 1, 1));
    }

    proptest! {
        #[test]
        fn hostile_bytes_never_panic(mut bytes in prop::collection::vec(any::<u8>(), 1..100)) {
            let _ = read(&bytes);
            bytes[0] = MARK;
            let _ = read(&bytes);
        }
    }
}
