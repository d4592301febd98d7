//! Removes the unreachable packs that the scrubber has found, unless the replica may need them by now.

use gritmesh_runtime::ShardId;
use gritmesh_shard::PackRemoval;
use gritmesh_sharding::KeptCommands;

use super::context::Context;
use super::receivers::SnapshotReceivers;
use crate::shard::Shards;

/// Adds the removal to the next batch. So it follows the changes of all entries that the log has now, and an entry that
/// arrives later writes its pack again. Packs that stay are found again in the scrubber's next round.
pub(super) fn remove_packs(
    (id, removal): (ShardId, PackRemoval),
    shards: &Shards,
    receivers: &SnapshotReceivers,
    context: &mut Context<'_>,
) {
    let writer = &mut context.shared.writer;
    // The heads that make the packs of a transfer reachable arrive at its end. And a late write would bring rows back.
    if receivers.may_write(id) || writer.is_full() {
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
