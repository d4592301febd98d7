//! The interface between Gritmesh and the outside world.
//!
//! **Problem.** If a distributed protocol reads a clock, draws a random number or opens a socket by itself,
//! no run can be repeated. A failure that was seen once cannot be reproduced.
//!
//! **Design.** Everything that differs between two runs enters through the few types of this crate: time
//! ([`Instant`], [`Clock`]), randomness ([`Seed`], [`Rng`]), peers ([`Network`]), storage ([`Disk`]) and the
//! execution of handlers ([`Spawn`]). A node gets all of them at its start, in one [`Environment`]. The
//! simulator provides virtual implementations, and [`tokio`] the real ones.
//!
//! ```text
//!            Environment                          Environment
//!   tokio: clock, timers, tasks          sim: virtual time, seeded executor
//!   transport: libp2p streams            sim: lossy links, partitions
//!            │                                    │
//!            └──────────► the same node ◄─────────┘
//! ```
//!
//! **Deliberately absent.** Protocols, global state, and a default environment: code that forgets to provide
//! a clock must not compile. This crate depends on no other crate of Gritmesh.

pub mod admission;
pub mod frame;
pub mod sync;
#[cfg(not(target_family = "wasm"))]
pub mod tokio;

mod address;
mod disk;
mod environment;
mod failure;
mod identity;
mod limits;
mod network;
mod panic_message;
mod seed;
mod time;
mod timers;
mod unprintable;

pub use address::{ActorAddress, AddressError, DEFAULT_TENANT, NAME_BYTES_MAX, ShardId, Token};
#[doc(hidden)]
pub use disk::conformance as disk_conformance;
pub use disk::{
    AccessPattern, Batch, Change, Disk, DiskError, DiskSpace, KeyValue, OnPersisted, Reads, Snapshot, Table,
    TableDefinition,
};
pub use environment::{BoxFuture, Clock, Environment, Spawn};
pub use failure::{Failure, FailureCode};
pub use identity::{
    ClusterId, Epoch, Incarnation, NodeId, NodeInfo, ParseIdError, TypesDigest, WIRE_VERSION,
    WIRE_VERSION_MIN,
};
pub use limits::{Limit, LimitSet, NamedLimit};
pub use network::{
    DialError, LossReason, Network, NetworkEvent, NetworkHandler, SendError, Tag, TrafficClass,
};
pub use panic_message::panic_message;
pub use seed::{Rng, Seed};
pub use time::{Instant, UnixTime};
pub use timers::{TimerKey, Timers};
pub use unprintable::is_unprintable;
