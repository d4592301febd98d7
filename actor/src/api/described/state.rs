//! The state that all described types share: plain fields as bytes, and collections.

use crate::api::schema::{Shape, TypeSchema};
use crate::call::codec::wrapper::{self, NO_FIELDS};
use crate::call::codec::{CodecError, UnknownFields};
use crate::durable::contents::Contents;
use crate::durable::state_codec::{CollectionInfo, CollectionVisitor, StateCodec};
use crate::durable::state_error::StateError;
use crate::durable::stored_state::StoredState;

/// The state of an actor of a described type.
pub(crate) struct DescribedState {
    /// The plain fields as a MessagePack map, including those that the type does not know.
    fields: Vec<u8>,
    /// The version that wrote the fields, if the program still has to migrate them.
    pub(super) older_version: Option<u32>,
    /// The collections that handlers have used since the actor was loaded.
    pub(super) collections: Vec<OpenCollection>,
}

/// A collection that a handler has used.
pub(super) struct OpenCollection {
    pub(super) info: CollectionInfo,
    pub(super) contents: Contents,
}

impl Default for DescribedState {
    fn default() -> Self {
        Self::of(NO_FIELDS)
    }
}

impl DescribedState {
    fn of(fields: &[u8]) -> Self {
        Self { fields: fields.to_vec(), older_version: None, collections: Vec::new() }
    }

    /// The plain fields. `None` if the actor has none yet.
    pub(super) fn fields(&self) -> Option<&[u8]> {
        (self.fields != NO_FIELDS).then_some(&self.fields[..])
    }

    /// Replaces the plain fields. Fields that the type does not know are preserved, because a newer build may
    /// have written them. After a migration, only the new fields remain. So they do in a volatile state, which no other
    /// build has written, and whose size nothing else limits.
    pub(super) fn replace_fields(&mut self, fields: Vec<u8>, schema: &TypeSchema) {
        let is_migrated = self.older_version.take().is_some();
        let is_known = |name: &str| {
            // The empty name is that of a wrapper.
            name.is_empty()
                || schema.state.contains_key(name)
                || schema.removed.iter().any(|removed| removed == name)
        };
        // An enum or a map is listed under the empty name. Its keys are variants or data, and may well disappear.
        // An optional struct is listed there too, and has its named fields unless it is `None`, which comes wrapped.
        let is_struct = |whole: &Shape| whole.fields().is_some() && !wrapper::has_prefix(&fields);
        let has_named_fields = !schema.state.is_empty() && schema.state.get("").is_none_or(is_struct);
        self.fields = match is_migrated || !schema.durable || !has_named_fields {
            true => fields,
            false => UnknownFields::other_than(is_known, &self.fields).add_to(fields),
        };
    }
}

/// The codec of a durable described type.
pub(super) fn codec(schema: &TypeSchema, collections: &[CollectionInfo]) -> StateCodec<DescribedState> {
    let is_map = matches!(schema.state.get("").map(Shape::value), Some(Shape::Map(..)));
    let decode = if is_map { decode_map } else { decode };
    let keep_older = if is_map { keep_older_map } else { keep_older };
    let mut codec = StateCodec::of_encoded(DescribedState::default, encode, decode, visit);
    if !schema.migrated_collections.is_empty() {
        codec.guest_collections = collections.to_vec().leak();
    }
    // The state has only the collections that a handler has used, so a step cannot tell which others the type has.
    let is_gone = |name: &&String| schema.state.get(*name).is_none_or(|shape| !shape.value().is_collection());
    let removed: Vec<&'static str> =
        schema.removed.iter().filter(is_gone).map(|name| &*name.clone().leak()).collect();
    let codec = codec.removing(removed.leak()).versioned(schema.version, schema.readable_from);
    if schema.migrates { codec.migrating(keep_older) } else { codec }
}

fn encode(state: &DescribedState) -> Result<Vec<u8>, CodecError> {
    Ok(state.fields.clone())
}

fn decode(fields: &[u8]) -> Result<DescribedState, CodecError> {
    Ok(DescribedState::of(fields))
}

/// Keeps the fields of an older version as they are. The program migrates them when it runs the next handler.
fn keep_older(version: u32, stored: StoredState<'_>) -> Result<DescribedState, StateError> {
    Ok(DescribedState { older_version: Some(version), ..DescribedState::of(stored.0) })
}

/// The stored fields of a state that is a map. A native build stores an emptied map without a wrapper. It must not count
/// as no fields, or the program would return to its `Default`.
fn of_map(fields: &[u8]) -> &[u8] {
    if fields == NO_FIELDS { wrapper::EMPTY_MAP } else { fields }
}

fn decode_map(fields: &[u8]) -> Result<DescribedState, CodecError> {
    decode(of_map(fields))
}

fn keep_older_map(version: u32, stored: StoredState<'_>) -> Result<DescribedState, StateError> {
    keep_older(version, StoredState(of_map(stored.0)))
}

fn visit(state: &mut DescribedState, visitor: &mut CollectionVisitor<'_>) {
    for open in &mut state.collections {
        visitor.contents(open.info, &mut open.contents);
    }
}
