//! Checks whether a plan can be carried out. Plans may have been edited by hand.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Intervention, Plan, PlannedIntervention};
use crate::world::{NodeIndex, Partition};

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
    /// A fault names a node twice, as on both sides of a partition.
    #[error("the fault at {at:?}, \"{fault}\", names {node} twice")]
    Twice {
        /// Time of the fault since the start of the safety phase.
        at: Duration,
        /// The fault that names the node twice.
        fault: Intervention,
        /// The node that the fault names twice.
        node: NodeIndex,
    },
    /// From some time on, no majority of the nodes runs and can communicate until the end of the faults.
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
        /// The value that is no probability.
        value: f64,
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
        /// The number that stands for no rare event.
        mark: u8,
        /// The greatest valid number.
        last: usize,
    },
}

impl Plan {
    /// Checks that a run with this number of nodes can carry out the plan, and that the plan tests something.
    ///
    /// # Errors
    /// If the plan is invalid, or if no majority of nodes is available until the end.
    pub fn check(&self, nodes: u16) -> Result<(), PlanError> {
        self.check_options()?;
        for planned in &self.schedule {
            self.check_fault(planned, nodes)?;
        }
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

    /// Checks that the plan does not end with a period in which no majority of the nodes runs and can communicate.
    fn check_majority(&self, nodes: u16) -> Result<(), PlanError> {
        let (mut away, mut groups, mut lost_since) = (BTreeSet::new(), Vec::new(), None);
        for planned in &self.schedule {
            match &planned.intervention {
                Intervention::Crash(node)
                | Intervention::Leave(node)
                | Intervention::Update { node, .. }
                | Intervention::Stall(node)
                | Intervention::ReplaceDisk(node)
                | Intervention::Absent(node) => {
                    away.insert(*node);
                }
                Intervention::Restart(node)
                | Intervention::Return(node)
                | Intervention::Updated(node)
                | Intervention::Resume(node)
                | Intervention::Join(node) => {
                    away.remove(node);
                }
                Intervention::Partition(Partition::Groups(parts)) => groups.clone_from(parts),
                Intervention::Heal => groups.clear(),
                _ => continue,
            }
            let at = planned.at();
            lost_since = if has_majority(nodes, &away, &groups) { None } else { lost_since.or(Some(at)) };
        }
        // A majority that is lost only at the end was there during the whole plan.
        let end = Duration::from_micros(self.duration_micros);
        let Some(since) = lost_since.filter(|since| *since < end) else { return Ok(()) };
        let mut reasons: Vec<String> = away.iter().map(|node| format!("{node} does not come back")).collect();
        if !groups.is_empty() {
            reasons.push("a partition is not healed".to_owned());
        }
        Err(PlanError::NoMajority { since, nodes, away: reasons.join(", ") })
    }
}

/// Whether more than half of the nodes run and can communicate. `away` contains the nodes that do not run, and `groups`
/// the sides of a partition.
fn has_majority(nodes: u16, away: &BTreeSet<NodeIndex>, groups: &[Vec<NodeIndex>]) -> bool {
    let running: Vec<NodeIndex> = (0..nodes).map(NodeIndex).filter(|node| !away.contains(node)).collect();
    // A node in no group reaches all others.
    let together = |group: &Vec<NodeIndex>| {
        let apart = |node: &&NodeIndex| groups.iter().any(|other| other != group && other.contains(node));
        running.iter().filter(|node| !apart(node)).count()
    };
    2 * groups.iter().map(together).max().unwrap_or(running.len()) > usize::from(nodes)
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
