//! Counts the shards that a list of the whole cluster may have missed.
//!
//! **Problem.** Each node lists the shards that it leads, and a page does not name them. A shard is missed if it has no
//! leader, or if it moves to a node that has answered already. The routes of the asking node show this late or never.
//!
//! **Design.** As in the search of [`deployments`], the nodes name the shards that they serve, with their terms, before
//! and after the list is made. A node leads a shard at most once in a term. So a shard is covered if the same node
//! names it twice with the same term. A node of an earlier release cannot name its shards, so the routes stand in for
//! its answer. Otherwise every list would seem incomplete during an upgrade.

use std::collections::BTreeSet;

use futures::future::join_all;
use gritmesh_runtime::NodeId;

use super::cluster_view::shards;
use super::{Node, deployments, readiness};

/// A leader, its shard and its term.
type Lead = (NodeId, u32, u64);

/// Runs `listing`, and counts the shards that it may have missed.
pub(super) async fn with_missed_shards<T>(node: &Node, listing: impl Future<Output = T>) -> (T, usize) {
    let mut asked: BTreeSet<NodeId> = node.view().active().map(|(id, _)| *id).collect();
    asked.insert(node.info.node_id);
    let before = leads(node, asked).await;
    let listed = listing.await;
    // Only the leaders are asked again, so a silent node does not delay the list once more.
    let leaders: BTreeSet<NodeId> = before.iter().map(|(leader, ..)| *leader).collect();
    let after = leads(node, leaders).await;
    let covered: BTreeSet<u32> = before.intersection(&after).map(|(_, shard, _)| *shard).collect();
    let all = match node.shard_count() {
        // The shard table has not arrived yet, but an empty list must not look complete.
        0 => node.options.shards as usize,
        count => count,
    };
    (listed, all.saturating_sub(covered.len()))
}

/// The shards that these nodes serve. A node that does not answer confirms none.
async fn leads(node: &Node, asked: BTreeSet<NodeId>) -> BTreeSet<Lead> {
    let answers = asked.into_iter().map(|leader| async move {
        let terms = match deployments::served_terms(node, leader).await {
            Ok(Some(terms)) => terms,
            Ok(None) => routed_terms(node, leader),
            Err(_) => Vec::new(),
        };
        terms.into_iter().map(|(shard, term)| (leader, shard, term)).collect::<Vec<Lead>>()
    });
    join_all(answers).await.into_iter().flatten().collect()
}

/// The shards that `leader` leads according to this node's routes, with their terms.
fn routed_terms(node: &Node, leader: NodeId) -> Vec<(u32, u64)> {
    let (routes, view) = (node.cluster.routes(), node.cluster.members());
    let all = shards(&routes).iter();
    let led = all.filter(|shard| readiness::live_leader(&view.members, shard) == Some(leader));
    led.map(|shard| (shard.id.0, shard.version().term)).collect()
}
