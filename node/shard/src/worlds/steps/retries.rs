//! One pair whose attempts do not overlap. So each wait, each report and each counter of delivery is known exactly.

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use gritmesh_runtime::{Failure, FailureCode, Instant, Rng, ShardId};
use gritmesh_testkit::pick;

use crate::delivery::scenario::message;
use crate::worlds::draws::small_limits;
use crate::worlds::simple_shard::address;
use crate::worlds::violation::{Checked, demand, same};
use crate::{BackoffLimits, Delivery, DeliveryCounters, DeliveryEffect, DeliveryLimits, PairName};

const SHARD: ShardId = ShardId(3);
/// Longer than any episode.
const NEVER: Duration = Duration::from_secs(1_000_000);

/// The failures that a message causes itself. Operators get a report of them.
const REPORTED: [FailureCode; 6] = [
    FailureCode::Panicked,
    FailureCode::Trapped,
    FailureCode::TooLarge,
    FailureCode::FuelExhausted,
    FailureCode::MemoryExceeded,
    FailureCode::Aborted,
];

/// The attempts of each kind since the last acknowledgement.
#[derive(Debug, Default)]
struct Attempts {
    unanswered: u32,
    early: u32,
    unrouted: u32,
    failed: u32,
    refused: u32,
    is_probing: bool,
}

struct World {
    delivery: Delivery,
    limits: DeliveryLimits,
    backoff: BackoffLimits,
    now: Instant,
    pair: PairName,
    out: Vec<DeliveryEffect>,
    pending: Range<u64>,
    attempts: Attempts,
    counters: DeliveryCounters,
}

/// Each kind of failure has its own growing wait. The failures of all messages in flight are one attempt.
pub(super) fn play(rng: &mut Rng) -> Checked {
    let DeliveryLimits { resend_min, resend_max, early_min, early_max, .. } = small_limits(rng);
    let waits = DeliveryLimits { resend_min, resend_max, early_min, early_max, ..DeliveryLimits::PRODUCTION };
    let window = pick(rng, &[1, 3]);
    let mut world =
        World::new(rng, DeliveryLimits { window, prune_at: u64::MAX, prune_after: NEVER, ..waits });
    world.commit(6);
    let (mut due, mut progress_at, usual) = (world.now..=world.now, world.now, rng.below(6));
    for _ in 0..30 {
        let (mut sent, limits) = (world.next_attempt()?, world.limits);
        demand(due.contains(&world.now), || {
            format!("after {:?}, an attempt is made at {} instead of {due:?}", world.attempts, world.now)
        })?;
        let sent_at = world.now;
        world.now += Duration::from_millis(1);
        world.commit(3);
        demand(world.delivery.oldest_age(world.now) >= world.now - progress_at, || {
            "a stuck message gets younger".into()
        })?;
        if rng.chance(0.1) {
            world.change_routes(0)?;
        }
        let (now, any) = (world.now, rng.below(6));
        rng.shuffle(&mut sent);
        due = match pick(rng, &[usual, usual, any]) {
            0 => {
                world.pending.start += sent.len() as u64;
                world.counters.acknowledged += sent.len() as u64;
                world.delivery.handle_acknowledged(now, &world.pair, world.pending.start - 1, &mut world.out);
                (world.attempts, progress_at) = (Attempts::default(), now);
                now..=now
            }
            1 => {
                world.counters.unanswered += 1;
                world.attempts.is_probing = true;
                let at = sent_at + grow(&mut world.attempts.unanswered, limits.resend_min, limits.resend_max);
                at..=at
            }
            2 => {
                for sequence in sent {
                    let early = Failure::new(FailureCode::OutOfOrder, "");
                    world.delivery.handle_refused(now, &world.pair, sequence, early, &mut world.out);
                    world.counters.out_of_order += 1;
                }
                world.attempts.unrouted = 0;
                let at = now + grow(&mut world.attempts.early, limits.early_min, limits.early_max);
                at..=at
            }
            3 => world.fail(rng, &sent, FailureCode::NotDelivered)?,
            _ => {
                let reported = pick(rng, &REPORTED);
                let code = pick(rng, &[FailureCode::ActorError, reported, FailureCode::Paused]);
                world.fail(rng, &sent, code)?
            }
        };
    }
    Ok(())
}

/// Rows are removed in batches. Later acknowledgements do not postpone a batch, and a lost removal is repeated.
pub(super) fn play_prunes(rng: &mut Rng) -> Checked {
    let limits = DeliveryLimits { resend_min: NEVER, resend_max: NEVER, ..small_limits(rng) };
    let mut world = World::new(rng, limits);
    world.commit(30);
    let World { mut delivery, mut now, pair, mut out, .. } = world;
    let (mut up_to, mut requested, mut due) = (0, 0, now + NEVER);
    for _ in 0..25 {
        out.clear();
        now += Duration::from_millis(pick(rng, &[10, 100, 100, 2_500]));
        if rng.chance(0.6) {
            (up_to, due) = (up_to + 1, due.min(now + limits.prune_after));
            delivery.handle_acknowledged(now, &pair, up_to, &mut out);
        }
        delivery.handle_tick(now, &mut out);
        let is_due = due <= now || up_to - requested >= limits.prune_at;
        let removal = DeliveryEffect::Prune { shard: SHARD, pair: pair.clone(), up_to };
        same("whether rows are removed", out.contains(&removal), is_due)?;
        if is_due {
            (requested, due) = (up_to, now + limits.prune_again);
        }
        if rng.chance(0.3) {
            delivery.handle_pruned(now, &pair, requested, &mut out);
            due = if requested == up_to { now + NEVER } else { due };
        }
    }
    Ok(())
}

/// The timeout of a message begins when it is sent. Later messages do not postpone it.
pub(super) fn play_steady_sender(rng: &mut Rng) -> Checked {
    let limits = DeliveryLimits { window: pick(rng, &[2, 3, 50]), ..DeliveryLimits::PRODUCTION };
    let mut world = World::new(rng, limits);
    world.commit(1);
    world.next_attempt()?;
    let due = world.now + limits.resend_min;
    for _ in 0..=rng.below(4) {
        world.now += limits.resend_min / pick(rng, &[5, 50, 500]);
        world.commit(1);
    }
    world.delivery.handle_tick(due, &mut world.out);
    same("the timeouts of a pair that keeps sending", world.delivery.counters().unanswered, 1)
}

/// Pairs that fail at the same moment do not retry together, even if they share their sender or their receiver.
pub(super) fn play_jitter(rng: &mut Rng) -> Checked {
    let limits = DeliveryLimits { resend_min: NEVER, resend_max: NEVER, ..DeliveryLimits::PRODUCTION };
    let code = pick(rng, &[FailureCode::ActorError, FailureCode::Overloaded, FailureCode::NotDelivered]);
    let (shared, shares_sender) = (address(&rng.next_u64().to_string()), rng.chance(0.5));
    let (mut retries, mut out) = (BTreeSet::new(), Vec::new());
    for number in 0..8 {
        let (shared, other) = (shared.clone(), address(&number.to_string()));
        let (sender, receiver) = if shares_sender { (shared, other) } else { (other, shared) };
        let pair = PairName { sender, receiver };
        let mut delivery = Delivery::new(SHARD, limits, BackoffLimits::PRODUCTION);
        delivery.handle_committed(Instant::ZERO, message(&pair, 1), &mut out);
        delivery.handle_refused(Instant::ZERO, &pair, 1, Failure::new(code, "no"), &mut out);
        retries.insert(delivery.next_deadline());
    }
    demand(retries.len() > 1, || format!("all pairs retry at {retries:?}"))
}

/// Counts an attempt, and returns the wait after it.
fn grow(attempts: &mut u32, least: Duration, most: Duration) -> Duration {
    *attempts += 1;
    (least * 2_u32.pow(*attempts - 1)).min(most)
}

impl World {
    fn new(rng: &mut Rng, limits: DeliveryLimits) -> Self {
        let (backoff, pair) = (small_limits(rng), PairName { sender: address("a"), receiver: address("b") });
        let (delivery, (now, out, attempts, counters)) =
            (Delivery::new(SHARD, limits, backoff), Default::default());
        Self { delivery, limits, backoff, now, pair, out, pending: 1..1, attempts, counters }
    }

    fn commit(&mut self, count: u64) {
        for _ in 0..count {
            self.delivery.handle_committed(self.now, message(&self.pair, self.pending.end), &mut self.out);
            self.pending.end += 1;
        }
    }

    /// Answers reads and lets time pass until messages are sent. Returns their sequence numbers.
    fn next_attempt(&mut self) -> Checked<Vec<u64>> {
        if self.out.is_empty() {
            self.now = self.delivery.next_deadline().ok_or("a pending message has no timer")?;
            self.delivery.handle_tick(self.now, &mut self.out);
        }
        if let [DeliveryEffect::Load { shard: SHARD, from_sequence, limit, .. }] = self.out[..] {
            let rows =
                (from_sequence..self.pending.end).take(limit).map(|at| message(&self.pair, at)).collect();
            self.out.clear();
            self.counters.loads += 1;
            self.delivery.handle_loaded(self.now, &self.pair, rows, &mut self.out);
        }
        let mut sent = Vec::new();
        for effect in self.out.drain(..) {
            let DeliveryEffect::Send { shard: SHARD, message, .. } = &effect else {
                return Err(format!("{effect:?} is out of place").into());
            };
            self.counters.resent += u64::from(message.sequence <= self.counters.sent);
            self.counters.sent = self.counters.sent.max(message.sequence);
            sent.push(message.sequence);
        }
        let window = if self.attempts.is_probing { 1 } else { self.limits.window };
        same("the messages of an attempt", sent.clone(), self.pending.clone().take(window).collect())?;
        same("the counters", self.delivery.counters(), &self.counters)?;
        let (first, refused) = (self.pending.start, self.attempts.refused);
        let attempts = [(first, refused.saturating_sub(1)), (first, refused), (first + 1, 0)];
        let counted =
            attempts.map(|(sequence, refusals)| self.delivery.has_counted(&self.pair, sequence, refusals));
        same("the attempts whose refusals are counted", counted, [refused > 0, false, false])?;
        Ok(sent)
    }

    /// Fails all messages in flight, and perhaps changes the routes. Returns when the next attempt is due.
    fn fail(&mut self, rng: &mut Rng, sent: &[u64], code: FailureCode) -> Checked<RangeInclusive<Instant>> {
        let Self { delivery, pair, attempts, backoff, out, .. } = self;
        let (now, first) = (self.now, self.pending.start);
        let failure_of = |sequence: u64| Failure::new(code, sequence.to_string());
        for sequence in sent {
            delivery.handle_refused(
                now,
                pair,
                *sequence,
                Failure { data: vec![1], ..failure_of(*sequence) },
                out,
            );
            match code {
                FailureCode::Paused => self.counters.paused += 1,
                _ => *self.counters.refused.entry(code).or_default() += 1,
            }
        }
        let listed: Vec<_> = delivery.refused_messages().map(|it| it.failure).collect();
        same("the failure that operators see", listed, vec![Some(failure_of(first))])?;
        if REPORTED.contains(&code) {
            let Some(DeliveryEffect::Failing { shard, sequence, method, failure, .. }) = out.pop() else {
                return Err("a failing handler is not reported".into());
            };
            // An earlier failure frees the body, which has the method.
            let has_method = sent[0] != first || method == message(pair, first).method;
            same("a report", (shard, sequence, failure.code, has_method), (SHARD, first, code, true))?;
        }
        attempts.is_probing = true;
        attempts.refused += u32::from(code == FailureCode::ActorError);
        let wait = if code == FailureCode::NotDelivered {
            grow(&mut attempts.unrouted, backoff.min, backoff.route_max)
        } else {
            attempts.unrouted = 0;
            grow(&mut attempts.failed, backoff.min, backoff.max)
        };
        let groups = rng.below(3) as u32;
        let is_rerouted = rng.chance(0.3) && self.change_routes(groups)?;
        let most = if is_rerouted { self.limits.route_burst_every * groups } else { NEVER };
        Ok(now + wait.min(most)..=now + (wait + wait / 8).min(most))
    }

    /// Reports new routes, which some full groups of other pairs try first. Returns whether the pair had no route.
    fn change_routes(&mut self, groups: u32) -> Checked<bool> {
        let earlier = (groups as usize + 1) * self.limits.route_burst - 1;
        let (mut retried, was_unrouted) = (earlier, std::mem::take(&mut self.attempts.unrouted) > 0);
        self.delivery.handle_routes(self.now, &mut retried, &mut self.out);
        same("the pairs that try the new routes", retried, earlier + usize::from(was_unrouted))?;
        Ok(was_unrouted)
    }
}
