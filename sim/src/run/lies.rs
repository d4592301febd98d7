//! One node *lies*, that is, sends false gossip, for a while when no other fault is active. Afterwards, every
//! actor is called through every node.

use std::time::Duration;

use gritmesh_runtime::Seed;

use super::phases::Phases;
use crate::cluster::Sim;
use crate::cluster::describe::describe;
use crate::faults::{Intervention, Plan};
use crate::history::Lies;
use crate::world::NodeIndex;

/// Possible durations of the lies, in seconds.
const LIES_S: [u64; 3] = [1, 5, 10];

/// Possible rates of false gossip frames, per million frames.
const PER_MILLION: [u32; 3] = [10_000, 100_000, 300_000];

/// Time limit for the effects of the lies to disappear.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);

impl Phases<'_> {
    /// Makes one node send false gossip, if the plan has that class of faults.
    pub(super) fn lies(&mut self, plan: &Plan, seed: &Seed) {
        let nodes = self.sim.len();
        if nodes < 2 || !plan.classes.lies {
            return;
        }
        let mut rng = seed.rng();
        let liar = NodeIndex(rng.below(u64::from(nodes)) as u16);
        let lasts = Duration::from_secs(LIES_S[rng.below(LIES_S.len() as u64) as usize]);
        let per_million = PER_MILLION[rng.below(PER_MILLION.len() as u64) as usize];
        let starts = self.starts();
        self.sim.inject_failure(&Intervention::Lie { node: liar, per_million });
        self.sim.advance(lasts);
        self.sim.inject_failure(&Intervention::Lie { node: liar, per_million: 0 });
        let ended = self.sim.now();
        let served_from = ended + FORGOTTEN_AFTER;
        let is_ready = self.sim.run_until(FORGOTTEN_AFTER, Sim::is_ready);
        // False gossip must not restart any node, except in a cluster of two. A node that has just started stops if all
        // other nodes say that its data directory is an old copy. With two nodes, the liar alone can cause that.
        let stayed = nodes == 2 || self.starts() == starts;
        let wrong = match stayed {
            _ if !is_ready => Some(describe(self.sim)),
            false => Some("a node has restarted".to_owned()),
            true => None,
        };
        self.sim.advance(served_from - self.sim.now());
        self.history.lock().lies.push(Lies { liar, ended, served_from, wrong });
        self.call_all(&(0..nodes).map(NodeIndex).collect::<Vec<_>>());
    }

    /// The current incarnation of each running node.
    fn starts(&self) -> Vec<(NodeIndex, u64)> {
        self.sim.running().map(|(number, node)| (number, node.info().incarnation.0)).collect()
    }
}
