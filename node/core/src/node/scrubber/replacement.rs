//! Has a replica replaced in which the scrubber has found damaged records.
//!
//! A leader that goes into quarantine loses its steps in flight, and its shard waits for an election. No reader needs
//! the records that the scrubber finds, so a leader has the time to hand its shard over first.

use gritmesh_runtime::{Instant, ShardId};

use crate::node::Node;
use crate::shard::ShardEvent;

/// A damaged replica that is not in quarantine yet.
pub(super) struct Replacement {
    shard: ShardId,
    why: String,
    /// When the replica goes into quarantine even if it still leads.
    until: Instant,
    attempts: usize,
}

impl Replacement {
    pub(super) fn new(node: &Node, shard: ShardId, why: String) -> Self {
        // The successor may need one period to catch up, and the transfer another.
        let until = node.environment.clock.now() + 2 * node.options.limits.engine.hand_over;
        Self { shard, why, until, attempts: 0 }
    }

    /// Takes the next action. Returns whether it was the last one.
    pub(super) fn advance(&mut self, node: &Node) -> bool {
        let (shard, error) = (self.shard, &self.why);
        // In quarantine, the replica would never vote again. While another replica is down, the shard could then have
        // no majority, or lose the only copy of a change. The next round finds the damage again.
        if !node.cluster.others_are_alive(shard) {
            tracing::warn!(
                %shard, error,
                "the records of a replica are damaged: it is replaced when all other replicas of its shard are up"
            );
            return true;
        }
        let leads = node.machines.shards_here().get(&shard).is_some_and(|role| role.leads);
        let mut others = node.cluster.replicas_of(shard);
        others.retain(|other| *other != node.info.node_id);
        if !leads || others.is_empty() || node.environment.clock.now() >= self.until {
            node.machines.tell_shard(shard, ShardEvent::RecordsDamaged(std::mem::take(&mut self.why)));
            return true;
        }
        // The candidates take turns, because one of them may lag.
        node.machines.tell_shard(shard, ShardEvent::HandOver { to: others[self.attempts % others.len()] });
        self.attempts += 1;
        false
    }
}
