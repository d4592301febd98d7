//! The HTTP API of a node: calls as JSON, the state of the cluster, health and metrics.
//!
//! Any node accepts requests for any actor. Every error is a problem document (RFC 9457) with a stable
//! `code`; `docs/errors.md` lists the codes. The API limits connections, concurrent requests, and the size,
//! number and arrival time of request bodies (`bodies`). `/livez`, `/readyz` and `/metrics` are exempt from
//! the limit on concurrent requests, so that a busy node does not look dead. Calls and messages cannot use
//! the whole limit, so that a busy node still answers administrative requests. The API refuses requests from
//! foreign web pages (`origin`).
//!
//! **Deliberately absent.** TLS and user accounts, because a proxy in front of the node can provide them.

#[expect(unused_qualifications, reason = "the macro that describes routes writes them")]
mod actor;
mod api;
mod authorization;
mod bodies;
mod body_stream;
mod build_call;
mod bundle_source;
#[expect(unused_qualifications, reason = "the macro that describes routes writes them")]
mod call;
mod clock_range;
mod closing;
#[expect(unused_qualifications, reason = "the macro that describes routes writes them")]
mod cluster;
mod connection;
mod content;
mod declared_inputs;
mod delayed_messages;
mod deployments;
#[expect(unused_qualifications, reason = "the macro that describes routes writes them")]
mod disk;
mod duplicates;
mod framing;
mod guard;
mod health;
mod idle_connections;
#[expect(unused_qualifications, reason = "the macro that describes routes writes them")]
mod letters;
mod metrics;
mod named_arguments;
#[expect(unused_qualifications, reason = "the macro that describes routes writes them")]
mod node;
mod object_paths;
mod objects;
mod origin;
mod parameters;
mod pieces;
mod principal;
mod problem;
mod process;
mod refs;
mod refused_connections;
mod reminders;
mod request;
mod requested_range;
mod router;
mod server;
mod state;
#[expect(unused_qualifications, reason = "the macro that describes routes writes them")]
mod stored;
#[expect(unused_qualifications, reason = "the macro that describes routes writes them")]
mod stuck;
mod token;
mod type_pauses;
mod write_observer;

pub(crate) use bodies::BODY_BYTES_MAX;
pub(crate) use origin::Hosts;
pub(crate) use server::{Server, serve};
pub(crate) use state::HttpOptions;
pub(crate) use token::Token;

#[cfg(test)]
mod tests;
