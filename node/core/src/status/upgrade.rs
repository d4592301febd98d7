//! The progress of an upgrade of Gritmesh.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// How many shards use the format of the newest release that all nodes run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UpgradeStatus {
    /// The highest format level that all nodes support.
    pub format_level: u8,
    /// The number of shards.
    pub shards: usize,
    /// The number of shards with this format level.
    pub finalized: usize,
    /// The names of nodes that did not answer, or refused after their dry run. Their shards are not counted as finalized.
    pub unreachable: Vec<String>,
}
