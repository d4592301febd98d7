//! Compares the shapes of a type in two builds.

use std::collections::BTreeMap;

use super::aliases::{is_renamed_without_default, misnamed, new_required_names};
use crate::call::codec::Shape;

/// Returns why a type with the shape `is` may fail to read data with the shape `was`. `None` if no reason is found.
pub(super) fn incompatibility(was: &Shape, is: &Shape) -> Option<String> {
    let (was, is) = (was.value(), is.value());
    match (was, is) {
        (Shape::Any, _) | (_, Shape::Any) => None,
        _ if was == is => None,
        (Shape::Collection, other) | (other, Shape::Collection) if other.is_collection() => None,
        (Shape::Entries(old_keys, was), Shape::Entries(new_keys, is)) => {
            if !are_same_keys(old_keys, new_keys) {
                return Some(format!("the keys were {old_keys} and are now {new_keys}"));
            }
            incompatibility(was, is)
        }
        (Shape::Value(was), Shape::Value(is)) | (Shape::Optional(was), Shape::Optional(is)) => {
            incompatibility(was, is)
        }
        (was, Shape::Optional(is)) => incompatibility(was, is),
        (Shape::List(was), Shape::List(is)) | (Shape::Map(was), Shape::Map(is)) => incompatibility(was, is),
        (Shape::Tuple(old), Shape::Tuple(new)) if old.len() == new.len() => {
            old.iter().zip(new).find_map(|(was, is)| incompatibility(was, is))
        }
        (Shape::Struct(old), Shape::Struct(new)) => of_fields(old, new),
        (Shape::Enum(old), Shape::Enum(new)) => old.iter().find_map(|(name, was)| match new.get(name) {
            Some(is) => incompatibility(was, is).map(|reason| format!("in variant `{name}`, {reason}")),
            None => Some(format!("variant `{name}` no longer exists")),
        }),
        (Shape::Char, Shape::Text) | (Shape::F32, Shape::F64) => None,
        // A 128-bit integer is stored as bytes, which are no float.
        (_, Shape::F32 | Shape::F64) if was.bits().is_some_and(|(bits, _)| bits <= 64) => None,
        _ => match (was.bits(), is.bits()) {
            (Some((old, false)), Some((new, true))) if old < new => None,
            (Some((old, old_signed)), Some((new, new_signed))) if old <= new && old_signed == new_signed => {
                None
            }
            _ => Some(format!("{was} became {is}")),
        },
    }
}

fn of_fields(old: &BTreeMap<String, Shape>, new: &BTreeMap<String, Shape>) -> Option<String> {
    let reason = new.iter().find_map(|(name, is)| match old.get(name) {
        Some(was) => incompatibility(was, is).map(|reason| format!("in `{name}`, {reason}")),
        None => {
            is_needed(name, new, old).then(|| format!("`{name}` is missing and has no `#[serde(default)]`"))
        }
    });
    reason.or_else(|| new.keys().find_map(|name| misnamed(name, new, old)))
}

/// Whether a build with the fields `reader` needs the field `name`, which a build with the fields `writer` lacks. It
/// does not if the field has a default, or if the writer stores it under one of its aliases.
pub(super) fn is_needed(
    name: &str,
    reader: &BTreeMap<String, Shape>,
    writer: &BTreeMap<String, Shape>,
) -> bool {
    let Some(field) = reader.get(name).filter(|field| field.is_required()) else { return false };
    if !matches!(field, Shape::Aliased(_)) {
        return true;
    }
    let alias = Shape::Aliased(Box::new(field.value().clone()));
    let written: Vec<Option<&Shape>> = reader
        .iter()
        .filter(|(other, shape)| **shape == alias && parent_of(other, reader) == parent_of(name, reader))
        .map(|(other, _)| writer.get(other))
        .collect();
    // An alias belongs to only one field. If there are too few for all that need one, each of them is reported.
    if written.iter().flatten().count() < new_required_names(name, reader, writer) {
        return true;
    }
    // Shapes do not say to which field an alias belongs. One that is the same in both builds is taken for another
    // field's, unless the writer knows them all: at least one belongs to this field.
    let knows_all = !written.is_empty() && written.iter().all(Option::is_some);
    !knows_all && written.into_iter().flatten().all(|shape| *shape == alias)
}

/// The struct or the collection to which a field belongs: `venue` for `venue.city`.
pub(super) fn parent_of<'a>(field: &'a str, state: &BTreeMap<String, Shape>) -> Option<&'a str> {
    let (parent, _) = field.rsplit_once('.')?;
    state.contains_key(parent).then_some(parent)
}

/// Whether two types encode the keys of a map in the same way. An enum may have more variants at its end. The
/// shapes do not show the order of fields and variants, so a changed order is not noticed.
pub(super) fn are_same_keys(was: &Shape, is: &Shape) -> bool {
    match (was.value(), is.value()) {
        (Shape::Any, _) | (_, Shape::Any) => true,
        (Shape::Optional(was), Shape::Optional(is)) | (Shape::List(was), Shape::List(is)) => {
            are_same_keys(was, is)
        }
        (Shape::Tuple(old), Shape::Tuple(new)) => {
            old.len() == new.len() && old.iter().zip(new).all(|(was, is)| are_same_keys(was, is))
        }
        (Shape::Struct(old), Shape::Struct(new)) => old.len() == new.len() && are_same_parts(old, new),
        (Shape::Enum(old), Shape::Enum(new)) => are_same_parts(old, new),
        (was, is) => was == is,
    }
}

fn are_same_parts(old: &BTreeMap<String, Shape>, new: &BTreeMap<String, Shape>) -> bool {
    old.iter().all(|(name, was)| new.get(name).is_some_and(|is| are_same_keys(was, is)))
}

/// Finds a field that exists in the old shape `was` but not in the new shape `is`. A build with the new shape loses
/// this field when it writes the data again.
pub(super) fn lost_field(was: &Shape, is: &Shape) -> Option<String> {
    // A field with aliases is not reported, because the new shape may have the field under another of its names.
    missing_field(was, is, |field| !matches!(field, Shape::Aliased(_)))
}

/// Finds a lost name of a field with aliases. The shapes do not say whether it is the name that the old build writes.
pub(super) fn lost_alias(was: &Shape, is: &Shape) -> Option<String> {
    missing_field(was, is, |field| matches!(field, Shape::Aliased(_)))
}

/// Finds a field in the new build's data that the old build does not know. A renamed field is reported even if it has
/// an alias, because serde writes the new name.
pub(super) fn ignored_field(new: &Shape, old: &Shape) -> Option<String> {
    missing_field(new, old, |_| true)
}

fn missing_field(was: &Shape, is: &Shape, counts: fn(&Shape) -> bool) -> Option<String> {
    match (was.value(), is.value()) {
        (Shape::Optional(was), is) => missing_field(was, is, counts),
        (was, Shape::Optional(is)) => missing_field(was, is, counts),
        (Shape::List(was), Shape::List(is))
        | (Shape::Map(was), Shape::Map(is))
        | (Shape::Value(was), Shape::Value(is))
        | (Shape::Entries(_, was), Shape::Entries(_, is)) => missing_field(was, is, counts),
        (Shape::Tuple(old), Shape::Tuple(new)) => {
            old.iter().zip(new).find_map(|(was, is)| missing_field(was, is, counts))
        }
        (Shape::Struct(old), Shape::Struct(new)) => old.iter().find_map(|(name, was)| match new.get(name) {
            Some(is) => missing_field(was, is, counts),
            None => counts(was).then(|| name.clone()),
        }),
        (Shape::Enum(old), Shape::Enum(new)) => {
            old.iter().find_map(|(name, was)| missing_field(was, new.get(name)?, counts))
        }
        _ => None,
    }
}

/// Finds a field that has a default in the old shape `was`, but none in the new shape `is`. This is the part `name`
/// itself, or a field inside it. A renamed field is returned under its former name.
pub(super) fn lost_default<'a>(name: &'a str, was: &'a Shape, is: &Shape) -> Option<&'a str> {
    // An entry of a field with aliases may lack `Required`, although the field has no default.
    if is.is_required() && !matches!(was, Shape::Required(_) | Shape::Aliased(_)) {
        return Some(name);
    }
    match (was.value(), is.value()) {
        (Shape::Optional(was), is) => lost_default(name, was, is),
        (was, Shape::Optional(is)) => lost_default(name, was, is),
        (Shape::List(was), Shape::List(is))
        | (Shape::Map(was), Shape::Map(is))
        | (Shape::Value(was), Shape::Value(is))
        | (Shape::Entries(_, was), Shape::Entries(_, is)) => lost_default(name, was, is),
        (Shape::Tuple(old), Shape::Tuple(new)) => {
            old.iter().zip(new).find_map(|(was, is)| lost_default(name, was, is))
        }
        (Shape::Struct(old), Shape::Struct(new)) | (Shape::Enum(old), Shape::Enum(new)) => {
            old.iter().find_map(|(name, was)| {
                if is_renamed_without_default(name, old, new) {
                    return Some(name.as_str());
                }
                lost_default(name, was, new.get(name)?)
            })
        }
        _ => None,
    }
}

/// Describes an integer in the old shape `was` that the new shape `is` reads as a float with too few digits.
pub(super) fn rounded_integer(was: &Shape, is: &Shape) -> Option<String> {
    match (was.value(), is.value()) {
        (Shape::Optional(was), is) => rounded_integer(was, is),
        (was, Shape::Optional(is)) => rounded_integer(was, is),
        (Shape::List(was), Shape::List(is))
        | (Shape::Map(was), Shape::Map(is))
        | (Shape::Value(was), Shape::Value(is))
        | (Shape::Entries(_, was), Shape::Entries(_, is)) => rounded_integer(was, is),
        (Shape::Tuple(old), Shape::Tuple(new)) => {
            old.iter().zip(new).find_map(|(was, is)| rounded_integer(was, is))
        }
        (Shape::Struct(old), Shape::Struct(new)) | (Shape::Enum(old), Shape::Enum(new)) => {
            old.iter().find_map(|(name, was)| {
                rounded_integer(was, new.get(name)?).map(|change| format!("in `{name}`, {change}"))
            })
        }
        (was, is @ (Shape::F32 | Shape::F64)) => {
            let digits = if *is == Shape::F32 { f32::MANTISSA_DIGITS } else { f64::MANTISSA_DIGITS };
            let (bits, _) = was.bits()?;
            (bits > digits).then(|| format!("{was} became {is}, which rounds values beyond 2^{digits}"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields<const N: usize>(fields: [(&str, Shape); N]) -> Shape {
        Shape::Struct(fields.map(|(name, shape)| (name.to_owned(), shape)).into())
    }

    fn variants<const N: usize>(variants: [(&str, Shape); N]) -> Shape {
        Shape::Enum(variants.map(|(name, shape)| (name.to_owned(), shape)).into())
    }

    #[test]
    fn a_new_field_of_a_struct_needs_a_default() {
        let old = fields([("street", Shape::Text)]);
        let new = |city| fields([("street", Shape::Text), ("city", city)]);
        assert_eq!(incompatibility(&old, &new(Shape::Text)), None);
        let reason = "`city` is missing and has no `#[serde(default)]`";
        let required = new(Shape::Required(Box::new(Shape::Text)));
        assert_eq!(incompatibility(&old, &required).as_deref(), Some(reason));
        assert_eq!(incompatibility(&required, &required), None);
        assert_eq!(incompatibility(&required, &old), None);
    }

    #[test]
    fn variants_are_compared_with_their_content() {
        let old = variants([("Card", Shape::U64), ("Cash", Shape::Unit)]);
        let new = |card| variants([("Card", card), ("Cash", Shape::Unit), ("Bill", Shape::Unit)]);
        assert_eq!(incompatibility(&old, &new(Shape::U64)), None);
        let reason = "in variant `Card`, u64 became a string";
        assert_eq!(incompatibility(&old, &new(Shape::Text)).as_deref(), Some(reason));
        let reason = "variant `Bill` no longer exists";
        assert_eq!(incompatibility(&new(Shape::U64), &old).as_deref(), Some(reason));
    }
}
