//! A deployed build, as programs and people see it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A bundle of actor types that was deployed to the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Build {
    /// `{name}-{version}-{time of the first activation in milliseconds since 1970}`.
    pub build_id: String,
    /// The name that all versions of the bundle share.
    pub name: String,
    /// The version.
    pub version: String,
    /// The hash of the bundle's content. The bundle is a large object with this id.
    pub object: String,
    /// The actor types of the bundle, sorted.
    pub types: Vec<String>,
    /// Whether the build runs, and if not, why.
    pub state: BuildState,
    /// The share of actors that the build runs, in percent.
    pub ramp_percent: u8,
    /// When the build was first activated, in milliseconds since 1970.
    pub activated_ms: u64,
    /// The progress or the reason for the state, as text for people. May be empty.
    pub detail: String,
}

/// The stage of a build's life.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BuildState {
    /// The nodes fetch the bundle.
    Fetching,
    /// Some nodes have loaded the bundle, and the others are loading it.
    Verifying,
    /// The build is loaded, and runs no actors.
    Inactive,
    /// The build runs a share of the actors.
    Ramping,
    /// The build runs all actors that no ramping build runs.
    Current,
    /// A newer build has replaced this one, and running work still needs it.
    Draining,
    /// Nothing needs the build any more.
    Drained,
    /// The build could not be loaded, or a rollback ended its activation before that.
    Failed,
}

impl BuildState {
    /// Whether a build in this state gets actors: all of them, or the share of its ramp.
    pub const fn is_running(self) -> bool {
        matches!(self, Self::Ramping | Self::Current)
    }

    /// The state's name in answers and tables.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Fetching => "fetching",
            Self::Verifying => "verifying",
            Self::Inactive => "inactive",
            Self::Ramping => "ramping",
            Self::Current => "current",
            Self::Draining => "draining",
            Self::Drained => "drained",
            Self::Failed => "failed",
        }
    }
}
