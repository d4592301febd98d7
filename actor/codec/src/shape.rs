//! The shape of a type in its encoded form: a number, a string, a struct with certain fields, and so on.

mod samples;
mod trace;

use std::collections::BTreeMap;
use std::fmt;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{DeserializeOwned, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The shape of a type in its encoded form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "most of them are the types of Rust")]
pub enum Shape {
    /// The type accepts any value, or its shape cannot be determined.
    #[default]
    Any,
    Unit,
    Bool,
    U8,
    U16,
    U32,
    U64,
    U128,
    I8,
    I16,
    I32,
    I64,
    I128,
    F32,
    F64,
    Char,
    Text,
    Bytes,
    /// A collection with unknown content. Schemas of earlier releases do not describe the content of collections.
    Collection,
    /// A `Map` or a `List`, with the shapes of its keys and values. The keys of a `List` are its positions.
    Entries(Box<Self>, Box<Self>),
    /// A `Value`, with the shape of its content.
    Value(Box<Self>),
    Blob,
    Optional(Box<Self>),
    List(Box<Self>),
    Tuple(Vec<Self>),
    /// A map, with the shape of its values.
    Map(Box<Self>),
    Struct(BTreeMap<String, Self>),
    /// A struct's field without a default. Data without the field cannot be read.
    Required(Box<Self>),
    /// A struct's field that has aliases in addition to its name. It is listed under each of them. If it has no
    /// default, the entry of its own name contains `Required`. Schemas of earlier releases, of other nodes and of
    /// guests omit that.
    Aliased(#[serde(serialize_with = "aliased")] Box<Self>),
    /// An enum, with the content of each variant.
    Enum(#[serde(deserialize_with = "variants")] BTreeMap<String, Self>),
}

/// Writes the content of `Aliased`. Earlier releases take a `Required` in it for another type. So only JSON has it, and
/// not the MessagePack that a node gets from other nodes and from guests.
fn aliased<S: Serializer>(field: &Shape, serializer: S) -> Result<S::Ok, S::Error> {
    let written = if serializer.is_human_readable() { field } else { field.value() };
    written.serialize(serializer)
}

/// Reads the variants of an enum. Schemas of earlier releases contain only their names.
fn variants<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, Shape>, D::Error> {
    deserializer.deserialize_any(Variants)
}

/// An untagged enum would copy its whole content at each level of nesting, and a guest chooses that content.
struct Variants;

impl<'de> Visitor<'de> for Variants {
    type Value = BTreeMap<String, Shape>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the variants of an enum")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, names: A) -> Result<Self::Value, A::Error> {
        let names = Vec::<String>::deserialize(SeqAccessDeserializer::new(names))?;
        Ok(names.into_iter().map(|name| (name, Shape::Any)).collect())
    }

    fn visit_map<A: MapAccess<'de>>(self, contents: A) -> Result<Self::Value, A::Error> {
        BTreeMap::deserialize(MapAccessDeserializer::new(contents))
    }
}

impl Shape {
    /// The shape of a type.
    pub fn of<T: DeserializeOwned>() -> Self {
        trace::shape_of::<T>()
    }

    /// The shape of a field's value.
    pub fn value(&self) -> &Self {
        match self {
            Self::Required(value) | Self::Aliased(value) => value.value(),
            _ => self,
        }
    }

    /// Whether the shape is that of a field without a default.
    pub fn is_required(&self) -> bool {
        match self {
            Self::Aliased(field) => field.is_required(),
            _ => matches!(self, Self::Required(_)),
        }
    }

    /// Whether the shape is that of a `Map`, a `List`, a `Value` or a `Blob`.
    pub const fn is_collection(&self) -> bool {
        matches!(self, Self::Collection | Self::Entries(..) | Self::Value(_) | Self::Blob)
    }

    /// The fields of a struct or of an optional struct.
    pub fn fields(&self) -> Option<&BTreeMap<String, Self>> {
        match self.value() {
            Self::Struct(fields) => Some(fields),
            Self::Optional(inner) => inner.fields(),
            _ => None,
        }
    }

    /// The shape of the value. If the value is a struct or a collection of structs, their fields are omitted.
    pub fn without_fields(&self) -> Self {
        match self.value() {
            Self::Struct(_) => Self::Struct(BTreeMap::new()),
            Self::Optional(inner) => Self::Optional(Box::new(inner.without_fields())),
            Self::Entries(keys, values) => Self::Entries(keys.clone(), Box::new(values.without_fields())),
            Self::Value(inner) => Self::Value(Box::new(inner.without_fields())),
            other => other.clone(),
        }
    }

    /// The number of bits of an integer type, and whether it is signed.
    pub const fn bits(&self) -> Option<(u32, bool)> {
        Some(match self {
            Self::U8 => (8, false),
            Self::U16 => (16, false),
            Self::U32 => (32, false),
            Self::U64 => (64, false),
            Self::U128 => (128, false),
            Self::I8 => (8, true),
            Self::I16 => (16, true),
            Self::I32 => (32, true),
            Self::I64 => (64, true),
            Self::I128 => (128, true),
            _ => return None,
        })
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("anything"),
            Self::Unit => f.write_str("nothing"),
            Self::Text => f.write_str("a string"),
            Self::Bytes => f.write_str("bytes"),
            Self::Collection => f.write_str("a collection"),
            Self::Entries(_, values) => write!(f, "a collection of {values}"),
            Self::Value(inner) => write!(f, "a stored value, {inner}"),
            Self::Required(value) | Self::Aliased(value) => write!(f, "{value}"),
            Self::Optional(inner) => write!(f, "{inner} or nothing"),
            Self::List(inner) => write!(f, "a list of {inner}"),
            Self::Map(inner) => write!(f, "a map to {inner}"),
            Self::Tuple(parts) => write!(f, "a tuple of {}", parts.len()),
            Self::Struct(fields) => write!(f, "a struct of {} fields", fields.len()),
            Self::Enum(variants) => write!(f, "one of {} variants", variants.len()),
            other => f.write_str(&format!("{other:?}").to_lowercase()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde::de::Error as _;

    use super::*;

    #[expect(dead_code, reason = "only its shape is looked at")]
    struct Even(u8);

    impl TryFrom<u8> for Even {
        type Error = &'static str;

        fn try_from(number: u8) -> Result<Self, &'static str> {
            if number > 0 && number.is_multiple_of(2) { Ok(Self(number)) } else { Err("it is not even") }
        }
    }

    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only its shape is looked at")]
    struct Whole {
        name: String,
        #[serde(deserialize_with = "even")]
        even: Even,
        sizes: Vec<Option<f32>>,
        by_name: BTreeMap<String, (u8, char)>,
        colour: Colour,
        inner: Inner,
        rest: serde_json::Value,
    }

    fn even<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Even, D::Error> {
        Even::try_from(u8::deserialize(deserializer)?).map_err(D::Error::custom)
    }

    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only its shape is looked at")]
    enum Colour {
        Mixed(Box<Self>),
        Red,
    }

    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only its shape is looked at")]
    struct Inner {
        again: Option<Box<Self>>,
    }

    #[test]
    fn a_shape_is_found_even_if_decoding_fails() {
        let Shape::Struct(fields) = Shape::of::<Whole>() else { panic!("it is a struct") };
        let shown = |name: &str| fields[name].to_string();
        assert_eq!(fields.len(), 7, "{fields:?}");
        assert_eq!(shown("name"), "a string");
        assert_eq!(shown("even"), "u8");
        assert_eq!(shown("sizes"), "a list of f32 or nothing");
        assert_eq!(shown("by_name"), "a map to a tuple of 2");
        assert_eq!(shown("colour"), "one of 2 variants");
        assert_eq!(shown("inner"), "a struct of 1 fields");
        assert_eq!(shown("rest"), "anything");
        let json = serde_json::to_string(&Shape::of::<(u64, Option<String>)>()).unwrap();
        assert_eq!(json, r#"{"tuple":["u64",{"optional":"text"}]}"#);
    }

    /// A type that accepts only certain strings.
    #[expect(dead_code, reason = "only its shape is looked at")]
    struct Date(String);

    impl<'de> Deserialize<'de> for Date {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            let text = String::deserialize(deserializer)?;
            if text.contains('-') { Ok(Self(text)) } else { Err(D::Error::custom("it is no date")) }
        }
    }

    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only its shape is looked at")]
    struct Place {
        opened: Date,
        name: String,
        #[serde(default)]
        seats: u32,
        city: Option<String>,
        #[serde(alias = "zip")]
        code: u32,
        kind: Kind,
        former: Vec<(Date, Self)>,
    }

    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only its shape is looked at")]
    enum Kind {
        Hall { rows: u32 },
        Stadium(u64, String),
        Street,
    }

    #[test]
    fn a_shape_shows_required_fields_and_the_content_of_variants() {
        let shape = serde_json::to_value(Shape::of::<Place>()).unwrap();
        let expected = serde_json::json!({ "struct": {
            "opened": { "required": "text" },
            "name": { "required": "text" },
            "seats": "u32",
            "city": { "optional": "text" },
            "code": { "aliased": { "required": "u32" } },
            "zip": { "aliased": "u32" },
            "kind": { "required": { "enum": {
                "Hall": { "struct": { "rows": { "required": "u32" } } },
                "Stadium": { "tuple": ["u64", "text"] },
                "Street": "unit",
            } } },
            "former": { "required": { "list": { "tuple": ["text", "any"] } } },
        } });
        assert_eq!(shape, expected);
        assert_eq!(serde_json::from_value::<Shape>(expected).unwrap(), Shape::of::<Place>());
    }

    #[test]
    fn the_variants_of_an_earlier_release_have_no_content() {
        let read: Shape = serde_json::from_str(r#"{ "enum": ["Hall", "Street"] }"#).unwrap();
        assert_eq!(read, Shape::Enum(["Hall", "Street"].map(|name| (name.to_owned(), Shape::Any)).into()));
    }
}
