//! Compares fields with aliases.
//!
//! Shapes do not say to which field an alias belongs. But all names of a field have the same shape and the same parent,
//! and a field with aliases has at least two names. That is often enough to tell what a renaming does to the data.

use std::collections::BTreeMap;

use super::shapes::parent_of;
use crate::call::codec::Shape;

/// The fields of a struct or of a state, by their names and aliases.
type Names = BTreeMap<String, Shape>;

/// Whether the field `former` had a default, and may now be an alias of a field with a new name and without a default.
pub(super) fn is_renamed_without_default(former: &str, old: &Names, new: &Names) -> bool {
    old.get(former).is_some_and(|was| !matches!(was, Shape::Required(_) | Shape::Aliased(_)))
        && new_required_names(former, new, old) > 0
}

/// Counts the required fields of `reader` that may have the name `name`, and whose own names `writer` lacks.
pub(super) fn new_required_names(name: &str, reader: &Names, writer: &Names) -> usize {
    let is_new = |other: &&str| reader[*other].is_required() && !writer.contains_key(*other);
    possible_names(name, reader).into_iter().filter(is_new).count()
}

/// Returns why `reader` cannot read the field `name` from the data of `writer`, although both know one of its names.
pub(super) fn misnamed(name: &str, reader: &Names, writer: &Names) -> Option<String> {
    repeated(name, reader, writer).or_else(|| stored_elsewhere(name, reader, writer))
}

/// Finds fields of `writer` that are one field for `reader`. Serde refuses data with two names of a field. Only the
/// first of these names is reported.
pub(super) fn repeated(name: &str, reader: &Names, writer: &Names) -> Option<String> {
    let names = possible_names(name, reader);
    let is_own_field = |other: &&str| writer.get(*other).is_some_and(|it| !matches!(it, Shape::Aliased(_)));
    let written: Vec<&str> = names.iter().copied().filter(is_own_field).collect();
    let fields_at_most = (names.len() / 2).max(1);
    (written.len() > fields_at_most && written[0] == name)
        .then(|| format!("`{}` are stored apart, but an alias makes one field of two", written.join("`, `")))
}

/// Finds a required field that `writer` knows only by aliases, and stores under a name that `reader` lacks.
fn stored_elsewhere(name: &str, reader: &Names, writer: &Names) -> Option<String> {
    if !reader.get(name)?.is_required() {
        return None;
    }
    let stored: Option<Vec<&str>> = possible_names(name, reader)
        .into_iter()
        .chain([name])
        .filter(|other| writer.contains_key(*other))
        .map(|other| own_name(other, writer).filter(|own| !reader.contains_key(*own)))
        .collect();
    let stored = *stored?.first()?;
    Some(format!("`{name}` has no default, and is stored under the unknown name `{stored}`"))
}

/// Finds a name that `reader` lacks, and under which `writer` may store the field that both know as `name`.
pub(super) fn unknown_stored_name<'a>(name: &str, reader: &Names, writer: &'a Names) -> Option<&'a str> {
    let stored = own_name(name, writer).map_or_else(|| possible_names(name, writer), |own| vec![own]);
    stored.into_iter().find(|stored| !reader.contains_key(*stored))
}

/// Whether `writer` has the field `name` of `reader` under one of its names. False if there are enough names for a
/// second field, because `writer` may then have only that one.
pub(super) fn has_any_name_of(name: &str, reader: &Names, writer: &Names) -> bool {
    let names = possible_names(name, reader);
    names.len() < 4 && names.into_iter().any(|other| writer.contains_key(other))
}

/// The name under which the field with the alias `alias` is written, if the shapes show it. They do for a required
/// field, unless there are enough names for a second field.
fn own_name<'a>(alias: &str, fields: &'a Names) -> Option<&'a str> {
    let names = possible_names(alias, fields);
    let is_one_field = names.len() / 2 == 1;
    names.into_iter().find(|name| is_one_field && fields[*name].is_required())
}

/// All names that may belong to the same field as `name`, including `name`. Empty if the field has no aliases.
fn possible_names<'a>(name: &str, fields: &'a Names) -> Vec<&'a str> {
    let Some(Shape::Aliased(field)) = fields.get(name) else { return Vec::new() };
    // Fields that are too deep to be traced all seem to be aliases of each other.
    if *field.value() == Shape::Any {
        return Vec::new();
    }
    let parent = parent_of(name, fields);
    fields
        .iter()
        .filter(|(_, shape)| matches!(shape, Shape::Aliased(_)) && shape.value() == field.value())
        .map(|(other, _)| other.as_str())
        .filter(|other| parent_of(other, fields) == parent)
        .collect()
}
