//! The inputs of the table of builds: requests of operators, and reports of nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A request of an operator. A build is named by its id or by the hash of its bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeploymentRequest {
    /// Let a build run the actors of its types, as soon as most nodes have loaded it.
    Activate {
        /// The name that all versions of the bundle share.
        name: String,
        /// The version: letters, digits, `.`, `_` and `-`.
        version: String,
        /// The id of the large object that contains the bundle.
        object: String,
        /// The actor types of the bundle. The node that gets the request reads them from the bundle.
        #[serde(default)]
        types: Vec<String>,
        /// A hash of the schema of these types. The node that gets the request reads it from the bundle.
        #[serde(default)]
        schema: String,
        /// The share of actors in percent that the build gets. Without it, the build gets all actors.
        #[serde(default)]
        ramp: Option<u8>,
        /// The build that must be current. Otherwise the request is refused.
        #[serde(default)]
        if_current: Option<String>,
        /// Whether the build may replace types that belong to the nodes themselves or to other bundles.
        #[serde(default)]
        take_over: bool,
    },
    /// Change the share of actors that a build runs. A lower share than the present one is refused, so no actor moves
    /// back.
    Ramp {
        /// The build.
        build: String,
        /// The share in percent. With 100, the build becomes the current one.
        percent: u8,
    },
    /// Let a build run all actors of its types.
    Promote {
        /// The build.
        build: String,
    },
    /// End the last activation of a bundle if the nodes still load its build or ramp it up. Otherwise return to the
    /// build that was current before. The answer is the build that is current then.
    Rollback {
        /// The name of the bundle.
        name: String,
        /// Whether to return even if the older build cannot read the states of some actors, or takes a type from
        /// another bundle.
        force: bool,
    },
    /// Delete a build that nothing needs.
    Prune {
        /// The build. Without it, the oldest one that is drained or failed.
        build: Option<String>,
        /// Whether to only answer which build would be deleted.
        dry_run: bool,
    },
}

/// Facts that a deployment decision needs, but that only the nodes know. The table of builds does not contain them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeploymentSurvey {
    /// The actor types that the nodes host themselves.
    pub native: Vec<String>,
    /// The number of actor types that the asked node hosts itself, and that no build has. Nodes of earlier releases
    /// count all their types.
    pub own_types: usize,
    /// The number of actors whose state the build before the current one cannot read.
    pub unreadable: u64,
    /// The ids of the builds between which these actors would move. Another request may change the table while the
    /// nodes count, and the count then says nothing about the rollback. Nodes of earlier releases send `None`.
    pub counted_for: Option<Vec<String>>,
    /// Why running or waiting work needs a build, by build id.
    pub needs: BTreeMap<String, Vec<String>>,
}

/// An input of [`BuildTable::handle`](crate::BuildTable::handle).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeploymentEvent {
    /// An operator requests a change.
    Requested(DeploymentRequest, DeploymentSurvey),
    /// Some nodes have loaded a build.
    Loaded {
        /// The id of the build.
        build_id: String,
        /// The number of live nodes that have loaded it.
        loaded: u32,
        /// The number of live nodes that can load builds.
        nodes: u32,
    },
    /// At least half of the nodes that can load builds have failed to load this one.
    Unloadable {
        /// The id of the build.
        build_id: String,
        /// Why the loading failed, as one of the nodes reported it.
        reason: String,
    },
    /// The nodes were asked whether they still need a build that a newer one has replaced.
    Surveyed {
        /// The id of the build.
        build_id: String,
        /// Why they need it. Empty if they do not.
        needs: Vec<String>,
    },
}
