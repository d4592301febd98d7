//! The types with which a program deploys bundles. Start with [`Client::deployments`](crate::Client::deployments).

pub use gritmesh_core::{Build, BuildState, DeploymentError, DeploymentRequest, Deployments};
