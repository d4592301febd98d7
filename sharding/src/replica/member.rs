//! The members of a shard, and how they change.
//!
//! **Problem.** The members of a shard change while some of them are down, crash, or return with an old
//! configuration. The vote of a former replica must never count for a new replica on the same node.
//!
//! **Design.** A [`Reconfiguration`] is a log entry that turns one [`Config`] into the next.
//! [`Config::after`] is a pure function, so all replicas reach the same result. A change that does not fit
//! the current configuration has no effect. Voters change only through a joint configuration, in which
//! majorities of both the old and the new voters must agree. If a node is added again, it gets a new replica
//! with a new [`ReplicaId`].
//!
//! **Deliberately absent.** Demotion of voters to learners: a voter is removed and may be added again.

use std::collections::BTreeSet;
use std::fmt;

use gritmesh_runtime::{Epoch, NodeId, ShardId};
use raft::prelude::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState};

use super::bytes::{FormatError, Reader, Writer};
use super::options::NUMBER_MAX;
use crate::table::REPLICAS_MAX;

/// Maximum number of members at the same time. One change may replace all replicas, so this is twice the
/// maximum number of replicas.
pub const MEMBERS_MAX: usize = 2 * REPLICAS_MAX;

/// The id of a replica. A node gets a new id each time it is added to the shard, so that promises of a former
/// replica never count for the new one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaId(pub u64);

impl ReplicaId {
    /// The id of a shard's replica on a node. `added` is the epoch that added the node to the shard.
    pub fn of(node: NodeId, shard: ShardId, added: Epoch) -> Self {
        let mut hasher = blake3::Hasher::new_derive_key("gritmesh 2026 replica of a shard");
        hasher.update(&node.0).update(&shard.0.to_be_bytes()).update(&added.0.to_be_bytes());
        let hash = hasher.finalize();
        let bits = u64::from_be_bytes(hash.as_bytes()[..8].try_into().expect("a hash is longer"));
        // The `raft` library uses 0 for "no replica".
        Self(bits.max(1))
    }
}

impl fmt::Debug for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The rights of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum MemberRole {
    /// The member votes. In a joint configuration, it belongs to the old and to the new voters.
    Voter = 0,
    /// The member receives the log and has no vote.
    Learner = 1,
    /// The member belongs only to the new voters. It becomes a voter when the joint configuration ends.
    Entering = 2,
    /// The member belongs only to the old voters. It is removed when the joint configuration ends.
    Leaving = 3,
}

/// A replica that belongs to a shard's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShardMember {
    /// The node that holds the replica.
    pub node: NodeId,
    /// The replica's id. A node gets a new one for each new replica.
    pub replica: ReplicaId,
    /// Whether the replica votes, and whether it is being added or removed.
    pub role: MemberRole,
}

/// All replicas of a shard. Only committed entries of the shard's own log change it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// The number of changes of the members that have been applied.
    pub epoch: Epoch,
    /// The replicas, sorted by node, each node once. Empty if the replica does not know any members yet.
    pub members: Vec<ShardMember>,
    /// Whether the configuration is joint, between two sets of voters.
    pub joint: bool,
}

/// The encoded size of a member.
const MEMBER_BYTES: usize = 32 + 8 + 1;

impl Config {
    /// The configuration of a new shard.
    pub(super) fn bootstrap(me: NodeId, shard: ShardId) -> Self {
        let epoch = Epoch(1);
        let member =
            ShardMember { node: me, replica: ReplicaId::of(me, shard, epoch), role: MemberRole::Voter };
        Self { epoch, members: vec![member], joint: false }
    }

    /// The member on a node.
    pub fn on(&self, node: NodeId) -> Option<&ShardMember> {
        self.members.iter().find(|member| member.node == node)
    }

    /// The member with this id.
    pub fn member(&self, replica: ReplicaId) -> Option<&ShardMember> {
        self.members.iter().find(|member| member.replica == replica)
    }

    /// The voters. In a joint configuration, the new ones.
    pub fn voters(&self) -> impl Iterator<Item = &ShardMember> {
        self.members.iter().filter(|member| member.role.votes_in_new())
    }

    /// The old voters of a joint configuration. Any other configuration has none.
    pub fn outgoing(&self) -> impl Iterator<Item = &ShardMember> {
        self.members.iter().filter(|member| self.joint && member.role.votes_in_old())
    }

    /// Whether a replica is the only voter.
    pub fn is_sole_voter(&self, replica: ReplicaId) -> bool {
        !self.joint
            && self.member(replica).is_some_and(|member| member.role == MemberRole::Voter)
            && self.voters().count() == 1
    }

    /// Whether no quorum is possible without a replica, even if it is in quarantine: it is the only voter, or the only
    /// old or the only new voter of a joint configuration.
    pub fn depends_on(&self, replica: ReplicaId) -> bool {
        let id = |member: &ShardMember| member.replica;
        self.voters().map(id).eq([replica]) || self.outgoing().map(id).eq([replica])
    }

    /// The greatest value that a majority has reached. In a joint configuration, majorities of both sets of voters must
    /// have reached it. Quarantined voters do not count. If a set with an even number of voters has a quarantined
    /// voter, half of that set is enough. The module `consensus::reduced_quorum` explains why this is safe.
    pub(super) fn majority<T: Ord + Copy>(
        &self,
        quarantined: &BTreeSet<ReplicaId>,
        value: impl Fn(ReplicaId) -> Option<T>,
    ) -> Option<T> {
        let of = |voters: Vec<ReplicaId>| {
            let intact = voters.iter().filter(|voter| !quarantined.contains(voter));
            let mut values: Vec<Option<T>> = intact.map(|voter| value(*voter)).collect();
            values.sort_unstable_by(|left, right| right.cmp(left));
            let spared = voters.len().is_multiple_of(2) && values.len() < voters.len();
            values.get(voters.len() / 2 - usize::from(spared)).copied().flatten()
        };
        let new = of(self.voters().map(|member| member.replica).collect())?;
        if !self.joint {
            return Some(new);
        }
        Some(new.min(of(self.outgoing().map(|member| member.replica).collect())?))
    }

    /// The configuration in the raft library's type.
    pub(super) fn to_raft(&self) -> ConfState {
        let ids = |members: Vec<&ShardMember>| members.iter().map(|member| member.replica.0).collect();
        let learners = self.members.iter().filter(|member| member.role == MemberRole::Learner);
        ConfState {
            voters: ids(self.voters().collect()),
            learners: ids(learners.collect()),
            voters_outgoing: ids(self.outgoing().collect()),
            learners_next: Vec::new(),
            auto_leave: false,
        }
    }

    /// The configuration after a change. `None` if the change does not fit and has no effect.
    pub(super) fn after(&self, change: &Reconfiguration) -> Option<Self> {
        let mut next = self.clone();
        next.epoch = Epoch(self.epoch.0 + 1);
        let fits = change.epoch == next.epoch && next.apply(&change.step);
        (fits && next.check().is_ok()).then_some(next)
    }

    fn apply(&mut self, step: &ReconfigureStep) -> bool {
        let role = |config: &Self, replica| config.member(replica).map(|member| member.role);
        match step {
            ReconfigureStep::AddLearner { node, replica } => {
                if self.joint || self.on(*node).is_some() || self.member(*replica).is_some() {
                    return false;
                }
                self.members.push(ShardMember { node: *node, replica: *replica, role: MemberRole::Learner });
                self.members.sort_unstable();
            }
            ReconfigureStep::RemoveLearner { replica } => {
                if self.joint || role(self, *replica) != Some(MemberRole::Learner) {
                    return false;
                }
                self.members.retain(|member| member.replica != *replica);
            }
            ReconfigureStep::EnterJoint { promote, remove } => {
                let learners = promote.iter().all(|id| role(self, *id) == Some(MemberRole::Learner));
                let voters = remove.iter().all(|id| role(self, *id) == Some(MemberRole::Voter));
                if self.joint || !learners || !voters || promote.len() + remove.len() == 0 {
                    return false;
                }
                self.set_roles(|member| match member.role {
                    MemberRole::Learner if promote.contains(&member.replica) => MemberRole::Entering,
                    MemberRole::Voter if remove.contains(&member.replica) => MemberRole::Leaving,
                    role => role,
                });
                self.joint = true;
            }
            ReconfigureStep::LeaveJoint => {
                if !self.joint {
                    return false;
                }
                self.joint = false;
                self.members.retain(|member| member.role != MemberRole::Leaving);
                self.set_roles(|member| match member.role {
                    MemberRole::Entering => MemberRole::Voter,
                    role => role,
                });
            }
        }
        true
    }

    fn set_roles(&mut self, role: impl Fn(&ShardMember) -> MemberRole) {
        self.members.iter_mut().for_each(|member| member.role = role(member));
    }

    fn check(&self) -> Result<(), FormatError> {
        let between = |role: MemberRole| matches!(role, MemberRole::Entering | MemberRole::Leaving);
        let duplicate = self.members.windows(2).any(|pair| pair[0].node >= pair[1].node);
        let mut ids: Vec<ReplicaId> = self.members.iter().map(|member| member.replica).collect();
        ids.sort_unstable();
        if duplicate || ids.windows(2).any(|pair| pair[0] == pair[1]) || ids.first() == Some(&ReplicaId(0)) {
            return Err(FormatError("its members are not sorted, or occur twice"));
        }
        if self.members.len() > MEMBERS_MAX || self.epoch.0 > NUMBER_MAX {
            return Err(FormatError("it has too many members or changes"));
        }
        if self.joint != self.members.iter().any(|member| between(member.role)) {
            return Err(FormatError("its members' roles contradict each other"));
        }
        if self.voters().count() == 0 || (self.joint && self.outgoing().count() == 0) {
            return Err(FormatError("it has no voters"));
        }
        Ok(())
    }

    pub(super) fn write<'a>(&self, writer: &'a mut Writer) -> &'a mut Writer {
        writer.u64(self.epoch.0).u8(u8::from(self.joint)).u8(self.members.len() as u8);
        self.members.iter().fold(writer, |writer, member| {
            writer.bytes(&member.node.0).u64(member.replica.0).u8(member.role as u8)
        })
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, FormatError> {
        let epoch = Epoch(reader.u64()?);
        let joint = read_flag(reader)?;
        let count = usize::from(reader.u8()?);
        if count * MEMBER_BYTES > reader.0.len() {
            return Err(FormatError("it has fewer members than it announces"));
        }
        let member = |reader: &mut Reader<'_>| -> Result<ShardMember, FormatError> {
            let (node, replica) = (reader.node()?, ReplicaId(reader.u64()?));
            Ok(ShardMember { node, replica, role: MemberRole::read(reader)? })
        };
        let members = (0..count).map(|_| member(reader)).collect::<Result<_, _>>()?;
        let config = Self { epoch, members, joint };
        config.check()?;
        Ok(config)
    }
}

fn read_flag(reader: &mut Reader<'_>) -> Result<bool, FormatError> {
    match reader.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(FormatError("a flag is neither 0 nor 1")),
    }
}

impl MemberRole {
    const fn votes_in_new(self) -> bool {
        matches!(self, Self::Voter | Self::Entering)
    }

    const fn votes_in_old(self) -> bool {
        matches!(self, Self::Voter | Self::Leaving)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, FormatError> {
        match reader.u8()? {
            0 => Ok(Self::Voter),
            1 => Ok(Self::Learner),
            2 => Ok(Self::Entering),
            3 => Ok(Self::Leaving),
            _ => Err(FormatError("a member's role is unknown")),
        }
    }
}

/// A change of the configuration, as stored in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Reconfiguration {
    /// The epoch that the change creates. If this is not the next epoch when the change is applied, the
    /// change has no effect.
    pub(super) epoch: Epoch,
    pub(super) step: ReconfigureStep,
}

/// The kinds of configuration change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReconfigureStep {
    AddLearner { node: NodeId, replica: ReplicaId },
    RemoveLearner { replica: ReplicaId },
    EnterJoint { promote: Vec<ReplicaId>, remove: Vec<ReplicaId> },
    LeaveJoint,
}

impl Reconfiguration {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::default();
        writer.u64(self.epoch.0);
        match &self.step {
            ReconfigureStep::AddLearner { node, replica } => writer.u8(0).bytes(&node.0).u64(replica.0),
            ReconfigureStep::RemoveLearner { replica } => writer.u8(1).u64(replica.0),
            ReconfigureStep::EnterJoint { promote, remove } => {
                writer.u8(2).u8(promote.len() as u8).u8(remove.len() as u8);
                promote.iter().chain(remove).fold(&mut writer, |writer, id| writer.u64(id.0))
            }
            ReconfigureStep::LeaveJoint => writer.u8(3),
        };
        writer.0
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let mut reader = Reader(bytes);
        let epoch = Epoch(reader.u64()?);
        let id = |reader: &mut Reader<'_>| match reader.u64()? {
            0 => Err(FormatError("a replica has no id")),
            id => Ok(ReplicaId(id)),
        };
        let step = match reader.u8()? {
            0 => ReconfigureStep::AddLearner { node: reader.node()?, replica: id(&mut reader)? },
            1 => ReconfigureStep::RemoveLearner { replica: id(&mut reader)? },
            2 => {
                let (promote, remove) = (usize::from(reader.u8()?), usize::from(reader.u8()?));
                if promote.max(remove) > MEMBERS_MAX {
                    return Err(FormatError("it changes too many members"));
                }
                let mut ids =
                    |count: usize| (0..count).map(|_| id(&mut reader)).collect::<Result<Vec<_>, _>>();
                ReconfigureStep::EnterJoint { promote: ids(promote)?, remove: ids(remove)? }
            }
            3 => ReconfigureStep::LeaveJoint,
            _ => return Err(FormatError("its kind of change is unknown")),
        };
        reader.end()?;
        Ok(Self { epoch, step })
    }

    /// The change in the raft library's type.
    pub(super) fn to_raft(&self) -> ConfChangeV2 {
        let single = |id: ReplicaId, kind: ConfChangeType| {
            let mut single = ConfChangeSingle { node_id: id.0, ..Default::default() };
            single.set_change_type(kind);
            single
        };
        let mut change = ConfChangeV2::default();
        match &self.step {
            ReconfigureStep::AddLearner { replica, .. } => {
                change.changes = vec![single(*replica, ConfChangeType::AddLearnerNode)];
            }
            ReconfigureStep::RemoveLearner { replica } => {
                change.changes = vec![single(*replica, ConfChangeType::RemoveNode)];
            }
            ReconfigureStep::EnterJoint { promote, remove } => {
                let added = promote.iter().map(|id| single(*id, ConfChangeType::AddNode));
                let removed = remove.iter().map(|id| single(*id, ConfChangeType::RemoveNode));
                change.changes = added.chain(removed).collect();
                change.set_transition(ConfChangeTransition::Explicit);
            }
            ReconfigureStep::LeaveJoint => {}
        }
        change
    }
}
