//! Deployments: builds of an application that the cluster loads while it runs.
//!
//! **Problem.** An operator deploys new code to a running cluster. All nodes must agree which code runs an
//! actor. A node that joins or returns later must learn this without an operator.
//!
//! **Design.** One durable actor, the [`DeploymentActor`], decides. So the decisions are replicated, have a
//! history, and survive the loss of any node. Its state is a [`BuildTable`](gritmesh_deployment::BuildTable)
//! with the number of the last decision. Each node has a copy of the table. Gossip spreads each node's decision
//! number, so a node notices when its own copy is outdated. Bundles are large objects. A [`BuildLoader`] turns a
//! bundle into actor types.
//!
//! ```text
//!   request ─► DeploymentActor ─► table 17 ─► every node ─► fetches the bundle ─► loads it ─► runs actors
//! ```
//!
//! **Deliberately absent.** The format of bundles, and the engine that runs their code: they belong to the loader.

mod actor;
mod loader;
mod mark;

use std::sync::Arc;

use gritmesh_actor::{Actor, ActorRef, CallError, Chain, Host};
use gritmesh_deployment::DeploymentError;
use gritmesh_runtime::{ActorAddress, Failure};

pub use actor::{DeploymentActor, DeploymentActorRef};
pub use loader::{BuildLoader, LoadedBuild};
pub(crate) use mark::BuildMark;

/// The tenant of the deployment actor and of the bundles. It separates the bundles from the objects of
/// applications.
pub const DEPLOYMENT_TENANT: &str = "gritmesh";

/// The address of the deployment actor.
pub(crate) fn decider() -> ActorAddress {
    ActorAddress::in_tenant(DEPLOYMENT_TENANT, DeploymentActor::TYPE, "builds").expect("the names are valid")
}

/// A reference to the deployment actor.
pub(crate) fn decider_of(host: Arc<dyn Host>) -> DeploymentActorRef {
    ActorRef::new(host, decider(), Chain::EMPTY).into()
}

/// The failure for a request that the deployment actor has not executed.
pub(crate) fn refused(error: CallError<DeploymentError>) -> Failure {
    match error {
        CallError::Failed(error) => error.into(),
        error => Failure::new(error.code(), error.to_string()),
    }
}
