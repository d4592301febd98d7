//! Installs a snapshot from the leader. A replica needs one if the leader has truncated entries that the
//! replica lacks.

use gritmesh_runtime::NodeId;
use raft::StateRole;

use super::consensus::Consensus;
use super::member::ReplicaId;
use super::message::{Body, snapshot};
use super::progress::SnapshotMeta;
use super::status::InstallError;

/// The progress of the installation of a snapshot.
#[derive(Debug, Default)]
pub(super) struct Installation {
    /// The snapshot to fetch, and the node that has it.
    offered: Option<(NodeId, SnapshotMeta)>,
    /// A fetched snapshot that was passed to the `raft` library, but is not in its results yet.
    restoring: Option<SnapshotMeta>,
    /// While a snapshot is being written: the number of its batch, and the snapshot's index.
    writing: Option<(u64, u64)>,
}

impl Installation {
    /// Handles the leader's offer of a snapshot that this replica needs.
    pub(super) fn offer(&mut self, from: NodeId, meta: SnapshotMeta) {
        self.offered = Some((from, meta));
    }

    pub(super) fn is_offered(&self) -> bool {
        self.offered.is_some()
    }

    /// The snapshot to fetch, if it is still needed.
    pub(super) fn take_offered(&mut self, consensus: &Consensus) -> Option<(NodeId, SnapshotMeta)> {
        self.offered.take().filter(|(_, meta)| consensus.needs(meta))
    }

    /// Begins to install a snapshot that has been fetched.
    pub(super) fn begin(
        &mut self,
        meta: SnapshotMeta,
        consensus: &mut Consensus,
    ) -> Result<(), InstallError> {
        if consensus.leads() || !consensus.needs(&meta) {
            return Err(InstallError::NotNeeded);
        }
        if meta.config.member(consensus.id()).is_none() || meta.config.epoch < consensus.config().epoch {
            return Err(InstallError::NotMember);
        }
        self.offered = None;
        if consensus.raft().state != StateRole::Follower {
            consensus.call(|raw| raw.raft.become_follower(raw.raft.term, 0));
        }
        let (leader, term) = (ReplicaId(consensus.raft().leader_id), consensus.raft().term);
        if leader == ReplicaId(0) {
            let restored =
                consensus.call(|raw| raw.raft.restore(snapshot(meta.index, meta.term, &meta.config)));
            assert!(restored, "a follower that needs the snapshot accepts it");
        } else {
            let (index, log_term, config) = (meta.index, meta.term, meta.config.clone());
            let mut message = consensus.message(leader, term, Body::Snapshot { index, log_term, config });
            (message.header.from, message.header.to) = (leader, consensus.id());
            consensus.step(message, false);
        }
        self.restoring = Some(meta);
        Ok(())
    }

    /// Records that the `raft` library has returned the fetched snapshot in a `Ready`, and that the batch
    /// with this number writes the snapshot.
    pub(super) fn write(&mut self, number: u64) -> SnapshotMeta {
        let meta = self.restoring.take().expect("the library only restores snapshots from `begin`");
        self.writing = Some((number, meta.index));
        meta
    }

    /// Records that batches up to this number are durable. Returns the snapshot's index if one of them
    /// contained it.
    pub(super) fn handle_persisted(&mut self, number: u64) -> Option<u64> {
        self.writing.take_if(|(of, _)| *of <= number).map(|(_, index)| index)
    }

    /// Whether a snapshot is being written.
    pub(super) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Whether a fetched snapshot is being restored by the `raft` library, or written to the disk.
    pub(super) fn is_under_way(&self) -> bool {
        self.restoring.is_some() || self.writing.is_some()
    }
}
