//! Looks for tasks and calls that nodes never finish, and for timers, snapshots and memory that they never release.

use std::time::Duration;

use super::phases::Phases;
use crate::cluster::Sim;
use crate::history::Violation;

/// Maximum number of background tasks of an idle node.
const OWN_TASKS_MAX: usize = 9;

/// Maximum number of timers of an idle node: one for each background task.
const OWN_TIMERS_MAX: usize = OWN_TASKS_MAX;

/// How long a node may continue work for clients after the last client has gone. It is longer than the longest timeout
/// of a call.
const LEAK_LIMIT: Duration = Duration::from_secs(120);

impl Phases<'_> {
    /// Checks that nodes finish all work after the last client has gone. Anything that remains would accumulate.
    pub(super) fn check_leaks(&mut self) {
        if !self.sim.run_until(LEAK_LIMIT, |sim| leaks(sim).is_empty()) {
            let (now, leaks) = (self.sim.now(), leaks(self.sim));
            let leaks = leaks.into_iter().map(|leak| (now, Violation::Leak, leak));
            self.history.lock().violations.extend(leaks);
        }
    }
}

/// Describes what the running nodes have in excess of an idle node.
fn leaks(sim: &Sim) -> Vec<String> {
    let (world, mut found) = (sim.world(), Vec::new());
    for (number, node) in sim.running() {
        for (count, most, what) in [
            (world.tasks(number), OWN_TASKS_MAX, "tasks"),
            (node.calls_under_way(), 0, "calls under way"),
            (world.timers(number), OWN_TIMERS_MAX, "timers"),
            (world.open_snapshots(number), 0, "open snapshots of its disk"),
            (world.unfreed_processes(number), 0, "ended processes in memory"),
        ] {
            found.extend((count > most).then(|| format!("{number} has {count} {what}")));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::world::NodeIndex;

    /// Checks that the value from `leak` is found as long as it exists.
    fn is_found<T>(expected: &str, leak: impl FnOnce(&mut Sim) -> T) {
        let is_clean = |sim: &Sim| sim.is_ready() && leaks(sim).is_empty();
        let mut sim = Sim::new(1).nodes(1).start();
        let leaked = leak(&mut sim);
        assert!(!sim.run_until(LEAK_LIMIT, is_clean));
        assert!(matches!(&leaks(&sim)[..], [found] if found.ends_with(expected)), "{:?}", leaks(&sim));
        drop(leaked);
        assert!(sim.run_until(LEAK_LIMIT, is_clean), "{:?}", leaks(&sim));
    }

    #[test]
    fn forgotten_timers_are_found() {
        is_found("timers", |sim| {
            let environment = sim.world().environment(NodeIndex(0));
            let begin = |_| {
                let mut sleep = environment.spawn.sleep_until(environment.clock.now() + 2 * LEAK_LIMIT);
                assert_eq!((&mut sleep).now_or_never(), None);
                sleep
            };
            (0..=OWN_TIMERS_MAX).map(begin).collect::<Vec<_>>()
        });
    }

    #[test]
    fn an_open_snapshot_is_found() {
        is_found("1 open snapshots of its disk", |sim| sim.world().environment(NodeIndex(0)).disk.snapshot());
    }

    #[test]
    fn a_crashed_node_that_stays_in_memory_is_found() {
        is_found("1 ended processes in memory", |sim| {
            let node = sim.node(0).cloned();
            sim.restart(0);
            node
        });
    }
}
