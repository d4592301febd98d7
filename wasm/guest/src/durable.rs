//! The state of an actor: how it is encoded, and its collections in the store of the node.
//!
//! The rules are the same as for native actors, so that an actor can move between a native build and a
//! WebAssembly build.

pub(crate) mod contents;
pub(crate) mod large_blob;
pub(crate) mod older_form;
pub(crate) mod state_codec;
#[path = "../../../actor/src/durable/state_error.rs"]
pub(crate) mod state_error;
#[path = "../../../actor/src/durable/stored_state.rs"]
pub(crate) mod stored_state;
#[path = "../../../actor/src/durable/value_codec.rs"]
pub(crate) mod value_codec;
