//! In most runs, every shard gets all its replicas before the first fault.
//!
//! A cluster that is founded during faults has shards with only one replica for most of the run, and one
//! replica cannot disagree with others. Therefore only some runs begin with faults.

use std::time::Duration;

use gritmesh_runtime::Seed;
use gritmesh_sharding::Options;

use super::partitions;
use super::phases::{CALL_EVERY, Phases};
use crate::faults::Plan;

/// Share of the runs in which the cluster grows without faults.
const SHARE: f64 = 0.8;

/// Time limit for the growth. If links are slow and small limits delay everything, faults begin before it is complete.
const LIMIT: Duration = Duration::from_secs(15);

impl Phases<'_> {
    /// Runs the usual load until every shard has all its voters. If nodes join later or find each other by a host name,
    /// faults occur from the beginning, because such runs test the start of nodes.
    pub(super) fn grow(&mut self, plan: &Plan, seed: &Seed) {
        if plan.classes.late_joins || plan.classes.names || !seed.rng().chance(SHARE) {
            return;
        }
        let wanted = usize::from(self.sim.len()).min(Options::default().replication);
        let until = self.sim.now() + LIMIT;
        while self.sim.now() < until {
            self.sim.advance(CALL_EVERY);
            self.call();
            self.use_large_object();
            if partitions::have_voters(self.sim, wanted, partitions::shards(self.sim)) {
                break;
            }
        }
        self.check();
    }
}
