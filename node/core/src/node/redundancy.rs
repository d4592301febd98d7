//! Decides whether the cluster has all copies of its data again, after a disk was lost.
//!
//! **Problem.** An operator may replace the next disk only when the data of the previous disk is fully restored. The
//! shard table does not show that. Pieces of large objects move later than their shards, and a node learns which
//! pieces are missing only when it offers them.
//!
//! **Design.** Every node that is up must confirm three things. First, each shard in its table has a leader and a full
//! set of replicas on nodes that are up. Second, none of its own replicas and none of its followers is damaged or needs
//! a snapshot. Third, the present holders have confirmed all its pieces in one round. These answers cover each piece
//! that is on some node that is up.
//!
//! **Deliberately absent.** The content is not checked, because the scrubber does that. New steps are not checked
//! either, nor are pieces that were stored after the round. Both are always written to a majority, so they survive the
//! loss of one more disk. Only a verification of the objects notices a piece that only absent nodes have.

use std::collections::BTreeSet;

use gritmesh_sharding::Shard;

use super::cluster_view::shards;
use super::readiness::lagging_replicas;
use super::{Node, copies, objects};
use crate::status::{AbsentMember, MissingCopies, RedundancyStatus};

/// The missing copies that this node knows of.
pub(super) fn own(node: &Node) -> MissingCopies {
    let (routes, view) = (node.cluster.routes(), node.view());
    let is_up = |replica: &&_| view.members.get(*replica).is_some_and(|member| member.state.is_active());
    let wanted = node.options.sharding.replication;
    let (mut incomplete, mut without_majority) = (0, 0);
    for Shard { replicas, leader, .. } in shards(&routes) {
        let up = replicas.iter().filter(is_up).count();
        incomplete += u32::from(leader.is_none() || up < wanted.max(replicas.len()));
        without_majority += u32::from(up <= replicas.len() / 2);
    }
    let absent = view.members.values().filter(|member| !member.state.is_active());
    let absent =
        absent.map(|it| AbsentMember { name: it.info.name.clone(), node_id: it.info.node_id.to_string() });
    let copies = copies::status(node);
    MissingCopies {
        // A node without a shard table knows of no replica, so all shards count as incomplete.
        shards: if routes.is_some() { incomplete } else { node.options.shards },
        shards_without_majority: without_majority,
        replicas: copies.replicas as u32,
        has_incomplete_replicas: lagging_replicas(node) > 0 || !node.machines.damaged_replicas().is_empty(),
        is_full: !node.environment.disk.has_room(),
        has_unconfirmed_pieces: objects::has_unconfirmed_pieces(node),
        left_bytes: copies.replica_bytes.saturating_add(copies.piece_bytes),
        absent: absent.collect(),
    }
}

/// Merges the answers of the named nodes. `lacking_nodes` is the number of additional nodes that the cluster needs
/// for a full set of replicas.
pub(super) fn joined(answers: &[(&str, Option<MissingCopies>)], lacking_nodes: usize) -> RedundancyStatus {
    let known = || answers.iter().filter_map(|(_, answer)| answer.as_ref());
    let nodes = |what: &str, is_meant: &dyn Fn(Option<&MissingCopies>) -> bool| {
        let meant = answers.iter().filter(|(_, answer)| is_meant(answer.as_ref()));
        let names: BTreeSet<&str> = meant.map(|(name, _)| *name).collect();
        (!names.is_empty()).then(|| format!("{what} {}", Vec::from_iter(names).join(", ")))
    };
    let without_majority = known().map(|missing| u64::from(missing.shards_without_majority)).max();
    let shards = known().map(|missing| u64::from(missing.shards)).max();
    let replicas = known().map(|missing| u64::from(missing.replicas)).sum();
    let conditions = [
        without_majority.and_then(|shards| counted(shards, "shard")).map(|shards| {
            format!("a majority of the replicas of {shards} (only the return of a node with its data helps)")
        }),
        (lacking_nodes > 0).then(|| "a new node (too few are up that accept shards)".to_owned()),
        nodes("an answer from", &|answer| answer.is_none()),
        shards.and_then(|shards| counted(shards, "shard")).map(|shards| {
            format!("new replicas of {shards} (they are made when `timeouts.replace_after` has passed)")
        }),
        counted(replicas, "replica").map(|replicas| format!("the state of {replicas}")),
        nodes("the repair of replicas on", &|answer| answer.is_some_and(|it| it.has_incomplete_replicas)),
        nodes("free space on", &|answer| answer.is_some_and(|it| it.is_full)),
        nodes("copies of large objects from", &|answer| answer.is_some_and(|it| it.has_unconfirmed_pieces)),
    ];
    let waits_for: Vec<String> = conditions.into_iter().flatten().collect();
    let absent: BTreeSet<&AbsentMember> = known().flat_map(|missing| &missing.absent).collect();
    RedundancyStatus {
        complete: waits_for.is_empty(),
        waits_for,
        left_bytes: known().map(|missing| missing.left_bytes).fold(0, u64::saturating_add),
        absent: absent.into_iter().cloned().collect(),
    }
}

/// A number with its noun. `None` if the number is 0.
fn counted(number: u64, noun: &str) -> Option<String> {
    let plural = if number == 1 { "" } else { "s" };
    (number > 0).then(|| format!("{number} {noun}{plural}"))
}
