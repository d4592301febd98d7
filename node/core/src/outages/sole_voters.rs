//! Warns of shards that have only one voter, because they acknowledge steps that are on one disk only.
//!
//! Such a shard has a majority and is served, so no other line mentions it. Every shard begins with one voter, and
//! stops and drains can shrink it to one again.

use std::time::Duration;

use gritmesh_runtime::Instant;

use super::condition::{Condition, Notice};
use super::{Record, STARTING_TIME, ShardObservation};

#[derive(Debug, Default)]
pub(super) struct SoleVoters {
    condition: Condition,
    /// Whether all shards have had several voters at some time since this node started.
    were_replicated: bool,
    has_warned: bool,
}

impl SoleVoters {
    pub(super) fn update(&mut self, now: Instant, observed: &[ShardObservation], out: &mut Vec<Record>) {
        let (shards, of) = (observed.iter().filter(|shard| shard.voters == 1).count(), observed.len());
        self.were_replicated |= of > 0 && observed.iter().all(|shard| shard.voters > 1);
        // A new cluster needs some time to give its shards more voters.
        let patience = if self.were_replicated { Duration::ZERO } else { STARTING_TIME };
        match self.condition.update(now, shards, patience) {
            // A node that has always been alone may be so on purpose, so one warning is enough.
            Some(Notice::Ongoing { lasted }) if self.were_replicated || !self.has_warned => {
                self.has_warned = true;
                out.push(Record::SoleVoters { shards, of, lasted });
            }
            Some(Notice::Ended { lasted, worst }) => {
                out.push(Record::ReplicatedAgain { shards: worst, lasted });
            }
            Some(Notice::Ongoing { .. }) | None => {}
        }
    }
}
