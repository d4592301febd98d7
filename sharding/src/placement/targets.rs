//! Computes the target of each shard: the nodes that should hold and lead it.

#[cfg(any(test, feature = "worlds"))]
pub(super) mod audit;

use std::collections::BTreeMap;

use gritmesh_runtime::{Instant, NodeId, ShardId};

use super::limits::PlacementLimits;
use super::members::{Members, NodeState, Stops};
use super::needs::Needs;
use super::options::Options;
use crate::proposal::propose_replicas;
use crate::table::{REPLICAS_MAX, Shard, ShardTable};

/// The desired placement: the ring's proposal, plus each shard's additional voters. A shard gets an additional
/// voter if it has work that only that node's build can run.
#[derive(Debug)]
pub(super) struct Targets {
    replication: usize,
    limits: PlacementLimits,
    needs: Needs,
    /// The ring's proposal. `None` until it is computed for the current members.
    proposal: Option<Proposal>,
}

/// The ring's proposal for the members at the time `at`.
#[derive(Debug)]
struct Proposal {
    at: Instant,
    voters: BTreeMap<ShardId, Vec<NodeId>>,
    /// A second proposal that leaves out the stopping nodes. A shard uses it if the shard has no majority
    /// without its stopping voters. `None` if no node stops.
    without_stopping: Option<BTreeMap<ShardId, Vec<NodeId>>>,
}

/// The nodes that should hold and lead a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    /// The nodes that should hold the shard, sorted.
    pub(super) voters: Vec<NodeId>,
    pub(super) leader: NodeId,
}

impl Targets {
    pub(super) fn new(options: &Options) -> Self {
        let Options { replication, limits, .. } = *options;
        Self { replication, limits, needs: Needs::default(), proposal: None }
    }

    /// Whether there is a proposal for the current members.
    pub(super) const fn are_known(&self) -> bool {
        self.proposal.is_some()
    }

    /// Forgets the proposal, because the members or the shards have changed.
    pub(super) fn forget_proposal(&mut self) {
        self.proposal = None;
    }

    /// Computes the proposal, if it is missing or outdated.
    pub(super) fn refresh(&mut self, now: Instant, table: &ShardTable, members: &Members) {
        // A missing voter counts as a member during a grace period, in which it may return. When that period ends, the
        // proposal is outdated.
        let current = |proposal: &Proposal| members.next_due(proposal.at).is_none_or(|due| due > now);
        let propose = |stops| {
            let shards = table.shards().iter().map(|shard| (shard.id, shard.start));
            propose_replicas(shards, members.for_ring(now, &table.holders(), stops), self.replication)
        };
        self.proposal = self.proposal.take().filter(current).or_else(|| {
            let without_stopping = members.has_stops().then(|| propose(Stops::Drained));
            Some(Proposal { at: now, voters: propose(Stops::Awaited), without_stopping })
        });
    }

    /// Records that a shard needs a node as an additional voter. Returns whether the need was newly recorded.
    pub(super) fn handle_needed(&mut self, now: Instant, shard: ShardId, node: NodeId) -> bool {
        self.needs.add(now, &self.limits, shard, node)
    }

    /// The additional voters that a shard needs.
    #[cfg(any(test, feature = "worlds"))]
    pub(super) fn needed(&self, shard: ShardId) -> impl Iterator<Item = NodeId> + '_ {
        self.needs.of(shard)
    }

    /// Forgets the expired needs of shards for additional voters. Returns when the next need expires.
    pub(super) fn expire_needs(&mut self, now: Instant) -> Option<Instant> {
        self.needs.expire(now);
        self.needs.next_due()
    }

    /// Forgets that shards need a stopping or draining node as a voter, because the node may return with another build.
    pub(super) fn retain_needed(&mut self, takes_shards: impl Fn(&NodeId) -> bool) {
        self.needs.retain(takes_shards);
    }

    /// The nodes that should hold and lead the shard. `None` if there is no proposal. `leads` says whether
    /// the shard's leader is on this node.
    pub(super) fn of(&self, shard: &Shard, leads: bool, members: &Members) -> Option<Target> {
        let proposal = self.proposal.as_ref()?;
        let stops = members.stops_among(&shard.replicas);
        let proposed = proposal.without_stopping.as_ref().filter(|_| stops == Stops::Drained);
        let mut order: &[NodeId] =
            proposed.unwrap_or(&proposal.voters).get(&shard.id).map_or(&[], Vec::as_slice);
        let state = |node: &NodeId| members.state(proposal.at, node, stops);
        if order.iter().all(|node| state(node) == NodeState::Draining) {
            // All proposed nodes are draining, so no node can take the shard. Its voters stay.
            order = &[];
        }
        let mut voters = self.voters(shard, order, leads, state);
        let votes = |node: &NodeId| shard.replicas.contains(node);
        // A stopping node that stays a voter will soon be down, so it does not count as alive.
        let alive = |node: &NodeId| members.is_alive(node) && state(node) != NodeState::GracePeriod;
        // Without a living majority among the new voters, the change could not be completed, and the shard
        // would lose its leader. So the current voters stay.
        if voters.iter().filter(|node| alive(node)).count() <= voters.len() / 2 {
            voters.clone_from(&shard.replicas);
        }
        let first = order.first().filter(|first| alive(first) && votes(first) && voters.contains(first));
        let stays = shard.leader.as_ref().filter(|leader| alive(leader) && voters.contains(leader));
        let next = voters.iter().find(|node| alive(node) && votes(node));
        let leader = first.or(stays).or(next).or_else(|| voters.iter().find(|node| alive(node)));
        let leader = leader.or_else(|| voters.first()).copied()?;
        voters.sort_unstable();
        Some(Target { voters, leader })
    }

    /// The voters that the shard should have, best first.
    fn voters(
        &self,
        shard: &Shard,
        order: &[NodeId],
        leads: bool,
        state: impl Fn(&NodeId) -> NodeState,
    ) -> Vec<NodeId> {
        if order.is_empty() {
            return shard.replicas.clone();
        }
        // A node that is down or draining is never added as a voter. If it already is a voter, it may stay one.
        let useful = |node: &&NodeId| match state(node) {
            NodeState::Alive => true,
            NodeState::GracePeriod | NodeState::Draining => shard.replicas.contains(node),
            NodeState::Replaceable | NodeState::Left => false,
        };
        let mut wanted: Vec<NodeId> = order.iter().filter(useful).copied().collect();
        let mut others: Vec<(NodeState, NodeId)> =
            shard.replicas.iter().map(|node| (state(node), *node)).collect();
        others.retain(|(_, node)| !wanted.contains(node));
        others.sort_unstable();
        for (_, awaited) in others.iter().filter(|(state, _)| *state == NodeState::GracePeriod) {
            let newcomer = wanted.iter().rposition(|node| !shard.replicas.contains(node));
            match newcomer.filter(|_| wanted.len() >= order.len()) {
                Some(place) => wanted[place] = *awaited,
                None if wanted.len() < REPLICAS_MAX => wanted.push(*awaited),
                None => {}
            }
        }
        let stays = |state: NodeState| state < NodeState::Draining;
        let staying = shard.replicas.iter().filter(|node| stays(state(node))).count();
        let fewest = staying.min(self.replication);
        for (state, node) in others {
            // If a proposed node is unavailable, a current voter stays in its place.
            let needed = wanted.len() < order.len() || (wanted.len() < fewest && stays(state));
            if needed && state != NodeState::Left && !wanted.contains(&node) {
                wanted.push(node);
            }
        }
        if wanted.iter().any(|node| state(node) == NodeState::GracePeriod) {
            let alive = shard.replicas.iter().filter(|node| state(node) == NodeState::Alive);
            alive.for_each(|voter| keep_instead_of_newcomer(&mut wanted, *voter, shard));
        }
        // A shard may need additional voters whose builds can run its work. Only the leader's node adds them to
        // its target. Any other node might add a voter that the leader does not know of, and would then wait
        // for a move that never happens.
        for node in self.needs.of(shard.id).filter(|node| leads && state(node) == NodeState::Alive) {
            if !wanted.contains(&node) && wanted.len() < REPLICAS_MAX {
                wanted.push(node);
            }
        }
        wanted
    }
}

/// Keeps the living `voter` in `wanted`, in place of a proposed node that is not a voter yet. This applies while the
/// shard waits for a missing voter. The proposed node is often the missing voter's computer, back with an empty disk
/// and a new id. If it replaced the living voter, two of the three voters would be on that one computer.
fn keep_instead_of_newcomer(wanted: &mut [NodeId], voter: NodeId, shard: &Shard) {
    if !wanted.contains(&voter)
        && let Some(newcomer) = wanted.iter_mut().rfind(|node| !shard.replicas.contains(node))
    {
        *newcomer = voter;
    }
}
