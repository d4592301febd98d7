//! Chooses the next configuration change on the way to the desired voters.

use std::collections::BTreeSet;

use gritmesh_runtime::{Epoch, Instant, NodeId};

use super::consensus::Consensus;
use super::lease::Lease;
use super::member::{MemberRole, ReconfigureStep, ReplicaId, ShardMember};
use super::status::ReconfigureError;
use crate::table::REPLICAS_MAX;

/// The next action on the way to the desired voters.
pub(super) enum Next {
    Step(ReconfigureStep),
    /// The learners on these nodes must catch up first.
    CatchingUp(Vec<NodeId>),
    /// Too few of the desired voters answer the leader. The voters do not change until a majority of them answers.
    Unanswered,
    /// The voters are the desired ones.
    Done,
}

/// Converts the desired voters into a set. They must be 1 to [`REPLICAS_MAX`] different nodes.
pub(super) fn wanted_voters(target: &[NodeId]) -> Result<BTreeSet<NodeId>, ReconfigureError> {
    let wanted: BTreeSet<NodeId> = target.iter().copied().collect();
    if wanted.is_empty() || wanted.len() != target.len() || wanted.len() > REPLICAS_MAX {
        return Err(ReconfigureError::Target { count: target.len() });
    }
    Ok(wanted)
}

/// The next step towards a set of voters: add a learner, remove an unwanted learner, or replace the voters
/// once all new ones have caught up.
pub(super) fn next_step(
    now: Instant,
    consensus: &Consensus,
    lease: &Lease,
    wanted: &BTreeSet<NodeId>,
) -> Next {
    if let Some(step) = next_removal(consensus).or_else(|| next_learner(consensus, wanted)) {
        return Next::Step(step);
    }
    let config = consensus.config();
    let of_role = |role: MemberRole| config.members.iter().filter(move |member| member.role == role);
    let behind = of_role(MemberRole::Learner).filter(|learner| !consensus.has_caught_up(learner.replica));
    let behind: Vec<NodeId> = behind.map(|learner| learner.node).collect();
    if !behind.is_empty() {
        return Next::CatchingUp(behind);
    }
    let promote: Vec<ReplicaId> = of_role(MemberRole::Learner).map(|learner| learner.replica).collect();
    let unwanted = of_role(MemberRole::Voter).filter(|voter| !wanted.contains(&voter.node));
    let remove: Vec<ReplicaId> = unwanted.map(|voter| voter.replica).collect();
    if promote.is_empty() && remove.is_empty() {
        return Next::Done;
    }
    if !majority_answers(now, consensus, lease, wanted) {
        return Next::Unanswered;
    }
    Next::Step(ReconfigureStep::EnterJoint { promote, remove })
}

/// Whether a majority of the desired voters is healthy.
///
/// The old voters alone commit the joint configuration, but every later decision also needs a majority of the new
/// ones. If that majority is dead, the shard stops and cannot undo the change. The view of the cluster does not
/// prevent this, because placement counts a suspected node as alive.
fn majority_answers(now: Instant, consensus: &Consensus, lease: &Lease, wanted: &BTreeSet<NodeId>) -> bool {
    let answers = |member: &&ShardMember| is_healthy(now, consensus, lease, member);
    wanted.iter().filter_map(|node| consensus.config().on(*node)).filter(answers).count() > wanted.len() / 2
}

/// Whether a member has answered this leader within an election timeout, and lacks no overdue entry.
///
/// A member whose disk is full or stalls still answers heartbeats, but cannot help to commit. The leader cannot detect
/// that until the member has missed an entry.
fn is_healthy(now: Instant, consensus: &Consensus, lease: &Lease, member: &ShardMember) -> bool {
    if member.replica == consensus.id() {
        return true;
    }
    consensus.raft().prs().get(member.replica.0).is_some_and(|progress| {
        // A learner may catch up before it gets its first heartbeat, so its answers to append messages count too.
        let answers = lease.is_answered_by(now, member.replica)
            || (member.role == MemberRole::Learner && progress.recent_active);
        answers && progress.matched >= lease.overdue()
    })
}

/// The removal of a quarantined member. This step comes first, because the member's node can be added
/// again only after the removal.
fn next_removal(consensus: &Consensus) -> Option<ReconfigureStep> {
    let quarantined =
        consensus.members().quarantined().iter().find_map(|replica| consensus.config().member(*replica))?;
    Some(match quarantined.role {
        MemberRole::Learner => ReconfigureStep::RemoveLearner { replica: quarantined.replica },
        _ => ReconfigureStep::EnterJoint { promote: Vec::new(), remove: vec![quarantined.replica] },
    })
}

/// The removal of an unwanted learner, or the addition of a missing one.
fn next_learner(consensus: &Consensus, wanted: &BTreeSet<NodeId>) -> Option<ReconfigureStep> {
    let config = consensus.config();
    let mut learners = config.members.iter().filter(|member| member.role == MemberRole::Learner);
    if let Some(learner) = learners.find(|learner| !wanted.contains(&learner.node)) {
        return Some(ReconfigureStep::RemoveLearner { replica: learner.replica });
    }
    let node = *wanted.iter().find(|node| config.on(**node).is_none())?;
    let replica = ReplicaId::of(node, consensus.setup().shard, next_epoch(consensus));
    Some(ReconfigureStep::AddLearner { node, replica })
}

/// The epoch that the next change creates.
pub(super) fn next_epoch(consensus: &Consensus) -> Epoch {
    Epoch(consensus.config().epoch.0 + 1)
}

/// The voters to which this leader can transfer leadership: all others that stay and are not in quarantine.
pub(super) fn possible_transferees(consensus: &Consensus) -> impl Iterator<Item = &ShardMember> {
    let (me, quarantined) = (consensus.id(), consensus.members().quarantined());
    let able = move |member: &&ShardMember| member.replica != me && !quarantined.contains(&member.replica);
    consensus.config().voters().filter(able)
}

/// The best voter to take over the leadership: of those that answer, the one with the longest log.
///
/// `None` if no voter answers. A transfer discards all answers, and none count while it lasts. So after a failed
/// transfer, the leader must wait for new answers. Otherwise it would choose the same dead voter again and again.
pub(super) fn best_transferee(now: Instant, consensus: &Consensus, lease: &Lease) -> Option<NodeId> {
    let progress = consensus.raft().prs();
    let matched = |replica: ReplicaId| progress.get(replica.0).map_or(0, |it| it.matched);
    let answering = possible_transferees(consensus).filter(|it| lease.is_answered_by(now, it.replica));
    answering.max_by_key(|it| (matched(it.replica), it.replica)).map(|it| it.node)
}
