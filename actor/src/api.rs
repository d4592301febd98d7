//! The interface for applications: actors, their handlers, references and calls, collections and reminders.
//!
//! **Problem.** The author of an application writes a struct and its methods, and should not need to know
//! mailboxes, turns and steps.
//!
//! **Design.** This layer knows the types: [`Actor`](actor::Actor), [`Handler`](actor::Handler) and the
//! arguments of each method. The layers below do not know these types, and treat the state as an opaque
//! value. A call that finds its actor idle runs the handler at once, on the caller's stack.
//!
//! The compiler builds a generic function again for each actor type or method of an application. So the generic
//! functions of this layer are short, and functions without type parameters do the rest.
//!
//! **Deliberately absent.** Mailboxes, commits and deadlines: `activation` and `durable` implement them.

pub(crate) mod actor;
mod actor_type;
pub(crate) mod attachments;
pub(crate) mod call;
pub mod collections;
mod commit_wait;
pub(crate) mod context;
pub(crate) mod described;
pub(crate) mod environment;
pub(crate) mod failed_message;
pub mod generated;
mod look_up;
pub(crate) mod method;
pub(crate) mod reference;
pub(crate) mod registry;
pub(crate) mod reminder;
pub(crate) mod reminder_error;
pub(crate) mod schedule;
pub mod schema;
pub mod testing;
mod typed_call;
mod typed_method;
