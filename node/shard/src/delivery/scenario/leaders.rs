//! Leadership of shards, and the backlog that a new leader finds.

use std::time::Duration;

use gritmesh_runtime::ShardId;

use super::{Delivery, LIMITS, NODES, SHARDS, World, WorldEvent};
use crate::backoff::BackoffLimits;
use crate::delivery::PairName;

impl World {
    pub(super) fn change_leader(&mut self) {
        let shard = ShardId(self.rng.below(u64::from(SHARDS)) as u32);
        match self.rng.below(4) {
            0 => {
                if let Some(node) = self.leaders.remove(&shard) {
                    self.nodes[node].remove(&shard);
                }
            }
            // The old leader does not learn of its successor at once and continues to send.
            1 if self.leaders.contains_key(&shard) => {
                let node = 1 - self.leaders[&shard];
                self.lead(shard, node);
            }
            _ => {
                let node = self.rng.below(NODES as u64) as usize;
                self.move_to(shard, node);
            }
        }
        self.again(WorldEvent::ChangeLeader, 8_000);
    }

    pub(super) fn ensure_leaders(&mut self) {
        for shard in (0..SHARDS).map(ShardId) {
            let node = self.leaders.get(&shard).copied().unwrap_or(0);
            self.nodes[1 - node].remove(&shard);
            if !self.leaders.contains_key(&shard) {
                self.lead(shard, node);
            }
        }
    }

    pub(super) fn move_to(&mut self, shard: ShardId, node: usize) {
        for other in &mut self.nodes {
            other.remove(&shard);
        }
        self.lead(shard, node);
    }

    pub(super) fn lead(&mut self, shard: ShardId, node: usize) {
        self.leaders.insert(shard, node);
        self.believed.retain(|key, _| key.0 != node || key.1 != shard);
        self.nodes[node].insert(shard, Delivery::new(shard, LIMITS, BackoffLimits::PRODUCTION));
        let mut pairs: Vec<PairName> =
            self.outbox.keys().filter(|key| key.0 == shard).map(|key| key.1.clone()).collect();
        pairs.dedup();
        // The new leader learns of some pairs' backlogs immediately, and of the others after a random delay.
        let later = pairs.split_off(self.rng.below(pairs.len() as u64 + 1) as usize);
        self.find(node, shard, pairs);
        for pair in later {
            let delay = Duration::from_micros(self.rng.below(500_000));
            self.timeline.after(delay, WorldEvent::Find { node, shard, pair });
        }
    }

    pub(super) fn knows(&self, node: usize, shard: ShardId, pair: &PairName) -> bool {
        self.nodes[node].get(&shard).is_some_and(|delivery| delivery.contains(pair))
    }

    /// Reports the backlogs of pairs to a node that leads their shard.
    pub(super) fn find(&mut self, node: usize, shard: ShardId, pairs: impl IntoIterator<Item = PairName>) {
        for pair in pairs {
            let mut rows = self.outbox.range((shard, pair.clone(), 0)..=(shard, pair.clone(), u64::MAX));
            let Some(((_, _, first), _)) = rows.next() else { continue };
            let (first, last) = (*first, rows.next_back().map_or(*first, |((_, _, last), _)| *last));
            if !self.knows(node, shard, &pair) {
                self.believed.insert((node, shard, pair.clone()), first);
            }
            self.on_shard(node, shard, |delivery, now, out| {
                delivery.add_backlog(now, [(pair, first..=last)], out)
            });
        }
    }
}
