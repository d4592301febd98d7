//! Answers administrative requests to this node.

use gritmesh_runtime::{ActorAddress, NodeId, ShardId, TrafficClass};

use super::{
    Node, commands, deployments, disk_usage, excess, other_builds, parameters, redundancy, reminders, report,
    search, stored, stuck, type_conflicts, upgrade,
};
use crate::expression::Expression;
use crate::requests::{NodeAnswer, NodeRefusal, NodeRequest};
use crate::status::{StuckKind, StuckPage, StuckQuery};
use crate::wire::{Answer, Request};

/// Answers a peer's request in a separate task, because the answer may require a scan of all actors.
pub(super) fn received(node: &Node, from: NodeId, bytes: usize, request: Request) {
    let Request { number, incarnation, node: named, request } = request;
    let reply = move |node: &Node, result| {
        let body = Answer { number, incarnation, result }.into_envelope();
        node.peers.send(TrafficClass::Calls, from, &body);
    };
    if let Err(refusal) = node.peers.begin_answer(named, bytes) {
        return reply(node, Err(refusal));
    }
    let weak = node.machines.weak_node();
    node.environment.spawn.spawn(Box::pin(async move {
        let Some(node) = weak.upgrade() else { return };
        let result = answer(&node, Some(from), request).await;
        node.peers.end_answer();
        reply(&node, result);
    }));
}

/// Answers a request. `from` is the sender, or `None` if the request comes from this node. A command may arrive
/// twice, so every command must be safe to repeat.
pub(super) async fn answer(
    node: &Node,
    from: Option<NodeId>,
    request: NodeRequest,
) -> Result<NodeAnswer, NodeRefusal> {
    match request {
        NodeRequest::Report => Ok(NodeAnswer::Report(report::own(node))),
        NodeRequest::Actors { actor_type, limit } => {
            let (actors, total) = report::actors(node, actor_type.as_deref(), limit as usize);
            Ok(NodeAnswer::Actors { actors, total: total as u64 })
        }
        NodeRequest::Stuck { kind, actor_type, limit } => {
            let query = StuckQuery { kind, actor_type, ..StuckQuery::default() };
            let StuckPage { mut stuck, mut total, .. } = stuck::find(node, &query, limit as usize).await;
            if from.is_some_and(|from| !node.cluster.announces_build(from)) {
                // The sender runs an earlier release, which cannot decode `StuckKind::Unreadable`.
                let all = stuck.len();
                stuck.retain(|status| status.kind != StuckKind::Unreadable);
                total -= (all - stuck.len()) as u64;
            }
            Ok(NodeAnswer::Stuck { stuck, total })
        }
        NodeRequest::FindStuck { query, limit } => {
            Ok(NodeAnswer::FoundStuck(stuck::find(node, &query, limit as usize).await))
        }
        NodeRequest::Stored { query, limit } => {
            Ok(NodeAnswer::Stored(stored::page(node, &query, limit as usize)))
        }
        NodeRequest::Find { query, expression, limit } => {
            let expression = Expression::parse(&expression);
            let expression =
                expression.map_err(|error| NodeRefusal::Malformed { detail: error.to_string() })?;
            Ok(NodeAnswer::Found(search::page(node, &query, &expression, limit as usize).await))
        }
        NodeRequest::Reminders { query, limit } => {
            Ok(NodeAnswer::Reminders(reminders::page(node, &query, limit as usize).await?))
        }
        NodeRequest::InMemory { actor } => {
            let address = ActorAddress::from_key(&actor);
            let address = address.map_err(|error| NodeRefusal::Malformed { detail: error.to_string() })?;
            Ok(NodeAnswer::InMemory(node.hosting.directory().get(&address).is_some()))
        }
        NodeRequest::Runs { shard, takes_over, work } => {
            Ok(NodeAnswer::Runs(other_builds::runs(node, from, ShardId(shard), takes_over, work)))
        }
        NodeRequest::FindBuild { shard, work } => {
            other_builds::find_for(node, ShardId(shard), work, None);
            Ok(NodeAnswer::Done)
        }
        NodeRequest::FinalizeUpgrade { format_level, dry_run } => {
            upgrade::raise(node, format_level, dry_run).await
        }
        NodeRequest::Disk => Ok(NodeAnswer::Disk(disk_usage::measure(node).await)),
        NodeRequest::Parameters { actor_type, method } => {
            Ok(NodeAnswer::Parameters(parameters::own(node, &actor_type, &method).ok()))
        }
        NodeRequest::Schema => Ok(type_conflicts::own_schema(node)),
        NodeRequest::Excess { query, limit } => {
            excess::page(node, &query, limit as usize).await.map(NodeAnswer::Excess)
        }
        NodeRequest::Deployments { decision } => Ok(deployments::answer(node, from, decision).await),
        NodeRequest::MissingCopies => Ok(NodeAnswer::MissingCopies(redundancy::own(node))),
        NodeRequest::Drain { forced } => commands::drain(node, from, forced),
        NodeRequest::Undrain => commands::undrain(node, from),
        NodeRequest::Forget { node: member } => commands::forget(node, from, member),
    }
}
