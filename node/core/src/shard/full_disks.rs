//! What the leader of a shard does about full disks.
//!
//! A leader refuses a change if its own disk is full, or if the change would need the disk of a full follower. After it
//! has refused a change for its own disk, it hands the shard to a voter with room, if such voters are a majority. A
//! shard that is only read stays, because its leader may be the only node whose build can answer the queries.

use gritmesh_runtime::{Failure, NodeId};
use gritmesh_sharding::{Config, Replica};

use super::placement::Rebalancer;
use crate::engine::context::{Context, disk_full};

/// Returns a failure if full disks prevent a change. A change that `frees_space` may use their reserves.
pub(super) fn refusal(
    replica: &Replica,
    config: &Config,
    rebalancer: &mut Rebalancer,
    frees_space: bool,
    context: &mut Context<'_>,
) -> Option<Failure> {
    let failure = lacks_room(replica, config, frees_space, context);
    if failure.is_some() && replica.keeps_lead() && !context.shared.options.disk.has_room() {
        rebalancer.seek_room(context.now + context.shared.options.limits.engine.hand_over);
        context.shared.agenda.advance(replica.shard());
    }
    failure
}

/// Like [`refusal`], but does not begin to hand the shard over.
fn lacks_room(
    replica: &Replica,
    config: &Config,
    frees_space: bool,
    context: &Context<'_>,
) -> Option<Failure> {
    let needs_full_follower = !frees_space && replica.needs_full_followers();
    context.shared.lacks_room(context.now, config, frees_space).or_else(|| {
        needs_full_follower
            .then(|| disk_full("a replica of the shard has a full disk, and too few of the others keep up"))
    })
}

/// Whether a change would use the reserve of a full disk, on this node or on a follower that the shard needs.
pub(super) fn needs_reserve(replica: &Replica, config: &Config, context: &Context<'_>) -> bool {
    lacks_room(replica, config, false, context).is_some()
}

/// The voter that should take over the shard now, because this node's disk is full.
pub(super) fn successor(
    replica: &mut Replica,
    config: &Config,
    rebalancer: &Rebalancer,
    context: &Context<'_>,
) -> Option<NodeId> {
    let (now, shared) = (context.now, &*context.shared);
    // If the transfer fails, a node that cannot write at all could not serve the shard's queries again.
    if !rebalancer.seeks_room(now) || shared.options.disk.has_room() || shared.writer.is_full() {
        return None;
    }
    let has_room = |node: &NodeId| *node != shared.options.me && !shared.full_peers.contains(now, *node);
    let mut nodes: Vec<NodeId> = config.voters().map(|voter| voter.node).filter(has_room).collect();
    if nodes.len() <= config.voters().count() / 2 {
        return None;
    }
    // The node's shards spread over the other voters.
    let first = replica.shard().0 as usize % nodes.len();
    nodes.rotate_left(first);
    nodes.into_iter().find(|node| replica.can_transfer_to(now, *node))
}
