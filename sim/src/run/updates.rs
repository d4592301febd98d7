//! Rolling updates during the other faults: nodes get the new build of the application, then the old one
//! again, and finally the new one.
//!
//! Meanwhile, clients call notebooks: durable actors whose code differs between the two builds. Runs without updates
//! have no such calls during faults. Thus the seeds of these runs still give the same runs as before notebooks existed.

use super::load;
use super::phases::Phases;
use crate::workload::NEW_BUILD;
use crate::world::NodeIndex;

/// Share of the clients' calls that are followed by a call to a notebook.
const NOTEBOOK_SHARE: f64 = 0.35;

impl Phases<'_> {
    /// Calls a notebook with the probability [`NOTEBOOK_SHARE`].
    pub(super) fn call_notebook(&mut self) {
        let running: Vec<NodeIndex> = self.sim.running().map(|(node, _)| node).collect();
        let mut rng = self.extras.notebooks.clone();
        if rng.chance(NOTEBOOK_SHARE)
            && let Some(through) = running.get(rng.below(running.len() as u64) as usize)
        {
            self.at(through.0, |caller| load::call_notebook(caller, &mut rng));
        }
        self.extras.notebooks = rng;
    }

    /// Gives the new build to the nodes that still have the old build. Such nodes may remain if the plan of faults was
    /// shortened. Only the new build can run all waiting messages and reminders.
    pub(super) fn finish_updates(&mut self) {
        for node in 0..self.sim.len() {
            if self.sim.chosen_build(node) != NEW_BUILD {
                self.sim.choose_build(node, NEW_BUILD);
                self.sim.restart(node);
            }
        }
    }
}
