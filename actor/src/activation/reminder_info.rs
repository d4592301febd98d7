//! The reminders of an actor, as its handlers see them.

use serde::{Deserialize, Serialize};

/// What happens to due times at which a reminder could not run, for example because no node led its shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MisfirePolicy {
    /// Missed times are skipped. The reminder continues with its next future time.
    Skip,
    /// One run replaces all missed times.
    #[default]
    Once,
    /// Each missed time gets its own run.
    CatchUp,
}

/// A reminder that an actor has set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ReminderInfo {
    /// The reminder's name, unique within the actor.
    pub name: String,
    /// When the reminder is due next.
    pub due_unix_ms: u64,
    /// The time between two due times; `None` if the reminder is due only once.
    pub every_ms: Option<u64>,
    /// What happens to due times at which the reminder could not run.
    pub misfire: MisfirePolicy,
    /// The method that the reminder calls.
    pub method: String,
}
