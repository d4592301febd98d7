//! Tracks nodes that are down: since when, and whether another node should replace them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId};

use super::event::Candidate;

/// Whether a node is alive in the view.
pub(super) fn is_alive(candidates: &BTreeMap<NodeId, Candidate>, node: &NodeId) -> bool {
    candidates.get(node).is_some_and(|candidate| candidate.alive)
}

/// The state of a voter that is not alive in the view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DownState {
    /// The node has been down for less than [`Options::replace_after`](super::Options::replace_after), so it
    /// may return.
    GracePeriod,
    /// The node has been down for so long that another node should replace it.
    Replaceable,
    /// The node left the cluster on purpose, and will not return.
    Left,
}

#[derive(Debug)]
pub(super) struct Downtimes {
    replace_after: Duration,
    /// Maximum number of departed nodes that are remembered.
    left_max: usize,
    /// The time at which each node went down. The map contains dead candidates. It also contains voters that are
    /// missing from the view, if this node leads their shard.
    since: BTreeMap<NodeId, Instant>,
    /// When each departed node left.
    left: BTreeMap<NodeId, Instant>,
}

impl Downtimes {
    pub(super) const fn new(replace_after: Duration, left_max: usize) -> Self {
        Self { replace_after, left_max, since: BTreeMap::new(), left: BTreeMap::new() }
    }

    pub(super) fn handle_view(
        &mut self,
        now: Instant,
        before: &BTreeMap<NodeId, Candidate>,
        after: &BTreeMap<NodeId, Candidate>,
    ) {
        // A member that disappears from the view has left only if it was alive or had stopped on purpose. If
        // it had failed, the view has merely forgotten it.
        let left =
            before.values().filter(|last| (last.alive || last.stops) && !after.contains_key(&last.node));
        self.left.extend(left.map(|last| (last.node, now)));
        self.left.retain(|node, _| !after.contains_key(node));
        while self.left.len() > self.left_max {
            let first = self.left.iter().min_by_key(|(_, at)| **at).map(|(node, _)| *node);
            first.and_then(|node| self.left.remove(&node));
        }
        self.since.retain(|node, _| !is_alive(after, node));
        for dead in after.values().filter(|candidate| !candidate.alive) {
            self.since.entry(dead.node).or_insert(now);
        }
    }

    /// Starts the grace period of voters that are missing from the view, and forgets nodes that are neither
    /// in the view nor voters.
    pub(super) fn watch(
        &mut self,
        now: Instant,
        voters: &BTreeSet<NodeId>,
        candidates: &BTreeMap<NodeId, Candidate>,
    ) {
        self.since.retain(|node, _| candidates.contains_key(node) || voters.contains(node));
        let unseen = voters.iter().filter(|voter| !candidates.contains_key(voter));
        for voter in unseen.filter(|voter| !self.left.contains_key(voter)) {
            self.since.entry(*voter).or_insert(now);
        }
    }

    /// The state of a node that is not alive in the view.
    pub(super) fn of(&self, now: Instant, node: &NodeId) -> DownState {
        if self.left.contains_key(node) {
            return DownState::Left;
        }
        match self.since.get(node) {
            Some(since) if *since + self.replace_after <= now => DownState::Replaceable,
            Some(_) | None => DownState::GracePeriod,
        }
    }

    /// The next time at which the grace period of a down node ends. `None` if no node is in its grace period.
    pub(super) fn next_due(&self, now: Instant) -> Option<Instant> {
        self.since.values().map(|since| *since + self.replace_after).filter(|due| *due > now).min()
    }
}
