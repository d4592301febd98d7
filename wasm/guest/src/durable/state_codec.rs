//! Encodes and decodes the state of an actor.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::call::codec::unknown_fields::Structs;
use crate::call::codec::{self, CodecError, RenamedCollections, Shape, UnknownFields, known_shapes};
use crate::call::failure::{Failure, FailureCode};
use crate::durable::contents::{CollectionField, Contents};
use crate::durable::older_form::OlderForm;
use crate::durable::state_error::StateError;
use crate::durable::stored_state::{StoredState, conflicting_entries, have_same_keys};
use crate::durable::value_codec::{MigrateValue, ValueCodec};

/// How the state of an actor is stored: the plain fields as one value, and only the changes of collections.
/// `#[actor]` generates this value.
pub struct StateCodec<A> {
    start: fn() -> A,
    encode: fn(&A) -> Result<Vec<u8>, CodecError>,
    decode: fn(&[u8]) -> Result<A, CodecError>,
    collections: fn(&mut A, &mut CollectionVisitor<'_>),
    unknown: fn(&[u8], &Structs, &[&str]) -> UnknownFields,
    structs: fn(&mut Structs),
    removed: &'static [&'static str],
    version: u32,
    readable_from: u32,
    migrate: Option<Migrate<A>>,
    /// Returns the migration for the values of a collection, given the collection's name.
    migrate_value: Option<fn(&str) -> Option<MigrateValue>>,
    shape: fn() -> Shape,
    /// The shapes of the fields of a struct.
    fields: fn(&Structs) -> BTreeMap<String, Shape>,
}

/// A function that converts a state of an older version of the type. The first argument is that version.
pub type Migrate<A> = fn(u32, StoredState<'_>) -> Result<A, StateError>;

/// A type that can be a durable state: serde encodes and decodes it, and `Default` is the initial state.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be stored",
    label = "this is durable, but does not derive all of `Default`, `Serialize` and `Deserialize`",
    note = "put `#[derive(Default, serde::Serialize, serde::Deserialize)]` on `{Self}`, or make it \
            `#[actor(volatile)]`"
)]
pub trait Storable: Default + Serialize + DeserializeOwned {}

#[diagnostic::do_not_recommend]
impl<A: Default + Serialize + DeserializeOwned> Storable for A {}

impl<A> StateCodec<A> {
    /// Creates a codec that stores the type with serde. `collections` passes each collection field to
    /// [`CollectionVisitor::collection`].
    pub const fn of(collections: fn(&mut A, &mut CollectionVisitor<'_>)) -> Self
    where
        A: Storable,
    {
        Self {
            start: A::default,
            encode: codec::encode,
            decode: codec::decode_stored,
            collections,
            unknown: UnknownFields::of::<A>,
            structs: |_| (),
            removed: &[],
            version: 0,
            readable_from: 0,
            migrate: None,
            migrate_value: None,
            shape: Shape::of::<A>,
            fields: known_shapes::<A>,
        }
    }

    /// Preserves the unknown fields of the structs that `structs` lists, wherever they are inside the state
    /// or in values of its collections.
    #[must_use]
    pub const fn preserving(self, structs: fn(&mut Structs)) -> Self {
        Self { structs, ..self }
    }

    /// Drops the fields `removed` from stored states. `collection.field` names a field of the values in a collection,
    /// and `venue.city` names a field of a struct inside the state.
    #[must_use]
    pub const fn removing(self, removed: &'static [&'static str]) -> Self {
        Self { removed, ..self }
    }

    /// Changes nothing in a guest, which builds its skipped fields for each handler anyway.
    #[must_use]
    pub const fn skipping_fields(self) -> Self {
        self
    }

    /// Writes this version into each state. Versions older than `readable_from` cannot read such a state. If
    /// `readable_from` is 0, no older version can.
    #[must_use]
    pub const fn versioned(self, number: u32, readable_from: u32) -> Self {
        Self { version: number, readable_from, ..self }
    }

    /// Migrates states of older versions with `migrate`.
    ///
    /// # Panics
    /// If the type has no version.
    #[must_use]
    pub const fn migrating(self, migrate: Migrate<A>) -> Self {
        assert!(self.version > 0, "`migrate` needs a version: write `#[actor(version = 1)]`");
        Self { migrate: Some(migrate), ..self }
    }

    /// Refuses a type with `migrate_back`.
    ///
    /// # Panics
    /// Always. The codec of a type is a constant, so the compiler reports the panic.
    #[must_use]
    pub const fn migrating_back(self, _migrate_back: fn(Option<&A>) -> OlderForm) -> Self {
        panic!(
            "a guest cannot have `migrate_back`: keep the old fields beside the new ones, and declare `readable_from`"
        )
    }

    /// Migrates values in collections that older versions wrote, when a handler reads them. `migration_of`
    /// gets the name of a collection.
    ///
    /// # Panics
    /// If the type has no version.
    #[must_use]
    pub const fn migrating_values(self, migration_of: fn(&str) -> Option<MigrateValue>) -> Self {
        assert!(self.version > 0, "`#[migrate]` needs a version: write `#[actor(version = 1)]`");
        Self { migrate_value: Some(migration_of), ..self }
    }

    /// The version that is written into each state, and the oldest version that can read it.
    pub(crate) const fn version(&self) -> (u32, u32) {
        (self.version, self.readable_from)
    }

    /// Whether states of older versions are migrated.
    pub(crate) const fn has_migration(&self) -> bool {
        self.migrate.is_some()
    }

    /// Whether a state written by `version` must be migrated. `version` is not newer than the type's version.
    pub(crate) const fn migrates(&self, version: u32) -> bool {
        self.migrate.is_some() && version < self.version
    }

    /// The names of all collections whose values are migrated from older versions.
    pub(crate) fn migrated_collections(&self) -> Vec<&'static str> {
        let mut names = Vec::new();
        if let Some(migration_of) = self.migrate_value {
            let _never_fails = self.visit(&mut (self.start)(), &mut |collection, _| {
                if migration_of(collection.names[0]).is_some() {
                    names.extend_from_slice(collection.names);
                }
                Ok(())
            });
        }
        names
    }

    /// Whether the state is a struct with named fields.
    pub(crate) fn is_struct(&self) -> bool {
        matches!((self.shape)(), Shape::Struct(_))
    }

    /// Whether a stored state that looks like a wrapper is a map of this type, as a native build stores it.
    pub(crate) fn is_own_map(&self, stored: &[u8]) -> bool {
        codec::wrapper::is_own_map(stored, self.decode, self.encode)
    }

    /// The fields that the type has declared as removed.
    pub(crate) const fn removed(&self) -> &'static [&'static str] {
        self.removed
    }

    /// The fields of a state with their shapes, as the schema of a native type lists them.
    pub(crate) fn shapes(&self) -> BTreeMap<String, Shape> {
        let structs = Structs::listed_by(self.structs);
        let mut shapes = (self.fields)(&structs);
        let whole = (self.shape)();
        if !matches!(whole, Shape::Struct(_) | Shape::Any) {
            shapes.insert(String::new(), whole);
        }
        let (mut state, mut collections) = ((self.start)(), Vec::new());
        let _never_fails = self.visit(&mut state, &mut |collection, _| {
            collections.push(collection);
            Ok(())
        });
        collections.iter().for_each(|collection| collection.add_shapes(&structs, &mut shapes));
        shapes
    }

    /// Decodes the plain fields, and attaches the collections to the store. Without stored fields, returns
    /// the initial state. `version` is the version that has written the fields.
    pub(crate) fn load(&self, stored: Option<&[u8]>, version: u32, is_query: bool) -> Result<A, Failure> {
        let mut state = match (stored, self.migrate) {
            (None, _) => (self.start)(),
            (Some(stored), Some(migrate)) if version < self.version => {
                let migrated = migrate(version, StoredState(stored));
                migrated.map_err(|reason| {
                    mismatch(&format!("the state cannot be migrated from version {version}: {reason}"))
                })?
            }
            (Some(stored), _) => (self.decode)(stored).map_err(|reason| mismatch(&reason.to_string()))?,
        };
        if let Some(stored) = stored {
            self.check_entries(&mut state, stored, self.migrates(version))?;
        }
        self.visit(&mut state, &mut |collection, contents| {
            contents.attach(collection.names, self.values_of(collection), is_query)
        })?;
        Ok(state)
    }

    /// Removes the entries of `Default` from the collections that the stored actor already has. A migration leaves
    /// collections at their `Default`, which would fill a collection again that the actor has emptied.
    /// Refuses other entries of a migration if they conflict with stored ones, because attaching would drop them.
    fn check_entries(&self, state: &mut A, stored: &[u8], is_migrated: bool) -> Result<(), Failure> {
        self.visit(state, &mut |collection, contents| {
            if contents.len() == 0 {
                return Ok(());
            }
            let names = collection.names;
            let (entries, mut initial) =
                (contents.range(&[], None, usize::MAX).unwrap_or_default(), Vec::new());
            self.visit(&mut (self.start)(), &mut |other, contents| {
                if other.names == names {
                    initial = contents.range(&[], None, usize::MAX).unwrap_or_default();
                }
                Ok(())
            })?;
            let is_filled = is_migrated && !have_same_keys(&entries, &initial);
            if entries == initial && codec::has_empty_field(stored, names) {
                *contents = Contents::default();
            } else if is_filled && contents.conflicts(names, &self.values_of(collection))? {
                return Err(mismatch(&conflicting_entries(names[0])));
            }
            Ok(())
        })
    }

    /// Encodes the initial values of the plain fields. The node need not store fields that still have these values.
    /// Returns `None` if a collection has initial entries. The fields must then always be stored: otherwise the actor
    /// would look new at its next load, and a collection that became empty would get its initial entries again.
    pub(crate) fn initial(&self) -> Result<Option<Vec<u8>>, Failure> {
        let (mut state, mut has_entries, mut renamed) =
            ((self.start)(), false, RenamedCollections::default());
        self.visit(&mut state, &mut |collection, contents| {
            has_entries |= contents.len() > 0;
            renamed.note(collection.names);
            Ok(())
        })?;
        if has_entries {
            return Ok(None);
        }
        let encoded = (self.encode)(&state).map_err(|reason| mismatch(&reason.to_string()))?;
        Ok(Some(renamed.with_former_names(encoded)))
    }

    /// Stores collections that a handler has replaced, and encodes the plain fields. `stored` holds the plain fields
    /// from before the handler ran. Unknown fields of the structs nested in them are preserved.
    pub(crate) fn save(&self, state: &mut A, stored: Option<&[u8]>) -> Result<Vec<u8>, Failure> {
        let mut moved = Vec::new();
        self.visit(state, &mut |collection, contents| {
            moved.push(contents.moved(collection.names)?);
            Ok(())
        })?;
        let mut moved = moved.into_iter();
        self.visit(state, &mut |collection, contents| {
            contents.store(collection.names, &|| self.values_of(collection), moved.next().flatten())
        })?;
        let mut renamed = RenamedCollections::default();
        let mut mark = |state: &mut A, is_saved| {
            self.visit(state, &mut |collection, contents| {
                contents.is_saved = is_saved;
                if is_saved {
                    renamed.note(collection.names);
                }
                Ok(())
            })
        };
        mark(state, true)?;
        let encoded = (self.encode)(state);
        mark(state, false)?;
        let encoded = encoded.map_err(|reason| mismatch(&reason.to_string()))?;
        let encoded = renamed.with_former_names(encoded);
        // Serde writes some values that it cannot read, and the actor could never be loaded again.
        if stored != Some(&encoded[..]) {
            (self.decode)(&encoded).map_err(|reason| mismatch(&reason.to_string()))?;
        }
        let structs = Structs::listed_by(self.structs);
        // The node preserves unknown top-level fields, so this code handles only those of nested structs.
        Ok(match stored.filter(|stored| !structs.is_empty() && **stored != encoded[..]) {
            Some(stored) => (self.unknown)(stored, &structs, self.removed).add_to(encoded),
            None => encoded,
        })
    }

    /// The codec for the values of a collection.
    fn values_of(&self, collection: CollectionInfo) -> ValueCodec {
        ValueCodec {
            version: self.version,
            oldest: 0,
            migrate: self.migrate_value.and_then(|migration_of| migration_of(collection.names[0])),
            removed: collection.fields_among(self.removed),
            structs: Some(self.structs),
        }
    }

    /// Visits the collections of a state, up to the first failure.
    pub(crate) fn visit(
        &self,
        state: &mut A,
        visit: &mut dyn FnMut(CollectionInfo, &mut Contents) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut visitor = CollectionVisitor { visit, result: Ok(()) };
        (self.collections)(state, &mut visitor);
        visitor.result
    }
}

fn mismatch(reason: &str) -> Failure {
    Failure::new(FailureCode::UnfitState, format!("the actor's state does not fit its type: {reason}"))
}

impl<A> Clone for StateCodec<A> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<A> Copy for StateCodec<A> {}

impl<A> fmt::Debug for StateCodec<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StateCodec")
    }
}

/// A collection field of an actor type.
#[derive(Clone, Copy)]
pub(crate) struct CollectionInfo {
    /// The names under which the entries may be stored.
    names: &'static [&'static str],
    /// The shape of the collection, and the shapes of the fields of its values.
    shapes: fn(&Structs) -> (Shape, BTreeMap<String, Shape>),
}

impl CollectionInfo {
    /// Selects the paths that begin with this collection's name, and strips it: `seats.price` gives `price`.
    fn fields_among(self, fields: &[&'static str]) -> Vec<&'static str> {
        let of_collection = |field: &&'static str| {
            self.names.iter().find_map(|name| field.strip_prefix(name)?.strip_prefix('.'))
        };
        fields.iter().filter_map(of_collection).collect()
    }

    /// Adds the shape of the collection, and those of the fields of its values.
    fn add_shapes(self, structs: &Structs, shapes: &mut BTreeMap<String, Shape>) {
        let (shape, values) = (self.shapes)(structs);
        for name in self.names {
            shapes.extend(values.iter().map(|(field, shape)| (format!("{name}.{field}"), shape.clone())));
            shapes.insert((*name).to_owned(), shape.clone());
        }
    }
}

/// Visits the collection fields of an actor.
pub struct CollectionVisitor<'a> {
    visit: &'a mut dyn FnMut(CollectionInfo, &mut Contents) -> Result<(), Failure>,
    result: Result<(), Failure>,
}

impl CollectionVisitor<'_> {
    /// Visits a collection. `names` are the names under which its entries may be stored, at least one. A new actor
    /// stores its entries under the first name. If the collection was renamed, its former name must come first, because
    /// other builds know only that name.
    pub fn collection<F: CollectionField>(&mut self, names: &'static [&'static str], field: &mut F) {
        if self.result.is_ok() {
            self.result = (self.visit)(CollectionInfo { names, shapes: F::shapes }, field.contents());
        }
    }
}

impl fmt::Debug for CollectionVisitor<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CollectionVisitor")
    }
}
