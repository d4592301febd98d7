//! The tombstone: the record that a destroyed replica leaves on its node.

use gritmesh_runtime::Epoch;

use super::member::ReplicaId;

/// The record of a destroyed replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tombstone {
    /// The id of the replica. It is never used again.
    pub replica: ReplicaId,
    /// The newest epoch that the replica knew.
    pub epoch: Epoch,
    /// Index and term of the last entry that the replica had applied. The node answers later vote requests with
    /// this entry. A candidate then learns that the entry is committed, and may no longer need the removed
    /// replica's vote. Zeros if unknown.
    pub(super) applied: (u64, u64),
}
