//! Decides when a suspected member is declared down.
//!
//! Foca starts a suspicion when a probe fails. The next probe may come soon after a crash or much later, so
//! the time until the detection would vary. In a small cluster, all nodes instead count from the last time
//! that any member heard from the suspect. They exchange this time when a suspicion starts. So a crashed node
//! is always declared down after the same time, and a stalled node always gets this time to return.

use std::collections::BTreeMap;
use std::time::Duration;

use foca::{Incarnation, State};
use gritmesh_runtime::{Instant, NodeId};

use super::alarm::Alarm;
use super::context::Context;
use crate::health::Health;
use crate::identity::Identity;
use crate::message::{Member as SwimMember, Message, is_active};
use crate::swim::SwimTimer;

/// Nodes exchange when they last heard from a suspected member. If a peer's time is earlier than this node's time by
/// more than this tolerance, this node answers with its own time.
const HEARD_SLACK: Duration = Duration::from_millis(20);

/// Minimum time between two notifications to the same member. A notification contains this node's record of the member.
const NOTIFY_PAUSE: Duration = Duration::from_millis(100);

/// Number of peers that this node asks if a refutation is overdue. A single peer may have missed the refutation too.
const WITNESSES: usize = 3;

/// When this node last heard from the members, and which of them did not answer.
#[derive(Debug, Default)]
pub(super) struct Suspicions {
    /// Contains only active members.
    heard: BTreeMap<NodeId, LastHeard>,
    health: Health,
}

/// When this node last heard from a member, and when it last sent the member its record about that member.
#[derive(Clone, Copy, Debug)]
struct LastHeard {
    at: Instant,
    notified: Instant,
}

impl Suspicions {
    /// Adds an active member, if it is new.
    pub(super) fn add(&mut self, node: NodeId, now: Instant) {
        self.heard.entry(node).or_insert(LastHeard { at: now, notified: Instant::ZERO });
    }

    /// Removes a member that is no longer active.
    pub(super) fn remove(&mut self, node: NodeId) {
        self.heard.remove(&node);
    }

    /// The members whose last messages are recorded.
    #[cfg(any(test, feature = "worlds"))]
    pub(super) fn members(&self) -> impl Iterator<Item = &NodeId> {
        self.heard.keys()
    }

    /// Moves all last-heard times forward by `late`, so that a suspension of this process does not
    /// count as silence of the members.
    pub(super) fn ignore_stall(&mut self, late: Duration) {
        self.heard.values_mut().for_each(|heard| heard.at += late);
    }

    /// Handles any message of a member. If this node suspects the member, it notifies the member, so that the
    /// member can refute the suspicion: it may have missed foca's news while it was unreachable. An outdated
    /// process does not speak for the member.
    pub(super) fn handle_message(&mut self, node: NodeId, is_suspected: bool, context: &mut Context) {
        if context.swim.shared().lock().successor_of(node).is_some() {
            return;
        }
        let Some(heard) = self.heard.get_mut(&node) else { return };
        heard.at = context.now;
        if is_suspected && self.may_notify(node, context.now) {
            notify_suspect(node, context);
        }
    }

    /// Handles a member's answer to a probe, directly or through another member.
    pub(super) fn handle_answer(&mut self, node: NodeId, now: Instant) {
        if let Some(heard) = self.heard.get_mut(&node) {
            heard.at = now;
        }
    }

    /// Whether this node may notify a member again of its record about that member. If so, `NOTIFY_PAUSE` starts again.
    pub(super) fn may_notify(&mut self, node: NodeId, now: Instant) -> bool {
        let Some(heard) = self.heard.get_mut(&node) else { return true };
        let may = now - heard.notified >= NOTIFY_PAUSE;
        if may {
            heard.notified = now;
        }
        may
    }

    /// The time at which this node declares a suspected member down, if the suspicion began at `began`.
    fn due(&self, began: Instant, node: NodeId, context: &Context) -> Instant {
        let options = &context.options;
        let others = context.swim.active_others();
        let heard = self.heard.get(&node).map_or(began, |heard| heard.at);
        let at_least = began.max(heard) + options.suspicion_min;
        let due = if context.is_cluster_small() {
            heard + options.detection
        } else {
            // The suspicion need not last longer in a larger cluster, because members forward a refutation immediately.
            began + options.suspicion
        };
        let time = due.max(at_least) - began;
        began + time * self.health.stretch(context.now, others, options.probe_period)
    }

    /// Handles a probe that a member has not answered. This node notifies the suspect. In a small cluster, returns a
    /// message that tells all other members when this node last heard from the suspect.
    pub(super) fn handle_failed_probe(
        &mut self,
        node: NodeId,
        context: &mut Context,
    ) -> Option<Message<'static>> {
        context.counters.probes_failed += 1;
        self.health.handle_failed_probe(context.now, node);
        notify_suspect(node, context);
        let heard = self.heard.get(&node).filter(|_| context.is_cluster_small())?;
        Some(Message::Heard { node, age_ms: as_millis(context.now - heard.at) })
    }

    /// Begins a suspicion.
    pub(super) fn begin(&self, timer: SwimTimer, node: NodeId, context: &mut Context) {
        let began = context.now;
        let due = self.due(began, node, context);
        // If the link to the member is cut, this node can get the refutation only from peers.
        if let SwimTimer::ChangeSuspectToDown { member_id, incarnation, .. } = &timer {
            schedule_questions(member_id, *incarnation, due - began, context);
        }
        context.set_alarm_at(due, Alarm::Suspicion { timer, began });
    }

    /// Handles another node's report about when it last heard from a member.
    pub(super) fn handle_heard(&mut self, from: NodeId, node: NodeId, age_ms: u64, context: &mut Context) {
        let (now, age) = (context.now, Duration::from_millis(age_ms));
        let Some(heard) = self.heard.get_mut(&node) else { return };
        let ours = now - heard.at;
        if age < ours {
            heard.at = Instant::from_nanos(now.as_nanos().saturating_sub(age.as_nanos() as u64));
        } else if ours + HEARD_SLACK < age && context.is_cluster_small() {
            context.send(from, &Message::Heard { node, age_ms: as_millis(ours) });
        }
    }

    /// Lets foca declare a suspected member down when its time to refute the suspicion ends. If other members
    /// have heard from it since the suspicion began, the suspicion lasts longer. Returns the member if it may
    /// be down now.
    pub(super) fn handle_due(
        &self,
        timer: SwimTimer,
        began: Instant,
        context: &mut Context,
    ) -> Option<NodeId> {
        let SwimTimer::ChangeSuspectToDown { member_id, incarnation, .. } = &timer else { return None };
        let node = member_id.node_id();
        // Foca must get the timer only if the suspicion still stands. Otherwise it would tell a member that has refuted
        // the suspicion that it is down, or restore a false identity that the member has since corrected.
        if context.known(node) != Some(SwimMember::new(member_id.clone(), *incarnation, State::Suspect)) {
            return None;
        }
        let due = self.due(began, node, context);
        if due > context.now {
            context.set_alarm_at(due, Alarm::Suspicion { timer, began });
            return None;
        }
        context.swim.end_suspicion(member_id.clone(), *incarnation);
        Some(node)
    }
}

fn notify_suspect(node: NodeId, context: &mut Context) {
    if let Some(member) = context.known(node).filter(|member| member.state() == State::Suspect) {
        context.notify_member(member);
    }
}

/// Gives a member the time `wait` to refute a suspicion that does not come from a failed probe of this node.
pub(super) fn await_refutation(member: &SwimMember, wait: Duration, context: &mut Context) {
    let (identity, incarnation) = (member.id().clone(), member.incarnation());
    schedule_questions(&identity, incarnation, wait, context);
    context.set_alarm(wait, Alarm::RefutationDue { identity, incarnation, began: context.now });
}

/// Schedules two requests within `wait` that ask peers whether a suspected member has refuted the suspicion. One is not
/// enough: the first request may be how the member learns of the suspicion. The second then fetches the refutation.
fn schedule_questions(identity: &Identity, incarnation: Incarnation, wait: Duration, context: &mut Context) {
    for after in [wait / 2, wait * 3 / 4] {
        context.set_alarm(after, Alarm::RefutationLate { identity: identity.clone(), incarnation });
    }
}

/// Asks some peers about a member that is still suspected. Gossip repeats a refutation only a few times, so this node
/// may have missed it. A peer that knows the refutation answers with it. Any other peer notifies the member.
pub(super) fn ask_for_refutation(
    identity: Identity,
    incarnation: Incarnation,
    peers: impl Iterator<Item = NodeId>,
    context: &mut Context,
) {
    let (node, member) = (identity.node_id(), SwimMember::new(identity, incarnation, State::Suspect));
    if context.known(node).as_ref() != Some(&member) {
        return;
    }
    let mut peers: Vec<NodeId> = peers.filter(|peer| *peer != node).collect();
    context.rng.shuffle(&mut peers);
    for peer in peers.into_iter().take(WITNESSES) {
        context.send(peer, &Message::Forward { member: member.clone() });
    }
}

/// Declares a member down if it still has this identity and has not refuted the suspicion. Returns whether the
/// member was declared down.
pub(super) fn declare_down(identity: &Identity, incarnation: Incarnation, context: &mut Context) -> bool {
    let stands = context.known(identity.node_id()).is_some_and(|member| {
        member.id() == identity && member.incarnation() == incarnation && is_active(member.state())
    });
    if stands {
        context.swim.apply([SwimMember::new(identity.clone(), incarnation, State::Down)], true);
    }
    stands
}

fn as_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
