//! The nodes that hold a piece: the replicas of the shard at the piece's token.

use gritmesh_actor::Actor;
use gritmesh_membership::{Member, View};
use gritmesh_runtime::NodeId;
use gritmesh_store::exchange::Piece;

use crate::node::Node;
use crate::objects::Catalog;

/// The nodes that hold a piece.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Places {
    /// The holders that are up.
    pub(super) holders: Vec<NodeId>,
    /// The number of all holders.
    pub(super) all: usize,
    /// How many holders must have the piece before it counts as stored.
    pub(super) quorum: usize,
}

impl Places {
    /// The order in which the holders are asked: this node first, and the others in an order that spreads the work.
    pub(super) fn nearest_first(self, node: &Node, piece: &Piece) -> Vec<NodeId> {
        let mut holders = self.holders;
        let first = piece.id.as_bytes()[31] as usize % holders.len().max(1);
        holders.rotate_left(first);
        holders.sort_by_key(|holder| *holder != node.info.node_id);
        holders
    }
}

pub(super) fn places(node: &Node, piece: &Piece) -> Places {
    let (routes, view) = (node.cluster.routes(), node.cluster.members());
    let shard = routes.as_ref().map(|routes| routes.table.shard_of(piece.token()));
    let replicas = shard.map(|shard| &shard.replicas[..]).unwrap_or_default();
    let holders = replicas.iter().copied().filter(|replica| can_hold(&view, *replica)).collect();
    Places { holders, all: replicas.len(), quorum: replicas.len() / 2 + 1 }
}

/// Nodes that do not hold a piece now, but may have held it before.
pub(super) fn other_nodes(node: &Node, piece: &Piece) -> Vec<NodeId> {
    let (view, holders) = (node.cluster.members(), places(node, piece).holders);
    let others = view.members.keys().copied();
    others.filter(|other| !holders.contains(other) && can_hold(&view, *other)).collect()
}

/// Whether every node that may have a piece can be asked for it. Any member may have held the piece before, and may
/// still have the only copy.
pub(super) fn can_ask_all(node: &Node, piece: &Piece) -> bool {
    let Places { holders, all, .. } = places(node, piece);
    // A member whose types are known is either asked, or has a release that holds no pieces.
    let is_known = |member: &Member| member.state.is_active() && member.types.is_some();
    holders.len() == all && node.cluster.members().members.values().all(is_known)
}

/// Whether a member is up, and its release of Gritmesh supports large objects. Such a member hosts the type
/// of the catalogs. A member whose types are unknown does not count, because it may have an earlier release,
/// which cannot decode requests about pieces.
pub(super) fn can_hold(view: &View, node: NodeId) -> bool {
    let knows = |member: &Member| {
        member.types.as_ref().is_some_and(|types| types.iter().any(|name| name == Catalog::TYPE))
    };
    view.members.get(&node).is_some_and(|member| member.state.is_active() && knows(member))
}
