//! Episodes in which the events of one Control must reach its own machines and those of its peers.
//!
//! Node 0 founds the cluster and leads the shards, nodes 1 and 2 have their other replicas, and node 3 runs an older
//! release.

use gritmesh_membership::{Member, MemberState};
use gritmesh_runtime::{Epoch, Rng, ShardId};
use gritmesh_sharding::{Descriptor, ShardTable, Version};
use gritmesh_testkit::{Checked, pick, require};

use super::group::{Group, Peer, SHARDS, id, info};
use crate::control::{Destination, Effect, Event};
use crate::engine::Report;
use crate::options::NodeOptions;
use crate::records;
use crate::wire::Topic;

pub(super) fn check(rng: &mut Rng) -> Checked {
    failed_dial(rng)?;
    let told_directly = pick(rng, &[0, 4, 16]);
    let mut group = form(rng, told_directly)?;
    spread_reports(&mut group, told_directly > 0)?;
    request_moves(&mut group, rng)?;
    lose_leadership(&mut group)?;
    change_types(&mut group, rng)?;
    give_way(&mut group, rng)?;
    report_false_level(&mut group)?;
    depart(&mut group)
}

fn shards() -> impl Iterator<Item = ShardId> {
    (0..SHARDS).map(ShardId)
}

fn report(shard: ShardId, term: u64, leader: usize) -> Descriptor {
    let version = Version { term, epoch: Epoch(1) };
    Descriptor { shard, version, leader: Some(id(leader)), replicas: vec![id(0), id(1), id(2)] }
}

fn is_routed(peer: &Peer, report: &Descriptor) -> bool {
    let known = peer.routes.as_ref().and_then(|routes| routes.table.shard(report.shard));
    known.is_some_and(|known| known.descriptor() == *report)
}

fn received(from: usize, topic: &Topic) -> Event {
    Event::Received { from: id(from), body: topic.to_bytes() }
}

/// What a node finds at a seed address decides whether it founds a cluster. If it cannot record that, it stops.
fn failed_dial(rng: &mut Rng) -> Checked {
    let destination = pick(rng, &[Destination::Unknown, Destination::ThisNode, Destination::LoadBalancer]);
    let (address, is_first) = ("10.9.9.9:1".to_owned(), rng.chance(0.5));
    let own = is_first.then(|| info(0).peer_address.to_string());
    let seeds = own.into_iter().chain([address.clone()]).collect();
    let mut group = Group::default();
    group.is_disk_full = rng.chance(0.3);
    group.add(rng, &NodeOptions { seeds, ..NodeOptions::default() })?;
    group.wait(4_000)?;
    group.tell(0, Event::DialFailed { address, destination })?;
    let founds =
        destination == Destination::ThisNode || (is_first && destination == Destination::LoadBalancer);
    let peer = &group.peers[0];
    let outcome = (
        peer.count(|it| matches!(it, Effect::Member(_))) > 0,
        peer.count(|it| matches!(it, Effect::Fatal(_))) > 0,
    );
    require(outcome == (founds && !group.is_disk_full, founds && group.is_disk_full), || {
        format!("a seed leads to {destination:?}, and a node (first: {is_first}) does {:?}", peer.effects)
    })
}

/// Every node records its cluster and the token ranges once. Only the founder creates shards.
fn form(rng: &mut Rng, told_directly: usize) -> Checked<Group> {
    let mut group = Group::default();
    let mut options = NodeOptions { seeds: vec![info(0).peer_address.to_string()], ..NodeOptions::default() };
    options.limits.control.told_directly = told_directly;
    for format_level in [2, 2, 2, 1] {
        options.format_level = format_level;
        group.add(rng, &options)?;
    }
    group.until("all nodes have routes and know each other", |peer| {
        let is_known = |node| peer.member(node).is_some_and(|it| it.state.is_active() && it.types.is_some());
        peer.routes.is_some() && (0..4).all(is_known)
    })?;
    let cluster = group.peers[0].control.membership.cluster().ok_or("the founder has no cluster")?;
    let table = ShardTable::initial(SHARDS).expect("the number of shards is valid");
    for (node, peer) in group.peers.iter().enumerate() {
        let has = |record| peer.written.contains(&record);
        let is_stored = has(records::cluster(cluster)) && has(records::table(&table));
        let founds = [has(records::founding(true)), peer.count(|it| matches!(it, Effect::Found(_))) > 0];
        require(is_stored && founds == [node == 0; 2] && !peer.is_mixed, || {
            format!("node {node} has written {:?} and done {:?}", peer.written, peer.effects)
        })?;
    }
    Ok(group)
}

/// A leader's report reaches a small cluster at once, and a large one by gossip.
fn spread_reports(group: &mut Group, is_small: bool) -> Checked {
    group.loses_summaries = true;
    for shard in shards() {
        (0..3).try_for_each(|node| group.tell(node, Event::Report(Report::Holds { shard, holds: true })))?;
        group.tell(0, Event::Report(Report::Own(report(shard, 1, 0))))?;
    }
    let knows_all = |peer: &Peer| shards().all(|shard| is_routed(peer, &report(shard, 1, 0)));
    require(!is_small || group.peers.iter().all(knows_all), || "a report waits for gossip".to_owned())?;
    group.wait(1_000)?;
    require(group.peers[1..].iter().any(knows_all), || "gossip spreads no reports".to_owned())?;
    group.loses_summaries = false;
    group.until("all nodes know the reports of a leader", knows_all)
}

/// A node gets shards until they have a format level that it does not support. Then it learns the reason.
fn request_moves(group: &mut Group, rng: &mut Rng) -> Checked {
    let gains = |group: &Group| {
        group.peers[0].control.placement().moves().filter(|it| it.to.contains(&id(3))).count()
    };
    require(gains(group) > 0, || "a new member gets no shards".to_owned())?;
    let is_requested = group.peers[0].count(|it| matches!(it, Effect::SetTarget { .. })) > 0;
    require(is_requested, || "the engines are not asked to move a shard".to_owned())?;
    if rng.chance(0.5) {
        shards().try_for_each(|shard| group.tell(0, Event::Needed(shard, id(3))))?;
        require(gains(group) == shards().count(), || {
            "a shard does not get a voter that it needs".to_owned()
        })?;
    }
    group.tell(0, Event::Report(Report::Level(2)))?;
    group.wait(300)?;
    require(gains(group) == 0, || "a member gets shards whose format level it does not support".to_owned())?;
    group.tell(0, received(3, &Topic::Summary(0)))?;
    require(group.peers[3].control.format_level() == 2, || "an older node is not told the level".to_owned())
}

/// A leader checks the report of a rival, and follows it once it is deposed. Invalid envelopes change nothing.
fn lose_leadership(group: &mut Group) -> Checked {
    for topic in [Topic::Descriptor(vec![1]), Topic::Table(vec![1])] {
        group.tell(0, received(1, &topic))?;
    }
    group.tell(0, Event::Received { from: id(1), body: Vec::new() })?;
    require(group.peers[0].control.malformed() == 3, || "invalid envelopes are not counted".to_owned())?;
    let rival = report(ShardId(1), 2, 1);
    group.tell(1, Event::Report(Report::Own(rival.clone())))?;
    group.tell(0, received(1, &Topic::Descriptor(rival.encode())))?;
    let checks =
        group.peers[0].count(|it| matches!(it, Effect::CheckLeadership(shard) if *shard == rival.shard));
    require(checks == 1, || format!("a leader with a rival checks its leadership {checks} times"))?;
    group.tell(0, Event::Report(Report::LostLeadership(rival.shard)))?;
    require(is_routed(&group.peers[0], &rival), || "a deposed leader routes calls to itself".to_owned())?;
    group.until("all nodes know a new leader", |peer| is_routed(peer, &rival))
}

/// New actor types of one node change the routes of all, although no shard moves.
fn change_types(group: &mut Group, rng: &mut Rng) -> Checked {
    let host = pick(rng, &[0, 1, 2, 3]);
    group.tell(
        host,
        Event::SetTypes { types: vec!["cart".to_owned()], build: "next".to_owned(), decision: 7 },
    )?;
    group.until("all nodes route a new type to its host", |peer| {
        let is_host = peer.routes.as_ref().is_some_and(|it| it.routing.hosts_of("cart") == [id(host)]);
        let is_announced = |it: &Member| it.build.as_deref() == Some("next") && it.decision == 7;
        is_host && peer.is_mixed && peer.member(host).is_some_and(is_announced)
    })
}

/// A follower that stops keeps its replicas. One that drains waits until they are gone, and may be undrained.
fn give_way(group: &mut Group, rng: &mut Rng) -> Checked {
    let ends = |group: &Group| group.peers[2].count(|it| matches!(it, Effect::Drained));
    let has_weights = |peer: &Peer, weights: (u16, Option<u16>)| {
        peer.member(2).is_some_and(|it| (it.info.weight, it.weight_before_stop) == weights)
    };
    if rng.chance(0.5) {
        group.tell(2, Event::Stop)?;
        require(ends(group) == 1, || {
            "a follower that stops waits for the removal of its replicas".to_owned()
        })?;
        return group.until("all nodes know of a stop", |peer| has_weights(peer, (0, Some(1))));
    }
    group.tell(2, Event::Drain)?;
    group.until("all nodes know of a drain", |peer| has_weights(peer, (0, None)))?;
    for shard in shards() {
        require(ends(group) == 0, || "a drain ends although the node has a replica".to_owned())?;
        group.tell(2, Event::Report(Report::Holds { shard, holds: false }))?;
    }
    group.tell(2, Event::Undrain { weight: 3 })?;
    group.until("all nodes know of an undrain", |peer| has_weights(peer, (3, None)))?;
    group.tell(2, Event::Drain)?;
    require(ends(group) == 2, || format!("{} of two drains have ended", ends(group)))
}

/// Only a death ends the calls to a member. Shards are cut off as soon as most of their replicas are dead.
fn depart(group: &mut Group) -> Checked {
    let is_gone =
        |peer: &Peer, node: usize| peer.count(|it| matches!(it, Effect::Gone(gone) if *gone == id(node))) > 0;
    group.tell(3, Event::Leave)?;
    group.until("all nodes know that a member has left and keeps its data", |peer| {
        peer.member(3).is_some_and(|it| it.state == MemberState::Left && it.weight_before_stop == Some(1))
    })?;
    group.wait(200)?;
    require(group.peers[3].count(|it| matches!(it, Effect::Left)) == 1, || {
        "a leave does not end".to_owned()
    })?;
    require(!is_gone(&group.peers[0], 3), || "the calls to a member that leaves are ended".to_owned())?;
    group.end(3)?;
    for (dead, cut_off) in [(2, 0), (1, shards().count())] {
        group.end(dead)?;
        group.until("the calls to a dead member end", |peer| is_gone(peer, dead))?;
        let found = group.peers[0].routes.as_ref().map(|routes| routes.cut_off.len());
        require(found == Some(cut_off), || format!("{found:?} shards are cut off, not {cut_off}"))?;
    }
    group.tell(0, Event::Forget(id(2)))?;
    let removals = group.peers[0].count(|it| matches!(it, Effect::RemovePeer(peer) if *peer == id(2)));
    require(removals == 1, || "the network keeps the address of a forgotten member".to_owned())
}

/// A node passes on only the format levels that it has found itself, so a false report does not spread.
fn report_false_level(group: &mut Group) -> Checked {
    group.tell(0, received(1, &Topic::FormatLevel(u8::MAX)))?;
    group.tell(0, received(2, &Topic::Summary(0)))?;
    let has_spread = group.peers[1..].iter().any(|peer| peer.control.format_level() == u8::MAX);
    require(!has_spread, || "a node passes on a format level of which it has only heard".to_owned())
}
