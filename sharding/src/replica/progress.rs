//! The output of a replica: the next actions for its caller.

use bytes::Bytes;
use gritmesh_runtime::{Change, NodeId, ShardId};

use super::member::Config;

/// The role of a replica in its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The replica leads, and has applied everything that was committed before its term.
    Leader {
        /// The replica's term as leader.
        term: u64,
    },
    /// The replica does not lead, or has just been elected and is not ready yet.
    Follower {
        /// The node of the current leader, if this replica knows it.
        leader: Option<NodeId>,
    },
}

/// Identifies a snapshot: the state of a shard after one entry of its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The index of the last entry in the snapshot.
    pub index: u64,
    /// The term of the last entry in the snapshot.
    pub term: u64,
    /// The configuration as of the entry.
    pub config: Config,
}

/// A committed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The command's index in the log.
    pub index: u64,
    /// The term of the leader that proposed the command.
    pub term: u64,
    /// The proposed command.
    pub command: Bytes,
    /// Whether this replica proposed the command in its current term as leader. Such commands are returned in
    /// the order of the proposals.
    pub own: bool,
}

/// The record of a shard's last applied entry. It is not encoded yet, because a newer record replaces most of them
/// before they are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppliedRecord {
    /// The shard whose log has the entry.
    pub shard: ShardId,
    /// The index of the entry.
    pub index: u64,
    /// The term of the entry.
    pub term: u64,
}

/// The next actions for the caller, in the order of the fields.
///
/// The caller applies the commands immediately, and writes their effects in the *same* batch as `changes` and
/// `applied`: these record that the commands are applied.
#[derive(Debug, Default)]
pub struct Progress {
    /// Messages that may leave immediately. The caller keeps their order for each receiver.
    pub messages: Vec<(NodeId, Vec<u8>)>,
    /// Changes to write.
    pub changes: Vec<Change>,
    /// The record of the applied index. The caller writes it with the changes. If a batch combines several
    /// `Progress` values, only the newest record is needed.
    pub applied: Option<AppliedRecord>,
    /// Whether the batch must be synced immediately. Otherwise it may wait for the next batch.
    pub sync: bool,
    /// The number of the batch, if it needs a confirmation. The caller passes it to
    /// [`Replica::handle_persisted`](super::Replica::handle_persisted) once these changes and all earlier
    /// ones are durable.
    pub number: Option<u64>,
    /// Commands to apply, in this order.
    pub committed: Vec<Committed>,
    /// The index up to which the log is applied after this progress, including entries that are not commands.
    pub applied_to: u64,
    /// Whether the changes contain a new term or vote.
    pub voted: bool,
    /// The new role, if it changed. If a leader becomes a follower, its proposals that are not committed yet
    /// may be lost. If one is committed later, [`Committed::own`] is false.
    pub role: Option<Role>,
    /// The new configuration, if it changed.
    pub config: Option<Config>,
    /// Followers that lack truncated entries and need a snapshot. The caller answers with
    /// [`Replica::handle_snapshot_taken`](super::Replica::handle_snapshot_taken) or
    /// [`Replica::handle_snapshot_failed`](super::Replica::handle_snapshot_failed).
    pub snapshot_wanted: Vec<NodeId>,
    /// A snapshot that this replica needs, and the node that has it. The caller fetches it and then calls
    /// [`Replica::install`](super::Replica::install). Until then the offer is repeated, even for the same
    /// snapshot.
    pub install: Option<(NodeId, SnapshotMeta)>,
    /// Whether this replica is no longer a member of the shard. The caller then writes the replica's
    /// tombstone and drops the replica.
    pub removed: bool,
}
