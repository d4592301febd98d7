//! The errors after which a replica cannot continue.

use gritmesh_runtime::ShardId;
use gritmesh_shard::ShardStateError;
use gritmesh_sharding::RestoreError;

/// The reason why a replica cannot continue on this node.
#[derive(Debug)]
pub(crate) enum ShardError {
    /// The replica is no longer a member of its shard.
    Removed,
    /// The replica's records are damaged, so it must be replaced.
    Damaged(String),
    /// The replica's records need a newer release of Gritmesh. They stay as they are until such a release
    /// runs.
    NeedsNewerRelease(String),
    /// The disk failed, so the node must stop.
    Unreadable(String),
}

impl From<RestoreError> for ShardError {
    fn from(error: RestoreError) -> Self {
        let why = error.to_string();
        if matches!(error, RestoreError::Newer(_)) {
            return Self::NeedsNewerRelease(why);
        }
        if error.is_damage() { Self::Damaged(why) } else { Self::Unreadable(why) }
    }
}

impl ShardError {
    /// Classifies a read error: records of a newer release, damaged records or a failed disk.
    pub(crate) fn unreadable(shard: ShardId, what: &str, error: &ShardStateError) -> Self {
        if error.needs_newer_release() {
            return Self::NeedsNewerRelease(error.to_string());
        }
        match error.is_damage() {
            true => Self::Damaged(format!("{what}: {error}")),
            false => Self::Unreadable(format!("shard {shard}, {what}: {error}")),
        }
    }
}
