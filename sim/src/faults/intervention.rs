//! The changes that begin and end faults.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::classes::Classes;
use crate::world::{NodeIndex, Partition};

/// The longest clock jump of the class `clock_jumps`, in milliseconds. Longer jumps belong to
/// `great_clock_jumps`.
const SMALL_JUMP_MS: u64 = 3_600_000;

/// A change that the simulator makes from outside of the nodes: it begins or ends a fault.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Intervention {
    /// Blocks links.
    Partition(Partition),
    /// Unblocks all links and restores their speed.
    Heal,
    /// Cuts the link between two nodes. Other links are not affected.
    CutPair {
        /// The node at one end of the link. With a one-way cut, it cannot send to `other`.
        one: NodeIndex,
        /// The node at the other end of the link.
        other: NodeIndex,
        /// Whether only the direction from `one` to `other` is cut.
        one_way: bool,
    },
    /// Restores the link between two nodes.
    MendPair {
        /// The node at one end of the link.
        one: NodeIndex,
        /// The node at the other end of the link.
        other: NodeIndex,
    },
    /// Resets all connections of a process, as a firewall does that has lost its state. The links still work.
    Reset(NodeIndex),
    /// Kills a process.
    Crash(NodeIndex),
    /// Restarts a killed process.
    Restart(NodeIndex),
    /// Kills a process and restarts it. Does nothing if the node has no running process.
    Reboot(NodeIndex),
    /// Tells a process to shut down in an orderly way: it hands over its shards and announces its departure.
    /// Nodes with even numbers drain first, and the others keep their replicas. So runs have both kinds of departure.
    Leave(NodeIndex),
    /// Restarts a process that has shut down or is still shutting down.
    Return(NodeIndex),
    /// Gives a node another build of the application, and tells its process to shut down in an orderly way. Builds
    /// count from 0.
    Update {
        /// The node that gets the build.
        node: NodeIndex,
        /// The build with which the node starts from now on.
        build: usize,
    },
    /// Restarts a process with its new build, after it has shut down or while it is still shutting down.
    Updated(NodeIndex),
    /// Stops a process as SIGSTOP does.
    Stall(NodeIndex),
    /// Resumes a stalled process.
    Resume(NodeIndex),
    /// Moves a wall clock.
    JumpWallClock {
        /// The node whose clock jumps.
        node: NodeIndex,
        /// The size of the jump in milliseconds; negative values move the clock back.
        millis: i64,
    },
    /// Multiplies the latency of a link in one direction; a factor of 1 restores it.
    SlowLink {
        /// Sender.
        from: NodeIndex,
        /// Receiver.
        to: NodeIndex,
        /// By how much the latency is multiplied.
        factor: u32,
    },
    /// Begins or ends a period in which a disk is full.
    FullDisk {
        /// The node whose disk is full.
        node: NodeIndex,
        /// Whether the disk is full from now on.
        full: bool,
    },
    /// Starts or ends bit flips in the data written to a disk. Flipped bits stay flipped. A run skips this
    /// intervention while a shard has fewer than three voters.
    FlipBits {
        /// The node whose disk flips bits.
        node: NodeIndex,
        /// How many of a million values get a flipped bit.
        per_million: u32,
    },
    /// Flips one bit of an object or a piece that is already on a disk. A run skips this intervention while a shard has
    /// fewer than three voters.
    Rot {
        /// The node whose disk has the object or piece.
        node: NodeIndex,
        /// A random number that selects the record and the bit to flip.
        pick: u32,
    },
    /// Kills a process and replaces its disk with an empty one, so the node gets a new identity. A run skips this
    /// intervention while a shard has fewer than three voters, or may soon have fewer.
    ReplaceDisk(NodeIndex),
    /// Keeps a node from starting until [`Join`](Self::Join).
    Absent(NodeIndex),
    /// Starts a node on an empty disk, for the first time or after its disk was replaced.
    Join(NodeIndex),
    /// Makes the seed host name resolve to these nodes from now on. This name is the only seed address of all nodes.
    Name(Vec<NodeIndex>),
    /// Makes a node send false gossip about members and shards, or ends that.
    Lie {
        /// The node that sends false gossip.
        node: NodeIndex,
        /// How many of a million gossip frames are false.
        per_million: u32,
    },
}

impl Intervention {
    /// Whether this moves a wall clock by more than an hour.
    pub(crate) const fn is_great_clock_jump(&self) -> bool {
        matches!(self, Self::JumpWallClock { millis, .. } if millis.unsigned_abs() > SMALL_JUMP_MS)
    }

    /// Whether this intervention ends the fault that `begun` started.
    pub(super) fn ends(&self, begun: &Self) -> bool {
        match (begun, self) {
            (Self::Partition(_), Self::Heal) => true,
            (Self::CutPair { .. }, Self::MendPair { .. })
            | (Self::Crash(_), Self::Restart(_))
            | (Self::Leave(_), Self::Return(_))
            | (Self::Update { .. }, Self::Updated(_))
            | (Self::Stall(_), Self::Resume(_))
            | (Self::ReplaceDisk(_) | Self::Absent(_), Self::Join(_))
            | (Self::SlowLink { factor: 2.., .. }, Self::SlowLink { factor: 1, .. })
            | (Self::FullDisk { full: true, .. }, Self::FullDisk { full: false, .. })
            | (Self::FlipBits { per_million: 1.., .. }, Self::FlipBits { per_million: 0, .. })
            | (Self::Lie { per_million: 1.., .. }, Self::Lie { per_million: 0, .. }) => {
                begun.nodes() == self.nodes()
            }
            _ => false,
        }
    }

    /// Whether a class to which the intervention belongs is active.
    pub(crate) fn is_on(&self, classes: Classes) -> bool {
        match self {
            Self::Partition(Partition::Groups(_)) => classes.partitions,
            Self::Partition(Partition::OneWay { .. }) => classes.one_way_partitions,
            Self::Heal => classes.partitions || classes.one_way_partitions,
            Self::CutPair { .. } | Self::MendPair { .. } => classes.cut_pairs,
            Self::Reset(_) => classes.resets,
            Self::Crash(_) | Self::Restart(_) => classes.crashes,
            Self::FlipBits { .. } | Self::Reboot(_) => classes.flipped_bits,
            Self::Leave(_) | Self::Return(_) => classes.leaves,
            Self::Update { .. } | Self::Updated(_) => classes.updates,
            Self::Stall(_) | Self::Resume(_) => classes.stalls,
            Self::JumpWallClock { .. } if self.is_great_clock_jump() => classes.great_clock_jumps,
            Self::JumpWallClock { .. } => classes.clock_jumps,
            Self::SlowLink { .. } => classes.slow_links,
            Self::FullDisk { .. } => classes.full_disks,
            Self::Rot { .. } => classes.rotting_disks,
            Self::ReplaceDisk(_) => classes.replaced_disks,
            Self::Absent(_) => classes.late_joins,
            Self::Join(_) => classes.replaced_disks || classes.late_joins,
            Self::Name(_) => classes.names,
            Self::Lie { .. } => classes.lies,
        }
    }
}

/// An intervention and its time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedIntervention {
    /// Microseconds since the start of the safety phase.
    pub at_micros: u64,
    /// What happens at this time.
    pub intervention: Intervention,
}

impl PlannedIntervention {
    /// Time since the start of the safety phase.
    pub const fn at(&self) -> Duration {
        Duration::from_micros(self.at_micros)
    }
}
