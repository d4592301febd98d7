//! Decides when to remove the rows of a pair's acknowledged messages: many rows at once, and again if the
//! removal is not confirmed.

use gritmesh_runtime::Instant;

use crate::delivery::limits::DeliveryLimits;

#[derive(Debug, Default)]
pub(super) struct Pruning {
    /// The number of messages acknowledged since the last removal from the outbox.
    unpruned: u64,
    /// When to remove acknowledged messages from the outbox, or to repeat a removal that was not confirmed.
    at: Option<Instant>,
    /// The last sequence number of a requested removal; `None` after the removal is confirmed.
    requested: Option<u64>,
}

impl Pruning {
    pub(super) fn handle_acknowledged(&mut self, now: Instant, count: u64, limits: &DeliveryLimits) {
        self.unpruned += count;
        let due = now + limits.prune_after;
        self.at = Some(self.at.map_or(due, |at| at.min(due)));
    }

    /// Records that the rows up to `sequence` were removed. `count` of these messages had not been acknowledged
    /// before.
    pub(super) fn handle_pruned(&mut self, sequence: u64, count: u64) {
        if count > 0 && self.unpruned == count {
            self.unpruned = 0;
        }
        self.requested = self.requested.filter(|up_to| *up_to > sequence);
        if self.is_idle() {
            self.at = None;
        }
    }

    /// Returns `Some(acknowledged)` if the outbox rows up to that sequence number should be removed now.
    pub(super) fn prune(&mut self, now: Instant, acknowledged: u64, limits: &DeliveryLimits) -> Option<u64> {
        let due = self.at.is_some_and(|at| at <= now);
        if !due && self.unpruned < limits.prune_at {
            return None;
        }
        // The proposal may be refused or lost. Without a retry, the rows of an idle pair would stay on disk.
        self.at = Some(now + limits.prune_again);
        self.unpruned = 0;
        self.requested = Some(acknowledged);
        self.requested
    }

    pub(super) const fn next_deadline(&self) -> Option<Instant> {
        self.at
    }

    pub(super) const fn is_idle(&self) -> bool {
        self.unpruned == 0 && self.requested.is_none()
    }
}
