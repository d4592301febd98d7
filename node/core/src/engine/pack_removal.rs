//! Removes the unreachable packs that the scrubber has found, unless the replica may need them by now. Also
//! removes the objects of a transfer that reach the disk after the deletion of their replica.

use gritmesh_runtime::{Instant, ShardId};
use gritmesh_shard::PackRemoval;
use gritmesh_sharding::KeptCommands;

use super::Engine;
use super::context::Context;
use super::receivers::SnapshotReceivers;
use super::replicas::stored_shards;
use crate::shard::{Shard, Shards};

impl Engine {
    /// Deletes the objects that a transfer has written, if their replica was removed during the write.
    pub(super) fn remove_late_objects(&mut self, id: ShardId) {
        if !self.is_here(id) {
            self.shared.remove_objects(id);
        }
    }

    /// Deletes the late objects that a crash has left beside tombstones. This needs the token ranges in the routes.
    /// After a read error, the objects stay until the next start.
    pub(super) fn find_late_objects(&mut self, now: Instant) {
        for id in stored_shards(&self.shared.options).unwrap_or_default() {
            if !self.is_here(id) && matches!(Shard::restore(id, now, &self.shared.options), Ok(None)) {
                self.shared.remove_objects(id);
            }
        }
    }
}

/// Adds the removal to the next batch. So it follows the changes of all entries that the log has now, and an entry that
/// arrives later writes its pack again. Packs that stay are found again in the scrubber's next round.
pub(super) fn remove_packs(
    (id, removal): (ShardId, PackRemoval),
    shards: &Shards,
    receivers: &SnapshotReceivers,
    context: &mut Context<'_>,
) {
    let writer = &mut context.shared.writer;
    // The heads that make the packs of a transfer reachable arrive at its end.
    if receivers.is_receiving(id) || writer.is_full() {
        return;
    }
    let log = shards.get(&id).and_then(|shard| KeptCommands::of(shard.replica()));
    let Some(log) = log.filter(|log| log.continue_from(removal.applied())) else { return };
    // If an entry cannot be decoded, all packs stay. The error is reported when the entry is applied.
    let changes = removal.changes(log.iter()).unwrap_or_default();
    if !changes.is_empty() {
        writer.remove_packs(id, changes);
    }
}
