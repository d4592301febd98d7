//! A power failure of all nodes while no other fault is active. All acknowledged writes must be on the disks.
//!
//! If only one node crashed, the other nodes would supply the data that its disk has lost, and the loss would
//! stay unnoticed. So all nodes crash at once.
//!
//! With the class `swapped_disks`, two nodes return with each other's disk, as happens when the volumes
//! of containers are attached in a different order.

use std::time::Duration;

use gritmesh_runtime::Seed;

use super::load;
use super::phases::Phases;
use crate::cluster::Sim;
use crate::faults::Plan;
use crate::world::NodeIndex;

/// Share of the runs with a blackout.
const SHARE: f64 = 0.5;

/// Longest time during which calls are made before the blackout.
const CALLS_FOR: Duration = Duration::from_millis(400);

/// Mean time between two calls.
const CALL_EVERY: Duration = Duration::from_millis(5);

impl Phases<'_> {
    /// Kills all nodes at once during calls, and restarts them. Returns whether the cluster recovered.
    pub(super) fn blackout(&mut self, plan: &Plan, seed: &Seed) -> bool {
        let mut rng = seed.rng();
        if !rng.chance(SHARE) {
            return true;
        }
        let nodes = self.sim.len();
        self.history.lock().blackout = Some(self.sim.now());
        let until = self.sim.now() + CALLS_FOR.mul_f64(rng.below(1000) as f64 / 1000.0);
        while self.sim.now() < until {
            let through = NodeIndex(rng.below(u64::from(nodes)) as u16);
            self.at(through.0, |caller| load::call(caller, &mut rng));
            self.use_large_object();
            self.use_session();
            self.sim.advance(CALL_EVERY.mul_f64(rng.below(200) as f64 / 100.0));
        }
        (0..nodes).for_each(|node| self.sim.crash(node));
        if plan.classes.swapped_disks && nodes > 1 {
            let mut rng = seed.child("swapped disks").rng();
            let one = rng.below(u64::from(nodes)) as u16;
            let other = (one + 1 + rng.below(u64::from(nodes - 1)) as u16) % nodes;
            self.sim.world_mut().note(None, &format!("n{one} and n{other} swap their disks"));
            self.sim.swap_disks(one, other);
        }
        (0..nodes).for_each(|node| self.sim.restart(node));
        self.fault_free_since = self.sim.now();
        self.recovers(Sim::is_ready, "after the power came back")
    }
}
