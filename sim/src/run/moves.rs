//! Planned moves of shards while no fault is active. An operator drains a node that keeps running, and then cancels the
//! drain. The node gets replicas and leaderships again, as a node does that joins. Clients call through all nodes.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::Seed;

use super::partitions;
use super::phases::Phases;
use crate::cluster::Sim;
use crate::world::NodeIndex;

/// Share of the runs with departures in which shards also move between running nodes.
const SHARE: f64 = 0.5;

/// How long clients call before the drain begins, so that handlers are running then.
const BEFORE: Duration = Duration::from_millis(500);

/// How long clients call at most while the shards move away, and again while they move back.
const MOVE_LIMIT: Duration = Duration::from_secs(10);

/// Timeout of a command of the operator.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

impl Phases<'_> {
    /// Moves all shards away from a node that leads one, and back.
    pub(super) fn move_shards(&mut self, seed: &Seed) {
        let mut rng = seed.rng();
        let leaders: Vec<_> = self.sim.running().filter(|(node, _)| shares(self.sim, *node).1 > 0).collect();
        if !rng.chance(SHARE) || leaders.is_empty() || !self.sim.is_ready() {
            return;
        }
        let (drained, node) = leaders[rng.below(leaders.len() as u64) as usize];
        let (node, id, before) = (Arc::clone(node), node.info().node_id, shares(self.sim, drained));
        let (from, mut calls) = (self.sim.now(), Vec::new());
        self.call_others(None, BEFORE, &mut calls, |_| false);
        // The node commands itself, so that the calls continue at once.
        let began = self.sim.block_on(node.drain_node(id, false, COMMAND_TIMEOUT));
        if !matches!(began, Ok(Ok(()))) {
            let wrong = format!("{drained} does not begin a drain: {began:?}");
            self.history.lock().not_served.push((self.sim.now(), wrong));
        }
        self.call_others(None, MOVE_LIMIT, &mut calls, |sim| shares(sim, drained) == (0, 0));
        self.insist(&format!("{drained} does not cancel its drain"), async |_| {
            node.undrain_node(id, COMMAND_TIMEOUT).await.map_err(|error| error.to_string())
        });
        self.call_others(None, MOVE_LIMIT, &mut calls, |sim| shares(sim, drained) == before);
        self.history.lock().moves.push(from..self.sim.now());
        self.await_calls(&calls);
        self.recovers(Sim::is_ready, "after a cancelled drain");
    }
}

/// The number of shards of which a node has a replica, and the number of those that it leads.
fn shares(sim: &Sim, node: NodeIndex) -> (usize, usize) {
    let replicas = partitions::voters(sim).values().filter(|(_, nodes)| nodes.contains(&node)).count();
    let id = Some(sim.world().node_id(node).to_string());
    let shards = sim.node(node.0).map(|node| node.shard_statuses()).unwrap_or_default();
    (replicas, shards.iter().filter(|shard| shard.leader_id == id).count())
}
