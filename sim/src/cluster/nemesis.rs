//! The planned faults that have not happened yet.
//!
//! In Jepsen, a *nemesis* is the process that injects faults while clients continue.

use std::collections::{BTreeMap, VecDeque};

use gritmesh_runtime::Instant;

use crate::faults::Intervention;
use crate::world::NodeIndex;

/// The pending interventions.
#[derive(Debug, Default)]
pub(super) struct Nemesis {
    pub(super) schedule: VecDeque<(Instant, Intervention)>,
    /// The time at which all faults end, if any are active.
    pub(super) until: Option<Instant>,
}

impl Nemesis {
    /// The time of the next intervention.
    pub(super) fn next(&self) -> Option<Instant> {
        self.schedule.front().map(|(at, _)| *at).or(self.until)
    }

    /// The build that each node has after the pending updates. Nodes without such an update are absent.
    pub(super) fn last_builds(&self) -> BTreeMap<NodeIndex, usize> {
        let mut builds = BTreeMap::new();
        for (_, intervention) in &self.schedule {
            if let Intervention::Update { node, build } = intervention {
                builds.insert(*node, *build);
            }
        }
        builds
    }
}
