//! Decides which build of an application runs which actors, while the cluster runs.
//!
//! **Problem.** An operator deploys a new version of some actor types. All nodes must choose the same build
//! for an actor, even while some of them still load the new one, and even after two operators have deployed
//! at the same moment.
//!
//! **Design.** [`BuildTable`] is a synchronous value. It applies requests and reports in one order, and numbers its
//! decisions. Two nodes with the same decision number have the same table, and so choose the same build for an actor.
//!
//! ```text
//!   activate ─► Fetching ─► Verifying ─┬─► Ramping ─► Current ─► Draining ─► Drained ─► pruned
//!                   └─► Failed         └─► Inactive     ▲            │
//!                                                       └─ rollback ─┘
//! ```
//!
//! A newly activated build gets actors only when a majority of the nodes has loaded it, so that calls need not
//! wait for the loading. A ramp chooses actors by the hash of their id. So an actor never alternates between
//! two builds.
//!
//! **Deliberately absent.** Loading, storing and sending: `gritmesh-core` does this, and replicates the table.

mod build;
mod error;
mod event;
mod table;

pub use build::{Build, BuildState};
pub use error::DeploymentError;
pub use event::{DeploymentEvent, DeploymentRequest, DeploymentSurvey};
pub use table::{BuildTable, DeployedBuild};
