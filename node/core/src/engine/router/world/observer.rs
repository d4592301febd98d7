//! Compares the effects of the engine with those of the model, and checks slots and the bytes of sent calls.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gritmesh_actor::{Envelope, InvocationSource};
use gritmesh_runtime::{ActorAddress, Epoch, FailureCode, NodeId, Rng, ShardId};
use gritmesh_sharding::Version;
use gritmesh_testkit::{Checked, pick, require};

use super::call::Call;
use super::model::Outcome;
use crate::engine::slot::{engine_of, index_of};
use crate::engine::{Effect, Metric, Options, Outbound, Report, RoutedCall, Run};
use crate::node::received::read_cause;
use crate::wire::{ArchivedWireMessage, Origin, WireMessage, held_from, refused_for, sender};

pub(super) struct Observer {
    engine: u8,
    incarnation: u64,
    /// All calls so far, by their ids.
    calls: Vec<Call>,
    /// The last slot of each call that was sent.
    slots: BTreeMap<usize, u64>,
    /// Every slot so far, with its call.
    history: Vec<(u64, usize)>,
    used: BTreeSet<u64>,
    seen: Vec<Outcome>,
}

impl Observer {
    pub(super) const fn new(options: &Options) -> Self {
        Self {
            engine: options.index,
            incarnation: options.incarnation.0,
            calls: Vec::new(),
            slots: BTreeMap::new(),
            history: Vec::new(),
            used: BTreeSet::new(),
            seen: Vec::new(),
        }
    }

    pub(super) const fn next_id(&self) -> usize {
        self.calls.len()
    }

    pub(super) fn handle_call(&mut self, call: &Call) {
        self.calls.push(call.clone());
    }

    /// Draws the slot of a call in flight, a recent slot, or a false one. Also returns the call whose last slot it is.
    pub(super) fn draw_slot(&self, rng: &mut Rng, in_flight: &[usize]) -> (u64, Option<usize>) {
        let (slot, id) = if !in_flight.is_empty() && rng.chance(0.7) {
            let id = pick(rng, in_flight);
            (self.slots[&id], id)
        } else if self.history.is_empty() {
            return (0, None);
        } else {
            pick(rng, &self.history[self.history.len().saturating_sub(8)..])
        };
        // The false slots: that of one-way messages, one of another engine, and one beyond all entries.
        let slot = if rng.chance(0.1) { pick(rng, &[0, slot ^ (1 << 56), slot | 0xffff]) } else { slot };
        (slot, (self.slots[&id] == slot).then_some(id))
    }

    /// Compares the effects of one batch. The engine may have needed `slots` slots at the same time.
    pub(super) fn compare(
        &mut self,
        effects: impl Iterator<Item = Effect>,
        mut expected: Vec<Outcome>,
        slots: usize,
    ) -> Checked {
        for effect in effects {
            self.observe(effect, slots)?;
        }
        let mut seen = std::mem::take(&mut self.seen);
        // Calls in flight end in no defined order.
        let rank = |outcome: &Outcome| match outcome {
            Outcome::Expired(id, _) | Outcome::Ended(id, Err(FailureCode::Unknown)) => Some(*id),
            _ => None,
        };
        seen.sort_by_key(rank);
        expected.sort_by_key(rank);
        require(seen == expected, || format!("the effects are {seen:?}, not {expected:?}"))
    }

    fn observe(&mut self, effect: Effect, slots: usize) -> Checked {
        let outcome = match effect {
            Effect::Send(Outbound::Call { to, slot, body }) => {
                return self.observe_sent(to, slot, &body, slots);
            }
            Effect::Send(Outbound::Redirect { to, location }) => {
                Outcome::Redirected(to.peer, to.slot, location)
            }
            Effect::Deliver(envelope) => Outcome::Delivered(id_of(&envelope)),
            Effect::DeliverAsNonLeader { shard, envelope } => {
                Outcome::DeliveredAsNonLeader(id_of(&envelope), shard)
            }
            Effect::Run(Run::Administer { shard, envelope }) => {
                Outcome::Administered(id_of(&envelope), shard)
            }
            Effect::Pass { call: RoutedCall { envelope, attempts, hops, relayed, .. }, shard } => {
                Outcome::Passed { id: id_of(&envelope), shard, attempts, hops, relayed }
            }
            Effect::Answer(envelope, result) => {
                Outcome::Ended(id_of(&envelope), result.map_err(|it| it.code))
            }
            Effect::Expire { to, calls } => {
                for (slot, envelope) in calls {
                    let id = id_of(&envelope);
                    require(self.slots.get(&id) == Some(&slot), || {
                        format!("call {id} expires in a wrong slot")
                    })?;
                    self.seen.push(Outcome::Expired(id, to));
                }
                return Ok(());
            }
            Effect::Report(Report::Learn { shard, version, leader }) => {
                Outcome::Learned(shard, version, leader)
            }
            Effect::Count(Metric::Redirected) => Outcome::Counted("redirected"),
            Effect::Count(Metric::Detoured) => Outcome::Counted("detoured"),
            Effect::Count(Metric::Relayed) => Outcome::Counted("relayed"),
            Effect::Count(Metric::UnknownType { .. }) => Outcome::Counted("unknown type"),
            Effect::Count(Metric::Called(took)) => Outcome::Took(took),
            Effect::Fatal(why) => return Err(why),
            _ => return Ok(()),
        };
        self.seen.push(outcome);
        Ok(())
    }

    fn observe_sent(&mut self, to: NodeId, slot: u64, body: &[u8], slots: usize) -> Checked {
        let Ok(ArchivedWireMessage::Call(wire)) = WireMessage::access(body) else {
            return Err("a sent call cannot be read".to_owned());
        };
        let id = id_in(&wire.method);
        let call = &self.calls[id];
        let (header, chain) = (&call.header, call.header.chain.to_vec());
        // The wire has no form for the origin of a reminder.
        let is_reminder = matches!(header.origin, InvocationSource::Reminder { .. });
        let is_intact = *wire.key == *header.address.as_key()
            && wire.token.to_native() == header.address.token().0
            && wire.arguments.len() == call.arguments.bytes
            && wire.one_way == header.one_way
            && wire.chain.iter().map(|link| &**link).eq(chain.iter().map(ActorAddress::as_key))
            && wire.origin.read().is_ok_and(|origin| Origin::from(&origin) == Origin::from(&header.origin))
            && read_cause(wire, body).is_ok_and(|(_, origin)| is_reminder || origin == header.origin)
            && has_prefix(body, call);
        require(is_intact, || format!("call {id} has changed on its way"))?;
        let address = (wire.slot.to_native(), wire.engine, wire.incarnation.to_native());
        require(address == (slot, self.engine, self.incarnation), || {
            format!("call {id} cannot be answered")
        })?;
        if header.one_way {
            require(slot == 0, || format!("the one-way message {id} has a slot"))?;
        } else {
            let is_new = slot != 0 && engine_of(slot) == self.engine && self.used.insert(slot);
            require(is_new, || format!("the slot of call {id} is not unique"))?;
            require(index_of(slot) < slots, || format!("call {id} does not reuse a free entry"))?;
            self.slots.insert(id, slot);
            self.history.push((slot, id));
        }
        let version = Version { term: wire.term.to_native(), epoch: Epoch(wire.epoch.to_native()) };
        let timeout = Duration::from_micros(wire.timeout_us.to_native());
        self.seen.extend([
            Outcome::Sent { id, to, number: wire.number.to_native(), hops: wire.hops, relayed: wire.relayed },
            Outcome::Named(ShardId(wire.shard.to_native()), version, timeout),
        ]);
        Ok(())
    }
}

/// Whether the receiver finds the parts of the header that are in front of the call.
fn has_prefix(body: &[u8], call: &Call) -> bool {
    let header = &call.header;
    let has_sender =
        || header.chain.sender().is_none_or(|it| sender::read(body).is_ok_and(|read| read == *it));
    match &header.origin {
        InvocationSource::Message { held_from: first, log_index, .. } => {
            let read = (held_from::read(body), held_from::read_log_index(body), refused_for::read(body));
            read == (*first, *log_index, header.refused_for)
        }
        InvocationSource::Keyed { request, .. } => has_sender() && sender::read_request(body) == *request,
        _ => has_sender(),
    }
}

fn id_of(envelope: &Envelope) -> usize {
    id_in(&envelope.header.method)
}

fn id_in(method: &str) -> usize {
    method.trim_start_matches(['$', 'm']).parse().expect("the method of each call ends with its id")
}
