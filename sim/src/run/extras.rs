//! The parts of the load that only some runs have.

use gritmesh_runtime::{Rng, Seed};

use super::bursts::Bursts;
use super::load;
use super::phases::Phases;
use crate::faults::Classes;
use crate::history::History;

/// A separate random generator for each optional part of the load, so that adding a part changes no other calls.
pub(super) struct Extras {
    pub(super) notebooks: Rng,
    /// `None` if the run has no large objects.
    pub(super) large_objects: Option<Rng>,
    /// `None` if the run has no actors that are deleted.
    pub(super) sessions: Option<Rng>,
    /// `None` if the run has no deployments.
    pub(super) carts: Option<Rng>,
    /// `None` if the run has no sandboxed actors.
    guests: Option<Rng>,
    pub(super) inventories: Rng,
    pub(super) errands: Rng,
    pub(super) bursts: Bursts,
}

impl Extras {
    pub(super) fn new(seed: &Seed, history: &History) -> Self {
        Self {
            notebooks: seed.child("notebooks").rng(),
            large_objects: history.has_large_objects.then(|| seed.child("large objects").rng()),
            sessions: history.sessions.is_some().then(|| seed.child("sessions").rng()),
            carts: history.carts.is_some().then(|| seed.child("carts").rng()),
            guests: history.guests.is_some().then(|| seed.child("guest calls").rng()),
            inventories: seed.child("inventories").rng(),
            errands: seed.child("errands").rng(),
            bursts: Bursts::new(&seed.child("bursts")),
        }
    }
}

impl Phases<'_> {
    /// Makes the calls of the optional parts of the load. They follow each call of the usual load.
    pub(super) fn call_extras(&mut self, classes: Classes) {
        self.use_large_object();
        self.use_session();
        self.use_cart();
        self.call_guest();
        if classes.updates {
            self.call_notebook();
        }
        if classes.inventories {
            self.use_inventory();
        }
        if classes.errands {
            self.give_errand();
        }
        if classes.bursts {
            self.continue_burst();
        }
    }

    /// Calls a sandboxed actor, if the run has such actors.
    pub(super) fn call_guest(&mut self) {
        let Some(mut rng) = self.extras.guests.clone() else { return };
        let running: Vec<u16> = self.sim.running().map(|(node, _)| node.0).collect();
        if let Some(through) = running.get(rng.below(running.len() as u64) as usize) {
            self.at(*through, |caller| load::call_guest(caller, &mut rng));
        }
        self.extras.guests = Some(rng);
    }

    /// Makes one call of the present burst, if there is one.
    fn continue_burst(&mut self) {
        let Some((target, mut rng)) = self.extras.bursts.handle_call(self.sim.now()) else { return };
        let running: Vec<u16> = self.sim.running().map(|(node, _)| node.0).collect();
        if let Some(through) = running.get(rng.below(running.len() as u64) as usize) {
            self.at(*through, |caller| load::call_in_burst(caller, target, &mut rng));
        }
    }
}
