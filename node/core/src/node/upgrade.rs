//! Finalizes an upgrade of Gritmesh: raises the [format level](gritmesh_shard::FORMAT_LEVEL) of all shards.
//!
//! The node that gets the command determines the highest level that all members support, and asks
//! [every node](super::all_nodes) to raise the shards that it leads. Each node checks the members again, because its
//! view may differ. The command sets an absolute level, so it can be repeated until all shards have that level.

use std::collections::BTreeSet;

use futures::channel::oneshot;
use futures::future::join_all;
use gritmesh_membership::MemberState;
use gritmesh_runtime::{Failure, NodeId, ShardId};
use gritmesh_shard::{Command, FIRST_LEVEL};

use super::Node;
use super::cluster_view::shards;
use crate::control::Control;
use crate::requests::{NodeAnswer, NodeRefusal};
use crate::shard::{Commit, ShardEvent, callback};

/// Raises the format level of all shards that this node leads to `level`. With `dry_run`, only counts the shards that
/// already have this level.
pub(super) async fn raise(node: &Node, level: u8, dry_run: bool) -> Result<NodeAnswer, NodeRefusal> {
    if common_level(node)? < level {
        return Err(NodeRefusal::OlderRelease { names: node.info.name.clone() });
    }
    let led = node.machines.shards_here().into_iter().filter(|(_, here)| here.leads);
    let (finalized, outdated): (Vec<_>, Vec<_>) = led.partition(|(_, here)| here.level >= level);
    let mut count = finalized.len();
    if !dry_run && !outdated.is_empty() {
        tracing::info!(level, shards = outdated.len(), "raising the format level of shards by command");
        let raised = outdated
            .into_iter()
            .map(|(shard, _)| shard)
            .filter(|shard| replicas_support(node, *shard, level));
        let results = join_all(raised.map(|shard| set_level(node, shard, level))).await;
        count += results.iter().filter(|result| matches!(result, Ok(Ok(())))).count();
    }
    Ok(NodeAnswer::Finalized(count as u32))
}

/// If this node's release is too old for the cluster, explains why the node gets no shards.
pub(super) fn needs_newer_release(node: &Node) -> Option<String> {
    let supported = node.options.format_level;
    let is_older = node.machines.peek_control(Control::format_level) > supported;
    is_older.then(|| {
        format!(
            "a newer release of Gritmesh: the upgrade of this cluster was finalized, and this node supports only format \
             level {supported}; its replicas are kept as they are"
        )
    })
}

/// A note for operators if all members support a higher format level than some shard that this node serves.
pub(super) fn unfinalized_note(node: &Node) -> Option<String> {
    let level = common_level(node).ok().filter(|level| *level > FIRST_LEVEL)?;
    let is_outdated = node
        .machines
        .shards_here()
        .values()
        .any(|here| here.serves && here.level < level && !here.raises_level);
    is_outdated.then(|| {
        "the upgrade of Gritmesh is not finalized: until `gritmesh cluster finalize-upgrade`, you can go back to the \
         release before"
            .to_owned()
    })
}

/// The highest format level that all members support. Fails if some members support a higher level than others. Members
/// that are down count too, because they may return. Members that have left count if they still have replicas.
pub(super) fn common_level(node: &Node) -> Result<u8, NodeRefusal> {
    let view = node.cluster.members();
    let routes = node.cluster.routes();
    let voters: BTreeSet<&NodeId> = shards(&routes).iter().flat_map(|shard| &shard.replicas).collect();
    let known =
        view.members.values().filter(|it| it.state != MemberState::Left || voters.contains(&it.info.node_id));
    // The view lacks members that died before this node started. Such a member may return if it holds a replica. Its
    // release is unknown, so assume that it supports only the first format level.
    let unknown = voters.iter().copied().filter(|voter| !view.members.contains_key(*voter));
    let unknown: BTreeSet<String> = unknown.map(NodeId::short).collect();
    // A member whose level is not known yet is assumed to support only the first format level.
    let known = known.map(|member| (member.format_level.unwrap_or(FIRST_LEVEL), member.info.name.as_str()));
    let levels: Vec<(u8, &str)> =
        known.chain(unknown.iter().map(|name| (FIRST_LEVEL, name.as_str()))).collect();
    let highest = levels.iter().map(|(level, _)| *level).max().unwrap_or(FIRST_LEVEL);
    let mut older: Vec<&str> =
        levels.iter().filter(|(level, _)| *level < highest).map(|(_, name)| *name).collect();
    older.sort_unstable();
    match older.is_empty() {
        true => Ok(highest),
        false => Err(NodeRefusal::OlderRelease { names: older.join(", ") }),
    }
}

/// Whether all replicas of a shard are on members that support a level.
fn replicas_support(node: &Node, shard: ShardId, level: u8) -> bool {
    let view = node.cluster.members();
    let supports = |replica: &NodeId| {
        view.members.get(replica).is_some_and(|member| member.format_level.is_some_and(|it| it >= level))
    };
    node.cluster.replicas_of(shard).iter().all(supports)
}

/// Proposes the new level. The result says whether it is committed.
fn set_level(node: &Node, shard: ShardId, level: u8) -> oneshot::Receiver<Result<(), Failure>> {
    let (on_commit, committed) = callback();
    let commit = Commit::of(Command::SetLevel { level }, Some(on_commit));
    node.machines.tell_shard(shard, ShardEvent::Commit(commit));
    committed
}
