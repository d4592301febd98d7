//! One pair: the pending messages from one sender to one receiver, and the next action for them.
//!
//! ```text
//!       first          next              end of bodies            end
//!         │ in flight   │ to be sent       │ on disk only          │
//!   ──────┼─────────────┼──────────────────┼───────────────────────┼──────
//!    acknowledged       └ moves back to a refused message, or to `first`
//! ```

#[cfg(any(test, feature = "worlds"))]
pub(super) mod audit;
mod pruning;
mod waiting;

use std::collections::VecDeque;
use std::sync::Arc;

use gritmesh_runtime::{Failure, FailureCode, Instant, TimerKey};

use super::budget::Budget;
use super::limits::DeliveryLimits;
use super::message::PendingMessage;
use super::retry_state::{Streak, Wait, needs_another_route};
use crate::backoff::{BackoffLimits, Refusals, doubled, is_poison};
use pruning::Pruning;

#[derive(Debug)]
pub(super) struct Pair {
    /// The sequence number of the first unacknowledged message. All messages from this one up to `end` are
    /// pending.
    first: u64,
    end: u64,
    /// The sequence number of the next message to send. Messages from `first` up to this one are in flight.
    next: u64,
    /// One more than the highest sequence number that was ever sent.
    sent_end: u64,
    /// The bodies in memory: those of `first` and the messages directly after it.
    bodies: VecDeque<Body>,
    /// When this node learned of the message `first`.
    first_since: Instant,
    wait: Wait,
    /// Whether the pair sends one message at a time. It does so from a failed attempt until the next acknowledgement.
    probing: bool,
    streak: Streak,
    resend_at: Option<Instant>,
    pruning: Pruning,
    pub(super) loading: Option<Loading>,
    /// The number of this pair's pending messages that the sender's total currently includes.
    pub(super) counted: u64,
    /// The pair's key in the queue of pairs that wait to read message bodies from disk.
    pub(super) load_ticket: Option<u64>,
    pub(super) timer: Option<(Instant, TimerKey)>,
}

#[derive(Debug)]
struct Body {
    message: Arc<PendingMessage>,
    since: Instant,
}

/// A running read of message bodies from disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Loading {
    pub(super) from: u64,
    pub(super) limit: usize,
}

/// A message to send now.
#[derive(Debug)]
pub(super) struct Transmission {
    pub(super) message: Arc<PendingMessage>,
    /// How often the receiver's handler has refused the message.
    pub(super) refusals: Refusals,
    /// The sequence number of the pair's first message that the receiver has not acknowledged.
    pub(super) held_from: u64,
    pub(super) is_first_time: bool,
}

/// The consequence of a refusal for the pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The message is no longer in flight, so the refusal has no effect.
    Stale,
    /// The message is sent again after a wait.
    Retry,
    /// The first pending message made its handler fail, for example with a panic. The value counts these failures.
    Panicked(u32),
}

impl Pair {
    pub(super) fn new(now: Instant, first: u64) -> Self {
        Self {
            first,
            end: first,
            next: first,
            sent_end: first,
            bodies: VecDeque::new(),
            first_since: now,
            wait: Wait::No,
            probing: false,
            streak: Streak::default(),
            resend_at: None,
            pruning: Pruning::default(),
            loading: None,
            counted: 0,
            load_ticket: None,
            timer: None,
        }
    }

    /// Adds a pending message. Its body stays in memory if there is room and the message directly follows the
    /// last message whose body is in memory.
    pub(super) fn insert(&mut self, now: Instant, message: PendingMessage, budget: &mut Budget) {
        self.extend_to(now, message.sequence);
        if message.sequence == self.bodies_end()
            && self.bodies.len() < budget.limits.bodies_per_pair
            && budget.has_room()
        {
            self.keep_body(now, message, budget);
        }
    }

    /// Records that all messages up to `sequence` are pending.
    pub(super) fn extend_to(&mut self, now: Instant, sequence: u64) {
        if self.is_done() {
            self.first_since = now;
        }
        self.end = self.end.max(sequence.saturating_add(1));
    }

    /// Adds rows from disk. Returns `true` if the first requested row is among them or no longer needed.
    pub(super) fn handle_loaded(
        &mut self,
        now: Instant,
        loading: Loading,
        rows: Vec<PendingMessage>,
        budget: &mut Budget,
    ) -> bool {
        let is_needed = loading.from == self.bodies_end() && loading.from < self.end;
        let is_found = rows.first().is_some_and(|row| row.sequence == loading.from);
        // Rows that do not fit into memory are not missing. They are read again when there is room.
        for row in rows {
            let fits = self.bodies.is_empty() || budget.has_room();
            if row.sequence == self.bodies_end() && row.sequence < self.end && fits {
                self.keep_body(now, row, budget);
            }
        }
        is_found || !is_needed
    }

    fn keep_body(&mut self, now: Instant, message: PendingMessage, budget: &mut Budget) {
        budget.take(message.body_bytes());
        self.bodies.push_back(Body { message: Arc::new(message), since: now });
    }

    /// Handles an acknowledgement: the receiver has processed all messages up to `sequence`. Returns how many
    /// of them were pending.
    pub(super) fn handle_acknowledged(&mut self, now: Instant, sequence: u64, budget: &mut Budget) -> u64 {
        if sequence < self.first || self.is_done() {
            return 0;
        }
        let first = sequence.saturating_add(1).min(self.end);
        let count = first - self.first;
        let in_memory = self.bodies.len().min(usize::try_from(count).unwrap_or(usize::MAX));
        for body in self.bodies.drain(..in_memory) {
            budget.give_back(body.message.body_bytes());
        }
        self.first = first;
        self.first_since = self.bodies.front().map_or(now, |body| body.since);
        if first > self.next {
            // The pair was waiting to resend a message that is now acknowledged, so the wait can end.
            self.next = first;
            self.wait = Wait::No;
        }
        self.probing = false;
        self.streak = Streak::default();
        self.resend_at = (self.next > first).then(|| now + budget.limits.resend_min);
        self.pruning.handle_acknowledged(now, count, &budget.limits);
        count
    }

    /// Records that the rows up to `sequence` were removed, which implies that they were acknowledged.
    pub(super) fn handle_pruned(&mut self, now: Instant, sequence: u64, budget: &mut Budget) -> u64 {
        let count = self.handle_acknowledged(now, sequence, budget);
        self.pruning.handle_pruned(sequence, count);
        count
    }

    /// Handles a refusal of `sequence`, because the receiver has not processed an earlier message. All
    /// messages in flight are sent again after a short wait.
    pub(super) fn out_of_order(&mut self, now: Instant, sequence: u64, limits: &DeliveryLimits) -> Refusal {
        if !(self.first..self.next).contains(&sequence) {
            return Refusal::Stale;
        }
        self.next = self.first;
        self.resend_at = None;
        self.streak.unrouted = 0;
        if self.wait == Wait::No {
            self.streak.out_of_order = self.streak.out_of_order.saturating_add(1);
            let wait = doubled(self.streak.out_of_order, limits.early_min, limits.early_max);
            self.wait = Wait::OutOfOrder { until: now + wait };
        }
        Refusal::Retry
    }

    /// Handles a failed message, for which a retry may succeed. This message and all later ones wait.
    pub(super) fn handle_failure(
        &mut self,
        now: Instant,
        sequence: u64,
        failure: &Failure,
        (hash, limits): (u64, &BackoffLimits),
        budget: &mut Budget,
    ) -> Refusal {
        // Normally only the messages in flight, `first..next`, can fail. But an out-of-order refusal resets `next` to
        // `first`, and the failure of an earlier message, which caused that refusal, may arrive afterwards. So during
        // `Wait::OutOfOrder`, accept the failure of any pending message that was ever sent.
        let sent = if matches!(self.wait, Wait::OutOfOrder { .. }) { self.sent_end } else { self.next };
        if !(self.first..sent).contains(&sequence) {
            return Refusal::Stale;
        }
        self.next = self.next.min(sequence);
        if sequence == self.first || self.streak.failure.is_none() {
            let why = Failure { data: Vec::new(), detail: failure.detail.clone(), ..*failure };
            self.streak.failure = Some(Box::new(why));
        }
        if !matches!(self.wait, Wait::Backoff { .. }) {
            // Other messages in flight fail for the same reason. Together they count as one attempt.
            self.back_off(now, failure, (hash, limits), budget);
        }
        match failure.code {
            FailureCode::Paused => self.streak.panics = 0,
            FailureCode::ActorError if sequence == self.first => self.streak.refusals.add(now),
            _ => {}
        }
        if is_poison(failure.code) && sequence == self.first {
            self.streak.panics = self.streak.panics.saturating_add(1);
            return Refusal::Panicked(self.streak.panics);
        }
        Refusal::Retry
    }

    /// Whether a refusal is already counted for the attempt that carried the number `refusals`.
    pub(super) const fn has_counted(&self, sequence: u64, refusals: u32) -> bool {
        sequence == self.first && refusals < self.streak.refusals.count
    }

    /// Handles an outbox row that should exist but could not be read.
    pub(super) fn row_missing(
        &mut self,
        now: Instant,
        (hash, limits): (u64, &BackoffLimits),
        budget: &mut Budget,
    ) {
        self.streak.failures = self.streak.failures.saturating_add(1);
        let until = now + limits.backoff(self.streak.failures, hash, 0);
        self.wait = Wait::Backoff { until, unrouted: false };
        self.suspend(budget);
    }

    fn back_off(
        &mut self,
        now: Instant,
        failure: &Failure,
        (hash, limits): (u64, &BackoffLimits),
        budget: &mut Budget,
    ) {
        let unrouted = needs_another_route(failure.code);
        let wait = if unrouted {
            self.streak.unrouted = self.streak.unrouted.saturating_add(1);
            limits.route_backoff(self.streak.unrouted, hash)
        } else {
            self.streak.unrouted = 0;
            self.streak.failures = self.streak.failures.saturating_add(1);
            limits.after(self.streak.failures, hash, failure)
        };
        self.wait = Wait::Backoff { until: now + wait, unrouted };
        self.suspend(budget);
    }

    /// Limits the pair to one message in flight, and frees the message bodies, so that other pairs can use
    /// the memory.
    fn suspend(&mut self, budget: &mut Budget) {
        for body in self.bodies.drain(..) {
            budget.give_back(body.message.body_bytes());
        }
        self.probing = true;
        self.resend_at = None;
    }

    /// Ends waits that have expired. Returns whether an answer timed out.
    pub(super) fn expire(&mut self, now: Instant, budget: &mut Budget) -> bool {
        if self.waits_until().is_some_and(|until| until <= now) {
            self.wait = Wait::No;
            self.resend_at = (self.next > self.first).then(|| now + budget.limits.resend_min);
        }
        let timed_out = self.wait == Wait::No && self.resend_at.is_some_and(|at| at <= now);
        if timed_out {
            self.streak.timeouts = self.streak.timeouts.saturating_add(1);
            self.next = self.first;
            self.suspend(budget);
        }
        timed_out
    }

    /// Resets the backoff for an unreachable receiver. A pair that waits for a route retries at `route_until` at the
    /// latest.
    pub(super) fn route_may_exist(&mut self, route_until: Instant) {
        self.streak.unrouted = 0;
        if let Wait::Backoff { until, unrouted: true } = self.wait {
            self.wait = Wait::Backoff { until: until.min(route_until), unrouted: false };
        }
    }

    /// The next message that may be sent.
    pub(super) fn send(&mut self, now: Instant, limits: &DeliveryLimits) -> Option<Transmission> {
        let window = if self.probing { 1 } else { limits.window as u64 };
        if self.wait != Wait::No || self.next >= self.first.saturating_add(window) {
            return None;
        }
        let ahead = usize::try_from(self.next - self.first).ok()?;
        let message = Arc::clone(&self.bodies.get(ahead)?.message);
        let is_first_time = self.next >= self.sent_end;
        let refusals = if ahead == 0 { self.streak.refusals } else { Refusals::default() };
        self.next += 1;
        self.sent_end = self.sent_end.max(self.next);
        let timeout = doubled(self.streak.timeouts.saturating_add(1), limits.resend_min, limits.resend_max);
        self.resend_at.get_or_insert(now + timeout);
        Some(Transmission { message, refusals, held_from: self.first, is_first_time })
    }

    /// The rows to load from disk, if the pair needs any.
    pub(super) fn needed_rows(&self, limits: &DeliveryLimits) -> Option<Loading> {
        let on_disk = self.end - self.bodies_end();
        let (enough, most) =
            if self.probing { (1, 1) } else { (limits.window / 2 + 1, limits.bodies_per_pair) };
        let needs = on_disk > 0 && self.wait == Wait::No && self.bodies.len() < enough.min(most);
        let limit = (most - self.bodies.len().min(most)).min(usize::try_from(on_disk).unwrap_or(usize::MAX));
        (needs && self.loading.is_none()).then(|| Loading { from: self.bodies_end(), limit })
    }

    /// The last sequence number to remove from the outbox now, if any.
    pub(super) fn prune(&mut self, now: Instant, limits: &DeliveryLimits) -> Option<u64> {
        self.pruning.prune(now, self.first - 1, limits)
    }

    /// The next time at which the pair has work without an event.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let send = self.waits_until().or(self.resend_at);
        send.into_iter().chain(self.pruning.next_deadline()).min()
    }

    fn waits_until(&self) -> Option<Instant> {
        match self.wait {
            Wait::No => None,
            Wait::OutOfOrder { until } | Wait::Backoff { until, .. } => Some(until),
        }
    }

    /// Whether the last attempt failed to reach the receiver.
    pub(super) const fn is_unrouted(&self) -> bool {
        self.streak.unrouted > 0
    }

    const fn is_done(&self) -> bool {
        self.first == self.end
    }

    /// Whether the pair has no work left. Removals from the outbox and reads from disk count as work.
    pub(super) const fn is_idle(&self) -> bool {
        self.is_done() && self.pruning.is_idle() && self.loading.is_none()
    }

    pub(super) const fn pending(&self) -> u64 {
        self.end - self.first
    }

    /// The sequence number of the first unacknowledged message, or of the next new message if none is pending.
    pub(super) const fn first(&self) -> u64 {
        self.first
    }

    fn bodies_end(&self) -> u64 {
        self.first + self.bodies.len() as u64
    }
}
