//! Exchanges whole member lists. Foca only spreads changes, and each for a short time. So a node that joins
//! requests the whole list from a peer, and all members regularly compare their lists. The comparison also
//! finds members that a healed partition had separated.
//!
//! Two lists also differ while the news of a change is still on its way. In a large cluster, an exchange of both lists
//! would then cost more than a hundred kilobytes. But the hash of a list is the XOR of its members' fingerprints. So if
//! two lists differ by one member, a node that knows this member can tell from the hashes, and sends only its record.

use std::collections::BTreeMap;
use std::time::Duration;

use foca::State;
use gritmesh_runtime::NodeId;

use super::alarm::Alarm;
use super::context::Context;
use super::suspicion::await_refutation;
use crate::health::growth;
use crate::identity::Identity;
use crate::message::{LISTED_MAX, Member as SwimMember, Message, is_active};
use crate::swim::Swim;

/// The first and the longest pause before a missing member list is requested again.
const PULL_RETRY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));

/// The average time between a change and the comparison of member lists after it. By then gossip should have
/// reached all members.
const SETTLING: Duration = Duration::from_secs(3);

/// The exchange of member lists: whether this node has received one, and what is scheduled.
#[derive(Debug, Default)]
pub(super) struct ListExchange {
    has_list: bool,
    /// Whether requests for the member list are scheduled.
    asking: bool,
    /// The pause before the member list is requested again.
    pause: Duration,
    /// Whether a comparison after a change is scheduled.
    comparing: bool,
    /// Whether this node is contacting all members that are down.
    contacting_all: bool,
    /// Whether this node has answered a hash with its own since it last began a comparison. It does so only once, so
    /// two nodes cannot answer each other forever.
    has_answered: bool,
}

impl ListExchange {
    /// Whether this node has a list, and only the periodic work is scheduled.
    #[cfg(any(test, feature = "worlds"))]
    pub(super) const fn is_idle(&self) -> bool {
        self.has_list && !(self.asking || self.comparing || self.contacting_all)
    }

    /// How long the alarm of a request may outlast the arrival of the list.
    #[cfg(any(test, feature = "worlds"))]
    pub(super) const fn answered_pull_time(&self) -> Duration {
        if self.has_list && self.asking { PULL_RETRY.1 } else { Duration::ZERO }
    }

    /// Records that this node needs a new list, because it has no other member left.
    pub(super) const fn forget_list(&mut self) {
        self.has_list = false;
    }

    /// Schedules a request for the whole member list, if this node needs it.
    pub(super) fn pull_soon(&mut self, context: &mut Context) {
        if !self.has_list && !self.asking {
            (self.asking, self.pause) = (true, PULL_RETRY.0);
            context.set_alarm(Duration::ZERO, Alarm::Pull);
        }
    }

    /// Asks a random peer from `peers` for the member list, and schedules a retry. Does nothing once a
    /// list has arrived.
    pub(super) fn pull(&mut self, peers: &[NodeId], context: &mut Context) {
        if self.has_list || peers.is_empty() {
            self.asking = false;
            return;
        }
        let chosen = peers[context.rng.below(peers.len() as u64) as usize];
        context.send(chosen, &Message::Pull);
        context.set_alarm(self.pause, Alarm::Pull);
        self.pause = (self.pause * 2).min(PULL_RETRY.1);
    }

    /// Applies a peer's list. If the peer reports a member as alive, this node believes it. If the peer
    /// reports a member as down, the member only becomes a suspect and may refute that: after a partition,
    /// each side believes that the other side is down.
    ///
    /// If the peer reports a member as alive that this node has declared down, this node contacts the member,
    /// which then renews its identity. This node also asks the peer to notify the member, because this node
    /// may not reach the member itself.
    pub(super) fn handle_members(
        &mut self,
        from: NodeId,
        members: Vec<SwimMember>,
        last: bool,
        context: &mut Context,
    ) {
        let (mut alive, mut accused) = (Vec::new(), Vec::new());
        let (mut wrongly_down, mut never_met) = (Vec::new(), Vec::new());
        for member in members {
            let node = member.id().node_id();
            let known = context.known(node);
            let same = known.as_ref().filter(|known| known.id() == member.id());
            let accuses = same.is_some() && !is_active(member.state());
            // If a list reports a member as down, this only causes a suspicion, so the report need not be
            // verified.
            let member = if accuses { Some(member) } else { context.swim.shared().lock().screen(member) };
            let Some(member) = member else { continue };
            if node == context.own_id() {
                context.handle_report_about_self(member);
                continue;
            }
            match (is_active(member.state()), same) {
                (true, Some(known)) if !is_active(known.state()) => wrongly_down.push(known.clone()),
                (true, _) => alive.push(member),
                (false, Some(known)) if known.state() == State::Alive => {
                    accused.push(SwimMember::new(known.id().clone(), known.incarnation(), State::Suspect));
                }
                // This node knows the member only from reports, and already suspects it. So the peer's report is enough
                // to declare it down. A faulty peer may have invented the member. Without this shortcut, a node that
                // hears of it late would keep it after the other nodes have declared it down.
                (false, Some(known)) if context.is_unverified(node, known.id().info().incarnation) => {
                    never_met.push(member);
                }
                (false, None) if known.is_some() => alive.push(member),
                (false, _) => {}
            }
        }
        context.swim.apply(alive, false);
        let wait = context.options.suspicion.mul_f64(growth(context.swim.active_others() + 1));
        // A faulty peer may list a member many times. Wait for each refutation only once, because each wait
        // causes messages.
        let distinct: BTreeMap<NodeId, &SwimMember> =
            accused.iter().map(|it| (it.id().node_id(), it)).collect();
        distinct.into_values().for_each(|member| await_refutation(member, wait, context));
        context.swim.apply(accused, true);
        context.swim.apply(never_met, true);
        for member in wrongly_down.into_iter().take(context.options.limits.called_in_a_row) {
            context.swim.announce(member.id().clone());
            context.send(from, &Message::Forward { member });
        }
        self.has_list |= last;
    }

    /// Schedules a comparison soon after a change, because news may get lost if there are many changes at
    /// once.
    pub(super) fn compare_soon(&mut self, context: &mut Context) {
        if !self.comparing {
            self.comparing = true;
            let wait = context.add_jitter(SETTLING);
            context.set_alarm(wait, Alarm::CompareOnce);
        }
    }

    /// Records that the comparison after a change begins.
    pub(super) const fn begin_comparison(&mut self) {
        self.comparing = false;
    }

    /// Begins a comparison with a member.
    pub(super) fn compare(&mut self, with: NodeId, context: &mut Context) {
        self.has_answered = false;
        context.send(with, &Message::Digest(list_hash(&context.swim)));
    }

    /// Compares the hash of a peer's list with that of this node. Returns whether the two must exchange their lists.
    pub(super) fn handle_digest(&mut self, from: NodeId, hash: u64, context: &mut Context) -> bool {
        let own = list_hash(&context.swim);
        if own == hash || context.is_cluster_small() {
            return own != hash;
        }
        let differs = |member: &&SwimMember| member.id().fingerprint() == own ^ hash;
        let member = context.swim.members().find(differs).filter(|it| it.id().node_id() != from).cloned();
        let is_explained = member.is_some();
        if let Some(member) = member {
            context.send(from, &Message::Members { members: vec![member], last: false });
        }
        if std::mem::replace(&mut self.has_answered, true) {
            return !is_explained;
        }
        // The peer may know a member that this node lacks, or have a newer record of it.
        context.send(from, &Message::Digest(own));
        false
    }

    pub(super) fn contact_all_soon(&mut self, context: &mut Context) {
        if !self.contacting_all {
            self.contacting_all = true;
            context.set_alarm(Duration::ZERO, Alarm::ContactAllDown { after: None });
        }
    }

    /// Contacts all members that are down, a few at a time. `down` is sorted by id.
    pub(super) fn contact_all_down(
        &mut self,
        down: Vec<Identity>,
        after: Option<NodeId>,
        context: &mut Context,
    ) {
        let mut rest: Vec<Identity> =
            down.into_iter().filter(|identity| Some(identity.node_id()) > after).collect();
        rest.truncate(context.options.limits.called_in_a_row);
        self.contacting_all = rest.len() == context.options.limits.called_in_a_row;
        if self.contacting_all {
            let after = rest.last().map(Identity::node_id);
            context.set_alarm(context.options.gossip_period, Alarm::ContactAllDown { after });
        }
        rest.into_iter().for_each(|identity| context.swim.announce(identity));
    }
}

/// Schedules the first periodic comparison of member lists, and the first contact with members that are down.
pub(super) fn start_periods(context: &mut Context) {
    schedule_comparison(context);
    let contact = context.add_jitter(context.options.announce_to_down_period);
    context.set_alarm(contact, Alarm::ContactDown);
}

/// Schedules the next periodic comparison.
pub(super) fn schedule_comparison(context: &mut Context) {
    let next = context.add_jitter(context.options.limits.compare_period);
    context.set_alarm(next, Alarm::Compare);
}

/// Contacts a few of the members that are down, because they may have returned. In a large cluster every
/// member does so less often. Otherwise a thousand members would contact a dead one every second.
pub(super) fn contact_down(mut down: Vec<Identity>, context: &mut Context) {
    context.rng.shuffle(&mut down);
    let at_once = context.options.limits.called_at_once;
    down.into_iter().take(at_once).for_each(|identity| context.swim.announce(identity));
    let small = context.options.limits.small_members.max(1);
    let scale = (context.swim.active_others() / small).clamp(1, 16);
    let next = context.add_jitter(context.options.announce_to_down_period * scale as u32);
    context.set_alarm(next, Alarm::ContactDown);
}

/// Sends this node's whole member list to a peer.
pub(super) fn send_list(to: NodeId, context: &mut Context) {
    let mut members = vec![SwimMember::alive(context.swim.own().clone())];
    members.extend(context.swim.members().filter(|member| member.id().node_id() != to).cloned());
    let chunks = members.chunks(context.options.limits.listed.clamp(1, LISTED_MAX));
    let last = chunks.len() - 1;
    for (index, chunk) in chunks.enumerate() {
        context.send(to, &Message::Members { members: chunk.to_vec(), last: index == last });
    }
}

/// Applies what a peer has observed itself, for example that a member failed.
pub(super) fn handle_observation(members: Vec<SwimMember>, context: &mut Context) {
    for member in members {
        let screened = context.swim.shared().lock().screen(member);
        match screened {
            Some(member) if member.id().node_id() == context.own_id() => {
                context.handle_report_about_self(member)
            }
            Some(member) => context.swim.apply([member], true),
            None => {}
        }
    }
}

pub(super) fn list_hash(swim: &Swim) -> u64 {
    let others = swim.members().filter(|member| is_active(member.state()));
    others.fold(swim.own().fingerprint(), |hash, member| hash ^ member.id().fingerprint())
}
