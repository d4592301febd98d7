//! Finds the shape of a type.
//!
//! Serde does not describe types, but a type asks its deserializer for what it needs. So the type is deserialized
//! once for each of its parts. Each time, a [`Tracer`] enters one part and records what this part asks for. Then
//! decoding fails, because there is no data.

use std::any::type_name;

use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::Shape;
use super::samples::{Refusal, Sample, Samples, TypeName, Variant, text};

/// Maximum length of the path from a type to a part inside it. Without this limit, some types that contain
/// themselves would have infinite shapes.
const DEPTH_MAX: usize = 16;

/// The number of parts of the longest tuple that serde supports. Only arrays have more parts, and all parts of
/// an array have the same shape.
const TUPLE_PARTS: usize = 16;

/// The shape of a type.
pub(super) fn shape_of<T: DeserializeOwned>() -> Shape {
    let mut search = Search {
        deserialize: |tracer| {
            // The tracer records what `T` asks for. The error adds no information, so it is ignored.
            let _refused = T::deserialize(tracer);
        },
        path: Vec::new(),
        outer: Vec::new(),
        samples: Samples::default(),
    };
    search.part().shape
}

/// A step from a type to one of its parts.
#[derive(Clone, Copy)]
enum Step {
    /// The value inside an `Option`.
    Content,
    /// An element of a list, or a value of a map.
    Element,
    /// A part of a tuple.
    Part(usize),
    /// A field of a struct.
    Field(&'static str),
    /// The content of a variant.
    Variant(&'static str),
}

/// What a part of a type asks its deserializer for.
enum Found {
    Plain(Shape),
    Optional,
    List,
    Map,
    Tuple(usize),
    Struct(TypeName, &'static [&'static str]),
    Enum(TypeName, &'static [&'static str]),
}

/// What a [`Tracer`] has recorded.
#[derive(Default)]
struct Observation {
    /// `None` if the tracer has not reached the end of its path.
    found: Option<Found>,
    /// Identifies the field at the end of the path within its struct. It is the same for the field's name and
    /// aliases.
    field: String,
}

/// A part of a type with its shape.
struct Part {
    shape: Shape,
    /// The same text as [`Observation::field`].
    field: String,
}

struct Search {
    /// Deserializes the type. Only this function is compiled once for each type.
    deserialize: fn(Tracer<'_>),
    /// The path to the current part.
    path: Vec<Step>,
    /// The structs and enums that contain the current part.
    outer: Vec<TypeName>,
    samples: Samples,
}

impl Search {
    /// The part of the type at the end of the current path.
    fn part(&mut self) -> Part {
        let Observation { found, field } = self.look();
        let shape = match found {
            None => Shape::Any,
            Some(Found::Plain(shape)) => shape,
            Some(Found::Optional) => Shape::Optional(Box::new(self.inner(Step::Content).shape)),
            Some(Found::List) => Shape::List(Box::new(self.inner(Step::Element).shape)),
            Some(Found::Map) => Shape::Map(Box::new(self.inner(Step::Element).shape)),
            Some(Found::Tuple(count @ ..=TUPLE_PARTS)) => {
                Shape::Tuple((0..count).map(|part| self.inner(Step::Part(part)).shape).collect())
            }
            Some(Found::Tuple(count)) => Shape::Tuple(vec![self.inner(Step::Part(0)).shape; count]),
            Some(Found::Struct(of, _) | Found::Enum(of, _)) if self.outer.contains(&of) => Shape::Any,
            Some(Found::Struct(of, names)) => {
                self.outer.push(of);
                let fields: Vec<Part> = names.iter().map(|name| self.inner(Step::Field(name))).collect();
                self.outer.pop();
                self.struct_of(of, names, &fields)
            }
            Some(Found::Enum(of, names)) => {
                self.outer.push(of);
                let content =
                    |name: &&'static str| ((*name).to_owned(), self.inner(Step::Variant(name)).shape);
                let variants = names.iter().map(content).collect();
                self.outer.pop();
                Shape::Enum(variants)
            }
        };
        Part { shape, field }
    }

    /// Traces the part that `step` leads to from the current part.
    fn inner(&mut self, step: Step) -> Part {
        if self.path.len() >= DEPTH_MAX {
            return Part { shape: Shape::Any, field: String::new() };
        }
        self.path.push(step);
        let part = self.part();
        self.path.pop();
        part
    }

    fn struct_of(&self, of: TypeName, names: &[&'static str], fields: &[Part]) -> Shape {
        let required = self.samples.required(of);
        let shape = |(name, part): (&&'static str, &Part)| {
            let same = fields.iter().filter(|other| other.field == part.field).count();
            let shape = part.shape.clone();
            let shape = if required.contains(name) { Shape::Required(Box::new(shape)) } else { shape };
            let shape = if same == 1 { shape } else { Shape::Aliased(Box::new(shape)) };
            ((*name).to_owned(), shape)
        };
        Shape::Struct(names.iter().zip(fields).map(shape).collect())
    }

    /// Traces the part at the end of the current path. To reach it, the tracer gives sample values to the parts before
    /// it. If such a part refuses its value, this function tries again with the next sample value, until none is left.
    fn look(&mut self) -> Observation {
        loop {
            let mut observation = Observation::default();
            self.samples.has_learned = false;
            let tracer =
                Tracer { path: &self.path, observation: &mut observation, samples: &mut self.samples };
            (self.deserialize)(tracer);
            if !self.samples.has_learned {
                return observation;
            }
        }
    }
}

/// A deserializer that follows a path into a type, and records what the part at its end asks for.
struct Tracer<'a> {
    path: &'a [Step],
    observation: &'a mut Observation,
    samples: &'a mut Samples,
}

impl Tracer<'_> {
    fn record<V>(self, found: Found) -> Result<V, Refusal> {
        if self.path.is_empty() {
            self.observation.found = Some(found);
        }
        Err(Refusal::Other)
    }

    /// Provides a sample value for a part that precedes the traced part.
    fn give<'de, S: DeserializeSeed<'de>>(
        &mut self,
        (of, number): (&'static str, usize),
        seed: S,
    ) -> Result<S::Value, Refusal> {
        self.samples.give(((of, ""), number), seed, 0, DEPTH_MAX)
    }
}

/// Generates the methods for types without parts.
macro_rules! plain {
    ($($method:ident $shape:ident;)*) => {$(
        fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Refusal> {
            self.record(Found::Plain(Shape::$shape))
        }
    )*};
}

impl<'de> Deserializer<'de> for Tracer<'_> {
    type Error = Refusal;

    plain! {
        deserialize_any Any;
        deserialize_ignored_any Any;
        deserialize_bool Bool;
        deserialize_u8 U8;
        deserialize_u16 U16;
        deserialize_u32 U32;
        deserialize_u64 U64;
        deserialize_u128 U128;
        deserialize_i8 I8;
        deserialize_i16 I16;
        deserialize_i32 I32;
        deserialize_i64 I64;
        deserialize_i128 I128;
        deserialize_f32 F32;
        deserialize_f64 F64;
        deserialize_char Char;
        deserialize_str Text;
        deserialize_string Text;
        deserialize_identifier Text;
        deserialize_bytes Bytes;
        deserialize_byte_buf Bytes;
        deserialize_unit Unit;
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        match self.path {
            [Step::Content, path @ ..] => visitor.visit_some(Self { path, ..self }),
            _ => self.record(Found::Optional),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refusal> {
        match self.path {
            [Step::Element, path @ ..] => {
                visitor.visit_seq(Elements::up_to::<V::Value>(0, Self { path, ..self }))
            }
            _ => self.record(Found::List),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Refusal> {
        match self.path {
            [Step::Part(part), path @ ..] => {
                visitor.visit_seq(Elements::up_to::<V::Value>(*part, Self { path, ..self }))
            }
            _ => self.record(Found::Tuple(len)),
        }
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
        match self.path {
            [Step::Element, path @ ..] => {
                visitor.visit_map(Elements::up_to::<V::Value>(0, Self { path, ..self }))
            }
            _ => self.record(Found::Map),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        match self.path {
            [Step::Field(field), path @ ..] => {
                visitor.visit_map(OneField { name: Some(*field), tracer: Some(Self { path, ..self }) })
            }
            [] => {
                self.observation.found = Some(Found::Struct((type_name::<V::Value>(), name), fields));
                // An attempt to decode simple values shows which fields the struct requires.
                let sample = Sample { samples: self.samples, choice: 0, depth_left: DEPTH_MAX };
                sample.deserialize_struct(name, fields, visitor)
            }
            _ => Err(Refusal::Other),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refusal> {
        match self.path {
            [Step::Variant(variant), path @ ..] => {
                visitor.visit_enum(Variant { name: variant, content: Self { path, ..self } })
            }
            _ => self.record(Found::Enum((type_name::<V::Value>(), name), variants)),
        }
    }

    /// Returns false, because states and arguments are stored in a binary format. Some types have another
    /// shape in text formats such as JSON.
    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Provides the elements of a list, a tuple or a map. The last provided element is the one that the tracer enters.
struct Elements<'a> {
    /// The type with these elements.
    of: &'static str,
    next: usize,
    last: usize,
    /// `None` after the tracer has entered its element.
    tracer: Option<Tracer<'a>>,
}

impl<'a> Elements<'a> {
    /// Provides the elements of a `T` up to the index `last`. The tracer enters the element at this index.
    fn up_to<T>(last: usize, tracer: Tracer<'a>) -> Self {
        Self { of: type_name::<T>(), next: 0, last, tracer: Some(tracer) }
    }
}

impl<'de> SeqAccess<'de> for Elements<'_> {
    type Error = Refusal;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Refusal> {
        if self.next < self.last
            && let Some(tracer) = &mut self.tracer
        {
            self.next += 1;
            return tracer.give((self.of, self.next), seed).map(Some);
        }
        match self.tracer.take() {
            Some(tracer) => seed.deserialize(tracer).map(Some),
            None => Ok(None),
        }
    }
}

/// A map has one entry. The tracer records what the value of this entry asks for.
impl<'de> MapAccess<'de> for Elements<'_> {
    type Error = Refusal;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Refusal> {
        match &mut self.tracer {
            Some(tracer) => tracer.give((self.of, 0), seed).map(Some),
            None => Ok(None),
        }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Refusal> {
        seed.deserialize(self.tracer.take().ok_or(Refusal::Other)?)
    }
}

/// The input for a struct: the name of one field, and the tracer that records what this field asks for.
struct OneField<'a> {
    name: Option<&'static str>,
    tracer: Option<Tracer<'a>>,
}

impl<'de> MapAccess<'de> for OneField<'_> {
    type Error = Refusal;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Refusal> {
        let Some(name) = self.name.take() else { return Ok(None) };
        let field = seed.deserialize(text(name))?;
        if let Some(tracer) = &mut self.tracer
            && tracer.path.is_empty()
        {
            // Identifies the field by the enum variant that serde decodes its name to. Aliases give the same variant.
            tracer.observation.field = format!("{:?}", std::mem::discriminant(&field));
        }
        Ok(Some(field))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Refusal> {
        seed.deserialize(self.tracer.take().ok_or(Refusal::Other)?)
    }
}
