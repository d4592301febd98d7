//! The interface for applications: actors, their handlers, references and calls, collections and reminders.
//! Native actors have the same interface.

#[path = "../../../actor/src/api/actor.rs"]
pub(crate) mod actor;
pub(crate) mod call;
pub mod collections;
pub(crate) mod context;
#[path = "../../../actor/src/api/generated.rs"]
pub mod generated;
mod look_up;
pub(crate) mod method;
pub(crate) mod objects;
pub(crate) mod reference;
pub(crate) mod reminder;
#[path = "../../../actor/src/api/reminder_error.rs"]
pub(crate) mod reminder_error;
#[path = "../../../actor/src/api/schedule.rs"]
pub(crate) mod schedule;
pub mod schema;
mod typed_method;
pub mod volatile;
