//! Finds out which work only a certain build can do.

use std::sync::Arc;

use gritmesh_actor::ActorType;
use gritmesh_deployment::{BuildState, DeployedBuild};
use gritmesh_runtime::{Failure, FailureCode};

use super::builds_here::Bundle;
use super::follow::loaded;
use super::report::{DeploymentReport, ask_all, members, own};
use super::search::{ANSWER_TIME, Search, SearchError};
use super::stored_work::{self, describe_lack, is_only_in};
use crate::deployments::LoadedBuild;
use crate::node::Node;
use crate::status::{StuckKind, StuckStatus};

/// What becomes of a build that has run, but that no node has loaded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unloaded {
    /// It stays, because its bundle or one of its secrets may be missing only for a while.
    Stays,
    /// They may also be lost, so an operator who names the build can prune it.
    MayGo,
}

const NOT_LOADED: &str = "no node has loaded the build, so none can tell which work needs it: \
                          `deploy prune` with its id removes it anyway";

/// The reasons why a build is still needed. Empty if the build can be pruned.
pub(super) async fn why_needed(node: &Arc<Node>, build: &DeployedBuild, unloaded: Unloaded) -> Vec<String> {
    let (table, object) = (node.hosting.builds.table(), &build.build.object);
    let mut reasons = table.why_needed(build);
    let runs_same_code = |other: &DeployedBuild| {
        other.build.state.is_running()
            && other.build.object == *object
            && other.build.build_id != build.build.build_id
            // A current build that has lost its types may be pruned at the same time.
            && !table.why_needed(other).is_empty()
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
    // An operator can make a replaced build inactive, so an inactive build may have run. Other bundles can take
    // over the types of a current build.
    let may_have_run = matches!(
        build.build.state,
        BuildState::Draining | BuildState::Drained | BuildState::Inactive | BuildState::Current
    );
    let Some(Bundle::Loaded(loaded)) = node.hosting.builds.bundle(object) else {
        let unknown = why_not_known(node, object, &reports);
        let is_at_risk = may_have_run && reasons.is_empty() && unloaded == Unloaded::Stays;
        reasons.extend(unknown.or_else(|| is_at_risk.then(|| NOT_LOADED.to_owned())));
        return reasons;
    };
    let work = waiting_work(node, &loaded, may_have_run).await;
    reasons.extend(work.unwrap_or_else(|error| vec![format!("the waiting work is not known: {error}")]));
    reasons
}

/// Returns a reason to keep a build whose bundle this node has not loaded: the node cannot tell which work needs the
/// build. `None` if no other node can tell either.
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
async fn waiting_work(
    node: &Node,
    old: &LoadedBuild,
    may_have_run: bool,
) -> Result<Vec<String>, SearchError> {
    let search = Search::begin(node).await?;
    let mut work = stuck_work(node, &search, old).await?;
    // The search for stored work may read many actors. Skip it if stuck work is already a reason to keep the build.
    // Also skip it if the build has never run, because then it has stored nothing.
    if may_have_run && work.is_empty() {
        work = stored_work::find(node, &search, old).await?;
    }
    if work.is_empty() {
        search.end().await?;
    }
    Ok(work)
}

/// Describes stuck work that only the old build can do.
async fn stuck_work(node: &Node, search: &Search<'_>, old: &LoadedBuild) -> Result<Vec<String>, SearchError> {
    let mut reasons = Vec::new();
    for of_type in &old.types {
        let newer = node.hosting.actor_type(of_type.info().name);
        let needs_old = |stuck: &StuckStatus| match &stuck.method {
            _ if stuck.kind == StuckKind::Unreadable => true,
            Some(method) => is_only_in(&**of_type, newer.as_deref(), method),
            None => false,
        };
        let found = search.stuck(of_type.info().name, needs_old).await?;
        let lack = describe_lack(&**of_type, newer.as_deref());
        reasons.extend(found.into_iter().map(|stuck| match &stuck.method {
            Some(method) => format!("`{method}` of {} waits, and {lack}", stuck.actor),
            None => format!("the current code cannot read the state of {}", stuck.actor),
        }));
    }
    Ok(reasons)
}

/// Whether a node has a type itself, and not from a bundle. Other nodes announce only names, so a name counts if no build has
/// the type. That is certain only for nodes with the same table of builds.
pub(super) fn is_native(node: &Node, actor_type: &str) -> bool {
    let (table, view) = (node.hosting.builds.table(), node.view());
    let is_deployed = table.has_type(actor_type);
    let others = members(&view).filter(|(_, member)| member.decision == table.decision());
    let is_announced =
        others.filter_map(|(_, member)| member.types.as_deref()).flatten().any(|name| name == actor_type);
    node.hosting.types().native().get(actor_type).is_some() || (is_announced && !is_deployed)
}

/// Counts the actors whose state the `newer` build has written in a version that the `earlier` build cannot read. A
/// volatile type reads no version. For a type that `earlier` lacks, checks the code that ran the actors before the newer
/// build took them over. If there is no such code, every stored state counts.
pub(super) async fn unreadable(
    node: &Arc<Node>,
    earlier: Option<&DeployedBuild>,
    newer: &DeployedBuild,
) -> Result<u64, Failure> {
    let newer = loaded(node, &newer.build.object).await?;
    if newer.types.iter().all(|of_type| !of_type.info().durable) {
        // The build has stored no state. So `earlier` need not be loaded, which takes time if it was pruned.
        return Ok(0);
    }
    let mut earlier = match earlier {
        Some(earlier) => loaded(node, &earlier.build.object).await?.types.clone(),
        None => Vec::new(),
    };
    let mut taken_over = newer.names();
    taken_over.retain(|name| earlier.iter().all(|old| old.info().name != name));
    let mut actors = 0;
    for name in &taken_over {
        match code_without_ramp(node, name).await? {
            Some(former) => earlier.push(former),
            None if newer.find(name).is_some_and(|it| it.info().durable) => {
                actors += count_newer(node, name, 0).await?;
            }
            None => {}
        }
    }
    for old in &earlier {
        let name = old.info().name.to_string();
        let Some(newer) = newer.types.iter().find(|newer| newer.info().name == name) else { continue };
        let (old, newer) = (old.schema(), newer.schema());
        let is_readable = (1..=old.version).contains(&newer.readable_from);
        if newer.durable && !old.durable {
            actors += count_newer(node, &name, 0).await?;
        } else if newer.durable && newer.version > old.version && !is_readable {
            actors += count_newer(node, &name, old.version + 1).await?;
        }
    }
    Ok(actors)
}

/// The code that runs a type if no build ramps up. The types that this node runs do not tell that: they include those that
/// a ramp has added, and lack those that the node has not loaded.
async fn code_without_ramp(
    node: &Arc<Node>,
    actor_type: &str,
) -> Result<Option<Arc<dyn ActorType>>, Failure> {
    let (table, native) =
        (node.hosting.builds.table(), node.hosting.types().native().get(actor_type).cloned());
    let (current, _) = table.of_type(actor_type);
    Ok(match current.filter(|build| build.may_run(native.is_some())) {
        Some(build) => loaded(node, &build.build.object).await?.find(actor_type).cloned(),
        None => native,
    })
}

/// Counts the actors of a type whose state has this version or a newer one. An election or a hand-over spoils a search,
/// so it is repeated for a while.
async fn count_newer(node: &Node, actor_type: &str, version: u32) -> Result<u64, Failure> {
    let environment = &node.environment;
    let deadline = environment.clock.now() + ANSWER_TIME;
    loop {
        match search_newer(node, actor_type, version).await {
            Ok(actors) => return Ok(actors),
            Err(error) if environment.clock.now() >= deadline => {
                let detail = format!("the states that the build cannot read were not counted: {error}");
                return Err(Failure::new(FailureCode::NotDelivered, detail));
            }
            Err(error) => tracing::debug!(%error, "the search for newer states is repeated"),
        }
        environment.spawn.sleep_until(environment.clock.now() + node.builds.limits().again).await;
    }
}

async fn search_newer(node: &Node, actor_type: &str, version: u32) -> Result<u64, SearchError> {
    let search = Search::begin(node).await?;
    let (actors, _) = search.states(actor_type, version..=u32::MAX, u64::MAX).await?;
    search.end().await?;
    Ok(actors)
}
