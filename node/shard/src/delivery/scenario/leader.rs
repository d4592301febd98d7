//! The machine under test, with a model of everything that it has been given.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use gritmesh_runtime::{ActorAddress, Failure, Instant, Rng, ShardId};
use gritmesh_testkit::Audit;

use super::pair_model::PairModel;
use super::room_model::RoomModel;
use crate::delivery::{Delivery, DeliveryEffect, PairName, PendingMessage};
use crate::limits::ShardLimits;
use crate::worlds::violation::{Checked, demand, same};

/// An event that concerns one pair.
pub(super) enum Input {
    Backlog(RangeInclusive<u64>),
    Committed(PendingMessage),
    Answer(u64, Result<(), Failure>),
    Pruned(u64),
    Loaded(Vec<PendingMessage>),
}

pub(super) struct Leader {
    delivery: Delivery,
    limits: ShardLimits,
    /// The pairs that the machine has in memory.
    pairs: BTreeMap<PairName, PairModel>,
    room: RoomModel,
    log_index: u64,
}

impl Leader {
    pub(super) fn new(limits: ShardLimits) -> Self {
        let delivery = Delivery::new(ShardId(0), limits.delivery, limits.backoff);
        Self { delivery, limits, pairs: BTreeMap::new(), room: RoomModel::new(limits.outbox), log_index: 0 }
    }

    /// Passes an event to the machine and to the model, and returns the checked effects.
    pub(super) fn handle(
        &mut self,
        now: Instant,
        pair: &PairName,
        input: Input,
    ) -> Checked<Vec<DeliveryEffect>> {
        let (Self { delivery, pairs, limits, .. }, mut out) = (&mut *self, vec![effect_of_another_shard()]);
        match input {
            Input::Backlog(rows) => {
                pairs.entry(pair.clone()).or_insert_with(|| PairModel::new(*rows.start()..rows.end() + 1));
                delivery.add_backlog(now, [(pair.clone(), rows)], &mut out);
            }
            Input::Committed(message) => {
                let new = || PairModel::new(message.sequence..message.sequence);
                pairs.entry(pair.clone()).or_insert_with(new).pending.end = message.sequence + 1;
                delivery.handle_committed(now, message, &mut out);
            }
            Input::Answer(sequence, Ok(())) => {
                pairs.entry(pair.clone()).and_modify(|model| model.handle_acknowledged(sequence));
                delivery.handle_acknowledged(now, pair, sequence, &mut out);
            }
            Input::Answer(sequence, Err(failure)) => {
                let bodies = delivery.bodies_held();
                delivery.handle_refused(now, pair, sequence, failure.clone(), &mut out);
                let reported = out.iter().find_map(|effect| match effect {
                    DeliveryEffect::Failing { attempts, .. } => Some(*attempts),
                    _ => None,
                });
                if let Some(model) = pairs.get_mut(pair)
                    && let Some(latest) = model.handle_failure(now, (sequence, &failure), reported, limits)?
                {
                    let is_in_time = delivery.next_deadline().is_some_and(|due| due <= latest);
                    demand(is_in_time, || format!("the wait after {failure} is too long"))?;
                    let is_listed = delivery.refused_messages().any(|it| it.pair == *pair);
                    demand(is_listed, || format!("the message that failed with {failure} is not listed"))?;
                    let others = pairs.iter().filter(|(other, _)| *other != pair);
                    let (left, of_others) =
                        (delivery.bodies_held(), others.map(|(_, it)| it.count()).sum::<u64>());
                    demand(left < bodies && left as u64 <= of_others, || {
                        format!("after {failure}, the pair waits with its bodies in memory")
                    })?;
                }
            }
            Input::Pruned(up_to) => {
                pairs.entry(pair.clone()).and_modify(|model| model.handle_pruned(up_to));
                delivery.handle_pruned(now, pair, up_to, &mut out);
            }
            Input::Loaded(rows) => {
                let (found, missing) = (rows.first().map(|row| row.sequence), delivery.counters().missing);
                delivery.handle_loaded(now, pair, rows, &mut out);
                let model = pairs.get_mut(pair).ok_or("a pair was dropped during its read")?;
                let is_owed = found.is_some_and(|found| model.loading == Some(found) && model.owes(found));
                let is_sent = out.iter().any(|effect| matches!(effect, DeliveryEffect::Send { .. }));
                demand(is_sent || !is_owed, || "a failed message is read again, but not sent".into())?;
                model.handle_loaded(now, (found, delivery.counters().missing > missing), limits)?;
            }
        }
        self.check(now, out)
    }

    pub(super) fn handle_routes(&mut self, now: Instant) -> Checked<Vec<DeliveryEffect>> {
        let mut out = vec![effect_of_another_shard()];
        self.pairs.values_mut().for_each(PairModel::handle_routes);
        self.delivery.handle_routes(now, &mut 0, &mut out);
        self.check(now, out)
    }

    /// Ticks the machine, but only at its deadline.
    pub(super) fn handle_time(&mut self, now: Instant) -> Checked<Vec<DeliveryEffect>> {
        if self.next_deadline().is_none_or(|due| now < due) {
            return Ok(Vec::new());
        }
        let mut out = vec![effect_of_another_shard()];
        self.delivery.handle_tick(now, &mut out);
        demand(self.next_deadline().is_none_or(|due| now < due), || "a tick leaves work that is due".into())?;
        self.check(now, out)
    }

    pub(super) const fn handle_applied(&mut self, index: u64) {
        self.log_index = index;
        self.delivery.handle_applied(index);
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.delivery.next_deadline()
    }

    /// Checks whether a step with these messages would be refused.
    pub(super) fn check_room(
        &mut self,
        rng: &mut Rng,
        now: Instant,
        pair: &PairName,
        sequences: RangeInclusive<u64>,
    ) -> Checked {
        let of_sender = self.pairs.iter().filter(|(other, _)| other.sender == pair.sender);
        let waiting: BTreeMap<_, _> =
            of_sender.map(|(other, model)| (&other.receiver, model.pending.clone())).collect();
        self.room.check((rng, now), &mut self.delivery, (pair, sequences), &waiting)
    }

    pub(super) fn check_idle(&self) -> Checked {
        let left = (self.pairs.keys().next(), self.delivery.bodies_held(), self.next_deadline());
        same("the pair, the bodies and the deadline that are left", left, (None, 0, None))
    }

    /// Checks the effects of an event, and the state after it.
    fn check(&mut self, now: Instant, mut effects: Vec<DeliveryEffect>) -> Checked<Vec<DeliveryEffect>> {
        same("the first effect in the buffer", effects.first(), Some(&effect_of_another_shard()))?;
        effects.remove(0);
        let Self { delivery, pairs, limits, .. } = self;
        for effect in &effects {
            let pair = match effect {
                DeliveryEffect::Send { message, log_index, .. } => {
                    same("the log index of a message", *log_index, self.log_index)?;
                    message.pair()
                }
                DeliveryEffect::Prune { pair, .. }
                | DeliveryEffect::Load { pair, .. }
                | DeliveryEffect::Failing { pair, .. } => pair.clone(),
            };
            let model = pairs.get_mut(&pair).ok_or("an effect concerns an unknown pair")?;
            model
                .check(now, effect, limits)
                .map_err(|wrong| format!("{wrong}: {effect:?} after {model:?}"))?;
        }
        for (pair, model) in pairs.extract_if(.., |pair, _| delivery.released_at(pair).is_some()) {
            demand(!model.has_work(), || format!("{pair:?} is released too early: {model:?}"))?;
            same("the fence", delivery.released_at(&pair), Some(self.log_index))?;
        }
        let (pending, bodies) = (pairs.values().map(PairModel::count).sum(), delivery.bodies_held());
        same("the number of pending messages", delivery.pending(), pending)?;
        let of_pair = |model: &PairModel| limits.delivery.bodies_per_pair.min(model.count() as usize);
        let most = limits.delivery.bodies_per_shard.min(pairs.values().map(of_pair).sum());
        demand(bodies <= most, || format!("{bodies} bodies are in memory"))?;
        let loads = pairs.values().filter(|model| model.loading.is_some()).count();
        demand(loads <= limits.delivery.loads_per_shard, || format!("{loads} reads are running"))?;
        delivery.outbox.audit()?;
        let oldest = delivery.oldest();
        same("whether a message is the oldest", oldest.is_some(), pending > 0)?;
        same(
            "the oldest age",
            delivery.oldest_age(now),
            oldest.as_ref().map(|it| now - it.since).unwrap_or_default(),
        )?;
        for waiting in delivery.refused_messages().chain(oldest) {
            demand(now - waiting.since <= delivery.oldest_age(now), || {
                "a message is older than the oldest".into()
            })?;
            let expected = pairs.get(&waiting.pair).map(|model| (model.pending.start, model.count()));
            same("a message that operators see", Some((waiting.sequence, waiting.behind + 1)), expected)?;
        }
        let is_stalled = pending > 0 && loads == 0 && delivery.next_deadline().is_none();
        demand(!is_stalled, || "messages are pending, but no timer and no read is running".into())?;
        Ok(effects)
    }
}

/// All shards of an engine share one buffer of effects, so each machine may only append to it.
fn effect_of_another_shard() -> DeliveryEffect {
    let actor = ActorAddress::new("other", "0").expect("the name is valid");
    let pair = PairName { sender: actor.clone(), receiver: actor };
    DeliveryEffect::Prune { shard: ShardId(1), pair, up_to: 1 }
}
