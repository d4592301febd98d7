//! The target placement of a shard that is led here. This part only decides; `rebalance` changes the replica.

use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId};
use gritmesh_sharding::{Config, MemberRole};

use crate::watcher::Mark;

/// The leader drops a target placement that Control has not repeated for this time. Control repeats it every
/// second.
///
/// If there is a learner but no target placement, the learner is removed after the same time, not at once. It
/// may belong to a move that an earlier leader began, and may already have a part of the data. The new
/// leader asks Control for the target of that move.
pub(super) const TARGET_EXPIRES_AFTER: Duration = Duration::from_secs(10);

/// Keeps the target placement that Control has set last, and decides where the shard should move.
#[derive(Debug)]
pub(super) struct Rebalancer {
    /// The target placement. `None` once the shard has reached it.
    target: Option<TargetPlacement>,
    /// When Control last repeated the target.
    repeated_at: Instant,
    /// Since when the shard has had a learner but no target placement.
    learner_since: Option<Instant>,
    /// What the move last waited for, and since when. The time is `None` once the wait is logged.
    wait: Option<(&'static str, Option<Instant>)>,
    /// The node that should lead because of its build or this node's disk, and when this request expires.
    successor: Option<(NodeId, Instant)>,
    /// Until when a voter with free disk space should take over, because this node has refused a change.
    seeks_room_until: Instant,
}

impl Rebalancer {
    /// Creates a rebalancer without a target.
    pub(super) const fn new() -> Self {
        Self {
            target: None,
            repeated_at: Instant::ZERO,
            learner_since: None,
            wait: None,
            successor: None,
            seeks_room_until: Instant::ZERO,
        }
    }

    pub(super) fn set(&mut self, now: Instant, target: TargetPlacement) {
        (self.target, self.repeated_at, self.learner_since) = (Some(target), now, None);
    }

    /// Records that a node should lead, if it becomes able to do so before `until`.
    pub(super) fn set_successor(&mut self, node: NodeId, until: Instant) {
        self.successor = Some((node, until));
    }

    /// Takes the node that should lead, once `is_able` returns true for it.
    pub(super) fn take_successor(
        &mut self,
        now: Instant,
        is_able: impl FnOnce(NodeId) -> bool,
    ) -> Option<NodeId> {
        self.successor.take_if(|(_, until)| now >= *until);
        self.successor.take_if(|(node, _)| is_able(*node)).map(|(node, _)| node)
    }

    /// Records that a voter with free disk space should lead, if one becomes able to do so before `until`.
    pub(super) const fn seek_room(&mut self, until: Instant) {
        self.seeks_room_until = until;
    }

    pub(super) fn seeks_room(&self, now: Instant) -> bool {
        now < self.seeks_room_until
    }

    /// Records what the move waits for. Returns true once, when it has waited for the same thing for `patience`.
    pub(super) fn handle_wait(&mut self, now: Instant, waits_for: &'static str, patience: Duration) -> bool {
        self.wait.take_if(|(before, _)| *before != waits_for);
        let (_, since) = self.wait.get_or_insert((waits_for, Some(now)));
        since.take_if(|since| now.saturating_since(*since) >= patience).is_some()
    }

    /// Forgets the target placement, because the shard has reached it.
    pub(super) fn handle_arrival(&mut self) {
        *self = Self { successor: self.successor, seeks_room_until: self.seeks_room_until, ..Self::new() };
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new();
    }

    /// Decides what should happen now. Without a target placement, all voters are in the right place. A
    /// learner is then left over from a move that an earlier leader began, and is removed after a while.
    pub(super) fn goal(&mut self, now: Instant, config: &Config) -> Goal<'_> {
        // Control no longer repeats the target, for example because a node in it has died.
        self.target.take_if(|_| now.saturating_since(self.repeated_at) >= TARGET_EXPIRES_AFTER);
        if let Some(target) = &self.target {
            return Goal::Reach(target);
        }
        self.wait = None;
        if !config.members.iter().any(|member| member.role == MemberRole::Learner) {
            self.learner_since = None;
            return Goal::Stay;
        }
        let Some(since) = self.learner_since else {
            self.learner_since = Some(now);
            return Goal::AskForTarget;
        };
        if now.saturating_since(since) < TARGET_EXPIRES_AFTER { Goal::Stay } else { Goal::RemoveLearner }
    }
}

/// The nodes that should vote in a shard, and the one that should lead it.
#[derive(Clone, Debug)]
pub(super) struct TargetPlacement {
    /// The nodes that should vote, sorted.
    voters: Vec<NodeId>,
    leader: NodeId,
    /// Whether this node must give up the leadership, because it stops or leaves the shard.
    is_urgent: bool,
}

/// What the leader should work towards now.
#[derive(Clone, Copy, Debug)]
pub(super) enum Goal<'a> {
    /// Nothing needs to change now.
    Stay,
    /// The shard should move to this placement.
    Reach(&'a TargetPlacement),
    /// The shard has a learner but no target placement. Control must send one soon, or the learner is removed.
    AskForTarget,
    /// Control has sent no target placement for the learner in time.
    RemoveLearner,
}

impl TargetPlacement {
    pub(super) fn new(voters: Vec<NodeId>, leader: NodeId, me: NodeId, is_draining: bool) -> Self {
        let is_urgent = is_draining || !voters.contains(&me);
        Self { voters, leader, is_urgent }
    }

    pub(super) fn voters(&self) -> &[NodeId] {
        &self.voters
    }

    /// Whether the shard's members in `config` are exactly the target's voters, with no learner and no joint consensus.
    pub(super) fn has_voters_of(&self, config: &Config) -> bool {
        let mut members: Vec<NodeId> = config.members.iter().map(|member| member.node).collect();
        members.sort_unstable();
        let all_vote = config.members.iter().all(|member| member.role == MemberRole::Voter);
        members == self.voters && all_vote && !config.joint
    }

    /// Whether another node should lead and is already a voter.
    pub(super) fn wants_other_leader(&self, me: NodeId, config: &Config) -> bool {
        let votes = config.voters().any(|voter| voter.node == self.leader);
        self.leader != me && votes && !config.joint
    }

    /// The nodes that may take over the leadership, best first. The target's leader comes first. If this node must give
    /// up the shard, the target's other voters follow. Only then may a node with a full disk lead, as the last choice.
    pub(super) fn successors(&self, me: NodeId, is_full: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let others = self.voters.iter().filter(move |node| **node != me && self.is_urgent);
        let mut nodes: Vec<NodeId> = std::iter::once(&self.leader).chain(others).copied().collect();
        nodes.retain(|node| self.is_urgent || !is_full(*node));
        nodes.sort_by_key(|node| is_full(*node));
        nodes
    }
}

/// Returns the marks for a change of the configuration. The simulator counts these rare events.
pub(super) fn marks_of(before: &Config, after: &Config) -> impl Iterator<Item = Mark> + use<> {
    let has_learner =
        |config: &Config| config.members.iter().any(|member| member.role == MemberRole::Learner);
    let joint = match (before.joint, after.joint) {
        (false, true) => Some(Mark::BecomesJoint),
        (true, false) => Some(Mark::LeavesJoint),
        _ => None,
    };
    joint.into_iter().chain((!has_learner(before) && has_learner(after)).then_some(Mark::HasLearner))
}
