//! Splits an encoded struct into its fields, and encodes a struct from its fields.

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::error::CodecError;
use super::value::{VARIANT_DEPTH_MAX, decode, encode};

/// A field of an encoded struct.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EncodedField {
    name: String,
    /// The encoded name and value.
    bytes: Vec<u8>,
    /// The index in `bytes` at which the value begins.
    value: usize,
}

/// Returns the fields of an encoded struct. `None` if the bytes are not a struct.
pub(super) fn encoded_fields(bytes: &[u8]) -> Option<Vec<EncodedField>> {
    let (count, mut rest) = header(bytes)?;
    let mut fields = Vec::new();
    for _ in 0..count {
        let mut reader = rmp_serde::Deserializer::new(rest);
        // Without its type, a variant looks like a map and counts as a level. Every state that decodes must pass here.
        reader.set_max_depth(VARIANT_DEPTH_MAX);
        let name = String::deserialize(&mut reader).ok()?;
        let value = rest.len() - reader.get_ref().len();
        IgnoredAny::deserialize(&mut reader).ok()?;
        let after = *reader.get_ref();
        fields.push(EncodedField { name, bytes: rest[..rest.len() - after.len()].to_vec(), value });
        rest = after;
    }
    Some(fields)
}

/// Encodes a struct with these fields. `None` if there are more than 65,535.
pub(super) fn encode_fields(fields: &[EncodedField]) -> Option<Vec<u8>> {
    let mut bytes = start_of(fields.len())?;
    fields.iter().for_each(|field| bytes.extend_from_slice(&field.bytes));
    Some(bytes)
}

/// Returns the number of fields of an encoded struct, and the bytes of these fields. `None` if the bytes are
/// not a struct.
pub fn header(bytes: &[u8]) -> Option<(usize, &[u8])> {
    match bytes {
        [first @ 0x80..=0x8f, rest @ ..] => Some((usize::from(first & 0x0f), rest)),
        [0xde, high, low, rest @ ..] => Some((usize::from(u16::from_be_bytes([*high, *low])), rest)),
        _ => None,
    }
}

/// The header of an encoded struct with this number of fields. `None` for more than 65,535 fields.
pub fn start_of(fields: usize) -> Option<Vec<u8>> {
    match u16::try_from(fields) {
        Ok(count @ ..=0x0f) => Some(vec![0x80 | count as u8]),
        Ok(count) => Some([&[0xde][..], &count.to_be_bytes()].concat()),
        Err(_) => None,
    }
}

/// Decodes a struct. The error names the first field that does not fit.
///
/// # Errors
/// If the bytes are not an encoded `T`.
pub(crate) fn decode_fields<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode(bytes).map_err(|error| mismatch(bytes, |alone| decode::<T>(alone).err()).unwrap_or(error))
}

/// Finds the first field whose value cannot be decoded, and returns an error that names this field. To find it, the
/// function encodes each field as a struct with only this field. `refusal` tries to decode such a struct as the target
/// type, and returns the decoding error, if any.
fn mismatch(bytes: &[u8], refusal: fn(&[u8]) -> Option<CodecError>) -> Option<CodecError> {
    encoded_fields(bytes)?.iter().find_map(|field| {
        let alone = [&start_of(1)?[..], &field.bytes].concat();
        let reason = refusal(&alone)?.to_string();
        // The other fields are missing here, so an error about a missing field does not explain why this field
        // does not fit.
        let explains = !reason.starts_with("missing field");
        explains.then(|| CodecError::new(format_args!("field `{}`: {reason}", field.name)))
    })
}

impl EncodedField {
    /// Creates a field whose value is already encoded.
    pub(super) fn new(name: &str, value: &[u8]) -> Self {
        let encoded = encode(name).expect("a string can be encoded");
        Self { name: name.to_owned(), bytes: [&encoded[..], value].concat(), value: encoded.len() }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn value(&self) -> &[u8] {
        &self.bytes[self.value..]
    }

    pub(super) fn set_value(&mut self, value: &[u8]) {
        self.bytes.truncate(self.value);
        self.bytes.extend_from_slice(value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Deserialize)]
    #[expect(dead_code, reason = "decoding fails")]
    struct Order {
        total: u64,
        note: Option<String>,
    }

    #[test]
    fn the_error_names_the_field() {
        let stored = encode(&serde_json::json!({ "note": "x", "total": "five" })).unwrap();
        let error = decode_fields::<Order>(&stored).unwrap_err().to_string();
        assert!(error.starts_with("field `total`: "), "{error}");
    }

    #[test]
    fn a_deep_enum_hides_no_other_field() {
        let rule = [&b"\x81\xa3Not".repeat(510)[..], b"\xa4True"].concat();
        let own = [&b"\x81\xa4rule"[..], &rule].concat();
        let stored = [&b"\x82\xa4rule"[..], &rule, b"\xa4note\xc0"].concat();
        assert_eq!(crate::UnknownFields::other_than(|name| name == "rule", &stored).add_to(own), stored);
        assert!(crate::has_empty_field(&stored, &["note"]));
    }

    #[test]
    fn fields_are_split_and_joined() {
        let stored = encode(&serde_json::json!({ "note": "x", "total": [1, { "a": 2 }] })).unwrap();
        let mut fields = encoded_fields(&stored).unwrap();
        assert_eq!(fields.iter().map(EncodedField::name).collect::<Vec<_>>(), ["note", "total"]);
        assert_eq!(encode_fields(&fields), Some(stored));
        let total = fields[1].value().to_vec();
        fields[0].set_value(&total);
        let shown: serde_json::Value = decode(&encode_fields(&fields).unwrap()).unwrap();
        assert_eq!(shown["note"], shown["total"]);
    }
}
