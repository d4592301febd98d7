//! The rules for routing, without slots, cached deadlines and running totals.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{Header, InvocationSource};
use gritmesh_runtime::{ActorAddress, FailureCode, Instant, NodeId, ShardId, frame};
use gritmesh_sharding::Version;

use super::call::Call;
use crate::engine::{Caller, Options, Routes};
use crate::limits::NodeLimits;
use crate::shard::Admission;
use crate::wire::ShardLocation;

pub(super) const ME: NodeId = NodeId([1; 32]);
/// Actor types that every node hosts, that one node hosts, and that no node hosts.
pub(super) const TYPES: [&str; 3] = ["usual", "rare", "unhosted"];

/// What happens to a call. Each call has a number as its id.
#[derive(Debug, PartialEq)]
pub(super) enum Outcome {
    Delivered(usize),
    DeliveredAsNonLeader(usize, ShardId),
    Administered(usize, ShardId),
    Passed {
        id: usize,
        shard: ShardId,
        attempts: u32,
        hops: u8,
        relayed: bool,
    },
    Sent {
        id: usize,
        to: NodeId,
        number: u64,
        hops: u8,
        relayed: bool,
    },
    /// The shard, its version and the remaining time, as the call that was just sent names them.
    Named(ShardId, Version, Duration),
    Redirected(NodeId, u64, ShardLocation),
    Ended(usize, Result<Vec<u8>, FailureCode>),
    Expired(usize, NodeId),
    Learned(ShardId, Version, Option<NodeId>),
    Counted(&'static str),
    Took(Duration),
}

/// What a parked call waits for.
#[derive(Clone, Copy, PartialEq)]
enum Awaited {
    Leader,
    Disk,
    Retry,
}

struct Waiting {
    call: Call,
    awaited: Awaited,
    retry_at: Instant,
}

struct Flight {
    call: Call,
    to: NodeId,
    since: Instant,
}

pub(super) struct Model {
    pub(super) now: Instant,
    pub(super) is_draining: bool,
    /// The only shard that gets a replica here. Its number is also the index of the engine.
    pub(super) home: ShardId,
    /// A call to the actor of that shard whose rows change.
    pub(super) written: Header,
    /// What the replica does with that call.
    pub(super) admission: Admission,
    /// The last entry of the replica's log, and the last one whose changes are in its tables.
    pub(super) entries: (u64, u64),
    /// The effects that the current event must have.
    pub(super) outcomes: Vec<Outcome>,
    /// The greatest number of slots that were needed at the same time.
    pub(super) most_in_flight: usize,
    engines: usize,
    limits: NodeLimits,
    routes: Option<Arc<Routes>>,
    parked: Vec<Waiting>,
    flights: BTreeMap<usize, Flight>,
    numbers: BTreeMap<NodeId, u64>,
}

impl Model {
    pub(super) fn new(options: &Options, written: ActorAddress) -> Self {
        Self {
            now: Instant::from_nanos(1_000_000_000),
            is_draining: false,
            home: ShardId(options.index.into()),
            written: Header::new(written, "m".into(), Instant::MAX),
            admission: Admission::Elsewhere,
            entries: (0, 0),
            outcomes: Vec::new(),
            most_in_flight: 0,
            engines: options.engines,
            limits: options.limits,
            routes: None,
            parked: Vec::new(),
            flights: BTreeMap::new(),
            numbers: BTreeMap::new(),
        }
    }

    pub(super) fn route(&mut self, call: Call) {
        if call.header.deadline <= self.now {
            return self.fail(&call, FailureCode::NotDelivered);
        }
        let Some(routes) = self.routes.clone() else { return self.park(call, Awaited::Leader) };
        let shard = routes.table.shard_of(call.header.address.token());
        let is_message = matches!(call.header.origin, InvocationSource::Message { .. });
        let hosts = routes.routing.hosts_of(call.header.address.actor_type());
        let needs_host = !(call.header.method.starts_with('$') || is_message && hosts.is_empty());
        if needs_host && hosts.is_empty() {
            self.outcomes.push(Outcome::Counted("unknown type"));
            return self.fail(&call, FailureCode::UnknownType);
        }
        if routes.cut_off.contains(&shard.id) {
            return self.fail(&call, FailureCode::NoQuorum);
        }
        let Some(leader) = shard.leader else { return self.park(call, Awaited::Leader) };
        let node = if needs_host && !hosts.contains(&leader) { hosts[0] } else { leader };
        if node == ME {
            return self.deliver(call, shard.id, leader);
        }
        let must_redirect = |caller: &Caller| {
            let can_relay = call.relayed && node != caller.peer && !routes.detours.contains_key(&node);
            !call.header.one_way && !can_relay
        };
        let Some(caller) = call.from.filter(must_redirect) else {
            return self.send(call, node, shard.id, shard.version());
        };
        let (term, epoch) = (shard.term, shard.epoch.0);
        let location =
            ShardLocation { shard: shard.id.0, term, epoch, leader: Some(leader), node: Some(node) };
        self.outcomes.push(Outcome::Redirected(caller.peer, caller.slot, location));
    }

    fn deliver(&mut self, call: Call, shard: ShardId, leader: NodeId) {
        let Call { id, attempts, hops, relayed, .. } = call;
        let ((last, persisted), is_administrative) = (self.entries, call.header.method.starts_with('$'));
        let is_unpersisted = self.admission == Admission::Unpersisted
            && call.header.address == self.written.address
            && call.awaited.is_none_or(|awaited| awaited > persisted);
        if shard.0 as usize % self.engines != self.home.0 as usize {
            self.outcomes.push(Outcome::Passed { id, shard, attempts, hops, relayed });
        } else if shard != self.home || self.admission == Admission::Elsewhere {
            if leader == ME {
                return self.park(call, Awaited::Retry);
            }
            self.outcomes.push(Outcome::DeliveredAsNonLeader(id, shard));
        } else if !self.serves() {
            self.park(call, Awaited::Retry);
        } else if is_unpersisted {
            // An administrative call waits only for the entries that exist now.
            let awaited = call.awaited.or_else(|| is_administrative.then_some(last));
            self.park(Call { awaited, ..call }, Awaited::Disk);
        } else if is_administrative {
            self.outcomes.push(Outcome::Administered(id, shard));
        } else {
            self.outcomes.push(Outcome::Delivered(id));
        }
    }

    fn send(&mut self, call: Call, node: NodeId, shard: ShardId, version: Version) {
        let (one_way, limits) = (call.header.one_way, self.limits.calls);
        let is_reminder = matches!(call.header.origin, InvocationSource::Reminder { .. });
        let refusals = [
            is_reminder.then_some(FailureCode::NotDelivered),
            call.arguments.failure,
            (!one_way && self.flights.len() == limits.pending).then_some(FailureCode::Overloaded),
            (one_way && call.hops >= limits.hops).then_some(FailureCode::NotDelivered),
        ];
        if let Some(code) = refusals.into_iter().flatten().next() {
            return self.fail(&call, code);
        }
        let is_relay = call.relayed && !one_way;
        let relays = self.routes.as_ref().and_then(|routes| routes.detours.get(&node)).filter(|_| !is_relay);
        let relay = relays.and_then(|relays| relays.iter().cycle().nth(call.attempts as usize)).copied();
        self.outcomes.extend(relay.map(|_| Outcome::Counted("detoured")));
        self.outcomes.extend(is_relay.then_some(Outcome::Counted("relayed")));
        let to = relay.unwrap_or(node);
        let number = *self.numbers.entry(to).and_modify(|number| *number += 1).or_insert(1);
        self.most_in_flight = self.most_in_flight.max(self.flights.len() + usize::from(!one_way));
        if call.arguments.bytes >= frame::FRAME_BYTES_MAX {
            return self.fail(&call, FailureCode::TooLarge);
        }
        let (id, hops, relayed) = (call.id, call.hops.saturating_add(1), relay.is_some());
        self.outcomes.push(Outcome::Sent { id, to, number, hops, relayed });
        self.outcomes.push(Outcome::Named(shard, version, call.header.deadline - self.now));
        if !one_way {
            self.flights.insert(id, Flight { call, to, since: self.now });
        }
    }

    fn park(&mut self, call: Call, awaited: Awaited) {
        if self.is_draining && awaited == Awaited::Leader {
            return self.fail(&call, FailureCode::NotDelivered);
        }
        let bytes: usize = self.parked.iter().map(|waiting| waiting.call.arguments.bytes).sum();
        let fits = self.parked.is_empty() || bytes + call.arguments.bytes <= self.limits.calls.parked_bytes;
        if self.parked.len() == self.limits.calls.parked || !fits {
            return self.fail(&call, FailureCode::Overloaded);
        }
        let doubled = self.limits.engine.retry_min * 2_u32.pow(call.attempts.min(5));
        let retry_at = self.now + doubled.min(self.limits.engine.retry_max);
        self.parked.push(Waiting { call, awaited, retry_at });
    }

    fn fail(&mut self, call: &Call, code: FailureCode) {
        self.outcomes.push(Outcome::Ended(call.id, Err(code)));
    }

    fn unpark(&mut self, is_chosen: impl Fn(&Waiting) -> bool) -> Vec<Call> {
        self.parked.extract_if(.., |waiting| is_chosen(waiting)).map(|waiting| waiting.call).collect()
    }

    fn land(&mut self, is_chosen: impl Fn(&Flight) -> bool) -> Vec<Flight> {
        let ids: Vec<usize> = self.flights.values().filter(|it| is_chosen(it)).map(|it| it.call.id).collect();
        ids.iter().filter_map(|id| self.flights.remove(id)).collect()
    }

    fn version(&self, shard: ShardId) -> Option<Version> {
        Some(self.routes.as_ref()?.table.shard(shard)?.version())
    }

    pub(super) fn handle_received(&mut self, call: Call, shard: ShardId, version: Version) {
        let is_served = shard == self.home && self.serves();
        if !is_served && self.version(shard).is_some_and(|known| known < version) {
            return self.park(call, Awaited::Retry);
        }
        self.route(call);
    }

    pub(super) fn handle_reply(&mut self, id: Option<usize>, result: Result<Vec<u8>, FailureCode>) {
        let Some(flight) = id.and_then(|id| self.flights.remove(&id)) else { return };
        self.outcomes.push(Outcome::Took(self.now - flight.since));
        self.outcomes.push(Outcome::Ended(flight.call.id, result));
    }

    pub(super) fn handle_redirect(&mut self, id: Option<usize>, location: ShardLocation) {
        let (shard, version) = (ShardId(location.shard), location.version());
        self.outcomes
            .extend([Outcome::Learned(shard, version, location.leader), Outcome::Counted("redirected")]);
        let Some(Flight { call, to, .. }) = id.and_then(|id| self.flights.remove(&id)) else { return };
        if call.header.deadline <= self.now {
            return self.fail(&call, FailureCode::NotDelivered);
        }
        let is_stale = self.version(shard).is_some_and(|known| version < known);
        let may_follow = !is_stale && call.attempts < self.limits.calls.redirects;
        let is_cut_off = |node: &NodeId| self.routes.as_ref().is_some_and(|it| it.detours.contains_key(node));
        let is_useless = |node: &NodeId| [ME, to].contains(node) || call.relayed && is_cut_off(node);
        let next = location.node.or(location.leader).filter(|node| may_follow && !is_useless(node));
        match next {
            Some(node) => self.send(call.retried(), node, shard, version),
            None => self.park(call.retried(), Awaited::Retry),
        }
    }

    pub(super) fn handle_not_sent(&mut self, id: Option<usize>, code: Option<FailureCode>) {
        let Some(Flight { call, .. }) = id.and_then(|id| self.flights.remove(&id)) else { return };
        match code {
            Some(code) => self.fail(&call, code),
            None => self.park(call.retried(), Awaited::Retry),
        }
    }

    pub(super) fn handle_lost(&mut self, peer: NodeId, unsent: &[usize]) {
        for id in unsent {
            self.handle_not_sent(Some(*id), None);
        }
        for flight in self.land(|flight| flight.to == peer) {
            self.fail(&flight.call, FailureCode::Unknown);
        }
    }

    pub(super) fn handle_routes(&mut self, routes: Arc<Routes>) {
        self.routes = Some(routes);
        self.handle_routing_change();
    }

    pub(super) fn handle_routing_change(&mut self) {
        for call in self.unpark(|_| true) {
            self.route(call);
        }
    }

    pub(super) fn handle_persisted(&mut self) {
        for call in self.unpark(|waiting| waiting.awaited == Awaited::Disk) {
            self.route(call);
        }
    }

    pub(super) fn handle_tick(&mut self) {
        let now = self.now;
        for flight in self.land(|flight| flight.call.header.deadline <= now) {
            self.outcomes.push(Outcome::Expired(flight.call.id, flight.to));
        }
        for call in self.unpark(|waiting| waiting.call.header.deadline <= now) {
            self.fail(&call, FailureCode::NotDelivered);
        }
        let retries_disk = self.parked.iter().any(|it| it.awaited == Awaited::Disk && it.retry_at <= now);
        for call in self.unpark(|it| it.retry_at <= now || (retries_disk && it.awaited == Awaited::Disk)) {
            self.route(call.retried());
        }
    }

    pub(super) fn stop(&mut self) {
        for flight in self.land(|_| true) {
            self.fail(&flight.call, FailureCode::Unknown);
        }
        for call in self.unpark(|_| true) {
            self.fail(&call, FailureCode::NotDelivered);
        }
    }

    pub(super) const fn serves(&self) -> bool {
        matches!(self.admission, Admission::Deliver | Admission::Unpersisted)
    }

    /// When the next call expires or is retried.
    pub(super) fn due(&self) -> Option<Instant> {
        let parked = self.parked.iter().map(|waiting| waiting.retry_at.min(waiting.call.header.deadline));
        parked.chain(self.flights.values().map(|flight| flight.call.header.deadline)).min()
    }

    /// The numbers of pending and of parked calls.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.flights.len(), self.parked.len())
    }

    pub(super) fn in_flight(&self) -> Vec<usize> {
        self.flights.keys().copied().collect()
    }

    pub(super) fn peer_of(&self, id: usize) -> Option<NodeId> {
        self.flights.get(&id).map(|flight| flight.to)
    }

    pub(super) fn awaits(&self, peer: NodeId) -> bool {
        self.flights.values().any(|flight| flight.to == peer)
    }
}
