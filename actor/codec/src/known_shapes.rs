//! Lists the fields of a type, and of the structs inside it that derive `Fields`, with their shapes.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;

use super::shape::Shape;
use super::unknown_fields::{KnownFields, Structs};

/// The fields of `T` with their shapes. If a struct inside `T` is among `structs`, its own fields are listed,
/// too, under names such as `venue.city`. Empty if `T` is not a struct.
pub fn known_shapes<T: DeserializeOwned>(structs: &Structs) -> BTreeMap<String, Shape> {
    inside(KnownFields::of::<T>(), &[], &Shape::of::<T>(), structs)
}

/// The fields of an inner struct, with their shapes. `path` leads from the type `of` to this struct.
fn inside(of: KnownFields, path: &[&str], shape: &Shape, structs: &Structs) -> BTreeMap<String, Shape> {
    let mut found = BTreeMap::new();
    let Some((shapes, known)) = shape.fields().zip(of.at(path, structs)) else { return found };
    for name in known {
        let path: Vec<&str> = path.iter().copied().chain([*name]).collect();
        let shape = shapes.get(*name).cloned().unwrap_or_default();
        found.extend(inside(of, &path, &shape, structs));
        found.insert(path.join("."), shape);
    }
    found
}
