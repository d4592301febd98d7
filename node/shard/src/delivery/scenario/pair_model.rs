//! What a leader has learned about one pair, and what it may therefore do. The model knows no timers and no bodies, so
//! it gives bounds where the exact reaction depends on them.

use std::ops::Range;
use std::time::Duration;

use gritmesh_runtime::{Failure, FailureCode, Instant};

use super::receivers::{HANDLER_FAILURES, ROUTE_FAILURES};
use crate::delivery::DeliveryEffect;
use crate::limits::ShardLimits;
use crate::worlds::violation::{Checked, demand, same};

#[derive(Debug)]
pub(super) struct PairModel {
    pub(super) pending: Range<u64>,
    /// The rows before this one are known to be removed.
    rows_from: u64,
    /// The first row that the running read was asked for.
    pub(super) loading: Option<u64>,
    attempts: Attempts,
}

/// The attempts since the last acknowledgement.
#[derive(Debug, Default)]
struct Attempts {
    /// Until when the first message is certainly in flight. Until then, its failure must count.
    in_flight_until: Option<Instant>,
    /// Until when the failure of the first message must still count, although an out-of-order refusal has overtaken it.
    overtaken_until: Option<Instant>,
    /// Until when the pair must do nothing, and whether new routes end this wait.
    quiet_until: Option<(Instant, bool)>,
    is_probing: bool,
    /// Whether the first message has failed, and was not sent again since.
    is_owed: bool,
    /// The failures that certainly lengthen the backoff.
    failures: u32,
    /// The least and the greatest number of refusals by the handler that the leader may have counted.
    refusals: (u32, u32),
    /// The time of the first refusal that the leader may have counted, and of the first that it must have counted.
    refused_at: (Option<Instant>, Option<Instant>),
    /// The last reported number of panics, and whether a pause may have reset it.
    panics: (u32, bool),
}

impl PairModel {
    pub(super) fn new(pending: Range<u64>) -> Self {
        Self { rows_from: pending.start, pending, loading: None, attempts: Attempts::default() }
    }

    pub(super) fn count(&self) -> u64 {
        self.pending.end - self.pending.start
    }

    /// Whether messages, their rows or a read are left.
    pub(super) const fn has_work(&self) -> bool {
        self.rows_from < self.pending.end || self.loading.is_some()
    }

    /// Whether the leader must send this message as soon as it has read its row.
    pub(super) const fn owes(&self, sequence: u64) -> bool {
        self.attempts.is_owed && sequence == self.pending.start
    }

    pub(super) fn handle_acknowledged(&mut self, sequence: u64) {
        if sequence >= self.pending.start && !self.pending.is_empty() {
            self.pending.start = self.pending.end.min(sequence + 1);
            self.attempts = Attempts::default();
        }
    }

    pub(super) fn handle_pruned(&mut self, up_to: u64) {
        self.handle_acknowledged(up_to);
        self.rows_from = self.rows_from.max(self.pending.end.min(up_to + 1));
    }

    pub(super) fn handle_routes(&mut self) {
        self.attempts.quiet_until.take_if(|(_, needs_route)| *needs_route);
    }

    /// Checks the end of a read. `found` is its first row. `is_missing` says that the leader has counted a missing row.
    pub(super) fn handle_loaded(
        &mut self,
        now: Instant,
        (found, is_missing): (Option<u64>, bool),
        limits: &ShardLimits,
    ) -> Checked {
        let from = self.loading.take().ok_or("no read is running")?;
        let may_miss = found != Some(from) && self.pending.contains(&from);
        let must_miss = may_miss && from == self.pending.start;
        demand(if is_missing { may_miss } else { !must_miss }, || {
            format!(
                "a read from row {from} has found {found:?}; whether that counts as missing: {is_missing}"
            )
        })?;
        if is_missing {
            (self.attempts.in_flight_until, self.attempts.overtaken_until) = (None, None);
            self.attempts.quiet_until = Some((now + limits.backoff.min, false));
        }
        Ok(())
    }

    /// Checks the reaction to a failure. `reported` is the number of panics in the leader's report, if it has made one.
    /// Returns the time by which the leader must try again, if that is certain.
    pub(super) fn handle_failure(
        &mut self,
        now: Instant,
        (sequence, failure): (u64, &Failure),
        reported: Option<u32>,
        limits: &ShardLimits,
    ) -> Checked<Option<Instant>> {
        let (attempts, is_first) = (&mut self.attempts, sequence == self.pending.start);
        let overtaken_until = attempts.overtaken_until.take();
        let counts_until = attempts.in_flight_until.take().or(overtaken_until);
        if failure.code == FailureCode::OutOfOrder {
            let wait = limits.delivery.early_min.min(limits.delivery.early_max);
            attempts.overtaken_until = counts_until.map(|until| until.min(now + wait));
        }
        let counts = counts_until.is_some_and(|until| now < until) && is_first;
        let is_panic = is_first && HANDLER_FAILURES.contains(&failure.code);
        let (panics, may_be_reset) = attempts.panics;
        let is_right = |count| is_panic && (count == panics + 1 || (may_be_reset && count == 1));
        demand(reported.map_or(!(is_panic && counts), is_right), || {
            format!("{failure} of message {sequence} is reported as panic {reported:?}, after {attempts:?}")
        })?;
        match failure.code {
            FailureCode::Paused => attempts.panics = (if counts { 0 } else { panics }, true),
            FailureCode::ActorError if is_first => {
                attempts.refusals = (attempts.refusals.0 + u32::from(counts), attempts.refusals.1 + 1);
                let (possible, certain) = attempts.refused_at;
                attempts.refused_at = (possible.or(Some(now)), certain.or_else(|| counts.then_some(now)));
            }
            _ => attempts.panics = reported.map_or(attempts.panics, |count| (count, false)),
        }
        if !counts || failure.code == FailureCode::OutOfOrder {
            return Ok(None);
        }
        let needs_route = failure.code == FailureCode::Unknown || ROUTE_FAILURES.contains(&failure.code);
        let (backoff, asked) = (&limits.backoff, Duration::from_millis(failure.retry_after_ms.into()));
        let (least, most) = match failure.code {
            _ if needs_route => (backoff.min.min(backoff.route_max), backoff.route_max),
            FailureCode::ActorError if !asked.is_zero() => (asked, asked),
            _ => ((backoff.min * (1 << attempts.failures.min(20))).max(asked).min(backoff.max), backoff.max),
        };
        attempts.failures += u32::from(!needs_route);
        (attempts.is_probing, attempts.is_owed) = (true, true);
        attempts.quiet_until = Some((now + least, needs_route));
        Ok(Some(now + most + most / 8))
    }

    /// Checks an effect that concerns this pair.
    pub(super) fn check(&mut self, now: Instant, effect: &DeliveryEffect, limits: &ShardLimits) -> Checked {
        let (first, limits) = (self.pending.start, &limits.delivery);
        let may_act = self.attempts.quiet_until.is_none_or(|(until, _)| until <= now);
        match effect {
            DeliveryEffect::Send { message, refusals, held_from, .. } => {
                let (attempts, sequence) = (&mut self.attempts, message.sequence);
                let window = if attempts.is_probing { 1 } else { limits.window as u64 };
                let is_repeated =
                    sequence == first && attempts.in_flight_until.is_some_and(|until| now < until);
                demand(may_act && !is_repeated, || "the message is sent too early".into())?;
                demand(self.pending.contains(&sequence) && sequence < first + window, || {
                    "the message is outside the window".into()
                })?;
                same("the first message that is held", *held_from, first)?;
                let (least, most) = if sequence == first { attempts.refusals } else { (0, 0) };
                demand((least..=most).contains(&refusals.count), || "the refusals are miscounted".into())?;
                let (possible, certain) = attempts.refused_at;
                let age =
                    |since: Option<Instant>| since.filter(|_| sequence == first).map(|since| now - since);
                let ages = age(certain).unwrap_or_default()..=age(possible).unwrap_or_default();
                demand(ages.contains(&refusals.age(now)), || "the age of the refusals is wrong".into())?;
                if sequence == first {
                    attempts.is_owed = false;
                    attempts.in_flight_until = Some(now + limits.resend_min.min(limits.resend_max));
                }
                Ok(())
            }
            DeliveryEffect::Prune { up_to, .. } => same("the last row to remove", *up_to, first - 1),
            DeliveryEffect::Load { from_sequence, limit, .. } => {
                let end = from_sequence + *limit as u64;
                let is_needed = self.pending.contains(from_sequence) && *limit > 0;
                let fits = end <= first + limits.bodies_per_pair as u64;
                let is_alone = self.loading.replace(*from_sequence).is_none();
                demand(may_act && is_needed && fits && is_alone, || "the read is early or needless".into())
            }
            DeliveryEffect::Failing { .. } => Ok(()),
        }
    }
}
