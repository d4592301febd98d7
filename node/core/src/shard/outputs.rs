//! The messages and reminders of committed steps. Every replica stores them, but only the leader sends them.
//!
//! A message or reminder enters this module only after its step is committed, so it cannot be sent earlier.

pub(crate) mod cuts;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant, ShardId};
use gritmesh_shard::{
    ActorKey, Command, Delivery, OutboxLimits, PairName, PendingMessage, PendingReminder, RefusedReminder,
    ReminderEntry, ReminderName, Reminders, ShardStateError, StepCommand, StoredDeadLetter, Unread,
    UnreadPage, WaitingMessage, WallClock,
};

use crate::engine::context::Context;
use crate::engine::effect::Effect;
use crate::engine::recovery::rows_worth;
use crate::watcher::Mark;
use cuts::PlannedCuts;

/// The pending messages and reminders of a shard that is served here.
pub(crate) struct Outputs {
    shard: ShardId,
    delivery: Delivery,
    reminders: Reminders,
    /// The rows that a new leader has not read from the disk yet.
    unread: Option<Unread>,
    limits: OutboxLimits,
    /// The history cuts that are being planned. Each plan must account for the steps that are proposed during
    /// the planning.
    cuts: PlannedCuts,
}

impl Outputs {
    /// Starts to read the pending messages and reminders. The log is applied up to the entry `applied`.
    pub(super) fn recover(shard: ShardId, applied: u64, context: &mut Context<'_>) -> Self {
        let limits = &context.shared.options.limits.shard;
        context.shared.recovery.begin(shard);
        let mut delivery = Delivery::new(shard, limits.delivery, limits.backoff);
        delivery.handle_applied(applied);
        Self {
            shard,
            delivery,
            reminders: Reminders::new(shard, limits.reminders, limits.backoff, context.shared.clock),
            unread: Some(Unread::default()),
            limits: limits.outbox,
            cuts: PlannedCuts::new(context.shared.options.limits.cut),
        }
    }

    /// Returns a failure if the outbox has no room for the messages of a step. `uncommitted` counts the
    /// messages in earlier steps of the actor that are neither committed nor refused yet.
    pub(super) fn refusal(
        &mut self,
        now: Instant,
        command: &Command,
        caused_by: Option<&ActorKey>,
        uncommitted: u64,
    ) -> Option<Failure> {
        if let Command::Purge(purge) = command {
            self.cuts.discard(&purge.actor);
        }
        let Command::Step(step) = command else { return None };
        self.cuts.handle_proposed(step);
        self.delivery.refusal(now, step, caused_by, uncommitted, &self.limits)
    }

    pub(super) const fn cuts(&mut self) -> &mut PlannedCuts {
        &mut self.cuts
    }

    /// See [`Delivery::why_full`].
    pub(crate) fn why_full(&self, sender: &ActorAddress, to: &[&ActorAddress]) -> Option<Failure> {
        self.delivery.why_full(sender, to, &self.limits)
    }

    /// See [`Delivery::released_at`]. `None` until the whole outbox has been read from the disk.
    pub(crate) fn released_at(&self, pair: &PairName) -> Option<u64> {
        self.delivery.released_at(pair).filter(|_| !self.unread.as_ref().is_some_and(Unread::has_pairs))
    }

    /// Whether all messages and reminders of earlier leaders have been read from the disk.
    pub(crate) const fn is_read(&self) -> bool {
        self.unread.is_none()
    }

    /// See [`Delivery::handle_applied`].
    pub(super) const fn handle_applied(&mut self, index: u64) {
        self.delivery.handle_applied(index);
    }

    /// Adds the messages and reminders of a committed step that this node has proposed.
    pub(super) fn handle_committed(
        &mut self,
        step: &StepCommand,
        context: &mut Context<'_>,
    ) -> Result<(), ShardStateError> {
        self.cuts.handle_committed(step);
        for sent in &step.outbox {
            let message = sent.pending(&step.actor, true)?;
            self.look_up_pair(&message.pair(), message.sequence, context)?;
            self.delivery.handle_committed(context.now, message, &mut context.shared.deliveries);
            self.record_deadline(context);
        }
        step.reminders
            .iter()
            .try_for_each(|changed| self.handle_reminder_change(&step.actor, changed, context))
    }

    /// Handles a reminder that was set or removed. Messages from outside are stored like reminders, so this
    /// function also handles a message that was accepted, has run or has become a dead letter.
    pub(super) fn handle_reminder_change(
        &mut self,
        actor: &ActorKey,
        changed: &ReminderEntry,
        context: &mut Context<'_>,
    ) -> Result<(), ShardStateError> {
        let pending = changed.pending(actor)?;
        if let Some(message) = pending.as_ref().filter(|it| it.is_from_outside()) {
            self.look_up_outside(&message.actor, context)?;
        }
        let out = &mut context.shared.reminders;
        match pending {
            Some(reminder) => self.reminders.set(context.now, reminder, out),
            None => {
                let name = ReminderName { actor: actor.address()?, name: changed.name_text()? };
                self.reminders.handle_cancelled(context.now, &name, out);
            }
        }
        self.record_deadline(context);
        Ok(())
    }

    /// Reads the older messages of a pair if they are not read yet. `Delivery` needs them before the new
    /// message, because it sends the messages of a pair in order.
    fn look_up_pair(
        &mut self,
        pair: &PairName,
        sequence: u64,
        context: &mut Context<'_>,
    ) -> Result<(), ShardStateError> {
        let Some(unread) = self.unread.as_ref().filter(|unread| unread.has_pairs()) else { return Ok(()) };
        if self.delivery.contains(pair) {
            return Ok(());
        }
        let backlog = unread.look_up(&*context.shared.options.disk, pair, sequence)?;
        if let Some(backlog) = backlog {
            self.delivery.add_backlog(context.now, [backlog], &mut context.shared.deliveries);
        }
        Ok(())
    }

    /// Reads an actor's older messages from outside if they are not read yet, because they must run before a new one.
    fn look_up_outside(
        &mut self,
        actor: &ActorAddress,
        context: &mut Context<'_>,
    ) -> Result<(), ShardStateError> {
        let (Some(unread), shared) = (&mut self.unread, &mut *context.shared) else { return Ok(()) };
        let rows = unread.look_up_outside(&*shared.options.disk, actor)?;
        self.reminders.add_rows(context.now, rows, &mut shared.reminders);
        Ok(())
    }

    /// Handles messages of a pair that were removed from the outbox, up to the sequence number `up_to`.
    pub(super) fn handle_pruned(&mut self, pair: PairName, up_to: u64, context: &mut Context<'_>) {
        self.delivery.handle_pruned(context.now, &pair, up_to, &mut context.shared.deliveries);
        if let Some(unread) = &mut self.unread {
            unread.handle_pruned(pair, up_to);
        }
        self.record_deadline(context);
    }

    /// Reads some of the pending rows.
    pub(super) fn recover_some(&mut self, context: &mut Context<'_>) -> Result<(), ShardStateError> {
        let (shard, now, shared) = (self.shard, context.now, &mut *context.shared);
        let (Some(unread), Some(tokens)) = (&mut self.unread, shared.tokens(shard)) else {
            self.unread = None;
            shared.recovery.end(shard);
            return Ok(());
        };
        let (limit, limits) = (shared.options.limits.engine.portion, &shared.options.limits.shard.read);
        match unread.read(&*shared.options.disk, tokens, limit, limits)? {
            UnreadPage::Pairs(pairs) => {
                shared.recovery.spend(pairs.len());
                self.delivery.add_backlog(now, pairs, &mut shared.deliveries);
            }
            UnreadPage::Reminders { rows, are_last, follows_prefix } => {
                if follows_prefix {
                    context.out.push(Effect::Reach(shard, Mark::ReadsPastPrefix));
                }
                shared.recovery.spend(rows.iter().map(|it| rows_worth(it.row.arguments.len())).sum());
                if !rows.is_empty() {
                    shared.recovery.read_reminders(shard);
                }
                self.reminders.add_rows(now, rows, &mut shared.reminders);
                if are_last {
                    self.reminders.all_rows_added();
                    self.unread = None;
                    shared.recovery.end(shard);
                }
            }
        }
        self.record_deadline(context);
        Ok(())
    }

    /// Passes to `Delivery` the messages that it requested from the disk.
    pub(crate) fn handle_loaded(
        &mut self,
        pair: &PairName,
        rows: Vec<PendingMessage>,
        context: &mut Context<'_>,
    ) {
        self.delivery.handle_loaded(context.now, pair, rows, &mut context.shared.deliveries);
        self.record_deadline(context);
    }

    pub(crate) fn handle_delivered(
        &mut self,
        message: &PendingMessage,
        refusals: u32,
        result: Result<(), Failure>,
        context: &mut Context<'_>,
    ) {
        let (now, pair, out) = (context.now, message.pair(), &mut context.shared.deliveries);
        context.shared.recovery.handle_answer(&pair, message.sequence, &result);
        match result {
            Ok(()) => self.delivery.handle_acknowledged(now, &pair, message.sequence, out),
            // The handler ran once for all copies of an attempt, so a late answer to a copy must not use up a retry.
            Err(Failure { code: FailureCode::ActorError, .. })
                if self.delivery.has_counted(&pair, message.sequence, refusals) => {}
            Err(failure) => self.delivery.handle_refused(now, &pair, message.sequence, failure, out),
        }
        self.record_deadline(context);
    }

    pub(crate) fn handle_fired(
        &mut self,
        reminder: &PendingReminder,
        result: Result<(), Failure>,
        context: &mut Context<'_>,
    ) {
        let (now, name, due) = (context.now, reminder.key(), reminder.row.due_unix_ms);
        let out = &mut context.shared.reminders;
        match result {
            Ok(()) => self.reminders.handle_fired(now, &name, due, out),
            Err(failure) => self.reminders.handle_refused(now, &name, due, failure, out),
        }
        self.record_deadline(context);
    }

    /// Handles a reminder that did not fire, because it is not due yet.
    pub(crate) fn handle_not_due(&mut self, reminder: &PendingReminder, context: &mut Context<'_>) {
        let out = &mut context.shared.reminders;
        self.reminders.handle_not_due(context.now, &reminder.key(), reminder.row.due_unix_ms, out);
        self.record_deadline(context);
    }

    pub(crate) fn handle_time(&mut self, clock: WallClock, context: &mut Context<'_>) {
        self.reminders.handle_time(context.now, clock, &mut context.shared.reminders);
        self.record_deadline(context);
    }

    /// Handles a change of leaders or connections: retries the messages that had no route. `unrouted` counts these
    /// messages over all shards of the node, so that the retries can be spread over time.
    pub(crate) fn handle_routes(&mut self, unrouted: &mut usize, context: &mut Context<'_>) {
        self.delivery.handle_routes(context.now, unrouted, &mut context.shared.deliveries);
        self.record_deadline(context);
    }

    pub(crate) fn handle_tick(&mut self, context: &mut Context<'_>) {
        self.delivery.handle_tick(context.now, &mut context.shared.deliveries);
        self.reminders.handle_tick(context.now, &mut context.shared.reminders);
        self.record_deadline(context);
    }

    /// Reports the next deadline to the engine. Must be called after every change of the messages or reminders, because
    /// the engine does not poll all shards for their deadlines after every batch.
    fn record_deadline(&self, context: &mut Context<'_>) {
        context.shared.agenda.set_output_deadline(self.shard, self.next_deadline());
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.delivery.next_deadline().into_iter().chain(self.reminders.next_deadline()).min()
    }

    /// The number of unacknowledged messages.
    pub(crate) fn pending(&self) -> u64 {
        self.delivery.pending()
    }

    #[cfg(test)]
    pub(crate) fn reminders_pending(&self) -> usize {
        self.reminders.pending()
    }

    /// Messages and reminders whose last attempt failed: their actor was unreachable, or refused or could not run
    /// them.
    pub(crate) fn refused(
        &self,
    ) -> (impl Iterator<Item = WaitingMessage> + '_, impl Iterator<Item = RefusedReminder> + '_) {
        (self.delivery.refused_messages(), self.reminders.refused_reminders())
    }

    /// The messages from outside that wait for an actor.
    pub(crate) fn waiting_from_outside<'a>(
        &'a self,
        actor: &'a ActorAddress,
    ) -> impl Iterator<Item = &'a PendingReminder> {
        self.reminders.waiting_from_outside(actor)
    }

    /// Whether a message from outside still waits for its actor.
    pub(super) fn is_waiting(&self, message: &PendingReminder) -> bool {
        self.reminders.is_waiting(message)
    }

    /// See [`Reminders::refuses_outside`].
    pub(crate) fn refuses_outside(&self, actor: &ActorAddress) -> bool {
        self.reminders.refuses_outside(actor)
    }

    /// See [`Reminders::has_room_for_outside`].
    pub(crate) fn has_room_for_outside(&self, actor: &ActorAddress) -> bool {
        self.reminders.has_room_for_outside(actor)
    }

    /// See [`Reminders::has_room_for_letter_after`].
    pub(super) fn has_room_for_letter_after(&self, actor: &ActorAddress, own: usize, all: usize) -> bool {
        self.reminders.has_room_for_letter_after(actor, own, all)
    }

    /// The dead letters of messages from outside. They are kept in memory, unlike all other dead letters.
    pub(crate) fn letters_from_outside(&self) -> impl Iterator<Item = StoredDeadLetter> + '_ {
        self.reminders.dead_letters()
    }

    /// See [`Reminders::expired_letters`].
    pub(super) fn expired_letters_from_outside(&self, before_unix_ms: u64) -> impl Iterator<Item = Command> {
        self.reminders.expired_letters(before_unix_ms)
    }

    /// The number of dead letters from outside.
    pub(crate) fn count_letters_from_outside(&self) -> usize {
        self.reminders.letters()
    }

    /// The message that has waited longest for its receiver.
    pub(super) fn oldest(&self) -> Option<WaitingMessage> {
        self.delivery.oldest()
    }
}
