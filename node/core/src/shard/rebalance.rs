//! Moves a shard that is led here to its target placement, one safe action at a time.
//!
//! The [`Rebalancer`] decides on the goal. This module asks the replica for the changes that lead there.

use gritmesh_runtime::{Instant, NodeId};
use gritmesh_sharding::{Config, Reconfigured, Replica};

use super::placement::{Goal, Rebalancer, TargetPlacement};
use super::{Shard, full_disks};
use crate::engine::context::Context;
use crate::engine::effect::{Effect, Report};

/// An action towards the target placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// No action is possible now.
    None,
    /// The move waits. The text says for what.
    Wait(&'static str),
    /// A configuration change was proposed.
    Proposed,
    /// The leadership must first move to the given node.
    HandOver(NodeId),
    /// The shard has a learner but no target placement. Control must send one soon, or the learner is removed.
    AskForTarget,
    /// The shard has reached its target placement.
    Arrived,
}

/// Takes the next action towards the target placement.
pub(super) fn rebalance(shard: &mut Shard, context: &mut Context<'_>) {
    if !shard.serving.leads() || shard.serving.is_handing_over() {
        return;
    }
    let Shard { replica, config, rebalancer, .. } = shard;
    let with_room = full_disks::successor(replica, config, rebalancer, context);
    let (now, me) = (context.now, context.shared.options.me);
    let is_full = |node| context.shared.full_peers.contains(now, node);
    let for_build = || rebalancer.take_successor(now, |node| replica.can_transfer_to(now, node));
    let action = match with_room.or_else(for_build) {
        Some(successor) => Action::HandOver(successor),
        None if !replica.has_quarantined_members() => {
            pursue_goal(now, me, is_full, rebalancer, replica, config)
        }
        None if context.shared.options.sabotage.keeps_lost_replicas() => Action::None,
        None => remove_lost(now, replica, config),
    };
    // Shorter waits are normal, and are not logged.
    let patience = context.shared.options.limits.engine.hand_over;
    match action {
        Action::Wait(waits_for) if rebalancer.handle_wait(now, waits_for, patience) => {
            tracing::info!(shard = %shard.id, waits_for, "the move of a shard waits");
        }
        Action::None | Action::Wait(_) | Action::Arrived => {}
        Action::Proposed => context.shared.agenda.advance(shard.id),
        Action::AskForTarget => context.out.push(Effect::Report(Report::HasLearner(shard.id))),
        Action::HandOver(successor) => shard.hand_over(successor, context),
    }
    // A move that must wait has still woken a hibernating leader.
    if let Some(due) = shard.replica.next_deadline() {
        context.shared.agenda.wake_by(due);
    }
}

/// Wakes a hibernating follower that the shard table does not list. It may have missed its removal, and only a
/// follower that is awake asks the others about that.
pub(super) fn wake_if_unlisted(shard: &mut Shard, context: &mut Context<'_>) {
    if shard.serving.leads() || shard.replica.next_deadline().is_some() {
        return;
    }
    let entry = context.shared.routes.as_ref().and_then(|routes| routes.table.shard(shard.id));
    let me = &context.shared.options.me;
    if entry.is_some_and(|entry| !entry.replicas.is_empty() && !entry.replicas.contains(me)) {
        shard.wake(context);
    }
}

/// Takes the next action towards the rebalancer's goal, if one is possible now.
fn pursue_goal(
    now: Instant,
    me: NodeId,
    is_full: impl Fn(NodeId) -> bool,
    rebalancer: &mut Rebalancer,
    replica: &mut Replica,
    config: &Config,
) -> Action {
    let action = match rebalancer.goal(now, config) {
        Goal::Stay => Action::None,
        Goal::Reach(target) => approach(now, me, is_full, target, replica, config),
        Goal::AskForTarget => Action::AskForTarget,
        Goal::RemoveLearner => keep_voters(now, replica, config),
    };
    if action == Action::Arrived {
        rebalancer.handle_arrival();
    }
    action
}

/// Changes the voters, and then the leader. Each change of the voters is an entry in the shard's own log. The next
/// change follows as soon as the previous change is applied, or a new replica has caught up.
fn approach(
    now: Instant,
    me: NodeId,
    is_full: impl Fn(NodeId) -> bool,
    target: &TargetPlacement,
    replica: &mut Replica,
    config: &Config,
) -> Action {
    // The replica is asked even if `config` matches the target, because a change for an earlier target may not be
    // applied yet. A leader never removes itself. It transfers the leadership first.
    match replica.reconfigure(now, target.voters()) {
        Ok(Reconfigured::Proposed) => return Action::Proposed,
        Ok(Reconfigured::Waiting) => {
            return Action::Wait("answers of a majority of the old and the new voters");
        }
        Ok(Reconfigured::CatchingUp(_)) => return Action::Wait("new replicas to catch up"),
        Ok(Reconfigured::Done | Reconfigured::TransferFirst) => {}
        Err(error) => {
            tracing::debug!(shard = %replica.shard(), %error, "a shard cannot be moved now");
            return Action::None;
        }
    }
    if target.wants_other_leader(me, config) {
        // An unreachable or lagging node is never chosen as the next leader, because the shard would not be served
        // until the transfer timed out.
        let successor =
            target.successors(me, is_full).into_iter().find(|node| replica.can_transfer_to(now, *node));
        return successor
            .map_or(Action::Wait("the next leader to answer, catch up and have room"), Action::HandOver);
    }
    if target.has_voters_of(config) { Action::Arrived } else { Action::None }
}

/// Takes the next action to remove a replica with damaged records. Placement decides later whether its node
/// gets a new replica.
fn remove_lost(now: Instant, replica: &mut Replica, config: &Config) -> Action {
    let action = keep_voters(now, replica, config);
    if action == Action::Proposed {
        tracing::warn!(shard = %replica.shard(), "a replica with damaged records is being replaced");
    }
    action
}

/// Takes the next action towards a configuration that contains only the intact voters.
fn keep_voters(now: Instant, replica: &mut Replica, config: &Config) -> Action {
    let voters: Vec<NodeId> = config.voters().map(|voter| voter.node).collect();
    match replica.reconfigure(now, &voters) {
        Ok(Reconfigured::Proposed) => Action::Proposed,
        Ok(_) => Action::None,
        Err(error) => {
            tracing::debug!(shard = %replica.shard(), %error, "a replica cannot be removed now");
            Action::None
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use gritmesh_runtime::{Seed, ShardId};
    use gritmesh_sharding::{MemberRole, ReplicaLimits, ReplicaOptions, ReplicaSetup, WholeCommands};

    use super::*;
    use crate::shard::placement::TARGET_EXPIRES_AFTER;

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
            pursue_goal(self.now, ME, |_| false, &mut self.rebalancer, &mut self.replica, &config);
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
        let mut action =
            || pursue_goal(bench.now, ME, |_| false, &mut bench.rebalancer, &mut bench.replica, &config);
        assert_eq!([action(), action()], [Action::AskForTarget, Action::None]);
    }

    #[test]
    fn a_long_wait_is_logged_once() {
        let mut rebalancer = Rebalancer::new();
        let waits = [(0, "a"), (2, "b"), (4, "b"), (5, "b"), (9, "b")];
        let logged = waits.map(|(second, waits_for)| {
            let now = Instant::ZERO + Duration::from_secs(second);
            rebalancer.set(now, TargetPlacement::new(vec![ME, OTHER], ME, ME, false));
            rebalancer.handle_wait(now, waits_for, Duration::from_secs(3))
        });
        assert_eq!(logged, [false, false, false, true, false]);
    }

    #[test]
    fn a_target_that_is_not_repeated_expires_and_its_learner_is_removed() {
        let mut bench = Bench::new();
        bench.rebalancer.set(bench.now, TargetPlacement::new(vec![ME, OTHER], ME, ME, false));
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
