//! Checks whether a plan can be carried out. Plans may have been edited by hand.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Intervention, Plan, PlannedIntervention};
use crate::world::{NodeIndex, Partition};

/// The greatest drift of a clock. Leases tolerate a difference of one percent between two clocks.
const DRIFT_PPM_MAX: u64 = 5_000;

/// The greatest delay of each task and timer. These delays apply during the whole run. Use a stall for a longer pause.
const LATE_MICROS_MAX: u64 = 100_000;

/// The greatest latency of links and disks. Operations that began under faults must end long before the cluster has to be
/// well again. Jitter may grow 32-fold, so its limit is [`LATE_MICROS_MAX`].
const LATENCY_MICROS_MAX: u64 = 1_000_000;

/// The greatest delay and duration of an aimed fault: a day, like the longest run.
const AIM_MICROS_MAX: u64 = 86_400_000_000;

/// Why a plan cannot be carried out, or would test nothing.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum PlanError {
    /// A fault concerns a node that the run does not have.
    #[error("the fault at {at:?}, \"{fault}\", names {node}, but the run has {nodes} nodes, n0 to n{}", nodes - 1)]
    NoSuchNode {
        /// Time of the fault since the start of the safety phase.
        at: Duration,
        /// The fault that names the node.
        fault: Intervention,
        /// The node that the run does not have.
        node: NodeIndex,
        /// The number of nodes in the run.
        nodes: u16,
    },
    /// A fault is scheduled after the end of the safety phase.
    #[error(
        "the fault at {at:?}, \"{fault}\", comes after the end of the faults at {end:?}: set `seconds` higher"
    )]
    AfterEnd {
        /// Time of the fault since the start of the safety phase.
        at: Duration,
        /// The fault that comes too late.
        fault: Intervention,
        /// The end of the safety phase.
        end: Duration,
    },
    /// A fault names a node twice, for example on both sides of a partition.
    #[error("the fault at {at:?}, \"{fault}\", names {node} twice")]
    Twice {
        /// Time of the fault since the start of the safety phase.
        at: Duration,
        /// The fault that names the node twice.
        fault: Intervention,
        /// The node that the fault names twice.
        node: NodeIndex,
    },
    /// From some time until the end of the faults, no majority of the nodes runs and can communicate.
    #[error(
        "from {since:?} to the end of the faults no majority of the {nodes} nodes works together: {away}; add \
         interventions that end these faults"
    )]
    NoMajority {
        /// The beginning of this period, as time since the start of the safety phase.
        since: Duration,
        /// The number of nodes in the run.
        nodes: u16,
        /// The unavailable nodes, with the reasons.
        away: String,
    },
    /// The host name is the only seed address of the nodes, but at the end it does not resolve to all of
    /// them.
    #[error(
        "the class `names` is on, but at the end the host name does not resolve to all {nodes} nodes: add an `intervention.Name` with all of them"
    )]
    IncompleteName {
        /// The number of nodes to which the name must resolve.
        nodes: u16,
    },
    /// A probability is not between 0 and 1.
    #[error("`{name}` is {value}, but a probability is from 0 to 1")]
    Chance {
        /// The name of the option with the probability.
        name: &'static str,
        /// The value that is not between 0 and 1.
        value: f64,
    },
    /// A drift or a delay is so large that no node could keep its promises.
    #[error("`{name}` is {value}, and must be at most {most}")]
    TooLarge {
        /// The name of the option.
        name: &'static str,
        /// The value that is too large.
        value: u64,
        /// The largest allowed value.
        most: u64,
    },
    /// A fault that must be limited to one disk is set for all of them.
    #[error("`{name}` would affect all disks at once: plan this fault for one node in `schedule`")]
    AllDisks {
        /// The name of the option.
        name: &'static str,
    },
    /// The plan replaces more than one disk. A shard may not have replaced its first lost replica by then.
    #[error("the plan replaces more than one disk, which could destroy a majority: keep one `ReplaceDisk`")]
    SecondReplacement,
    /// The plan damages the data of more than one disk. No intact copy of a record may be left then.
    #[error(
        "the plan damages the disks of {one} and {other}, which could destroy a majority: keep `FlipBits`, `Rot` and \
         `ReplaceDisk` on one node, or switch on only one of `flipped_bits`, `rotting_disks` and `replaced_disks`"
    )]
    SecondDamagedDisk {
        /// The node whose disk is damaged first.
        one: NodeIndex,
        /// The next node whose disk is damaged.
        other: NodeIndex,
    },
    /// The least latency is greater than the greatest latency.
    #[error("`{name}.latency_micros_min` is more than `{name}.latency_micros_max`")]
    Latency {
        /// The part of the plan: `network` or `disk`.
        name: &'static str,
    },
    /// An aimed fault names a rare event that does not exist.
    #[error("an aim has the mark {mark}, but marks have the numbers 0 to {last}")]
    NoSuchMark {
        /// The invalid index of the rare event.
        mark: u8,
        /// The greatest valid index of a rare event.
        last: usize,
    },
}

impl Plan {
    /// Checks that a run with this number of nodes can carry out the plan, and that the cluster can still work when the
    /// plan ends.
    ///
    /// # Errors
    /// If the plan is invalid, or ends with a period in which no majority of the nodes is available.
    pub fn check(&self, nodes: u16) -> Result<(), PlanError> {
        self.check_options()?;
        for planned in &self.schedule {
            self.check_fault(planned, nodes)?;
        }
        self.check_disks()?;
        let shown = self.schedule.iter().rev().find_map(|planned| match &planned.intervention {
            Intervention::Name(shown) => Some(shown.iter().collect::<BTreeSet<_>>().len()),
            _ => None,
        });
        if self.classes.names && shown != Some(usize::from(nodes)) {
            return Err(PlanError::IncompleteName { nodes });
        }
        self.check_majority(nodes)
    }

    fn check_options(&self) -> Result<(), PlanError> {
        let chances = [
            ("scheduling.late", self.scheduling.late),
            ("network.retransmit", self.network.retransmit),
            ("network.vanish", self.network.vanish),
            ("network.duplicate", self.network.duplicate),
            ("network.overtake", self.network.overtake),
            ("disk.slow", self.disk.slow),
            ("disk.write_error", self.disk.write_error),
            ("disk.read_error", self.disk.read_error),
            ("disk.flipped_bits", self.disk.flipped_bits),
        ];
        if let Some((name, value)) = chances.into_iter().find(|(_, chance)| !(0.0..=1.0).contains(chance)) {
            return Err(PlanError::Chance { name, value });
        }
        if self.disk.full || self.disk.flipped_bits > 0.0 {
            return Err(PlanError::AllDisks {
                name: if self.disk.full { "disk.full" } else { "disk.flipped_bits" },
            });
        }
        self.check_bounds()?;
        let latencies = [
            ("network", self.network.latency_micros_min, self.network.latency_micros_max),
            ("disk", self.disk.latency_micros_min, self.disk.latency_micros_max),
        ];
        if let Some((name, ..)) = latencies.into_iter().find(|(_, least, most)| least > most) {
            return Err(PlanError::Latency { name });
        }
        let last = gritmesh_core::Mark::ALL.len() - 1;
        match self.aims.iter().find(|aim| aim.mark().is_none()) {
            Some(aim) => Err(PlanError::NoSuchMark { mark: aim.mark, last }),
            None => Ok(()),
        }
    }

    fn check_bounds(&self) -> Result<(), PlanError> {
        let Self { scheduling, network, disk, .. } = self;
        let of_run = [
            ("drift_ppm_max", self.drift_ppm_max, DRIFT_PPM_MAX),
            ("scheduling.late_micros_max", scheduling.late_micros_max, LATE_MICROS_MAX),
            ("scheduling.timers_late_micros_max", scheduling.timers_late_micros_max, LATE_MICROS_MAX),
            ("network.latency_micros_max", network.latency_micros_max, LATENCY_MICROS_MAX),
            ("network.jitter_micros", network.jitter_micros, LATE_MICROS_MAX),
            ("disk.latency_micros_max", disk.latency_micros_max, LATENCY_MICROS_MAX),
            ("disk.slow_micros_max", disk.slow_micros_max, LATENCY_MICROS_MAX),
        ];
        let of_aims = self.aims.iter().flat_map(|aim| {
            [
                ("aims.per_million", aim.per_million.into(), 1_000_000),
                ("aims.delay_micros_max", aim.delay_micros_max, AIM_MICROS_MAX),
                ("aims.lasts_micros_max", aim.lasts_micros_max, AIM_MICROS_MAX),
            ]
        });
        let mut all = of_run.into_iter().map(|(name, value, most)| (name, value.into(), most)).chain(of_aims);
        match all.find(|(_, value, most)| value > most) {
            Some((name, value, most)) => Err(PlanError::TooLarge { name, value, most }),
            None => Ok(()),
        }
    }

    fn check_fault(&self, planned: &PlannedIntervention, nodes: u16) -> Result<(), PlanError> {
        let (at, fault) = (planned.at(), &planned.intervention);
        if let Some(node) = fault.nodes().into_iter().find(|node| node.0 >= nodes) {
            return Err(PlanError::NoSuchNode { at, fault: fault.clone(), node, nodes });
        }
        let end = Duration::from_micros(self.duration_micros);
        if at > end {
            return Err(PlanError::AfterEnd { at, fault: fault.clone(), end });
        }
        let mut seen = BTreeSet::new();
        match fault.nodes().into_iter().find(|node| !seen.insert(*node)) {
            Some(node) => Err(PlanError::Twice { at, fault: fault.clone(), node }),
            None => Ok(()),
        }
    }

    /// Checks that at most one disk loses data. Otherwise a run would blame the nodes for a loss that nothing can repair.
    fn check_disks(&self) -> Result<(), PlanError> {
        let replaces =
            |planned: &&PlannedIntervention| matches!(planned.intervention, Intervention::ReplaceDisk(_));
        if self.schedule.iter().filter(replaces).count() > 1 {
            return Err(PlanError::SecondReplacement);
        }
        let mut damaged = self.schedule.iter().filter_map(|planned| match planned.intervention {
            Intervention::FlipBits { node, per_million: 1.. }
            | Intervention::Rot { node, .. }
            | Intervention::ReplaceDisk(node) => Some(node),
            _ => None,
        });
        let Some(one) = damaged.next() else { return Ok(()) };
        match damaged.find(|node| *node != one) {
            Some(other) => Err(PlanError::SecondDamagedDisk { one, other }),
            None => Ok(()),
        }
    }

    /// Checks that the plan does not end with a period in which no majority of the nodes runs and can communicate.
    fn check_majority(&self, nodes: u16) -> Result<(), PlanError> {
        let (mut outages, mut lost_since) = (Outages::default(), None);
        for planned in &self.schedule {
            outages.apply(&planned.intervention);
            lost_since =
                if outages.leave_majority(nodes) { None } else { lost_since.or_else(|| Some(planned.at())) };
        }
        // A loss of the majority at the last instant of the plan is accepted, because it lasts for no time.
        let end = Duration::from_micros(self.duration_micros);
        let Some(since) = lost_since.filter(|since| *since < end) else { return Ok(()) };
        Err(PlanError::NoMajority { since, nodes, away: outages.reasons().join(", ") })
    }
}

/// The nodes and links that do not work at some time of a plan.
#[derive(Default)]
struct Outages {
    stopped: BTreeSet<NodeIndex>,
    stalled: BTreeSet<NodeIndex>,
    /// The links that partitions block, each in one direction.
    blocked: BTreeSet<(NodeIndex, NodeIndex)>,
    /// The links that are cut in at least one direction.
    cut: BTreeSet<(NodeIndex, NodeIndex)>,
}

impl Outages {
    fn apply(&mut self, intervention: &Intervention) {
        match intervention {
            Intervention::Crash(node)
            | Intervention::Leave(node)
            | Intervention::Update { node, .. }
            | Intervention::ReplaceDisk(node)
            | Intervention::Absent(node) => self.stopped.extend([*node]),
            Intervention::Restart(node)
            | Intervention::Return(node)
            | Intervention::Updated(node)
            | Intervention::Join(node) => {
                self.stopped.remove(node);
                self.stalled.remove(node);
            }
            Intervention::Stall(node) => self.stalled.extend([*node]),
            Intervention::Resume(node) => self.stalled.retain(|other| other != node),
            Intervention::Partition(partition) => self.blocked.extend(partition.links()),
            Intervention::Heal => {
                self.blocked.clear();
                self.cut.clear();
            }
            Intervention::CutPair { one, other, .. } => self.cut.extend([(*one, *other)]),
            Intervention::MendPair { one, other } => {
                self.cut.retain(|link| ![(*one, *other), (*other, *one)].contains(link));
            }
            _ => {}
        }
    }

    /// Whether some running node can exchange messages with a majority of the nodes, counting itself.
    fn leave_majority(&self, nodes: u16) -> bool {
        let runs = |node: &NodeIndex| !self.stopped.contains(node) && !self.stalled.contains(node);
        let running: Vec<NodeIndex> = (0..nodes).map(NodeIndex).filter(runs).collect();
        let is_open = |link| !self.blocked.contains(&link) && !self.cut.contains(&link);
        running.iter().any(|&leader| {
            let reached =
                running.iter().filter(|&&other| is_open((leader, other)) && is_open((other, leader)));
            2 * reached.count() > usize::from(nodes)
        })
    }

    fn reasons(&self) -> Vec<String> {
        let nodes = self.stopped.union(&self.stalled).map(|node| format!("{node} does not come back"));
        let links =
            self.cut.iter().map(|(one, other)| format!("the link of {one} and {other} is not mended"));
        let partition = (!self.blocked.is_empty()).then(|| "a partition is not healed".to_owned());
        nodes.chain(links).chain(partition).collect()
    }
}

impl Intervention {
    /// The nodes that the intervention names, with duplicates.
    pub(crate) fn nodes(&self) -> Vec<NodeIndex> {
        match self {
            Self::Partition(Partition::Groups(groups)) => groups.concat(),
            Self::Partition(Partition::OneWay { from, to }) => [from.as_slice(), to].concat(),
            Self::Heal => Vec::new(),
            Self::CutPair { one, other, .. } | Self::MendPair { one, other } => vec![*one, *other],
            Self::SlowLink { from, to, .. } => vec![*from, *to],
            Self::Name(nodes) => nodes.clone(),
            Self::Crash(node)
            | Self::Restart(node)
            | Self::Reset(node)
            | Self::Reboot(node)
            | Self::Leave(node)
            | Self::ReplaceDisk(node)
            | Self::Absent(node)
            | Self::Join(node)
            | Self::Return(node)
            | Self::Update { node, .. }
            | Self::Updated(node)
            | Self::Stall(node)
            | Self::Resume(node)
            | Self::JumpWallClock { node, .. }
            | Self::FullDisk { node, .. }
            | Self::FlipBits { node, .. }
            | Self::Rot { node, .. }
            | Self::Lie { node, .. } => vec![*node],
        }
    }
}
