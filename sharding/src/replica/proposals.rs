//! Collects proposed commands, so that they are passed to the `raft` library in one call.

mod throttle;

use gritmesh_runtime::Instant;
use raft::prelude::Entry;

use super::consensus::Consensus;
use super::lease::Lease;
use super::options::COMMAND_BYTES_MAX;
use super::status::ProposeError;
use throttle::Throttle;

/// The pending commands of a leader.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    entries: Vec<Entry>,
    bytes: usize,
    throttle: Throttle,
}

impl Proposals {
    /// Adds a command, unless too many bytes are uncommitted or learners must catch up first. Returns the index and
    /// the term that its entry will have. The index is only correct if the leader appends all collected commands
    /// before it appends anything else.
    pub(super) fn add(
        &mut self,
        command: Vec<u8>,
        consensus: &Consensus,
    ) -> Result<(u64, u64), ProposeError> {
        let bytes = command.len();
        if bytes == 0 || bytes > COMMAND_BYTES_MAX {
            return Err(ProposeError::Size { bytes });
        }
        let before = self.bytes + consensus.raft().uncommitted_size();
        if before > 0 && before + bytes > consensus.setup().limits.uncommitted_bytes {
            return Err(ProposeError::Full);
        }
        if !self.throttle.allows(consensus.raft().raft_log.last_index() + self.entries.len() as u64 + 1) {
            return Err(ProposeError::Full);
        }
        self.bytes += bytes;
        self.entries.push(Entry { data: command, ..Default::default() });
        let raft = consensus.raft();
        Ok((raft.raft_log.last_index() + self.entries.len() as u64, raft.term))
    }

    pub(super) fn handle_tick(&mut self, now: Instant, consensus: &Consensus, lease: &Lease) {
        self.throttle.handle_tick(now, consensus, lease);
    }

    pub(super) fn take(&mut self) -> Vec<Entry> {
        self.bytes = 0;
        std::mem::take(&mut self.entries)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}
