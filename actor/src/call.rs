//! The parts of a call, from its caller to the mailbox of its actor.
//!
//! **Problem.** Typed references, other nodes, HTTP and the outboxes of durable actors all make calls. If
//! each of them built a call from single fields, every new field would need an edit in all of these places.
//!
//! **Design.** An [`Envelope`](envelope::Envelope) is a [`Header`](header::Header) and a payload. The entry
//! point of a call builds the header with one constructor, and the same header arrives in the mailbox. Only
//! the payload changes its type on the way: encoded arguments, typed arguments, or a type-erased
//! [`Payload`](envelope::Payload).
//!
//! ```text
//!   Header + bytes    ─┐
//!                      ├─► Envelope ─► routing reads the header ─► Recipient ─► mailbox
//!   Header + message  ─┘
//! ```
//!
//! **Deliberately absent.** Activations, stores and handlers. This layer does not use the layers above it.

pub(crate) mod caller;
pub(crate) mod chain;
pub(crate) mod envelope;
pub(crate) mod error;
pub(crate) mod header;
pub(crate) mod invocation_source;
pub(crate) mod limits;
pub(crate) mod message;
pub(crate) mod method_info;
pub(crate) mod replay;
pub(crate) mod reply_to;
pub(crate) mod retried_firing;
pub(crate) mod retry_policy;
pub(crate) mod terminal_error;

pub use gritmesh_codec as codec;

// This crate shares some source files with the guest library. These files import the modules below, so both crates must
// define modules with these names.

/// The addresses of actors.
pub(crate) mod address {
    pub use gritmesh_runtime::ActorAddress;
    pub(crate) use gritmesh_runtime::NAME_BYTES_MAX;
}

/// The failures of calls.
pub(crate) mod failure {
    pub(crate) use gritmesh_runtime::{Failure, FailureCode};
}

/// Points in time.
pub(crate) mod time {
    pub(crate) use gritmesh_runtime::UnixTime;
}
