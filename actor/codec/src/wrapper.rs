//! The wrapper `{"": state}`, in which a guest returns a state that is no map. A node expects a map, because it adds the
//! version to it. A native build writes no wrapper, but must read it.

use super::error::CodecError;
use super::fields::header;

/// The MessagePack prefix of a map whose only key is the empty string.
const PREFIX: [u8; 2] = [0x81, 0xa0];

/// An empty map. A node stores it for a guest's actor that has no plain fields yet.
pub const NO_FIELDS: &[u8] = &[0x80];

/// A state that is an empty map, in its wrapper. The inner map has the long header, which no encoder writes for it. So
/// these bytes differ from those of a native map whose empty key has an empty map as its value.
pub const EMPTY_MAP: &[u8] = &[0x81, 0xa0, 0xde, 0, 0];

/// Whether the bytes are a map whose only key is the empty string.
pub fn has_prefix(state: &[u8]) -> bool {
    state.starts_with(&PREFIX)
}

/// Whether a node can store the state as it is.
fn is_plain(state: &[u8]) -> bool {
    header(state).is_some() && !has_prefix(state)
}

/// Returns a state as a map. A map is wrapped only if it looks like a wrapper, or like [`NO_FIELDS`].
pub fn wrapped(state: Vec<u8>) -> Vec<u8> {
    match is_plain(&state) {
        true if state == NO_FIELDS => EMPTY_MAP.to_vec(),
        true => state,
        false => [&PREFIX[..], &state].concat(),
    }
}

/// Undoes [`wrapped`].
pub fn unwrapped(state: &[u8]) -> &[u8] {
    match state.strip_prefix(&PREFIX) {
        Some(_) if state == EMPTY_MAP => NO_FIELDS,
        Some(inner) if !is_plain(inner) => inner,
        _ => state,
    }
}

/// Whether the state only looks like a wrapper: the type reads the empty key as its own, and writes it again. Reading
/// alone proves nothing, because a struct ignores the key.
pub fn is_own_map<A>(
    state: &[u8],
    decode: fn(&[u8]) -> Result<A, CodecError>,
    encode: fn(&A) -> Result<Vec<u8>, CodecError>,
) -> bool {
    let is_same = |again: Vec<u8>| has_prefix(&again) && (state != EMPTY_MAP || again == state);
    has_prefix(state) && decode(state).and_then(|own| encode(&own)).is_ok_and(is_same)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_state_is_taken_for_a_wrapper_or_for_no_fields() {
        for state in [&b"\x81\xa0\x01"[..], b"\x81\xa1a\x01", b"\x01", b"\x80", b"\x81\xa0\x80"] {
            let stored = wrapped(state.to_vec());
            assert_ne!(stored, NO_FIELDS);
            assert_eq!(unwrapped(&stored), state);
        }
    }
}
