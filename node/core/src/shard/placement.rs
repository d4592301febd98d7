//! Moves a shard that is led here to its target placement, one safe step at a time.

use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId};
use gritmesh_sharding::{Config, MemberRole, Reconfigured, Replica};

use crate::engine::context::Context;
use crate::watcher::Mark;

/// The leader drops a target placement that Control has not repeated for this time. Control repeats it every
/// second.
///
/// If there is a learner but no target placement, the learner is removed after the same time, not at once. It
/// may belong to a move that an earlier leader began, and may already have a part of the data. The new
/// leader asks Control for the target of that move.
const TARGET_EXPIRES_AFTER: Duration = Duration::from_secs(10);

/// Moves a shard towards the target placement that Control has set last.
#[derive(Debug)]
pub(super) struct Rebalancer {
    /// The target placement. `None` once the shard has reached it.
    target: Option<TargetPlacement>,
    /// When Control last repeated the target.
    repeated_at: Instant,
    /// Since when the shard has had a learner but no target placement.
    learner_since: Option<Instant>,
}

impl Rebalancer {
    /// Creates a rebalancer without a target.
    pub(super) const fn new() -> Self {
        Self { target: None, repeated_at: Instant::ZERO, learner_since: None }
    }

    pub(super) fn set(&mut self, now: Instant, target: TargetPlacement) {
        *self = Self { target: Some(target), repeated_at: now, learner_since: None };
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new();
    }

    /// Takes the next step, if one is possible now. Without a target, all voters are in the right place. A
    /// learner is then left over from a move that an earlier leader began, and is removed after a while.
    pub(super) fn next_step(
        &mut self,
        now: Instant,
        me: NodeId,
        replica: &mut Replica,
        config: &Config,
    ) -> Step {
        // Control no longer repeats the target, for example because a node in it has died.
        self.target.take_if(|_| now.saturating_since(self.repeated_at) >= TARGET_EXPIRES_AFTER);
        if let Some(target) = &self.target {
            let step = target.approach(now, me, replica, config);
            if step == Step::Arrived {
                self.clear();
            }
            return step;
        }
        if !config.members.iter().any(|member| member.role == MemberRole::Learner) {
            self.learner_since = None;
            return Step::None;
        }
        let Some(since) = self.learner_since else {
            self.learner_since = Some(now);
            return Step::AskForTarget;
        };
        if now.saturating_since(since) < TARGET_EXPIRES_AFTER {
            Step::None
        } else {
            keep_voters(now, replica, config)
        }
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

/// A step towards the target placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// No step is possible now.
    None,
    /// A configuration change was proposed.
    Proposed,
    /// The leadership must first move to the given node.
    HandOver(NodeId),
    /// The shard has a learner but no target placement. Control must send one soon, or the learner is removed.
    AskForTarget,
    /// The shard has reached its target placement.
    Arrived,
}

impl TargetPlacement {
    pub(super) fn new(voters: Vec<NodeId>, leader: NodeId, context: &Context<'_>) -> Self {
        let is_urgent = context.shared.is_draining || !voters.contains(&context.shared.options.me);
        Self { voters, leader, is_urgent }
    }

    /// Whether the target's voters are exactly the members, and all of them vote.
    fn has_voters_of(&self, config: &Config) -> bool {
        let mut members: Vec<NodeId> = config.members.iter().map(|member| member.node).collect();
        members.sort_unstable();
        let all_vote = config.members.iter().all(|member| member.role == MemberRole::Voter);
        members == self.voters && all_vote && !config.joint
    }

    /// Whether another node should lead and is already a voter.
    fn wants_other_leader(&self, me: NodeId, config: &Config) -> bool {
        let votes = config.voters().any(|voter| voter.node == self.leader);
        self.leader != me && votes && !config.joint
    }

    /// The node that can take over the leadership now: the target's leader, if it answers. If this node must
    /// give up the shard, any other voter of the target is accepted. An unreachable or lagging node is never accepted,
    /// because the shard would not be served until the transfer timed out.
    fn successor(&self, now: Instant, me: NodeId, replica: &mut Replica) -> Option<NodeId> {
        let others = self.voters.iter().filter(|node| **node != me && self.is_urgent);
        let successors = std::iter::once(&self.leader).chain(others).copied();
        successors.into_iter().find(|node| replica.can_transfer_to(now, *node))
    }

    /// Takes the next step, if one is possible now. Each step is an entry in the shard's own log. The next one
    /// follows as soon as the last is applied, or a new replica has caught up.
    fn approach(&self, now: Instant, me: NodeId, replica: &mut Replica, config: &Config) -> Step {
        if !self.has_voters_of(config) {
            // A leader never removes itself. It transfers the leadership first.
            match replica.reconfigure(now, &self.voters) {
                Ok(Reconfigured::Proposed) => return Step::Proposed,
                Ok(Reconfigured::Waiting | Reconfigured::CatchingUp(_)) => return Step::None,
                Ok(Reconfigured::Done | Reconfigured::TransferFirst) => {}
                Err(error) => {
                    tracing::debug!(shard = %replica.shard(), %error, "a shard cannot be moved now");
                    return Step::None;
                }
            }
        }
        if self.wants_other_leader(me, config) {
            return self.successor(now, me, replica).map_or(Step::None, Step::HandOver);
        }
        if self.has_voters_of(config) { Step::Arrived } else { Step::None }
    }
}

/// Takes the next step to remove a replica with damaged records. Placement decides later whether its node
/// gets a new replica.
pub(super) fn remove_lost(now: Instant, replica: &mut Replica, config: &Config) -> Step {
    let step = keep_voters(now, replica, config);
    if step == Step::Proposed {
        tracing::warn!(shard = %replica.shard(), "a replica with damaged records is being replaced");
    }
    step
}

/// Takes the next step towards a configuration that contains only the intact voters.
fn keep_voters(now: Instant, replica: &mut Replica, config: &Config) -> Step {
    let voters: Vec<NodeId> = config.voters().map(|voter| voter.node).collect();
    match replica.reconfigure(now, &voters) {
        Ok(Reconfigured::Proposed) => Step::Proposed,
        Ok(_) => Step::None,
        Err(error) => {
            tracing::debug!(shard = %replica.shard(), %error, "a replica cannot be removed now");
            Step::None
        }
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use gritmesh_runtime::{Seed, ShardId};
    use gritmesh_sharding::{ReplicaLimits, ReplicaOptions, ReplicaSetup, WholeCommands};

    use super::*;

    const ME: NodeId = NodeId([1; 32]);
    const OTHER: NodeId = NodeId([2; 32]);

    /// A shard with one replica, and its target placement.
    struct Bench {
        replica: Replica,
        rebalancer: Rebalancer,
        now: Instant,
    }

    impl Bench {
        fn new() -> Self {
            let setup = ReplicaSetup {
                shard: ShardId(0),
                me: ME,
                options: ReplicaOptions::default(),
                limits: ReplicaLimits::default(),
                seed: Seed::from_number(1),
                codec: Arc::new(WholeCommands),
            };
            let now = Instant::from_nanos(1);
            let mut bench =
                Self { replica: Replica::bootstrap(setup, now), rebalancer: Rebalancer::new(), now };
            bench.settle();
            bench
        }

        /// Performs the replica's effects except for messages.
        fn settle(&mut self) {
            while let Some(progress) = self.replica.advance(self.now) {
                progress
                    .number
                    .into_iter()
                    .for_each(|number| self.replica.handle_persisted(self.now, number));
            }
        }

        fn after(&mut self, pause: Duration) -> Vec<MemberRole> {
            self.now += pause;
            let config = self.replica.status().config;
            self.rebalancer.next_step(self.now, ME, &mut self.replica, &config);
            self.settle();
            self.replica.status().config.members.iter().map(|member| member.role).collect()
        }
    }

    #[test]
    fn a_learner_without_a_target_is_reported_once() {
        let mut bench = Bench::new();
        bench.replica.reconfigure(bench.now, &[ME, OTHER]).unwrap();
        bench.settle();
        let config = bench.replica.status().config;
        let mut step = || bench.rebalancer.next_step(bench.now, ME, &mut bench.replica, &config);
        assert_eq!([step(), step()], [Step::AskForTarget, Step::None]);
    }

    #[test]
    fn a_target_that_is_not_repeated_expires_and_its_learner_is_removed() {
        let mut bench = Bench::new();
        bench
            .rebalancer
            .set(bench.now, TargetPlacement { voters: vec![ME, OTHER], leader: ME, is_urgent: false });
        let mut roles = bench.after(Duration::ZERO);
        roles.sort_by_key(|role| *role != MemberRole::Voter);
        assert_eq!(roles, [MemberRole::Voter, MemberRole::Learner]);
        assert_eq!(
            bench.after(TARGET_EXPIRES_AFTER - Duration::from_secs(1)).len(),
            2,
            "the target is still valid"
        );
        assert_eq!(
            bench.after(Duration::from_secs(1)).len(),
            2,
            "the learner stays, because a new target may include it"
        );
        assert_eq!(bench.after(TARGET_EXPIRES_AFTER), [MemberRole::Voter]);
    }
}
