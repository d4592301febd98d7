//! Triggers aimed faults after rare events on the nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_core::Mark;
use gritmesh_runtime::{Instant, Rng, Seed};
use parking_lot::Mutex;

use crate::cluster::Sim;
use crate::faults::{Aim, AimedFault, Intervention};
use crate::world::{NodeIndex, TraceWriter};

/// Counts of rare events, and pending aimed faults.
#[derive(Debug)]
pub(super) struct Aiming {
    rng: Rng,
    /// A separate random generator for faults at the marks that were added to the simulator later. Thus a new mark does
    /// not change the other faults of existing seeds.
    later: Rng,
    /// The aimed faults, each with the number of times that it may still occur. Empty after the faults have
    /// ended.
    aims: Vec<(Aim, u32)>,
    /// The start of the faults. `None` until the safety phase begins; rare events trigger no faults before it.
    begin: Option<Instant>,
    nodes: u16,
    /// The pending interventions, by their due time.
    due: BTreeMap<(Instant, u64), Intervention>,
    number: u64,
    /// How often each rare event has happened.
    reached: BTreeMap<Mark, u64>,
}

/// The aimed faults of a run. All its processes share them.
pub(super) type SharedAiming = Arc<Mutex<Aiming>>;

impl Aiming {
    pub(super) fn new(aims: &[Aim], nodes: u16, seed: &Seed) -> Self {
        Self {
            rng: seed.rng(),
            later: seed.child("later marks").rng(),
            aims: aims.iter().map(|aim| (*aim, aim.times)).collect(),
            begin: None,
            nodes,
            due: BTreeMap::new(),
            number: 0,
            reached: BTreeMap::new(),
        }
    }

    /// Enables aimed faults, because the safety phase begins.
    pub(super) fn arm(&mut self, now: Instant) {
        self.begin = Some(now);
    }

    /// The start of the safety phase, from which the times of planned faults count.
    pub(super) fn begin(&self) -> Option<Instant> {
        self.begin
    }

    /// Counts a rare event on a node, and schedules the faults that it triggers.
    pub(super) fn reach(&mut self, node: NodeIndex, mark: Mark, notes: &TraceWriter) {
        *self.reached.entry(mark).or_default() += 1;
        if self.begin.is_none() {
            return;
        }
        for at in 0..self.aims.len() {
            let (aim, left) = self.aims[at];
            let hits = aim.mark() == Some(mark)
                && left > 0
                && self.rng(aim).below(1_000_000) < aim.per_million.into();
            if hits {
                self.aims[at].1 -= 1;
                self.aim(node, aim, notes);
            }
        }
    }

    fn aim(&mut self, node: NodeIndex, aim: Aim, notes: &TraceWriter) {
        let at = notes.now() + Duration::from_micros(self.rng(aim).below(aim.delay_micros_max + 1));
        let end = at + Duration::from_micros(1 + self.rng(aim).below(aim.lasts_micros_max));
        for (begins, ends) in self.interventions(node, aim) {
            self.plan(at, begins);
            self.plan(end, ends);
        }
        notes.interrupt(self.next().unwrap_or(at));
    }

    fn rng(&mut self, aim: Aim) -> &mut Rng {
        if aim.is_later() { &mut self.later } else { &mut self.rng }
    }

    /// Returns pairs of interventions: the first of each pair begins the fault, and the second ends it.
    fn interventions(&mut self, node: NodeIndex, aim: Aim) -> Vec<(Intervention, Intervention)> {
        let others: Vec<NodeIndex> = (0..self.nodes).map(NodeIndex).filter(|other| *other != node).collect();
        let cut = |one: NodeIndex, other: NodeIndex, one_way: bool| {
            (Intervention::CutPair { one, other, one_way }, Intervention::MendPair { one, other })
        };
        match aim.fault {
            AimedFault::Crash => vec![(Intervention::Crash(node), Intervention::Return(node))],
            AimedFault::Stall => vec![(Intervention::Stall(node), Intervention::Resume(node))],
            AimedFault::CutOff => others.into_iter().map(|other| cut(node, other, false)).collect(),
            AimedFault::Mute => others.into_iter().map(|other| cut(node, other, true)).collect(),
            AimedFault::Deaf => others.into_iter().map(|other| cut(other, node, true)).collect(),
            AimedFault::CutOne => {
                let other = others.get(self.rng(aim).below(others.len().max(1) as u64) as usize);
                other.map(|other| cut(node, *other, false)).into_iter().collect()
            }
        }
    }

    fn plan(&mut self, at: Instant, intervention: Intervention) {
        self.due.insert((at, self.number), intervention);
        self.number += 1;
    }

    /// The due time of the next intervention.
    fn next(&self) -> Option<Instant> {
        self.due.keys().next().map(|(at, _)| *at)
    }

    /// Removes and returns the interventions that are due.
    pub(super) fn take_due(&mut self, sim: &mut Sim) -> Vec<Intervention> {
        let now = sim.now();
        let mut due = Vec::new();
        while let Some(entry) = self.due.first_entry().filter(|entry| entry.key().0 <= now) {
            due.push(entry.remove());
        }
        sim.world_mut().interrupt(self.next());
        due
    }

    /// Disables aimed faults. Returns the interventions that end the active ones.
    pub(super) fn disarm(&mut self, sim: &mut Sim) -> Vec<Intervention> {
        self.aims.clear();
        sim.world_mut().interrupt(None);
        std::mem::take(&mut self.due).into_values().collect()
    }

    /// How often each rare event has happened.
    pub(super) fn reached(&self) -> BTreeMap<Mark, u64> {
        self.reached.clone()
    }
}
