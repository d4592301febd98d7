//! Collects the state of this node and of all shards once a second, in order to detect outages.

use gritmesh_membership::MemberState;
use gritmesh_sharding::Shard;

use super::cluster_view::shards;
use super::{Node, readiness};
use crate::outages::{Event, Observation, ShardObservation};

/// Collects the current state and checks it for outages.
pub(super) fn check_for_outages(node: &Node) {
    node.log.observe(Event::Observed(observation(node)));
}

fn observation(node: &Node) -> Observation {
    let waits_for = readiness::waits_for(node);
    let here = node.machines.shards_here();
    let routes = node.cluster.routes();
    let observation = |shard: &Shard| ShardObservation {
        shard: shard.id,
        leader: shard.leader,
        voters: shard.replicas.len(),
        cut_off: routes.as_ref().is_some_and(|routes| routes.cut_off.contains(&shard.id)),
        serves: here.get(&shard.id).is_some_and(|here| here.serves),
    };
    let view = node.cluster.members();
    let left = view.members.iter().filter(|(_, member)| member.state == MemberState::Left);
    Observation {
        me: node.info.node_id,
        waits_for: (!waits_for.is_empty()).then(|| waits_for.join("; ")),
        is_leaving: node.lifecycle.is_draining() || node.lifecycle.is_leaving(),
        active: view.active().map(|(node, _)| *node).collect(),
        left: left.map(|(node, _)| *node).collect(),
        shards: shards(&routes).iter().map(observation).collect(),
    }
}
