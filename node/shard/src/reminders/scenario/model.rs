//! What a leader has learned about each reminder, and when the reminder may and must therefore fire.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{Failure, FailureCode, Instant};
use gritmesh_testkit::Audit;

use crate::FailureStreak;
use crate::backoff::Refusals;
use crate::limits::ShardLimits;
use crate::reminders::{
    PendingReminder, ReminderCounters, ReminderEffect, ReminderName, Reminders, WallClock,
};
use crate::worlds::violation::{Checked, demand, same};

/// A message is overdue after this time.
pub(super) const WEEK_MS: u64 = 7 * 24 * 60 * 60 * 1_000;

pub(super) struct Model {
    pub(super) limits: ShardLimits,
    known: BTreeMap<ReminderName, Known>,
    /// The report of a panic that the machine owes, with the number of such panics.
    report: Option<(ReminderName, u32)>,
    /// Here, `fired` includes the retries.
    counters: ReminderCounters,
}

#[derive(Debug)]
struct Known {
    reminder: PendingReminder,
    phase: Phase,
    failures: u32,
    refusals: u32,
    first_refusal: Option<Instant>,
    panics: u32,
    /// The failures, with their times, since the last attempt that got no answer or was not overdue.
    answers: Vec<(FailureCode, Instant)>,
    /// Whether the clock was set back before the due time after an attempt. The next attempt may then be no retry.
    was_early: bool,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Waiting,
    Firing { until: Instant },
    BackingOff { earliest: Instant, latest: Instant },
}

impl Model {
    pub(super) fn new(limits: ShardLimits) -> Self {
        Self { limits, known: BTreeMap::new(), report: None, counters: ReminderCounters::default() }
    }

    /// Records the present row of a reminder.
    pub(super) fn handle_row(&mut self, name: &ReminderName, row: Option<&PendingReminder>) {
        if self.known.get(name).map(|known| &known.reminder) != row {
            self.known.remove(name);
            let new = |reminder| Known {
                reminder,
                phase: Phase::Waiting,
                failures: 0,
                refusals: 0,
                first_refusal: None,
                panics: 0,
                answers: Vec::new(),
                was_early: false,
            };
            self.known.extend(row.map(|row| (name.clone(), new(row.clone()))));
        }
    }

    pub(super) fn handle_answer(
        &mut self,
        (now, clock): (Instant, Option<WallClock>),
        name: &ReminderName,
        due: u64,
        failure: Option<&Failure>,
    ) {
        match failure.map(|failure| failure.code) {
            Some(FailureCode::Paused) => self.counters.paused += 1,
            Some(code) => *self.counters.refused.entry(code).or_default() += 1,
            None => {}
        }
        let is_awaited = |known: &&mut Known| known.is_firing() && known.reminder.row.due_unix_ms == due;
        let Some(known) = self.known.get_mut(name).filter(is_awaited) else { return };
        known.back_off(now, failure, &self.limits);
        match failure {
            Some(failure) if clock.is_some_and(|clock| clock.unix_ms(now) > due + WEEK_MS) => {
                known.answers.push((failure.code, now));
            }
            Some(_) => known.answers.clear(),
            None => {}
        }
        match failure.map(|failure| failure.code) {
            Some(FailureCode::Paused) => known.panics = 0,
            Some(FailureCode::ActorError) => {
                known.refusals += 1;
                known.first_refusal = known.first_refusal.or(Some(now));
            }
            Some(FailureCode::Panicked) => {
                known.panics += 1;
                self.report = Some((name.clone(), known.panics));
            }
            _ => {}
        }
    }

    /// Checks the effects of an event, and the machine's state after it.
    pub(super) fn check(
        &mut self,
        (now, unix_ms): (Instant, u64),
        machine: &Reminders,
        effects: &[ReminderEffect],
    ) -> Checked {
        for known in self.known.values_mut() {
            if matches!(known.phase, Phase::Firing { until } if until <= now) {
                known.back_off(now, None, &self.limits);
                known.answers.clear();
                self.counters.unanswered += 1;
            }
            // The machine's clock lags by less than a millisecond.
            known.was_early |= known.failures > 0 && known.reminder.earliest_unix_ms() >= unix_ms;
        }
        let mut report = None;
        for effect in effects {
            match effect {
                ReminderEffect::Fire { reminder, refusals, skip, streak, .. } => {
                    self.counters.fired += 1;
                    self.counters.skipped += u64::from(*skip);
                    self.fire(now, reminder, *refusals)?;
                    same("the streak of a firing", *streak, self.known[&reminder.key()].streak())?;
                }
                ReminderEffect::Failing { reminder, attempts, method, .. } => {
                    same(
                        "the method that panics",
                        Some(method),
                        self.known.get(reminder).map(|it| &it.reminder.row.method),
                    )?;
                    report = Some((reminder.clone(), *attempts))
                }
            }
        }
        same("the reported panic", report, self.report.take())?;
        let letters = self.count(|known| known.reminder.is_dead_letter());
        let found = (machine.pending(), machine.firing(), machine.letters());
        same(
            "the reminders, firings and letters",
            found,
            (self.known.len(), self.count(Known::is_firing), letters),
        )?;
        machine.index.audit()?;
        let mut counters = machine.counters().clone();
        counters.fired += std::mem::take(&mut counters.retried);
        same("the counters", &counters, &self.counters)?;
        if !effects.is_empty() {
            self.check_refused(machine)?;
        }
        self.check_deadline((now, unix_ms), machine.next_deadline())
    }

    /// Checks that operators see each reminder that its handler keeps refusing, and none that has never failed.
    fn check_refused(&self, machine: &Reminders) -> Checked {
        let listed: Vec<ReminderName> = machine.refused_reminders().map(|it| it.reminder.key()).collect();
        self.known.iter().try_for_each(|(name, known)| {
            let is_right = if listed.contains(name) { known.failures > 0 } else { known.refusals == 0 };
            demand(is_right, || format!("{known:?} is wrong in the list of refused reminders"))
        })
    }

    fn fire(&mut self, now: Instant, reminder: &PendingReminder, refusals: Refusals) -> Checked {
        let (limits, of_actor) = (self.limits.reminders, self.firings_of(reminder));
        let retries = self.count(|known| known.is_firing() && known.failures > 0 && !known.was_early);
        let has_room =
            self.count(Known::is_firing) < limits.firings_per_shard && of_actor < limits.firings_per_actor;
        let known = self.known.get_mut(&reminder.key()).ok_or("an unknown reminder fires")?;
        let may_fire = match known.phase {
            Phase::Waiting => !reminder.is_dead_letter(),
            Phase::Firing { .. } => false,
            Phase::BackingOff { earliest, .. } => {
                earliest <= now && (known.was_early || retries < limits.retries_per_shard)
            }
        };
        demand(has_room && may_fire, || format!("a firing ignores a limit or a backoff: {known:?}"))?;
        known.phase = Phase::Firing { until: now + limits.silence };
        same(
            "the refusals of a firing",
            (refusals.count, refusals.since),
            (known.refusals, known.first_refusal),
        )
    }

    /// Checks that the machine has done all due work, and wakes up in time for the rest.
    fn check_deadline(&self, (now, unix_ms): (Instant, u64), deadline: Option<Instant>) -> Checked {
        demand(deadline.is_none_or(|due| now < due), || "work that is due is left".into())?;
        let limits = &self.limits.reminders;
        let has_room = self.count(Known::is_firing) < limits.firings_per_shard;
        let may_retry =
            self.count(|known| known.is_firing() && known.failures > 0) < limits.retries_per_shard;
        for known in self.known.values().filter(|known| !known.reminder.is_dead_letter()) {
            let due =
                now + Duration::from_millis((known.reminder.earliest_unix_ms() + 2).saturating_sub(unix_ms));
            let may_start = || self.firings_of(&known.reminder) < limits.firings_per_actor;
            let latest = match known.phase {
                Phase::Firing { until } => until,
                Phase::Waiting if has_room && may_start() => due,
                Phase::BackingOff { latest, .. } if has_room && may_retry && may_start() => latest.max(due),
                Phase::Waiting | Phase::BackingOff { .. } => continue,
            };
            demand(deadline.is_some_and(|deadline| deadline <= latest), || {
                format!("{known:?} will be late")
            })?;
        }
        Ok(())
    }

    fn firings_of(&self, reminder: &PendingReminder) -> usize {
        self.count(|known| known.is_firing() && known.reminder.actor == reminder.actor)
    }

    fn count(&self, which: impl Fn(&Known) -> bool) -> usize {
        self.known.values().filter(|known| which(known)).count()
    }
}

impl Known {
    const fn is_firing(&self) -> bool {
        matches!(self.phase, Phase::Firing { .. })
    }

    fn streak(&self) -> Option<FailureStreak> {
        let (code, since) = *self.answers.chunk_by(|one, next| one.0 == next.0).next_back()?.first()?;
        Some(FailureStreak { code, since })
    }

    fn back_off(&mut self, now: Instant, failure: Option<&Failure>, limits: &ShardLimits) {
        let asked = Duration::from_millis(failure.map_or(0, |failure| failure.retry_after_ms.into()));
        let wait = match failure {
            Some(failure) if failure.code == FailureCode::ActorError && !asked.is_zero() => asked,
            _ => (limits.backoff.min * (1 << self.failures.min(20))).max(asked).min(limits.backoff.max),
        };
        self.failures += 1;
        self.phase = Phase::BackingOff { earliest: now + wait, latest: now + wait + wait / 8 };
    }
}
