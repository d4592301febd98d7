//! Finds the fields of an encoded struct that this build's type does not have. A newer build wrote them, so
//! they are preserved.
//!
//! Serde reports which fields a struct reads. For a struct inside another struct, unknown fields are
//! preserved only if the inner struct derives [`Fields`]. Such structs are identified by their type names,
//! because serde does not give a deserializer the `TypeId` of a field.

use std::any::type_name;
use std::collections::BTreeSet;
use std::mem::discriminant;

use serde::de::value::{Error, StrDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, Error as _, IntoDeserializer, MapAccess, Visitor,
};
use serde::forward_to_deserialize_any;

use super::fields::{EncodedField, encode_fields, encoded_fields, header};

/// Preserves the unknown fields of a struct inside the state of a durable actor, or inside a value of a
/// collection. If a build does not know a field, its steps leave the field unchanged.
///
/// Without this trait, a step drops the inner struct's unknown fields. Only the top-level fields of the state and of
/// collection values are always preserved. Derive the trait only for a struct that changes field by field, such as
/// settings: if a handler replaces the whole struct, the new value inherits the old value's unknown fields.
///
/// ```text
/// #[derive(Default, Serialize, Deserialize, Fields)]
/// #[serde(default)]
/// struct Venue {
///     name: String,
/// }
///
/// #[actor]
/// #[derive(Default, Serialize, Deserialize)]
/// struct Show {
///     venue: Venue,
/// }
///
/// #[handlers]
/// impl Show {
///     /// Keeps the city of the venue, which only the next build knows.
///     fn rename_venue(&mut self, name: String) {
///         self.venue.name = name;
///     }
/// }
/// ```
pub trait Fields {
    /// Adds this struct, and the structs inside it, to `structs`.
    #[doc(hidden)]
    fn list_structs(structs: &mut Structs);
}

impl<T: Fields> Fields for Option<T> {
    fn list_structs(structs: &mut Structs) {
        T::list_structs(structs);
    }
}

impl<T: Fields> Fields for Box<T> {
    fn list_structs(structs: &mut Structs) {
        T::list_structs(structs);
    }
}

/// The structs inside a type that derive [`Fields`].
#[derive(Debug, Default)]
pub struct Structs(BTreeSet<&'static str>);

impl Structs {
    /// Adds a struct. Returns false if the struct was already added.
    pub fn add<T>(&mut self) -> bool {
        self.0.insert(type_name::<T>())
    }

    /// Starts with no structs, and lets the function `list` add them.
    pub fn listed_by(list: fn(&mut Self)) -> Self {
        let mut structs = Self::default();
        list(&mut structs);
        structs
    }

    /// Whether no struct is listed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn contains<T>(&self) -> bool {
        self.0.contains(type_name::<T>())
    }
}

/// The fields of an encoded struct that its type does not know.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UnknownFields {
    own: Vec<EncodedField>,
    /// One entry for each inner struct that has unknown fields. The entry has the name and aliases of the field that
    /// contains the struct, and then the struct's unknown fields.
    inner: Vec<(Vec<&'static str>, Self)>,
}

impl UnknownFields {
    /// Finds the unknown fields in an encoded `T`, and in those of its inner structs that `structs` lists.
    /// Ignores the fields in `removed`. Empty if `T` is not a struct, or if it accepts any field.
    pub fn of<T: DeserializeOwned>(bytes: &[u8], structs: &Structs, removed: &[&str]) -> Self {
        Self::inside(KnownFields::of::<T>(), &[], bytes, structs, removed)
    }

    /// The fields of an encoded struct whose names `is_known` does not accept.
    pub fn other_than(is_known: impl Fn(&str) -> bool, bytes: &[u8]) -> Self {
        let mut own = encoded_fields(bytes).unwrap_or_default();
        own.retain(|field| !is_known(field.name()));
        Self { own, inner: Vec::new() }
    }

    /// Finds the unknown fields of a struct inside the type `of`. `bytes` is the encoded struct. `path` lists the
    /// fields that lead from the type to this struct.
    fn inside(of: KnownFields, path: &[&str], bytes: &[u8], structs: &Structs, removed: &[&str]) -> Self {
        let mut unknown = Self::default();
        let Some(known) = header(bytes).and_then(|_| of.at(path, structs)) else {
            return unknown;
        };
        for field in encoded_fields(bytes).unwrap_or_default() {
            let is_known = known.contains(&field.name());
            if is_known && !structs.0.is_empty() {
                let path = joined(path, field.name());
                let inner = Self::inside(of, &path, field.value(), structs, removed);
                if !inner.is_empty() {
                    unknown.inner.push((of.names_of(&path, known, structs), inner));
                }
            } else if !is_known && !removed.contains(&joined(path, field.name()).join(".").as_str()) {
                unknown.own.push(field);
            }
        }
        unknown
    }

    /// Whether the type knows all fields.
    pub const fn is_empty(&self) -> bool {
        self.own.is_empty() && self.inner.is_empty()
    }

    /// Adds these fields to an encoded struct. Fields that the struct already has stay unchanged. If an inner
    /// struct no longer exists, its unknown fields are dropped.
    pub fn add_to(&self, bytes: Vec<u8>) -> Vec<u8> {
        if self.is_empty() {
            // In this common case, the struct need not be decoded again.
            return bytes;
        }
        let Some(mut fields) = encoded_fields(&bytes) else { return bytes };
        for (names, inner) in &self.inner {
            if let Some(field) = fields.iter_mut().find(|field| names.contains(&field.name())) {
                let whole = inner.add_to(field.value().to_vec());
                field.set_value(&whole);
            }
        }
        // A guest can return tens of thousands of fields, so a search through the list would stall the node.
        let present: BTreeSet<&str> = fields.iter().map(EncodedField::name).collect();
        let is_new = |unknown: &&EncodedField| !present.contains(unknown.name());
        let added: Vec<EncodedField> = self.own.iter().filter(is_new).cloned().collect();
        fields.extend(added);
        // Encoding fails only with more than 65,535 fields, which do not occur in practice.
        encode_fields(&fields).unwrap_or(bytes)
    }
}

/// Appends a field to a path.
fn joined<'a>(path: &[&'a str], field: &'a str) -> Vec<&'a str> {
    let mut joined = path.to_vec();
    joined.push(field);
    joined
}

/// The names of the fields that `T` reads, including aliases. `None` if `T` is not a struct or accepts any
/// field.
pub fn known_fields<T: DeserializeOwned>() -> Option<&'static [&'static str]> {
    KnownFields::of::<T>().at(&[], &Structs::default())
}

/// Finds the field names of a type. It wraps a function pointer, so that only this function is compiled for each type.
#[derive(Clone, Copy)]
pub(super) struct KnownFields(fn(PlaceReader<'_>));

impl KnownFields {
    pub(super) fn of<T: DeserializeOwned>() -> Self {
        Self(|reader| {
            // The result is ignored, because decoding always fails. The call only makes serde pass the field names
            // to the deserializer.
            let _refused = T::deserialize(reader);
        })
    }

    /// The names of the fields that a struct inside the type reads. The fields in `path` lead to this struct.
    /// `None` if the struct is not among `structs`.
    pub(super) fn at(self, path: &[&str], structs: &Structs) -> Option<&'static [&'static str]> {
        self.place(path, structs).known
    }

    /// All names of the last field in `path`, including aliases. `known` lists the names of all fields in the
    /// same struct.
    pub(super) fn names_of(
        self,
        path: &[&str],
        known: &[&'static str],
        structs: &Structs,
    ) -> Vec<&'static str> {
        let (_, parent) = path.split_last().expect("the path leads to a field");
        let identity = self.place(path, structs).field;
        let is_same = |name: &&'static str| self.place(&joined(parent, name), structs).field == identity;
        known.iter().copied().filter(is_same).collect()
    }

    fn place(self, path: &[&str], structs: &Structs) -> Place {
        let mut place = Place::default();
        (self.0)(PlaceReader { path, structs, is_inner: false, is_optional: false, place: &mut place });
        place
    }
}

/// What serde reports about the last field of a path such as `venue.address`.
#[derive(Default)]
struct Place {
    /// The names of the fields that the struct at the end of the path reads, including aliases.
    known: Option<&'static [&'static str]>,
    /// Identifies the last field of the path within its struct. It is the same for the field's name and aliases.
    field: String,
}

/// A deserializer without values. It follows a path of fields, and records what serde reports at its end.
struct PlaceReader<'a> {
    path: &'a [&'a str],
    structs: &'a Structs,
    /// Whether the reader is inside the outermost struct.
    is_inner: bool,
    /// Whether the reader is inside an `Option`. If so, it skips a nested `Option`, because a type may contain itself.
    is_optional: bool,
    place: &'a mut Place,
}

impl<'de> Deserializer<'de> for PlaceReader<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("there is nothing to read"))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.is_optional {
            true => self.deserialize_any(visitor),
            false => visitor.visit_some(Self { is_optional: true, ..self }),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.is_inner && !self.structs.contains::<V::Value>() {
            return self.deserialize_any(visitor);
        }
        let Some((name, path)) = self.path.split_first() else {
            self.place.known = Some(fields);
            return self.deserialize_any(visitor);
        };
        let inside = Self { path, is_inner: true, is_optional: false, ..self };
        visitor.visit_map(OneField { name: Some(*name), value: Some(inside) })
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map enum identifier ignored_any
    }

    /// Returns false, because states are stored in a binary format. Some types have other fields in text
    /// formats such as JSON.
    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The input for a struct: the name of the next field of the path, and the deserializer for its value.
struct OneField<'a> {
    name: Option<&'a str>,
    value: Option<PlaceReader<'a>>,
}

impl<'de> MapAccess<'de> for OneField<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some(name) = self.name.take() else { return Ok(None) };
        let name: StrDeserializer<'_, Error> = name.into_deserializer();
        let field = seed.deserialize(name)?;
        if let Some(value) = &mut self.value {
            // Identifies the field by the enum variant that serde decodes its name to. Aliases give the same variant.
            value.place.field = format!("{:?}", discriminant(&field));
        }
        Ok(Some(field))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let value = self.value.take().ok_or_else(|| Error::custom("there is only one field"))?;
        seed.deserialize(value)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use serde::{Deserialize, Serialize};
    use serde_json::{Value, json};

    use super::super::{decode, encode};
    use super::*;

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    struct Old {
        #[serde(alias = "sum")]
        total: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<String>,
    }

    #[derive(Debug, Serialize, Deserialize)]
    struct Open {
        #[serde(flatten)]
        all: BTreeMap<String, u64>,
    }

    /// A struct with several fields of the same type, which differ only by name.
    #[derive(Debug, Default, Serialize, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Trip {
        #[serde(alias = "start", alias = "origin")]
        from_place: Option<Box<Old>>,
        #[serde(rename = "to")]
        to_place: Old,
        other: BTreeMap<String, Old>,
        again: Option<Box<Self>>,
    }

    fn unknown<T: DeserializeOwned>(bytes: &[u8]) -> UnknownFields {
        UnknownFields::of::<T>(bytes, &Structs::default(), &[])
    }

    /// What a build with the type `Trip` stores after it has read `stored`, if it changes nothing.
    fn rewritten(stored: &Value, structs: &Structs, removed: &[&str]) -> Value {
        let stored = encode(stored).unwrap();
        let own = encode(&decode::<Trip>(&stored).unwrap()).unwrap();
        decode(&UnknownFields::of::<Trip>(&stored, structs, removed).add_to(own)).unwrap()
    }

    #[test]
    fn only_unknown_fields_are_preserved() {
        let stored = encode(&json!({ "sum": 1, "note": "x", "venue": [1, { "a": 2 }] })).unwrap();
        // A known field that is omitted because it is empty does not come back.
        let written = unknown::<Old>(&stored).add_to(encode(&Old { total: 2, note: None }).unwrap());
        let shown: Value = decode(&written).unwrap();
        assert_eq!(shown, json!({ "total": 2, "venue": [1, { "a": 2 }] }));
    }

    #[test]
    fn fields_inside_listed_structs_are_preserved() {
        let mut structs = Structs::default();
        assert!(structs.add::<Trip>() && structs.add::<Old>() && !structs.add::<Old>());
        let stored = json!({
            "start": { "total": 1, "a": 1 },
            "to": { "total": 2, "a": 2, "b": 2 },
            "other": { "x": { "total": 3, "a": 3 } },
            "again": { "fromPlace": null, "to": { "total": 4, "a": { "deep": 4 } }, "other": {}, "again": null },
        });
        let mut expected = json!({
            "fromPlace": { "total": 1, "a": 1 },
            "to": { "total": 2, "a": 2, "b": 2 },
            "other": { "x": { "total": 3 } },
            "again": { "fromPlace": null, "to": { "total": 4, "a": { "deep": 4 } }, "other": {}, "again": null },
        });
        assert_eq!(rewritten(&stored, &structs, &[]), expected, "an alias leads to the same field");
        expected["to"] = json!({ "total": 2, "b": 2 });
        expected["again"]["to"] = json!({ "total": 4 });
        assert_eq!(rewritten(&stored, &structs, &["to.a", "again.to.a", "a"]), expected);
        let plain = rewritten(&stored, &Structs::default(), &[]);
        assert_eq!(plain["to"], json!({ "total": 2 }), "the struct is not listed");
    }

    #[test]
    fn unknown_fields_of_a_struct_that_is_gone_are_dropped() {
        let mut structs = Structs::default();
        structs.add::<Old>();
        let stored = encode(&json!({ "fromPlace": { "total": 1, "a": 1 } })).unwrap();
        let written =
            UnknownFields::of::<Trip>(&stored, &structs, &[]).add_to(encode(&Trip::default()).unwrap());
        assert_eq!(decode::<Value>(&written).unwrap()["fromPlace"], Value::Null);
    }

    #[test]
    fn open_types_have_no_unknown_fields() {
        let stored = encode(&BTreeMap::from([("a", 1)])).unwrap();
        assert!(unknown::<Open>(&stored).is_empty());
        assert!(unknown::<BTreeMap<String, u64>>(&stored).is_empty());
        assert!(unknown::<Old>(&encode(&(1, 2)).unwrap()).is_empty());
        assert_eq!(unknown::<Old>(&stored).add_to(encode(&5).unwrap()), encode(&5).unwrap());
    }

    proptest! {
        #[test]
        fn unknown_fields_survive_decoding_and_encoding(
            stored in prop::collection::btree_map("[a-z]{1,3}", any::<u32>(), 0..40),
            total in any::<u64>(),
        ) {
            let unknown = unknown::<Old>(&encode(&stored).unwrap());
            let written = unknown.add_to(encode(&Old { total, note: None }).unwrap());
            prop_assert_eq!(decode::<Old>(&written).unwrap(), Old { total, note: None });
            let mut all: BTreeMap<String, u64> = decode(&written).unwrap();
            prop_assert_eq!(all.remove("total"), Some(total));
            let mut expected: BTreeMap<String, u64> = stored.into_iter().map(|(name, value)| (name, value.into())).collect();
            expected.remove("sum");
            prop_assert_eq!(all, expected);
        }

        #[test]
        fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            let mut structs = Structs::default();
            structs.add::<Trip>();
            structs.add::<Old>();
            UnknownFields::of::<Trip>(&bytes, &structs, &[]).add_to(bytes);
        }
    }
}
