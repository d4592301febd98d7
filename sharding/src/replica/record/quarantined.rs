//! The records of a quarantined replica: those that are still readable, and the replica's promise that it
//! will never vote or acknowledge again.

use gritmesh_runtime::{Change, Reads, ShardId};

use super::{Config, Field, Records, ReplicaId, RestoreError, put_field};

/// The quarantine record of a shard's replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuarantineRecord {
    /// No replica is in quarantine.
    Missing,
    /// The replica with this id is in quarantine.
    Named(ReplicaId),
    /// A replica is in quarantine, but its id is unreadable.
    Unreadable,
}

/// The readable records of a damaged replica.
#[derive(Debug)]
pub(crate) struct ReadableRecords {
    pub(crate) identity: Option<ReplicaId>,
    pub(crate) config: Option<Config>,
    pub(crate) quarantine: QuarantineRecord,
    /// Whether the disk has no record of a replica id, not even a damaged record. Then no replica has started
    /// since the tombstone was written.
    pub(crate) never_started: bool,
}

impl ReadableRecords {
    pub(crate) fn read(disk: &dyn Reads, shard: ShardId) -> Result<Self, RestoreError> {
        let records = Records { disk, shard };
        let identity = records.field(Field::Identity, |reader| reader.u64().map(ReplicaId));
        let config = records.field(Field::Config, Config::read);
        Ok(Self {
            never_started: matches!(identity, Ok(None)),
            identity: unless_damaged(identity)?,
            config: unless_damaged(config)?,
            quarantine: records.quarantine()?,
        })
    }
}

impl Records<'_> {
    /// Reads the quarantine record. A damaged record also proves that a replica is in quarantine.
    pub(super) fn quarantine(&self) -> Result<QuarantineRecord, RestoreError> {
        match self.field(Field::Quarantine, |reader| reader.u64().map(ReplicaId)) {
            Ok(None) => Ok(QuarantineRecord::Missing),
            Ok(Some(replica)) => Ok(QuarantineRecord::Named(replica)),
            Err(error) if error.is_damage() => Ok(QuarantineRecord::Unreadable),
            Err(error) => Err(error),
        }
    }
}

/// Treats a damaged record as missing.
fn unless_damaged<T>(read: Result<Option<T>, RestoreError>) -> Result<Option<T>, RestoreError> {
    read.or_else(|error| if error.is_damage() { Ok(None) } else { Err(error) })
}

/// The change that records that a replica will never vote or acknowledge again. It must be durable before the
/// replica reports its quarantine.
pub(crate) fn put_quarantine(shard: ShardId, replica: ReplicaId) -> Change {
    put_field(shard, Field::Quarantine, |writer| writer.u64(replica.0))
}
