//! Scans the rows of a shard for expired ones, a few at a time.

use gritmesh_runtime::{Instant, ShardId};
use gritmesh_shard::ShardStateError;

/// The progress of a leader's scan for expired rows of one kind.
#[derive(Debug, Default)]
pub(super) struct ExpiryScan {
    /// The key of the next row to read; `None` at the start of a round through all rows.
    from: Option<Vec<u8>>,
    /// When the next round can start.
    next_round_at: Instant,
}

impl ExpiryScan {
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.next_round_at <= now
    }

    pub(super) const fn set_next_round(&mut self, at: Instant) {
        self.next_round_at = at;
    }

    /// Whether a round has begun and has not reached the last row yet.
    pub(super) const fn has_rows_left(&self) -> bool {
        self.from.is_some()
    }

    /// Reads the next few rows, and returns the expired ones. `read` gets the key of the first row. It returns the
    /// expired rows, and the key at which the round continues.
    pub(super) fn scan<T>(
        &mut self,
        shard: ShardId,
        next_round_at: Instant,
        read: impl FnOnce(Option<&[u8]>) -> Result<(Vec<T>, Option<Vec<u8>>), ShardStateError>,
    ) -> Vec<T> {
        let from = self.from.take();
        let (expired, next) = read(from.as_deref()).unwrap_or_else(|error| {
            tracing::warn!(%shard, %error, "expired answers or dead letters cannot be read");
            (Vec::new(), None)
        });
        if next.is_none() {
            self.next_round_at = next_round_at;
        }
        self.from = next;
        expired
    }
}
