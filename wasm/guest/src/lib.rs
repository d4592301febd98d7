//! The library for actors that run in WebAssembly.
//!
//! **Problem.** The source of an actor should not depend on where the actor runs: in the process of a node,
//! or in a WebAssembly module that a running cluster has received.
//!
//! **Design.** This crate has the interface of the crate `gritmesh`, as far as actors use it. A guest names
//! it `gritmesh` in its manifest, and lists its actor types once:
//!
//! ```text
//! [dependencies]
//! gritmesh = { package = "gritmesh-guest", path = "../gritmesh/wasm/guest" }
//! ```
//!
//! ```text
//! #[actor]
//! #[derive(Default, Serialize, Deserialize)]
//! struct Counter { total: u64 }
//!
//! #[handlers]
//! impl Counter {
//!     fn add(&mut self, n: u64) -> u64 {
//!         self.total += n;
//!         self.total
//!     }
//! }
//!
//! gritmesh::export!(Counter);
//! ```
//!
//! A node calls the module as `docs/abi.md` specifies. Each call decodes the state of the actor, runs one
//! handler, and returns the new state. While a handler waits, the module does not run, and the node resumes
//! it with the answer.
//!
//! Code that must work exactly as in a node, such as that of the collections, is compiled from the files of
//! the crates `gritmesh-actor` and `gritmesh-runtime`.
//!
//! **Deliberately absent.** Threads, clocks, files and sockets, resources of the node's application, and
//! `deactivate`, because a node may drop a module between any two calls.

mod activation;
mod api;
mod call;
mod description;
mod durable;
#[cfg(target_arch = "wasm32")]
mod exports;
mod frames;
mod invocation;
#[cfg(any(test, target_arch = "wasm32"))]
mod log;
mod node;
mod operation;
pub mod prelude;
mod running;
#[cfg(test)]
mod tests;

// The macros generate paths that begin with `::gritmesh`. This line makes them valid in the tests of this
// crate.
#[cfg(test)]
extern crate self as gritmesh;

pub use activation::options::{ActorOptions, KeptHistory};
pub use activation::reminder_info::{MisfirePolicy, ReminderInfo};
pub use api::actor::{Actor, Durable, Handler};
pub use api::call::{Call, CallFuture};
pub use api::collections::{self, Blob, List, MAP_KEY_BYTES_MAX, Map, StateError, Value};
pub use api::context::Context;
#[doc(hidden)]
pub use api::generated as __private;
pub use api::method::Method;
pub use api::objects::{Attachment, AttachmentError, AttachmentReader, AttachmentWriter, Attachments};
pub use api::reference::ActorRef;
pub use api::reminder_error::ReminderError;
pub use api::schedule::Schedule;
pub use api::schema;
pub use call::address::{ActorAddress, AddressError, DEFAULT_TENANT};
pub use call::caller::{Caller, Principal, PrincipalError};
pub use call::codec;
pub use call::codec::unknown_fields::Fields;
pub use call::error::{ActivationError, CallError, NoError};
pub use call::failure::FailureCode;
pub use call::message::{Message, OnError};
pub use call::retry_policy::{Backoff, RetryPolicy};
pub use call::terminal_error::TerminalError;
pub use call::time::{Instant, UnixTime};
pub use durable::state_codec::{CollectionVisitor, Migrate, StateCodec, Storable};
pub use durable::stored_state::StoredState;
pub use durable::value_codec::MigrateValue;
pub use gritmesh_actor_macros::{Fields, actor, handlers};

/// The programming model, under the path that it has in the crate `gritmesh`.
pub mod actor {
    pub use crate::{
        ActivationError, Actor, ActorOptions, ActorRef, Attachment, AttachmentError, AttachmentReader,
        AttachmentWriter, Attachments, Backoff, Blob, Call, CallError, CallFuture, Caller, CollectionVisitor,
        Context, Durable, Handler, KeptHistory, List, MAP_KEY_BYTES_MAX, Map, Message, Method, Migrate,
        MigrateValue, MisfirePolicy, NoError, OnError, Principal, PrincipalError, ReminderError,
        ReminderInfo, RetryPolicy, Schedule, StateCodec, StateError, Storable, StoredState, TerminalError,
        Value, codec, collections, schema,
    };

    #[doc(hidden)]
    pub use crate::__private;
    pub use crate::codec::unknown_fields::Fields;
    pub use gritmesh_actor_macros::{Fields, actor, handlers};
}

/// What the macro [`export!`](crate::export) needs.
#[doc(hidden)]
pub mod __export {
    pub use crate::api::generated::FieldType;
    pub use crate::api::volatile;
    pub use crate::description::Description;
    #[cfg(target_arch = "wasm32")]
    pub use crate::exports::{allocate, describe, handle, handle_answer};
    pub use crate::invocation::Invocation;
    pub use crate::running::{begin, resume};
}

/// Makes a WebAssembly module of actor types. A module contains the macro once, with all of its types.
///
/// ```text
/// gritmesh::export!(Counter, Greeter);
/// ```
///
/// A volatile actor with fields must derive `Serialize` and `Deserialize`, because the node keeps its state
/// between two calls. In a build for another target than WebAssembly, such as that of `cargo test`, the macro
/// only checks the types.
#[macro_export]
macro_rules! export {
    ($($actor:ty),+ $(,)?) => {
        const _: () = {
            fn describe(description: &mut $crate::__export::Description) {
                $(description.add::<$actor>();)+
            }

            fn offer(invocation: &mut $crate::__export::Invocation<'_>) {
                use $crate::__export::volatile::*;
                $(invocation.begin::<$actor>(
                    (&$crate::__export::FieldType::<$actor>::VALUE).volatile_codec(),
                );)+
            }

            // These constants avoid warnings about unused functions on targets other than WebAssembly.
            const _: fn(&mut $crate::__export::Description) = describe;
            const _: fn(&mut $crate::__export::Invocation<'_>) = offer;

            #[cfg(target_arch = "wasm32")]
            #[unsafe(no_mangle)]
            extern "C" fn gm_abi_1() {}

            #[cfg(target_arch = "wasm32")]
            #[unsafe(no_mangle)]
            extern "C" fn gm_alloc(length: usize) -> usize {
                $crate::__export::allocate(length)
            }

            #[cfg(target_arch = "wasm32")]
            #[unsafe(no_mangle)]
            extern "C" fn gm_describe() -> u64 {
                $crate::__export::describe(describe)
            }

            #[cfg(target_arch = "wasm32")]
            #[unsafe(no_mangle)]
            unsafe extern "C" fn gm_handle(address: usize, length: usize) -> u64 {
                // SAFETY: The node passes each address from `gm_alloc` back once.
                unsafe { $crate::__export::handle(address, length, offer) }
            }

            #[cfg(target_arch = "wasm32")]
            #[unsafe(no_mangle)]
            unsafe extern "C" fn gm_resume(address: usize, length: usize) -> u64 {
                // SAFETY: The node passes each address from `gm_alloc` back once.
                unsafe { $crate::__export::handle_answer(address, length) }
            }
        };
    };
}
