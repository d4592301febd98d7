//! Checks that the time of a node follows a jump of its wall clock only after the jump has lasted long enough.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{Incarnation, NodeId};

use crate::cluster::Sim;
use crate::history::{History, Violation};
use crate::world::NodeIndex;

/// Greatest allowed jump of a node's time between two checks, in milliseconds. Nodes compare their time with the wall
/// clock every second, and adopt differences of up to a second at once.
const STEP_MS_MAX: u64 = 2_000;

/// Detects jumps in the time of nodes. Remembers how far each process was ahead of the simulator at the last check.
#[derive(Debug)]
pub(super) struct Clocks {
    believed_after: Duration,
    ahead_ms: BTreeMap<NodeIndex, (Start, i128)>,
}

/// Identifies one incarnation of a node. A node with a new disk has a new identity.
type Start = (NodeId, Incarnation);

impl Clocks {
    /// Creates the check. Nodes accept a jump of the wall clock after it has lasted for `believed_after`.
    pub(super) const fn new(believed_after: Duration) -> Self {
        Self { believed_after, ahead_ms: BTreeMap::new() }
    }

    /// Checks all nodes. Must be called about once a second.
    pub(super) fn check(&mut self, sim: &Sim, history: &mut History) {
        let now = sim.now();
        if now.as_nanos() >= self.believed_after.as_nanos() as u64 {
            return;
        }
        for (number, node) in sim.running() {
            let ahead_ms = i128::from(node.unix_time().0) - i128::from(now.as_nanos() / 1_000_000);
            let start = (node.info().node_id, node.info().incarnation);
            let before = self.ahead_ms.insert(number, (start, ahead_ms));
            let Some((_, before_ms)) = before.filter(|(before, _)| *before == start) else { continue };
            if ahead_ms.abs_diff(before_ms) > u128::from(STEP_MS_MAX) {
                let detail = format!("the time of {number} jumps from {before_ms} to {ahead_ms} ms");
                history.violations.push((now, Violation::Clock, detail));
            }
        }
    }
}
