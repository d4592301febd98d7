//! The initial state of a replica: the state of a new shard, the state of a replica that joins a shard, or
//! the records on disk. This module also reads and writes the tombstone of a destroyed replica.

use gritmesh_runtime::{Change, Reads, ShardId};
use raft::prelude::HardState;

use super::record::{self, Field};
use super::{Config, LogCodec, ReplicaId, ReplicaSetup, RestoreError, SnapshotMeta, Stored, Tombstone};

/// Index and term of the imaginary entry before the first one of a shard's log. A replica that joins must start
/// from a snapshot, because no log entry contains the shard's first configuration. An index above 0 forces
/// this: the log looks truncated, so the leader sends a snapshot.
const BOOTSTRAP_ENTRY: (u64, u64) = (5, 1);

impl Stored {
    /// Reads the records of a replica. `None` if there are none.
    ///
    /// # Errors
    /// If the disk returned an error, a record is damaged, records contradict each other, the replica is in
    /// quarantine, or only a newer release can read the log.
    pub fn read(
        disk: &dyn Reads,
        shard: ShardId,
        codec: &dyn LogCodec,
    ) -> Result<Option<Self>, RestoreError> {
        record::read(disk, shard, codec)
    }

    /// Checks the few records that say which part of the log a replica has applied and truncated. Unlike
    /// [`Self::read`], it reads at most one entry, so it is cheap enough to follow every write in the simulator.
    ///
    /// # Errors
    /// If the disk returned an error, a record is damaged, or records contradict each other.
    pub fn check_positions(disk: &dyn Reads, shard: ShardId) -> Result<(), RestoreError> {
        record::check_positions(disk, shard)
    }

    /// The records of a new shard's first replica, and the changes that write them.
    pub(super) fn bootstrap(setup: &ReplicaSetup) -> (Self, [Change; 4]) {
        let (shard, base) = (setup.shard, BOOTSTRAP_ENTRY);
        let config = Config::bootstrap(setup.me, shard);
        let replica = ReplicaId::of(setup.me, shard, config.epoch);
        let hard = HardState { term: base.1, vote: 0, commit: base.0 };
        let changes = [
            record::put_field(shard, Field::Identity, |writer| writer.u64(replica.0)),
            record::put_field(shard, Field::Base, |writer| writer.u64(base.0).u64(base.1)),
            record::put_field(shard, Field::Applied, |writer| writer.u64(base.0).u64(base.1)),
            record::put_field(shard, Field::Config, |writer| config.write(writer)),
        ];
        (Self { replica, hard, base, applied: base, config, entries: Vec::new() }, changes)
    }

    /// The records of a replica that joins a shard, and the change that writes them. The replica knows only
    /// its id.
    pub(super) fn joined(shard: ShardId, replica: ReplicaId) -> (Self, Change) {
        let identity = record::put_field(shard, Field::Identity, |writer| writer.u64(replica.0));
        let (hard, config) = (HardState::default(), Config::default());
        (Self { replica, hard, base: (0, 0), applied: (0, 0), config, entries: Vec::new() }, identity)
    }
}

impl SnapshotMeta {
    /// Reads the index, term and configuration of a shard from a snapshot of the disk, for
    /// [`Replica::handle_snapshot_taken`](super::Replica::handle_snapshot_taken).
    ///
    /// # Errors
    /// If the disk returned an error, or a record is damaged.
    pub fn read(disk: &dyn Reads, shard: ShardId) -> Result<Option<Self>, RestoreError> {
        record::read_meta(disk, shard)
    }
}

impl Tombstone {
    /// Reads the tombstone of the node's last destroyed replica of a shard.
    /// [`may_join`](super::MessageHeader::may_join) needs it.
    ///
    /// # Errors
    /// If the disk returned an error, or the record is damaged.
    pub fn read(disk: &dyn Reads, shard: ShardId) -> Result<Option<Self>, RestoreError> {
        record::read_tombstone(disk, shard)
    }

    /// The changes that delete the replica's records and write this tombstone, so that late messages do not
    /// create the replica again. The caller deletes the shard's state in the same batch. Until the batch is
    /// written, the caller must use this tombstone instead of the one on disk.
    pub fn destroy_replica(self, shard: ShardId) -> Vec<Change> {
        record::destroy(shard, Some(self))
    }

    /// Like [`Self::destroy_replica`], for the tombstone of a running replica. A replica without data leaves no id. The
    /// previous tombstone then stays, even if it cannot be read, because late messages must not create its replica again.
    pub fn destroy_running_replica(self, disk: &dyn Reads, shard: ShardId) -> Vec<Change> {
        let is_written = self.replica.0 != 0 || matches!(Self::read(disk, shard), Ok(None));
        record::destroy(shard, is_written.then_some(self))
    }
}
