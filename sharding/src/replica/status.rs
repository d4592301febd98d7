//! The status of a replica, and the results of requests to it.

use gritmesh_runtime::NodeId;

use super::consensus::Consensus;
use super::member::{Config, ReplicaId, ShardMember};
use super::offers::Offers;
use super::options::COMMAND_BYTES_MAX;
use super::progress::Role;
use crate::table::REPLICAS_MAX;

/// The current status of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// The id of the replica, which differs from that of any earlier replica on the node.
    pub replica: ReplicaId,
    /// The role that the last [`Progress`](super::Progress) has reported.
    pub role: Role,
    /// The newest term that the replica knows.
    pub term: u64,
    /// The leader of this term, if known.
    pub leader: Option<NodeId>,
    /// The members of the shard according to the last applied change.
    pub config: Config,
    /// The index up to which the log is truncated.
    pub truncated: u64,
    /// The index up to which the log is applied.
    pub applied: u64,
    /// The index up to which the log is known to be committed.
    pub commit: u64,
    /// The index of the last entry.
    pub last: u64,
    /// All other members, as this leader sees them. Empty if this replica does not lead.
    pub followers: Vec<FollowerStatus>,
    /// The node to which leadership is being transferred.
    pub transferring: Option<NodeId>,
    /// The index of the offered snapshot. The node must keep the snapshot until this field changes.
    pub offered: Option<u64>,
    /// Whether the replica hibernates, and so sends no heartbeats.
    pub hibernating: bool,
}

impl ReplicaStatus {
    pub(super) fn of(consensus: &Consensus, offers: &Offers, role: Role, hibernating: bool) -> Self {
        let (raft, log, config) = (consensus.raft(), consensus.log(), consensus.config());
        let others = config.members.iter().filter(|member| member.replica != consensus.id());
        let follower = |member: &ShardMember| {
            let progress = raft.prs().get(member.replica.0)?;
            Some(FollowerStatus {
                node: member.node,
                matched: progress.matched,
                caught_up: consensus.has_caught_up(member.replica),
                needs_snapshot: offers.is_needed_by(member.replica, consensus),
                active: progress.recent_active,
            })
        };
        let transferring = raft.lead_transferee.map(ReplicaId);
        Self {
            replica: consensus.id(),
            role,
            term: raft.term,
            leader: consensus.leader(),
            config: config.clone(),
            truncated: log.base().0,
            applied: consensus.applied().0,
            commit: raft.raft_log.committed,
            last: raft.raft_log.last_index(),
            followers: others.filter(|_| consensus.leads()).filter_map(follower).collect(),
            transferring: transferring.and_then(|replica| consensus.members().node_of(replica)),
            offered: log.offered().map(|meta| meta.index),
            hibernating,
        }
    }
}

/// A follower as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowerStatus {
    /// The node that holds the follower.
    pub node: NodeId,
    /// The index up to which the follower has the log.
    pub matched: u64,
    /// Whether the follower lacks only the last few entries.
    pub caught_up: bool,
    /// Whether the follower must fetch a snapshot because the entries that it lacks were truncated.
    pub needs_snapshot: bool,
    /// Whether the follower has answered during the last election timeout.
    pub active: bool,
}

/// Why a command was not accepted. The command is then never committed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This replica does not lead.
    #[error("this replica does not lead")]
    NotLeader {
        /// The node of the current leader, if this replica knows it.
        leader: Option<NodeId>,
    },
    /// This replica is transferring leadership. Until the transfer ends, it accepts no commands.
    #[error("leadership is being transferred")]
    Transferring,
    /// Too many bytes of commands are uncommitted, or the learners of a sole voter must catch up first.
    #[error("too many commands are not replicated yet")]
    Full,
    /// The command is empty or too large.
    #[error("a command has {bytes} bytes; at least one and at most {COMMAND_BYTES_MAX} are allowed")]
    Size {
        /// The size of the refused command in bytes.
        bytes: usize,
    },
}

/// The result of one step towards the desired voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reconfigured {
    /// The voters are the desired ones, and there are no learners.
    Done,
    /// A change of the members was proposed, and the next step follows when it is applied.
    Proposed,
    /// An earlier change of the members is not applied yet, or too few of the desired voters answer.
    Waiting,
    /// The learners on these nodes have not caught up.
    CatchingUp(Vec<NodeId>),
    /// All other changes are complete, but this leader is not one of the desired voters. The caller must
    /// transfer leadership to a voter that stays, which then removes this node.
    TransferFirst,
}

/// Why [`Replica::reconfigure`](super::Replica::reconfigure) took no step.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReconfigureError {
    /// This replica does not lead, or is transferring leadership.
    #[error("this replica does not lead")]
    NotLeader,
    /// The set of desired voters is empty or too large, or contains a node twice.
    #[error(
        "{count} voters are invalid: at least one and at most {REPLICAS_MAX} different nodes are allowed"
    )]
    Target {
        /// The number of desired voters.
        count: usize,
    },
}

/// Why leadership was not transferred.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This replica does not lead.
    #[error("this replica does not lead")]
    NotLeader,
    /// The target is the leader's own node, or its replica may not lead: it is not a voter, is being
    /// removed, or is in quarantine.
    #[error("node {node:?} cannot take leadership")]
    NotVoter {
        /// The node to which leadership cannot be transferred.
        node: NodeId,
    },
}

/// Why a fetched snapshot was not installed. The caller must not write the snapshot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InstallError {
    /// The log already contains the snapshot's last entry, or this replica leads or was removed.
    #[error("the snapshot is no longer needed")]
    NotNeeded,
    /// This replica is not a member in the snapshot's configuration, or knows a newer configuration.
    #[error("the snapshot's configuration does not contain this replica")]
    NotMember,
}
