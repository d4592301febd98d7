//! Finds out which work only a certain build can do.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::ActorType;
use gritmesh_deployment::DeployedBuild;
use gritmesh_runtime::{Failure, FailureCode, NodeId};

use super::builds_here::Bundle;
use super::follow::loaded;
use super::report::{ask_all, members, own};
use crate::expression::Expression;
use crate::node::Node;
use crate::requests::NodeRequestError;
use crate::status::{StoredQuery, StuckKind, StuckQuery, StuckStatus};

/// Timeout for a node's answer about stuck work or unreadable states.
const ANSWER_TIME: Duration = Duration::from_secs(5);

/// The size of the pages in which stuck work and actors are read.
const PAGE: usize = 1000;

/// Why a build is still needed. Empty if it can be pruned.
pub(super) async fn why_needed(node: &Arc<Node>, build: &DeployedBuild) -> Vec<String> {
    let mut reasons = node.hosting.builds.table().why_needed(build);
    let (mut reports, silent) = ask_all(node).await;
    reports.push(own(node, u64::MAX));
    for report in reports {
        if let Some(actors) = report.actors.get(&build.build.object) {
            reasons.push(format!("{actors} actors in the memory of node {} run this build", report.node));
        }
    }
    reasons.extend(silent.into_iter().map(|name| format!("node {name} did not answer")));
    match stuck_work(node, build).await {
        Ok(stuck) => reasons.extend(stuck),
        Err(error) => reasons.push(format!("the waiting work is not known: {error}")),
    }
    reasons
}

/// The waiting work that this build can do, but the code that has replaced the build cannot.
async fn stuck_work(node: &Node, build: &DeployedBuild) -> Result<Vec<String>, NodeRequestError> {
    let mut reasons = Vec::new();
    let Some(Bundle::Loaded(old)) = node.hosting.builds.bundle(&build.build.object) else {
        return Ok(reasons);
    };
    let members: Vec<NodeId> = members(&node.view()).map(|(member, _)| *member).collect();
    for of_type in &old.types {
        let name = of_type.info().name.to_string();
        let newer = node.hosting.actor_type(&name);
        let needs_old = |stuck: &&StuckStatus| match &stuck.method {
            _ if stuck.kind == StuckKind::Unreadable => true,
            Some(method) => {
                has_method(&**of_type, method) && newer.as_ref().is_none_or(|it| !has_method(&**it, method))
            }
            None => false,
        };
        let query = StuckQuery { actor_type: Some(name.clone()), ..StuckQuery::default() };
        for member in &members {
            let page = node.stuck_of(*member, &query, PAGE, ANSWER_TIME).await?;
            let found = page.stuck.iter().filter(needs_old);
            reasons.extend(found.map(|stuck| match &stuck.method {
                Some(method) => {
                    format!("`{method}` of {} waits, and newer code lacks this method", stuck.actor)
                }
                None => format!("newer code cannot read the state of {}", stuck.actor),
            }));
        }
    }
    Ok(reasons)
}

fn has_method(of_type: &dyn ActorType, method: &str) -> bool {
    !of_type.check(method, &[]).is_err_and(|failure| failure.code == FailureCode::UnknownMethod)
}

/// The number of actors whose state an earlier build cannot read, because a newer build has written it.
pub(super) async fn unreadable(
    node: &Arc<Node>,
    earlier: &DeployedBuild,
    newer: &DeployedBuild,
) -> Result<u64, Failure> {
    let newer = loaded(node, &newer.build.object).await?;
    if newer.types.iter().all(|of_type| of_type.schema().version == 0) {
        // Loading a pruned build takes time.
        return Ok(0);
    }
    let earlier = loaded(node, &earlier.build.object).await?;
    let mut actors = 0;
    for old in &earlier.types {
        let name = old.info().name.to_string();
        let Some(newer) = newer.types.iter().find(|newer| newer.info().name == name) else { continue };
        let (old, newer) = (old.schema(), newer.schema());
        let is_readable = (1..=old.version).contains(&newer.readable_from);
        if newer.durable && newer.version > old.version && !is_readable {
            actors += count_newer(node, &name, old.version).await.map_err(|error| {
                let detail = format!("the states that the build cannot read were not counted: {error}");
                Failure::new(FailureCode::NotDelivered, detail)
            })?;
        }
    }
    Ok(actors)
}

/// Counts the actors of a type whose state has a newer version.
async fn count_newer(node: &Node, actor_type: &str, version: u32) -> Result<u64, NodeRequestError> {
    let expression = Expression::parse(&format!("state[\"#version\"] > {version}"));
    let expression = expression.expect("the expression is valid");
    let members: Vec<NodeId> = node.view().active().map(|(member, _)| *member).collect();
    let mut actors = 0;
    for member in &members {
        let mut query = StoredQuery { actor_type: Some(actor_type.to_owned()), ..StoredQuery::default() };
        loop {
            let page = node.find_of(*member, &query, &expression, PAGE, ANSWER_TIME).await?;
            actors += page.actors.len() as u64;
            query.after = page.scanned_to;
            if query.after.is_none() {
                break;
            }
        }
    }
    Ok(actors)
}
