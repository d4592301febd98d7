//! Tests of durable actors. The store is in memory, and a test can delay its commits.

mod call_deadlines;
mod closing;
mod collection_names;
mod collections;
mod commits;
mod delivery;
mod endless_migrations;
mod fields;
mod guest_states;
mod initial_entries;
pub(crate) mod ledger;
mod letters;
mod older_forms;
mod outputs;
mod queries;
mod racing;
mod refusals;
mod refused_steps;
mod reminders;
mod rollback;
pub(crate) mod store;
mod stored_state;
mod unreadable;
mod value_versions;
mod versions;
