//! One node crashes while there are no calls. Hibernating shards send no heartbeats, and must detect the
//! crash nevertheless.

use std::time::Duration;

use gritmesh_runtime::Seed;

use super::partitions;
use super::phases::Phases;
use crate::cluster::Sim;
use crate::faults::Plan;
use crate::world::NodeIndex;

/// Share of the runs in which one node crashes while there are no calls.
const SHARE: f64 = 0.3;

/// Duration of the silence before the crash: longer than an idle shard takes to hibernate.
const QUIET: Duration = Duration::from_secs(7);

/// Time limit for the shards to get new leaders. It covers the detection of the crash and two elections.
const LED_LIMIT: Duration = Duration::from_secs(10);

impl Phases<'_> {
    /// Kills one node of an idle cluster, and waits until its shards have new leaders.
    pub(super) fn idle_crash(&mut self, plan: &Plan, seed: &Seed) {
        let (nodes, mut rng) = (self.sim.len(), seed.rng());
        if nodes < 3 || plan.classes.damages_data() || !rng.chance(SHARE) {
            return;
        }
        self.sim.advance(QUIET);
        let shards: Vec<u32> = partitions::voters(self.sim).into_keys().collect();
        if !self.sim.is_ready() || !partitions::have_three_voters(self.sim, shards.into_iter()) {
            return;
        }
        let dead = NodeIndex(rng.below(u64::from(nodes)) as u16);
        let id = self.sim.world().node_id(dead).to_string();
        self.sim.crash(dead.0);
        let leaderless = |sim: &Sim| {
            let mut statuses = sim.running().flat_map(|(_, node)| node.shard_statuses());
            statuses
                .find(|shard| shard.leader_id.as_ref().is_none_or(|leader| *leader == id))
                .map(|shard| shard.shard)
        };
        if !self.sim.run_until(LED_LIMIT, |sim| leaderless(sim).is_none()) {
            let shard = leaderless(self.sim).unwrap_or_default();
            let wrong = format!(
                "{LED_LIMIT:?} after the crash of {dead} in an idle cluster, shard {shard} has no leader"
            );
            self.history.lock().not_served.push((self.sim.now(), wrong));
        }
        self.sim.restart(dead.0);
        self.fault_free_since = self.sim.now();
        self.recovers(Sim::is_ready, "after a crash in an idle cluster");
    }
}
