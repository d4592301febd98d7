//! How much of their histories actors keep.

use std::time::Duration;

use serde::Deserialize;

use super::units;

/// How much of its history an actor keeps, unless its type says otherwise. A step is deleted when it is beyond either
/// limit.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HistorySettings {
    /// The maximum number of steps to keep. `None`: no limit.
    #[serde(deserialize_with = "units::number_or_off")]
    pub steps: Option<u64>,
    /// How long to keep a step. `None`: forever.
    #[serde(deserialize_with = "units::duration_or_off")]
    pub age: Option<Duration>,
    /// Whether the node deletes nothing, and only logs how much it would delete.
    #[serde(deserialize_with = "units::text")]
    pub dry_run: bool,
}

impl Default for HistorySettings {
    fn default() -> Self {
        Self { steps: Some(10_000), age: Some(Duration::from_secs(30 * 24 * 60 * 60)), dry_run: false }
    }
}
