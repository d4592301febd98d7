//! Writes the commits of a node into the trace, for the page that shows a failed run.

use gritmesh_core::{Mark, ObjectMark, Watcher};
use gritmesh_runtime::{ActorAddress, Instant, ShardId};

use crate::world::TraceWriter;

/// Observes only the commits of one node. Its other reports concern the runtime, and not the author of actors.
pub(super) struct Commits(pub(super) TraceWriter);

impl Watcher for Commits {
    fn commits(&self, shard: ShardId, index: u64) {
        self.0.note_commit(shard, index);
    }

    fn holds_lease(&self, _: ShardId, _: Instant) {}

    fn leads(&self, _: ShardId, _: u64) {}

    fn refuses_steps(&self, _: &[ActorAddress]) {}

    fn reaches(&self, _: Option<ShardId>, _: Mark) {}

    fn reaches_object(&self, _: ObjectMark) {}
}
