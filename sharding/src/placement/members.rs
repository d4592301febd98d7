//! The members of the cluster, as placement sees them, and whether this node gives its shards away.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::{Instant, NodeId};

use super::downtime::{DownState, Downtimes, is_alive};
use super::event::Candidate;
use super::options::Options;
use crate::ring::RingMember;

/// The state of a node. The variants are ordered by how suitable the node is as a voter, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NodeState {
    Alive,
    /// The node died recently or stops on purpose, and may return soon.
    GracePeriod,
    /// The node has been dead for so long that another node should replace it.
    Replaceable,
    /// The node is alive and gives its shards away.
    Draining,
    Left,
}

/// How a shard treats the nodes that stop on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stops {
    /// The stopping nodes stay voters during their grace period, so a restart copies no data.
    Awaited,
    /// The stopping nodes are removed like nodes that drain.
    Drained,
}

/// The progress of this node's drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Drain {
    No,
    Draining,
    Drained,
}

/// The nodes that may hold shards.
#[derive(Debug)]
pub(super) struct Members {
    me: NodeId,
    candidates: BTreeMap<NodeId, Candidate>,
    downtimes: Downtimes,
    drain: Drain,
}

impl Members {
    pub(super) const fn new(me: NodeId, options: &Options) -> Self {
        let downtimes = Downtimes::new(options.replace_after, options.limits.left);
        Self { me, candidates: BTreeMap::new(), downtimes, drain: Drain::No }
    }

    /// Replaces all candidates. Returns the living peers that were not alive before. `None` if nothing has
    /// changed.
    pub(super) fn handle_candidates(
        &mut self,
        now: Instant,
        candidates: Vec<Candidate>,
    ) -> Option<Vec<NodeId>> {
        let candidates: BTreeMap<NodeId, Candidate> =
            candidates.into_iter().map(|candidate| (candidate.node, candidate)).collect();
        if candidates == self.candidates {
            return None;
        }
        let before = std::mem::replace(&mut self.candidates, candidates);
        self.downtimes.handle_view(now, &before, &self.candidates);
        Some(self.alive_peers().filter(|peer| !is_alive(&before, peer)).collect())
    }

    pub(super) fn contains(&self, node: &NodeId) -> bool {
        self.candidates.contains_key(node)
    }

    pub(super) fn is_alive(&self, node: &NodeId) -> bool {
        is_alive(&self.candidates, node)
    }

    /// Whether a node is alive and takes shards.
    pub(super) fn takes_shards(&self, node: &NodeId) -> bool {
        self.candidates
            .get(node)
            .is_some_and(|candidate| candidate.alive && !candidate.stops && candidate.weight > 0)
    }

    /// Whether a node stops or has stopped on purpose.
    pub(super) fn stops(&self, node: &NodeId) -> bool {
        self.candidates.get(node).is_some_and(|candidate| candidate.stops)
    }

    /// Whether any node stops or has stopped on purpose.
    pub(super) fn has_stops(&self) -> bool {
        self.candidates.values().any(|candidate| candidate.stops)
    }

    /// Decides whether a shard with these voters waits for stopping nodes to return, or removes them as in a
    /// drain. It can wait only if the remaining voters are a majority.
    pub(super) fn stops_among(&self, voters: &[NodeId]) -> Stops {
        let staying = voters.iter().filter(|voter| self.takes_shards(voter)).count();
        let needs_one = staying <= voters.len() / 2 && voters.iter().any(|voter| self.stops(voter));
        if needs_one { Stops::Drained } else { Stops::Awaited }
    }

    pub(super) fn alive_peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        let alive = self.candidates.values().filter(|candidate| candidate.alive);
        alive.map(|candidate| candidate.node).filter(|node| *node != self.me)
    }

    pub(super) fn state(&self, at: Instant, node: &NodeId, stops: Stops) -> NodeState {
        match self.candidates.get(node).filter(|candidate| candidate.alive) {
            Some(candidate) if candidate.stops && stops == Stops::Awaited => NodeState::GracePeriod,
            Some(candidate) if candidate.stops => NodeState::Draining,
            Some(_) if *node == self.me && self.is_draining() => NodeState::Draining,
            Some(candidate) if candidate.weight == 0 => NodeState::Draining,
            Some(_) => NodeState::Alive,
            None => match self.downtimes.of(at, node) {
                DownState::GracePeriod if stops == Stops::Awaited => NodeState::GracePeriod,
                _ if self.stops(node) => NodeState::Left,
                DownState::GracePeriod => NodeState::GracePeriod,
                DownState::Replaceable => NodeState::Replaceable,
                DownState::Left => NodeState::Left,
            },
        }
    }

    /// The members among which the ring distributes the shards: living nodes, and nodes in their grace period
    /// that hold a shard. A dead node without a shard is ignored, because it may exist only in a false report.
    /// If it counted, the nodes that got the report would compute a different placement than the others.
    pub(super) fn for_ring(&self, now: Instant, holders: &BTreeSet<NodeId>, stops: Stops) -> Vec<RingMember> {
        let state = |candidate: &Candidate| self.state(now, &candidate.node, stops);
        let counts = |candidate: &&Candidate| match state(candidate) {
            NodeState::Alive | NodeState::Draining => true,
            NodeState::GracePeriod => holders.contains(&candidate.node),
            NodeState::Replaceable | NodeState::Left => false,
        };
        let member = |candidate: &Candidate| RingMember {
            node: candidate.node,
            weight: if state(candidate) == NodeState::Draining { 0 } else { candidate.weight },
            zone: candidate.zone.clone(),
        };
        self.candidates.values().filter(counts).map(member).collect()
    }

    /// Starts the grace period of voters that are missing from the view.
    pub(super) fn watch(&mut self, now: Instant, voters: &BTreeSet<NodeId>) {
        self.downtimes.watch(now, voters, &self.candidates);
    }

    /// The next time at which the grace period of a down node ends. `None` if no node is in its grace period.
    pub(super) fn next_due(&self, now: Instant) -> Option<Instant> {
        self.downtimes.next_due(now)
    }

    /// Whether this node gives its shards away, or has given all of them away.
    pub(super) fn is_draining(&self) -> bool {
        self.drain != Drain::No
    }

    /// Starts this node's drain. Returns false if the node is already draining or drained.
    pub(super) fn handle_drain(&mut self) -> bool {
        let begins = !self.is_draining();
        if begins {
            self.drain = Drain::Draining;
        }
        begins
    }

    /// Cancels this node's drain. Returns whether there was a drain.
    pub(super) fn handle_undrain(&mut self) -> bool {
        std::mem::replace(&mut self.drain, Drain::No) != Drain::No
    }

    /// Whether a drain has begun and has not ended.
    pub(super) fn has_unfinished_drain(&self) -> bool {
        self.drain == Drain::Draining
    }

    /// Ends the drain if no shard needs this node any more, or if no other node takes shards. Returns whether
    /// the drain has ended now.
    pub(super) fn finish_drain(&mut self, is_needed: bool) -> bool {
        let is_taken = || self.candidates.keys().any(|node| *node != self.me && self.takes_shards(node));
        let ends = self.has_unfinished_drain() && !(is_needed && is_taken());
        if ends {
            self.drain = Drain::Drained;
        }
        ends
    }
}
