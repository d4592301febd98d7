//! Translates the types of membership into those of sharding.

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_membership as membership;
use gritmesh_membership::MemberState;
use gritmesh_runtime::NodeId;
use gritmesh_sharding as sharding;
use gritmesh_sharding::{Candidate, Descriptor, Hosting, Version};

use super::event::{Destination, Effect, Effects};
use crate::engine::Report;
use crate::wire::Topic;

/// An effect of the membership machine or of the placement machine. Some effects of each machine become
/// events of the other.
#[derive(Debug)]
pub(super) enum InnerEffect {
    Membership(membership::Effect),
    Placement(sharding::Effect),
}

pub(super) fn send(to: NodeId, topic: &Topic, out: &mut Effects) {
    out.push(Effect::Send { to, body: topic.to_bytes() });
}

/// The membership event for an address that could not be reached, or that led back to this node.
pub(super) const fn failed_dial(address: &str, destination: Destination) -> membership::Event<'_> {
    match destination {
        Destination::LoadBalancer => membership::Event::LedBack { address },
        Destination::ThisNode => membership::Event::OwnAddress { address },
        Destination::Copy => membership::Event::OwnIdentity { address },
        Destination::Unknown => membership::Event::DialFailed { address },
        Destination::Untried => membership::Event::DialFailedLocally { address },
    }
}

/// The version of a descriptor as one number for gossip. It orders the reports of a shard's leaders as the
/// shard table does: by term, then by epoch. The lowest bit shows whether there is a leader.
///
/// The number is based on `term * 65,536 + epoch`. A new leader may report a lower epoch than the leader before it,
/// because it has not applied the last changes yet. But it is never 65,536 epochs behind, so the higher term always
/// wins. Terms below 2^47 fit, which is enough even if thousands of false reports raise the term. With larger terms the
/// number stops growing, but nodes still learn of a change when they compare their tables.
pub(super) fn broadcast_version(descriptor: &Descriptor) -> u64 {
    const EPOCHS_PER_TERM: u64 = 1 << 16;
    let Version { term, epoch } = descriptor.version;
    let version = term.saturating_mul(EPOCHS_PER_TERM).saturating_add(epoch.0);
    version.min(u64::MAX >> 1) << 1 | u64::from(descriptor.leader.is_some())
}

/// The actor types that each node hosts.
#[derive(Debug)]
pub(super) struct Hosts {
    known: Vec<sharding::RoutingMember>,
    hosting: Arc<Hosting>,
    /// Whether the live nodes host different actor types.
    mixed: bool,
}

impl Hosts {
    pub(super) fn none() -> Self {
        Self { known: Vec::new(), hosting: Arc::new(Hosting::new([])), mixed: false }
    }

    /// Updates the hosts from the current members. Returns whether any host has changed.
    pub(super) fn update<'a>(&mut self, members: impl Iterator<Item = &'a membership::Member>) -> bool {
        let hosts: Vec<sharding::RoutingMember> = members.map(host).collect();
        let has_changed = hosts != self.known;
        if has_changed {
            self.hosting = Arc::new(Hosting::new(hosts.iter().cloned()));
            (self.mixed, self.known) = (is_mixed(&hosts), hosts);
        }
        has_changed
    }

    pub(super) fn hosting(&self) -> Arc<Hosting> {
        Arc::clone(&self.hosting)
    }

    pub(super) const fn are_mixed(&self) -> bool {
        self.mixed
    }
}

fn host(member: &membership::Member) -> sharding::RoutingMember {
    sharding::RoutingMember {
        node: member.info.node_id,
        weight: member.info.weight,
        alive: member.state.is_active(),
        types: member.types.clone(),
    }
}

/// Converts a member to a candidate for shards. A member that is down, or has stopped and kept its data, may return, so
/// it remains a candidate. Returns `None` for a member that has left without announcing a stop. If a member's release
/// does not support the shards' format level, the candidate counts as dead until it is upgraded.
pub(super) fn candidate(member: &membership::Member, format_level: u8) -> Option<Candidate> {
    let stops = member.weight_before_stop.is_some();
    (stops || member.state != MemberState::Left).then(|| Candidate {
        node: member.info.node_id,
        stops,
        weight: member.weight_before_stop.unwrap_or(member.info.weight),
        zone: member.info.zone.clone(),
        alive: member.state.is_active() && !is_older(member, format_level),
    })
}

/// Tells a peer that the shards have this format level, if the peer's release does not support it.
pub(super) fn notify_if_older(view: &membership::View, peer: NodeId, format_level: u8, out: &mut Effects) {
    if view.members.get(&peer).is_some_and(|member| is_older(member, format_level)) {
        send(peer, &Topic::FormatLevel(format_level), out);
    }
}

/// Whether a member is known to run a release that does not support a format level.
fn is_older(member: &membership::Member, format_level: u8) -> bool {
    member.format_level.is_some_and(|supported| supported < format_level)
}

fn is_mixed(hosts: &[sharding::RoutingMember]) -> bool {
    let mut lists: BTreeMap<&[String], ()> = BTreeMap::new();
    for host in hosts.iter().filter(|host| host.alive) {
        lists.insert(host.types.as_deref().unwrap_or_default(), ());
    }
    lists.len() > 1
}

/// The event for placement that follows from an engine's report, if there is one.
pub(super) fn for_placement(report: Report) -> Option<sharding::Event> {
    use sharding::Event;
    Some(match report {
        Report::Own(shard) => Event::OwnReport(shard),
        Report::LostLeadership(shard) => Event::LostLeadership(shard),
        Report::HasLearner(shard) => Event::HasLearner(shard),
        Report::Holds { shard, holds } => Event::Holds { shard, holds },
        Report::Learn { shard, version, leader } => {
            Event::Descriptor(Descriptor::led_by(shard, version, leader?))
        }
        Report::Founded | Report::Level(_) => return None,
    })
}

/// Whether a shard has no majority of live replicas in this view.
pub(super) fn is_cut_off(view: &membership::View, shard: &sharding::Shard) -> bool {
    let members = &view.members;
    let is_alive = |node: &&NodeId| members.get(*node).is_some_and(|it| it.state.is_active());
    let alive = shard.replicas.iter().filter(is_alive).count();
    !shard.replicas.is_empty() && alive <= shard.replicas.len() / 2
}

/// Wakes this node's followers of a suspected node. If they hibernated until that node counts as down, their elections
/// would only begin when a failover should be over.
pub(super) fn wake_followers(
    table: Option<&sharding::ShardTable>,
    me: NodeId,
    suspect: NodeId,
    out: &mut Effects,
) {
    let shards = table.into_iter().flat_map(sharding::ShardTable::shards);
    let followed = shards.filter(|shard| shard.leader == Some(suspect) && shard.replicas.contains(&me));
    out.extend(followed.map(|shard| Effect::CheckLeadership(shard.id)));
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::{Epoch, ShardId};

    use super::*;

    #[test]
    fn gossip_keeps_the_order_of_terms_and_epochs() {
        let version = |(term, epoch)| {
            let version = Version { term, epoch: Epoch(epoch) };
            broadcast_version(&Descriptor::led_by(ShardId(0), version, NodeId([1; 32])))
        };
        let reports =
            [(1, 1), (1, 2), (2, 1), (2, 65_535), (2, 65_536), (3, 65_535), (3, 1 << 20), (1 << 46, 1)];
        assert!(
            reports.map(version).is_sorted_by(|older, newer| older < newer),
            "{:?}",
            reports.map(version)
        );
        assert_eq!(version((u64::MAX, u64::MAX)), u64::MAX);
    }
}
