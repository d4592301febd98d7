//! Delivers the messages of committed steps to their receivers, exactly once and in order.
//!
//! **Problem.** A step of a durable actor sends messages. Before the receiver has processed them, links may lose
//! and duplicate them, receivers may be down, full, paused or failing, either side's leader may change, and the
//! sender's node may be killed. Still each message must take effect once, after its predecessor and before its
//! successor. A message that cannot be processed must cost nothing but its space on disk.
//!
//! **Design.** Delivery needs only data that is on disk anyway. The sender's step writes each message as a
//! row of the *outbox*, with a *sequence* number within the pair (sender, receiver). The receiver's step
//! stores the *cursor*: the last sequence number that it has processed. A log entry, the *prune*, removes
//! processed rows. This machine holds no state that must survive a crash: it may send any message again. The
//! receiver processes only the message that follows its cursor.
//!
//! ```text
//!   sender's shard (its leader)                              receiver's shard (its leader)
//!   step committed ──► committed ─┐
//!   outbox ─► add_backlog, loaded ┼─► Send ─────────────────► the sequence number is
//!                                 │                             cursor + 1: runs, a step stores the cursor
//!   rows removed ◄── Prune ◄── acknowledged ◄─────────────────  not above the cursor: a duplicate, acknowledged
//!                                 └── refused ◄───────────────  higher: early; or the handler cannot run
//! ```
//!
//! * Each message names the first message that the sender still holds. A receiver whose cursor is behind skips to
//!   that message, because all earlier messages were processed. A cursor can be behind if, for example, the
//!   receiver's type was volatile in an earlier build.
//! * For each pair, memory holds the first pending sequence number, the end of the pending ones, and a window of
//!   message bodies. Pending messages are always contiguous, because steps number their messages and prunes remove
//!   from the front. So memory is bounded for any backlog: bodies beyond the shard's budget stay on disk until a
//!   `Load` reads them. Pairs that need a load take turns. A pair frees its bodies when the receiver refuses a
//!   message or does not answer.
//! * A pair is in one of three states. It *sends*: up to [a window](DeliveryLimits::window) of messages is in
//!   flight. It *waits*: for some milliseconds if a message reached the receiver before its predecessor, or
//!   for 500 ms and more after a failure. Or it *probes* after a failure or a timeout: it sends one message
//!   at a time until one is acknowledged. Failures of all messages in flight count as one attempt.
//! * Unreachable receivers and failing receivers have separate backoffs. If the receiver cannot be reached,
//!   or the build on its node cannot run the message, the wait is at most five seconds and starts again from
//!   the minimum when routes change. If the receiver was reached but refused or failed, the wait grows to a
//!   minute. So the failed attempts of a long partition do not lengthen the wait after the first panic.
//! * Each panic of a receiver's handler is reported. The engine pauses the actor after
//!   [`ATTEMPTS_BEFORE_PAUSE`](crate::ATTEMPTS_BEFORE_PAUSE) panics. A pair whose receiver is paused retries once
//!   a minute and loses nothing.
//! * If `handle_committed` skips a sequence number, the missing messages are read from disk, like all others whose
//!   bodies are not in memory. A row that is missing on disk too is counted and retried indefinitely, because the
//!   receiver would refuse all messages after it.
//!
//! **Deliberately absent.** Routing, deadlines of calls, the outbox itself, order between pairs, and dead letters
//! (the receiver's step creates them, so the message counts as processed). Delivery never drops a pending message.

mod budget;
mod counters;
mod limits;
mod message;
mod pair;
mod retry_state;
mod room;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod scenario;
mod shard_outbox;
#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;
use std::time::Duration;

use gritmesh_runtime::{ActorAddress, Failure, Instant, ShardId};

use crate::backoff::BackoffLimits;
use crate::command::StepCommand;
use crate::keys::ActorKey;
pub use counters::DeliveryCounters;
pub use limits::DeliveryLimits;
pub use message::{DeliveryEffect, PairName, PendingMessage, WaitingMessage};
pub use room::OutboxLimits;
use shard_outbox::{EventContext, ShardOutbox};

/// Delivers the messages of one shard's senders while this node leads the shard.
#[derive(Debug)]
pub struct Delivery {
    outbox: ShardOutbox,
    counters: DeliveryCounters,
}

impl Delivery {
    /// Creates the delivery machine of a shard that this node now leads. The caller then adds the backlog
    /// with [`Self::add_backlog`].
    pub fn new(shard: ShardId, limits: DeliveryLimits, backoff: BackoffLimits) -> Self {
        Self { outbox: ShardOutbox::new(shard, limits, backoff), counters: DeliveryCounters::default() }
    }

    /// Adds pairs that have messages in the outbox, each with its first and last pending sequence number. Pairs in
    /// memory are skipped: their state is newer than the rows on disk. Message bodies are loaded later.
    ///
    /// A pair with rows in the outbox must be added before [`Self::handle_committed`] reports a new message
    /// of that pair.
    pub fn add_backlog(
        &mut self,
        now: Instant,
        pairs: impl IntoIterator<Item = (PairName, RangeInclusive<u64>)>,
        out: &mut Vec<DeliveryEffect>,
    ) {
        self.outbox.add_backlog(pairs, &mut EventContext { now, counters: &mut self.counters, out });
    }

    /// Whether the pair has pending messages or other unfinished work.
    pub fn contains(&self, pair: &PairName) -> bool {
        self.outbox.contains(pair)
    }

    /// Returns the fence for a purge of the pair's receiver, or `None` while the pair has work left. The fence is the
    /// index of the last applied log entry, and separates old deliveries from new ones. All earlier messages of the
    /// pair were sent with a `log_index` below the fence. All later messages get a `log_index` at or above it. The
    /// caller must have added the whole backlog.
    pub fn released_at(&self, pair: &PairName) -> Option<u64> {
        (!self.contains(pair)).then(|| self.outbox.log_index())
    }

    /// Reports that the log is applied up to entry `index`. The caller must first report the messages that the entry
    /// adds to the outbox or removes from it.
    pub const fn handle_applied(&mut self, index: u64) {
        self.outbox.handle_applied(index);
    }

    /// Adds a message of a step that was applied.
    pub fn handle_committed(&mut self, now: Instant, message: PendingMessage, out: &mut Vec<DeliveryEffect>) {
        self.outbox.handle_committed(message, &mut EventContext { now, counters: &mut self.counters, out });
    }

    /// Reports that a committed step of the receiver has processed all messages of the pair up to `sequence`. That
    /// includes messages whose handler returned an error of its own, and messages that became dead letters.
    pub fn handle_acknowledged(
        &mut self,
        now: Instant,
        pair: &PairName,
        sequence: u64,
        out: &mut Vec<DeliveryEffect>,
    ) {
        self.outbox.handle_acknowledged(
            pair,
            sequence,
            &mut EventContext { now, counters: &mut self.counters, out },
        );
    }

    /// Returns a failure if the outbox has no room for the messages of a new step. `caused_by` is the durable
    /// actor whose message the step processes, if there is one. `uncommitted` counts the messages in earlier
    /// steps of the actor that are neither committed nor refused yet.
    pub fn refusal(
        &mut self,
        now: Instant,
        step: &StepCommand,
        caused_by: Option<&ActorKey>,
        uncommitted: u64,
        limits: &OutboxLimits,
    ) -> Option<Failure> {
        self.outbox.refusal(now, step, caused_by, uncommitted, limits)
    }

    /// Returns a failure if the outbox has no room for messages to these receivers. The check uses the limit for steps
    /// that handle a call, a reminder or a message from outside. A step that handles a message of a durable actor has a
    /// higher limit.
    pub fn why_full(
        &self,
        sender: &ActorAddress,
        to: &[&ActorAddress],
        limits: &OutboxLimits,
    ) -> Option<Failure> {
        self.outbox.why_full(sender, to, limits)
    }

    /// Reports that a prune was applied: the pair's outbox rows up to `up_to` are deleted. Usually these messages are
    /// acknowledged already. But a prune that this node proposed in an earlier term may be applied late, and the pair
    /// must not wait for rows that are gone.
    pub fn handle_pruned(
        &mut self,
        now: Instant,
        pair: &PairName,
        up_to: u64,
        out: &mut Vec<DeliveryEffect>,
    ) {
        self.outbox.handle_pruned(pair, up_to, &mut EventContext { now, counters: &mut self.counters, out });
    }

    /// Reports that the message was not processed, or that the outcome is unknown.
    /// [`OutOfOrder`](gritmesh_runtime::FailureCode::OutOfOrder) does not count as a failure. It means that
    /// an earlier message was overtaken, lost or refused.
    pub fn handle_refused(
        &mut self,
        now: Instant,
        pair: &PairName,
        sequence: u64,
        failure: Failure,
        out: &mut Vec<DeliveryEffect>,
    ) {
        self.outbox.handle_refused(
            pair,
            sequence,
            failure,
            &mut EventContext { now, counters: &mut self.counters, out },
        );
    }

    /// Whether a refusal by the handler is already counted for the attempt that was sent with the number `refusals`.
    /// The receiver repeats its refusal to each copy of an attempt, and the caller must not report these repetitions.
    pub fn has_counted(&self, pair: &PairName, sequence: u64, refusals: u32) -> bool {
        self.outbox.has_counted(pair, sequence, refusals)
    }

    /// Answers a [`DeliveryEffect::Load`] with rows of the outbox in order, or with none if the read failed.
    pub fn handle_loaded(
        &mut self,
        now: Instant,
        pair: &PairName,
        rows: Vec<PendingMessage>,
        out: &mut Vec<DeliveryEffect>,
    ) {
        self.outbox.handle_loaded(pair, rows, &mut EventContext { now, counters: &mut self.counters, out });
    }

    /// Reports that leaders or connections have changed. Pairs whose receiver was unreachable retry now, and their
    /// backoff starts again. `retried` counts these pairs over all shards of the node, so that many retries can be
    /// spread over time. The caller passes the same counter to every shard.
    pub fn handle_routes(&mut self, now: Instant, retried: &mut usize, out: &mut Vec<DeliveryEffect>) {
        self.outbox.handle_routes(retried, &mut EventContext { now, counters: &mut self.counters, out });
    }

    /// Performs the work that is due.
    pub fn handle_tick(&mut self, now: Instant, out: &mut Vec<DeliveryEffect>) {
        self.outbox.handle_tick(&mut EventContext { now, counters: &mut self.counters, out });
    }

    /// The time at which the next `handle_tick` has work to do.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.outbox.next_deadline()
    }

    /// Totals since this node became the leader.
    pub const fn counters(&self) -> &DeliveryCounters {
        &self.counters
    }

    /// The number of messages that are not acknowledged.
    pub fn pending(&self) -> u64 {
        self.outbox.pending()
    }

    /// The message that has been pending longest, as far as this node knows.
    pub fn oldest(&self) -> Option<WaitingMessage> {
        self.outbox.oldest()
    }

    /// The first message of each pair whose last attempt failed.
    pub fn refused_messages(&self) -> impl Iterator<Item = WaitingMessage> + '_ {
        self.outbox.refused_messages()
    }

    /// The number of message bodies in memory.
    pub const fn bodies_held(&self) -> usize {
        self.outbox.bodies()
    }

    /// How long the oldest pending message has been pending, as far as this node knows. If the message was loaded from
    /// disk, the time counts from that load.
    pub fn oldest_age(&self, now: Instant) -> Duration {
        self.outbox.oldest_age(now)
    }
}
