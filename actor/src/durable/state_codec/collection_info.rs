//! What the codec of a state knows about a collection.

use std::collections::BTreeMap;

use crate::activation::panics::catch_panic;
use crate::call::codec::Shape;
use crate::call::codec::unknown_fields::Structs;

/// A collection field of an actor type.
#[derive(Clone, Copy)]
pub(crate) struct CollectionInfo {
    /// The names under which the entries may be stored.
    pub(crate) names: &'static [&'static str],
    /// Whether each entry is one encoded value.
    pub(crate) has_values: bool,
    /// The shape of the collection, and the shapes of the fields of its values.
    pub(super) shapes: fn(&Structs) -> (Shape, BTreeMap<String, Shape>),
}

impl CollectionInfo {
    /// A collection whose values have no known type.
    pub(crate) const fn untyped(names: &'static [&'static str], has_values: bool) -> Self {
        Self { names, has_values, shapes: |_| (Shape::Collection, BTreeMap::new()) }
    }

    /// The name under which the entries of a new actor are stored.
    pub(crate) const fn name(self) -> &'static str {
        self.names[0]
    }

    /// Selects the `fields` that belong to this collection's values, without the prefix: `seats.price` gives `price`.
    pub(super) fn fields_among(self, fields: &[&'static str]) -> Vec<&'static str> {
        let of_collection = |field: &&'static str| {
            self.names.iter().find_map(|name| field.strip_prefix(name)?.strip_prefix('.'))
        };
        fields.iter().filter_map(of_collection).collect()
    }

    /// Adds the shape of the collection, and those of the fields of its values.
    pub(super) fn add_shapes(self, structs: &Structs, shapes: &mut BTreeMap<String, Shape>) {
        let (shape, values) =
            catch_panic(|| (self.shapes)(structs)).unwrap_or_else(|_| (Shape::Collection, BTreeMap::new()));
        for name in self.names {
            shapes.extend(values.iter().map(|(field, shape)| (format!("{name}.{field}"), shape.clone())));
            shapes.insert((*name).to_owned(), shape.clone());
        }
    }
}
