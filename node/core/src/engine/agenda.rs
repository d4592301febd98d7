//! The work that an engine has at the end of a batch, and its next deadline.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::{Instant, ShardId};

/// Work that the shards of an engine leave for the end of the batch.
#[derive(Debug)]
pub(crate) struct Agenda {
    /// Shards to advance, because an event has changed them.
    changed: BTreeSet<ShardId>,
    /// The earliest deadline of all shards.
    due: Instant,
    /// For each shard, the next deadline of its messages and reminders, if there is one.
    output_deadlines: BTreeMap<ShardId, Instant>,
    /// Whether this node has started or stopped serving a shard in this batch.
    routing_changed: bool,
}

impl Agenda {
    pub(super) const fn new() -> Self {
        Self {
            changed: BTreeSet::new(),
            due: Instant::MAX,
            output_deadlines: BTreeMap::new(),
            routing_changed: false,
        }
    }

    /// Schedules a shard to be advanced at the end of the batch.
    pub(crate) fn advance(&mut self, shard: ShardId) {
        self.changed.insert(shard);
    }

    pub(super) fn advance_all(&mut self, mut shards: BTreeSet<ShardId>) {
        self.changed.append(&mut shards);
    }

    pub(super) fn next(&mut self) -> Option<ShardId> {
        self.changed.pop_first()
    }

    /// Forgets a shard whose replica was removed from this node.
    pub(super) fn forget(&mut self, shard: ShardId) {
        self.changed.remove(&shard);
    }

    /// Sets the next deadline to `due` if that is earlier. Any code that gives a shard an earlier deadline must call
    /// this function, because the engine does not ask all shards for their deadlines after every batch.
    pub(crate) fn wake_by(&mut self, due: Instant) {
        self.due = self.due.min(due);
    }

    /// Sets the next deadline after all shards have handled a tick.
    pub(super) fn reset_due(&mut self, due: Option<Instant>) {
        self.due = due.unwrap_or(Instant::MAX);
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.due <= now
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        (self.due < Instant::MAX).then_some(self.due)
    }

    /// Records the next deadline of a shard's messages and reminders.
    pub(crate) fn set_output_deadline(&mut self, shard: ShardId, due: Option<Instant>) {
        match due {
            Some(due) => self.output_deadlines.insert(shard, due),
            None => self.output_deadlines.remove(&shard),
        };
    }

    /// Removes the deadlines that have passed. Each shard that is still served here then records its next deadline.
    pub(super) fn expire_output_deadlines(&mut self, now: Instant) {
        self.output_deadlines.retain(|_, due| *due > now);
    }

    pub(super) fn next_output_deadline(&self) -> Option<Instant> {
        self.output_deadlines.values().copied().min()
    }

    /// Requests that all parked calls are routed again at the end of the batch.
    pub(crate) const fn note_routing_change(&mut self) {
        self.routing_changed = true;
    }

    pub(super) fn take_routing_changed(&mut self) -> bool {
        std::mem::take(&mut self.routing_changed)
    }
}
