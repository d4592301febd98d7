//! Schedules the reads that follow a change of leader. The new leader must read the unacknowledged messages
//! and the reminders of its shard, because it sends them from now on.
//!
//! **Problem.** There may be a million rows on the disk, and reading them blocks the engine. Neither the actors of
//! this shard nor those of other shards should wait for that.
//!
//! **Design.** The shard is served at once. The engine reads the rows in pages, in slices of a few
//! milliseconds. The next slice starts a moment later, and the engine does all other work in between. Pages
//! contain no bodies of messages. Delivery requests the bodies when it needs them ([`OutboxRead`]), and they
//! are read in the same slices, as far as the [`BacklogWindow`] has room for them.

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound;

use gritmesh_runtime::{Failure, FailureCode, Instant, ShardId};
use gritmesh_shard::{ActorKey, PairName, PendingMessage, ShardStateError, pending_of_pair};

use super::backlog_window::BacklogWindow;
use super::options::Options;
use crate::limits::EngineLimits;

/// The fixed cost of a read, in rows. A read uses this much of a slice's budget, plus the rows that it returns.
const READ: usize = 8;

/// The number of bytes that take as long to read as a small row.
const ROW_BYTES: usize = 4096;

/// The cost of a row with arguments of this size, as a number of small rows. If size did not count, one slice could
/// read hundreds of megabytes, and the engine would miss its heartbeats.
pub(crate) const fn rows_worth(argument_bytes: usize) -> usize {
    1 + argument_bytes / ROW_BYTES
}

/// The pending reads of all shards that are led here.
#[derive(Debug)]
pub(crate) struct RecoveryTurns {
    /// Shards with rows still to read.
    shards: BTreeSet<ShardId>,
    /// The shard whose rows were read last.
    last: ShardId,
    /// Reads requested by delivery, in order.
    requested: VecDeque<OutboxRead>,
    window: BacklogWindow,
    /// Whether the last read was one that delivery requested.
    last_was_requested: bool,
    /// The remaining budget of this slice, in rows.
    left: usize,
    /// When the next reads can start, with a new budget.
    turn_at: Instant,
    /// Shards whose reminders this node has read, but has not started to fire.
    unfired: BTreeSet<ShardId>,
    limits: EngineLimits,
}

/// A request by delivery to read some messages from one sender to one receiver.
#[derive(Debug)]
pub(crate) struct OutboxRead {
    pub(crate) shard: ShardId,
    pub(crate) pair: PairName,
    pub(crate) from_sequence: u64,
    pub(crate) limit: usize,
}

impl OutboxRead {
    pub(super) fn run(&self, options: &Options) -> Result<Vec<PendingMessage>, ShardStateError> {
        let (sender, receiver) = (ActorKey::of(&self.pair.sender), ActorKey::of(&self.pair.receiver));
        let limits = &options.limits.shard.read;
        pending_of_pair(&sender, &receiver, self.from_sequence, self.limit, &*options.disk, limits)
    }
}

impl RecoveryTurns {
    pub(super) const fn new(limits: EngineLimits) -> Self {
        Self {
            shards: BTreeSet::new(),
            last: ShardId(0),
            requested: VecDeque::new(),
            window: BacklogWindow::new(limits.backlog_window, limits.backlog_timeout),
            last_was_requested: false,
            left: 0,
            turn_at: Instant::ZERO,
            unfired: BTreeSet::new(),
            limits,
        }
    }

    /// Adds a shard that has rows to read.
    pub(crate) fn begin(&mut self, shard: ShardId) {
        self.shards.insert(shard);
    }

    /// Removes a shard whose rows have all been read.
    pub(crate) fn end(&mut self, shard: ShardId) {
        self.shards.remove(&shard);
    }

    /// Drops all reads of a shard for which this node no longer sends messages.
    pub(crate) fn forget(&mut self, shard: ShardId) {
        self.shards.remove(&shard);
        self.unfired.remove(&shard);
        self.requested.retain(|read| read.shard != shard);
    }

    /// Records that reminders of a shard were read.
    pub(crate) fn read_reminders(&mut self, shard: ShardId) {
        self.unfired.insert(shard);
    }

    /// Records that a reminder of a shard fires. Returns whether it is the first one since reminders were read.
    pub(super) fn fires_first(&mut self, shard: ShardId) -> bool {
        self.unfired.remove(&shard)
    }

    pub(super) fn queue_read(&mut self, read: OutboxRead) {
        self.requested.push_back(read);
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        if self.has_work() {
            return Some(self.turn_at);
        }
        (!self.requested.is_empty()).then(|| self.window.next_expiry())
    }

    /// Whether a read waits for nothing but the budget of a slice.
    fn has_work(&self) -> bool {
        !self.shards.is_empty() || (!self.requested.is_empty() && !self.window.is_full())
    }

    /// Whether there is something to read and budget left for it.
    pub(super) fn may_read(&mut self, now: Instant) -> bool {
        self.window.expire(now);
        if !self.has_work() {
            return false;
        }
        if self.turn_at <= now {
            self.left = self.limits.turn;
            self.turn_at = now + self.limits.turn_every;
        }
        self.left > 0
    }

    /// Takes the next read that delivery has requested. These reads alternate with the scans of newly led shards, so
    /// the result is `None` if a scan has the next turn. It is also `None` while the backlog window is full.
    pub(super) fn next_read(&mut self) -> Option<OutboxRead> {
        self.last_was_requested = !self.last_was_requested && !self.shards.is_empty();
        let turn = self.last_was_requested || self.shards.is_empty();
        if turn && !self.window.is_full() { self.requested.pop_front() } else { None }
    }

    /// The next shard in round-robin order, so that one shard's long backlog does not block the other shards.
    pub(super) fn next_shard(&mut self) -> Option<ShardId> {
        let after = self.shards.range((Bound::Excluded(self.last), Bound::Unbounded));
        self.last = *after.chain(self.shards.range(..=self.last)).next()?;
        Some(self.last)
    }

    /// Records the messages that a read has returned.
    pub(super) fn handle_read(&mut self, now: Instant, read: &OutboxRead, messages: &[PendingMessage]) {
        self.spend(messages.iter().map(|message| rows_worth(message.arguments.len())).sum());
        let end = read.from_sequence.saturating_add(messages.len() as u64);
        self.window.handle_read(now, &read.pair, read.from_sequence..end);
    }

    /// Records the receiver's answer to a message.
    pub(crate) fn handle_answer(&mut self, pair: &PairName, sequence: u64, result: &Result<(), Failure>) {
        match result {
            Ok(()) => self.window.handle_acknowledged(pair, sequence),
            // The messages stay in the backlog window, because delivery keeps them and resends them in
            // a few milliseconds.
            Err(failure) if failure.code == FailureCode::OutOfOrder => {}
            Err(_) => self.window.handle_failed(pair),
        }
    }

    pub(crate) fn spend(&mut self, rows: usize) {
        self.left = self.left.saturating_sub(READ + rows);
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new(self.limits);
    }
}
