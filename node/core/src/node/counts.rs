//! Updates the node's metrics as events happen, and reports rare events to the simulator.
//! [`gauges`](super::gauges) computes the other metrics.

use std::sync::Arc;

use gritmesh_actor::OnCommit;
use gritmesh_membership::View;
use gritmesh_runtime::{Instant, ShardId};

use super::Node;
use crate::engine::{Metric, Report};
use crate::metrics::StateLabel;
use crate::watcher::{Mark, ObjectMark, Watcher};

/// Tells the simulator that the rare event `mark` has happened on this node. Does nothing outside of a
/// simulated run.
pub(super) fn reach(node: &Node, shard: Option<ShardId>, mark: Mark) {
    if let Some(watcher) = &node.options.watcher {
        watcher.reaches(shard, mark);
    }
}

/// Tells the simulator that the rare event `mark` has happened to a large object.
pub(super) fn reach_object(node: &Node, mark: ObjectMark) {
    if let Some(watcher) = &node.options.watcher {
        watcher.reaches_object(mark);
    }
}

/// Updates the metrics for an event of an engine.
pub(super) fn count(node: &Node, counted: Metric) {
    let metrics = &node.metrics;
    let reached = |mark, counter| {
        reach(node, None, mark);
        counter
    };
    let counter = match counted {
        Metric::Redirected => reached(Mark::Redirects, &metrics.redirects),
        Metric::Detoured => reached(Mark::Detours, &metrics.detoured),
        Metric::Relayed => reached(Mark::Relays, &metrics.relayed),
        Metric::Damaged => reached(Mark::FindsDamage, &metrics.damaged),
        Metric::Repaired => reached(Mark::Repairs, &metrics.repaired),
        Metric::MalformedConsensus => &metrics.malformed,
        Metric::BadTransfer => &metrics.bad_transfers,
        Metric::Led => &metrics.leaderships_won,
        Metric::Committed { shard, index, commands } => {
            node.options.watcher.iter().for_each(|watcher| watcher.commits(shard, index));
            metrics.committed.inc_by(commands);
            return;
        }
        Metric::Forgotten(answers) => {
            metrics.forgotten_answers.inc_by(answers);
            return;
        }
        Metric::LettersExpired(letters) => {
            metrics.storage.expired_letters.inc_by(letters);
            return;
        }
        Metric::Refused(actors) => {
            node.options.watcher.iter().for_each(|watcher| watcher.refuses_steps(&actors));
            metrics.refused_steps.inc_by(actors.len() as u64);
            return;
        }
        Metric::UnknownType { actor_type } => return warn_of_unknown_type(node, &actor_type),
        Metric::Called(took) => return metrics.remote_calls.observe(took),
        Metric::Elected(took) => return metrics.elections.observe(took),
    };
    counter.inc();
}

/// Counts lost leaderships, and tells the simulator which shards this node leads.
pub(super) fn leadership(node: &Node, news: &Report) {
    match news {
        Report::Own(descriptor) => {
            let leads = |watcher: &Arc<dyn Watcher>| watcher.leads(descriptor.shard, descriptor.version.term);
            node.options.watcher.iter().for_each(leads);
        }
        Report::LostLeadership(_) => {
            node.metrics.leaderships_lost.inc();
        }
        Report::HasLearner(_)
        | Report::Holds { .. }
        | Report::Founded
        | Report::Level(_)
        | Report::Learn { .. } => {}
    }
}

fn warn_of_unknown_type(node: &Node, actor_type: &str) {
    if node.log.warns_of_unhosted(actor_type) {
        let here = node.hosting.types().current().names();
        tracing::warn!(actor_type, here = here.join(", "), "a call names a type that no node hosts");
    }
}

/// Measures how long the write of a batch took, if the batch was synced.
pub(super) fn written(node: &Node, begun: Instant, synced: bool) {
    if synced {
        node.metrics.syncs.observe(node.environment.clock.now().saturating_since(begun));
    }
}

/// Wraps `on_commit` to measure the time until the commit.
pub(super) fn timed(node: &Node, on_commit: OnCommit) -> OnCommit {
    let (steps, clock) = (node.metrics.steps.clone(), Arc::clone(&node.environment.clock));
    let begun = clock.now();
    Box::new(move |result| {
        if result.is_ok() {
            steps.observe(clock.now().saturating_since(begun));
        }
        on_commit(result);
    })
}

/// Counts the members by state.
pub(super) fn members(node: &Node, view: &View) {
    for state in ["alive", "unreachable", "down", "left"] {
        let count = view.members.values().filter(|member| member.state.as_str() == state).count();
        node.metrics.members.get_or_create(&StateLabel { state }).set(count as i64);
    }
}
