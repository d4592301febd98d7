//! Sharding: which node runs which actor.
//!
//! **Problem.** Every node must route a call for `counter/alice` to the same node, without asking another node,
//! while nodes join, leave and disagree about the membership.
//!
//! **Design.** There are two layers: the desired and the actual state. If nodes disagree about the desired
//! state, the actual state is still correct. The *desired* state is a pure function of the members: the
//! [`Ring`] orders the nodes for a token, and [`propose_replicas`] spreads the voters and leaders of whole
//! shards evenly. Each shard decides its *actual* state in its own replicated log: its term counts elections,
//! its epoch counts changes of its voters. The [`ShardTable`] is a node's copy of the actual state. Newer
//! versions replace older ones, and all copies converge. [`Placement`] distributes the table, and asks the
//! leaders on its node to move their shards towards the desired state. [`Routing`] finds the destination of
//! each call.
//!
//! ```text
//!   view ─► Candidates ──┐                       ┌─► SetTarget ─► leaders on this node ─► logs ──┐
//!   gossip ─► Descriptor ├─►  Placement::handle ─┼─► Broadcast, SendDescriptor ─► peers          │
//!   peers ─► Summary, … ─┘     table, proposal   └─► TableChanged ─► Routing ─► callers          │
//!                  ▲                                                                             │
//!                  └──────────────────── OwnReport, LostLeadership, Holds ◄──────────────────────┘
//! ```
//!
//! **Deliberately absent.** I/O, clocks, and the wire format of envelopes. This crate only defines the
//! content of its own messages: tables, descriptors, and Raft messages.

pub mod disk_tables;
mod placement;
mod proposal;
mod replica;
mod ring;
mod routing;
mod sabotage;
mod table;
#[cfg(any(test, feature = "worlds"))]
#[doc(hidden)]
pub mod worlds;

pub use placement::{
    Candidate, Effect, Event, Missing, Move, Options, Placement, PlacementLimits, REPLICATION_DEFAULT,
};
pub use proposal::propose_replicas;
pub use replica::{
    AppliedRecord, COMMAND_BYTES_MAX, CommandReadError, Committed, Config, FollowerStatus, InstallError,
    KeptCommands, LogCodec, MEMBERS_MAX, MemberRole, MessageError, MessageHeader, Progress, ProposeError,
    QuarantineAction, QuarantinedReplica, ReconfigureError, Reconfigured, Replica, ReplicaId, ReplicaLimits,
    ReplicaOptions, ReplicaSetup, ReplicaStatus, RestoreError, Role, ShardMember, SnapshotMeta, Stored,
    Tombstone, TransferError, WholeCommands,
};
pub use ring::{Ring, RingMember, VIRTUAL_NODES_MAX, VIRTUAL_NODES_PER_WEIGHT};
pub use routing::{Hosting, Route, Routing, RoutingMember};
pub use sabotage::ShardingSabotage;
pub use table::{
    DESCRIPTOR_BYTES_MAX, Descriptor, EPOCH_JUMP_MAX, EPOCH_MAX, Merged, REPLICAS_MAX, SHARDS_DEFAULT,
    SHARDS_MAX, Shard, ShardTable, TABLE_BYTES_MAX, TERM_JUMP_MAX, TERM_MAX, TableError, UpdateResult,
    Version,
};
