//! Finds out which work only a certain build can do.

use std::sync::Arc;

use gritmesh_deployment::{BuildState, DeployedBuild};
use gritmesh_runtime::{Failure, FailureCode, NodeId};

use super::builds_here::Bundle;
use super::follow::loaded;
use super::report::{DeploymentReport, ask_all, members, own};
use super::stored_work::{self, ANSWER_TIME, PAGE, is_only_in};
use crate::deployments::LoadedBuild;
use crate::expression::Expression;
use crate::node::Node;
use crate::requests::NodeRequestError;
use crate::status::{StoredQuery, StuckKind, StuckQuery, StuckStatus};

/// The reasons why a build is still needed. Empty if the build can be pruned.
pub(super) async fn why_needed(node: &Arc<Node>, build: &DeployedBuild) -> Vec<String> {
    let (table, object) = (node.hosting.builds.table(), &build.build.object);
    let mut reasons = table.why_needed(build);
    let runs_same_code = |other: &DeployedBuild| {
        other.build.state.is_running()
            && other.build.object == *object
            && other.build.build_id != build.build.build_id
    };
    if table.builds().any(runs_same_code) {
        return reasons;
    }
    let (mut reports, silent) = ask_all(node).await;
    reports.push(own(node, u64::MAX));
    for report in &reports {
        if let Some(actors) = report.actors.get(object) {
            reasons.push(format!("{actors} actors in the memory of node {} run this build", report.node));
        }
    }
    reasons.extend(silent.into_iter().map(|name| format!("node {name} did not answer")));
    let Some(Bundle::Loaded(loaded)) = node.hosting.builds.bundle(object) else {
        reasons.extend(why_not_known(node, object, &reports));
        return reasons;
    };
    let mut work = stuck_work(node, &loaded).await;
    // The search for stored work may read many actors. Skip it if stuck work is already a reason to keep the build.
    // Also skip it if the build has never run, because then it has stored nothing.
    let has_run = matches!(build.build.state, BuildState::Draining | BuildState::Drained);
    if has_run && work.as_ref().is_ok_and(Vec::is_empty) {
        work = stored_work::find(node, &loaded).await;
    }
    reasons.extend(work.unwrap_or_else(|error| vec![format!("the waiting work is not known: {error}")]));
    reasons
}

/// Returns a reason to keep a build whose bundle this node has not loaded: the node cannot tell which work needs the
/// build. `None` if no node can load the bundle, because then the build can do no work.
fn why_not_known(node: &Node, object: &str, reports: &[DeploymentReport]) -> Option<String> {
    let (asked, fetches) = (&node.info.name, node.options.limits.deployments.fetches);
    if matches!(node.hosting.builds.bundle(object), Some(Bundle::Loading { failures, .. }) if failures < fetches)
    {
        return Some(format!(
            "node {asked} is still loading the build, so it cannot tell which work needs it"
        ));
    }
    let other = &reports.iter().find(|report| report.loaded.contains(object))?.node;
    Some(format!(
        "node {asked} cannot load the build, so it cannot tell which work needs it: ask node {other}"
    ))
}

/// The waiting work that this build can do, but the code that has replaced the build cannot.
async fn stuck_work(node: &Node, old: &LoadedBuild) -> Result<Vec<String>, NodeRequestError> {
    let mut reasons = Vec::new();
    let members: Vec<NodeId> = members(&node.view()).map(|(member, _)| *member).collect();
    for of_type in &old.types {
        let name = of_type.info().name.to_string();
        let newer = node.hosting.actor_type(&name);
        let needs_old = |stuck: &&StuckStatus| match &stuck.method {
            _ if stuck.kind == StuckKind::Unreadable => true,
            Some(method) => is_only_in(&**of_type, newer.as_deref(), method),
            None => false,
        };
        let query = StuckQuery { actor_type: Some(name.clone()), ..StuckQuery::default() };
        for member in &members {
            let page = node.stuck_of(*member, &query, PAGE, ANSWER_TIME).await?;
            let found = page.stuck.iter().filter(needs_old);
            reasons.extend(found.map(|stuck| match &stuck.method {
                Some(method) => {
                    format!("`{method}` of {} waits, and the current code lacks this method", stuck.actor)
                }
                None => format!("the current code cannot read the state of {}", stuck.actor),
            }));
        }
    }
    Ok(reasons)
}

/// Counts the actors whose state the `newer` build has written in a version that the `earlier` build cannot read. If
/// `earlier` is `None`, checks the code that ran the actors before the newer build took them over.
pub(super) async fn unreadable(
    node: &Arc<Node>,
    earlier: Option<&DeployedBuild>,
    newer: &DeployedBuild,
) -> Result<u64, Failure> {
    let newer = loaded(node, &newer.build.object).await?;
    if newer.types.iter().all(|of_type| of_type.schema().version == 0) {
        // No state can have a newer version. So `earlier` need not be loaded, which takes time if it was pruned.
        return Ok(0);
    }
    let earlier = match earlier {
        Some(earlier) => loaded(node, &earlier.build.object).await?.types.clone(),
        None => newer.names().iter().filter_map(|name| node.hosting.actor_type(name)).collect(),
    };
    let mut actors = 0;
    for old in &earlier {
        let name = old.info().name.to_string();
        let Some(newer) = newer.types.iter().find(|newer| newer.info().name == name) else { continue };
        let (old, newer) = (old.schema(), newer.schema());
        let is_readable = (1..=old.version).contains(&newer.readable_from);
        if newer.durable && newer.version > old.version && !is_readable {
            actors += count_newer(node, &name, old.version).await?;
        }
    }
    Ok(actors)
}

/// Counts the actors of a type whose state has a newer version. A search misses the shards that have no leader at
/// that moment, so it is repeated for a while.
async fn count_newer(node: &Node, actor_type: &str, version: u32) -> Result<u64, Failure> {
    let not_counted = |why: String| {
        let detail = format!("the states that the build cannot read were not counted: {why}");
        Failure::new(FailureCode::NotDelivered, detail)
    };
    let environment = &node.environment;
    let deadline = environment.clock.now() + ANSWER_TIME;
    loop {
        let searched = search_newer(node, actor_type, version).await;
        let (actors, shards) = searched.map_err(|error| not_counted(error.to_string()))?;
        if shards >= node.shard_count() {
            return Ok(actors);
        }
        if environment.clock.now() >= deadline {
            return Err(not_counted("some shards have no leader, or cannot be read".to_owned()));
        }
        environment.spawn.sleep_until(environment.clock.now() + node.builds.limits().again).await;
    }
}

/// Returns the number of actors whose state has a newer version, and the number of shards that were searched.
async fn search_newer(node: &Node, actor_type: &str, version: u32) -> Result<(u64, usize), NodeRequestError> {
    stored_work::wait_for_tables(node).await;
    let expression = Expression::parse(&format!("state[\"#version\"] > {version}"));
    let expression = expression.expect("the expression is valid");
    let members: Vec<NodeId> = node.view().active().map(|(member, _)| *member).collect();
    let (mut actors, mut shards) = (0, 0);
    for member in &members {
        let mut query = StoredQuery { actor_type: Some(actor_type.to_owned()), ..StoredQuery::default() };
        let mut led = u32::MAX;
        loop {
            let page = node.find_of(*member, &query, &expression, PAGE, ANSWER_TIME).await?;
            actors += page.actors.len() as u64;
            led = led.min(page.shards);
            query.after = page.scanned_to;
            if query.after.is_none() {
                break;
            }
        }
        shards += led as usize;
    }
    Ok((actors, shards))
}
