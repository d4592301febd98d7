//! Operator requests that concern several nodes. The node that gets such a request asks the other nodes, and merges
//! their answers.

use std::time::Duration;

use futures::future::join_all;
use gritmesh_runtime::NodeId;
use gritmesh_shard::FIRST_LEVEL;

use super::any_node::{ask_for, command, report_of};
use super::upgrade::common_level;
use super::{Node, redundancy, report};
use crate::requests::{NodeAnswer, NodeRefusal, NodeRequest, NodeRequestError};
use crate::status::{ClusterStatus, NodeStatus, RedundancyStatus, UpgradeStatus};

/// The cluster as this node sees it, with the progress of drains. In the view, a draining node looks like one that is
/// configured to accept no shards. So this function asks nodes of both kinds for their progress.
pub(super) async fn cluster_status(node: &Node, timeout: Duration) -> ClusterStatus {
    let mut status = report::cluster(node);
    let ask = |member: NodeStatus| async move {
        let report = match member.node_id.parse() {
            Ok(id) if member.may_drain() => report_of(node, id, timeout).await.ok(),
            _ => None,
        };
        NodeStatus { drain: report.map_or(member.drain, |report| report.drain()), ..member }
    };
    status.members = join_all(status.members.into_iter().map(ask)).await;
    status
}

/// Removes a member from the view of every node. The member must be down or have left. Returns the names of the
/// nodes that did not confirm the removal.
pub(super) async fn forget(
    node: &Node,
    member: NodeId,
    timeout: Duration,
) -> Result<Vec<String>, NodeRequestError> {
    let view = node.view();
    if !view.members.contains_key(&member) {
        // The view lacks members that died before this node started, but the redundancy report may list them.
        let (id, absent) = (member.to_string(), redundancy(node, timeout).await.absent);
        if !absent.iter().any(|absent| absent.node_id == id) {
            return Err(NodeRequestError::Unknown { node: member });
        }
    }
    // Forget the member on this node first. If any node considers the member alive, this node probably does too. Then
    // the command fails here, before any other node is asked.
    let me = node.info.node_id;
    command(node, me, NodeRequest::Forget { node: member }, timeout).await?;
    let others = view.active().filter(|(other, _)| **other != me);
    let answers = others.map(|(other, status)| async move {
        let forgot = command(node, *other, NodeRequest::Forget { node: member }, timeout).await;
        (status.info.name.clone(), forgot)
    });
    let mut unreached = Vec::new();
    for (name, forgot) in join_all(answers).await {
        match forgot {
            Ok(()) => {}
            // A refusal says that nothing has changed, but at least this node has forgotten the member.
            Err(NodeRequestError::Refused { refusal: refusal @ NodeRefusal::Alive { .. }, .. }) => {
                return Err(NodeRequestError::PartlyDone { name, refusal });
            }
            Err(_) => unreached.push(name),
        }
    }
    Ok(unreached)
}

/// Asks all nodes that are up which copies are missing.
pub(super) async fn redundancy(node: &Node, timeout: Duration) -> RedundancyStatus {
    let view = node.view();
    let answers = view.active().map(|(asked, member)| async move {
        let read = |answer| if let NodeAnswer::MissingCopies(copies) = answer { Some(copies) } else { None };
        let answer = ask_for(node, *asked, NodeRequest::MissingCopies, timeout, read).await;
        (member.info.name.as_str(), answer.ok())
    });
    let holders = view.active().filter(|(_, member)| member.info.weight > 0).count();
    redundancy::joined(&join_all(answers).await, node.options.sharding.replication.saturating_sub(holders))
}

/// Raises all shards to the highest format level that all members support. With `dry_run`, only counts the
/// shards that already have this level.
pub(super) async fn finalize_upgrade(
    node: &Node,
    dry_run: bool,
    timeout: Duration,
) -> Result<UpgradeStatus, NodeRequestError> {
    let name = || node.info.name.clone();
    let level = common_level(node).map_err(|refusal| NodeRequestError::Refused { name: name(), refusal })?;
    let shards = node.shard_count();
    let status = UpgradeStatus { format_level: level, shards, finalized: 0, unreachable: Vec::new() };
    if level == FIRST_LEVEL {
        // Every shard already has the first level, so no node is asked. Nodes of the first release
        // cannot decode the request.
        return Ok(UpgradeStatus { finalized: shards, ..status });
    }
    if !dry_run {
        // A shard's level can never be lowered, so all nodes make a dry run first. It fails if any node knows of a
        // member with an older release.
        ask_all(node, status.clone(), true, timeout).await?;
    }
    ask_all(node, status, dry_run, timeout).await
}

/// Asks every node to raise the shards that it leads, or only to count them, and adds the answers to `status`.
async fn ask_all(
    node: &Node,
    mut status: UpgradeStatus,
    dry_run: bool,
    timeout: Duration,
) -> Result<UpgradeStatus, NodeRequestError> {
    let (level, view) = (status.format_level, node.view());
    let answers = view.active().map(|(asked, member)| async move {
        let request = NodeRequest::FinalizeUpgrade { format_level: level, dry_run };
        let finalized = |answer| if let NodeAnswer::Finalized(shards) = answer { Some(shards) } else { None };
        let answer = ask_for(node, *asked, request, timeout, finalized).await;
        (member.info.name.clone(), answer)
    });
    for (name, answer) in join_all(answers).await {
        match answer {
            Ok(finalized) => status.finalized += finalized as usize,
            // A refusal says that nothing has changed. After the dry run, other nodes may have raised their shards.
            Err(error @ NodeRequestError::Refused { .. }) if dry_run => return Err(error),
            Err(_) => status.unreachable.push(name),
        }
    }
    // A shard that has just moved may be counted twice, so limit the count to the number of shards.
    status.finalized = status.finalized.min(status.shards);
    Ok(status)
}
