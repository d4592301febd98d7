//! Durable actors: each call or message is one turn, and each turn that changes something is one step in the
//! store.
//!
//! **Problem.** The next call should run before the previous step is committed, but no effect of a step may
//! be visible while the step can still be refused.
//!
//! **Design.** While a handler runs, its changes, messages and reminders are collected. They go to the
//! [`Persistence`](crate::Persistence) as one step. Every visible effect waits for the commit:
//!
//! ```text
//!   deduplicate ──► new ──► handler ──► Ok: changes of state and collections ──► commit(step)
//!       │                      │                                                    │ the next message
//!       │ duplicate            └─► Err: state rolled back ──► commit(step or none)  ▼ starts at once
//!       ▼                                                                       committed?
//!    commit(none) ───────────────────────────────────────────────────────────►  the answer is sent
//! ```
//!
//! While a handler waits, queries run on the state after the newest step, which lacks the handler's changes.
//! Steps follow each other without waiting for their commits. If a step is refused, it is rolled back
//! together with all later steps, and the activation closes.
//!
//! **Deliberately absent.** The storage and replication of steps, and the types of the application. This
//! layer gets each handler as a closure.

pub(crate) mod at_most_once;
pub(crate) mod attachments;
pub(crate) mod contents;
mod deadline_task;
mod erased_state;
mod first_failure;
pub(crate) mod invocation;
pub(crate) mod large_blob;
pub(crate) mod migration;
mod migration_budget;
pub(crate) mod migration_trials;
pub(crate) mod older_form;
mod pages;
pub(crate) mod pending_reply;
mod recent_refusals;
mod responder;
pub(crate) mod retry_apart;
pub(crate) mod state;
pub(crate) mod state_codec;
pub(crate) mod state_error;
pub(crate) mod stored_state;
pub(crate) mod turn;
pub(crate) mod turn_context;
pub(crate) mod turn_outcome;
mod turn_without_handler;
pub(crate) mod unhandled;
pub(crate) mod value_codec;
pub(crate) mod version;
