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
//! **Measured.** The tests in `scenarios` check how fast members learn of crashes, joins and merges.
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
