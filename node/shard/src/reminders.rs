//! Reminders call an actor at the times that it has set. A missed reminder fires late rather than never.
//!
//! **Problem.** A reminder is a promise about the wall clock, made by a step. Before it is due, nodes may be
//! killed, shards may change leaders, and clocks may be set forward and back. After an outage, all missed
//! reminders are due at once. Still each reminder must run once for each of its times, as its policy requires, and
//! never early.
//!
//! **Design.** A reminder is a row that the actor's own step writes, so it is as durable as the step. A new
//! leader reads the rows of its shard into this index in pages. Nothing else in the index must survive a
//! crash. To fire a reminder, the leader calls the actor. The call's *origin* names the reminder, its time
//! and the step that set it. The step that results from the call removes the row or moves it to [`next_due`],
//! and its commit updates the index. A crash in between leaves the row unchanged, so the same firing is
//! repeated. The actor compares the origin with the row, and either runs the handler or detects a duplicate.
//!
//! ```text
//!  rows ──► add_rows ┌───────────┐ Fire (late by, skip) ──► call ──► actor: is the row unchanged?
//!      set, cancelled│  due      │                                     │ step: row := next_due(..)
//!   ┌───────────────►│  index    │◄── fired, refused ◄─────────────────┤
//!   │    wall_clock ►└───────────┘                                     │
//!   └──────────────────────────── applied ◄────────────────────────────┘
//! ```
//!
//! * The driver reports the wall clock each second and after each jump. Between two reports, the machine advances
//!   this time with the monotonic clock, so a reminder fires in its exact millisecond. The two clocks may drift, so
//!   the driver checks the wall clock again before the call, and an early reminder waits again. If the clock is set
//!   back, reminders that are not in flight wait longer. Nothing fires before the first report.
//! * Policies decide about missed times ([`MisfirePolicy`](gritmesh_actor::MisfirePolicy)). `CatchUp` fires
//!   for each of them in order, because the row moves one period at a time. `Once` fires once for all missed
//!   times. `Skip` runs the handler unless the reminder is late by more than both its period and one minute
//!   ([`is_skipped`]). A skipped firing still makes a step that moves the row.
//! * Refused firings are retried with backoff indefinitely. Each shard has [a limited number of
//!   firings](ReminderLimits::firings_per_shard) in flight, and at most half of them are retries. So the backlog of
//!   an outage does not cause a burst.
//! * A firing keeps its slot while it waits in a mailbox. An actor gets [a share of the
//!   slots](ReminderLimits::firings_per_actor), so it takes several busy actors to hold them all.
//! * If all slots are in use, the earliest reminder fires next. But a reminder that a step sets for a past time
//!   counts as at most two seconds late, so one that catches up does not starve the others.
//! * A firing that was answered but did not change the row is retried like a refused one, because a firing is
//!   complete only when the row has changed.
//!
//! **Deliberately absent.** A limit of the number of reminders: the step that sets one enforces it for each
//! actor. The call itself, the row's encoding and the step. Any order between reminders of one actor that are
//! due at the same time.

mod clock;
mod counters;
mod due;
mod index;
mod limits;
pub(crate) mod reminder;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod scenario;
mod streak;
#[cfg(test)]
mod tests;

use gritmesh_runtime::{ActorAddress, Failure, Instant, ShardId};

use crate::backoff::BackoffLimits;
use crate::command::Command;
use crate::dead_letter::StoredDeadLetter;
use crate::outside::OUTSIDE_LETTERS_MAX;
pub use clock::WallClock;
pub use counters::ReminderCounters;
pub use due::{SKIP_AFTER_MS, is_skipped, next_due};
use index::{EventContext, ReminderIndex};
pub use limits::ReminderLimits;
pub use reminder::{PendingReminder, RefusedReminder, ReminderEffect, ReminderName};
pub use streak::FailureStreak;

/// The index of one shard's reminders by due time, while this node leads the shard.
#[derive(Debug)]
pub struct Reminders {
    index: ReminderIndex,
    clock: Option<WallClock>,
    counters: ReminderCounters,
}

impl Reminders {
    /// Creates the index for a shard that this node now leads. The caller then adds the rows with
    /// [`Self::add_rows`]. `clock` is the last value that was reported to [`Self::handle_time`].
    pub fn new(
        shard: ShardId,
        limits: ReminderLimits,
        backoff: BackoffLimits,
        clock: Option<WallClock>,
    ) -> Self {
        Self {
            index: ReminderIndex::new(shard, limits, backoff),
            clock,
            counters: ReminderCounters::default(),
        }
    }

    /// Adds rows from disk. Reminders that were set or cancelled since this node became leader are skipped: their
    /// state in memory is newer.
    pub fn add_rows(
        &mut self,
        now: Instant,
        rows: impl IntoIterator<Item = PendingReminder>,
        out: &mut Vec<ReminderEffect>,
    ) {
        self.update(now, out, |index, _| rows.into_iter().for_each(|row| index.add_row(row, now)));
    }

    /// Reports that all rows that existed when this node became leader have been added.
    pub fn all_rows_added(&mut self) {
        self.index.all_rows_added();
    }

    /// Reports that an applied step has set or rescheduled this reminder.
    pub fn set(&mut self, now: Instant, row: PendingReminder, out: &mut Vec<ReminderEffect>) {
        self.update(now, out, |index, context| {
            let name = row.key();
            index.set(row, now);
            if let Some(clock) = context.clock {
                index.limit_head_start(&name, clock.unix_ms(now));
            }
        });
    }

    /// Reports that an applied step has removed this reminder: it was cancelled, or has fired for the last time.
    pub fn handle_cancelled(&mut self, now: Instant, name: &ReminderName, out: &mut Vec<ReminderEffect>) {
        self.update(now, out, |index, _| index.handle_cancelled(name));
    }

    /// Reports the wall clock. The caller does this each second, and at once after a jump.
    pub fn handle_time(&mut self, now: Instant, clock: WallClock, out: &mut Vec<ReminderEffect>) {
        if let Some(old) = self.clock {
            self.index.handle_clock_change(old.unix_ms(now), clock.unix_ms(now));
        }
        self.clock = Some(clock);
        self.handle_tick(now, out);
    }

    /// Reports that the call ended and its step is committed, or that the actor detected a duplicate.
    pub fn handle_fired(
        &mut self,
        now: Instant,
        name: &ReminderName,
        due_unix_ms: u64,
        out: &mut Vec<ReminderEffect>,
    ) {
        self.update(now, out, |index, context| index.handle_fired(name, due_unix_ms, context));
    }

    /// Reports that the call did not run, or that its outcome is unknown.
    pub fn handle_refused(
        &mut self,
        now: Instant,
        name: &ReminderName,
        due_unix_ms: u64,
        failure: Failure,
        out: &mut Vec<ReminderEffect>,
    ) {
        self.update(now, out, |index, context| index.handle_refused(name, due_unix_ms, failure, context));
    }

    /// Reports that the call was not made, because the wall clock shows that the reminder is not due yet. The
    /// caller first reports the clock's time by [`Self::handle_time`].
    pub fn handle_not_due(
        &mut self,
        now: Instant,
        name: &ReminderName,
        due_unix_ms: u64,
        out: &mut Vec<ReminderEffect>,
    ) {
        self.update(now, out, |index, _| index.handle_not_due(name, due_unix_ms));
    }

    /// Fires the reminders that are due.
    pub fn handle_tick(&mut self, now: Instant, out: &mut Vec<ReminderEffect>) {
        self.update(now, out, |_, _| {});
    }

    /// The time at which the next `handle_tick` has work to do.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.index.next_deadline(self.clock)
    }

    /// Totals since this node became the leader.
    pub const fn counters(&self) -> &ReminderCounters {
        &self.counters
    }

    /// Reminders whose current firing has been refused.
    pub fn refused_reminders(&self) -> impl Iterator<Item = RefusedReminder> + '_ {
        self.index.refused_reminders()
    }

    /// The messages from outside that wait for an actor, in the order of arrival.
    pub fn waiting_from_outside<'a>(
        &'a self,
        actor: &'a ActorAddress,
    ) -> impl Iterator<Item = &'a PendingReminder> {
        self.index.outside_messages(actor).filter(|message| !message.is_dead_letter())
    }

    /// Whether a message from outside still waits for its actor.
    pub fn is_waiting(&self, message: &PendingReminder) -> bool {
        message.is_from_outside() && self.index.is_waiting(&message.key())
    }

    /// Whether new messages from outside to this actor are refused. They are if the actor has at least one dead
    /// letter from outside, and the actor or its shard has reached the limit of such letters. So the letters of
    /// other actors alone never block an actor's messages.
    pub fn refuses_outside(&self, actor: &ActorAddress) -> bool {
        let has_letters = self.index.outside_messages(actor).any(PendingReminder::is_dead_letter);
        has_letters && !self.has_room_for_letter(actor)
    }

    /// Whether the waiting messages from outside, of the actor and of the whole shard, are small enough for another one.
    pub fn has_room_for_outside(&self, actor: &ActorAddress) -> bool {
        let own_bytes = self.index.outside_messages(actor).map(PendingReminder::waiting_outside_bytes).sum();
        self.index.has_room_for_outside(own_bytes)
    }

    /// Whether the actor may get another dead letter from outside. There is one limit for each actor, and one
    /// for the whole shard.
    pub fn has_room_for_letter(&self, actor: &ActorAddress) -> bool {
        self.has_room_for_letter_after(actor, 0, 0)
    }

    /// Like [`Self::has_room_for_letter`], but also counts letters that are not committed yet: `own` of the actor, and
    /// `all` of the whole shard.
    pub fn has_room_for_letter_after(&self, actor: &ActorAddress, own: usize, all: usize) -> bool {
        let letters = self.index.outside_messages(actor).filter(|message| message.is_dead_letter());
        self.index.has_room_for_letter(all)
            && letters.take(OUTSIDE_LETTERS_MAX).count() + own < OUTSIDE_LETTERS_MAX
    }

    /// The dead letters from outside.
    pub fn dead_letters(&self) -> impl Iterator<Item = StoredDeadLetter> + '_ {
        self.index.dead_letters()
    }

    /// The commands that delete the dead letters from outside that were made before `before_unix_ms`.
    pub fn expired_letters(&self, before_unix_ms: u64) -> impl Iterator<Item = Command> {
        self.index.letters_before(before_unix_ms).filter_map(PendingReminder::removal_of_outside_message)
    }

    /// The number of dead letters from outside.
    pub fn letters(&self) -> usize {
        self.index.letters()
    }

    /// The number of reminders that are set, including messages from outside and their dead letters.
    pub fn pending(&self) -> usize {
        self.index.len()
    }

    /// The number of firings in flight.
    pub const fn firing(&self) -> usize {
        self.index.firing()
    }

    fn update(
        &mut self,
        now: Instant,
        out: &mut Vec<ReminderEffect>,
        event: impl FnOnce(&mut ReminderIndex, &mut EventContext<'_>),
    ) {
        let mut context = EventContext { now, clock: self.clock, counters: &mut self.counters, out };
        event(&mut self.index, &mut context);
        self.index.fire_due(&mut context);
    }
}
