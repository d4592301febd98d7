//! The pairs of one shard's senders, with their timers and their common memory budget.

#[cfg(any(test, feature = "worlds"))]
mod audit;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant, ShardId, Timers};

use super::budget::Budget;
use super::counters::DeliveryCounters;
use super::limits::DeliveryLimits;
use super::message::{DeliveryEffect, PairName, PendingMessage, WaitingMessage};
use super::pair::{Pair, Refusal, Transmission};
use crate::backoff::{BackoffLimits, is_poison, pair_hash};

/// The arguments that all events have in common.
pub(super) struct EventContext<'a> {
    pub(super) now: Instant,
    pub(super) counters: &'a mut DeliveryCounters,
    pub(super) out: &'a mut Vec<DeliveryEffect>,
}

/// The pending messages of one shard's senders.
#[derive(Debug)]
pub(super) struct ShardOutbox {
    shard: ShardId,
    backoff: BackoffLimits,
    pairs: BTreeMap<PairName, Pair>,
    /// The number of pending messages of each sender that has any.
    senders: BTreeMap<ActorAddress, u64>,
    budget: Budget,
    timers: Timers<PairName>,
    /// Pairs whose receiver could not be reached in the last attempt.
    unrouted: BTreeSet<PairName>,
    /// Pairs that must read message bodies from disk, by ticket. Tickets ascend, so the oldest request comes
    /// first.
    load_queue: BTreeMap<u64, PairName>,
    next_ticket: u64,
    /// When the next step may exceed the limits of the outbox. `None` until a step first tries to.
    exceeds_at: Option<Instant>,
    /// The last entry of the shard's log that is applied completely.
    log_index: u64,
}

impl ShardOutbox {
    pub(super) fn new(shard: ShardId, limits: DeliveryLimits, backoff: BackoffLimits) -> Self {
        Self {
            shard,
            backoff,
            pairs: BTreeMap::new(),
            senders: BTreeMap::new(),
            budget: Budget::new(limits),
            timers: Timers::new(),
            unrouted: BTreeSet::new(),
            load_queue: BTreeMap::new(),
            next_ticket: 0,
            exceeds_at: None,
            log_index: 0,
        }
    }

    pub(super) const fn handle_applied(&mut self, index: u64) {
        self.log_index = index;
    }

    pub(super) const fn log_index(&self) -> u64 {
        self.log_index
    }

    /// Adds pairs that are not in memory yet, without bodies.
    pub(super) fn add_backlog(
        &mut self,
        pairs: impl IntoIterator<Item = (PairName, RangeInclusive<u64>)>,
        context: &mut EventContext<'_>,
    ) {
        for (name, sequences) in pairs {
            if self.pairs.contains_key(&name) {
                continue;
            }
            let mut pair = Pair::new(context.now, *sequences.start());
            pair.extend_to(context.now, *sequences.end());
            self.pairs.insert(name.clone(), pair);
            self.update_pair(&name, context);
        }
    }

    pub(super) fn contains(&self, name: &PairName) -> bool {
        self.pairs.contains_key(name)
    }

    pub(super) fn handle_committed(&mut self, message: PendingMessage, context: &mut EventContext<'_>) {
        let (name, first) = (message.pair(), message.sequence);
        let pair = self.pairs.entry(name.clone()).or_insert_with(|| Pair::new(context.now, first));
        pair.insert(context.now, message, &mut self.budget);
        self.update_pair(&name, context);
    }

    pub(super) fn handle_acknowledged(
        &mut self,
        name: &PairName,
        sequence: u64,
        context: &mut EventContext<'_>,
    ) {
        if let Some(pair) = self.pairs.get_mut(name) {
            context.counters.acknowledged +=
                pair.handle_acknowledged(context.now, sequence, &mut self.budget);
            self.update_pair(name, context);
        }
    }

    pub(super) fn handle_pruned(&mut self, name: &PairName, up_to: u64, context: &mut EventContext<'_>) {
        if let Some(pair) = self.pairs.get_mut(name) {
            context.counters.acknowledged += pair.handle_pruned(context.now, up_to, &mut self.budget);
            self.update_pair(name, context);
        }
    }

    pub(super) fn handle_refused(
        &mut self,
        name: &PairName,
        sequence: u64,
        failure: Failure,
        context: &mut EventContext<'_>,
    ) {
        context.counters.count_refusal(failure.code);
        let Some(pair) = self.pairs.get_mut(name) else { return };
        let method = if is_poison(failure.code) { pair.method_of(sequence) } else { None };
        let refused = if failure.code == FailureCode::OutOfOrder {
            pair.out_of_order(context.now, sequence, &self.budget.limits)
        } else {
            let hash = pair_hash(&name.sender, &name.receiver);
            pair.handle_failure(context.now, sequence, &failure, (hash, &self.backoff), &mut self.budget)
        };
        if let Refusal::Panicked(attempts) = refused {
            let (shard, pair, method) = (self.shard, name.clone(), method.unwrap_or_default());
            context.out.push(DeliveryEffect::Failing { shard, pair, sequence, method, attempts, failure });
        }
        self.update_pair(name, context);
    }

    pub(super) fn handle_loaded(
        &mut self,
        name: &PairName,
        rows: Vec<PendingMessage>,
        context: &mut EventContext<'_>,
    ) {
        let Some(pair) = self.pairs.get_mut(name) else { return };
        let Some(loading) = pair.loading.take() else { return };
        self.budget.release(loading.limit);
        if !pair.handle_loaded(context.now, loading, rows, &mut self.budget) {
            context.counters.missing += 1;
            let hash = pair_hash(&name.sender, &name.receiver);
            pair.row_missing(context.now, (hash, &self.backoff), &mut self.budget);
        }
        self.update_pair(name, context);
    }

    pub(super) fn handle_routes(&mut self, retried: &mut usize, context: &mut EventContext<'_>) {
        for name in std::mem::take(&mut self.unrouted) {
            let bursts = u32::try_from(*retried / self.budget.limits.route_burst).unwrap_or(u32::MAX);
            let pair = self.pairs.get_mut(&name).expect("`unrouted` lists only existing pairs");
            pair.route_may_exist(context.now + self.budget.limits.route_burst_every * bursts);
            if pair.expire(context.now, &mut self.budget) {
                context.counters.unanswered += 1;
            }
            *retried += 1;
            self.update_pair(&name, context);
        }
    }

    pub(super) fn handle_tick(&mut self, context: &mut EventContext<'_>) {
        while let Some((_, name)) = self.timers.pop_due(context.now) {
            let pair = self.pairs.get_mut(&name).expect("only existing pairs have timers");
            pair.timer = None;
            if pair.expire(context.now, &mut self.budget) {
                context.counters.unanswered += 1;
            }
            self.update_pair(&name, context);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.timers.next_due()
    }

    pub(super) fn pending(&self) -> u64 {
        self.pairs.values().map(Pair::pending).sum()
    }

    /// Whether a step may exceed the limits of the outbox now. If so, the next exception is allowed after
    /// `pause`. The first call returns false and only starts the pause.
    pub(super) fn may_exceed(&mut self, now: Instant, pause: Duration) -> bool {
        let may_exceed = self.exceeds_at.is_some_and(|at| at <= now);
        if may_exceed || self.exceeds_at.is_none() {
            self.exceeds_at = Some(now + pause);
        }
        may_exceed
    }

    /// The number of pending messages of one sender.
    pub(super) fn pending_of(&self, sender: &ActorAddress) -> u64 {
        self.senders.get(sender).copied().unwrap_or(0)
    }

    /// The number of pending messages from one sender to one receiver.
    pub(super) fn pending_of_pair(&self, name: &PairName) -> u64 {
        self.pairs.get(name).map_or(0, Pair::pending)
    }

    /// See [`Pair::has_counted`].
    pub(super) fn has_counted(&self, name: &PairName, sequence: u64, refusals: u32) -> bool {
        self.pairs.get(name).is_some_and(|pair| pair.has_counted(sequence, refusals))
    }

    /// See [`Pair::first`]. `None` if the pair is not in memory.
    pub(super) fn first_pending(&self, name: &PairName) -> Option<u64> {
        self.pairs.get(name).map(Pair::first)
    }

    pub(super) fn oldest_age(&self, now: Instant) -> Duration {
        let oldest = self.pairs.values().filter_map(Pair::waiting_since).min();
        oldest.map_or(Duration::ZERO, |since| now - since)
    }

    /// The message that has been pending longest, as far as this node knows.
    pub(super) fn oldest(&self) -> Option<WaitingMessage> {
        let waiting = self.pairs.iter().filter_map(|(name, pair)| Some((pair.waiting_since()?, name, pair)));
        let (_, name, pair) = waiting.min_by_key(|(since, ..)| *since)?;
        pair.waiting(name)
    }

    /// The first message of each pair whose last attempt failed.
    pub(super) fn refused_messages(&self) -> impl Iterator<Item = WaitingMessage> + '_ {
        self.pairs.iter().filter_map(|(name, pair)| pair.refused(name))
    }

    pub(super) const fn bodies(&self) -> usize {
        self.budget.bodies()
    }

    /// Handles a change of one pair: sends messages, removes acknowledged ones, requests bodies from disk,
    /// and sets the pair's timer.
    fn update_pair(&mut self, name: &PairName, context: &mut EventContext<'_>) {
        let Some(pair) = self.pairs.get_mut(name) else { return };
        let pending = pair.pending();
        let before = std::mem::replace(&mut pair.counted, pending);
        count(&mut self.senders, &name.sender, before, pending);
        while let Some(Transmission { message, refusals, held_from, is_first_time }) =
            pair.send(context.now, &self.budget.limits)
        {
            *(if is_first_time { &mut context.counters.sent } else { &mut context.counters.resent }) += 1;
            let (shard, log_index) = (self.shard, self.log_index);
            context.out.push(DeliveryEffect::Send { shard, message, refusals, held_from, log_index });
        }
        if let Some(up_to) = pair.prune(context.now, &self.budget.limits) {
            context.counters.prunes += 1;
            context.out.push(DeliveryEffect::Prune { shard: self.shard, pair: name.clone(), up_to });
        }
        if pair.load_ticket.is_none() && pair.needed_rows(&self.budget.limits).is_some() {
            pair.load_ticket = Some(self.next_ticket);
            self.load_queue.insert(self.next_ticket, name.clone());
            self.next_ticket += 1;
        }
        if pair.is_unrouted() {
            self.unrouted.insert(name.clone());
        } else {
            self.unrouted.remove(name);
        }
        self.set_timer(name);
        self.start_loads(context);
    }

    fn set_timer(&mut self, name: &PairName) {
        let pair = self.pairs.get_mut(name).expect("`update_pair` has found the pair");
        let deadline = pair.deadline();
        if pair.timer.map(|(due, _)| due) != deadline {
            if let Some((_, key)) = pair.timer.take() {
                self.timers.cancel(key);
            }
            pair.timer = deadline.map(|due| (due, self.timers.insert(due, name.clone())));
        }
        if pair.is_idle() {
            let (load_ticket, timer) = (pair.load_ticket, pair.timer);
            self.pairs.remove(name);
            self.unrouted.remove(name);
            load_ticket.and_then(|ticket| self.load_queue.remove(&ticket));
            timer.and_then(|(_, key)| self.timers.cancel(key));
        }
    }

    /// Starts reads of message bodies while the budget has room for them.
    fn start_loads(&mut self, context: &mut EventContext<'_>) {
        while let Some(entry) = self.load_queue.first_entry() {
            let pair = self.pairs.get_mut(entry.get()).expect("`load_queue` lists only existing pairs");
            if let Some(mut loading) = pair.needed_rows(&self.budget.limits) {
                let Some(limit) = self.budget.reserve(loading.limit) else { return };
                loading.limit = limit;
                pair.loading = Some(loading);
                context.counters.loads += 1;
                let (name, from_sequence) = (entry.get().clone(), loading.from);
                context.out.push(DeliveryEffect::Load {
                    shard: self.shard,
                    pair: name,
                    from_sequence,
                    limit,
                });
            }
            pair.load_ticket = None;
            entry.remove();
        }
    }
}

/// Updates the total of a sender after the number of pending messages to one receiver has changed.
fn count(senders: &mut BTreeMap<ActorAddress, u64>, sender: &ActorAddress, before: u64, now: u64) {
    if before == now {
        return;
    }
    match senders.get_mut(sender) {
        Some(total) => {
            *total = *total - before + now;
            if *total == 0 {
                senders.remove(sender);
            }
        }
        None => drop(senders.insert(sender.clone(), now)),
    }
}
