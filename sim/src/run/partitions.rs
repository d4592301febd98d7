//! Determines, for each side of a partition, the shards that have no majority of their replicas on that side.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use gritmesh_core::Node;
use gritmesh_membership::{Member, MemberState};
use gritmesh_runtime::{NodeId, ShardId};
use gritmesh_sharding::{Config, MemberRole, SnapshotMeta, Stored, WholeCommands};

use crate::cluster::Sim;
use crate::faults::Intervention;
use crate::history::{Cut, History};
use crate::world::{NodeIndex, Partition};

/// The epoch and the replicas of each shard, according to the node with the newest information.
pub(super) type Voters = BTreeMap<u32, (u64, Vec<NodeIndex>)>;

/// The shards' replicas according to the running nodes.
pub(super) fn voters(sim: &Sim) -> Voters {
    let mut voters = Voters::new();
    for shard in sim.running().flat_map(|(_, node)| node.shard_statuses()) {
        let known = voters.entry(shard.shard).or_default();
        if shard.epoch >= known.0 {
            *known = (shard.epoch, shard.replicas.iter().filter_map(|name| node_of(name)).collect());
        }
    }
    voters
}

/// The shards that the running nodes know. A new cluster numbers its shards from 0, and never changes their number.
pub(super) fn shards(sim: &Sim) -> Range<u32> {
    0..sim.running().map(|(_, node)| node.shard_count() as u32).max().unwrap_or(0)
}

/// The node with the given name.
fn node_of(name: &str) -> Option<NodeIndex> {
    name.strip_prefix('n')?.parse().ok().map(NodeIndex)
}

/// Records which shards a partition cuts off.
///
/// Information in the nodes may be outdated, so the function reads the disks, including those of dead nodes. A side
/// counts as cut off from a shard if it has no majority in any configuration on any disk. Such a side cannot commit a
/// newer configuration either, because that would need a majority in one of these configurations.
pub(super) fn begin(
    history: &mut History,
    sim: &Sim,
    partition: &Partition,
    shards: impl Iterator<Item = u32>,
) {
    let Partition::Groups(groups) = partition else { return };
    let known: Vec<(u32, Vec<Config>)> = shards.map(|shard| (shard, configs(sim, shard))).collect();
    for side in groups {
        let keys: Vec<NodeId> = side.iter().map(|node| sim.world().node_id(*node)).collect();
        let is_cut_off = |(_, configs): &&(u32, Vec<Config>)| {
            !configs.is_empty() && configs.iter().all(|config| !has_majority(config, &keys))
        };
        let shards = known.iter().filter(is_cut_off).map(|(shard, _)| *shard).collect();
        history.cuts.push(Cut { from: sim.now(), until: None, side: side.clone(), shards });
    }
}

/// Records that all links work again.
pub(super) fn end(history: &mut History, sim: &Sim) {
    for cut in history.cuts.iter_mut().filter(|cut| cut.until.is_none()) {
        cut.until = Some(sim.now());
    }
}

/// Whether `shards` is not empty and each shard has at least three voters, so that a majority survives one
/// bad disk. The newest configuration counts only if a majority of its voters have it on disk. Otherwise it
/// may never be committed, and the previous voters still decide.
pub(super) fn have_three_voters(sim: &Sim, shards: impl Iterator<Item = u32>) -> bool {
    have_voters(sim, 3, shards)
}

/// Whether `shards` is not empty and each shard has at least `wanted` voters. The newest configuration counts
/// only if a majority of its voters have it on disk.
pub(super) fn have_voters(sim: &Sim, wanted: usize, shards: impl Iterator<Item = u32>) -> bool {
    let has_them = |shard: u32| {
        let known = configs(sim, shard);
        let newest = known.iter().max_by_key(|config| config.epoch);
        newest.is_some_and(|newest| {
            let knowing = known.iter().filter(|config| config.epoch == newest.epoch).count();
            let voters = newest.voters().count();
            !newest.joint && voters >= wanted && 2 * knowing > voters
        })
    };
    let mut shards = shards.peekable();
    shards.peek().is_some() && shards.all(has_them)
}

/// Whether a fault would damage a disk at a time when some shard cannot survive the loss of a disk.
pub(super) fn endangers_majority(sim: &Sim, fault: &Intervention, voters: &Voters) -> bool {
    let shards = || voters.keys().copied();
    match fault {
        Intervention::FlipBits { per_million: 1.., .. } | Intervention::Rot { .. } => {
            !have_three_voters(sim, shards())
        }
        Intervention::ReplaceDisk(_) => {
            !have_three_voters(sim, shards()) || are_voters_changing(sim, shards()) || may_shrink(sim)
        }
        _ => false,
    }
}

/// Whether some node sees so many members depart that it may give a shard fewer than three voters. A leader may still
/// begin such a change for an election timeout after one of the remaining voters has failed.
fn may_shrink(sim: &Sim) -> bool {
    sim.running().any(|(_, node)| {
        let view = node.view();
        let stays = |member: &&Member| member.info.weight > 0 && member.state != MemberState::Left;
        let staying = view.members.values().filter(stays).count();
        staying < view.members.len().min(3)
    })
}

/// Whether the orderly stop of a node could leave a shard with one disk, in a cluster that has had three. The node
/// gives its replica away if the shard has no majority without it. A node that runs does not help before all have seen it.
pub(super) fn leaves_one_disk(sim: &Sim, stopping: NodeIndex) -> bool {
    let others = sim.running().filter(|(node, _)| *node != stopping && !sim.is_leaving(node.0));
    let leaver = sim.world().node_id(stopping);
    let sees_too_few = |(_, node): (NodeIndex, &Arc<Node>)| {
        node.view().active().filter(|(id, member)| **id != leaver && member.info.weight > 0).count() < 2
    };
    sim.len() >= 3 && (others.count() < 2 || sim.running().any(sees_too_few))
}

/// Whether the log of some replica has a change of voters that is not applied yet. The change may remove one of
/// three voters, and a shard with two voters would not survive the loss of a disk.
fn are_voters_changing(sim: &Sim, mut shards: impl Iterator<Item = u32>) -> bool {
    shards.any(|shard| {
        (0..sim.len()).any(|node| {
            let stored =
                Stored::read(&*sim.world().disk_contents(NodeIndex(node)), ShardId(shard), &WholeCommands);
            stored.is_ok_and(|stored| stored.is_some_and(|stored| stored.has_unapplied_change()))
        })
    })
}

/// Whether no shard still has a replica on a disk that was replaced. A node with a new disk has a new identity.
pub(super) fn have_no_lost_replica(sim: &Sim, mut shards: impl Iterator<Item = u32>) -> bool {
    let there: Vec<NodeId> = (0..sim.len()).map(|node| sim.world().node_id(NodeIndex(node))).collect();
    shards.all(|shard| {
        let newest = configs(sim, shard).into_iter().max_by_key(|config| config.epoch);
        newest.is_some_and(|newest| newest.members.iter().all(|member| there.contains(&member.node)))
    })
}

/// The configurations of a shard on all disks.
fn configs(sim: &Sim, shard: u32) -> Vec<Config> {
    let on_disk = |node: u16| {
        let contents = sim.world().disk_contents(NodeIndex(node));
        Some(SnapshotMeta::read(&*contents, ShardId(shard)).ok()??.config)
    };
    (0..sim.len()).filter_map(on_disk).collect()
}

/// Whether the nodes of `side` are a majority of the voters. In joint consensus, a majority of either set is enough.
fn has_majority(config: &Config, side: &[NodeId]) -> bool {
    [MemberRole::Entering, MemberRole::Leaving].into_iter().any(|changing| {
        let votes = |role: MemberRole| role == MemberRole::Voter || role == changing;
        let voters = || config.members.iter().filter(|member| votes(member.role));
        let here = voters().filter(|member| side.contains(&member.node)).count();
        2 * here > voters().count()
    })
}
