//! Runs once a second: updates the [clocks](super::ticker), passivates idle actors, measures how busy the node is, and
//! checks for outages and conflicting actor types.

use std::sync::Arc;
use std::time::Duration;

use super::{Node, copies, deployments, observation, type_conflicts};
use crate::engine::Event;
use crate::passivation::{Memory, Sweep};

const PERIOD: Duration = Duration::from_secs(1);

/// Starts the task that runs every second. It ends with the node.
pub(super) fn start(node: &Arc<Node>) {
    let weak = Arc::downgrade(node);
    let clock = Arc::clone(&node.environment.clock);
    let spawn = Arc::clone(&node.environment.spawn);
    let mut next = clock.now();
    // Tell the engines the time now, so that due reminders and messages from outside need not wait a second.
    tell_time(node);
    node.environment.spawn.spawn(Box::pin(async move {
        let mut sweep = Sweep::default();
        loop {
            // After a pause of the process, missed seconds are not repeated.
            next = (next + PERIOD).max(clock.now());
            spawn.sleep_until(next).await;
            let Some(node) = weak.upgrade() else { return };
            second(&node, &mut sweep).await;
        }
    }));
}

async fn second(node: &Node, sweep: &mut Sweep) {
    let Node { environment, options, hosting, ticker, .. } = node;
    ticker.pass(environment.clock.now());
    tell_time(node);
    let memory = Memory { used: (options.memory_used)(), limit: options.memory_limit_bytes };
    let (now_s, idle_after_max) = (ticker.elapsed_seconds(), options.limits.actor.idle_after);
    let direct_calls = sweep.step(hosting.directory(), now_s, memory, idle_after_max).await;
    node.metrics.direct_calls.inc_by(direct_calls);
    copies::measure_activity(node);
    observation::check_for_outages(node);
    type_conflicts::look(node);
    deployments::look(node);
    if let Some(space) = environment.disk.space() {
        node.log.check_disk(space);
    }
}

fn tell_time(node: &Node) {
    let unix = node.environment.clock.unix_time();
    node.machines.tell_engines(|| Event::WallClock(unix));
}
