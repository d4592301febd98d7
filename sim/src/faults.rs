//! The fault plan of a run: it follows from the seed, and can be printed before the run starts.
//!
//! **Problem.** If every run has a few faults of every kind, some bugs never show: a retransmission hides a lost
//! reply, a crash hides a leak. A failure is also hard to understand if the run cannot list its faults.
//!
//! **Design.** *Swarm testing*: the seed turns each class of faults in [`Classes`] on or off for the whole
//! run. The active classes determine the options of the world and a schedule of [`Intervention`]s, all plain
//! data. The schedule covers the *safety* phase, in which no invariant may break. Every fault ends before the
//! phase does. The run then calls [`World::end_faults`](crate::World::end_faults) for the *liveness* phase,
//! in which the nodes must recover.
//!
//! *Bits flip* on only one disk during a whole run, and not before each shard has three voters. Flipped bits may
//! stay unread forever, so flips on a second disk, however much later, could destroy the other copy of a damaged
//! record. The affected node is restarted now and then, because it reads most of its data only at startup. With
//! one bad disk of three, another disk has every acknowledged write intact, and the node must recover its lost
//! data. Other faults continue at the same time.
//!
//! In other runs, data *rots* on one disk: single bits flip in old records, which perhaps nobody reads. The node is not
//! restarted for that, because its scrubber must find the damage.
//!
//! **Deliberately absent.** Judging correctness and recovery: that is the task of the checkers. Flipped bits on
//! two disks: no system could keep its promises then.

mod aims;
mod classes;
mod display;
mod draw;
mod intervention;
mod restricted;
mod schedule;
mod validate;

use std::time::Duration;

use gritmesh_runtime::{Environment, Seed};
use serde::{Deserialize, Serialize};

pub use aims::{Aim, AimedFault};
pub use classes::Classes;
pub use intervention::{Intervention, PlannedIntervention};
pub use validate::PlanError;

use crate::options::{DiskFaults, NetworkFaults, SchedulingFaults, TraceOptions, WorldOptions};
use crate::world::{NodeIndex, World};

/// The host name that is the only seed address of all nodes, if the class `names` is on.
pub(crate) const SEED_NAME: &str = "gm";

/// All faults of one run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// Length of the safety phase, in microseconds.
    pub duration_micros: u64,
    /// The active classes of faults.
    pub classes: Classes,
    /// Faults of tasks and timers.
    pub scheduling: SchedulingFaults,
    /// Latency and faults of links.
    pub network: NetworkFaults,
    /// Latency and faults of disks.
    pub disk: DiskFaults,
    /// Greatest drift of a clock in either direction, in millionths.
    pub drift_ppm_max: u32,
    /// The scheduled interventions, in order of time.
    pub schedule: Vec<PlannedIntervention>,
    /// The faults that may follow rare events on the nodes.
    #[serde(default)]
    pub aims: Vec<Aim>,
}

impl Plan {
    /// The plan of a seed for `nodes` nodes and a safety phase of `duration`.
    pub fn from_seed(seed: &Seed, nodes: u16, duration: Duration) -> Self {
        Self::of_classes(seed, Classes::from_seed(seed), nodes, duration)
    }

    /// Draws a plan for given classes of faults. The faults that a class gets do not depend on which other classes are
    /// active.
    pub fn of_classes(seed: &Seed, classes: Classes, nodes: u16, duration: Duration) -> Self {
        let rng = |label: &str| seed.child(label).rng();
        Self {
            duration_micros: u64::try_from(duration.as_micros()).unwrap_or(u64::MAX),
            classes,
            scheduling: draw::scheduling(classes, &mut rng("scheduling")),
            network: draw::network(classes, &mut rng("network")),
            disk: draw::disk(classes, &mut rng("disk")),
            drift_ppm_max: if classes.drift { draw::drift_ppm_max(&mut rng("drift")) } else { 0 },
            schedule: schedule::draw(seed, classes, nodes, duration),
            aims: if classes.aims { aims::draw(seed) } else { Vec::new() },
        }
    }

    /// The options of the world for this plan.
    pub fn options(&self, trace: TraceOptions) -> WorldOptions {
        WorldOptions {
            scheduling: self.scheduling,
            network: self.network,
            disk: self.disk,
            drift_ppm_max: self.drift_ppm_max,
            trace,
        }
    }

    /// Makes only these classes active, and removes the faults of all others. The remaining faults stay the
    /// same.
    #[must_use]
    pub fn restricted_to(mut self, classes: Classes) -> Self {
        self.classes = classes;
        self.schedule.retain(|planned| planned.intervention.is_on(classes));
        if !classes.aims {
            self.aims.clear();
        }
        if !classes.drift {
            self.drift_ppm_max = 0;
        }
        self.scheduling.yields &= classes.yields;
        if !classes.late_tasks {
            (self.scheduling.late, self.scheduling.late_micros_max) = (0.0, 0);
        }
        if !classes.late_timers {
            self.scheduling.timers_late_micros_max = 0;
        }
        restricted::restrict_network(&mut self.network, classes);
        restricted::restrict_disk(&mut self.disk, classes);
        self
    }

    /// Splits the schedule into *spans*. A span contains the interventions of one fault, such as a crash and its
    /// restart, or a partition and its healing.
    pub fn spans(&self) -> Vec<Vec<PlannedIntervention>> {
        let mut spans: Vec<Vec<PlannedIntervention>> = Vec::new();
        for planned in &self.schedule {
            let begun = |span: &&mut Vec<PlannedIntervention>| {
                span.len() == 1 && planned.intervention.ends(&span[0].intervention)
            };
            match spans.iter_mut().find(begun) {
                Some(span) => span.push(planned.clone()),
                None => spans.push(vec![planned.clone()]),
            }
        }
        spans
    }

    /// Replaces the schedule with the interventions of these spans.
    #[must_use]
    pub fn with_spans(mut self, spans: &[Vec<PlannedIntervention>]) -> Self {
        self.schedule = spans.concat();
        self.schedule.sort_by_key(|planned| planned.at_micros);
        self
    }
}

impl World {
    /// Performs an intervention. A restart returns the environment of the new process. The caller then builds a
    /// node on it and [`attach`](Self::attach)es it.
    pub fn apply(&mut self, intervention: &Intervention) -> Option<(NodeIndex, Environment)> {
        match intervention {
            Intervention::Partition(partition) => self.partition(partition),
            Intervention::Heal => self.heal(),
            Intervention::CutPair { one, other, one_way } => self.cut_pair(*one, *other, *one_way),
            Intervention::MendPair { one, other } => self.mend_pair(*one, *other),
            Intervention::Reset(node) => self.reset_connections(*node),
            Intervention::Crash(node) => self.kill(*node),
            Intervention::Restart(node) => return Some((*node, self.restart(*node))),
            Intervention::Reboot(node) if self.is_running(*node) => {
                return Some((*node, self.restart(*node)));
            }
            Intervention::Reboot(_) => {}
            Intervention::Leave(node) | Intervention::Update { node, .. } => self.shut_down(*node),
            Intervention::Return(node) | Intervention::Join(node) | Intervention::Updated(node) => {
                return (!self.is_running(*node)).then(|| (*node, self.restart(*node)));
            }
            Intervention::Stall(node) => self.stall(*node),
            Intervention::Resume(node) => self.resume(*node),
            Intervention::JumpWallClock { node, millis } => self.jump_wall_clock(*node, *millis),
            Intervention::SlowLink { from, to, factor } => self.slow_link(*from, *to, *factor),
            Intervention::FullDisk { node, full } => {
                let faults = DiskFaults { full: *full, ..self.disk_faults(*node) };
                self.set_disk_faults(*node, faults);
            }
            Intervention::FlipBits { node, per_million } => {
                let flipped_bits = f64::from(*per_million) / 1e6;
                self.set_disk_faults(*node, DiskFaults { flipped_bits, ..self.disk_faults(*node) });
            }
            Intervention::Rot { node, pick } => self.rot(*node, *pick),
            Intervention::ReplaceDisk(node) => self.replace_disk(*node),
            Intervention::Absent(node) => self.kill(*node),
            Intervention::Name(nodes) => self.set_name(SEED_NAME, nodes),
            Intervention::Lie { node, per_million } => self.set_lies(*node, *per_million),
        }
        None
    }
}

#[cfg(test)]
mod tests;
