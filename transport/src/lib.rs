//! The peer transport over libp2p.
//!
//! **Problem.** Nodes exchange many small envelopes that need low latency, and large objects that do not. The
//! connections must be encrypted and authenticated, and machines outside of the cluster must not be able to
//! connect. libp2p's request-response protocol opens a stream for each request, so its throughput is a
//! twentieth of that of one long-lived stream.
//!
//! **Design.** Each pair of nodes has one connection (TCP, noise, yamux). It has one long-lived stream for each
//! [traffic class](gritmesh_runtime::TrafficClass) and one for control messages.
//!
//! ```text
//!   send ──► outbox ──► link ──► stream ┐                      ┌ stream ──► link ──► handler
//!            (peer, class)              ├── one connection ────┤
//!            control: admission, keepalive, goodbye            control
//! ```
//!
//! * `outbox`: the queue of one stream. It stores envelopes in their wire format. Senders fill one buffer
//!   while the stream's task writes another one.
//! * `link`: the task of one stream. It passes received envelopes to the handler and writes the outbox. An
//!   answer needs no task switch, because the same task does both.
//! * `admission`: the handshake. If two nodes dial each other at the same time, one of them decides which connection
//!   stays.
//! * `session`: manages one connection and reports its loss, with the envelopes that were not sent.
//! * `keepalive`: detects a peer that no longer answers.
//! * `encryption`: encrypts a connection, and detects a peer with this node's own key.
//! * `eviction_queue`, `permits` and `evicting_transport`: limit unauthenticated connections. A new one
//!   evicts an old one.
//! * `driver`: the task that owns libp2p's swarm and opens and closes connections. `connection` contains its
//!   commands and the connections that it returns.
//! * `dialler`: opens connections on demand with backoff, and connections to seeds.
//!
//! **Deliberately absent.** Discovery, retries of envelopes, and failure detection: this crate only reports
//! which connections ended and why, and the membership decides which nodes are down. Closing idle
//! connections: a ping every few seconds is cheaper than a handshake during a call. Matching answers to
//! requests: this crate does not interpret envelopes.

mod admission;
mod connection;
mod control;
mod dialler;
mod driver;
mod encryption;
mod evicting_transport;
mod eviction_queue;
mod identity;
mod keepalive;
mod link;
mod links;
mod local_node;
mod metrics;
mod options;
mod outbox;
mod peer;
mod peer_table;
mod peers;
mod permits;
mod refusal_log;
mod run_state;
mod session;
mod shared;
mod streams;
#[cfg(test)]
mod tests;
mod timed_close;
mod warning_limiter;

pub use eviction_queue::{EvictionQueue, subnet};
pub use identity::{Identity, IdentityError};
pub use metrics::{Traffic, TransportCounters};
pub use options::{ListenError, Options, listens_on_loopback};
pub use peers::{Peers, bind};
