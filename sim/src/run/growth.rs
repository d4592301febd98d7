//! In most runs, every shard gets all its replicas before the first fault.
//!
//! A cluster that is founded during faults has shards with only one replica for most of the run, and one
//! replica cannot disagree with others. Therefore only some runs begin with faults.

use std::time::Duration;

use gritmesh_runtime::Seed;
use gritmesh_sharding::Options;

use super::partitions;
use super::phases::{CALL_EVERY, Phases};
use crate::faults::{Intervention, Plan};
use crate::world::NodeIndex;

/// Share of the runs in which the cluster grows without faults. If nodes join later or find each other by a host name, the
/// class `founded_first` decides instead.
const SHARE: f64 = 0.8;

/// Time limit for the growth. If links are slow and small limits delay everything, faults begin before it is complete.
const LIMIT: Duration = Duration::from_secs(15);

impl Phases<'_> {
    /// Runs the usual load until every shard has all its voters, unless the run begins with faults. Returns the rest of the
    /// plan.
    pub(super) fn grow(&mut self, plan: &Plan, seed: &Seed) -> Plan {
        let (classes, mut rest) = (plan.classes, plan.clone());
        let grows = if classes.tests_start() { classes.founded_first } else { seed.rng().chance(SHARE) };
        if grows {
            let founders = self.choose_founders(&mut rest);
            self.wait_for_voters(founders.min(Options::default().replication));
        }
        rest
    }

    /// Stops the nodes that join later, and lets the seed name resolve to all others. Removes the steps that this replaces
    /// from the plan, and returns the number of founders.
    fn choose_founders(&mut self, plan: &mut Plan) -> usize {
        let mut founders: Vec<NodeIndex> = (0..self.sim.len()).map(NodeIndex).collect();
        let nodes = founders.len();
        plan.schedule.retain(|planned| match &planned.intervention {
            Intervention::Absent(absent) if planned.at_micros == 0 => {
                self.sim.inject_failure(&planned.intervention);
                founders.retain(|node| node != absent);
                false
            }
            // The name must never resolve to fewer nodes than before.
            Intervention::Name(shown) => shown.len() == nodes,
            _ => true,
        });
        if plan.classes.names {
            self.sim.inject_failure(&Intervention::Name(founders.clone()));
        }
        founders.len()
    }

    fn wait_for_voters(&mut self, wanted: usize) {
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
