//! Decides whether a node can receive work, and lists the conditions that it is waiting for.

use std::collections::BTreeMap;

use gritmesh_membership::Member;
use gritmesh_runtime::NodeId;
use gritmesh_sharding::{Missing, Move, Shard};

use super::deployments::awaited;
use super::{Node, scrubber, upgrade};
use crate::engine::Routes;
use crate::status::Readiness;

/// The maximum number of unreachable nodes that a note lists.
const DETOURS_NOTED_MAX: usize = 8;

/// A condition that a node is waiting for.
enum Condition {
    /// The node must stop because of an unrecoverable error.
    Recovery,
    /// The node is stopping.
    Restart,
    /// The node is draining.
    Undrain,
    Cluster,
    /// The node's release is too old, for the given reason.
    NewerRelease(String),
    ShardTable,
    Leaders {
        missing: usize,
        shards: usize,
    },
    /// The node does not hold all shards that placement assigns to it yet.
    Share,
    /// The node cannot reach a majority of the replicas of some shards.
    Majority {
        cut_off: usize,
        shards: usize,
    },
    /// The node lacks a deployment decision or the code of builds. The text says which.
    Deployments(String),
}

impl Condition {
    fn describe(self, node: &Node) -> String {
        match self {
            Self::Recovery => "a restart: the node must stop because of an unrecoverable error; see its log".to_owned(),
            Self::Restart => "a restart: the node is stopping".to_owned(),
            Self::Undrain => "`gritmesh node undrain` or a restart: the node is draining".to_owned(),
            Self::Cluster => "a cluster: the node has neither founded nor joined one; the first seed founds one with a majority of the seeds".to_owned(),
            Self::NewerRelease(what) | Self::Deployments(what) => what,
            Self::ShardTable => "the shard table".to_owned(),
            Self::Leaders { missing, shards } => format!("leaders of {missing} of {shards} shards"),
            Self::Share => awaited_share(node),
            Self::Majority { cut_off, shards } => {
                format!("a majority of the replicas of {cut_off} of {shards} shards")
            }
        }
    }
}

pub(super) fn check(node: &Node) -> Readiness {
    let waits_for = waits_for(node);
    let ready = waits_for.is_empty();
    Readiness { ready, waits_for, notes: notes(node, ready) }
}

/// Whether a node can receive work. This costs much less than [`check`], because it describes nothing.
pub(super) fn is_ready(node: &Node) -> bool {
    conditions(node).is_empty()
}

/// Describes the conditions that a node is waiting for.
pub(super) fn waits_for(node: &Node) -> Vec<String> {
    conditions(node).into_iter().map(|condition| condition.describe(node)).collect()
}

fn conditions(node: &Node) -> Vec<Condition> {
    let mut conditions = Vec::new();
    if node.lifecycle.must_stop() {
        conditions.push(Condition::Recovery);
    }
    if node.lifecycle.is_stop_announced() {
        conditions.push(Condition::Restart);
    } else if node.lifecycle.is_draining() {
        conditions.push(Condition::Undrain);
    }
    if node.cluster.id().is_none() {
        conditions.push(Condition::Cluster);
    }
    conditions.extend(upgrade::needs_newer_release(node).map(Condition::NewerRelease));
    match &*node.cluster.routes() {
        None => conditions.push(Condition::ShardTable),
        Some(routes) => check_shards(node, routes, &mut conditions),
    }
    // This check comes last: the node learns the newest deployment decision from members, so it must have joined.
    if conditions.is_empty() {
        conditions.extend(awaited::describe(node).map(Condition::Deployments));
    }
    conditions
}

fn check_shards(node: &Node, routes: &Routes, conditions: &mut Vec<Condition>) {
    let shards = routes.table.shards().len();
    let led = count_led(&node.cluster.members().members, routes.table.shards());
    if led < shards {
        conditions.push(Condition::Leaders { missing: shards - led, shards });
    }
    if !has_settled(node) {
        conditions.push(Condition::Share);
    }
    if !routes.cut_off.is_empty() {
        conditions.push(Condition::Majority { cut_off: routes.cut_off.len(), shards });
    }
}

/// Warnings that do not affect readiness, and hints why a node is not ready.
fn notes(node: &Node, ready: bool) -> Vec<String> {
    let mut notes: Vec<String> = upgrade::unfinalized_note(node).into_iter().collect();
    if let Some(routes) = &*node.cluster.routes() {
        note_members(node, routes, &mut notes);
    }
    notes.extend(awaited::given_up_note(node));
    let damaged = node.machines.damaged_replicas().len();
    if damaged > 0 {
        notes.push(format!("{damaged} replicas on this node are damaged and will be replaced"));
    }
    let unrepaired = scrubber::stored_progress(node).map_or(0, |progress| progress.unrepaired);
    if unrepaired > 0 {
        notes.push(format!(
            "{unrepaired} objects on the disk are damaged, and no other node had an intact copy"
        ));
    }
    if let Some(space) = node.environment.disk.space().filter(|space| space.is_full()) {
        let [free, reserve] = [space.free_bytes, space.reserve_bytes].map(|bytes| bytes >> 20);
        notes.push(format!(
            "the disk is full: changes are refused until {reserve} MiB are free; now there are {free} MiB"
        ));
    }
    if !ready {
        notes.extend(node.log.refusals());
    }
    notes
}

fn note_members(node: &Node, routes: &Routes, notes: &mut Vec<String>) {
    let view = node.cluster.members();
    let holders = view.active().filter(|(_, member)| member.info.weight > 0).count();
    match view.active().count() {
        active @ 3.. if holders < 3 => notes.push(format!(
            "{} of {active} nodes accept no shards: if one more node fails, changes are refused",
            active - holders
        )),
        0 | 1 => notes.push("this node is alone: nothing is replicated".to_owned()),
        2 => notes.push("only two nodes are up: if one more node fails, changes are refused".to_owned()),
        _ => {}
    }
    // The number of members does not show this: the others may be drained, or may not have their replicas yet.
    let shards = routes.table.shards();
    let sole = shards.iter().filter(|shard| shard.replicas.len() == 1).count();
    if sole > 0 && view.active().count() > 1 {
        notes.push(format!(
            "{sole} of {} shards have only one voter: new steps are on one disk",
            shards.len()
        ));
    }
    let detours = routes.detours.iter().take(DETOURS_NOTED_MAX);
    notes.extend(detours.map(|(peer, relays)| {
        let (peer, over) = (node.cluster.name_of(*peer), node.cluster.names_of(relays));
        format!("{peer} does not answer this node: calls to it go through {over}; check the network")
    }));
}

/// The number of shards with a live leader.
pub(super) fn count_led(members: &BTreeMap<NodeId, Member>, shards: &[Shard]) -> usize {
    shards.iter().filter_map(|shard| live_leader(members, shard)).count()
}

/// The last known leader of a shard, unless it is down or has left.
pub(super) fn live_leader(members: &BTreeMap<NodeId, Member>, shard: &Shard) -> Option<NodeId> {
    shard.leader.filter(|node| members.get(node).is_some_and(|member| member.state.is_active()))
}

/// Whether this node has held all shards that placement assigns to it at least once since its start. Until then, a call
/// may reach an actor that is about to move.
fn has_settled(node: &Node) -> bool {
    // If this node's build cannot run the calls or messages of a shard, another node may keep the shard although
    // placement assigns it to this node. This node does not wait for that shard.
    let now = node.environment.clock.now();
    // Nor does any leader hand a shard to a node whose disk is full.
    let is_full = || !node.environment.disk.has_room();
    let is_kept = |it: &Move| {
        it.missing == Missing::Handover && (node.builds.is_kept_elsewhere(now, it.shard) || is_full())
    };
    node.lifecycle.has_settled(|| {
        node.machines.peek_control(|control| control.placement().is_settled(is_kept))
            && lagging_replicas(node) == 0
            && !is_founding(node)
    })
}

/// Whether this node leads newly founded shards whose format level it must still raise. If the node stopped now, the
/// new cluster would stay at the lowest format level.
fn is_founding(node: &Node) -> bool {
    node.machines.shards_here().values().any(|here| here.leads && here.raises_level)
}

/// The number of replicas that are fetching a snapshot. They acknowledge no step until they have the snapshot, so the
/// next node of a rolling restart must not stop yet.
pub(super) fn lagging_replicas(node: &Node) -> usize {
    node.machines.replicas().iter().filter(|replica| replica.pull.is_some()).count()
}

/// Describes which shards must still move, and what the first of them is waiting for.
fn awaited_share(node: &Node) -> String {
    if is_founding(node) {
        return "its share of the shards: the new shards are writing their first entries".to_owned();
    }
    let lagging = lagging_replicas(node);
    node.machines.peek_control(|control| {
        let mut moves = control.placement().awaited();
        match moves.next() {
            None if lagging > 0 => format!("its share of the shards: {lagging} replicas are catching up"),
            None => "its share of the shards".to_owned(),
            Some(Move { shard, missing, .. }) => {
                let more = moves.count();
                format!(
                    "its share of the shards: shard {shard} waits for its {missing}, and {more} more shards must move"
                )
            }
        }
    })
}
