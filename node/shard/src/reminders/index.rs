//! One shard's reminders, indexed by name, by due time and by the time of the next retry.
//!
//! | state | next state | cause |
//! |---|---|---|
//! | waiting | firing | the reminder is due |
//! | firing | waiting, or removed | the step of the firing has rescheduled or cancelled the reminder |
//! | firing | backing off | the firing was refused or not answered, or no step has changed the reminder |
//! | backing off | ready | the backoff has ended |
//! | ready | firing | a slot for a retry is free, and the actor has room for a firing |
//! | firing, ready | waiting | the wall clock shows that the reminder is not due yet |

#[cfg(any(test, feature = "worlds"))]
mod audit;
mod order;
mod slots;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant, ShardId, TimerKey, Timers};

use super::clock::WallClock;
use super::counters::ReminderCounters;
use super::due::is_skipped;
use super::limits::ReminderLimits;
use super::reminder::{PendingReminder, RefusedReminder, ReminderEffect, ReminderName};
use super::streak::LastFailure;
use crate::backoff::{BackoffLimits, Refusals, is_poison, pair_hash};
use crate::dead_letter::StoredDeadLetter;
use slots::FiringSlots;

/// The arguments that all events have in common.
pub(super) struct EventContext<'a> {
    pub(super) now: Instant,
    /// The wall clock. Nothing fires before it is known.
    pub(super) clock: Option<WallClock>,
    pub(super) counters: &'a mut ReminderCounters,
    pub(super) out: &'a mut Vec<ReminderEffect>,
}

/// The reminders of one shard.
#[derive(Debug)]
pub(super) struct ReminderIndex {
    shard: ShardId,
    limits: ReminderLimits,
    backoff: BackoffLimits,
    entries: BTreeMap<ReminderName, Entry>,
    /// The entries that are dead letters from outside. They stay in the waiting state, but never fire, so they
    /// are not in `due`.
    letters: BTreeSet<ReminderName>,
    /// The entries that have a failure. Listing them must not take a walk over millions of healthy reminders.
    failed: BTreeSet<ReminderName>,
    /// The size of the messages from outside that wait.
    outside_bytes: usize,
    /// Waiting reminders, by their place: the due time, or a later time that has passed (see [`order`]).
    due: BTreeSet<(u64, ReminderName)>,
    /// Reminders that are ready for a retry, in the order in which they became ready.
    ready: BTreeMap<u64, ReminderName>,
    next_ticket: u64,
    /// The ends of backoffs and the timeouts of firings.
    timers: Timers<ReminderName>,
    slots: FiringSlots,
    /// Reminders that were cancelled since this node became leader, so that their old rows are ignored when they
    /// arrive from disk. `None` after all rows have been read.
    gone: Option<BTreeSet<ReminderName>>,
}

#[derive(Debug)]
struct Entry {
    reminder: Arc<PendingReminder>,
    state: EntryState,
    failures: u32,
    panics: u32,
    /// How often the handler has refused the current firing.
    refusals: Refusals,
    /// The last failure of the current firing.
    failure: Option<Box<LastFailure>>,
}

/// The state of a reminder. It determines which list contains the reminder, in addition to the index by name.
#[derive(Clone, Copy, Debug)]
enum EntryState {
    Waiting { place: u64 },
    Ready { ticket: u64 },
    BackingOff { timer: TimerKey },
    Firing { timer: TimerKey, retry: bool },
}

impl ReminderIndex {
    pub(super) fn new(shard: ShardId, limits: ReminderLimits, backoff: BackoffLimits) -> Self {
        Self {
            shard,
            limits,
            backoff,
            entries: BTreeMap::new(),
            letters: BTreeSet::new(),
            failed: BTreeSet::new(),
            outside_bytes: 0,
            due: BTreeSet::new(),
            ready: BTreeMap::new(),
            next_ticket: 0,
            timers: Timers::new(),
            slots: FiringSlots::default(),
            gone: Some(BTreeSet::new()),
        }
    }

    /// Adds a row that was read from disk.
    pub(super) fn add_row(&mut self, reminder: PendingReminder, now: Instant) {
        let name = reminder.key();
        let is_gone = self.gone.as_ref().is_some_and(|gone| gone.contains(&name));
        if !is_gone && !self.entries.contains_key(&name) {
            self.set(reminder, now);
        }
    }

    /// Forgets the cancelled reminders, because no old row can arrive any longer.
    pub(super) fn all_rows_added(&mut self) {
        self.gone = None;
    }

    pub(super) fn set(&mut self, reminder: PendingReminder, now: Instant) {
        let name = reminder.key();
        if self.entries.get(&name).is_some_and(|entry| *entry.reminder == reminder) {
            return;
        }
        self.remove(&name);
        self.outside_bytes += reminder.waiting_outside_bytes();
        let place = reminder.earliest_unix_ms();
        if reminder.is_dead_letter() {
            self.letters.insert(name.clone());
        } else {
            self.due.insert((place, name.clone()));
        }
        let refusals = reminder.earlier_refusals(now);
        let (reminder, state) = (Arc::new(reminder), EntryState::Waiting { place });
        let entry = Entry { reminder, state, failures: refusals.count, panics: 0, refusals, failure: None };
        self.entries.insert(name, entry);
    }

    pub(super) fn handle_cancelled(&mut self, name: &ReminderName) {
        self.remove(name);
        if let Some(gone) = &mut self.gone {
            gone.insert(name.clone());
        }
    }

    fn remove(&mut self, name: &ReminderName) {
        if self.entries.contains_key(name) {
            self.leave_list(name);
            let removed = self.entries.remove(name);
            self.outside_bytes -= removed.as_ref().map_or(0, |entry| entry.reminder.waiting_outside_bytes());
            self.letters.remove(name);
            self.failed.remove(name);
        }
    }

    /// Handles a firing that succeeded. Usually its step has set or cancelled the reminder by now. If not,
    /// because the actor saw a duplicate or the answer arrived before the commit, the firing is retried.
    pub(super) fn handle_fired(&mut self, name: &ReminderName, due_unix_ms: u64, context: &EventContext<'_>) {
        if self.is_firing(name, due_unix_ms) {
            self.back_off(name, None, context.now);
        }
    }

    /// Lets a reminder wait again, because it is not due yet.
    pub(super) fn handle_not_due(&mut self, name: &ReminderName, due_unix_ms: u64) {
        if self.is_firing(name, due_unix_ms) {
            self.wait(name);
        }
    }

    pub(super) fn handle_refused(
        &mut self,
        name: &ReminderName,
        due_unix_ms: u64,
        failure: Failure,
        context: &mut EventContext<'_>,
    ) {
        context.counters.count_refusal(failure.code);
        if !self.is_firing(name, due_unix_ms) {
            return;
        }
        self.back_off(name, Some(&failure), context.now);
        self.failed.insert(name.clone());
        let entry = self.entry(name);
        let is_overdue = context.clock.is_some_and(|it| entry.reminder.is_overdue(it.unix_ms(context.now)));
        let last = LastFailure::new(&failure, entry.failure.as_deref(), is_overdue, context.now);
        entry.failure = Some(Box::new(last));
        match failure.code {
            FailureCode::Paused => entry.panics = 0,
            FailureCode::ActorError => entry.refusals.add(context.now),
            code if is_poison(code) => {
                entry.panics = entry.panics.saturating_add(1);
                let (attempts, method) = (entry.panics, entry.reminder.row.method.clone());
                let (shard, reminder) = (self.shard, name.clone());
                context.out.push(ReminderEffect::Failing { shard, reminder, method, attempts, failure });
            }
            _ => {}
        }
    }

    fn is_firing(&self, name: &ReminderName, due_unix_ms: u64) -> bool {
        self.entries.get(name).is_some_and(|entry| {
            matches!(entry.state, EntryState::Firing { .. }) && entry.reminder.row.due_unix_ms == due_unix_ms
        })
    }

    /// Fires due reminders as long as the limit on firings in flight allows it.
    pub(super) fn fire_due(&mut self, context: &mut EventContext<'_>) {
        self.expire(context);
        let Some(clock) = context.clock else { return };
        let unix_ms = clock.unix_ms(context.now);
        while self.slots.has_room(&self.limits) {
            let first_due = self.first_due().filter(|(due, _)| *due <= unix_ms).map(|(_, name)| name.clone());
            let may_retry = self.slots.has_room_for_retry(&self.limits);
            let has_room = |name: &&ReminderName| !self.slots.is_busy(&name.actor, &self.limits);
            let again = self.ready.values().take_while(|_| may_retry).find(has_room);
            if let Some(name) = again.cloned() {
                self.fire(&name, true, unix_ms, context);
            } else if let Some(name) = first_due {
                self.fire(&name, false, unix_ms, context);
            } else {
                break;
            }
        }
    }

    /// The first waiting reminder whose actor has room for another firing.
    fn first_due(&self) -> Option<&(u64, ReminderName)> {
        let mut first = self.due.first()?;
        while self.slots.is_busy(&first.1.actor, &self.limits) {
            // The busy actor may have a thousand messages from outside. They are adjacent in `due`, so one
            // lookup skips them all.
            let (due, name) = first;
            let end = ReminderName { actor: name.actor.clone(), name: "\u{1}".into() };
            let next = match *name < end {
                true => Bound::Included((*due, end)),
                false => Bound::Excluded(first.clone()),
            };
            first = self.due.range((next, Bound::Unbounded)).next()?;
        }
        Some(first)
    }

    fn expire(&mut self, context: &mut EventContext<'_>) {
        while let Some((_, name)) = self.timers.pop_due(context.now) {
            if matches!(self.entry(&name).state, EntryState::Firing { .. }) {
                context.counters.unanswered += 1;
                if let Some(failure) = &mut self.entry(&name).failure {
                    failure.end_streak();
                }
                self.back_off(&name, None, context.now);
            } else {
                let ticket = self.next_ticket;
                self.next_ticket += 1;
                self.leave_list(&name);
                self.ready.insert(ticket, name.clone());
                self.entry(&name).state = EntryState::Ready { ticket };
            }
        }
    }

    fn fire(&mut self, name: &ReminderName, retry: bool, unix_ms: u64, context: &mut EventContext<'_>) {
        let due_unix_ms = self.entry(name).reminder.earliest_unix_ms();
        if due_unix_ms > unix_ms {
            // The clock was set back during the backoff, so the reminder is not due yet.
            return self.wait(name);
        }
        self.leave_list(name);
        let timer = self.timers.insert(context.now + self.limits.silence, name.clone());
        self.slots.take(&name.actor, retry);
        let entry = self.entry(name);
        entry.state = EntryState::Firing { timer, retry };
        let (reminder, refusals) = (Arc::clone(&entry.reminder), entry.refusals);
        let streak = entry.failure.as_deref().and_then(LastFailure::streak);
        let skip = is_skipped(&reminder.row, unix_ms);
        context.counters.count_firing(retry, skip);
        let late_by_ms = unix_ms.saturating_sub(reminder.row.due_unix_ms);
        let shard = self.shard;
        context.out.push(ReminderEffect::Fire { shard, reminder, late_by_ms, skip, refusals, streak });
    }

    /// Moves an entry to the list of waiting reminders.
    fn wait(&mut self, name: &ReminderName) {
        self.leave_list(name);
        let entry = self.entry(name);
        let due_unix_ms = entry.reminder.earliest_unix_ms();
        entry.state = EntryState::Waiting { place: due_unix_ms };
        self.due.insert((due_unix_ms, name.clone()));
    }

    fn back_off(&mut self, name: &ReminderName, failure: Option<&Failure>, now: Instant) {
        self.leave_list(name);
        let entry = self.entry(name);
        entry.failures = entry.failures.saturating_add(1);
        let hash = pair_hash(&name.actor, &name.actor).wrapping_add(entry.reminder.row.due_unix_ms);
        let failures = entry.failures;
        let wait = match failure {
            Some(failure) => self.backoff.after(failures, hash, failure),
            None => self.backoff.backoff(failures, hash, 0),
        };
        let until = now + wait;
        let timer = self.timers.insert(until, name.clone());
        self.entry(name).state = EntryState::BackingOff { timer };
    }

    /// Removes the entry from the list that belongs to its state. The caller must then set a new state or
    /// remove the entry.
    fn leave_list(&mut self, name: &ReminderName) {
        let entry = self.entries.get(name).expect("an entry on a list exists");
        match entry.state {
            EntryState::Waiting { place } => {
                self.due.remove(&(place, name.clone()));
            }
            EntryState::Ready { ticket } => {
                self.ready.remove(&ticket);
            }
            EntryState::BackingOff { timer } => {
                self.timers.cancel(timer);
            }
            EntryState::Firing { timer, retry } => {
                self.timers.cancel(timer);
                self.slots.release(&name.actor, retry);
            }
        }
    }

    fn entry(&mut self, name: &ReminderName) -> &mut Entry {
        self.entries.get_mut(name).expect("an entry on a list exists")
    }

    pub(super) fn next_deadline(&self, clock: Option<WallClock>) -> Option<Instant> {
        let first = self.first_due().filter(|_| self.slots.has_room(&self.limits));
        let due = first.zip(clock).map(|((due, _), clock)| clock.instant_of(*due));
        due.into_iter().chain(self.timers.next_due()).min()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Reminders whose current firing has been refused.
    pub(super) fn refused_reminders(&self) -> impl Iterator<Item = RefusedReminder> + '_ {
        self.failed.iter().filter_map(|name| {
            let entry = self.entries.get(name)?;
            let failure = entry.failure.as_deref()?.failure().clone();
            Some(RefusedReminder { reminder: Arc::clone(&entry.reminder), failure })
        })
    }

    /// Whether the shard has this reminder, and it is not a dead letter.
    pub(super) fn is_waiting(&self, name: &ReminderName) -> bool {
        self.entries.get(name).is_some_and(|entry| !entry.reminder.is_dead_letter())
    }

    /// The messages from outside for an actor and their dead letters, in the order of arrival.
    pub(super) fn outside_messages<'a>(
        &'a self,
        actor: &'a ActorAddress,
    ) -> impl Iterator<Item = &'a PendingReminder> {
        let first = ReminderName { actor: actor.clone(), name: "".into() };
        let own = self.entries.range(first..).take_while(move |(name, _)| name.actor == *actor);
        own.map(|(_, entry)| &*entry.reminder).take_while(|reminder| reminder.is_from_outside())
    }

    /// The dead letters from outside.
    pub(super) fn dead_letters(&self) -> impl Iterator<Item = StoredDeadLetter> + '_ {
        self.letters.iter().filter_map(|name| self.entries.get(name)?.reminder.dead_letter())
    }

    /// The dead letters from outside that were made before a time.
    pub(super) fn letters_before(&self, unix_ms: u64) -> impl Iterator<Item = &PendingReminder> {
        let is_old = move |reminder: &&PendingReminder| {
            reminder.dead_letter().is_some_and(|letter| letter.row.time_unix_ms < unix_ms)
        };
        self.letters.iter().filter_map(|name| self.entries.get(name)).map(|it| &*it.reminder).filter(is_old)
    }

    pub(super) fn letters(&self) -> usize {
        self.letters.len()
    }

    /// Whether the shard may get another dead letter from outside, after `uncommitted` others.
    pub(super) fn has_room_for_letter(&self, uncommitted: usize) -> bool {
        self.letters.len() + uncommitted < self.limits.letters_per_shard
    }

    /// Whether the shard has room for another message from outside, if those of its actor have `own_bytes`.
    pub(super) const fn has_room_for_outside(&self, own_bytes: usize) -> bool {
        self.outside_bytes < self.limits.outside_bytes && own_bytes < self.limits.outside_bytes / 4
    }

    pub(super) const fn firing(&self) -> usize {
        self.slots.in_use()
    }
}
