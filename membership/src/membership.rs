//! The machine of this crate: it handles events, returns effects, and has one next deadline.
//!
//! [`Membership`] consists of parts that own their state and do not depend on each other. It passes facts
//! between them. All parts use the same `Context`: foca, the timers, the options, and the current event.
//!
//! | part | state |
//! |---|---|
//! | `cluster` | this node's cluster, the seed addresses, and the connected peers |
//! | `members` | the view, and the lists of actor types |
//! | `suspicions` | when this node last heard from each member |
//! | `lists` | the exchange of whole member lists |
//! | `lost_connections` | members whose connections ended unexpectedly |
//! | `verifications` | reports of peers that this node verifies |
//! | `detours` | the members that this node reaches only through others |

mod alarm;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod cases;
mod cluster;
mod context;
mod detours;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod leftovers;
mod lost_connections;
mod members;
mod messages;
mod news;
mod seeds;
mod suspicion;
mod sync;
mod verification;

use std::collections::BTreeMap;
use std::time::Duration;

use foca::State;
use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{ClusterId, Instant, NodeId, Rng, Seed};

use crate::event::{Counters, Effect, Event};
use crate::message::{Member as SwimMember, digest_of};
use crate::options::{Options, OptionsError, Start};
use crate::swim::{Swim, SwimTimer};
use crate::view::View;

use alarm::Alarm;
use cluster::Cluster;
use context::Context;
use detours::Detours;
use lost_connections::LostConnections;
use members::{Members, Presence, announced};
use seeds::Seeds;
use suspicion::{Suspicions, declare_down};
use sync::ListExchange;
use verification::Verifications;

/// The membership of the cluster, as one node sees it.
#[derive(Debug)]
pub struct Membership {
    context: Context,
    cluster: Cluster,
    members: Members,
    suspicions: Suspicions,
    lists: ListExchange,
    lost_connections: LostConnections,
    verifications: Verifications,
    detours: Detours,
}

impl Membership {
    /// Creates the membership of a node that starts at `now`. The first tick is due immediately.
    ///
    /// # Errors
    /// If an option or a value that the operator has set is out of bounds.
    pub fn new(now: Instant, mut rng: Rng, options: Options, start: Start) -> Result<Self, OptionsError> {
        options.validate()?;
        start.validate()?;
        let Start { mut info, types, cluster, seeds, own_addresses } = start;
        let types = announced(types, &options, None);
        info.types = digest_of(&types).expect("the list is sorted and has no duplicates");
        let mut bytes = [0; 32];
        rng.fill(&mut bytes);
        let swim = Swim::new(info.clone(), &options, Seed::new(bytes).child("swim").rng());
        let seeds = Seeds::new(&seeds, &own_addresses, options.dial_retry, options.limits.name_refresh);
        let members = Members::new(now, info, &types);
        let detours = Detours::new(options.probe_period);
        let mut context = Context::new(now, options, rng, swim, types.into());
        context.cluster = cluster;
        context.set_alarm(Duration::ZERO, Alarm::Start);
        Ok(Self {
            context,
            cluster: Cluster::new(seeds, cluster.is_some()),
            members,
            suspicions: Suspicions::default(),
            lists: ListExchange::default(),
            lost_connections: LostConnections::default(),
            verifications: Verifications::default(),
            detours,
        })
    }

    /// Handles one event and appends the resulting effects.
    pub fn handle(&mut self, now: Instant, event: Event<'_>, out: &mut Vec<Effect>) {
        self.context.now = now;
        std::mem::swap(&mut self.context.out, out);
        if let Some(late) = self.context.detect_stall() {
            self.suspicions.ignore_stall(late);
            self.cluster.forget_duplicate();
        }
        self.context.swim.shared().lock().now = now;
        self.handle_event(event);
        self.process_requests();
        std::mem::swap(&mut self.context.out, out);
    }

    /// When the machine needs an [`Event::Tick`].
    pub fn next_deadline(&self) -> Option<Instant> {
        self.context.next_due()
    }

    /// The current view of all members.
    pub const fn view(&self) -> &View {
        self.members.view()
    }

    /// Active members that do not answer this node directly. Each has a list of members through which this
    /// node can reach it.
    pub fn detours(&self) -> BTreeMap<NodeId, Vec<NodeId>> {
        self.detours.all(|relay| self.members.has_weight(relay))
    }

    /// The cluster that this node belongs to, once its id is on disk.
    pub const fn cluster(&self) -> Option<ClusterId> {
        self.context.cluster
    }

    /// The hello that this node sends to new peers.
    pub fn hello(&self) -> Hello {
        self.context.hello()
    }

    /// The counters since the start.
    pub fn counters(&self) -> Counters {
        let Context { swim, counters, .. } = &self.context;
        let shared = swim.shared().lock();
        Counters {
            swim_errors: swim.errors,
            overflowed: counters.overflowed + shared.overflowed,
            ..*counters
        }
    }

    fn handle_event(&mut self, event: Event<'_>) {
        let context = &mut self.context;
        match event {
            Event::Tick => self.handle_tick(),
            _ if self.cluster.is_leaving() => {}
            Event::Connected(hello) => self.handle_connected(hello),
            Event::Received { from, body } => self.handle_received(from, body),
            Event::Lost { peer, reason } => self.handle_lost(peer, reason),
            Event::DialFailedLocally { address } => self.cluster.handle_dial_failed(address),
            Event::DialFailed { address } => {
                self.cluster.handle_dial_failed(address);
                self.lost_connections.handle_dial_failed(address, context);
            }
            Event::Resolved { name, addresses } => self.cluster.handle_resolved(name, addresses, context),
            Event::LedBack { address } => self.cluster.handle_led_back(address, context),
            Event::OwnAddress { address } => self.cluster.handle_own_address(address, context),
            Event::OwnIdentity { address } => {
                let later = self.verifications.searched_at(context.now, address);
                self.cluster.handle_own_identity(address, later, context);
            }
            Event::Refused { address, by_us, refusal } => {
                self.cluster.handle_refused(address, by_us, refusal, context);
            }
            Event::ClusterPersisted => {
                if self.cluster.handle_persisted(context) {
                    self.lists.pull_soon(context);
                }
            }
            Event::SetWeight(weight) => self.members.handle_own_weight(weight, context),
            Event::AnnounceStop => self.members.handle_own_stop(context),
            Event::SetTypes { types, build, decision } => {
                self.members.handle_own_types(types, build, decision, context);
            }
            Event::Forget(node) => self.members.handle_forget(node, context),
            Event::Leave => self.handle_leave(),
            Event::Broadcast(broadcast) => {
                let known = context.swim.broadcast(broadcast.key, broadcast.version, broadcast.bytes);
                context.counters.overflowed += u64::from(!known);
            }
        }
    }

    /// Handles all due alarms. Alarms that are set meanwhile wait for the next tick, so the loop ends.
    fn handle_tick(&mut self) {
        for alarm in self.context.due_alarms() {
            // A member that was forgotten or replaced returns with the same identity and incarnation. So only the time
            // tells an earlier suspicion from the current one.
            if alarm.suspicion().is_some_and(|(node, began)| self.members.has_changed_since(&node, began)) {
                continue;
            }
            if !self.cluster.is_leaving() {
                self.handle_alarm(alarm);
            } else if matches!(alarm, Alarm::Left) {
                self.context.out.push(Effect::Left);
            }
            self.process_requests();
        }
    }

    fn handle_alarm(&mut self, alarm: Alarm) {
        let context = &mut self.context;
        match alarm {
            Alarm::Swim(timer) => context.swim.fire(timer),
            Alarm::Suspicion { timer, began } => {
                if let Some(node) = self.suspicions.handle_due(timer, began, context) {
                    self.broadcast_if_down(node);
                }
            }
            Alarm::Start => {
                context.out.push(Effect::SetHello(context.hello()));
                self.cluster.start(context);
                sync::start_periods(context);
            }
            Alarm::Found => self.cluster.found_if_agreed(context),
            Alarm::Name => self.cluster.watch_name(context),
            Alarm::AskClusters => self.cluster.ask_clusters(context),
            Alarm::Seed(index) => self.cluster.check_seed(index, context),
            Alarm::Pull => {
                let peers: Vec<NodeId> =
                    context.cluster.into_iter().flat_map(|own| self.cluster.peers_of(own)).collect();
                self.lists.pull(&peers, context);
            }
            Alarm::Compare => {
                self.compare();
                sync::schedule_comparison(&mut self.context);
            }
            Alarm::CompareOnce => {
                self.lists.begin_comparison();
                self.compare();
            }
            Alarm::Spread => context.spread(),
            Alarm::ContactDown => {
                self.members.forget_old(context);
                self.cluster.dial_vacant_seeds(self.members.view(), context);
                let down = self.members.down(|node| self.cluster.is_connected(node), context);
                sync::contact_down(down, context);
            }
            Alarm::ContactAllDown { after } => {
                let down = self.members.down(|node| self.cluster.is_connected(node), context);
                self.lists.contact_all_down(down, after, context);
            }
            Alarm::Types => self.members.ask_for_types(context),
            Alarm::Redial(peer) => self.lost_connections.redial(peer, context),
            Alarm::LostConnectionExpired(peer) => self.lost_connections.expire(peer, context),
            Alarm::RemoveStranger(peer) => self.remove_stranger(peer),
            Alarm::RefutationDue { identity, incarnation, .. } => {
                if declare_down(&identity, incarnation, context) {
                    self.broadcast_if_down(identity.node_id());
                }
            }
            Alarm::RefutationLate { identity, incarnation } => {
                let peers = context.cluster.into_iter().flat_map(|own| self.cluster.peers_of(own));
                suspicion::ask_for_refutation(identity, incarnation, peers, context);
            }
            Alarm::DialUnverified => self.verifications.dial_unverified(context),
            Alarm::Unverified { node, incarnation } => {
                verification::suspect_unverified(node, incarnation, self.cluster.connected(), context);
            }
            Alarm::Claim { node, began } => self.verifications.decide_claim(node, began, context),
            Alarm::DirectAnswerDue(node) => {
                if self.detours.is_missing(context.now, node) {
                    context.out.push(Effect::DetoursChanged);
                }
            }
            Alarm::Left => {}
        }
    }

    /// Leaves the cluster: the node takes a last identity that is marked as leaving, and declares this
    /// identity down. All members that learn of it know that the node left on purpose and did not fail.
    fn handle_leave(&mut self) {
        if self.context.cluster.is_some() {
            self.context.swim.leave();
            self.process_requests();
            let gone = SwimMember::new(self.context.swim.own().clone(), 0, State::Down);
            self.members.announce_leave(gone, &mut self.context);
        }
        self.cluster.leave();
        self.members.leave(&self.context);
        self.handle_view_change();
        self.context.set_alarm(self.context.options.leave_linger, Alarm::Left);
    }

    /// Sends a hash of this node's member list to a random member.
    fn compare(&mut self) {
        let context = &mut self.context;
        if context.cluster.is_some()
            && let Some(node) = self.members.other_active(1, context).first().copied()
        {
            self.lists.compare(node, context);
        }
    }

    /// Sends the news of a member's death directly to other members, if foca has declared the member down.
    fn broadcast_if_down(&mut self, node: NodeId) {
        self.process_requests();
        if let Some(member) = self.context.known(node).filter(|member| member.state() == State::Down) {
            self.members.broadcast_observation(member, &mut self.context);
        }
    }

    /// Handles the requests of foca until there are none left.
    fn process_requests(&mut self) {
        loop {
            if self.members.follow_own_identity(&mut self.context) {
                self.handle_view_change();
            }
            self.refresh();
            let started_any = !self.cluster.is_leaving() && self.start_verifications();
            for (after, timer) in std::mem::take(&mut self.context.swim.requests.timers) {
                self.schedule(after, timer);
            }
            let context = &mut self.context;
            let own = context.own_id();
            let sends = std::mem::take(&mut context.swim.requests.sends).into_iter();
            context
                .out
                .extend(sends.filter(|(to, _)| *to != own).map(|(to, body)| Effect::Send { to, body }));
            let requests = &context.swim.requests;
            if !started_any && requests.touched.is_empty() && requests.timers.is_empty() {
                break;
            }
        }
        self.report_arrivals();
        self.handle_answers();
    }

    /// Schedules a timer that foca has requested. For a timer that ends a suspicion, `after` is ignored, because
    /// `suspicions` computes its own deadline.
    fn schedule(&mut self, after: Duration, timer: SwimTimer) {
        let context = &mut self.context;
        let SwimTimer::ChangeSuspectToDown { member_id, .. } = &timer else {
            return context.set_alarm(after, Alarm::Swim(timer));
        };
        let node = member_id.node_id();
        if let Some(message) = self.suspicions.handle_failed_probe(node, context) {
            // All members must measure the suspect's silence from the same moment. So this message goes to every
            // member, even if there are more than `limits.told`.
            for to in self.members.other_active(usize::MAX, context) {
                if to != node {
                    context.send(to, &message);
                }
            }
        }
        self.suspicions.begin(timer, node, context);
    }

    /// Applies the changes of members to the view and to all parts.
    fn refresh(&mut self) {
        let context = &mut self.context;
        let refreshed = self.members.refresh(context);
        for (node, presence) in refreshed.members {
            match presence {
                Presence::Active => self.suspicions.add(node, context.now),
                Presence::Gone => {
                    self.suspicions.remove(node);
                    self.lost_connections.forget(node);
                }
                Presence::Forgotten => self.suspicions.remove(node),
            }
        }
        if refreshed.has_returned {
            // Other members that are down may be reachable again too.
            self.lists.contact_all_soon(context);
        }
        if refreshed.view_changed {
            context.swim.resize(&context.options);
            self.handle_view_change();
            self.members.make_room(&mut self.context);
        }
    }

    fn handle_view_change(&mut self) {
        let context = &mut self.context;
        if context.swim.active_others() == 0 {
            self.lists.forget_list();
        } else if context.cluster.is_some() {
            self.lists.pull_soon(context);
            self.lists.compare_soon(context);
        }
        self.members.report_change(context);
    }
}

#[cfg(test)]
mod tests;
