//! The members that this node knows: the view, and since when inactive members have been gone.

mod type_lists;
mod types;

use std::collections::BTreeMap;
use std::time::Duration;

use foca::State;
use gritmesh_runtime::{Instant, NodeId, NodeInfo};

use super::context::Context;
use crate::event::Effect;
use crate::identity::Identity;
use crate::limits::MembershipLimits;
use crate::message::{Member as SwimMember, Message, is_active};
use crate::swim::MEMBERS_MAX;
use crate::view::{ClusterEvent, Member, MemberState, View};
use type_lists::TypeLists;
pub(super) use type_lists::announced;

/// How long a node may stay connected after it has announced that it leaves. It still forwards calls for some
/// seconds.
const LEAVER_STAYS: Duration = Duration::from_secs(6);

/// The members that this node knows, including itself.
#[derive(Debug)]
pub(super) struct Members {
    view: View,
    /// Since when each inactive member has been gone.
    gone: BTreeMap<NodeId, Instant>,
    types: TypeLists,
}

/// The changes that [`Members::refresh`] has found.
#[derive(Debug, Default)]
pub(super) struct Refreshed {
    pub(super) view_changed: bool,
    /// Whether a member has returned without a restart of its process.
    pub(super) has_returned: bool,
    /// The members whose state has changed.
    pub(super) members: Vec<(NodeId, Presence)>,
}

/// Whether a member takes part in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Active,
    Gone,
    /// The member was gone, and this node has forgotten it.
    Forgotten,
}

impl Members {
    /// Creates the view of a node that knows no other member. `types` is the node's list of actor types.
    pub(super) fn new(now: Instant, info: NodeInfo, types: &[String]) -> Self {
        let lists = TypeLists::new(info.types, types);
        let mut own = Member::without_types(info, MemberState::Alive, now);
        lists.fill(&mut own);
        let view = View { version: 0, members: BTreeMap::from([(own.info.node_id, own)]) };
        Self { view, gone: BTreeMap::new(), types: lists }
    }

    pub(super) const fn view(&self) -> &View {
        &self.view
    }

    pub(super) fn is_active(&self, node: &NodeId) -> bool {
        self.view.members.get(node).is_some_and(|member| member.state.is_active())
    }

    /// Whether a member takes shards. One that stops or drains does not.
    pub(super) fn has_weight(&self, node: &NodeId) -> bool {
        self.view.members.get(node).is_some_and(|member| member.info.weight > 0)
    }

    pub(super) fn is_suspected(&self, node: &NodeId) -> bool {
        self.view.members.get(node).is_some_and(|member| member.state == MemberState::Unreachable)
    }

    /// Whether a member's state has changed after this time, or the member is forgotten.
    pub(super) fn has_changed_since(&self, node: &NodeId, time: Instant) -> bool {
        self.view.members.get(node).is_none_or(|member| member.since > time)
    }

    /// Whether the time since a member has been gone is recorded.
    #[cfg(any(test, feature = "worlds"))]
    pub(super) fn is_gone(&self, node: &NodeId) -> bool {
        self.gone.contains_key(node)
    }

    /// Whether a request for lists of actor types is scheduled.
    #[cfg(any(test, feature = "worlds"))]
    pub(super) const fn is_asking(&self) -> bool {
        self.types.asking
    }

    /// Updates the members that may have changed, and reports the changes.
    pub(super) fn refresh(&mut self, context: &mut Context) -> Refreshed {
        let mut refreshed = Refreshed::default();
        let mut touched = std::mem::take(&mut context.swim.requests.touched);
        if touched.is_empty() {
            return refreshed;
        }
        touched.sort_unstable();
        touched.dedup();
        let own = context.own_id();
        let current: BTreeMap<NodeId, SwimMember> = context
            .swim
            .members()
            .filter(|member| touched.binary_search(&member.id().node_id()).is_ok())
            .map(|member| (member.id().node_id(), member.clone()))
            .collect();
        for node in touched.into_iter().filter(|node| *node != own) {
            match current.get(&node) {
                Some(member) => self.update(member, &mut refreshed, context),
                None => self.remove(node, &mut refreshed, context),
            }
        }
        refreshed
    }

    /// Applies foca's current record of one member to the view.
    fn update(&mut self, member: &SwimMember, refreshed: &mut Refreshed, context: &mut Context) {
        let (now, node) = (context.now, member.id().node_id());
        let before = {
            let shared = &mut *context.swim.shared().lock();
            let before = shared.known.insert(node, member.clone());
            let incarnation = |member: &SwimMember| member.id().info().incarnation;
            shared.evidence.handle_record(node, incarnation(member), before.as_ref().map(incarnation));
            before
        };
        if before.as_ref() == Some(member) {
            return;
        }
        context.spread_soon();
        if is_active(member.state()) {
            self.gone.remove(&node);
        } else {
            self.gone.entry(node).or_insert(now);
        }
        let state = match member.state() {
            State::Alive => MemberState::Alive,
            State::Suspect => MemberState::Unreachable,
            State::Down if member.id().is_leaving() => MemberState::Left,
            State::Down => MemberState::Down,
        };
        let info = member.id().info().clone();
        let old = self.view.members.get(&node);
        if old.is_none() && !state.is_active() {
            // This node did not know the member before its death, so the view does not need it.
            return;
        }
        if old.is_some_and(|old| old.state == state && old.info == info) {
            return;
        }
        report(old, &info, state, &mut context.out);
        let since = old.filter(|old| old.state == state).map_or(now, |old| old.since);
        // If the member returns without a restart, a network partition has healed.
        refreshed.has_returned |= state.is_active()
            && old.is_some_and(|old| {
                old.state == MemberState::Down && old.info.incarnation == info.incarnation
            });
        refreshed.members.push((node, if state.is_active() { Presence::Active } else { Presence::Gone }));
        refreshed.view_changed = true;
        // A running member that announces a new list of actor types still hosts most of its old types. So the
        // old list stays valid until this node knows the new list.
        let mut member = match old.filter(|old| old.info.incarnation == info.incarnation) {
            Some(old) => Member { info, state, since, ..old.clone() },
            None => Member::without_types(info, state, since),
        };
        if !self.types.fill(&mut member) && state.is_active() {
            self.ask_for_types_soon(context);
        }
        self.view.members.insert(node, member);
    }

    /// Removes a member that foca has forgotten.
    fn remove(&mut self, node: NodeId, refreshed: &mut Refreshed, context: &mut Context) {
        let mut shared = context.swim.shared().lock();
        shared.known.remove(&node);
        shared.evidence.unverified.remove(&node);
        drop(shared);
        self.gone.remove(&node);
        refreshed.members.push((node, Presence::Forgotten));
        if self.view.members.remove(&node).is_some() {
            refreshed.view_changed = true;
            context.out.push(Effect::RemovePeer(node));
        }
    }

    /// Reports that the view has changed.
    pub(super) fn report_change(&mut self, context: &mut Context) {
        self.view.version += 1;
        let (version, members) = (self.view.version, self.view.active().count());
        context.out.push(Effect::ViewChanged);
        context.out.push(Effect::Notify(ClusterEvent::MembershipChanged { version, members }));
    }

    /// If the member table is full, forgets the member that has been inactive for longest.
    pub(super) fn make_room(&self, context: &mut Context) {
        if context.swim.shared().lock().known.len() >= MEMBERS_MAX
            && let Some((_, node)) = self.gone.iter().map(|(node, since)| (*since, *node)).min()
        {
            forget(node, context);
        }
    }

    /// Forgets members that have been inactive for long enough.
    pub(super) fn forget_old(&self, context: &mut Context) {
        let MembershipLimits { remembered, unmet_remembered, .. } = context.options.limits;
        let old: Vec<NodeId> = {
            let shared = context.swim.shared().lock();
            let after = |node: &NodeId| match shared.evidence.unverified.contains_key(node) {
                true => unmet_remembered.min(remembered),
                false => remembered,
            };
            let old = self.gone.iter().filter(|(node, since)| context.now - **since >= after(node));
            old.map(|(node, _)| *node).collect()
        };
        old.into_iter().for_each(|node| forget(node, context));
    }

    /// Forgets an inactive member at the operator's request. If it returns, it counts as a new member.
    pub(super) fn handle_forget(&self, node: NodeId, context: &mut Context) {
        if self.view.members.get(&node).is_some_and(|member| !member.state.is_active()) {
            forget(node, context);
        }
    }

    /// Handles changes of this node's own identity. Foca renews it when other members have declared this node
    /// down. Returns whether the view has changed.
    pub(super) fn follow_own_identity(&mut self, context: &mut Context) -> bool {
        if std::mem::take(&mut context.swim.requests.rejoined) {
            context.counters.rejoins += 1;
        }
        let identity = context.swim.own();
        if *identity == context.swim.shared().lock().own {
            return false;
        }
        let info = identity.info().clone();
        context.swim.resume();
        let mut member = self.own(context).clone();
        let changed = member.info != info;
        member.info = info;
        self.types.fill(&mut member);
        *self.own(context) = member;
        changed
    }

    /// Marks this node as a member that has left.
    pub(super) fn leave(&mut self, context: &Context) {
        let member = self.own(context);
        (member.state, member.since) = (MemberState::Left, context.now);
    }

    fn own(&mut self, context: &Context) -> &mut Member {
        self.view.members.get_mut(&context.own_id()).expect("a view contains its own node")
    }

    /// Sends what this node has observed about a member directly to other members, instead of waiting for
    /// gossip.
    pub(super) fn broadcast_observation(&self, member: SwimMember, context: &mut Context) {
        self.broadcast(&[Message::Observation { members: vec![member] }], context);
    }

    /// Sends the news that this node leaves directly to all members. Any of them may relay its calls through this node,
    /// and gossip may arrive only after this node has ended. The outcome of the last calls would then be unknown.
    pub(super) fn announce_leave(&self, gone: SwimMember, context: &mut Context) {
        let targets = self.other_active(usize::MAX, context);
        send_to_each(&targets, &[Message::Observation { members: vec![gone] }], context);
    }

    /// Sends messages directly to a limited number of other members. Each receiver gets all of them.
    fn broadcast(&self, messages: &[Message<'_>], context: &mut Context) {
        let targets = self.other_active(context.options.limits.told, context);
        send_to_each(&targets, messages, context);
    }

    /// Other active members. If there are more than `limit`, a random selection.
    pub(super) fn other_active(&self, limit: usize, context: &mut Context) -> Vec<NodeId> {
        let own = context.own_id();
        let mut others: Vec<NodeId> =
            self.view.active().map(|(node, _)| *node).filter(|node| *node != own).collect();
        if others.len() > limit {
            context.rng.shuffle(&mut others);
            others.truncate(limit);
        }
        others
    }

    /// The members that are down, sorted by id. The result also includes a member that is still connected long after it
    /// was reported to have left, because that report must be false.
    pub(super) fn down(&self, is_connected: impl Fn(&NodeId) -> bool, context: &Context) -> Vec<Identity> {
        let shared = context.swim.shared().lock();
        let stays = |node: &NodeId| {
            let gone_long = self.gone.get(node).is_some_and(|since| context.now - *since >= LEAVER_STAYS);
            gone_long && is_connected(node)
        };
        let down = self.view.members.iter().filter(|(node, member)| match member.state {
            MemberState::Down => true,
            MemberState::Left => stays(node),
            MemberState::Alive | MemberState::Unreachable => false,
        });
        down.filter_map(|(node, _)| shared.known.get(node)).map(|member| member.id().clone()).collect()
    }
}

fn send_to_each(targets: &[NodeId], messages: &[Message<'_>], context: &mut Context) {
    for body in messages.iter().map(Message::encode) {
        context.out.extend(targets.iter().map(|to| Effect::Send { to: *to, body: body.clone() }));
    }
}

fn forget(node: NodeId, context: &mut Context) {
    if let Some(member) = context.known(node) {
        context.swim.forget(member.id().clone());
    }
}

/// Reports a change of a member to the subscribers, and its address to the network.
fn report(old: Option<&Member>, info: &NodeInfo, state: MemberState, out: &mut Vec<Effect>) {
    let mut notify = |event| out.push(Effect::Notify(event));
    let mut was = old.map(|old| old.state).filter(|state| state.is_active());
    if let Some(old) = old.filter(|old| was.is_some() && old.info.incarnation != info.incarnation) {
        notify(ClusterEvent::NodeDown(old.info.clone()));
        was = None;
    }
    match (was, state) {
        (None, MemberState::Alive) => notify(ClusterEvent::NodeUp(info.clone())),
        (None, MemberState::Unreachable) => {
            notify(ClusterEvent::NodeUp(info.clone()));
            notify(ClusterEvent::NodeUnreachable(info.clone()));
        }
        (Some(MemberState::Unreachable), MemberState::Alive) => {
            notify(ClusterEvent::NodeReachable(info.clone()));
        }
        (Some(MemberState::Alive), MemberState::Unreachable) => {
            notify(ClusterEvent::NodeUnreachable(info.clone()));
        }
        (Some(_), MemberState::Down) => notify(ClusterEvent::NodeDown(info.clone())),
        (Some(_), MemberState::Left) => notify(ClusterEvent::NodeLeft(info.clone())),
        _ => {}
    }
    if state.is_active() && (was.is_none() || old.is_none_or(|old| old.info != *info)) {
        out.push(Effect::AddPeer(info.clone()));
    }
}
