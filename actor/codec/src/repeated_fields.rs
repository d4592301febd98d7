//! Decodes a struct that contains a field twice, under its name and under an alias.
//!
//! Serde refuses such a struct, because it does not know which value counts. But if both values are empty, the
//! choice does not matter. A renamed collection causes this case: its entries are stored separately, and the state
//! has an empty field in its place. A build that knows only one of the names preserves a field with the other name.

use serde::de::DeserializeOwned;

use super::error::CodecError;
use super::fields::{EncodedField, decode_fields, encode_fields, encoded_fields};
use super::unknown_fields::{KnownFields, Structs};

/// The value of an empty field in MessagePack.
const NOTHING: [u8; 1] = [0xc0];

/// Decodes a stored struct. The error names the first field that does not fit.
///
/// # Errors
/// If the bytes are not an encoded `T`.
pub fn decode_stored<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_fields(bytes).or_else(|error| match without_repeated(KnownFields::of::<T>(), bytes) {
        Some(bytes) => decode_fields(&bytes),
        None => Err(error),
    })
}

/// Whether an encoded struct has an empty field with one of these names. A collection is encoded as such a field.
pub fn has_empty_field(bytes: &[u8], names: &[&str]) -> bool {
    let fields = encoded_fields(bytes).unwrap_or_default();
    fields.iter().any(|field| field.value() == NOTHING && names.contains(&field.name()))
}

/// The collections of a state that have more than one name.
///
/// A build that knows only the former name must find the collection, or it fills the collection from `Default`. So
/// the stored state has the empty field under that name.
#[derive(Debug, Default)]
pub struct RenamedCollections(Vec<&'static [&'static str]>);

impl RenamedCollections {
    /// Records the collection with these names, if it was renamed. The former name is the first.
    pub fn note(&mut self, names: &'static [&'static str]) {
        if names.len() > 1 {
            self.0.push(names);
        }
    }

    /// Gives the empty fields of the recorded collections their former names in an encoded state.
    pub fn with_former_names(&self, state: Vec<u8>) -> Vec<u8> {
        with_empty_fields(state, &self.0)
    }
}

/// Gives an encoded struct an empty field for each collection. Each element of `collections` has the names of one
/// collection. The field gets the first name, and replaces empty fields with the other names. If the struct already has
/// a field with the first name, that field stays.
pub fn with_empty_fields(bytes: Vec<u8>, collections: &[&[&str]]) -> Vec<u8> {
    if collections.is_empty() {
        // In this common case, the struct need not be decoded again.
        return bytes;
    }
    let Some(mut fields) = encoded_fields(&bytes) else { return bytes };
    for (first, others) in collections.iter().filter_map(|names| names.split_first()) {
        fields.retain(|field| field.value() != NOTHING || !others.contains(&field.name()));
        if fields.iter().all(|field| field.name() != *first) {
            fields.push(EncodedField::new(first, &NOTHING));
        }
    }
    encode_fields(&fields).unwrap_or(bytes)
}

/// Encodes a struct again without repeated empty fields. If an empty field occurs under several of its names,
/// only the first occurrence stays. `None` if no field has to be removed.
fn without_repeated(of: KnownFields, bytes: &[u8]) -> Option<Vec<u8>> {
    let (known, mut fields) = (of.at(&[], &Structs::default())?, encoded_fields(bytes)?);
    let count = fields.len();
    let mut seen: Vec<&'static str> = Vec::new();
    fields.retain(|field| {
        let name = field.name();
        if field.value() != NOTHING || !known.contains(&name) {
            return true;
        }
        let is_first = !seen.contains(&name);
        if is_first {
            seen.extend(of.names_of(&[name], known, &Structs::default()));
        }
        is_first
    });
    if fields.len() < count { encode_fields(&fields) } else { None }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};
    use serde_json::{Value, json};

    use super::super::encode;
    use super::*;

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    struct Hall {
        #[serde(alias = "seats", alias = "chairs")]
        places: Option<u32>,
        rows: Option<u32>,
    }

    fn read(stored: &Value) -> Result<Hall, CodecError> {
        decode_stored(&encode(stored).unwrap())
    }

    #[test]
    fn an_empty_field_may_have_several_names() {
        let expected = Hall { places: None, rows: Some(2) };
        let stored = json!({ "seats": null, "rows": 2, "places": null, "chairs": null, "new": null });
        assert_eq!(read(&stored), Ok(expected));
    }

    #[test]
    fn a_collection_gets_one_empty_field_and_replaces_no_value() {
        let stored = encode(&json!({ "places": null, "rows": 2 })).unwrap();
        let changed = with_empty_fields(stored, &[&["seats", "places"], &["rows"], &["doors"]]);
        assert_eq!(decode_stored(&changed), Ok(json!({ "seats": null, "rows": 2, "doors": null })));
    }

    #[test]
    fn two_values_for_one_field_are_refused() {
        for stored in [json!({ "seats": 1, "places": null }), json!({ "seats": 1, "places": 1 })] {
            let error = read(&stored).unwrap_err().to_string();
            assert!(error.contains("duplicate field `places`"), "{error}");
        }
        let error = read(&json!({ "seats": null, "places": null, "rows": "many" })).unwrap_err().to_string();
        assert!(error.starts_with("field `rows`: "), "{error}");
    }
}
