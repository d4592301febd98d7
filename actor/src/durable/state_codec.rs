//! Encodes and decodes the state of a durable actor.

mod collection_info;
mod fields;

use std::collections::BTreeMap;
use std::fmt;

use gritmesh_runtime::{Failure, FailureCode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::activation::panics::catch_panic;
use crate::call::codec::unknown_fields::Structs;
use crate::call::codec::{self, CodecError, Shape, UnknownFields, known_shapes, wrapper};
use crate::durable::contents::{CollectionField, Contents};
use crate::durable::older_form::{self, MigrateBack};
use crate::durable::state_error::StateError;
use crate::durable::stored_state::StoredState;
use crate::durable::value_codec::{MigrateValue, ValueCodec};
use crate::durable::version::{Version, stored_version};

pub(crate) use collection_info::CollectionInfo;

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
    version: Version,
    migrate: Option<Migrate<A>>,
    migrate_back: Option<MigrateBack<A>>,
    /// Returns the function that migrates the values of the named collection.
    migrate_value: Option<fn(&str) -> Option<MigrateValue>>,
    /// All collections of a described type, if its program migrates the values of one of them. Otherwise empty.
    pub(crate) guest_collections: &'static [CollectionInfo],
    shape: fn() -> Shape,
    /// The shapes of the fields of a struct.
    fields: fn(&Structs) -> BTreeMap<String, Shape>,
    /// Whether a step decodes the state that it has encoded.
    reads_back: bool,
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
            version: Version::new(0, 0),
            migrate: None,
            migrate_back: None,
            migrate_value: None,
            guest_collections: &[],
            shape: Shape::of::<A>,
            fields: known_shapes::<A>,
            reads_back: true,
        }
    }

    /// Creates a codec for states that are already encoded, such as the states of described types. This codec knows no
    /// field names, so the actor type itself must preserve unknown fields.
    pub(crate) const fn of_encoded(
        start: fn() -> A,
        encode: fn(&A) -> Result<Vec<u8>, CodecError>,
        decode: fn(&[u8]) -> Result<A, CodecError>,
        collections: fn(&mut A, &mut CollectionVisitor<'_>),
    ) -> Self {
        Self {
            start,
            encode,
            decode,
            collections,
            unknown: |_, _, _| UnknownFields::default(),
            structs: |_| (),
            removed: &[],
            version: Version::new(0, 0),
            migrate: None,
            migrate_back: None,
            migrate_value: None,
            guest_collections: &[],
            shape: Shape::default,
            fields: |_| BTreeMap::new(),
            reads_back: false,
        }
    }

    /// Preserves the unknown fields of the structs that `structs` lists, wherever they are inside the state or
    /// in values of its collections.
    #[must_use]
    pub const fn preserving(self, structs: fn(&mut Structs)) -> Self {
        Self { structs, ..self }
    }

    /// Drops these fields. `collection.field` names a field of the values in a collection, and `venue.city`
    /// names a field of a struct inside the state. Other fields that the type does not have are preserved,
    /// because a newer build may have written them.
    #[must_use]
    pub const fn removing(self, removed: &'static [&'static str]) -> Self {
        Self { removed, ..self }
    }

    /// Declares that the type has fields that are not stored. Their `Default` may be costly, such as that of an HTTP
    /// client, so steps do not check that their state can be decoded.
    #[must_use]
    pub const fn skipping_fields(self) -> Self {
        Self { reads_back: false, ..self }
    }

    /// Writes the version `number` into each state. `readable_from` is the oldest version that can read such a state,
    /// or 0 if no older version can.
    #[must_use]
    pub const fn versioned(self, number: u32, readable_from: u32) -> Self {
        Self { version: Version::new(number, readable_from), ..self }
    }

    /// Migrates states of older versions with `migrate`.
    ///
    /// # Panics
    /// If the type has no version.
    #[must_use]
    pub const fn migrating(self, migrate: Migrate<A>) -> Self {
        assert!(self.version.number > 0, "`migrate` needs a version: write `#[actor(version = 1)]`");
        Self { migrate: Some(migrate), ..self }
    }

    /// Stores each state also in the form of the version `readable_from`. Older versions read only this form.
    ///
    /// # Panics
    /// If the type does not declare `readable_from`, or has no `migrate` function.
    #[must_use]
    pub const fn migrating_back(self, migrate_back: MigrateBack<A>) -> Self {
        assert!(
            self.version.readable_from > 0,
            "`migrate_back` needs the version of its result: write `#[actor(version = 2, readable_from = 1)]`"
        );
        assert!(
            self.migrate.is_some(),
            "`migrate_back` needs `migrate`, which converts the older form again"
        );
        Self { migrate_back: Some(migrate_back), ..self }
    }

    /// Migrates values in collections that older versions wrote. `migration_of` gets the name of a collection.
    ///
    /// # Panics
    /// If the type has no version.
    #[must_use]
    pub const fn migrating_values(self, migration_of: fn(&str) -> Option<MigrateValue>) -> Self {
        assert!(self.version.number > 0, "`#[migrate]` needs a version: write `#[actor(version = 1)]`");
        Self { migrate_value: Some(migration_of), ..self }
    }

    /// The version that is written into each state.
    pub(crate) const fn version(&self) -> Version {
        self.version
    }

    /// Whether values in collections that older versions wrote are migrated.
    pub(crate) const fn migrates_values(&self) -> bool {
        self.migrate_value.is_some() || !self.guest_collections.is_empty()
    }

    /// Whether states of older versions are migrated.
    pub(crate) const fn has_migration(&self) -> bool {
        self.migrate.is_some()
    }

    /// The fields that the type has declared as removed.
    pub(crate) const fn removed(&self) -> &'static [&'static str] {
        self.removed
    }

    /// The fields of a state with their shapes. Also lists, under names such as `venue.city`, the fields of collection
    /// values and of inner structs that preserve unknown fields. If the state is not a struct with named fields, its
    /// own shape is listed under an empty name.
    pub(crate) fn shapes(&self) -> BTreeMap<String, Shape> {
        let structs = Structs::listed_by(self.structs);
        let mut shapes = catch_panic(|| (self.fields)(&structs)).unwrap_or_default();
        let whole = catch_panic(self.shape).unwrap_or_default();
        if !matches!(whole, Shape::Struct(_) | Shape::Any) {
            shapes.insert(String::new(), whole);
        }
        self.collection_fields().iter().for_each(|collection| collection.add_shapes(&structs, &mut shapes));
        shapes
    }

    /// The fields that `migrate_back` writes, with their shapes. `None` if the type has no such function.
    pub(crate) fn older_shapes(&self) -> Option<BTreeMap<String, Shape>> {
        let shapes = self.migrate_back?(None).shapes;
        Some(catch_panic(|| shapes(&Structs::default())).unwrap_or_default())
    }

    /// The names of all collections whose values are migrated from older versions.
    pub(crate) fn migrated_collections(&self) -> Vec<&'static str> {
        let migrates = |field: &CollectionInfo| {
            self.migrate_value.is_some_and(|migration_of| migration_of(field.name()).is_some())
        };
        self.collection_fields().into_iter().filter(migrates).flat_map(|field| field.names).copied().collect()
    }

    /// The collections of a state. Serde does not report which fields they are, so the initial state is visited.
    pub(crate) fn collection_fields(&self) -> Vec<CollectionInfo> {
        self.initial_collections(0)
    }

    /// The collections that have at least `entries_min` entries in the initial state.
    pub(crate) fn initial_collections(&self, entries_min: u64) -> Vec<CollectionInfo> {
        let collections = catch_panic(|| {
            let (mut state, mut found) = ((self.start)(), Vec::new());
            let _never_fails = self.visit(&mut state, &mut |collection, contents| {
                found.extend((contents.len() >= entries_min).then_some(collection));
                Ok(())
            });
            found
        });
        collections.unwrap_or_default()
    }

    /// Encodes the plain fields. `oldest_value` is the oldest version that may have written a value in a
    /// collection.
    pub(crate) fn encode(&self, state: &A, oldest_value: u32) -> Result<Vec<u8>, String> {
        let encoded = catch_panic(|| (self.encode)(state))?.map_err(|error| error.to_string())?;
        let version = Version { oldest_value, ..self.version };
        if self.migrate.is_some() && codec::header(&encoded).is_none() {
            // The version would be lost, so every load would migrate the state again.
            return Err(
                "a state with `migrate` must be a struct for serde: remove `transparent` or `into`".into()
            );
        }
        let Some(migrate_back) = self.migrate_back else { return Ok(version.put(encoded)) };
        let encoded = match catch_panic(|| migrate_back(Some(state)).encoded)? {
            None => encoded,
            Some(older) => {
                // The old build keeps only this form. A collection that it lacks would be filled from `Default` again.
                let names: Vec<_> = self.initial_collections(1).iter().map(|field| field.names).collect();
                let older = codec::with_empty_fields(older.map_err(|error| error.to_string())?, &names);
                let older = Version::new(version.readable_from, 0).put(older);
                older_form::put(&older, &encoded)
                    .ok_or("`migrate_back` must return a struct with named fields")?
            }
        };
        // `readable_from: 0` keeps older versions from reading the new form, even if `migrate_back` returned `None`.
        Ok(Version { readable_from: 0, ..version }.put(encoded))
    }

    /// Decodes the plain fields. Without stored fields, returns the initial state.
    pub(crate) fn decode(&self, stored: Option<&[u8]>) -> Result<A, Failure> {
        let Some(stored) = stored else {
            return catch_panic(self.start).map_err(|panic| mismatch(&panic));
        };
        let (version, fields) = self.version.take_readable(stored);
        self.version.check(version)?;
        match self.decode_fields(version, &fields) {
            // A guest that has changed only collections has stored no fields, and takes its actor for a new one.
            Err(_) if *fields == *wrapper::NO_FIELDS => self.decode(None),
            decoded => decoded,
        }
    }

    /// Checks new plain fields. Serde writes some values that it cannot read, and the actor could never be loaded again.
    pub(crate) fn read_back(&self, encoded: &[u8]) -> Result<(), String> {
        if !self.reads_back {
            return Ok(());
        }
        // `decode` would take an unreadable state without fields for the initial state.
        let (version, fields) = self.version.take_readable(encoded);
        let copy = self.decode_fields(version, &fields).map_err(|it| it.detail)?;
        // If the destructor panics, that of the original may do so during the unwinding, which would abort the process.
        catch_panic(|| drop(copy))
    }

    /// Whether [`Self::decode`] calls `migrate` for these plain fields.
    pub(crate) fn needs_migration(&self, stored: &[u8]) -> bool {
        self.migrates(self.version.take_readable(stored).0).is_some()
    }

    fn migrates(&self, stored: Version) -> Option<Migrate<A>> {
        self.migrate.filter(|_| stored.number < self.version.number)
    }

    /// The plain fields that this build does not know. A migrated state has none.
    pub(crate) fn unknown(&self, stored: &[u8]) -> UnknownFields {
        let (version, fields) = self.version.take_readable(stored);
        if self.migrates(version).is_some() {
            return UnknownFields::default();
        }
        let structs = Structs::listed_by(self.structs);
        catch_panic(|| (self.unknown)(self.unwrapped(&fields), &structs, self.removed)).unwrap_or_default()
    }

    /// The codec for the values of a collection. `stored` are the plain fields of the newest step.
    pub(crate) fn values_of(&self, collection: CollectionInfo, stored: Option<&[u8]>) -> ValueCodec {
        let migrate = self.migrate_value.and_then(|migration_of| migration_of(collection.name()));
        ValueCodec {
            version: self.version.number,
            oldest: migrate.and(stored).map_or(0, stored_version),
            migrate,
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

pub(crate) fn mismatch(reason: &str) -> Failure {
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

/// Visits the collection fields of an actor.
pub struct CollectionVisitor<'a> {
    visit: &'a mut dyn FnMut(CollectionInfo, &mut Contents) -> Result<(), Failure>,
    result: Result<(), Failure>,
}

impl CollectionVisitor<'_> {
    /// Visits a collection. `names` are the names under which its entries may be stored, at least one. A new actor
    /// stores its entries under the first name. For a renamed collection, the first name must be the former name, so
    /// that older builds find the entries.
    pub fn collection<F: CollectionField>(&mut self, names: &'static [&'static str], field: &mut F) {
        if self.result.is_ok() {
            let collection = CollectionInfo { names, has_values: F::HAS_VALUES, shapes: F::shapes };
            self.result = (self.visit)(collection, field.contents());
        }
    }

    /// Visits a collection whose values have no known type.
    pub(crate) fn contents(&mut self, collection: CollectionInfo, contents: &mut Contents) {
        if self.result.is_ok() {
            self.result = (self.visit)(collection, contents);
        }
    }
}

impl fmt::Debug for CollectionVisitor<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CollectionVisitor")
    }
}
