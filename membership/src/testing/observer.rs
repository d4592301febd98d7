//! Watches one machine from outside, as its driver does, and checks rules that hold after every event.
//!
//! * The effects announce every change of the view, the addresses, the detours and the hello.
//! * The events for subscribers follow each other in a possible order, and add up to the view.
//! * A member is declared down only for one of the documented reasons, and never early.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{Incarnation, Instant, LossReason, NodeId, NodeInfo};
use gritmesh_testkit::require;

use crate::membership::leftovers::refutations;
use crate::message::Message;
use crate::{ClusterEvent, Effect, Event, Member, MemberState, Membership, Options, View};

/// What the driver of one process knows from the events and the effects.
pub(crate) struct Observer {
    options: Options,
    view: View,
    detours: BTreeMap<NodeId, Vec<NodeId>>,
    hello: Hello,
    addresses: BTreeMap<NodeId, NodeInfo>,
    /// The other active members, according to the events for subscribers.
    subscribed: BTreeMap<NodeId, (Incarnation, MemberState)>,
    /// The number of active members, according to these events.
    active: usize,
    peers: BTreeMap<NodeId, Peer>,
    /// The last version of each broadcast, and when it arrived.
    broadcasts: BTreeMap<u64, (u64, Instant)>,
    has_left: bool,
}

/// The signs of life and of death that a node has got from another one.
#[derive(Debug, Default)]
struct Peer {
    connected: Option<Incarnation>,
    heard: Instant,
    /// Since when the peer has not answered a request to introduce itself.
    asked: Option<Instant>,
    /// How many suspicions the peer had refuted before the current one, and when this number changed.
    refuted: (u16, Instant),
    reset: Option<Reset>,
    /// When a second dial failed after a reset.
    refused: Option<Instant>,
}

/// A connection that was reset, and has not been opened again.
#[derive(Debug)]
struct Reset {
    address: String,
    /// Until when failed dials count.
    until: Instant,
    first_failure: Option<Instant>,
}

/// The kind of event that has changed a view.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Cause {
    Tick,
    Message(NodeId),
    Lost(NodeId),
    Other,
}

impl Observer {
    pub(crate) fn new(machine: &Membership, options: Options) -> Self {
        Self {
            options,
            view: machine.view().clone(),
            detours: BTreeMap::new(),
            hello: machine.hello(),
            addresses: BTreeMap::new(),
            subscribed: BTreeMap::new(),
            active: 1,
            peers: BTreeMap::new(),
            broadcasts: BTreeMap::new(),
            has_left: false,
        }
    }

    /// Passes an event to the machine, and returns the effects.
    ///
    /// # Errors
    /// The rule that the machine has broken.
    pub(crate) fn handle(
        &mut self,
        machine: &mut Membership,
        now: Instant,
        event: Event<'_>,
    ) -> Result<Vec<Effect>, String> {
        let (before, leaves, mut out) = (machine.counters(), matches!(event, Event::Leave), Vec::new());
        let is_frequent = matches!(event, Event::Tick | Event::Received { .. });
        let dialled = if let Event::DialFailed { address } = event { Some(address) } else { None };
        let cause = self.note_event(now, &event);
        machine.handle(now, event, &mut out);
        let after = machine.counters();
        self.note_dials(now, dialled, after.stalls > before.stalls);
        if let Cause::Message(from) = cause
            && after.unexpected == before.unexpected
        {
            let (peer, member) = (self.peers.entry(from).or_default(), self.view.members.get(&from));
            if member.is_some_and(|member| peer.connected == Some(member.info.incarnation)) {
                peer.heard = now;
            }
        }
        require(after.swim_errors == 0, || "foca reports an error".into())?;
        require(!self.has_left || out.iter().all(|it| *it == Effect::Left), || {
            format!("{out:?} after leaving")
        })?;
        self.has_left |= leaves;
        out.iter().try_for_each(|effect| self.note_effect(now, effect))?;
        let has_changed = self.view != *machine.view();
        if has_changed {
            let is_announced =
                out.contains(&Effect::ViewChanged) && machine.view().version > self.view.version;
            require(is_announced, || "the view changes without an announcement".into())?;
            self.check_changes(now, cause, machine.view())?;
            self.view = machine.view().clone();
        }
        if has_changed || !is_frequent || out.iter().any(|effect| !matches!(effect, Effect::Send { .. })) {
            self.check_announced(machine)?;
        }
        for (node, _) in self.view.active().filter(|(_, member)| member.state == MemberState::Unreachable) {
            let (peer, count) = (self.peers.entry(*node).or_default(), refutations(machine, *node));
            if peer.refuted.0 != count {
                peer.refuted = (count, now);
            }
        }
        self.check_detours(machine, &out)?;
        Ok(out)
    }

    fn note_event(&mut self, now: Instant, event: &Event<'_>) -> Cause {
        match *event {
            Event::Tick => return Cause::Tick,
            Event::Received { from, .. } => {
                self.peers.entry(from).or_default().asked = None;
                return Cause::Message(from);
            }
            Event::Connected(hello) => {
                let peer = self.peers.entry(hello.info.node_id).or_default();
                (peer.connected, peer.reset) = (Some(hello.info.incarnation), None);
            }
            Event::Lost { peer: node, reason } => {
                let peer = self.peers.entry(node).or_default();
                peer.connected = None;
                if let Some(member) = self.view.members.get(&node).filter(|member| member.state.is_active())
                    && matches!(reason, LossReason::Reset | LossReason::Closed)
                {
                    let (address, until) =
                        (member.info.peer_address.to_string(), now + self.options.reset_window);
                    peer.reset = Some(Reset { address, until, first_failure: None });
                }
                return Cause::Lost(node);
            }
            _ => {}
        }
        Cause::Other
    }

    /// Counts a failed dial against the peer at that address. A stall of this node does not use up the time for dials.
    fn note_dials(&mut self, now: Instant, failed: Option<&str>, has_stalled: bool) {
        for peer in self.peers.values_mut() {
            let Some(reset) = &mut peer.reset else { continue };
            if has_stalled {
                reset.until = reset.until.max(now + self.options.reset_window) + self.options.stall_grace;
            }
            // After a short stall, the end of the window is handled late.
            let counts = failed == Some(&reset.address) && now <= reset.until + self.options.stall_after;
            if counts && now - *reset.first_failure.get_or_insert(now) >= self.options.redial_after {
                peer.refused = Some(now);
            }
        }
    }

    fn note_effect(&mut self, now: Instant, effect: &Effect) -> Result<(), String> {
        match effect {
            Effect::Send { to, body } => {
                require(*to != self.hello.info.node_id, || "it sends a message to itself".into())?;
                let message =
                    Message::decode(body).map_err(|error| format!("it sends invalid bytes: {error}"))?;
                if matches!(message, Message::Introduce { asks: true, .. }) {
                    self.peers.entry(*to).or_default().asked.get_or_insert(now);
                }
            }
            Effect::AddPeer(info) => drop(self.addresses.insert(info.node_id, info.clone())),
            Effect::RemovePeer(node) => drop(self.addresses.remove(node)),
            Effect::SetHello(hello) => self.hello = hello.clone(),
            Effect::Notify(event) => return self.note_subscribed(event),
            Effect::Broadcast { key, version, .. } => {
                let is_old = |(last, at)| last >= *version && now - at < self.options.limits.version_memory;
                let last = self.broadcasts.insert(*key, (*version, now));
                require(!last.is_some_and(is_old), || format!("{effect:?} follows {last:?}"))?;
            }
            _ => {}
        }
        Ok(())
    }

    fn note_subscribed(&mut self, event: &ClusterEvent) -> Result<(), String> {
        use MemberState::{Alive, Unreachable};
        let (info, from, to): (_, &[_], _) = match event {
            ClusterEvent::NodeUp(info) => (info, &[None], Some(Alive)),
            ClusterEvent::NodeUnreachable(info) => (info, &[Some(Alive)], Some(Unreachable)),
            ClusterEvent::NodeReachable(info) => (info, &[Some(Unreachable)], Some(Alive)),
            ClusterEvent::NodeDown(info) | ClusterEvent::NodeLeft(info) => {
                (info, &[Some(Alive), Some(Unreachable)], None)
            }
            ClusterEvent::MembershipChanged { members, .. } => {
                self.active = *members;
                return Ok(());
            }
        };
        let was = self.subscribed.remove(&info.node_id);
        self.subscribed.extend(to.map(|state| (info.node_id, (info.incarnation, state))));
        let is_possible = from.iter().any(|state| was == state.map(|state| (info.incarnation, state)));
        require(is_possible, || format!("{event:?} follows {was:?}"))
    }

    /// Compares what the effects have announced with the state of the machine.
    fn check_announced(&self, machine: &Membership) -> Result<(), String> {
        let (own, members) = (&self.hello.info, &self.view.members);
        require(self.hello == machine.hello(), || "the hello changes without an announcement".into())?;
        require(members[&own.node_id].info == *own, || "its own member differs from its hello".into())?;
        let others = || self.view.active().filter(|(node, _)| **node != own.node_id);
        let states = others().map(|(node, member)| (*node, (member.info.incarnation, member.state)));
        let are_equal = states.eq(self.subscribed.clone()) && self.active == self.view.active().count();
        require(are_equal, || {
            format!("subscribers know {:?}, but the view is {members:?}", self.subscribed)
        })?;
        let are_current = others().all(|(node, member)| self.addresses.get(node) == Some(&member.info))
            && self.addresses.keys().all(|node| members.contains_key(node));
        require(are_current, || {
            format!("the network knows {:?}, but the view is {members:?}", self.addresses)
        })
    }

    fn check_detours(&mut self, machine: &Membership, out: &[Effect]) -> Result<(), String> {
        let detours = machine.detours();
        let is_announced = detours == self.detours || out.contains(&Effect::DetoursChanged);
        require(is_announced, || format!("the detours become {detours:?} without an announcement"))?;
        for (target, relays) in &detours {
            let is_usable = |(index, relay): (usize, &NodeId)| {
                relay != target && self.subscribed.contains_key(relay) && !relays[..index].contains(relay)
            };
            let leads_there = self.subscribed.contains_key(target)
                && !relays.is_empty()
                && relays.iter().enumerate().all(is_usable);
            require(leads_there, || format!("the detour to {target:?} leads through {relays:?}"))?;
        }
        self.detours = detours;
        Ok(())
    }

    fn check_changes(&self, now: Instant, cause: Cause, view: &View) -> Result<(), String> {
        for (node, old) in self.view.active().filter(|(node, _)| **node != self.hello.info.node_id) {
            let new =
                view.members.get(node).ok_or_else(|| format!("it forgets the active member {node:?}"))?;
            let unknown = Peer::default();
            let peer = self.peers.get(node).unwrap_or(&unknown);
            let is_right = if new.info.incarnation != old.info.incarnation {
                // Only reports of others are checked: a failed probe may still restore a false identity for a moment.
                [Cause::Tick, Cause::Message(*node)].contains(&cause)
                    || peer.connected != Some(old.info.incarnation)
            } else {
                new.state.is_active() || self.may_be_gone(now, cause, old, peer)
            };
            let is_dated = new.since == now || (new.state, new.since) == (old.state, old.since);
            require(is_right && is_dated, || {
                format!("{cause:?} changes {old:?} to {new:?}, after {peer:?}")
            })?;
        }
        Ok(())
    }

    /// Whether the node has a reason to believe that an active member is down or has left.
    fn may_be_gone(&self, now: Instant, cause: Cause, member: &Member, peer: &Peer) -> bool {
        let (options, node, silent) = (&self.options, member.info.node_id, now - peer.heard);
        let is_suspected = member.state == MemberState::Unreachable;
        match cause {
            Cause::Tick => {
                let is_silent = options.limits.small_members > 0 && silent >= options.detection;
                let suspicion = if is_silent { options.suspicion_min } else { options.suspicion };
                is_suspected && now - member.since.max(peer.refuted.1) >= suspicion
                    || peer.refused == Some(now)
                    || peer.asked.is_some_and(|asked| now - asked >= Duration::from_millis(250))
            }
            Cause::Message(from) => {
                let is_connected = peer.connected == Some(member.info.incarnation);
                from == node || is_suspected || !is_connected || silent >= options.suspicion_min * 2
            }
            Cause::Lost(lost) => lost == node && peer.asked.is_some(),
            Cause::Other => false,
        }
    }
}
