//! Control: tracks the members of the cluster, and decides where its shards should be.
//!
//! Control connects two machines that do not depend on each other: [`Membership`] tracks the members, and
//! [`Placement`] tracks where each shard is and should be. Control sends the envelopes of both in one traffic
//! class. It publishes the view for callers, and the routes for callers and engines.
//!
//! ```text
//!   network ─► Membership ── view ──► Placement ─ targets ► engines
//!                  │  ▲                   │  ▲                 │
//!               gossip └── broadcasts ────┘  └──── reports ────┘
//!                  ▼                      ▼
//!               peers                 Routes, View ──► callers
//! ```
//!
//! **Deliberately absent.** Control does not handle calls between actors. The engines do.

mod event;
mod format_levels;
mod founding;
mod translation;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::VecDeque;
use std::sync::Arc;

use gritmesh_membership as membership;
use gritmesh_membership::{ClusterEvent, Membership};
use gritmesh_runtime::{ClusterId, Instant, NodeId, Rng};
use gritmesh_sharding as sharding;
use gritmesh_sharding::{Candidate, Descriptor, Placement, Routing, ShardTable};

pub(crate) use event::{Destination, Effect, Effects, Event, Persist, Persisting, Start};
use format_levels::FormatLevels;
use translation::{
    Hosts, InnerEffect, broadcast_version, candidate, failed_dial, for_placement, is_cut_off,
    notify_if_older, send, wake_followers,
};

use crate::engine::{Report, Routes};
use crate::limits::ControlLimits;
use crate::machine::Machine;
use crate::records;
use crate::wire::Topic;

/// Connects membership and placement. Each node has one Control.
#[derive(Debug)]
pub(crate) struct Control {
    me: NodeId,
    membership: Membership,
    placement: Placement,
    hosts: Hosts,
    candidates: Vec<Candidate>,
    shards: u32,
    member: bool,
    /// The shard table that was on the disk at startup.
    stored_table: Option<ShardTable>,
    /// Whether the disk has the shards' token ranges.
    table_stored: bool,
    /// The number of engines that are still creating the shards of a new cluster.
    founding: usize,
    engines: usize,
    inner_effects: VecDeque<InnerEffect>,
    malformed: u64,
    levels: FormatLevels,
    limits: ControlLimits,
}

impl Control {
    pub(crate) fn new(now: Instant, rng: Rng, start: Start) -> Result<Self, membership::OptionsError> {
        let me = start.membership.info.node_id;
        let mut rng = rng;
        let placement_rng = {
            let mut seed = [0; 32];
            rng.fill(&mut seed);
            gritmesh_runtime::Seed::new(seed).rng()
        };
        Ok(Self {
            me,
            membership: Membership::new(now, rng, start.membership_options, start.membership)?,
            placement: Placement::new(me, start.sharding_options, placement_rng),
            hosts: Hosts::none(),
            candidates: Vec::new(),
            shards: start.shards,
            member: false,
            table_stored: start.table.is_some(),
            stored_table: start.table,
            founding: if start.founding { start.engines } else { 0 },
            engines: start.engines,
            inner_effects: VecDeque::new(),
            malformed: 0,
            levels: FormatLevels::default(),
            limits: start.limits,
        })
    }

    pub(crate) const fn placement(&self) -> &Placement {
        &self.placement
    }

    pub(crate) fn membership_counters(&self) -> membership::Counters {
        self.membership.counters()
    }

    pub(crate) const fn malformed(&self) -> u64 {
        self.malformed
    }

    /// The highest format level that a shard on this node has had or that a peer has reported.
    pub(crate) fn format_level(&self) -> u8 {
        self.levels.highest()
    }

    fn tell_membership(&mut self, now: Instant, event: membership::Event<'_>) {
        let mut effects = Vec::new();
        self.membership.handle(now, event, &mut effects);
        self.inner_effects.extend(effects.into_iter().map(InnerEffect::Membership));
    }

    fn tell_placement(&mut self, now: Instant, event: sharding::Event) {
        let mut effects = Vec::new();
        self.placement.handle(now, event, &mut effects);
        self.inner_effects.extend(effects.into_iter().map(InnerEffect::Placement));
    }

    /// Passes a report about one shard to placement, which acts on all reports at the end of the batch.
    fn record(&mut self, now: Instant, report: sharding::Event) {
        let mut effects = Vec::new();
        self.placement.record(now, report, &mut effects);
        self.inner_effects.extend(effects.into_iter().map(InnerEffect::Placement));
    }

    /// Passes effects between membership and placement until there are none left.
    fn exchange_effects(&mut self, now: Instant, out: &mut Effects) {
        while let Some(inner_effects) = self.inner_effects.pop_front() {
            match inner_effects {
                InnerEffect::Membership(effect) => self.membership_effect(now, effect, out),
                InnerEffect::Placement(effect) => self.placement_effect(now, effect, out),
            }
        }
    }

    fn membership_effect(&mut self, now: Instant, effect: membership::Effect, out: &mut Effects) {
        use membership::Effect as From;
        match effect {
            From::Send { to, body } => send(to, &Topic::Membership(body), out),
            From::Dial { address } => out.push(Effect::Dial(address)),
            From::AddPeer(info) => out.push(Effect::AddPeer(info)),
            From::RemovePeer(node) => out.push(Effect::RemovePeer(node)),
            From::SetHello(hello) => out.push(Effect::SetHello(hello)),
            From::PersistCluster { cluster, founded } => {
                let mut changes = vec![records::cluster(cluster), records::founding(founded)];
                if founded {
                    changes.push(records::table(&self.initial_table()));
                }
                out.persist(Persist { what: Persisting::Cluster, changes });
            }
            From::ViewChanged => self.handle_view_change(now, out),
            From::DetoursChanged => self.publish(out),
            From::Notify(event) => {
                // A dead member answers no more calls, so the pending calls to it end now. The calls to a member that
                // leaves continue, because it answers them before it closes its connections.
                if let ClusterEvent::NodeDown(info) = &event {
                    out.push(Effect::Gone(info.node_id));
                } else if let ClusterEvent::NodeUnreachable(info) = &event {
                    wake_followers(self.placement.table(), self.me, info.node_id, out);
                }
                out.push(Effect::Notify(event));
            }
            From::Broadcast { bytes, .. } => self.descriptor(now, &bytes),
            From::Founded(cluster) => {
                self.become_member(now, cluster, out);
                self.found(now, out);
            }
            From::Joined(cluster) => self.become_member(now, cluster, out),
            From::Fatal(fatal) => out.push(Effect::Fatal(fatal.to_string())),
            From::Left => out.push(Effect::Left),
        }
    }

    fn placement_effect(&mut self, now: Instant, effect: sharding::Effect, out: &mut Effects) {
        use sharding::Effect as From;
        match effect {
            From::SetTarget { shard, voters, leader } => {
                out.push(Effect::SetTarget { shard, voters, leader })
            }
            From::Broadcast(descriptor) => {
                let bytes = descriptor.encode();
                let (key, version) = (u64::from(descriptor.shard.0), broadcast_version(&descriptor));
                let broadcast = membership::Broadcast { key, version, bytes: &bytes };
                self.tell_membership(now, membership::Event::Broadcast(broadcast));
                self.send_to_all(&bytes, out);
            }
            From::CheckLeadership(shard) => out.push(Effect::CheckLeadership(shard)),
            From::SendDescriptor { to, descriptor } => send(to, &Topic::Descriptor(descriptor.encode()), out),
            From::SendSummary { to, hash } => send(to, &Topic::Summary(hash), out),
            From::SendTable { to, table } => send(to, &Topic::Table(table.encode()), out),
            From::TableChanged => self.publish(out),
            From::Drained => out.push(Effect::Drained),
        }
    }

    /// In a small cluster, sends a shard's new descriptor to all members directly, so that few calls go to the
    /// wrong node. In a large cluster gossip is cheaper.
    pub(super) fn send_to_all(&self, descriptor: &[u8], out: &mut Effects) {
        let alive = self.candidates.iter().filter(|candidate| candidate.alive);
        if alive.clone().count() <= self.limits.told_directly {
            for peer in alive.filter(|candidate| candidate.node != self.me) {
                send(peer.node, &Topic::Descriptor(descriptor.to_vec()), out);
            }
        }
    }

    fn become_member(&mut self, now: Instant, cluster: ClusterId, out: &mut Effects) {
        self.member = true;
        out.push(Effect::Member(cluster));
        let candidates = self.candidates.clone();
        self.tell_placement(now, sharding::Event::Candidates(candidates));
    }

    fn handle_view_change(&mut self, now: Instant, out: &mut Effects) {
        let view = self.membership.view().clone();
        let candidate = |member| candidate(member, self.levels.found());
        let candidates: Vec<Candidate> = view.members.values().filter_map(candidate).collect();
        let (moved, others) = (self.hosts.update(view.members.values()), candidates != self.candidates);
        out.push(Effect::View(Arc::new(view)));
        if moved || others {
            self.publish(out);
        }
        if others {
            self.candidates.clone_from(&candidates);
        }
        if others && self.member {
            self.tell_placement(now, sharding::Event::Candidates(candidates));
        }
    }

    /// Records the format level of a shard on this node. From then on, a member that does not support this
    /// level counts as dead in placement.
    fn handle_format_level(&mut self, now: Instant, level: u8, out: &mut Effects) {
        if self.levels.find(level) {
            self.handle_view_change(now, out);
        }
    }

    fn publish(&mut self, out: &mut Effects) {
        let Some(table) = self.placement.table() else { return };
        if !std::mem::replace(&mut self.table_stored, true) {
            let changes = vec![records::table(table)];
            out.persist(Persist { what: Persisting::Table, changes });
        }
        let routing = Routing::new(table, self.hosts.hosting());
        let view = self.membership.view();
        let cut_off = table.shards().iter().filter(|shard| is_cut_off(view, shard)).map(|shard| shard.id);
        let detours = self.membership.detours();
        let routes = Routes { routing, table: table.clone(), cut_off: cut_off.collect(), detours };
        out.push(Effect::Routes { routes: Arc::new(routes), mixed: self.hosts.are_mixed() });
    }

    fn handle_received(&mut self, now: Instant, from: NodeId, body: &[u8], out: &mut Effects) {
        let Ok(topic) = Topic::from_bytes(body) else {
            self.malformed += 1;
            return;
        };
        match topic {
            Topic::Membership(bytes) => {
                self.tell_membership(now, membership::Event::Received { from, body: &bytes });
            }
            Topic::Descriptor(bytes) => self.descriptor(now, &bytes),
            Topic::FormatLevel(level) => self.levels.report(level),
            Topic::Summary(hash) if self.member => {
                notify_if_older(self.membership.view(), from, self.levels.found(), out);
                self.tell_placement(now, sharding::Event::Summary { from, hash });
            }
            Topic::Summary(_) => {}
            Topic::Table(bytes) => match ShardTable::decode(&bytes) {
                Ok(table) if self.member => {
                    self.tell_placement(now, sharding::Event::TableFrom { from, table })
                }
                Ok(_) => {}
                Err(_) => self.malformed += 1,
            },
        }
    }

    fn descriptor(&mut self, now: Instant, bytes: &[u8]) {
        match Descriptor::decode(bytes) {
            Ok(descriptor) => self.record(now, sharding::Event::Descriptor(descriptor)),
            Err(_) => self.malformed += 1,
        }
    }

    fn drain(&mut self, now: Instant, announcement: membership::Event<'_>, out: &mut Effects) {
        self.tell_membership(now, announcement);
        // Placement needs the new view before the drain, because the view says whether this node keeps its replicas.
        self.exchange_effects(now, out);
        self.tell_placement(now, sharding::Event::Drain);
    }

    fn handle_start(&mut self, now: Instant, out: &mut Effects) {
        self.handle_view_change(now, out);
        if let Some(cluster) = self.membership.cluster() {
            self.become_member(now, cluster, out);
            match self.founding {
                0 => self.restore_table(now),
                _ => self.found(now, out),
            }
        }
        self.handle_tick(now);
    }

    fn handle_tick(&mut self, now: Instant) {
        if self.membership.next_deadline().is_some_and(|due| due <= now) {
            self.tell_membership(now, membership::Event::Tick);
        }
        if self.placement.next_deadline().is_some_and(|due| due <= now) {
            self.tell_placement(now, sharding::Event::Tick);
        }
    }
}

impl Machine for Control {
    type Event = Event;
    type Persist = Persist;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, event: Event, out: &mut Effects) {
        match event {
            Event::Start => self.handle_start(now, out),
            Event::Tick => self.handle_tick(now),
            Event::Connected(hello) => self.tell_membership(now, membership::Event::Connected(&hello)),
            Event::Received { from, body } => self.handle_received(now, from, &body, out),
            Event::Lost { peer, reason } => {
                self.tell_membership(now, membership::Event::Lost { peer, reason })
            }
            Event::Resolved { name, addresses } => {
                let event = membership::Event::Resolved { name: &name, addresses: &addresses };
                self.tell_membership(now, event);
            }
            Event::DialFailed { address, destination } => {
                self.tell_membership(now, failed_dial(&address, destination));
            }
            Event::Refused { address, by_us, refusal } => {
                let event =
                    membership::Event::Refused { address: address.as_deref(), by_us, refusal: &refusal };
                self.tell_membership(now, event);
            }
            Event::Persisted { what: Persisting::Cluster, result: Ok(()) } => {
                self.tell_membership(now, membership::Event::ClusterPersisted);
            }
            Event::Persisted { what: Persisting::Table, result: Ok(()) } => {}
            Event::Persisted { result: Err(error), .. } => {
                out.push(Effect::Fatal(format!("the node's own records cannot be written: {error}")));
            }
            Event::Busy(is_busy) => self.tell_placement(now, sharding::Event::Busy(is_busy)),
            Event::Declined(shard) => self.tell_placement(now, sharding::Event::Declined(shard)),
            Event::Needed(shard, node) => self.tell_placement(now, sharding::Event::Needed { shard, node }),
            Event::Report(Report::Founded) => self.handle_founded(out),
            Event::Report(Report::Level(level)) => self.handle_format_level(now, level, out),
            Event::Report(report) => for_placement(report).into_iter().for_each(|it| self.record(now, it)),
            Event::Drain => self.drain(now, membership::Event::SetWeight(0), out),
            Event::Stop => self.drain(now, membership::Event::AnnounceStop, out),
            Event::Undrain { weight } => {
                self.tell_membership(now, membership::Event::SetWeight(weight));
                self.tell_placement(now, sharding::Event::Undrain);
            }
            Event::Forget(node) => self.tell_membership(now, membership::Event::Forget(node)),
            Event::SetTypes { types, build, decision } => {
                let event = membership::Event::SetTypes { types: &types, build: &build, decision };
                self.tell_membership(now, event);
            }
            Event::Leave => {
                // Announce a stop first, so that the node keeps its replicas even if it leaves without
                // an earlier `Event::Stop`.
                self.tell_membership(now, membership::Event::AnnounceStop);
                self.tell_membership(now, membership::Event::Leave);
            }
        }
        self.exchange_effects(now, out);
    }

    fn flush(&mut self, now: Instant, out: &mut Effects) {
        while self.placement.is_in_series() {
            self.tell_placement(now, sharding::Event::Tick);
            self.exchange_effects(now, out);
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        let deadlines = [self.membership.next_deadline(), self.placement.next_deadline()];
        deadlines.into_iter().flatten().min()
    }

    fn tick() -> Event {
        Event::Tick
    }
}
