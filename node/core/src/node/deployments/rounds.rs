//! Completes the activation of builds, and prunes builds that nothing needs.
//!
//! The node that leads the deployment actor's shard does this work. If the node crashes, the next leader
//! continues, because the table contains all progress.

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_actor::Actor;
use gritmesh_deployment::{
    Build, BuildState, BuildTable, DeployedBuild, DeploymentEvent, DeploymentRequest, DeploymentSurvey,
};
use gritmesh_runtime::{Failure, NodeId};
use gritmesh_shard::head;

use super::awaited::is_behind;
use super::builds_here::is_loading;
use super::bundles;
use super::follow::{catch_up, follow, learn, load_missing, save};
use super::report::{DeploymentReport, ask_all, members, own};
use super::survey::{Unloaded, why_needed};
use crate::deployments::{DeploymentActor, decider, decider_of, refused};
use crate::node::Node;

/// Learns newer decisions, and continues the work on builds. Must be called every second.
pub(in crate::node) fn look(node: &Node) {
    if node.hosting.types().native().get(DeploymentActor::TYPE).is_none() {
        return;
    }
    node.hosting.builds.count_second(is_behind(node));
    let (known, view) = (node.hosting.builds.decision(), node.view());
    let ahead = members(&view).filter(|(_, member)| member.decision > known);
    let ahead = ahead.map(|(other, member)| (member.decision, *other)).collect();
    let attempt = node.hosting.builds.seconds_behind().saturating_sub(1);
    if let Some(other) = member_to_follow(ahead, attempt) {
        let following = node.machines.node();
        node.environment.spawn.spawn(Box::pin(async move { follow(&following, other).await }));
    }
    save(node);
    load_missing(node);
    begin(node);
}

/// Chooses the member to ask for its table. `ahead` has the members with newer decisions, each with its decision.
/// The newest decision comes first. Each further attempt asks the next member, because this node may be unable to
/// reach a member that is alive.
pub(super) fn member_to_follow(mut ahead: Vec<(u64, NodeId)>, attempt: usize) -> Option<NodeId> {
    ahead.sort_unstable();
    let place = attempt.checked_rem(ahead.len())?;
    ahead.into_iter().nth_back(place).map(|(_, member)| member)
}

/// Starts the tasks that activate and prune builds, if they are due and this node leads the deployment actor's shard.
pub(super) fn begin(node: &Node) {
    let leads = || {
        let shard = node.cluster.shard_of(decider().token());
        shard.is_some_and(|shard| node.cluster.leader_of(shard) == Some(node.info.node_id))
    };
    if !leads() || node.lifecycle.is_leaving() {
        return;
    }
    let (environment, builds) = (&node.environment, &node.hosting.builds);
    if builds.begin_to_complete() {
        let working = node.machines.node();
        environment.spawn.spawn(Box::pin(async move {
            complete(&working).await;
            working.hosting.builds.end_completing();
        }));
    }
    if builds.begin_to_prune(environment.clock.now(), node.options.prune_every) {
        let working = node.machines.node();
        environment.spawn.spawn(Box::pin(async move {
            if has_decided(&working) {
                // The node that requested the last decision may have stopped before it told the others, so fetch it.
                catch_up(&working).await;
                prune(&working).await;
                if let Err(error) = bundles::keep(&working).await {
                    tracing::debug!(%error, "the bundles of deployed builds are pinned later");
                }
            }
            working.hosting.builds.end_pruning();
        }));
    }
}

/// Whether the deployment actor has made any decision. Reads the disk, because a call would activate the actor.
fn has_decided(node: &Node) -> bool {
    head(&*node.environment.disk, &decider()).is_ok_and(|head| head.is_some())
}

/// Sends an event to the deployment actor, and tells all nodes the decision. Returns when every node has
/// learned the decision or has timed out.
pub(super) async fn decide(node: &Arc<Node>, event: DeploymentEvent) -> Result<Build, Failure> {
    let decider = decider_of(Arc::<Node>::clone(node));
    let (build, table) = decider.decide(event).await.map_err(refused)?;
    let is_new = table.decision() > node.hosting.builds.decision();
    learn(node, table);
    if is_new {
        ask_all(node).await;
    }
    Ok(build)
}

/// Waits until the nodes have loaded new builds, and lets these builds run. Returns after a time limit; the next round
/// then continues the work.
async fn complete(node: &Arc<Node>) {
    let limits = node.options.limits.deployments;
    let until = node.environment.clock.now() + limits.activation;
    let mut waits_until = BTreeMap::new();
    loop {
        let table = node.hosting.builds.table();
        let loading: Vec<&DeployedBuild> = table.builds().filter(|build| is_loading(build)).collect();
        // A wait for nodes that still load a build continues after `until`. Otherwise the next round would restart it.
        let is_over = node.environment.clock.now() >= until && waits_until.is_empty();
        if loading.is_empty() || is_over || node.lifecycle.is_leaving() {
            return;
        }
        let (mut reports, silent) = ask_all(node).await;
        reports.push(own(node, table.decision()));
        let mut waited = std::mem::take(&mut waits_until);
        for build in loading {
            let Some(mut event) = progress(build, &reports, silent.len()) else { continue };
            if has_stragglers(build, &event, &reports) {
                let (now, build_id) = (node.environment.clock.now(), build.build.build_id.clone());
                let until = waited.remove(&build_id).unwrap_or(now + limits.stragglers);
                if now < until {
                    waits_until.insert(build_id, until);
                    continue;
                }
            }
            if let DeploymentEvent::Loaded { loaded, nodes, .. } = &mut event
                && node.options.sabotage.runs_builds_early()
            {
                *nodes = *loaded;
            }
            if let Err(error) = decide(node, event).await {
                tracing::debug!(%error, "a decision about deployments must wait");
                return;
            }
        }
        let again = node.environment.clock.now() + limits.ask_every;
        node.environment.spawn.sleep_until(again).await;
    }
}

/// Derives the next event for a loading build from the reports of the nodes, if there is one. `silent` is the number of
/// live nodes that have not answered.
pub(super) fn progress(
    build: &DeployedBuild,
    reports: &[DeploymentReport],
    silent: usize,
) -> Option<DeploymentEvent> {
    let Build { build_id, object, state, .. } = &build.build;
    let able = reports.iter().filter(|report| report.can_load);
    let nodes = able.clone().count() + silent;
    let loaded = able.clone().filter(|report| report.loaded.contains(object)).count();
    let failed: Vec<String> = able
        .filter_map(|report| Some(format!("node {}: {}", report.node, report.failed.get(object)?)))
        .collect();
    if failed.len() * 2 >= nodes.max(1) {
        let (build_id, reason) = (build_id.clone(), failed.first()?.clone());
        return Some(DeploymentEvent::Unloadable { build_id, reason });
    }
    let is_progress = loaded > nodes / 2 || (loaded > 0 && *state == BuildState::Fetching);
    let (loaded, nodes) = (loaded as u32, nodes as u32);
    is_progress.then(|| DeploymentEvent::Loaded { build_id: build_id.clone(), loaded, nodes })
}

/// Whether the event would activate the build although some nodes are still loading it.
pub(super) fn has_stragglers(
    build: &DeployedBuild,
    event: &DeploymentEvent,
    reports: &[DeploymentReport],
) -> bool {
    let object = &build.build.object;
    let still_loads = |report: &DeploymentReport| {
        report.can_load && !report.loaded.contains(object) && !report.failed.contains_key(object)
    };
    matches!(event, DeploymentEvent::Loaded { loaded, nodes, .. } if *loaded > nodes / 2)
        && reports.iter().any(still_loads)
}

/// Finds out whether replaced builds are still needed, and prunes those that have not been needed for a whole round.
async fn prune(node: &Arc<Node>) {
    let table = node.hosting.builds.table();
    for build in to_survey(&table) {
        let needs = why_needed(node, build, Unloaded::Stays).await;
        let build_id = build.build.build_id.clone();
        let event = match (build.build.state, needs.is_empty()) {
            (BuildState::Drained, true) => {
                let request = DeploymentRequest::Prune { build: Some(build_id), dry_run: false };
                DeploymentEvent::Requested(request, DeploymentSurvey::default())
            }
            (BuildState::Drained, false) | (BuildState::Draining, true) => {
                DeploymentEvent::Surveyed { build_id, needs }
            }
            _ => continue,
        };
        if let Err(error) = decide(node, event).await {
            tracing::debug!(%error, "a replaced build is pruned later");
        }
    }
}

/// The replaced builds whose state a survey can change. A survey asks all nodes, and may read many actors.
fn to_survey(table: &BuildTable) -> Vec<&DeployedBuild> {
    let may_change = |build: &&DeployedBuild| match build.build.state {
        BuildState::Draining => table.why_needed(build).is_empty(),
        state => state == BuildState::Drained,
    };
    table.builds().filter(may_change).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_build_with_a_type_is_not_surveyed() {
        let mut table = BuildTable::default();
        for (version, actor_type) in [("1", "coupon"), ("2", "cart"), ("3", "cart")] {
            let request = DeploymentRequest::Activate {
                name: "shop".to_owned(),
                version: version.to_owned(),
                object: version.to_owned(),
                types: vec![actor_type.to_owned()],
                schema: String::new(),
                ramp: None,
                if_current: None,
                take_over: false,
            };
            let event = DeploymentEvent::Requested(request, DeploymentSurvey::default());
            let build_id = table.handle(0, event).unwrap().build_id;
            table.handle(0, DeploymentEvent::Loaded { build_id, loaded: 1, nodes: 1 }).unwrap();
        }
        assert_eq!(to_survey(&table), [table.find("2").unwrap()]);
    }
}
