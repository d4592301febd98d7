//! Encodes application values as MessagePack: arguments as an array, structs as maps with field names.
//!
//! **Problem.** A node, and an actor that runs in WebAssembly, read each other's data: the same arguments,
//! states and keys. If each had its own encoding, the two encodings would soon differ.
//!
//! **Design.** Both use this crate, which needs neither threads nor an operating system. Field names cost
//! some bytes. In return, a build can read data of an older build that lacks a new field, and any value can
//! be shown as JSON. The [keys](key) of collections have an encoding of their own, whose bytes sort as the
//! keys do.
//!
//! **Deliberately absent.** The versions of states, and the objects of the store.

mod error;
mod fields;
mod json;
pub mod key;
mod known_shapes;
mod mismatch;
mod numbers;
mod repeated_fields;
mod rewrite;
mod shape;
mod strict;
pub mod unknown_fields;
mod value;
pub mod wrapper;

use std::borrow::Cow;

use serde::de::DeserializeOwned;

pub use error::CodecError;
pub use fields::{header, start_of};
pub use known_shapes::known_shapes;
pub use numbers::read_json;
pub use repeated_fields::{RenamedCollections, decode_stored, has_empty_field, with_empty_fields};
pub use rewrite::{abridged, canonical};
pub use shape::Shape;
pub use unknown_fields::{UnknownFields, known_fields};
pub use value::{decode, encode};

/// An empty MessagePack array: the arguments of a method that has none.
const NO_ARGUMENTS: u8 = 0x90;
const NIL: u8 = 0xc0;

/// Decodes the arguments of a method. Trailing bytes are an error.
///
/// # Errors
/// If the arguments do not fit the method. The error names the first argument that does not fit.
pub fn decode_arguments<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode(bytes).map_err(|error| mismatch::explain::<T>(bytes).unwrap_or(error))
}

/// A function that encodes the default value of an argument.
pub type EncodedDefault = fn() -> Result<Vec<u8>, CodecError>;

/// Appends defaults for arguments that an older caller does not send. `required` is the number of parameters
/// without a default. `defaults` has one function for each parameter after those. Returns `bytes` unchanged if
/// no argument is missing, or if a required argument is missing.
///
/// # Errors
/// If a default cannot be encoded.
pub fn complete_arguments<'a>(
    bytes: &'a [u8],
    required: usize,
    defaults: &[EncodedDefault],
) -> Result<Cow<'a, [u8]>, CodecError> {
    let (sent, rest) = match bytes {
        [first @ 0x90..=0x9f, rest @ ..] => (usize::from(first & 0x0f), rest),
        _ => return Ok(bytes.into()),
    };
    let Some(missing) = sent.checked_sub(required).and_then(|known| defaults.get(known..)) else {
        return Ok(bytes.into());
    };
    if missing.is_empty() {
        return Ok(bytes.into());
    }
    let mut complete = match required + defaults.len() {
        count @ ..=0x0f => vec![0x90 | count as u8],
        count => vec![0xdc, (count >> 8) as u8, count as u8],
    };
    complete.extend_from_slice(rest);
    for default in missing {
        complete.extend(default()?);
    }
    Ok(complete.into())
}

/// The arguments of a method without parameters.
pub fn encode_no_arguments() -> Vec<u8> {
    vec![NO_ARGUMENTS]
}

/// The number of arguments. `None` if the bytes are not a list of arguments.
pub fn argument_count(bytes: &[u8]) -> Option<usize> {
    match bytes {
        [] | [NIL] => Some(0),
        [first @ 0x90..=0x9f, ..] => Some(usize::from(first & 0x0f)),
        [0xdc, high, low, ..] => Some(usize::from(u16::from_be_bytes([*high, *low]))),
        _ => None,
    }
}

/// Checks that there are no arguments.
///
/// # Errors
/// If there are any arguments.
pub fn decode_no_arguments(bytes: &[u8]) -> Result<(), CodecError> {
    match bytes {
        [] | [NO_ARGUMENTS | NIL] => Ok(()),
        _ => Err(CodecError::new("the method takes no arguments")),
    }
}

/// Converts JSON arguments to a MessagePack array. A JSON array lists the arguments, any other value is the
/// only argument, and an empty text means no arguments.
///
/// # Errors
/// If the text is not JSON, or if it contains an integer of more than 64 bits.
pub fn arguments_from_json(json: &[u8]) -> Result<Vec<u8>, CodecError> {
    if json.iter().all(u8::is_ascii_whitespace) {
        return Ok(encode_no_arguments());
    }
    match read_json(json)? {
        serde_json::Value::Array(arguments) => encode(&arguments),
        single => encode(&[single]),
    }
}

/// Converts a MessagePack value to JSON. Bytes, and so 128-bit integers, become arrays of numbers.
///
/// # Errors
/// If the bytes are not exactly one MessagePack value, or if the value has no JSON form, such as a map whose
/// keys are not strings.
pub fn to_json(bytes: &[u8]) -> Result<serde_json::Value, CodecError> {
    decode::<json::Json>(bytes).map(|json| json.0)
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Old {
        name: String,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct New {
        name: String,
        #[serde(default)]
        size: u32,
    }

    #[test]
    fn a_new_field_reads_old_bytes() {
        let bytes = encode(&Old { name: "x".into() }).unwrap();
        assert_eq!(decode::<New>(&bytes).unwrap(), New { name: "x".into(), size: 0 });
        let bytes = encode(&New { name: "x".into(), size: 2 }).unwrap();
        assert_eq!(decode::<Old>(&bytes).unwrap(), Old { name: "x".into() });
    }

    #[test]
    fn json_arguments_take_both_forms() {
        let read = |json: &str| decode::<(u64,)>(&arguments_from_json(json.as_bytes()).unwrap());
        assert_eq!(read("[5]").unwrap(), (5,));
        assert_eq!(read("5").unwrap(), (5,));
        assert!(read("[5, 6]").is_err());
        assert!(read("\"five\"").is_err());
        assert!(arguments_from_json(b"{").is_err());
        assert!(decode_no_arguments(&arguments_from_json(b" ").unwrap()).is_ok());
        assert!(decode_no_arguments(&arguments_from_json(b"[1]").unwrap()).is_err());
    }

    #[test]
    fn arguments_that_an_older_caller_does_not_send_get_their_defaults() {
        type Arguments = (u64, String, Option<bool>);
        let defaults: [EncodedDefault; 2] = [|| encode("EUR"), || encode(&Some(true))];
        let read = |bytes: Vec<u8>| {
            let complete = complete_arguments(&bytes, 1, &defaults).unwrap();
            decode_arguments::<Arguments>(&complete)
        };
        let arguments = |currency: &str, flag| (5, currency.to_owned(), flag);
        assert_eq!(read(encode(&(5_u64,)).unwrap()).unwrap(), arguments("EUR", Some(true)));
        assert_eq!(read(encode(&(5_u64, "CHF")).unwrap()).unwrap(), arguments("CHF", Some(true)));
        assert_eq!(read(encode(&(5_u64, "CHF", None::<bool>)).unwrap()).unwrap(), arguments("CHF", None));
        assert!(read(encode(&()).unwrap()).is_err() && read(encode(&(5, "a", true, 1)).unwrap()).is_err());
        assert!(read(vec![0xc0]).is_err() && read(vec![]).is_err());
    }

    #[test]
    fn left_over_bytes_and_deep_nesting_are_refused() {
        let mut bytes = encode(&(1u8,)).unwrap();
        bytes.push(0);
        assert!(decode::<(u8,)>(&bytes).is_err());
        let deep = vec![0x91; 100_000];
        assert!(to_json(&deep).is_err());
    }
}
