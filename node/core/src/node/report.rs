//! Builds the status reports of a node and of the cluster.

use std::collections::BTreeMap;

use gritmesh_actor::Actor;
use gritmesh_membership::Member;
use gritmesh_runtime::{ActorAddress, ShardId};
use gritmesh_sharding::{Missing, Move, Route, Shard};

use super::cluster_view::shards;
use super::{Node, copies, objects, readiness};
use crate::control::Control;
use crate::deployments::DeploymentActor;
use crate::engine::Engine;
use crate::objects::Catalog;
use crate::status::{ActorStatus, ClusterStatus, Location, NodeReport, NodeStatus, ShardState, ShardStatus};

/// The cluster as a node sees it.
pub(super) fn cluster(node: &Node) -> ClusterStatus {
    let (view, routes) = (node.cluster.members(), node.cluster.routes());
    let shards = shards(&routes);
    ClusterStatus {
        cluster_id: node.cluster.id().map(|cluster| cluster.to_string()),
        node_id: node.info.node_id.to_string(),
        name: node.info.name.clone(),
        readiness: readiness::check(node),
        members: view.members.values().map(|member| member_status(node, member, shards)).collect(),
        shards: shards.len(),
        shards_led: readiness::count_led(&view.members, shards),
    }
}

fn member_status(node: &Node, member: &Member, shards: &[Shard]) -> NodeStatus {
    let info = &member.info;
    let this_node = info.node_id == node.info.node_id;
    NodeStatus {
        node_id: info.node_id.to_string(),
        name: info.name.clone(),
        state: member.state.as_str().to_owned(),
        incarnation: info.incarnation.0,
        peer_address: info.peer_address.to_string(),
        http_address: info.http_address.map(|address| address.to_string()),
        zone: info.zone.clone(),
        weight: info.weight,
        shards: shards.iter().filter(|shard| shard.leader == Some(info.node_id)).count(),
        types: member.types.as_ref().map(|types| of_application(types)),
        build: member.build.as_deref().map(str::to_owned),
        drain: this_node.then(|| own(node).drain()).flatten(),
        this_node,
    }
}

/// The types that the application has registered.
fn of_application(types: &[String]) -> Vec<String> {
    let own = [Catalog::TYPE, DeploymentActor::TYPE];
    types.iter().filter(|name| !own.contains(&name.as_str())).cloned().collect()
}

/// The number of shards that must still be handed over: the engines or the shard table say that this node leads them.
fn shards_led(node: &Node) -> usize {
    let (me, routes, here) = (node.info.node_id, node.cluster.routes(), node.machines.shards_here());
    let leads = |shard: &&Shard| shard.leader == Some(me) || here.get(&shard.id).is_some_and(|own| own.leads);
    shards(&routes).iter().filter(leads).count()
}

/// Whether a drain has ended and has left nothing on this node, so that the node may be removed permanently.
pub(super) fn is_drained(node: &Node) -> bool {
    if !node.lifecycle.has_drained() || shards_led(node) > 0 || !node.machines.shards_here().is_empty() {
        return false;
    }
    // `shards_here` omits replicas that stand aside until a newer release of Gritmesh runs. The drain must replace them
    // too, so it is not complete while the shard table lists this node as a voter.
    let (me, routes) = (node.info.node_id, node.cluster.routes());
    let aside: usize = node.machines.peek_engines(Engine::standing_aside).sum();
    let is_voter = aside > 0 && shards(&routes).iter().any(|shard| shard.replicas.contains(&me));
    !is_voter && !objects::has_pieces(node)
}

/// The status of this node.
pub(super) fn own(node: &Node) -> NodeReport {
    let format_level = node.machines.peek_control(Control::format_level);
    NodeReport {
        node_id: node.info.node_id.to_string(),
        name: node.info.name.clone(),
        readiness: readiness::check(node),
        draining: node.lifecycle.is_draining(),
        drained: is_drained(node),
        takeover_candidates: node.cluster.live_takeover_candidates(format_level) as u32,
        shards_led: shards_led(node) as u32,
        replicas: node.machines.shards_here().len() as u32,
        actors: node.hosting.directory().len() as u64,
    }
}

/// Lists the actors in memory on a node, optionally only those of one type. Also returns their total number, regardless
/// of type. The list has at most `limit` entries, and fits into one envelope.
pub(super) fn actors(node: &Node, actor_type: Option<&str>, limit: usize) -> (Vec<ActorStatus>, usize) {
    let found = node.hosting.statuses(&node.info.name, node.ticker.elapsed_seconds(), actor_type, limit);
    (found, node.hosting.directory().len())
}

/// All shards, as a node knows them.
pub(super) fn all_shards(node: &Node) -> Vec<ShardStatus> {
    let routes = node.cluster.routes();
    let moves: BTreeMap<ShardId, String> = node.machines.peek_control(|control| {
        let moves = control.placement().moves();
        moves.map(|one| (one.shard, describe_move(node, &one))).collect()
    });
    let (here, damaged) = (node.machines.shards_here(), node.machines.damaged_replicas());
    let missing = copies::missing_replicas(node);
    let view = node.cluster.members();
    let status = |shard: &Shard| {
        let (own, leader) = (here.get(&shard.id), readiness::live_leader(&view.members, shard));
        let state = match leader {
            _ if own.is_some_and(|own| own.serves) => ShardState::Serving,
            _ if own.is_some_and(|own| own.leads) => ShardState::Changing,
            _ if damaged.contains(&shard.id) => ShardState::Damaged,
            Some(_) => ShardState::Remote,
            None => ShardState::Leaderless,
        };
        let is_up = |replica| view.members.get(&replica).is_some_and(|member| member.state.is_active());
        let down = shard.replicas.iter().filter(|replica| !is_up(**replica));
        ShardStatus {
            shard: shard.id.0,
            start: shard.start.to_string(),
            end: shard.end.to_string(),
            epoch: shard.version().epoch.0,
            term: shard.version().term,
            leader: leader.map(|leader| node.cluster.name_of(leader)),
            leader_id: leader.map(|leader| leader.to_string()),
            replicas: shard.replicas.iter().map(|replica| node.cluster.name_of(*replica)).collect(),
            down: down.map(|replica| node.cluster.name_of(*replica)).collect(),
            state,
            moving: own.filter(|own| own.leads).and_then(|_| moves.get(&shard.id).cloned()),
            copies: missing.get(&shard.id).cloned().unwrap_or_default(),
        }
    };
    shards(&routes).iter().map(status).collect()
}

/// Describes the next step of a shard's move, such as `one, two -> one, three`.
fn describe_move(node: &Node, one: &Move) -> String {
    let cluster = &node.cluster;
    match one.missing {
        Missing::Leader => "waits for a leader".to_owned(),
        Missing::Voters | Missing::Removal => {
            format!("{} -> {}", cluster.names_of(&one.from), cluster.names_of(&one.to))
        }
        Missing::Handover => format!("hand over to {}", cluster.name_of(one.successor)),
    }
}

/// The node that hosts an actor, as far as this node knows. `None` if no node serves the actor now.
pub(super) fn locate(node: &Node, address: &ActorAddress) -> Option<Location> {
    let routes = node.cluster.routes();
    let token = address.token();
    let route = routes.as_ref()?.routing.route(token, address.actor_type());
    let Route::Node { node: host, shard, version } = route else { return None };
    let view = node.cluster.members();
    let info = view.members.get(&host).map(|member| &member.info);
    let here = host == node.info.node_id;
    Some(Location {
        name: node.cluster.name_of(host),
        node_id: host.to_string(),
        http_address: info.and_then(|info| info.http_address).map(|address| address.to_string()),
        shard: shard.0,
        epoch: version.epoch.0,
        token: token.to_string(),
        active: here.then(|| node.hosting.directory().get(address).is_some()),
    })
}
