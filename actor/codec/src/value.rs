//! Encodes and decodes single values as MessagePack.

use rmp_serde::decode::Error as ReadError;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use super::error::CodecError;
use super::strict::Strict;

/// Maximum nesting depth of a value. Deeper input is refused before it can exhaust the stack.
pub(super) const DEPTH_MAX: usize = 128;

/// Maximum nesting depth if enum variants also count as levels. It is higher than [`DEPTH_MAX`], because stored states
/// may exceed that limit when their variants are counted.
pub(super) const VARIANT_DEPTH_MAX: usize = 4 * DEPTH_MAX;

/// Encodes a value.
///
/// # Errors
/// If the value cannot be represented.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::with_capacity(64);
    rmp_serde::encode::write_named(&mut bytes, value).map_err(CodecError::new)?;
    Ok(bytes)
}

/// Decodes a value. Trailing bytes are an error.
///
/// # Errors
/// If the bytes are not such a value.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    check_variants(bytes).map_err(|error| CodecError::new(describe(&error)))?;
    let mut reader = rmp_serde::Deserializer::new(bytes);
    reader.set_max_depth(DEPTH_MAX);
    let value =
        T::deserialize(Strict::new(&mut reader)).map_err(|error| CodecError::new(describe(&error)))?;
    match reader.get_ref().is_empty() {
        true => Ok(value),
        false => Err(CodecError::new("bytes are left over after the value")),
    }
}

/// Refuses enums that are nested too deeply. The decoder's depth limit ignores enums, so a recursive enum could exhaust
/// the stack. Guests skip the check: it would cost points, and a stack overflow in a guest ends only the handler.
fn check_variants(bytes: &[u8]) -> Result<(), ReadError> {
    // MessagePack encodes a variant with a value as a map with one entry. Such a map begins with one of these bytes.
    let may_be_variants = || bytes.iter().filter(|byte| matches!(byte, 0x81 | 0xde | 0xdf)).count();
    let harmless = VARIANT_DEPTH_MAX - DEPTH_MAX;
    if cfg!(target_arch = "wasm32") || bytes.len() <= harmless || may_be_variants() <= harmless {
        return Ok(());
    }
    let mut reader = rmp_serde::Deserializer::from_read_ref(bytes);
    reader.set_max_depth(VARIANT_DEPTH_MAX);
    IgnoredAny::deserialize(&mut reader).map(drop)
}

/// Describes an error without MessagePack terms, because callers of the HTTP API send JSON.
fn describe(error: &ReadError) -> String {
    match error {
        ReadError::InvalidMarkerRead(_) | ReadError::InvalidDataRead(_) => {
            "the bytes end before the end of the value".to_owned()
        }
        ReadError::TypeMismatch(_) => "the value has an unexpected type".to_owned(),
        ReadError::OutOfRange => "a number is out of range".to_owned(),
        ReadError::LengthMismatch(length) => format!("a list of {length} is expected"),
        ReadError::Utf8Error(_) => "a string is not UTF-8".to_owned(),
        ReadError::DepthLimitExceeded => "the value is nested too deeply".to_owned(),
        ReadError::Syntax(said) | ReadError::Uncategorized(said) => said.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Deserialize)]
    enum Condition {
        Not(#[expect(dead_code, reason = "only its depth matters")] Box<Self>),
        True,
    }

    #[test]
    fn a_recursive_enum_cannot_exhaust_the_stack() {
        let nested = |depth| decode::<Condition>(&[&b"\x81\xa3Not".repeat(depth)[..], b"\xa4True"].concat());
        assert!(nested(500).is_ok());
        assert_eq!(nested(500_000).unwrap_err().to_string(), "the value is nested too deeply");
    }
}
