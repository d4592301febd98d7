//! Described types: actor types that are defined at run time by data and a program, such as sandboxed actor types.
//!
//! **Problem.** A module that arrives while a node runs brings types that were unknown when the node was
//! compiled. But the cluster must store, log, migrate and call their actors like all others.
//!
//! **Design.** A [`TypeDescription`](crate::TypeDescription) says what `#[actor]` says about a Rust type. All
//! described types share one state type: their plain fields as bytes, and the collections that a handler has
//! opened. So they have the same turns, steps, queries and rollbacks as Rust types. A
//! [`GuestProgram`](crate::GuestProgram) runs the handlers. One value, the [`GuestAccess`](crate::GuestAccess),
//! provides everything that a handler can do. The program owns this value until the handler ends or waits. So the
//! program can compute on a thread of its own, and a handler that waits needs no thread.
//!
//! **Deliberately absent.** What the program is: a WebAssembly module, a script, or a test.

pub(crate) mod access;
mod actor_type;
mod call_operation;
mod definition;
pub(crate) mod description;
mod invocation;
mod job;
mod operations;
pub(crate) mod program;
pub(crate) mod request;
mod run;
pub(crate) mod state;
mod uploads;
