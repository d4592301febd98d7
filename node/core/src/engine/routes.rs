//! The routes of the cluster, by which an engine finds the node of an actor.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_actor::{Header, InvocationSource};
use gritmesh_runtime::{NodeId, ShardId};
use gritmesh_sharding::{self as sharding, Route, Routing, ShardTable, Version};

use crate::admin::is_administrative;

/// The routing state of the cluster, as Control last published it.
#[derive(Debug)]
pub(crate) struct Routes {
    pub(crate) routing: Routing,
    pub(crate) table: ShardTable,
    /// Shards without a reachable majority of replicas, as seen from this node.
    pub(crate) cut_off: BTreeSet<ShardId>,
    /// For each node that is unreachable from this node, the nodes that can reach it.
    pub(crate) detours: BTreeMap<NodeId, Vec<NodeId>>,
}

impl Routes {
    /// The destination of a call. Administrative calls go to the shard's leader, even if the leader does not
    /// host the actor's type. If no node hosts the type, messages between durable actors also go to the leader,
    /// because only the leader knows whether an operator has skipped them.
    pub(crate) fn route(&self, header: &Header) -> Route {
        if !is_administrative(&header.method) {
            let route = self.routing.route(header.address.token(), header.address.actor_type());
            let is_message = matches!(header.origin, InvocationSource::Message { .. });
            if !is_message || !matches!(route, Route::Unhosted { .. }) {
                return route;
            }
        }
        let shard = self.table.shard_of(header.address.token());
        match shard.leader {
            Some(node) => Route::Node { node, shard: shard.id, version: shard.version() },
            None => Route::NoLeader { shard: shard.id },
        }
    }

    /// A node that can relay to the unreachable node `to`. Each attempt selects another relay.
    pub(crate) fn relay(&self, to: NodeId, attempts: u32) -> Option<NodeId> {
        let relays = self.detours.get(&to)?;
        relays.get(attempts as usize % relays.len().max(1)).copied()
    }

    pub(crate) fn leader(&self, shard: ShardId) -> Option<NodeId> {
        self.table.shard(shard)?.leader
    }

    pub(crate) fn version(&self, shard: ShardId) -> Version {
        self.table.shard(shard).map_or(Version::ZERO, sharding::Shard::version)
    }
}
