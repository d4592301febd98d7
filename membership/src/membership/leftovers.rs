//! Checks for simulated runs that the machine has no unfinished work when its cluster has been calm for a while.
//!
//! Such work is not visible in the effects. But a flag that stays set prevents the same work the next time, and a
//! record or an alarm that stays is a leak.

use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId};

use super::Membership;
use super::alarm::Alarm;
use crate::identity::Identity;
use crate::message::Member as SwimMember;
use crate::swim::SwimTimer;

/// The first kind of unfinished work, if there is any. All active members must be connected to the node.
pub(crate) fn leftover(machine: &mut Membership) -> Option<String> {
    let alarms = machine.context.take_alarms();
    let wrong = wrong_alarms(&alarms, machine.members.is_asking()).then(|| format!("the alarms {alarms:?}"));
    alarms.into_iter().for_each(|(due, alarm)| machine.context.set_alarm_at(due, alarm));
    wrong.or_else(|| unfinished_part(machine).map(str::to_owned))
}

/// How long the alarm of an answered request for the member list may still be set.
pub(crate) const fn answered_pull_time(machine: &Membership) -> Duration {
    machine.lists.answered_pull_time()
}

/// The current identity of a node.
pub(crate) fn identity(machine: &Membership) -> Identity {
    machine.context.swim.own().clone()
}

/// What the node believes about another member.
pub(crate) fn record(machine: &Membership, node: NodeId) -> Option<SwimMember> {
    machine.context.known(node)
}

/// How many suspicions the current identity of a member has refuted, as far as the node knows.
pub(crate) fn refutations(machine: &Membership, node: NodeId) -> u16 {
    machine.context.known(node).map_or(0, |member| member.incarnation())
}

/// Whether a periodic alarm is missing or doubled, or another alarm is left.
fn wrong_alarms(alarms: &[(Instant, Alarm)], asks_for_types: bool) -> bool {
    let count = |is_meant: fn(&Alarm) -> bool| alarms.iter().filter(|(_, alarm)| is_meant(alarm)).count();
    let periodic = [
        count(|alarm| matches!(alarm, Alarm::Compare)),
        count(|alarm| matches!(alarm, Alarm::ContactDown)),
        count(|alarm| matches!(alarm, Alarm::Swim(SwimTimer::ProbeRandomMember(_)))),
        count(|alarm| matches!(alarm, Alarm::Swim(SwimTimer::PeriodicGossip(_)))),
    ];
    // The pause between two requests for actor types may be longer than the calm.
    let types = count(|alarm| matches!(alarm, Alarm::Types));
    let others =
        count(|alarm| matches!(alarm, Alarm::Seed(_) | Alarm::Swim(SwimTimer::SendIndirectProbe { .. })));
    // So may the time of a suspicion that began while most probes failed.
    let others =
        others + count(|alarm| matches!(alarm, Alarm::Suspicion { .. } | Alarm::RefutationLate { .. }));
    periodic != [1; 4]
        || types != usize::from(asks_for_types)
        || alarms.len() != periodic.len() + types + others
}

fn unfinished_part(machine: &Membership) -> Option<&'static str> {
    let Membership { context, cluster, members, suspicions, lists, lost_connections, verifications, .. } =
        machine;
    let (shared, own) = (context.swim.shared().lock(), context.own_id());
    let active = || members.view().active().map(|(node, _)| node).filter(|node| **node != own);
    let is_current = |member| shared.known.values().any(|known| known == member);
    let parts = [
        ("requests for the cluster of a peer", cluster.is_idle()),
        ("exchanges of lists", lists.is_idle()),
        ("lost connections", lost_connections.is_idle()),
        ("verifications", verifications.is_idle()),
        ("unverified members", shared.evidence.unverified.keys().all(|node| members.is_gone(node))),
        (
            "wrong connections",
            shared.evidence.contacts.keys().eq(active()) && cluster.connected() == active().count(),
        ),
        ("wrong times of last messages", suspicions.members().eq(active())),
        (
            "wrong times of deaths",
            shared.known.keys().all(|node| members.is_gone(node) != members.is_active(node)),
        ),
        (
            "outdated records",
            context.swim.members().count() == shared.known.len() && context.swim.members().all(is_current),
        ),
    ];
    parts.into_iter().find(|(_, is_done)| !is_done).map(|(what, _)| what)
}
