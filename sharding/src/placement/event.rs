//! The events and effects of [`Placement`](super::Placement), and the moves that it reports.

use std::fmt;

use gritmesh_runtime::{NodeId, ShardId};

use crate::table::{Descriptor, ShardTable};

/// A member of the cluster, as placement sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The id of the candidate.
    pub node: NodeId,
    /// How many shards the node gets, relative to the weights of the other candidates. A node of weight 0
    /// gets no shards and gives its own away.
    pub weight: u16,
    /// The node's failure zone. Empty if none is configured.
    pub zone: String,
    /// Whether the node is considered alive. A suspected member counts as alive.
    pub alive: bool,
    /// Whether the node is stopping or has stopped on purpose, and keeps its data. `weight` is then the node's
    /// weight from before the stop.
    pub stops: bool,
}

/// An input of the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The view changed. The list contains all candidates, including this node once it is a member. A
    /// candidate that was alive and is now missing has left.
    Candidates(Vec<Candidate>),
    /// A whole shard table: pulled when joining, restored from disk, or the initial one of a new cluster.
    Table(ShardTable),
    /// A peer reported one shard, by gossip or in a redirect.
    Descriptor(Descriptor),
    /// A local replica reports its shard's voters and leader. A replica that leads reports after its election
    /// and after each change of the voters. Another replica reports when it learns from the shard's log who
    /// leads.
    OwnReport(Descriptor),
    /// The local replica has stopped leading its shard.
    LostLeadership(ShardId),
    /// This node now has a replica of the shard, or no longer has one.
    Holds {
        /// The shard whose replica was created or removed.
        shard: ShardId,
        /// Whether this node has a replica of the shard.
        holds: bool,
    },
    /// A peer sent the hash of its shard table, so that this node can detect a difference.
    Summary {
        /// The peer that has sent the hash.
        from: NodeId,
        /// [`ShardTable::hash`] of the peer's table. 0 if the peer has no table.
        hash: u64,
    },
    /// A peer sent its shard table, because the hash of this node's table differs.
    TableFrom {
        /// The peer that has sent its table.
        from: NodeId,
        /// The peer's table. This node takes over the newer entries.
        table: ShardTable,
    },
    /// The local leader of this shard cannot move the shard for now. Moves of other shards need not wait for
    /// it.
    Declined(ShardId),
    /// This node leads the shard and has requested no move, but the shard has a learner. Usually an earlier
    /// leader added the learner. The learner is already copying the shard's state, so this shard's move starts
    /// at once instead of waiting in the queue.
    HasLearner(ShardId),
    /// Whether this node is busy with many calls. A busy node starts copies of shards only at
    /// [intervals](super::PlacementLimits::busy_copy_interval).
    Busy(bool),
    /// The shard has work that only some builds can run, and `node` runs one of these builds. The node
    /// becomes or stays a voter, in addition to those that the ring proposes, for
    /// [`needed_for`](super::PlacementLimits::needed_for).
    Needed {
        /// The shard that has the work.
        shard: ShardId,
        /// The node that the shard needs.
        node: NodeId,
    },
    /// This node must give all its shards away. If the node only [`stops`](Candidate::stops), it hands over its
    /// leaderships but stays a voter. The exception is a shard whose other voters would not be a majority.
    Drain,
    /// The drain is cancelled: this node stays.
    Undrain,
    /// The [`next_deadline`](super::Placement::next_deadline) has passed.
    Tick,
}

/// An action for the driver, to be performed in order. No effect depends on the completion of another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Asks the local leader to move this shard: it makes `voters` the shard's only voters, and then
    /// transfers leadership to `leader`. A new target replaces the previous one. If the shard has already
    /// reached the target, the leader cancels all pending changes. The effect is repeated until the move is
    /// complete.
    SetTarget {
        /// The shard to move.
        shard: ShardId,
        /// The nodes that should be the shard's voters, sorted.
        voters: Vec<NodeId>,
        /// The node that should lead the shard: one of the voters, possibly this node.
        leader: NodeId,
    },
    /// Broadcast this descriptor to all members by gossip.
    Broadcast(Descriptor),
    /// Send this descriptor to one peer immediately.
    SendDescriptor {
        /// The peer that does not know this descriptor yet.
        to: NodeId,
        /// The descriptor to send.
        descriptor: Descriptor,
    },
    /// A peer reports another leader for a shard whose leader is on this node. The local replica should check
    /// whether it still leads.
    CheckLeadership(ShardId),
    /// Send the hash of this node's shard table to the peer, which compares it with its own.
    SendSummary {
        /// The peer that must compare the hash.
        to: NodeId,
        /// [`ShardTable::hash`] of this node's table. 0 if there is no table.
        hash: u64,
    },
    /// Send this node's shard table to the peer, because the peer's table differs.
    SendTable {
        /// The peer whose table differs.
        to: NodeId,
        /// This node's whole shard table.
        table: ShardTable,
    },
    /// The shard table has changed since the previous event, so routing must be rebuilt. Always the last
    /// effect of an event.
    TableChanged,
    /// After [`Event::Drain`]: no shard needs this node any longer, or no other node can take the shards. Emitted once.
    Drained,
}

/// A shard that has not reached its target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The shard that is being moved.
    pub shard: ShardId,
    /// The voters that the shard has now.
    pub from: Vec<NodeId>,
    /// The voters that the shard should have.
    pub to: Vec<NodeId>,
    /// The shard's current leader, if known.
    pub leader: Option<NodeId>,
    /// The node that should lead the shard.
    pub successor: NodeId,
    /// What the shard still lacks to complete the move.
    pub missing: Missing,
}

/// What a shard still lacks to complete its move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// A leader: the shard cannot move until its voters have elected one.
    Leader,
    /// The new voters: they must catch up, and surplus voters must be removed.
    Voters,
    /// The new leader: leadership must be transferred to it.
    Handover,
    /// The removal of surplus voters. The shard's leader may need them for a while.
    Removal,
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Leader => "leader",
            Self::Voters => "voters",
            Self::Handover => "handover",
            Self::Removal => "removal",
        })
    }
}
