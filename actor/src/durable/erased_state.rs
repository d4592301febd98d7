//! A state and its codec without the Rust type of the actor.
//!
//! **Problem.** The code that loads, saves and migrates a state is large, and hardly depends on the actor's type. If it
//! were generic, the compiler would build it for each type.
//!
//! **Design.** That code knows only [`ErasedCodec`] and [`ErasedState`]. These are two traits, because a visit to the
//! collections uses the codec while it borrows the state.

use gritmesh_runtime::Failure;

use crate::call::codec::{RenamedCollections, UnknownFields};
use crate::durable::contents::Contents;
use crate::durable::state_codec::{CollectionInfo, StateCodec};
use crate::durable::value_codec::ValueCodec;
use crate::durable::version::Version;

/// A function that is called for each collection of a state.
type Visit<'a> = dyn FnMut(CollectionInfo, &mut Contents) -> Result<(), Failure> + 'a;

/// The functions of [`StateCodec`] that neither take nor return a state.
pub(super) trait ErasedCodec {
    fn version(&self) -> Version;
    fn migrates_values(&self) -> bool;
    fn removed(&self) -> &'static [&'static str];
    fn guest_collections(&self) -> &'static [CollectionInfo];
    fn initial_collections(&self, entries_min: u64) -> Vec<CollectionInfo>;
    fn read_back(&self, encoded: &[u8]) -> Result<(), String>;
    fn needs_migration(&self, stored: &[u8]) -> bool;
    fn unknown(&self, stored: &[u8]) -> UnknownFields;
    fn values_of(&self, collection: CollectionInfo, stored: Option<&[u8]>) -> ValueCodec;
    /// Visits the collections of the initial state.
    fn visit_initial(&self, visit: &mut Visit<'_>) -> Result<(), Failure>;
}

impl<A> ErasedCodec for StateCodec<A> {
    fn version(&self) -> Version {
        Self::version(self)
    }

    fn migrates_values(&self) -> bool {
        Self::migrates_values(self)
    }

    fn removed(&self) -> &'static [&'static str] {
        Self::removed(self)
    }

    fn guest_collections(&self) -> &'static [CollectionInfo] {
        self.guest_collections
    }

    fn initial_collections(&self, entries_min: u64) -> Vec<CollectionInfo> {
        Self::initial_collections(self, entries_min)
    }

    fn read_back(&self, encoded: &[u8]) -> Result<(), String> {
        Self::read_back(self, encoded)
    }

    fn needs_migration(&self, stored: &[u8]) -> bool {
        Self::needs_migration(self, stored)
    }

    fn unknown(&self, stored: &[u8]) -> UnknownFields {
        Self::unknown(self, stored)
    }

    fn values_of(&self, collection: CollectionInfo, stored: Option<&[u8]>) -> ValueCodec {
        Self::values_of(self, collection, stored)
    }

    fn visit_initial(&self, visit: &mut Visit<'_>) -> Result<(), Failure> {
        self.visit(&mut self.decode(None)?, visit)
    }
}

/// The functions of [`StateCodec`] that take a state.
pub(super) trait ErasedState {
    fn visit(&mut self, visit: &mut Visit<'_>) -> Result<(), Failure>;
    fn encode(&self, oldest_value: u32) -> Result<Vec<u8>, String>;
}

/// A state with its codec.
pub(super) struct TypedState<'a, A> {
    pub(super) codec: &'a StateCodec<A>,
    pub(super) state: &'a mut A,
}

impl<A> ErasedState for TypedState<'_, A> {
    fn visit(&mut self, visit: &mut Visit<'_>) -> Result<(), Failure> {
        self.codec.visit(self.state, visit)
    }

    fn encode(&self, oldest_value: u32) -> Result<Vec<u8>, String> {
        self.codec.encode(self.state, oldest_value)
    }
}

/// Encodes the plain fields. Fails if one of them holds a collection that a handler has moved there.
pub(super) fn encode_fields(state: &mut dyn ErasedState, oldest_value: u32) -> Result<Vec<u8>, String> {
    let mut renamed = RenamedCollections::default();
    let mut mark = |state: &mut dyn ErasedState, is_saved| {
        let _never_fails = state.visit(&mut |collection, contents| {
            contents.is_saved = is_saved;
            if is_saved {
                renamed.note(collection.names);
            }
            Ok(())
        });
    };
    mark(state, true);
    let encoded = state.encode(oldest_value);
    mark(state, false);
    Ok(renamed.with_former_names(encoded?))
}
