//! Looks for tasks and calls that nodes never finish.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_core::Node;

use super::phases::Phases;
use crate::cluster::Sim;
use crate::history::Violation;
use crate::world::NodeIndex;

/// Maximum number of background tasks of an idle node.
const OWN_TASKS_MAX: usize = 9;

/// How long a node may continue work for clients after the last client has gone. It is longer than the longest timeout
/// of a call.
const LEAK_LIMIT: Duration = Duration::from_secs(120);

impl Phases<'_> {
    /// Checks that nodes finish all work after the last client has gone. Remaining tasks or calls would accumulate.
    pub(super) fn check_leaks(&mut self) {
        let leaks = |sim: &Sim| {
            let of_node = |(number, node): (NodeIndex, &Arc<Node>)| {
                let (tasks, calls) = (sim.world().tasks(number), node.calls_under_way());
                let leaks = tasks > OWN_TASKS_MAX || calls > 0;
                leaks.then(|| format!("{number} has {tasks} tasks and {calls} calls under way"))
            };
            sim.running().filter_map(of_node).collect::<Vec<_>>()
        };
        if !self.sim.run_until(LEAK_LIMIT, |sim| leaks(sim).is_empty()) {
            let (now, leaks) = (self.sim.now(), leaks(self.sim));
            let leaks = leaks.into_iter().map(|leak| (now, Violation::Leak, leak));
            self.history.lock().violations.extend(leaks);
        }
    }
}
