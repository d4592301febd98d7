//! Counts the running evictions of each shard.
//!
//! An eviction lasts as long as the slowest handler, so it can outlive the replica that has started it. The next
//! replica of the shard on this node must not serve before that eviction has ended.

use std::collections::BTreeMap;

use gritmesh_runtime::ShardId;

use super::effect::{Effects, Run};

#[derive(Debug, Default)]
pub(crate) struct Evictions(BTreeMap<ShardId, u32>);

impl Evictions {
    /// Starts to remove the actors of a shard from memory. `leads` is whether this node still leads the shard.
    pub(crate) fn begin(&mut self, shard: ShardId, leads: bool, out: &mut Effects) {
        *self.0.entry(shard).or_default() += 1;
        out.push(Run::Evict { shard, leads });
    }

    /// Notes the end of an eviction, whether the shard has a replica here or not.
    pub(super) fn end(&mut self, shard: ShardId) {
        if let Some(running) = self.0.get_mut(&shard) {
            *running = running.saturating_sub(1);
        }
    }

    /// The number of a shard's evictions that have not ended.
    pub(crate) fn running(&self, shard: ShardId) -> u32 {
        self.0.get(&shard).copied().unwrap_or(0)
    }
}
