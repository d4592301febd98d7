//! Cluster membership: members, views, founding and joining, built on foca.
//!
//! **Problem.** Identical nodes must agree on the members without an orchestrator. All nodes must learn of a
//! dead node within two seconds, a stalled node must not declare others dead, and two halves of a partition
//! must find each other again. The traffic of each node must not grow with the number of nodes.
//!
//! **Design.** [`Membership`] is a synchronous machine around foca, a SWIM library without I/O and clocks.
//! The caller passes in events, the time and randomness, and receives a list of effects.
//!
//! ```text
//!  Tick, Connected, Received, Lost,    ┌────────────┐   Send, Dial, AddPeer, RemovePeer
//!  DialFailed, OwnAddress, Refused ──► │ Membership │ ──► SetHello, PersistCluster, Founded
//!  ClusterPersisted, SetWeight,        │  ┌──────┐  │   Joined, ViewChanged, Notify
//!  Broadcast, Leave                    │  │ foca │  │   Broadcast, Fatal, Left
//!                                      └──┴──────┴──┘   view(), next_deadline()
//! ```
//!
//! Each of these additions to foca has its own module below `membership`: founding and joining a cluster
//! (`cluster`), seeds (`seeds`, `cluster::names`), news that does not wait for the next gossip period
//! (`news`), faster detection of killed processes by their lost connections (`lost_connections`),
//! suspicions that count from the last sign of life (`suspicion`), exchange of whole member lists (`sync`),
//! verification of reports (`verification`), members that are reached only through others (`detours`), and
//! the view with the lists of actor types (`members`). The encoding is hand-written (`wire`, `message`,
//! `swim::codec`): almost all messages are pings, so their size determines the traffic.
//!
//! **Measured** with the default [`Options`] in the simulated world of `scenarios`, 0.2 to 1 ms latency:
//!
//! | what | result |
//! |---|---|
//! | silent crash known to all 5 nodes, 100 seeds | 1.66 to 1.86 s, median 1.76 s |
//! | silent crash known to all 50 nodes; to all 1,000 nodes | 1.8 to 2.1 s; 1.8 s |
//! | killed process known to all 5 nodes, 60 seeds | at most 155 ms |
//! | stalls of 1.5 s, 300 of them | no node declared down |
//! | stalls of 2 s for an hour | only the stalled node down; back at most 205 ms after it wakes (median 30) |
//! | two parts of a partition, with 2 and 3 nodes, merged after it heals | at most 0.5 s |
//! | joining 999 nodes: the new node knows all; all know the new node | 5 ms; 0.2 s |
//! | gossip per node and second in an idle cluster | 491 B with 10 nodes, 500 B with 100, 509 B with 1,000 |
//!
//! A crashed node and a stalled one are both silent. So no node can detect a crash within two seconds and
//! also tolerate a stall of two seconds. [`Options::detection`] is the compromise.
//!
//! **Deliberately absent.** Sockets, admission and disks: the node's driver handles them. Shards:
//! [`Broadcast`]s contain their descriptors, but this crate does not interpret them. Quorums: a view is an
//! estimate, and the views of two nodes may differ.

mod event;
mod health;
mod identity;
mod lies;
mod limits;
#[cfg(any(test, feature = "worlds"))]
pub mod measure;
mod membership;
mod message;
mod options;
#[cfg(test)]
mod scenarios;
mod swim;
#[cfg(any(test, feature = "worlds"))]
#[cfg_attr(not(test), expect(dead_code, reason = "tests use more of this world than the simulator does"))]
mod testing;
mod view;
mod wire;
#[cfg(any(test, feature = "worlds"))]
#[doc(hidden)]
pub mod worlds;

pub use event::{Broadcast, Counters, Effect, Event, Fatal};
pub use identity::LABEL_BYTES_MAX;
#[doc(hidden)]
pub use lies::lie;
pub use limits::MembershipLimits;
pub use membership::Membership;
pub use message::TYPES_MAX;
pub use options::{Options, OptionsError, SEEDS_MAX, Start};
pub use swim::{BROADCAST_BYTES_MAX, BROADCAST_KEYS_MAX, MEMBERS_MAX};
pub use view::{ClusterEvent, Member, MemberState, View};
