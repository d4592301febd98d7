//! Refuses input that the MessagePack decoder would turn into another value.
//!
//! The decoder casts any integer to a `u128`, so the argument `-1` would become the largest value. It lets a number
//! choose the variant of an enum by its position, and `1e39` become an infinite `f32`. The encoder writes none of these
//! forms. So [`Strict`] wraps the decoder, and [`Part`] wraps everything that leads to the decoders of inner values.

use std::fmt;

use serde::de::value::SeqAccessDeserializer;
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, Unexpected,
    VariantAccess, Visitor,
};

/// A deserializer that refuses such input. `IS_KEY` says whether it reads the key of a map.
pub(super) struct Strict<D, const IS_KEY: bool>(D);

impl<D> Strict<D, false> {
    pub(super) const fn new(inner: D) -> Self {
        Self(inner)
    }
}

/// A visitor, seed or access whose inner values are read by [`Strict`].
struct Part<T>(T);

/// The seed of the key of a map.
struct Key<S>(S);

macro_rules! scalars {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
            self.0.$method(visitor)
        }
    )*};
}

macro_rules! containers {
    ($($method:ident($($name:ident: $of:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $of,)* visitor: V) -> Result<V::Value, Self::Error> {
            self.0.$method($($name,)* Part(visitor))
        }
    )*};
}

macro_rules! visits {
    ($($method:ident($of:ty))*) => {$(
        fn $method<E: Error>(self, value: $of) -> Result<Self::Value, E> {
            self.0.$method(value)
        }
    )*};
}

type Names = &'static [&'static str];

impl<'de, D: Deserializer<'de>, const IS_KEY: bool> Deserializer<'de> for Strict<D, IS_KEY> {
    type Error = D::Error;

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        visitor.visit_u128(self.0.deserialize_any(Number { is_signed: false })?)
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        visitor.visit_i128(self.0.deserialize_any(Number { is_signed: true })? as i128)
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        self.0.deserialize_f32(Float(visitor))
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        // The keys of a flattened map are read as identifiers, and may be numbers. Other identifiers name variants.
        match IS_KEY {
            true => self.0.deserialize_identifier(visitor),
            false => self.0.deserialize_identifier(Name(visitor)),
        }
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }

    scalars! {
        deserialize_bool deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_u8 deserialize_u16
        deserialize_u32 deserialize_u64 deserialize_f64 deserialize_char deserialize_str deserialize_string
        deserialize_bytes deserialize_byte_buf deserialize_unit deserialize_ignored_any
    }

    containers! {
        deserialize_any() deserialize_option() deserialize_seq() deserialize_map() deserialize_tuple(length: usize)
        deserialize_unit_struct(name: &'static str) deserialize_newtype_struct(name: &'static str)
        deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_struct(name: &'static str, fields: Names) deserialize_enum(name: &'static str, variants: Names)
    }
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Part<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    visits! {
        visit_bool(bool) visit_i8(i8) visit_i16(i16) visit_i32(i32) visit_i64(i64) visit_i128(i128) visit_u8(u8)
        visit_u16(u16) visit_u32(u32) visit_u64(u64) visit_u128(u128) visit_f32(f32) visit_f64(f64) visit_char(char)
        visit_str(&str) visit_borrowed_str(&'de str) visit_string(String) visit_bytes(&[u8])
        visit_borrowed_bytes(&'de [u8]) visit_byte_buf(Vec<u8>)
    }

    fn visit_none<E: Error>(self) -> Result<Self::Value, E> {
        self.0.visit_none()
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        self.0.visit_unit()
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<Self::Value, D::Error> {
        self.0.visit_some(Strict::new(inner))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<Self::Value, D::Error> {
        self.0.visit_newtype_struct(Strict::new(inner))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Self::Value, A::Error> {
        self.0.visit_seq(Part(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<Self::Value, A::Error> {
        self.0.visit_map(Part(entries))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, variant: A) -> Result<Self::Value, A::Error> {
        self.0.visit_enum(Part(variant))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Part<S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, inner: D) -> Result<Self::Value, D::Error> {
        self.0.deserialize(Strict::new(inner))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Key<S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, inner: D) -> Result<Self::Value, D::Error> {
        self.0.deserialize(Strict::<D, true>(inner))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Part<A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(Part(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Part<A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(Key(seed))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(Part(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, A: EnumAccess<'de>> EnumAccess<'de> for Part<A> {
    type Error = A::Error;
    type Variant = Part<A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        self.0.variant_seed(Part(seed)).map(|(name, variant)| (name, Part(variant)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Part<A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(Part(seed))
    }

    containers! { tuple_variant(length: usize) struct_variant(fields: Names) }
}

/// The visitor of a variant, which accepts only its name.
struct Name<V>(V);

impl<'de, V: Visitor<'de>> Visitor<'de> for Name<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a variant")
    }

    visits! { visit_str(&str) visit_bytes(&[u8]) }
}

/// The visitor of an `f32`, which refuses a finite number that would become infinite.
struct Float<V>(V);

impl<'de, V: Visitor<'de>> Visitor<'de> for Float<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    visits! {
        visit_bool(bool) visit_i8(i8) visit_i16(i16) visit_i32(i32) visit_i64(i64) visit_u8(u8) visit_u16(u16)
        visit_u32(u32) visit_u64(u64) visit_f32(f32)
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        self.0.visit_unit()
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Self::Value, E> {
        match number.is_finite() && (number as f32).is_infinite() {
            true => Err(E::custom("a number is out of the range of f32")),
            false => self.0.visit_f64(number),
        }
    }
}

/// Reads the bits of a 128-bit integer: from a smaller integer, from the 16 bytes that the encoder writes, or from the
/// list that shows these bytes in JSON.
struct Number {
    is_signed: bool,
}

impl<'de> Visitor<'de> for Number {
    type Value = u128;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_signed { "i128" } else { "u128" })
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<u128, E> {
        Ok(number.into())
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<u128, E> {
        match self.is_signed || number >= 0 {
            true => Ok(i128::from(number) as u128),
            false => Err(E::invalid_value(Unexpected::Signed(number), &self)),
        }
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<u128, E> {
        bytes.try_into().map(u128::from_be_bytes).map_err(|_| E::invalid_length(bytes.len(), &self))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, bytes: A) -> Result<u128, A::Error> {
        <[u8; 16]>::deserialize(SeqAccessDeserializer::new(bytes)).map(u128::from_be_bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};

    use crate::{CodecError, arguments_from_json, decode, decode_arguments, encode};

    #[derive(Debug, PartialEq, Deserialize)]
    enum Payment {
        Split { shares: BTreeMap<String, Vec<Option<u128>>> },
    }

    #[test]
    fn a_negative_number_is_no_u128() {
        let plain = |json: &str| decode_arguments::<(u128,)>(&arguments_from_json(json.as_bytes()).unwrap());
        assert_eq!(plain("[5]").unwrap(), (5,));
        assert!(plain("[-1]").is_err());
        assert_eq!(decode::<u128>(&encode(&u128::MAX).unwrap()).unwrap(), u128::MAX);
        assert_eq!(decode::<i128>(&encode(&-1).unwrap()).unwrap(), -1);
        for (number, is_valid) in [(300, true), (-300, false)] {
            let json = format!(r#"{{"Split": {{"shares": {{"a": [null, {number}]}}}}}}"#);
            let arguments = arguments_from_json(json.as_bytes()).unwrap();
            assert_eq!(decode_arguments::<(Payment,)>(&arguments).is_ok(), is_valid);
        }
    }

    fn argument<T: DeserializeOwned>(json: &str) -> Result<T, CodecError> {
        let arguments = arguments_from_json(format!("[{json}]").as_bytes()).unwrap();
        decode_arguments::<(T,)>(&arguments).map(|(only,)| only)
    }

    #[test]
    fn a_list_is_a_128_bit_integer_only_with_16_bytes() {
        assert_eq!(argument::<i128>(&format!("{:?}", [255; 16])), Ok(-1));
        for list in [vec![1; 15], vec![1; 17], vec![256; 16]] {
            assert!(argument::<u128>(&format!("{list:?}")).is_err(), "{list:?}");
        }
    }

    #[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    enum Priority {
        Low = 1,
        High = 2,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(tag = "kind")]
    enum Door {
        Open,
        Shut,
    }

    #[test]
    fn a_number_chooses_no_variant() {
        assert_eq!(argument::<Priority>(r#""Low""#), Ok(Priority::Low));
        assert!(argument::<Priority>("1").is_err());
        assert!(argument::<Vec<Option<Priority>>>("[0]").is_err());
        assert!(decode::<Result<u8, u8>>(&[0x81, 1, 5]).is_err());
        assert_eq!(argument::<Door>(r#"{"kind": "Shut"}"#), Ok(Door::Shut));
        assert!(argument::<Door>(r#"{"kind": 1}"#).is_err());
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Queue {
        waiting: BTreeMap<Priority, u8>,
        #[serde(flatten)]
        by_number: BTreeMap<u32, u8>,
    }

    #[test]
    fn variants_and_flattened_numbers_are_read_as_keys() {
        let queue = Queue { waiting: [(Priority::High, 3)].into(), by_number: [(7, 1)].into() };
        assert_eq!(decode::<Queue>(&encode(&queue).unwrap()), Ok(queue));
    }

    #[test]
    fn a_finite_number_is_no_infinite_f32() {
        assert!(argument::<f32>("1e39").is_err() && argument::<Vec<f32>>("[-1e39]").is_err());
        assert_eq!(argument::<[f32; 3]>("[3.4028235e38, 0.1, -5]"), Ok([f32::MAX, 0.1, -5.0]));
        assert_eq!(decode::<f32>(&encode(&f32::INFINITY).unwrap()), Ok(f32::INFINITY));
        assert_eq!(decode::<f32>(&encode(&f64::INFINITY).unwrap()), Ok(f32::INFINITY));
    }
}
