//! The state machines of a node, and the driver that runs them.
//!
//! **Problem.** The node that is benchmarked, the node that is shipped and the node that runs in the simulator
//! must be the same code.
//!
//! **Design.** A [`Node`] is built from an [`Environment`](gritmesh_runtime::Environment). Three kinds of machines
//! make every decision: one Control, which knows the cluster; a few engines, which route the calls that the fast
//! path cannot serve; and one machine that stores the pieces of large objects. A driver runs each machine on the
//! thread that posts an event, and performs the machine's effects.
//!
//! ```text
//!    call ─► Directory ─► idle? run here            (fast path: no machine involved)
//!      └────► Engine ─► Deliver │ Send │ Answer
//!                ▲  ▲
//!    network ────┘  └── routes, shard targets ─── Control ◄── network, timers
//! ```
//!
//! **Deliberately absent.** Sockets, files, tokio and libp2p belong to the environment. There are no statics, so
//! fifty nodes can live in one process.

pub mod admin;
mod client;
mod codec;
mod control;
mod deployments;
pub mod disk_tables;
mod driver;
mod duplicate_filter;
mod engine;
mod events;
mod expression;
mod false_gossip;
mod latch;
mod leases;
mod limits;
mod machine;
mod metrics;
mod node;
mod objects;
mod options;
mod outages;
mod passivation;
mod records;
mod refusals;
mod requests;
mod sabotage;
mod shard;
mod status;
mod steady;
mod watcher;
mod wire;
#[cfg(any(test, feature = "worlds"))]
#[doc(hidden)]
pub mod worlds;

pub use client::{Client, Gateway};
pub use deployments::{BuildLoader, DEPLOYMENT_TENANT, DeploymentActor, DeploymentActorRef, LoadedBuild};
#[doc(hidden)]
pub use engine::{ReplicaReport, SnapshotFetch};
pub use events::ClusterEvents;
pub use expression::{Expression, ExpressionError};
#[doc(hidden)]
pub use false_gossip::falsify_gossip;
pub use gritmesh_deployment::{
    Build, BuildState, BuildTable, DeployedBuild, DeploymentError, DeploymentEvent, DeploymentRequest,
    DeploymentSurvey,
};
pub use gritmesh_membership::{ClusterEvent, LABEL_BYTES_MAX, Member, MemberState, SEEDS_MAX, View};
pub use gritmesh_sharding::SHARDS_MAX;
pub use gritmesh_store::exchange::{ParseUploadIdError, UploadId};
pub use gritmesh_store::{BlobWriter, Object, ObjectId};
pub use limits::ANSWERS_KEPT_MIN;
#[doc(hidden)]
pub use limits::NodeLimits;
pub use node::deployments::Deployments;
pub use node::objects::{Download, LargeObjects, PieceUpload, StoredObject, Upload, VerifiedObject};
pub use node::tenant::Tenant;
pub use node::{DynamicAnswer, DynamicCall, Node};
pub use objects::{
    CATALOG_ID, Catalog, CatalogEntry, CatalogError, CatalogRef, ExpectedRef, LargeObjectError, RefChange,
};
#[doc(hidden)]
pub use options::Sabotage;
pub use options::{CopyRate, ENGINES_MAX, NodeOptions, NodeOptionsError, engines_for};
pub use records::{RecordError, StoredRecords, incarnation, owner, stored_records};
pub use requests::{NodeAnswer, NodeRefusal, NodeRequest, NodeRequestError, ParameterName, Work};
pub use status::{
    AbsentMember, ActorStatus, ClusterStatus, CopyStatus, CutStatus, DataUsage, DeadLetterStatus, DiskUsage,
    DrainState, ExcessPage, ExcessStatus, FoundPage, FoundStatus, HistoryStatus, LetterStatus, Location,
    MessageStatus, MissingCopies, NodeReport, NodeStatus, OwnerUsage, ParseReminderPositionError,
    ParseStuckPositionError, PausedStatus, Readiness, RedundancyStatus, ReminderPage, ReminderPosition,
    ReminderQuery, ReminderStatus, ReplicaCopy, ScrubStatus, ShardState, ShardStatus, StateStatus,
    StepStatus, StoredPage, StoredQuery, StoredStatus, StuckKind, StuckPage, StuckPosition, StuckQuery,
    StuckStatus, UpgradeStatus,
};
#[doc(hidden)]
pub use watcher::{Mark, ObjectMark, Watcher};
