//! A partial partition while no other fault is active: the link between two nodes is cut, and every actor is called
//! through both nodes.

use std::time::Duration;

use gritmesh_runtime::Seed;

use super::load;
use super::partitions;
use super::phases::Phases;
use crate::cluster::Sim;
use crate::faults::Plan;
use crate::history::PairCut;
use crate::world::NodeIndex;

/// Time limit for every shard to get three voters. With three voters, a shard keeps a majority whichever link is cut.
const VOTERS_LIMIT: Duration = Duration::from_secs(10);

/// In half of the runs, calls begin this long after the link is cut. At that time, the connection between the two nodes
/// still exists.
const SOON: Duration = Duration::from_secs(4);

/// In half of the runs, calls begin this long after the link is cut. By then, the connection between the two nodes is
/// closed, and earlier faults have no more effects.
const LATE: Duration = Duration::from_secs(14);

/// How long a fault still has effects after its end. Delayed data is retransmitted up to 3 s later, and a
/// node that was silent for that long may have been declared dead.
const AFTERMATH: Duration = Duration::from_secs(5);

/// Timeout of each call.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Time limit for the cluster to recover.
const MENDED_LIMIT: Duration = Duration::from_secs(10);

impl Phases<'_> {
    /// Cuts the link between two nodes, if the plan has the class `cut_pairs` and no class that damages data.
    pub(super) fn partial_partition(&mut self, plan: &Plan, seed: &Seed) {
        let nodes = self.sim.len();
        if nodes < 3 || !plan.classes.cut_pairs || plan.classes.damages_data() {
            return;
        }
        let shards: Vec<u32> = partitions::voters(self.sim).into_keys().collect();
        let have_voters = |sim: &Sim| partitions::have_three_voters(sim, shards.iter().copied());
        if !self.sim.run_until(VOTERS_LIMIT, have_voters) {
            return;
        }
        let mut rng = seed.rng();
        let (one_way, soon) = (rng.chance(0.5), rng.chance(0.5));
        if soon {
            self.sim.advance(AFTERMATH);
            if !self.sim.run_until(VOTERS_LIMIT, |sim| sim.is_ready() && have_voters(sim)) {
                return;
            }
        }
        let one = rng.below(u64::from(nodes)) as u16;
        let other = (one + 1 + rng.below(u64::from(nodes) - 1) as u16) % nodes;
        let (one, other) = (NodeIndex(one), NodeIndex(other));
        self.sim.world_mut().cut_pair(one, other, one_way);
        let from = self.sim.now();
        self.history.lock().pair_cuts.push(PairCut { from, until: None, nodes: [one, other] });
        self.sim.advance(if soon { SOON } else { LATE });
        self.call_all(&[one, other]);
        for cut in &mut self.history.lock().pair_cuts {
            cut.until = Some(self.sim.now());
        }
        self.sim.world_mut().mend_pair(one, other);
        self.sim.run_until(MENDED_LIMIT, Sim::is_ready);
    }

    /// Calls every actor through each of these nodes concurrently, and waits until all calls have ended.
    pub(super) fn call_all(&mut self, through: &[NodeIndex]) {
        let mut calls = Vec::new();
        for through in through {
            let made = self.at(through.0, |caller| {
                let durable = load::members()
                    .map(|(kind, id)| load::answer_now(caller, (kind, &id), None, TIMEOUT))
                    .collect::<Vec<u64>>();
                let volatile = (0..load::PROBES).map(|probe| load::probe_now(caller, probe, 0, TIMEOUT));
                volatile.chain(durable).collect::<Vec<u64>>()
            });
            calls.extend(made.into_iter().flatten());
        }
        let history = self.history.clone();
        let ended = |number: &u64| !history.lock().calls[*number as usize].ends.is_empty();
        self.sim.run_until(2 * TIMEOUT, |_| calls.iter().all(ended));
    }
}
