//! The voters that a shard needs in addition to those that the ring proposes. A shard may have work that only
//! some builds can run. It then needs a node that runs one of these builds.

use std::collections::BTreeMap;

use gritmesh_runtime::{Instant, NodeId, ShardId};

use super::limits::PlacementLimits;

/// The additional voters that each shard needs, and when each need expires. At most [`PlacementLimits::needed`]
/// entries.
#[derive(Debug, Default)]
pub(super) struct Needs {
    until: BTreeMap<(ShardId, NodeId), Instant>,
}

impl Needs {
    /// Records or renews a shard's need for a node. Returns true if the need is new and the limit has room for it.
    pub(super) fn add(
        &mut self,
        now: Instant,
        limits: &PlacementLimits,
        shard: ShardId,
        node: NodeId,
    ) -> bool {
        self.expire(now);
        let has_room = self.until.len() < limits.needed || self.until.contains_key(&(shard, node));
        has_room && self.until.insert((shard, node), now + limits.needed_for).is_none()
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.until.retain(|_, until| *until > now);
    }

    /// Forgets all nodes except those for which `stays` holds.
    pub(super) fn retain(&mut self, stays: impl Fn(&NodeId) -> bool) {
        self.until.retain(|(_, node), _| stays(node));
    }

    /// The nodes that a shard needs.
    pub(super) fn of(&self, shard: ShardId) -> impl Iterator<Item = NodeId> + '_ {
        let (first, last) = (NodeId([0; 32]), NodeId([u8::MAX; 32]));
        self.until.range((shard, first)..=(shard, last)).map(|((_, node), _)| *node)
    }

    /// When the first entry expires, unless its shard reports the need again. `None` if there are no entries.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.until.values().min().copied()
    }
}
