//! A node's report about the deployed builds, and the requests for the reports of other nodes.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use gritmesh_actor::{Actor, codec};
use gritmesh_deployment::BuildTable;
use gritmesh_membership::{Member, View};
use gritmesh_runtime::NodeId;
use serde::{Deserialize, Serialize};

use super::builds_here::Bundle;
use crate::deployments::DeploymentActor;
use crate::node::{Node, requests};
use crate::requests::{NodeAnswer, NodeRequest, NodeRequestError};

/// A node's report about the deployed builds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct DeploymentReport {
    /// The name of the node.
    pub(super) node: String,
    /// Whether the node can run deployed code.
    pub(super) can_load: bool,
    /// The ids of the bundles that the node has loaded.
    pub(super) loaded: BTreeSet<String>,
    /// The bundles that the node cannot load, with the reasons.
    pub(super) failed: BTreeMap<String, String>,
    /// The number of actors in memory that run the code of each build. The keys are the ids of the bundles.
    pub(super) actors: BTreeMap<String, u64>,
    /// The node's build table, if it is newer than the table of the node that asks.
    pub(super) table: Option<BuildTable>,
    /// The shards that the node serves, in order. `None` if the node has an earlier release.
    pub(super) served: Option<Vec<ServedShard>>,
}

/// A shard that a node serves.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ServedShard {
    pub(super) shard: u32,
    /// The term in which the node leads the shard.
    pub(super) term: u64,
    /// The index of the last log entry that is applied.
    pub(super) applied: u64,
    /// The index of the last log entry whose changes are in the tables on the disk.
    pub(super) persisted: u64,
}

/// The report of this node for a node that knows the decisions up to `decision`.
pub(super) fn own(node: &Node, decision: u64) -> DeploymentReport {
    let (builds, table) = (&node.hosting.builds, node.hosting.builds.table());
    let mut report = DeploymentReport {
        node: node.info.name.clone(),
        can_load: builds.loader.is_some(),
        actors: actors(node),
        served: Some(served(node)),
        ..DeploymentReport::default()
    };
    for object in table.builds().map(|build| &build.build.object) {
        match builds.bundle(object) {
            Some(Bundle::Loaded(_)) => report.loaded.extend([object.clone()]),
            Some(Bundle::Failed(reason)) => report.failed.extend([(object.clone(), reason)]),
            Some(Bundle::Loading { .. }) | None => {}
        }
    }
    report.table = (table.decision() > decision).then(|| (*table).clone());
    report
}

/// The shards that this node serves, in order.
pub(super) fn served(node: &Node) -> Vec<ServedShard> {
    // The terms are read first. So an election between the two reads never makes an old role look current.
    let (replicas, roles) = (node.machines.replicas(), node.machines.shards_here());
    let served = replicas.iter().filter(|replica| roles.get(&replica.shard).is_some_and(|role| role.serves));
    let served = served.map(|replica| ServedShard {
        shard: replica.shard.0,
        term: replica.status.term,
        applied: replica.status.applied,
        persisted: replica.persisted,
    });
    served.collect()
}

/// The shards that any node serves, with their terms. `None` if the node's release cannot name them.
pub(in crate::node) async fn served_terms(
    node: &Node,
    asked: NodeId,
) -> Result<Option<Vec<(u32, u64)>>, NodeRequestError> {
    let can_answer = members(&node.view()).any(|(member, _)| *member == asked);
    let shards = if asked == node.info.node_id {
        Some(served(node))
    } else if can_answer {
        ask(node, asked).await?.served
    } else {
        None
    };
    Ok(shards.map(|shards| shards.iter().map(|it| (it.shard, it.term)).collect()))
}

/// Counts the actors in memory that run deployed code.
fn actors(node: &Node) -> BTreeMap<String, u64> {
    let (types, table) = (node.hosting.types().current(), node.hosting.builds.table());
    let mut actors = BTreeMap::new();
    if types.marks.is_empty() {
        return actors;
    }
    let directory = node.hosting.directory();
    for partition in 0..directory.partitions() {
        // The closure only counts. It returns false, so that `select` has no activations to sort.
        directory.select(partition, |activation| {
            let mark = types.mark(activation.address().actor_type(), activation.info());
            let build = mark.and_then(|mark| table.builds().find(|build| mark.is_of(build)));
            if let Some(build) = build {
                *actors.entry(build.build.object.clone()).or_default() += 1;
            }
            false
        });
    }
    actors
}

/// Asks another node for its report.
pub(super) async fn ask(node: &Node, asked: NodeId) -> Result<DeploymentReport, NodeRequestError> {
    let request = NodeRequest::Deployments { decision: node.hosting.builds.decision() };
    let answer = requests::ask(node, asked, request, node.options.limits.deployments.answer).await?;
    let report = |answer| match answer {
        NodeAnswer::Deployments(report) => codec::decode(&report).ok(),
        _ => None,
    };
    requests::extract(node, asked, answer, report)
}

/// Asks all other live nodes that support deployments for their reports. The second list has the names of those that
/// did not answer.
pub(super) async fn ask_all(node: &Node) -> (Vec<DeploymentReport>, Vec<String>) {
    let view = node.view();
    let others = members(&view).filter(|(other, _)| **other != node.info.node_id);
    let answers = others.map(|(other, member)| async move {
        ask(node, *other).await.map_err(|error| {
            tracing::debug!(%error, "a node did not report about deployed builds");
            member.info.name.clone()
        })
    });
    let (mut reports, mut silent) = (Vec::new(), Vec::new());
    for answer in join_all(answers).await {
        match answer {
            Ok(report) => reports.push(report),
            Err(name) => silent.push(name),
        }
    }
    (reports, silent)
}

/// The live members whose release supports deployments. They are the hosts of the deployment actor's type.
/// Other releases could not decode the requests.
pub(super) fn members(view: &View) -> impl Iterator<Item = (&NodeId, &Member)> {
    let knows = |member: &Member| {
        member.types.as_ref().is_some_and(|types| types.iter().any(|name| name == DeploymentActor::TYPE))
    };
    view.active().filter(move |(_, member)| knows(member))
}
