//! Shows an encoded value of unknown type as JSON.
//!
//! JSON has neither bytes nor an `f32`. Both get a form that a caller can send back as an argument. The encoder also
//! writes a 128-bit integer as bytes, and nothing tells it from other bytes.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

/// The JSON form of a value.
pub(super) struct Json(pub(super) Value);

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AnyValue).map(Self)
    }
}

struct AnyValue;

macro_rules! conversions {
    ($($method:ident($of:ty))*) => {$(
        fn $method<E: Error>(self, value: $of) -> Result<Value, E> {
            Ok(value.into())
        }
    )*};
}

impl<'de> Visitor<'de> for AnyValue {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value with a JSON form")
    }

    conversions! { visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_f64(f64) visit_str(&str) visit_bytes(&[u8]) }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_f32<E: Error>(self, number: f32) -> Result<Value, E> {
        // An argument is rounded twice: to an `f64`, and then to an `f32`. In rare cases, the shortest digits would
        // come back as a neighbour of the number.
        let short = format!("{number:e}").parse::<f64>().ok().filter(|short| *short as f32 == number);
        Ok(short.unwrap_or_else(|| f64::from(number)).into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut array = Vec::new();
        while let Some(Json(item)) = items.next_element::<Json>()? {
            array.push(item);
        }
        Ok(Value::Array(array))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        while let Some((Json(key), Json(value))) = entries.next_entry::<Json, Json>()? {
            let Value::String(key) = key else { return Err(Error::custom("a key of a map is not a string")) };
            object.insert(key, value);
        }
        Ok(Value::Object(object))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Serialize;
    use serde::de::DeserializeOwned;
    use serde_json::json;

    use crate::{arguments_from_json, decode_arguments, encode, to_json};

    fn shown(value: &impl Serialize) -> String {
        to_json(&encode(value).unwrap()).unwrap().to_string()
    }

    fn sent_back<T: Serialize + DeserializeOwned>(arguments: &T) -> T {
        decode_arguments(&arguments_from_json(shown(arguments).as_bytes()).unwrap()).unwrap()
    }

    #[test]
    fn json_stays_as_it_is() {
        let value = json!({ "a": [null, true, -300, u64::MAX, 0.1, "ä"], "b": { "c": [], "d": {} } });
        assert_eq!(to_json(&encode(&value).unwrap()), Ok(value));
    }

    #[test]
    fn bytes_and_128_bit_integers_are_arrays_that_can_be_sent_back() {
        assert_eq!(to_json(&[0x81, 0xa1, b'a', 0xc4, 2, 7, 255]), Ok(json!({ "a": [7, 255] })));
        assert_eq!(shown(&258_u128), "[0,0,0,0,0,0,0,0,0,0,0,0,0,0,1,2]");
        let arguments = (258_u128, Some(u128::MAX), -2_i128, i128::MIN);
        assert_eq!(sent_back(&arguments), arguments);
    }

    #[test]
    fn only_strings_are_keys() {
        assert!(to_json(&encode(&BTreeMap::from([(1_u8, 2)])).unwrap()).is_err());
        assert!(to_json(&encode(&BTreeMap::from([(1_u128, 2)])).unwrap()).is_err());
    }

    #[test]
    fn an_f32_has_few_digits_and_can_be_sent_back() {
        assert_eq!(shown(&[0.1, -2.0, f32::INFINITY, f32::NAN]), "[0.1,-2.0,null,null]");
        // The last two lie on both sides of 7.038531e-26, which two roundings get wrong.
        let numbers =
            [0.1, f32::MAX, f32::from_bits(1), f32::from_bits(0x15ae_43fd), f32::from_bits(0x15ae_43fe)];
        assert_eq!(sent_back(&numbers), numbers);
    }
}
