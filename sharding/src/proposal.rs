//! Proposes which nodes should hold and lead each shard: ring order with bounded loads.
//!
//! **Problem.** With about 64 shards, the plain ring spreads them unevenly: one node gets five shards and
//! another fifteen. And if nodes have failure zones, the replicas of a shard should be in different zones.
//!
//! **Design.** Consistent hashing with bounded loads (Mirrokni, Thorup, Zadimoghaddam 2016): a shard goes to
//! the first nodes in its ring order whose quota is not used up. Three refinements:
//!
//! * A node's quota is its fair share rounded down. The remainder is handed out one replica at a time, to the
//!   next nodes on the ring. So the loads of equal nodes in equal zones differ by at most one. The paper
//!   rounds the share up instead. Then one of 33 nodes may get none of 64 shards while the others have two.
//! * The shard that is closest to a node is placed first, regardless of its id, and every shard gets its
//!   first replica before any shard gets its second. If shards were placed in the order of their ids, a new
//!   member would usually move more replicas.
//! * Replicas are chosen first, and then the leaders among them: moving a replica costs a copy of its data,
//!   but moving a leader costs only a message. Leader loads also differ by at most one. If the quotas of a
//!   shard's replicas are used up, leaders are shifted along a chain of shards.
//!
//! The result is a pure function of the shards and the members: every node with the same view proposes the
//! same. In simulations with random rings, a new node received its own share of the replicas. On average,
//! another 3 % of all replicas moved between the other nodes.
//!
//! **Deliberately absent.** Knowledge of the current placement. A proposal that depended on the table would
//! move fewer replicas, but two nodes with different tables would move the same shard back and forth.

mod leaders;
mod quotas;
mod voters;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::BTreeMap;

use gritmesh_runtime::{NodeId, ShardId, Token};

use crate::ring::{Ring, RingMember};
use crate::table::REPLICAS_MAX;

/// Proposes the nodes that should hold each shard. Each shard is given with the first token of its range.
/// Every shard gets `replication` nodes or as many as exist, but at most [`REPLICAS_MAX`]. The first node of
/// each list should lead.
///
/// Members without weight are used only if no member has a weight. The result is empty if there are no members.
pub fn propose_replicas(
    shards: impl IntoIterator<Item = (ShardId, Token)>,
    members: impl IntoIterator<Item = RingMember>,
    replication: usize,
) -> BTreeMap<ShardId, Vec<NodeId>> {
    let ring = Ring::coarse(with_weight(members));
    let shards: BTreeMap<ShardId, Token> = shards.into_iter().collect();
    let members = ring.members();
    let replication = replication.clamp(1, REPLICAS_MAX).min(members.len());
    if members.is_empty() || shards.is_empty() {
        return BTreeMap::new();
    }
    let mut points: Vec<(Token, ShardId)> = shards.into_iter().map(|(shard, point)| (point, shard)).collect();
    points.sort_unstable();
    let starts: Vec<Token> = points.iter().map(|(point, _)| *point).collect();
    let sets = voters::place(&ring, &starts, replication);
    let leaders = leaders::choose(members, &sets);
    let ordered = sets.iter().zip(leaders).map(|(set, leader)| {
        let others = set.iter().map(|placed| placed.member).filter(|member| *member != leader);
        std::iter::once(leader).chain(others).map(|member| members[member].node).collect()
    });
    points.iter().map(|(_, shard)| *shard).zip(ordered).collect()
}

fn with_weight(members: impl IntoIterator<Item = RingMember>) -> Vec<RingMember> {
    let mut members: Vec<RingMember> = members.into_iter().collect();
    if members.iter().all(|member| member.weight == 0) {
        members.iter_mut().for_each(|member| member.weight = 1);
    }
    members
}

#[cfg(test)]
mod tests;
