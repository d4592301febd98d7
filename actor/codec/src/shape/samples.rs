//! Finds out by trial and error which values a type accepts, and which fields it requires.
//!
//! The type is deserialized from simple values. If it refuses them, the next attempt changes one thing: one part
//! of the type gets another value, or a struct gets a field that it has reported as missing.

use std::any::type_name;
use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::value::StrDeserializer;
use serde::de::{
    self, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

/// The number of sample values to try for each kind of data, such as strings or numbers.
const CHOICES: usize = 8;

/// Texts for types that accept only some texts, such as numbers, dates, addresses and links.
const TEXTS: [&str; CHOICES] = [
    "",
    "0",
    "1970-01-01T00:00:00Z",
    "1970-01-01",
    "00:00:00",
    "127.0.0.1",
    "a:b",
    "00000000-0000-0000-0000-000000000000",
];

/// Lengths of byte strings, for types that accept only some lengths. For example, a UUID has 16 bytes.
const BYTES: [usize; CHOICES] = [0, 16, 32, 20, 12, 8, 4, 1];

/// Identifies a struct or an enum by its type name in Rust and its name in serde. For an enum variant with fields,
/// these are the type name of the enum and the name of the variant.
pub(super) type TypeName = (&'static str, &'static str);

/// Why a type does not accept data.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("field `{0}` is missing")]
    MissingField(&'static str),
    #[error("the data does not fit")]
    Other,
}

impl de::Error for Refusal {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Other
    }

    fn missing_field(field: &'static str) -> Self {
        Self::MissingField(field)
    }
}

/// What earlier attempts to deserialize a type with sample values have shown.
#[derive(Default)]
pub(super) struct Samples {
    /// The required fields of each struct. Deserializing fails if one of them is missing.
    required: BTreeMap<TypeName, Vec<&'static str>>,
    /// The index of the sample value that each part of a type gets. The key is the type and the number of the part.
    choices: BTreeMap<(TypeName, usize), usize>,
    /// Whether this attempt has found a required field or chosen another sample value. If so, another attempt follows.
    pub(super) has_learned: bool,
}

impl Samples {
    /// The fields that the struct `of` requires.
    pub(super) fn required(&self, of: TypeName) -> &[&'static str] {
        self.required.get(&of).map_or(&[], Vec::as_slice)
    }

    /// Deserializes one part of a type, such as a field, from a sample value. `choice` selects the sample value, and
    /// comes from the enclosing type. If the part has refused a sample value in an earlier attempt, it gets the next
    /// value instead.
    pub(super) fn give<'de, S: DeserializeSeed<'de>>(
        &mut self,
        part: (TypeName, usize),
        seed: S,
        choice: usize,
        depth_left: usize,
    ) -> Result<S::Value, Refusal> {
        let choice = self.choices.get(&part).copied().unwrap_or(choice);
        let given = seed.deserialize(Sample { samples: &mut *self, choice, depth_left });
        if given.is_err() && !self.has_learned && choice + 1 < CHOICES {
            self.choices.insert(part, choice + 1);
            self.has_learned = true;
        }
        // The error is replaced, so that a field that the part lacks does not count as missing in the outer type.
        given.map_err(|_| Refusal::Other)
    }
}

/// A deserializer that provides a simple value of each type.
pub(super) struct Sample<'a> {
    pub(super) samples: &'a mut Samples,
    /// Selects the sample value of each type. For a string, this is the index in `TEXTS`.
    pub(super) choice: usize,
    /// How many more levels of nested structs, tuples and enums the value may contain.
    pub(super) depth_left: usize,
}

impl<'a> Sample<'a> {
    /// The same sample, for the content of a struct, a tuple or an enum.
    fn inside(self) -> Result<Self, Refusal> {
        match self.depth_left.checked_sub(1) {
            Some(depth_left) => Ok(Self { depth_left, ..self }),
            None => Err(Refusal::Other),
        }
    }

    fn parts(self, of: &'static str, count: usize) -> Result<Parts<'a>, Refusal> {
        Ok(Parts { of: (of, ""), fields: Vec::new(), count, next: 0, sample: self.inside()? })
    }
}

/// Generates the deserializer's methods for numbers. Each method provides `choice` as the sample value.
macro_rules! numbers {
    ($($method:ident $visit:ident $of:ty;)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
            visitor.$visit(self.choice as $of)
        }
    )*};
}

impl<'de> Deserializer<'de> for Sample<'_> {
    type Error = Refusal;

    numbers! {
        deserialize_u8 visit_u8 u8;
        deserialize_u16 visit_u16 u16;
        deserialize_u32 visit_u32 u32;
        deserialize_u64 visit_u64 u64;
        deserialize_u128 visit_u128 u128;
        deserialize_i8 visit_i8 i8;
        deserialize_i16 visit_i16 i16;
        deserialize_i32 visit_i32 i32;
        deserialize_i64 visit_i64 i64;
        deserialize_i128 visit_i128 i128;
        deserialize_f32 visit_f32 f32;
        deserialize_f64 visit_f64 f64;
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        visitor.visit_unit()
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        visitor.visit_bool(self.choice > 0)
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        visitor.visit_char('0')
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        visitor.visit_str(TEXTS[self.choice])
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        self.deserialize_str(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        visitor.visit_bytes(&vec![0; BYTES[self.choice]])
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        visitor.visit_none()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        visitor.visit_seq(self.parts(type_name::<V::Value>(), 0)?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Refusal> {
        visitor.visit_seq(self.parts(type_name::<V::Value>(), len)?)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        visitor.visit_map(self.parts(type_name::<V::Value>(), 0)?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        let of = (type_name::<V::Value>(), name);
        let Sample { samples, choice, depth_left } = self.inside()?;
        let fields = samples.required(of).to_vec();
        let sample = Sample { samples: &mut *samples, choice, depth_left };
        let given = visitor.visit_map(Parts { of, count: fields.len(), fields, next: 0, sample });
        if let Err(Refusal::MissingField(field)) = given {
            let required = samples.required.entry(of).or_default();
            if !required.contains(&field) {
                required.push(field);
                samples.has_learned = true;
            }
        }
        given
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        let name = variants.get(self.choice % variants.len().max(1)).copied().ok_or(Refusal::Other)?;
        visitor.visit_enum(Variant { name, content: self.inside()? })
    }

    serde::forward_to_deserialize_any! { unit unit_struct ignored_any }

    /// Returns false, because states and arguments are stored in a binary format.
    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The parts of a tuple, or the fields of a struct.
struct Parts<'a> {
    of: TypeName,
    /// The names of the parts, if they are fields.
    fields: Vec<&'static str>,
    count: usize,
    next: usize,
    sample: Sample<'a>,
}

impl Parts<'_> {
    fn give_next<'de, S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Refusal> {
        let Sample { samples, choice, depth_left } = &mut self.sample;
        self.next += 1;
        samples.give((self.of, self.next), seed, *choice, *depth_left)
    }
}

impl<'de> SeqAccess<'de> for Parts<'_> {
    type Error = Refusal;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Refusal> {
        if self.next < self.count { self.give_next(seed).map(Some) } else { Ok(None) }
    }
}

impl<'de> MapAccess<'de> for Parts<'_> {
    type Error = Refusal;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Refusal> {
        match self.fields.get(self.next) {
            Some(field) => seed.deserialize(text(field)).map(Some),
            None => Ok(None),
        }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Refusal> {
        self.give_next(seed)
    }
}

/// A variant of an enum, and the deserializer of its content.
pub(super) struct Variant<D> {
    pub(super) name: &'static str,
    pub(super) content: D,
}

impl<'de, D: Deserializer<'de, Error = Refusal>> EnumAccess<'de> for Variant<D> {
    type Error = Refusal;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Refusal> {
        Ok((seed.deserialize(text(self.name))?, self))
    }
}

impl<'de, D: Deserializer<'de, Error = Refusal>> VariantAccess<'de> for Variant<D> {
    type Error = Refusal;

    fn unit_variant(self) -> Result<(), Refusal> {
        <()>::deserialize(self.content)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Refusal> {
        seed.deserialize(self.content)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Refusal> {
        self.content.deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        self.content.deserialize_struct(self.name, fields, visitor)
    }
}

/// A deserializer that provides the name of a field or a variant.
pub(super) fn text(name: &str) -> StrDeserializer<'_, Refusal> {
    name.into_deserializer()
}
